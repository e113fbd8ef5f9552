//! The rules of the entry point: a host's public addresses, the name server's data, and the comparison of DNS with the hosts.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::collections::{BTreeMap, BTreeSet};

use api::entry::{DnsProblem, EntryHost, EntryStatus, SERVERS_LABEL, TTL, is_public};
use discovery::core::dns::public::Zones;
use stdx::IntoTree as _;
use types::Fault;

/// A host's public addresses, given its IPv4 addresses and the text of `/proc/net/if_inet6`. Without a public IPv4 address, the first
/// one stands in: the cluster may be on a private network.
pub(crate) fn public_addresses(own: &[Ipv4Addr], if_inet6: &str) -> Vec<IpAddr> {
    /// Temporary, duplicate or deprecated.
    const UNUSABLE: u8 = 0x01 | 0x08 | 0x20;
    let ipv4 = own.iter().copied().map(IpAddr::V4);
    let ipv6 = if_inet6.lines().filter_map(|line| {
        let [address, _, _, _, flags, _] = Vec::from_iter(line.split_whitespace())[..] else { return None };
        let address = IpAddr::V6(Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?));
        (u8::from_str_radix(flags, 16).ok()? & UNUSABLE == 0 && is_public(address)).then_some(address)
    });
    ipv4.clone().find(|address| is_public(*address)).or(ipv4.clone().next()).into_iter().chain(ipv6.min()).collect()
}

/// The name server's data. While no host is live, the last addresses stay: an empty answer would be cached, and helps nobody.
pub(crate) fn zones(status: &EntryStatus, last: &Zones, texts: BTreeSet<(String, String)>) -> Zones {
    let all = status.hosts.iter().flat_map(|host| host.addresses.iter().copied()).into_set();
    let choices = [status.live_addresses(), &last.live & &all, all];
    Zones {
        domains: status.settings.domains.clone(),
        live: choices.into_iter().find(|addresses| !addresses.is_empty()).unwrap_or_else(|| last.live.clone()),
        ttl_s: u32::try_from(TTL.as_secs()).unwrap_or(u32::MAX),
        servers: status
            .servers()
            .map(|host| (format!("{}.{SERVERS_LABEL}", host.id), host.addresses.clone()))
            .into_map(),
        texts,
        lacks_quorum: false,
    }
}

fn host_at(status: &EntryStatus, address: IpAddr) -> Option<&EntryHost> {
    status.hosts.iter().find(|host| host.addresses.contains(&address))
}

/// The problem of a name with these addresses. One that points at no host is behind a proxy, or is not in use yet.
pub(crate) fn judge_addresses(status: &EntryStatus, name: &str, addresses: &BTreeSet<IpAddr>) -> Option<DnsProblem> {
    let hosts = addresses.iter().filter_map(|address| Some(&host_at(status, *address)?.id)).into_set();
    let first = hosts.first()?;
    let dead = addresses.iter().filter_map(|address| match host_at(status, *address) {
        Some(host) if host.is_live => None,
        Some(host) => Some(format!("{address} of {}, which takes no visitors", host.id)),
        // A host need not know its IPv6 address.
        None => address.is_ipv4().then(|| format!("{address}, which belongs to no host")),
    });
    let dead = Vec::from_iter(dead).join(", and at ");
    if !dead.is_empty() {
        return Some(DnsProblem { code: Fault::DomainAtDeadHost, message: format!("{name} points at {dead}") });
    }
    let live = status.hosts.iter().filter(|host| host.is_live).count();
    let message = format!("{name} points only at {first}, of {} hosts", status.hosts.len());
    (hosts.len() == 1 && live > 1 && status.hosts.len() >= 3)
        .then_some(DnsProblem { code: Fault::DomainAtOneHost, message })
}

