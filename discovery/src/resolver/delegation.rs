//! Looks at a public domain as the rest of the internet does: its addresses, and the name servers that its parent zone lists.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use simple_dns::rdata::RData;
use simple_dns::{Packet, PacketFlag, RCODE, ResourceRecord, TYPE};

use super::stub::{exchange, query};

const PORT: u16 = 53;
/// Timeout of each of the two attempts at a query.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// Servers of the parent zone that are tried.
const PARENTS_MAX: usize = 2;
/// Name servers of the domain that are looked up.
const SERVERS_MAX: usize = 13;

fn ask<T>(
    server: SocketAddr,
    name: &str,
    kind: TYPE,
    is_recursive: bool,
    read: impl FnOnce(&Packet<'_>) -> T,
) -> io::Result<T> {
    let query =
        query(name, kind, is_recursive).ok_or_else(|| io::Error::other(format!("{name} is not a valid name")))?;
    let reply =
        exchange(server, &query, TIMEOUT).map_err(|error| io::Error::other(format!("{}: {error}", server.ip())))?;
    match Packet::parse(&reply) {
        Ok(packet) if matches!(packet.rcode(), RCODE::NoError | RCODE::NameError) => Ok(read(&packet)),
        Ok(packet) => Err(io::Error::other(format!("{} answers {:?} for {name}", server.ip(), packet.rcode()))),
        Err(_) => Err(io::Error::other(format!("the response of {} is malformed", server.ip()))),
    }
}

fn address(record: &ResourceRecord<'_>) -> Option<IpAddr> {
    match &record.rdata {
        RData::A(data) => Some(IpAddr::V4(data.address.into())),
        RData::AAAA(data) => Some(IpAddr::V6(data.address.into())),
        _ => None,
    }
}

/// The targets of the NS records of `zone` in a reply.
fn server_names(packet: &Packet<'_>, zone: &str) -> BTreeSet<String> {
    let own = packet
        .answers
        .iter()
        .chain(&packet.name_servers)
        .filter(|record| record.name.to_string().eq_ignore_ascii_case(zone));
    own.filter_map(|record| {
        if let RData::NS(target) = &record.rdata { Some(target.0.to_string().to_ascii_lowercase()) } else { None }
    })
    .take(SERVERS_MAX)
    .collect()
}

/// The addresses of a name, according to a recursive resolver.
///
/// # Errors
/// If the resolver fails or does not respond.
pub fn addresses(resolver: SocketAddr, name: &str) -> io::Result<BTreeSet<IpAddr>> {
    let of = |kind| ask(resolver, name, kind, true, |packet| Vec::from_iter(packet.answers.iter().filter_map(address)));
    Ok(of(TYPE::A)?.into_iter().chain(of(TYPE::AAAA)?).collect())
}

/// Whether a name has this TXT record, according to a recursive resolver.
#[must_use]
pub fn has_text(resolver: SocketAddr, name: &str, text: &str) -> bool {
    let is_it = |record: &ResourceRecord<'_>| match &record.rdata {
        RData::TXT(data) => String::try_from(data.clone()).is_ok_and(|value| value == text),
        _ => false,
    };
    ask(resolver, name, TYPE::TXT, true, |packet| packet.answers.iter().any(is_it)).unwrap_or(false)
}

/// The name servers that the parent zone lists for a domain, with their addresses. A server of that zone is asked, because a resolver
/// reports what the domain says about itself.
///
/// # Errors
/// If no parent zone is found, or its servers do not respond.
pub fn name_servers(resolver: SocketAddr, domain: &str) -> io::Result<BTreeMap<String, BTreeSet<IpAddr>>> {
    let (mut zone, mut parents) = (domain, BTreeSet::new());
    while parents.is_empty() {
        zone = zone.split_once('.').ok_or_else(|| io::Error::other("no zone above it exists"))?.1;
        parents = ask(resolver, zone, TYPE::NS, true, |packet| server_names(packet, zone))?;
    }
    let referral = |packet: &Packet<'_>| {
        let glue = |name: &str| {
            let own =
                packet.additional_records.iter().filter(|record| record.name.to_string().eq_ignore_ascii_case(name));
            own.filter_map(address).collect::<BTreeSet<_>>()
        };
        Vec::from_iter(server_names(packet, domain).into_iter().map(|name| (glue(&name), name)))
    };
    let mut failure = io::Error::other(format!("the name servers of {zone} have no address"));
    for parent in parents.iter().take(PARENTS_MAX) {
        let Some(parent) = addresses(resolver, parent)?.first().copied() else { continue };
        match ask(SocketAddr::new(parent, PORT), domain, TYPE::NS, false, referral) {
            Ok(listed) => {
                let complete = |(glue, name): (BTreeSet<IpAddr>, String)| {
                    let found = if glue.is_empty() { addresses(resolver, &name).unwrap_or_default() } else { glue };
                    (name, found)
                };
                return Ok(listed.into_iter().map(complete).collect());
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Whether a server at this address is authoritative for the domain.
#[must_use]
pub fn answers_for(server: IpAddr, domain: &str) -> bool {
    let is_authority =
        |packet: &Packet<'_>| packet.has_flags(PacketFlag::AUTHORITATIVE_ANSWER) && !packet.answers.is_empty();
    ask(SocketAddr::new(server, PORT), domain, TYPE::SOA, false, is_authority).unwrap_or(false)
}
