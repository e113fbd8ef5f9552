//! Probing the network of jobs on all hosts of a cluster.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use types::HostId;
use types::network::{PUBLIC_PORTS_PROBE, Probe, ProbeOutcome};

use crate::host::{PROBE, PROBE_LISTEN, PROBE_TIMEOUT, ProbeRequest};
use crate::overview::{ANSWER_MAX, ask_all, ask_each};

/// Host API: a number that changes with anything on the host that could alter the result of a probe; null if it cannot tell.
pub const NETWORK_CHANGES: rpc::Endpoint<(), Option<u64>> = rpc::Endpoint::get("/host/network/changes");

/// The other hosts whose listeners one host probes. A rule that blocks jobs does so for most of them.
const PEERS_MAX: usize = 4;

/// The probes of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostProbes {
    /// The host.
    pub host: HostId,
    /// Its results.
    pub probes: Vec<Probe>,
    /// Whether its own firewall lets visitors reach the public ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_ports: Option<Probe>,
}

/// The name of the only result of a host that has not run its probes.
pub const SETUP: &str = "setup";

impl HostProbes {
    /// The cause, if the host gave no results. The state of its network is then unknown.
    #[must_use]
    pub fn not_run(&self) -> Option<&str> {
        let setup = self.probes.iter().find(|probe| probe.name == SETUP && probe.outcome == ProbeOutcome::Skipped);
        setup.map(|probe| probe.detail.as_str())
    }
}

/// Run the probes on these hosts at once, and test `public_ports` if there are any. A host that cannot run them is reported as skipped.
#[must_use]
pub fn run(run_dir: &Path, hosts: &[HostId], public_ports: &[u16]) -> Vec<HostProbes> {
    let listen = |host: &rpc::Client| {
        let mut stream = host.lines(&PROBE_LISTEN, &[], &[], &())?;
        let address: Option<SocketAddrV4> = stream.next().transpose()?;
        Ok(address.map(|address| (address, stream)))
    };
    // Each listener lasts as long as its stream.
    let listeners = if hosts.len() > 1 { ask_all(run_dir, hosts.to_vec(), ANSWER_MAX, listen) } else { Vec::new() };
    let address = |(host, answer): &(HostId, Result<Option<(SocketAddrV4, _)>, _>)| {
        Some((host.clone(), answer.as_ref().ok()?.as_ref()?.0))
    };
    let peers: BTreeMap<HostId, SocketAddrV4> = listeners.iter().filter_map(address).into_map();
    let answers = ask_each(run_dir, hosts.to_vec(), PROBE_TIMEOUT, |id, host| {
        host.call(&PROBE, &[], &ProbeRequest { peers: following(&peers, id), public_ports: public_ports.to_vec() })
    });
    let skipped = |error| {
        let detail = format!("the host did not run the probes: {error}");
        vec![Probe { name: SETUP.to_owned(), outcome: ProbeOutcome::Skipped, detail, commands: Vec::new() }]
    };
    let of_host = |(host, answer): (HostId, Result<Vec<Probe>, _>)| {
        let mut probes = answer.unwrap_or_else(skipped);
        HostProbes { host, public_ports: probes.pop_if(|last| last.name == PUBLIC_PORTS_PROBE), probes }
    };
    answers.into_iter().map(of_host).collect()
}

/// The hosts that follow `host` in a ring, so that each is probed as often as it probes.
fn following<T: Copy>(all: &BTreeMap<HostId, T>, host: &HostId) -> BTreeMap<HostId, T> {
    let ring = all.range(host.clone()..).chain(all.range(..host.clone())).filter(|(other, _)| *other != host);
    ring.take(PEERS_MAX).map(|(other, address)| (other.clone(), *address)).into_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_is_probed_by_a_few_others() {
        for count in [2, 5, 100] {
            let all = (0..count).map(|number| (format!("host{number}").parse().unwrap(), ())).into_map();
            let probed = Vec::from_iter(all.keys().flat_map(|host| following(&all, host).into_keys()));
            for host in all.keys() {
                assert!(!following(&all, host).contains_key(host));
                assert_eq!(probed.iter().filter(|other| *other == host).count(), PEERS_MAX.min(count - 1));
            }
        }
    }
}