/// The problems of a domain's delegation. `listed` has the parent zone's name servers, and `answering` those addresses that answer.
pub(crate) fn judge_delegation(
    status: &EntryStatus,
    domain: &str,
    listed: &BTreeMap<String, BTreeSet<IpAddr>>,
    answering: &BTreeSet<IpAddr>,
) -> Vec<String> {
    if listed.is_empty() {
        return vec![format!("the parent zone of {domain} has no NS records for it")];
    }
    let mut all = Vec::new();
    for (name, addresses) in listed {
        all.extend(addresses.is_empty().then(|| format!("the name server {name} of {domain} has no address")));
        all.extend(addresses.iter().filter_map(|address| match host_at(status, *address) {
            None => {
                Some(format!("the name server {name} of {domain} has the address {address}, which belongs to no host"))
            }
            // A host that is down is reported as such.
            Some(host) if host.is_live && !answering.contains(address) => {
                Some(format!("{} does not answer for {domain} on port 53 of {address}", host.id))
            }
            Some(_) => None,
        }));
    }
    for host in status.hosts.iter().filter(|host| host.addresses.iter().any(|address| status.is_behind_nat(*address))) {
        let id = &host.id;
        all.push(format!("{id} has no public address for {domain}, and gets no visitors; the option --address of `slipway domain serve` sets it"));
    }
    let named = listed.values().flatten().filter_map(|address| Some(&host_at(status, *address)?.id)).into_set();
    if named.len() < status.hosts.len().min(3) {
        let missing =
            Vec::from_iter(status.servers().filter(|host| !named.contains(&host.id)).map(|host| host.id.as_str()));
        all.push(format!("the parent zone of {domain} does not name {} as a name server", missing.join(", ")));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(lasts: &[u8]) -> BTreeSet<IpAddr> {
        lasts.iter().map(|last| IpAddr::from([192, 0, 2, *last])).collect()
    }

    fn status(live: &[u8]) -> EntryStatus {
        let host = |number: u8| EntryHost {
            id: format!("host{number}").parse().unwrap(),
            addresses: Vec::from_iter(addresses(&[number])),
            is_live: live.contains(&number),
            has_hook: false,
        };
        EntryStatus { hosts: (1..=3).map(host).collect(), ..EntryStatus::default() }
    }

    #[test]
    fn public_addresses_come_before_private_ones_and_are_stable() {
        let if_inet6 = "fe800000000000000000000000000001 02 40 20 80 eth0\n20010db8000000000000000000000001 02 40 00 01 eth0\n\
                        20010db8000000000000000000000002 02 40 00 80 eth0\n";
        let text = |own: &[[u8; 4]], if_inet6| {
            format!("{:?}", public_addresses(&Vec::from_iter(own.iter().map(|one| Ipv4Addr::from(*one))), if_inet6))
        };
        assert_eq!(text(&[[10, 0, 0, 1], [100, 64, 0, 1], [203, 0, 113, 1]], if_inet6), "[203.0.113.1, 2001:db8::2]");
        assert_eq!(text(&[[10, 0, 0, 1], [172, 17, 0, 1]], ""), "[10.0.0.1]");
    }

    #[test]
    fn answer_is_never_empty() {
        let live = |now: &[u8], last: &[u8]| {
            zones(&status(now), &Zones { live: addresses(last), ..Zones::default() }, BTreeSet::new()).live
        };
        assert_eq!(live(&[1, 3], &[1, 2, 3]), addresses(&[1, 3]));
        assert_eq!(live(&[], &[2, 9]), addresses(&[2]));
        assert_eq!(live(&[], &[9]), addresses(&[1, 2, 3]));
        let mut joined = status(&[1, 2, 3]);
        joined.hosts[2].addresses = vec![[10, 0, 0, 3].into()];
        assert_eq!(
            zones(&joined, &Zones::default(), BTreeSet::new()).live,
            addresses(&[1, 2]),
            "a new host behind NAT"
        );
    }

    #[test]
    fn domain_is_judged_only_if_it_points_at_a_host() {
        let code = |live: &[u8], records: &[u8]| {
            judge_addresses(&status(live), "x.test", &addresses(records)).map(|problem| problem.code)
        };
        assert_eq!(code(&[1, 2, 3], &[1, 2]), None);
        assert_eq!(code(&[1, 2, 3], &[8, 9]), None);
        assert_eq!(code(&[1, 2, 3], &[2]), Some(Fault::DomainAtOneHost));
        assert_eq!(code(&[1, 2], &[1, 2, 3]), Some(Fault::DomainAtDeadHost));
        assert_eq!(code(&[1, 2, 3], &[1, 2, 9]), Some(Fault::DomainAtDeadHost));
    }

    #[test]
    fn delegation_must_lead_to_three_hosts_that_answer() {
        let problems = |listed: &[u8], answering: &[u8]| {
            let listed = listed.iter().map(|last| (format!("ns{last}"), addresses(&[*last]))).collect();
            judge_delegation(&status(&[1, 2]), "x.test", &listed, &addresses(answering)).join("; ")
        };
        assert_eq!(problems(&[1, 2, 3], &[1, 2]), "");
        assert!(problems(&[], &[]).contains("no NS records"));
        assert!(problems(&[1, 2, 3], &[1]).starts_with("host2 does not answer"));
        let replaced = problems(&[1, 2, 9], &[1, 2]);
        assert!(
            replaced.contains("192.0.2.9, which belongs to no host") && replaced.contains("does not name host3"),
            "{replaced}"
        );
    }
}
