//! Probes the job network for the conditions. A probe creates network namespaces on every host, so a round that has passed is
//! repeated only after a change, or to find a cause outside the hosts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::cell::PRESENCE;
use api::objects::{LATEST, NETWORK};
use api::overview::HostClients;
use api::probes::{HostProbes, NETWORK_CHANGES};
use os::signal::Shutdown;
use stdx::Instant;
use store_client::{StoreClient, StoreError};
use types::HostId;
use types::network::ProbeOutcome;

use super::RenewedClients;
use crate::config::Config;

/// Interval between looks at whether a round is due, and the longest time between two rounds.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const ROUND_INTERVAL_MAX: Duration = Duration::from_mins(2);

/// The latest probes; `None` before the first ones.
pub(super) type Probes = Arc<Mutex<Option<Vec<HostProbes>>>>;

/// The state of the hosts and of the network policy on which a round's result depends.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Causes {
    /// The changes on each present host; `None` if it cannot tell.
    hosts: BTreeMap<HostId, Option<u64>>,
    policy_revision: Option<u64>,
}

impl Causes {
    fn read(clients: &HostClients, store: &StoreClient) -> Result<Causes, StoreError> {
        let hosts = PRESENCE.list(store, &[])?.0.into_iter().map(|row| row.value.host);
        let answers = clients.read_all(hosts, |host| host.call(&NETWORK_CHANGES, &[], &()));
        Ok(Causes {
            hosts: answers.into_iter().map(|(host, answer)| (host, answer.ok().flatten())).collect(),
            policy_revision: store.get(&NETWORK.key(&[LATEST]))?.map(|record| record.revision),
        })
    }

    /// Whether a round that has `passed` at some time still stands.
    fn uphold(&self, passed: Option<&(Causes, Instant)>, now: Instant) -> bool {
        let is_recent = |at: Instant| now.since(at) + CHECK_INTERVAL / 2 < ROUND_INTERVAL_MAX;
        self.hosts.values().all(Option::is_some) && passed.is_some_and(|(then, at)| then == self && is_recent(*at))
    }
}

fn has_failed(hosts: &[HostProbes]) -> bool {
    hosts.iter().flat_map(|host| &host.probes).any(|probe| probe.outcome == ProbeOutcome::Failed)
}

/// Probes take seconds when they fail, so they have a thread of their own.
pub(super) fn start(config: &Config, store: &StoreClient, end: &Shutdown) -> std::io::Result<Probes> {
    let probes = Probes::default();
    let (latest, store, end) = (Arc::clone(&probes), store.clone(), end.clone());
    let mut clients = RenewedClients::new(config);
    os::thread::spawn("health-probes", move || {
        let mut was_failing = false;
        let mut passed = None;
        while !end.wait_for(os::clock::until_turn(CHECK_INTERVAL)) {
            let (clients, now) = (clients.get(), os::clock::now());
            let Ok(causes) = Causes::read(clients, &store) else { continue };
            if causes.uphold(passed.as_ref(), now) {
                continue;
            }
            let hosts = Vec::from_iter(causes.hosts.keys().cloned());
            let mut found = api::probes::run(clients.run_dir(), &hosts, &[]);
            // A daemon that restarts takes its listener with it, so a new failure must happen twice.
            if has_failed(&found) && !was_failing {
                let Ok((present, _)) = PRESENCE.list(&store, &[]) else { continue };
                let hosts = Vec::from_iter(present.into_iter().map(|row| row.value.host));
                found = api::probes::run(clients.run_dir(), &hosts, &[]);
            }
            was_failing = has_failed(&found);
            let is_complete = found.iter().all(|host| host.not_run().is_none());
            passed = (is_complete && !was_failing).then_some((causes, now));
            *latest.lock().unwrap_or_else(PoisonError::into_inner) = Some(found);
        }
    })?;
    Ok(probes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passed_round_stands_until_a_change_or_for_four_checks() {
        let causes =
            |changes, policy| Causes { hosts: [("h1".parse().unwrap(), changes)].into(), policy_revision: policy };
        let after = |checks: u32| Instant::START.after(CHECK_INTERVAL * checks).after(Duration::from_millis(3));
        let passed = (causes(Some(7), None), Instant::START.after(Duration::from_millis(9)));
        assert_eq!([3, 4].map(|checks| passed.0.uphold(Some(&passed), after(checks))), [true, false]);
        for changed in [causes(Some(8), None), causes(Some(7), Some(1)), causes(None, None)] {
            assert!(!changed.uphold(Some(&passed), after(1)));
        }
        assert!(!causes(None, None).uphold(Some(&(causes(None, None), Instant::START)), after(1)));
        assert!(!passed.0.uphold(None, after(1)));
    }
}
