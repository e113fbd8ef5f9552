//! The router's API, on a unix socket.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use api::endpoint::{Endpoint, Raw};
use api::router::{REQUESTS, TRAFFIC};
use api::serve::{Call, LineWriter, Service};
use serde::Serialize;
use types::route::Route;
use types::traffic::Access;
use types::{ApiError, Code, RouteId};

use crate::access::Tap;
use crate::limits::{TAPPED_MAX, TAPS_MAX};
use crate::{BackendView, Engine};

/// How often it is looked whether somebody who is shown nothing is still there.
const LOOK: Duration = Duration::from_millis(500);

/// The routes in use.
const ROUTES: Endpoint<(), Vec<Route>> = Endpoint::get("/routes");
/// The backends and what they are doing.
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
    let watchers = Arc::new(());
    Service::new(Arc::clone(engine))
        .on(&TRAFFIC, |engine, _, (): ()| {
            Ok(engine.survey().routes.into_iter().map(|(id, (_, tally))| (id, tally)).collect())
        })
        .lines(&REQUESTS, move |engine, call, (): (), out| {
            let place = Arc::downgrade(&watchers);
            if place.weak_count() > TAPS_MAX {
                return Err(ApiError::new(Code::RateLimited, format!("{TAPS_MAX} others are watching requests")));
            }
            requests(engine, call, out)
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
            exchange.whole(200, "text/plain; version=0.0.4", engine.metrics().as_bytes());
            Ok(())
        })
}

fn requests(engine: &Engine, call: &Call, out: &mut LineWriter<'_, '_, Access>) -> Result<(), ApiError> {
    let ((to, tapped), watcher) = (sync_channel(TAPPED_MAX), Arc::new(()));
    if !RouteId::parse(call.param(0))
        .is_ok_and(|route| engine.tap(&Tap { route, to, watcher: Arc::downgrade(&watcher) }))
    {
        return Err(ApiError::not_found("route", call.param(0)));
    }
    while !out.client_gone() {
        out.begin();
        match tapped.recv_timeout(LOOK) {
            Ok(access) => out.send(&access)?,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    Ok(())
}
