//! The time from a request for a sleeping static site to its response, broken down by a watch on the store.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use api::cell::{CLAIMS, FORMATIONS};
use api::discovery::{INSTANCES, LOADS};
use os::signal::Shutdown;
use stdx::Instant;
use store_client::{Change, StoreClient, WatchEvent};
use testkit::wait_until;

use super::rollbacks::{part, watch_store};
use crate::cluster::HTTP_PORT;
use crate::http::Connection;
use crate::{App, Hosts, say};

const LIMIT: Duration = Duration::from_secs(60);

/// Time in which the platform finishes its cleanup, as it has long before a real app is woken.
const REST: Duration = Duration::from_millis(400);

/// Prints the times of `count` wakes.
///
/// # Panics
/// If a request fails.
pub fn run(count: u32, hosts: usize) {
    let mut hosts = Hosts::start(hosts);
    let host = &hosts.hosts[0];
    let app = App::from_example(host, "site", "static");
    app.deploy(&[]);
    let (store, shutdown) = (StoreClient::new(&api::paths::store_socket(&host.path("run"))), Shutdown::new());
    let changes = watch_store(host, &shutdown);
    let mut wakes = Vec::new();
    for _ in 0..count {
        let _ = app.slipway_here(&["scale", "web=0", "--wake"]).ok();
        wait_until("the app sleeps", LIMIT, || {
            let claims = CLAIMS.select(&store, Some).unwrap();
            claims.iter().all(|claim| claim.value.spec.app_name.as_str() != "site").then_some(())
        });
        os::clock::pause(REST);
        changes.try_iter().for_each(drop);
        let mut connection = Connection::open(&host.net, HTTP_PORT, LIMIT).unwrap();
        let start = os::clock::now();
        assert_eq!(connection.get("site.slipway.localhost", "/").unwrap().status, 200);
        let end = os::clock::now();
        wakes.push(steps(&changes, end).map(|at| at.since(start)));
    }
    shutdown.ask();
    say(&format!("{count} wakes, ms since the request {:>12} {:>6}", "p50", "p99"));
    for (nth, name) in
        ["router reports it", "controller scales", "scheduler places", "job is healthy", "response"].iter().enumerate()
    {
        let [p50, p99] = [50, 99].map(|percent| part(wakes.iter().map(|steps| steps[nth]), percent));
        say(&format!("  {name:<34} {p50:>6.0} {p99:>6.0}"));
    }
    hosts.purge();
}

/// The time of the first write to each table that a wake passes, and then `end`.
fn steps(changes: &Receiver<(Instant, WatchEvent)>, end: Instant) -> [Instant; 5] {
    let tables = [LOADS.prefix(), FORMATIONS.prefix(), CLAIMS.prefix(), INSTANCES.prefix()];
    let mut steps = [end; 5];
    for (at, event) in changes.try_iter() {
        let WatchEvent::Changes { changes, .. } = event else { continue };
        for change in changes {
            if let Change::Put(record) = change
                && let Some(nth) = tables.iter().position(|prefix| record.key.starts_with(prefix))
            {
                steps[nth] = steps[nth].min(at);
            }
        }
    }
    steps
}
