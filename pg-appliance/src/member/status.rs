//! `/ready` for the host's health check, on which a rolling restart waits, `/metrics` and `/import`.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::controller::Tool;
use api::datastore::STATUS_PORT;
use metrics::{Labels, Writer};
use os::signal::Shutdown;
use rpc::Endpoint;
use rpc_server::Service;
use rpc_server::accept::{Connections, Limit};
use types::{ApiError, Code};

use super::{SharedState, import};
use crate::appliance::Appliance;
use crate::error::{Result, Tried as _};
use crate::site::Site;

const READY: Endpoint<(), ()> = Endpoint::get("/ready");
const METRICS: Endpoint<(), ()> = Endpoint::get("/metrics");

/// Maximum concurrent connections: the host and a few metrics collectors.
const CONNECTIONS_MAX: usize = 16;

pub(super) fn serve<A: Appliance>(shared: &Arc<SharedState>, site: &Site) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, STATUS_PORT)).tried("listen for health checks")?;
    // Once is enough: a failover is no reason for the host to act.
    let was_ready = AtomicBool::new(false);
    let service = Service::new(Arc::new((Arc::clone(shared), site.clone())))
        .on(&READY, move |(shared, site), _, ()| {
            let latest = shared.take(site, Duration::ZERO, |_| true);
            let runs = latest.report.is_some_and(|report| report.position.is_some());
            let is_ready = runs && latest.view.is_some_and(|view| view.is_ready(site.options.seat));
            (was_ready.fetch_or(is_ready, Ordering::SeqCst) || is_ready)
                .then_some(())
                .ok_or_else(|| ApiError::retryable(Code::Unavailable, "the member is neither serving nor replicating"))
        })
        .raw(&import::IMPORT, |(shared, site), call, exchange| {
            import::respond::<A>(site, shared.take(site, Duration::ZERO, |_| true).view.as_deref(), call, exchange);
            Ok(())
        })
        .raw(&METRICS, |(shared, site), _, exchange| {
            let found = A::new(site.clone()).inspect(Tool::Metrics);
            let generation = shared.take(site, Duration::ZERO, |_| true).report.map_or(0, |report| report.generation);
            let mut out = Writer::new("slipway_datastore");
            out.sample("up", &Labels::NONE, u8::from(found.is_ok()));
            out.sample("generation", &Labels::NONE, generation);
            out.sample("disk_free_bytes", &Labels::NONE, site.disk_space().0);
            for (name, value) in found.unwrap_or_default().rows.iter().filter_map(|row| row.split_first()) {
                out.sample(name, &Labels::NONE, value.join(" "));
            }
            exchange.whole(200, metrics::CONTENT_TYPE, out.finish().as_bytes());
            Ok(())
        });
    let service = Arc::new(service);
    let never = Shutdown::new();
    listener.set_nonblocking(true).tried("listen for health checks")?;
    Connections::new("status", Limit::Close(CONNECTIONS_MAX)).accept(&listener, &never, |(stream, _)| {
        let service = Arc::clone(&service);
        let never = never.clone();
        Some(move || {
            service.serve_connection(stream, &never);
            Ok(())
        })
    });
    Ok(())
}
