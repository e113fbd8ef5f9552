//! Traffic of an app's routes, requested from all routers in parallel.

use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use api::controller::Traffic;
use api::overview::ANSWER_MAX;
use api::router::{REQUESTS, TRAFFIC};
use os::signal::Shutdown;
use rpc::client::Polled;
use rpc::{CallError, Client};
use rpc_server::serve::{Call, LineWriter};
use types::traffic::Access;
use types::{ApiError, Code, RouteId};

use crate::endpoints;
use crate::records::routes;
use crate::records::state::Controller;

/// How often a silent stream looks whether its client is still there.
const LOOK: Duration = Duration::from_millis(500);

/// Buffered messages from routers. Beyond this they block, and miss requests.
const QUEUED_MAX: usize = 256;

/// Have a thread ask each router.
fn ask_all(controller: &Controller, ask: impl FnOnce(Client) + Clone + Send + 'static) -> Result<(), ApiError> {
    routes::router_sockets(controller).into_iter().try_for_each(|socket| {
        let ask = ask.clone();
        let started = os::thread::spawn("traffic", move || ask(Client::socket(&socket).timeout(Some(ANSWER_MAX))));
        started.map(drop).map_err(|error| {
            ApiError::retryable(Code::Unavailable, format!("failed to start a request thread: {error}"))
        })
    })
}

/// `GET /apps/:app/traffic`
pub(crate) fn of_app(controller: &Controller, call: &Call) -> Result<Traffic, ApiError> {
    let routes = routes::of_app(&controller.store, &controller.app(call.param(0))?.value)?;
    let (tell, told) = sync_channel(QUEUED_MAX);
    ask_all(controller, move |router| drop(tell.send(router.call(&TRAFFIC, &[], &()))))?;
    let mut traffic = Traffic::default();
    for tallies in told.into_iter().flatten() {
        traffic.routers += 1;
        for (id, tally) in routes.iter().filter_map(|route| tallies.get_key_value(&route.id)) {
            traffic.routes.entry(id.clone()).or_default().add(tally);
        }
    }
    Ok(traffic)
}

/// `GET /apps/:app/routes/:type/:route/requests`. It ends when one of the routers does, rather than go on with a part.
pub(crate) fn requests(
    controller: &Controller,
    call: &Call,
    out: &mut LineWriter<'_, '_, Access>,
) -> Result<(), ApiError> {
    let (route, enough, (tell, told)) =
        (endpoints::routes::one(controller, call)?.id, Shutdown::new(), sync_channel(QUEUED_MAX));
    let until = enough.clone();
    let mut result = ask_all(controller, move |router| {
        if let Err(error) = pass_on(&router, &route, &tell, &until) {
            log::debug!(route:% = route, error:% = os::text::chain(&error); "failed to watch a router");
        }
    });
    while result.is_ok() && !(enough.asked() || controller.shutdown.asked() || out.client_gone()) {
        match told.recv_timeout(LOOK) {
            Ok(access) => result = out.send(&access),
            Err(RecvTimeoutError::Timeout) => out.begin(),
            Err(RecvTimeoutError::Disconnected) if enough.asked() => {}
            Err(RecvTimeoutError::Disconnected) => {
                let error =
                    ApiError::retryable(Code::Unavailable, "every router is unreachable or has too many watchers");
                result = Err(error.hint("`slipway ps --app router` shows them"));
            }
        }
    }
    enough.ask();
    result
}

fn pass_on(router: &Client, route: &RouteId, tell: &SyncSender<Access>, enough: &Shutdown) -> Result<(), CallError> {
    let mut lines = router.lines(&REQUESTS, &[route.as_str()], &[], &())?;
    while !enough.asked() {
        match lines.next_within(LOOK) {
            Ok(Polled::Item(access)) => drop(tell.send(access)),
            Ok(Polled::Quiet) => {}
            Ok(Polled::End) | Err(_) => enough.ask(),
        }
    }
    Ok(())
}
