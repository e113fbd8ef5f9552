//! The rules that keep job traffic between hosts inside the tunnels.
//!
//! They have base chains of their own, because the other chains accept established connections first. Without them, a packet whose
//! route is missing would take the default route, and a forged one could enter a connection from the uplink.

use super::{Chain, Hook, Match, Op, Policy, Rule, Verdict};

const HOOKS: [(&str, Hook); 3] =
    [("encrypted-in", Hook::Prerouting), ("encrypted-forward", Hook::Forward), ("encrypted-out", Hook::Output)];

/// The chains with their rules; none while unencrypted traffic is allowed.
pub(super) fn only(policy: &Policy) -> Vec<Op> {
    let Some(overlay) = policy.overlay.as_ref().filter(|overlay| !overlay.accepts_plain) else { return Vec::new() };
    let mut ops = Vec::new();
    for (chain, hook) in HOOKS {
        ops.push(Op::AddChain(Chain { name: chain, hook: Some(hook) }));
        let is_incoming = hook == Hook::Prerouting;
        let mut rule = |when, then| ops.push(Op::AddRule(Rule { chain, when: vec![when], then }));
        // Most packets end at these. The other chains check the sources of packets from the bridge.
        for link in overlay.tunnels.iter().chain([&policy.bridge]).cloned() {
            rule(if is_incoming { Match::From(link) } else { Match::To(link) }, Verdict::Accept);
        }
        for subnet in overlay.neighbours.iter().map(|neighbour| neighbour.subnet) {
            rule(if is_incoming { Match::Source(subnet) } else { Match::Destination(subnet) }, Verdict::Drop);
        }
    }
    ops
}
