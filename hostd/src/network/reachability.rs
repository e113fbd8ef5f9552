//! Probes the overlay path to the other hosts, and its MTU. A firewall or a tunnel between two hosts would otherwise make connections
//! hang with no explanation. `core::paths` decides which hosts are due.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use containerd_lite::Agent;
use net::Network;
use os::signal::Shutdown;
use stdx::IntoTree as _;
use types::Fault;

use crate::config::Config;
use crate::core::paths::{Path, Paths};
use crate::membership::members::{Endpoint, Members};

/// Interval between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Timeout of one ping, and the number of attempts.
const ECHO: Duration = Duration::from_secs(1);
const TRIES: usize = 3;

/// The smallest probe and the resolution of the MTU search, in bytes.
const SMALL: usize = 64;
const STEP: usize = 8;

/// The name of the warning about unreachable hosts.
const UNREACHABLE: &str = "reach";

/// The name of the warning about a changed address.
const MOVED: &str = "address";

/// Reports unreachable hosts and changes of this host's address, and adjusts the MTU for each host, until `shutdown`.
pub(crate) fn watch(config: &Config, members: &Members, network: &Network, agent: &Agent, shutdown: &Shutdown) {
    let began_at = config.reached_at().ok();
    let (mut paths, mut isolated_rounds) = (Paths::default(), 0_u32);
    while !shutdown.wait_for(os::clock::until_turn(PROBE_INTERVAL)) {
        let now_at = config.reached_at().ok();
        agent.set_condition(MOVED, (now_at != began_at).then(|| moved(began_at, now_at)));
        let port = network.traffic_port().ok().flatten().unwrap_or_default();
        let narrow = network.narrowed().unwrap_or_default();
        let whole = network.mtu().unwrap_or(SMALL);
        let peers = members.present();
        paths.update(&peers.iter().map(|peer| peer.end).into_set(), |known| {
            probe(network, &peers, known, (whole, &narrow))
        });
        let found = Vec::from_iter(peers.iter().filter_map(|peer| Some((peer, paths.get(peer.end)?))));
        let unreached = found.iter().filter(|(_, path)| *path == Path::Broken).map(|(peer, _)| {
            let Endpoint { host, address, .. } = peer;
            let text = format!("jobs do not reach those of {host}: do packets for UDP port {port} get to {address}?");
            Fault::HostsCutOff.stamp(&text)
        });
        let warnings: Vec<String> = unreached.collect();
        // With one peer, either host may be at fault. One round may be a stall.
        let reaches_none = warnings.len() > 1 && warnings.len() == found.len();
        isolated_rounds = if reaches_none { isolated_rounds.saturating_add(1) } else { 0 };
        agent.set_isolated(isolated_rounds > 1);
        let avoided = if isolated_rounds > 1 { containerd_lite::core::host_health::AVOIDED } else { "" };
        agent.set_condition(UNREACHABLE, (!warnings.is_empty()).then(|| warnings.join("; ") + avoided));
        // The last known MTU stays for hosts that do not respond or are reached without the overlay.
        let mut now = narrow.clone();
        for (peer, path) in found {
            let Path::Overlay { mtu } = path else { continue };
            match u32::try_from(mtu).ok().filter(|_| mtu < whole) {
                Some(bytes) => now.insert(peer.end, bytes),
                None => now.remove(&peer.end),
            };
        }
        if now != narrow {
            log::info!(longest:? = now, default = whole; "the path MTU to some hosts has changed");
            if let Err(error) = network.narrow(now) {
                log::warn!(error:% = os::text::chain(&error); "cannot set the path MTU; large packets to some hosts are dropped");
            }
        }
    }
}

/// Probe the paths to the peers that are not `known`, and route past the overlay where that works.
fn probe(
    network: &Network,
    peers: &[Endpoint],
    known: &BTreeMap<Ipv4Addr, Path>,
    (whole, narrow): (usize, &BTreeMap<Ipv4Addr, u32>),
) -> BTreeMap<Ipv4Addr, Path> {
    let straight = network.straighten(&known.iter().map(|(end, path)| (*end, *path == Path::Direct)).into_map());
    let straight = straight.unwrap_or_else(|error| {
        log::warn!(error:% = os::text::chain(&error); "packets for hosts on the same segment go through the overlay");
        BTreeSet::new()
    });
    let path = |peer: &Endpoint| {
        if straight.contains(&peer.end) {
            return Path::Direct;
        }
        let last = narrow.get(&peer.end).and_then(|bytes| usize::try_from(*bytes).ok());
        longest(peer, whole, last).map_or(Path::Broken, |mtu| Path::Overlay { mtu })
    };
    std::thread::scope(|scope| {
        let due = peers.iter().filter(|peer| !known.contains_key(&peer.end));
        let probes = Vec::from_iter(due.map(|peer| (peer.end, scope.spawn(|| path(peer)))));
        probes.into_iter().filter_map(|(end, probe)| Some((end, probe.join().ok()?))).into_map()
    })
}

fn moved(old: Option<IpAddr>, new: Option<IpAddr>) -> String {
    let text = |address: Option<IpAddr>| address.map_or_else(|| "none".to_owned(), |address| address.to_string());
    let text = format!("this host's address is {} now, and others know it by {}", text(new), text(old));
    Fault::AddressChanged.stamp(&text)
}

fn passes(peer: &Endpoint, bytes: usize) -> bool {
    (0..TRIES).any(|_| net::ping(peer.end, bytes, ECHO).unwrap_or(false))
}

/// The path MTU, found by probing: a tunnel or a misconfigured interface does not report it. `None` if the host is unreachable.
fn longest(peer: &Endpoint, whole: usize, known: Option<usize>) -> Option<usize> {
    if passes(peer, whole) {
        return Some(whole);
    }
    if let Some(known) = known.filter(|known| passes(peer, *known)) {
        return Some(known);
    }
    if !passes(peer, SMALL) {
        return None;
    }
    let (mut fits, mut fails) = (SMALL, whole);
    while fails - fits > STEP {
        let middle = fits.midpoint(fails);
        if passes(peer, middle) { fits = middle } else { fails = middle }
    }
    // The fault may have ended during the search.
    Some(if passes(peer, whole) { whole } else { fits })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_address_is_told_with_its_code() {
        let text = moved("10.0.0.1".parse().ok(), None);
        assert!(text.contains("none now") && text.contains("by 10.0.0.1"), "{text}");
        assert_eq!(Fault::stamped(&text), Some(Fault::AddressChanged));
    }
}
