//! Virtual addresses: one fixed address for a service whose jobs come and go.
//!
//! The rules that translate them are in the namespace of the connecting job, so the host's filter sees only real addresses. On the host they
//! would fail wherever `br_netfilter` is loaded: it switches a translated packet between two bridge ports, and ours are isolated.

use core::net::{Ipv4Addr, SocketAddrV4};
use std::collections::BTreeMap;

use super::firewall::{self, Chain, Hook, Match, Op, Rule, Verdict, single};

/// The addresses of the jobs behind each virtual address.
pub type Backends = BTreeMap<Ipv4Addr, Vec<Ipv4Addr>>;

const CHAIN: &str = "virtual-addresses";

/// A closed port, so that a connection to a service without jobs is refused at once.
const CLOSED: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1);

/// The address of Docker's resolver, which many images have in their configuration.
pub const DOCKER_RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

const DNS_PORT: u16 = 53;

/// Linux gives outgoing connections even ports, so the low byte has this many values.
const BACKENDS_MAX: usize = 128;

/// The virtual address of a service, in the reserved range 240.0.0.0/5. Running programs keep it, so the function must never change.
#[must_use]
pub fn of(service: &str) -> Ipv4Addr {
    let hash = service.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    Ipv4Addr::from_bits(0xf000_0000 | ((hash ^ (hash >> 27)) & 0x07ff_ffff))
}

/// One transaction that replaces a job's table. Open connections keep their backends. Queries to [`DOCKER_RESOLVER`] go to `resolver`.
#[must_use]
pub fn replace(backends: &Backends, resolver: SocketAddrV4) -> Vec<Op> {
    let mut ops = firewall::remove();
    ops.extend([Op::AddTable, Op::AddChain(Chain { name: CHAIN, hook: Some(Hook::OwnDestinationNat) })]);
    ops.extend([Match::Udp(DNS_PORT), Match::Tcp(DNS_PORT)].map(|port| {
        let when = vec![Match::Destination(single(DOCKER_RESOLVER)), port];
        Op::AddRule(Rule { chain: CHAIN, when, then: Verdict::SendTo(resolver) })
    }));
    for (address, jobs) in backends {
        let rule = |share: Option<Match>, then| {
            let when = [Match::Destination(single(*address))].into_iter().chain(share).collect();
            Op::AddRule(Rule { chain: CHAIN, when, then })
        };
        let count = jobs.len().min(BACKENDS_MAX);
        for (number, job) in (1..=count).zip(jobs) {
            // The last job takes the rest.
            let share = u8::try_from(256 * number / count).ok().map(Match::SourcePortBelow);
            ops.push(rule(share, Verdict::SendToAddress(*job)));
        }
        if jobs.is_empty() {
            ops.push(rule(None, Verdict::SendTo(CLOSED)));
        }
    }
    ops
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::firewall::Written;

    #[test]
    fn connections_are_spread_over_the_jobs_or_refused() {
        let jobs = [2, 3, 4].map(|last| Ipv4Addr::new(100, 100, 7, last)).to_vec();
        let backends = [(Ipv4Addr::new(240, 0, 0, 1), jobs), (Ipv4Addr::new(240, 0, 0, 2), Vec::new())].into();
        let ops = replace(&backends, "100.100.7.1:53".parse().unwrap());
        let lines: Vec<String> = ops.iter().map(|op| Written("t", op).to_string()).collect();
        let expected = [
            "add rule inet t virtual-addresses ip daddr 127.0.0.11 udp dport 53 dnat ip to 100.100.7.1:53",
            "add rule inet t virtual-addresses ip daddr 127.0.0.11 tcp dport 53 dnat ip to 100.100.7.1:53",
            "add rule inet t virtual-addresses ip daddr 240.0.0.1 @th,8,8 < 0x55 dnat ip to 100.100.7.2",
            "add rule inet t virtual-addresses ip daddr 240.0.0.1 @th,8,8 < 0xaa dnat ip to 100.100.7.3",
            "add rule inet t virtual-addresses ip daddr 240.0.0.1 dnat ip to 100.100.7.4",
            "add rule inet t virtual-addresses ip daddr 240.0.0.2 dnat ip to 127.0.0.1:1",
        ];
        assert_eq!(lines[4..], expected);
    }

    #[test]
    fn address_of_a_name_is_fixed() {
        assert_eq!(of("shop-db-web"), Ipv4Addr::new(240, 152, 81, 137));
    }
}
