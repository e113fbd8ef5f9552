//! Stops a host that a recovery has removed. Its store knows nothing of that, and would form a second cluster with the
//! other lost hosts if they returned too. So the daemon probes the other hosts before it starts its store, and afterwards
//! those that are absent.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use api::overview::LeaderCheck;
use containerd_lite::Agent;
use os::clock::WallTime;
use os::signal::Shutdown;
use stdx::IntoTree as _;
use types::{Fault, HostId};

use super::{files, peers};
use crate::config::Config;
use crate::core::membership::recovery::{Contact, Recovery, Response, Verdict};
use crate::membership::members::Members;
use crate::membership::removal;

/// Interval between probes of absent hosts.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The hosts that one round probes. Without a leader every host suspects all others, and their handshakes would delay the election.
const PROBES_PER_ROUND: usize = 8;

/// Time after a recovery for which the lost hosts are probed for a second recovery. Their addresses are reused eventually.
const SPLIT_WATCH: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The name of this module's warning in the host's status.
const CONDITION: &str = "recovery";

/// The daemon's check for recoveries on other hosts.
#[derive(Clone, Debug)]
pub(crate) struct Fence {
    config: Config,
    members: Members,
    /// Set once the agent has started, which needs a quorum.
    agent: Arc<OnceLock<Agent>>,
}

/// The result of a round of probes.
#[derive(PartialEq, Eq)]
enum Finding {
    Nothing,
    Warning,
    Removed,
}

/// The cause of a removal by a recovery, for the host's operator.
pub(super) fn reason(recovery: &Recovery) -> String {
    let time = WallTime::from_unix_millis(recovery.at_ms);
    format!(
        "`slipway host recover` ran on {} at {time}, and the cluster continues there without this host",
        recovery.by
    )
}

impl Fence {
    /// Finishes an interrupted recovery, loads the roster, and checks until `shutdown`. Call it before the store starts.
    ///
    /// # Errors
    /// If a recovery has removed this host. Its jobs are killed then.
    pub(crate) fn start(config: &Config, shutdown: &Shutdown) -> Result<(Fence, Members)> {
        files::finish(config)?;
        let members = Members::load(config)?;
        let fence = Fence { config: config.clone(), members: members.clone(), agent: Arc::default() };
        if config.port.is_none() || config.store.is_some() {
            return Ok((fence, members));
        }
        if fence.check(&members.contacts())? == Finding::Removed {
            // Jobs may have outlived the last daemon.
            let _ = containerd_lite::sweep(&config.data_dir, &config.instance)?;
            net::remove(&crate::bootstrap::bridge(config), &config.instance)?;
            removal::check(config)?;
            anyhow::bail!(removal::error("a recovery has removed it"));
        }
        let watcher = fence.clone();
        let shutdown = shutdown.clone();
        os::thread::spawn("fence", move || watcher.watch(&shutdown))?;
        Ok((fence, members))
    }

    /// Lets the fence stop jobs in order, and report warnings.
    pub(crate) fn attach(&self, agent: &Agent) {
        let _ = self.agent.set(agent.clone());
    }

    fn watch(&self, shutdown: &Shutdown) {
        let mut last = self.config.host.clone();
        let leader = LeaderCheck::new(&self.config.run_dir);
        while !shutdown.wait_for(os::clock::until_turn(PROBE_INTERVAL)) {
            let mut round = Vec::from_iter(self.suspects(&leader));
            round.sort_by_key(|(host, _)| *host <= last);
            round.truncate(PROBES_PER_ROUND);
            let end = round.last().map(|(host, _)| host.clone());
            match self.check(&round.into_iter().into_map()) {
                Ok(Finding::Nothing) => last = end.unwrap_or(last),
                // The same hosts are probed for as long as they cause it.
                Ok(Finding::Warning) => {}
                Ok(Finding::Removed) => return removal::stop(self.agent.get(), shutdown),
                Err(error) => log::debug!(error:% = format!("{error:#}"); "cannot probe the other hosts"),
            }
        }
    }

    /// The hosts that may have been recovered without this one.
    fn suspects(&self, leader: &LeaderCheck) -> BTreeMap<HostId, Contact> {
        let mut hosts = self.members.contacts();
        // Without a leader, the presence of hosts is out of date.
        if !hosts.is_empty() && leader.has_leader() == Some(true) {
            self.members.present().iter().for_each(|present| drop(hosts.remove(&present.host)));
        }
        let age = |recovery: &Recovery| os::clock::wall().since(WallTime::from_unix_millis(recovery.at_ms));
        let recent = files::recoveries(&self.config).into_iter().filter(|recovery| age(recovery) < SPLIT_WATCH);
        recent.flat_map(|recovery| recovery.lost).chain(hosts).into_map()
    }

    /// Probes `hosts`. If one of them reports that this host was removed, that is recorded.
    fn check(&self, hosts: &BTreeMap<HostId, Contact>) -> Result<Finding> {
        let mut warning = None;
        for (host, response) in peers::probe(&self.config, hosts)? {
            let Response::State(state) = response else { continue };
            match peers::own(&self.config, &self.members).verdict(&state.recoveries) {
                Verdict::Unaffected => {}
                // A host that this cluster has removed has no authority over it.
                Verdict::Removed(_) | Verdict::Kept(_) if !self.members.contacts().contains_key(&host) => {}
                Verdict::Removed(recovery) => {
                    removal::note_because(&self.config, &reason(recovery));
                    return Ok(Finding::Removed);
                }
                Verdict::Kept(Recovery { by, .. }) => {
                    let text =
                        format!("the cluster was recovered on {by}; run `slipway host recover` here to follow it");
                    warning = Some(Fault::StoreNoQuorum.stamp(&text));
                }
                Verdict::Split(_) => {
                    let text = format!(
                        "{host} was recovered separately, so two clusters run the same apps; choose one, and run \
                         `slipway host stop --disable` on the hosts of the other"
                    );
                    warning = Some(Fault::Conflict.stamp(&text));
                }
            }
        }
        let finding = if warning.is_some() { Finding::Warning } else { Finding::Nothing };
        if let Some(agent) = self.agent.get() {
            agent.set_condition(CONDITION, warning);
        }
        Ok(finding)
    }
}
