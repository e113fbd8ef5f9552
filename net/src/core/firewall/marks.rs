//! Packet marks, by which other firewalls of the host recognize our traffic.
//!
//! An accept in one table cannot overrule a drop in another, so each foreign chain gets a rule that accepts marked
//! packets (`core::foreign`). Our own filter chains still see every packet. The marks are set by our table, so when that
//! is flushed the foreign rules match nothing. A job cannot set a mark: the kernel clears it between namespaces.

use super::{Chain, Hook, Match, Path, Policy, Rule, Verdict, single};
use crate::core::tunnel;

/// The bits of a packet's mark that we use.
pub const MARK_MASK: u32 = 0xff00_0000;

/// The priority of the marking chains: after `mangle`, which may overwrite marks, and before filters.
pub const MARK_PRIORITY: i32 = -140;

/// A class of our traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// Between the host and the network of jobs. It is exempt from all foreign rules.
    Local,
    /// Forwarded for jobs, or between the cluster's ports on two hosts. It is exempt from a default deny only.
    Transit,
}

impl Mark {
    /// Its value within [`MARK_MASK`].
    #[must_use]
    pub fn bits(self) -> u32 {
        match self {
            Mark::Local => 0x5200_0000,
            Mark::Transit => 0x5300_0000,
        }
    }
}

pub(super) fn chains() -> [Chain; 3] {
    [("mark-input", Path::Input), ("mark-forward", Path::Forward), ("mark-output", Path::Output)]
        .map(|(name, path)| Chain { name, hook: Some(Hook::Mark(path)) })
}

pub(super) fn rules(policy: &Policy) -> Vec<Rule> {
    let mark = |chain, when, mark| Rule { chain, when, then: Verdict::Mark(mark) };
    // Docker's rules alone decide who reaches its containers.
    let skip =
        |link: &String| Rule { chain: "mark-forward", when: vec![Match::To(link.clone())], then: Verdict::Accept };
    let mut rules: Vec<Rule> = policy.interfaces.docker.iter().map(skip).collect();
    rules.push(mark("mark-forward", vec![Match::From(policy.bridge.clone())], Mark::Transit));
    rules.push(mark("mark-forward", vec![Match::To(policy.bridge.clone())], Mark::Transit));
    for link in [&policy.bridge].into_iter().chain(policy.overlay.iter().flat_map(super::Overlay::links)) {
        rules.push(mark("mark-input", vec![Match::From(link.clone())], Mark::Local));
        rules.push(mark("mark-output", vec![Match::To(link.clone())], Mark::Local));
    }
    let Some(overlay) = &policy.overlay else { return rules };
    for (link, subnet) in overlay.near() {
        rules.push(mark("mark-input", vec![Match::From(link.clone()), Match::Source(subnet)], Mark::Local));
        rules.push(mark("mark-output", vec![Match::Destination(subnet)], Mark::Local));
    }
    let ports = [Match::Udp(overlay.port), Match::Tcp(overlay.port), Match::Tcp(overlay.port.saturating_add(1))];
    let of_tunnels = tunnel::ports(overlay.port).into_iter().filter(|_| !overlay.tunnels.is_empty()).map(Match::Udp);
    for port in ports.into_iter().chain(of_tunnels) {
        rules.push(Rule { chain: "mark-input", when: vec![port.clone()], then: Verdict::Jump("mark-from-hosts") });
        rules.push(Rule { chain: "mark-output", when: vec![port], then: Verdict::Jump("mark-to-hosts") });
    }
    for address in overlay.neighbours.iter().flat_map(|neighbour| &neighbour.addresses) {
        rules.push(mark("mark-from-hosts", vec![Match::Source(single(*address))], Mark::Transit));
        rules.push(mark("mark-to-hosts", vec![Match::Destination(single(*address))], Mark::Transit));
    }
    rules
}
