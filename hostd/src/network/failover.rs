//! Aborts the connections of this host's jobs to a datastore's primary that has vanished, once another has taken over.
//! Clients then reconnect at once, as they would after a crash of the server alone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use api::discovery::SERVICES;
use containerd_lite::Agent;
use discovery::View;
use nix::unistd::Pid;
use os::signal::Shutdown;
use store_client::StoreClient;
use types::{JobId, ServiceName};

/// Delay of a second round, for clients that had looked up the old address just before. Its record lives for a second.
const SECOND_ROUND: Duration = Duration::from_millis(1_500);

/// Timeout for the view to show the instance of a new leader.
const VIEW_WAIT: Duration = Duration::from_millis(200);

/// Run until `shutdown`.
pub(crate) fn follow(agent: &Agent, view: &View, store: &StoreClient, shutdown: &Shutdown) -> std::io::Result<()> {
    let events = SERVICES.watch(store, &[], shutdown);
    let (agent, view) = (agent.clone(), view.clone());
    let body = move || {
        let mut rows = BTreeMap::new();
        let mut primaries: BTreeMap<String, (JobId, Ipv4Addr)> = BTreeMap::new();
        for event in events {
            event.apply(&mut rows);
            primaries.retain(|service, _| rows.contains_key(service));
            let mut deposed = BTreeSet::new();
            for row in rows.values().filter(|row| row.value.data == api::datastore::PRIMARY) {
                let Some(job) =
                    row.value.leader.as_ref().filter(|job| primaries.get(&row.id).is_none_or(|known| known.0 != **job))
                else {
                    continue;
                };
                let Some(address) = os::clock::wait_for(VIEW_WAIT, || address_of(&view, &row.id, job)) else {
                    continue;
                };
                deposed.extend(primaries.insert(row.id.clone(), (job.clone(), address)).map(|(_, old)| old));
            }
            if !deposed.is_empty() {
                let (agent, view) = (agent.clone(), view.clone());
                let started = os::thread::spawn("reset", move || reset(&agent, &view, deposed));
                started
                    .err()
                    .iter()
                    .for_each(|error| log::warn!(error:% = error; "connections to a former primary were not aborted"));
            }
        }
    };
    os::thread::spawn("primaries", body).map(drop)
}

fn address_of(view: &View, service: &str, job: &JobId) -> Option<Ipv4Addr> {
    let service = ServiceName::parse(service).ok()?;
    view.with(|registry| Some(*registry.instance(&service, job)?.instance.address.parse::<SocketAddrV4>().ok()?.ip()))
}

fn reset(agent: &Agent, view: &View, mut servers: BTreeSet<Ipv4Addr>) {
    for delay in [Duration::ZERO, SECOND_ROUND] {
        os::clock::pause(delay);
        // A member that still holds its lease closes its connections itself, and its pool keeps those of its clients.
        let is_member = |entry: &discovery::core::registry::Entry| entry.instance.release.is_none();
        for entry in view.instances().into_values().filter(is_member) {
            servers.retain(|server| {
                entry.instance.address.parse().map_or(true, |address: SocketAddrV4| address.ip() != server)
            });
        }
        let pids = if servers.is_empty() { return } else { agent.bridged_pids() };
        for pid in pids {
            match net::reset_connections(Pid::from_raw(pid.cast_signed()), &servers) {
                Ok(0) | Err(net::NetError::Namespace { .. }) => {}
                Ok(count) => log::info!(pid, count; "aborted connections to a former primary"),
                Err(error) => {
                    log::warn!(pid, error:% = os::text::chain(&error); "connections to a former primary were not aborted")
                }
            }
        }
    }
}
