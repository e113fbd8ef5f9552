//! The router's API, on a unix socket.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use api::barrier::{Applied, WAIT};
use api::router::{OUTCOMES, REQUESTS, TRAFFIC, WITHDRAWAL};
use router_core::Change;
use rpc::endpoint::{Endpoint, Raw};
use rpc_server::serve::{LineWriter, Service};
use serde::Serialize;
use store_client::StoreClient;
use types::route::Route;
use types::traffic::Access;
use types::{ApiError, Code};

use crate::access::Tap;
use crate::limits::{APP_TAPS_MAX, TAPPED_MAX, TAPS_MAX};
use crate::{BackendView, Engine};

/// Interval at which an idle request stream checks whether its client is still connected.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The routes in use.
const ROUTES: Endpoint<(), Vec<Route>> = Endpoint::get("/routes");
/// The backends with their state and counters.
const BACKENDS: Endpoint<(), Vec<BackendView>> = Endpoint::get("/backends");
/// Counters in Prometheus text.
const METRICS: Endpoint<(), Raw> = Endpoint::get("/metrics");
/// Whether it works.
const STATUS: Endpoint<(), Status> = Endpoint::get("/.well-known/status");

#[derive(Debug, Serialize)]
struct Status {
    status: &'static str,
    /// Where clients connect.
    listen: Vec<String>,
    /// Ports of TCP routes that another program has.
    missing_ports: BTreeSet<u16>,
    seen: u64,
    drained: u64,
    requests: u64,
}

pub(crate) fn service(engine: &Arc<Engine>) -> Service<Engine> {
    let watchers = Mutex::default();
    Service::new(Arc::clone(engine))
        .on(&TRAFFIC, |engine, _, (): ()| {
            Ok(engine.survey().routes.into_iter().map(|(id, (_, tally))| (id, tally)).collect())
        })
        .on(&OUTCOMES, |engine, _, releases| {
            let silent = || ApiError::retryable(Code::Unavailable, "a worker of the router did not respond");
            engine.outcomes(releases).ok_or_else(silent)
        })
        .lines(&REQUESTS, move |engine, call, (): (), out| {
            let route = engine.route(call.param(0)).ok_or_else(|| ApiError::not_found("route", call.param(0)))?;
            let (watcher, (to, tapped)) = (admit(&watchers, route.parent_ref)?, sync_channel(TAPPED_MAX));
            engine.tap(&Tap { route: route.id, to, watcher: Arc::downgrade(&watcher) });
            pass_on(&tapped, out)
        })
        .on(&WITHDRAWAL, |engine, _, is_withdrawn| {
            engine.apply(vec![Change::Withdrawn(is_withdrawn)]);
            Ok(())
        })
        .on(&ROUTES, |engine, _, (): ()| Ok(engine.routes()))
        .on(&BACKENDS, |engine, _, (): ()| Ok(engine.backends()))
        .on(&STATUS, |engine, _, (): ()| {
            let progress = engine.progress();
            let status = if engine.is_open() { "healthy" } else { "starting" };
            let listen = engine.addrs().iter().map(ToString::to_string).collect();
            Ok(Status {
                status,
                listen,
                missing_ports: engine.mend(),
                seen: progress.seen,
                drained: progress.drained,
                requests: engine.requests(),
            })
        })
        .raw(&METRICS, |engine, _, exchange| {
            exchange.whole(200, metrics::CONTENT_TYPE, engine.metrics().as_bytes());
            Ok(())
        })
}

/// Waits until every worker has the tables as they were at `revision` or later.
pub(crate) fn apply(engine: &Engine, store: &StoreClient, revision: u64) -> Applied {
    let deadline = os::clock::now().after(WAIT);
    let left = || deadline.since(os::clock::now());
    // All watches exist once the router accepts clients.
    if os::clock::wait_for(WAIT, || engine.is_open().then_some(())).is_none() {
        return Applied::without("start");
    }
    let applied = Applied::of_watches(store, revision, left());
    let applied = Applied { missing_ports: engine.mend(), ..applied };
    if applied.behind.is_empty() && !engine.flush(left()) {
        return Applied::without("workers");
    }
    applied
}

/// Reserves a subscriber slot, which is held until the returned value is dropped.
fn admit(watchers: &Mutex<Vec<(String, Weak<()>)>>, app: String) -> Result<Arc<()>, ApiError> {
    let (mut all, place) = (watchers.lock().unwrap_or_else(PoisonError::into_inner), Arc::new(()));
    all.retain(|(_, place)| place.strong_count() > 0);
    if all.len() >= TAPS_MAX || all.iter().filter(|(other, _)| *other == app).count() >= APP_TAPS_MAX {
        let why = format!("at most {APP_TAPS_MAX} clients may watch one app's requests, and {TAPS_MAX} in total");
        return Err(ApiError::new(Code::RateLimited, why));
    }
    all.push((app, Arc::downgrade(&place)));
    Ok(place)
}

fn pass_on(tapped: &Receiver<Access>, out: &mut LineWriter<'_, '_, Access>) -> Result<(), ApiError> {
    while !out.client_gone() {
        out.begin();
        match tapped.recv_timeout(POLL_INTERVAL) {
            Ok(access) => out.send(&access)?,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    Ok(())
}
