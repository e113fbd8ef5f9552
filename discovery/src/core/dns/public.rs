//! The authoritative DNS server for the cluster's public domains: takes a datagram and returns a reply.
//!
//! | name | records |
//! |---|---|
//! | `DOMAIN` | SOA, NS, and the live addresses |
//! | `HOST.ns.DOMAIN` | the addresses of all name servers, live or not |
//! | `_acme-challenge.NAME` | TXT, during a challenge |
//! | `_quorum-ANYTHING.DOMAIN` | the live addresses, and a TXT for an address that is left out; SERVFAIL from a host without a quorum |
//! | any other name below `DOMAIN` | the live addresses |
//!
//! A resolver asks only the name servers whose addresses it has cached, also for the addresses of the others. With all of them under
//! each name, also under that of a removed host, it is never left with a dead one alone.
//!
//! Every name exists, so a query without data gets NODATA and never NXDOMAIN. Names outside the domains are refused.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use simple_dns::rdata::{NS, RData, SOA, TXT};
use simple_dns::{CLASS, Label, Name, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};

use super::{BAD_VERSION_HIGH, Edns, Outcome, Query, Reply, Transport, address_record, header_only, read_query};

/// The start of the names that only a host with a quorum answers. A host without one learns from them whether others have it.
const QUORUM_LABEL: &str = "_quorum-";

/// The label that asks whether a quorum has left out an address. If so, its TXT record repeats it, which no wildcard does.
#[must_use]
pub fn left_out_label(nonce: u32, address: IpAddr) -> String {
    format!("{QUORUM_LABEL}{nonce:08x}{}", address.to_string().replace('.', "x").replace(':', "z"))
}

/// The address that such a label asks about.
fn asked_address(label: &str) -> Option<IpAddr> {
    label.strip_prefix(QUORUM_LABEL)?.get(8..)?.replace('x', ".").replace('z', ":").parse().ok()
}

/// The TTL of the name servers' own records, in seconds.
const SERVERS_TTL_S: u32 = 300;
/// Addresses in one answer, which keeps it within a plain datagram.
const ADDRESSES_MAX: usize = 6;
/// Full replies over UDP in one second, for one network.
const REPLIES_PER_S_MAX: u16 = 200;
/// Counters of the rate limit. Networks that share one share its limit.
const COUNTERS: usize = 4_096;

/// The data of the domains. All names are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Zones {
    /// The domains.
    pub domains: BTreeSet<String>,
    /// The addresses that visitors get.
    pub live: BTreeSet<IpAddr>,
    /// Their TTL in seconds, which is also that of an answer without data.
    pub ttl_s: u32,
    /// The addresses of the name servers, by their names within each domain.
    pub servers: BTreeMap<String, Vec<IpAddr>>,
    /// The values of TXT records, by their whole names.
    #[serde(skip)]
    pub texts: BTreeSet<(String, String)>,
    /// Whether this host has no quorum, so that its addresses may be out of date.
    #[serde(skip)]
    pub lacks_quorum: bool,
}

/// Counts the replies to each network in the current second.
#[derive(Clone, Debug)]
pub struct RateLimit {
    seed: u64,
    second: u64,
    counts: Vec<u16>,
}

impl RateLimit {
    /// The seed keeps others from choosing addresses that share a victim's counter.
    #[must_use]
    pub fn new(seed: u64) -> RateLimit {
        RateLimit { seed, second: 0, counts: vec![0; COUNTERS] }
    }

    /// Count a query; whether it gets a full reply. A network is a /24 or a /56.
    pub fn admits(&mut self, second: u64, client: IpAddr) -> bool {
        if std::mem::replace(&mut self.second, second) != second {
            self.counts.fill(0);
        }
        let network = match client.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits() >> 8),
            IpAddr::V6(address) => address.to_bits() >> 72 | 1 << 64,
        };
        let hash = stdx::hash(self.seed.to_le_bytes().into_iter().chain(network.to_le_bytes()));
        let count = &mut self.counts[usize::try_from(hash >> 32).unwrap_or(0) % COUNTERS];
        *count = count.saturating_add(1);
        *count <= REPLIES_PER_S_MAX
    }
}

/// The reply to one message. One that `is_limited` gets a reply no longer than itself, which sends a real resolver to TCP.
#[must_use]
pub fn answer(zones: &Zones, message: &[u8], transport: Transport, is_limited: bool) -> Option<Vec<u8>> {
    match reply(zones, message, transport, is_limited) {
        Outcome::Reply(bytes) => Some(bytes),
        Outcome::Forward(_) | Outcome::Drop(_) => None,
    }
}

