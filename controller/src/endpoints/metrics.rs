//! `GET /metrics` for Prometheus, the history of apps and hosts, and the breakdown of an app's requests.
//!
//! A scrape waits for no other host for long: it reads the local store member's copy, and the hosts' totals through [`samples`].
//! The controller counts nothing itself, so any controller can answer. No thread runs and nothing is cached before the first scrape.

use api::controller as endpoints;
use metrics::Writer;
use rpc_server::Service;

use self::snapshot::Sources;
use crate::records::state::Controller;

mod app_families;
mod breakdown;
mod cluster_families;
mod history;
mod mirror;
mod samples;
mod snapshot;

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    let sources = Sources::new();
    service
        .raw(&endpoints::METRICS, move |controller, call, exchange| {
            let snapshot = sources.read(controller, &call.by().grant)?;
            let mut out = Writer::new("slipway");
            if let Some(cluster) = &snapshot.cluster {
                cluster_families::write(&mut out, cluster, &snapshot.samples);
            }
            app_families::write(&mut out, &snapshot);
            exchange.whole(200, metrics::CONTENT_TYPE, out.finish().as_bytes());
            Ok(())
        })
        .on(&endpoints::APP_METRICS, |c, call, ()| history::of_app(c, call))
        .on(&endpoints::REQUEST_BREAKDOWN, |c, call, ()| breakdown::of_app(c, call))
        .on(&endpoints::CLUSTER_METRICS, |c, call, ()| history::of_cluster(c, call))
}