fn reply(zones: &Zones, message: &[u8], transport: Transport, is_limited: bool) -> Outcome {
    let (header, question) = match read_query(message) {
        Ok(read) => read,
        Err(outcome) => return outcome,
    };
    let Ok(edns) = Edns::read(message, question.end, header.records) else {
        return header_only(header, RCODE::FormatError);
    };
    let mut reply = Reply::new(header, &question, edns);
    reply.packet.remove_flags(PacketFlag::RECURSION_AVAILABLE);
    let within = zones.domains.iter().filter_map(|domain| Some((domain, labels_before(&question, domain)?)));
    match within.min_by_key(|(_, before)| *before) {
        _ if edns.is_some_and(|edns| edns.version > 0) => reply.code_high = BAD_VERSION_HIGH,
        None => {
            reply.packet.remove_flags(PacketFlag::AUTHORITATIVE_ANSWER);
            *reply.packet.rcode_mut() = RCODE::Refused;
        }
        Some(_) if is_limited => reply.packet.set_flags(PacketFlag::TRUNCATION),
        Some(_) if zones.lacks_quorum && asks_for_quorum(&question) => {
            *reply.packet.rcode_mut() = RCODE::ServerFailure;
        }
        Some((domain, before)) => {
            reply.packet.answers = zones.records(&question, domain, before, header.id);
            if reply.packet.answers.is_empty() {
                reply.packet.name_servers.push(zones.start_of_authority(name(domain), domain));
            }
        }
    }
    reply.fit(transport)
}

fn asks_for_quorum(question: &Query<'_>) -> bool {
    let start = question.labels.first().and_then(|label| label.get(..QUORUM_LABEL.len()));
    start.is_some_and(|start| start.eq_ignore_ascii_case(QUORUM_LABEL.as_bytes()))
}

/// The number of labels before `domain`, if the name is within it.
fn labels_before(question: &Query<'_>, domain: &str) -> Option<usize> {
    let before = question.labels.len().checked_sub(domain.split('.').count())?;
    question.labels[before..]
        .iter()
        .zip(domain.split('.'))
        .all(|(asked, own)| asked.eq_ignore_ascii_case(own.as_bytes()))
        .then_some(before)
}

fn name(text: &str) -> Name<'static> {
    Name::new_with_labels(&Vec::from_iter(text.split('.').map(|label| Label::new_unchecked(label.as_bytes().to_vec()))))
}

impl Zones {
    fn records<'a>(&self, question: &Query<'a>, domain: &str, before: usize, id: u16) -> Vec<ResourceRecord<'a>> {
        let text = |labels: &[&[u8]]| String::from_utf8_lossy(&labels.join(&b'.')).to_ascii_lowercase();
        let record = |ttl_s, data| ResourceRecord::new(question.name(), CLASS::IN, ttl_s, data);
        // One type stands for all (RFC 8482).
        match if question.kind == u16::from(QTYPE::ANY) { TYPE::A } else { TYPE::from(question.kind) } {
            kind @ (TYPE::A | TYPE::AAAA) => {
                let name = text(&question.labels[..before]);
                let group = name.split_once('.').map(|(_, group)| group);
                let is_server =
                    self.servers.keys().any(|server| server.split_once('.').map(|(_, group)| group) == group);
                let (mut addresses, ttl) = match is_server {
                    true => (Vec::from_iter(self.servers.values().flatten().copied()), SERVERS_TTL_S),
                    false => (Vec::from_iter(self.live.iter().copied()), self.ttl_s),
                };
                addresses.retain(|address| address.is_ipv4() == (kind == TYPE::A));
                // The query's id is random, so this spreads the visitors.
                let first = usize::from(id).checked_rem(addresses.len()).unwrap_or(0);
                addresses.rotate_left(first);
                let records = addresses
                    .into_iter()
                    .take(ADDRESSES_MAX)
                    .filter_map(|address| address_record(question.name(), address));
                records.map(|record| ResourceRecord { ttl, ..record }).collect()
            }
            TYPE::SOA if before == 0 => vec![self.start_of_authority(question.name(), domain)],
            TYPE::NS if before == 0 => self
                .servers
                .keys()
                .map(|server| record(SERVERS_TTL_S, RData::NS(NS(name(&format!("{server}.{domain}"))))))
                .collect(),
            TYPE::TXT => {
                let asked = text(&question.labels);
                let label = text(&question.labels[..before]);
                let is_left_out = asked_address(&label).is_some_and(|address| !self.live.contains(&address));
                let values = self.texts.iter().filter(|(name, _)| *name == asked).map(|(_, value)| value);
                let values = values.chain(is_left_out.then_some(&label));
                let values = values.filter_map(|value| Some(TXT::new().with_string(value).ok()?.into_owned()));
                values.map(|value| record(1, RData::TXT(value))).collect()
            }
            _ => Vec::new(),
        }
    }

    /// There are no secondary servers, so only the last field has an effect.
    fn start_of_authority<'a>(&self, owner: Name<'a>, domain: &str) -> ResourceRecord<'a> {
        let first = self.servers.keys().next().map_or("ns", String::as_str);
        let soa = SOA {
            mname: name(&format!("{first}.{domain}")),
            rname: name(&format!("hostmaster.{domain}")),
            serial: 1,
            refresh: 3_600,
            retry: 600,
            expire: 1_209_600,
            minimum: self.ttl_s,
        };
        ResourceRecord::new(owner, CLASS::IN, self.ttl_s, RData::SOA(soa))
    }
}

#[cfg(test)]
mod tests;
