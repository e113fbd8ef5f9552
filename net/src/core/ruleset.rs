//! Decoding of nftables netlink messages from the kernel.
//!
//! Other programs' rules use expressions that the packet crate does not know, so attributes are picked by number
//! (`linux/netfilter/nf_tables.h`) and everything else is skipped.

use core::net::{Ipv4Addr, SocketAddrV4};

use netlink_packet_core::NlasIterator;

use super::firewall::{Link, MARK_PRIORITY, Path};
use super::foreign::{Action, Chain, Rule, Scope};

const NFTA_TABLE_NAME: u16 = 1;
const NFTA_TABLE_FLAGS: u16 = 2;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_HOOK: u16 = 4;
const NFTA_CHAIN_POLICY: u16 = 5;
const NFTA_CHAIN_TYPE: u16 = 7;
const NFTA_HOOK_HOOKNUM: u16 = 1;
const NFTA_HOOK_PRIORITY: u16 = 2;
const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_HANDLE: u16 = 3;
const NFTA_RULE_EXPRESSIONS: u16 = 4;
const NFTA_RULE_USERDATA: u16 = 7;
const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_IMMEDIATE_DATA: u16 = 2;
const NFTA_DATA_VALUE: u16 = 1;
const NFTA_DATA_VERDICT: u16 = 2;
const NFTA_VERDICT_CODE: u16 = 1;
const NFTA_VERDICT_CHAIN: u16 = 2;
const NFTA_XT_NAME: u16 = 1;
const NFTA_XT_INFO: u16 = 3;
const NFTA_LOOKUP_DREG: u16 = 3;
const NFTA_META_KEY: u16 = 2;
const NFTA_PAYLOAD_BASE: u16 = 2;
const NFTA_PAYLOAD_OFFSET: u16 = 3;
const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_GEN_ID: u16 = 1;
const NFTA_TRACE_CHAIN: u16 = 2;
const NFTA_TRACE_RULE_HANDLE: u16 = 3;
const NFTA_TRACE_VERDICT: u16 = 5;
const NFTA_TRACE_ID: u16 = 6;
const NFTA_TRACE_NETWORK_HEADER: u16 = 8;
const NFTA_TRACE_POLICY: u16 = 16;
const NFT_META_L4PROTO: u32 = 16;
const NFT_META_PKTTYPE: u32 = 19;
const NFT_REG_VERDICT: u32 = 0;
const NF_DROP: u32 = 0;

/// Base and offset of the protocol field of IPv4.
const IP_PROTOCOL: (Option<u32>, Option<u32>) = (Some(1), Some(9));

fn attributes(bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    NlasIterator::new(bytes).map_while(Result::ok).filter_map(|nla| {
        let (kind, length) = (nla.kind(), usize::from(nla.length()));
        Some((kind, nla.into_inner().get(4..length)?))
    })
}

fn attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find_map(|(found, value)| (found == kind).then_some(value))
}

fn number(bytes: &[u8], kind: u16) -> Option<u32> {
    Some(u32::from_be_bytes(attribute(bytes, kind)?.try_into().ok()?))
}

fn handle(bytes: &[u8], kind: u16) -> Option<u64> {
    Some(u64::from_be_bytes(attribute(bytes, kind)?.try_into().ok()?))
}

fn c_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

fn text(bytes: &[u8], kind: u16) -> String {
    c_string(attribute(bytes, kind).unwrap_or_default())
}

/// The table that a message about a table, chain, rule or trace belongs to.
#[must_use]
pub fn table_name(message: &[u8]) -> String {
    text(message, NFTA_TABLE_NAME)
}

/// Whether a table is in force and open to changes: it is neither dormant nor owned by a process.
#[must_use]
pub fn is_editable(table: &[u8]) -> bool {
    number(table, NFTA_TABLE_FLAGS).unwrap_or(0) & 0b11 == 0
}

/// The ruleset's generation, which grows by one with every transaction.
#[must_use]
pub fn generation(message: &[u8]) -> Option<u32> {
    number(message, NFTA_GEN_ID)
}

/// A chain with its name, without rules.
#[must_use]
pub fn chain(message: &[u8]) -> (String, Chain) {
    let hook = attribute(message, NFTA_CHAIN_HOOK).unwrap_or_default();
    let sees_marks = text(message, NFTA_CHAIN_TYPE) == "filter"
        && number(hook, NFTA_HOOK_PRIORITY).is_some_and(|priority| priority.cast_signed() > MARK_PRIORITY);
    let path = match number(hook, NFTA_HOOK_HOOKNUM).filter(|_| sees_marks) {
        Some(1) => Some(Path::Input),
        Some(2) => Some(Path::Forward),
        Some(3) => Some(Path::Output),
        _ => None,
    };
    let drops_by_default = number(message, NFTA_CHAIN_POLICY) == Some(NF_DROP);
    (text(message, NFTA_CHAIN_NAME), Chain { path, drops_by_default, rules: Vec::new() })
}

/// A rule with the name of its chain.
#[must_use]
pub fn rule(message: &[u8]) -> Option<(String, Rule)> {
    // `nft` puts the comment first: type 0, length, text.
    let comment = match attribute(message, NFTA_RULE_USERDATA) {
        Some([0, _, comment @ ..]) => c_string(comment),
        _ => String::new(),
    };
    let mut rule =
        Rule { handle: handle(message, NFTA_RULE_HANDLE)?, scope: Scope::All, action: Action::Continue, comment };
    for (_, expression) in attributes(attribute(message, NFTA_RULE_EXPRESSIONS).unwrap_or_default()) {
        let body = attribute(expression, NFTA_EXPR_DATA).unwrap_or_default();
        let scope = read_expression(&text(expression, NFTA_EXPR_NAME), body, &mut rule);
        rule.scope = rule.scope.max(scope);
    }
    Some((text(message, NFTA_RULE_CHAIN), rule))
}

/// Put an expression's verdict or comment into `rule`, and return how far the expression narrows it.
fn read_expression(name: &str, body: &[u8], rule: &mut Rule) -> Scope {
    match (name, text(body, NFTA_XT_NAME).as_str()) {
        ("reject", _) | ("target", "REJECT") => rule.action = Action::Drop,
        ("match", "comment") => rule.comment = text(body, NFTA_XT_INFO),
        ("immediate", _) => rule.action = verdict(body).unwrap_or(Action::Continue),
        ("counter" | "log" | "cmp", _) | ("target", "LOG" | "NFLOG") => {}
        ("limit", _) | ("match", "limit" | "pkttype") => return Scope::Broad,
        ("meta", _) if matches!(number(body, NFTA_META_KEY), Some(NFT_META_L4PROTO | NFT_META_PKTTYPE)) => {
            return Scope::Broad;
        }
        ("payload", _) if (number(body, NFTA_PAYLOAD_BASE), number(body, NFTA_PAYLOAD_OFFSET)) == IP_PROTOCOL => {
            return Scope::Broad;
        }
        ("lookup", _) if number(body, NFTA_LOOKUP_DREG) == Some(NFT_REG_VERDICT) => {
            rule.action = Action::Drop;
            return Scope::Specific;
        }
        _ => return Scope::Specific,
    }
    Scope::All
}

fn verdict(immediate: &[u8]) -> Option<Action> {
    let verdict = attribute(attribute(immediate, NFTA_IMMEDIATE_DATA)?, NFTA_DATA_VERDICT)?;
    match number(verdict, NFTA_VERDICT_CODE)?.cast_signed() {
        0 => Some(Action::Drop),
        1 => Some(Action::Accept),
        -3 => Some(Action::Jump(text(verdict, NFTA_VERDICT_CHAIN))),
        -4 => Some(Action::Goto(text(verdict, NFTA_VERDICT_CHAIN))),
        -5 => Some(Action::Return),
        _ => None,
    }
}

/// The elements in a message about a set of links.
pub fn links(message: &[u8]) -> impl Iterator<Item = Link> {
    attributes(attribute(message, NFTA_SET_ELEM_LIST_ELEMENTS).unwrap_or_default()).filter_map(|(_, element)| {
        let key = attribute(attribute(element, NFTA_SET_ELEM_KEY)?, NFTA_DATA_VALUE)?;
        let port = key
            .get(8..)
            .and_then(<[u8]>::first_chunk)
            .map_or(super::firewall::ANY_PORT, |port| u16::from_be_bytes(*port));
        Some(Link { from: address(key, 0)?, to: SocketAddrV4::new(address(key, 4)?, port) })
    })
}

fn address(bytes: &[u8], offset: usize) -> Option<Ipv4Addr> {
    <[u8; 4]>::try_from(bytes.get(offset..offset + 4)?).ok().map(Ipv4Addr::from)
}

/// The IPv4 header of a traced packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The IP protocol number.
    pub protocol: u8,
    /// Source and destination.
    pub addresses: [Ipv4Addr; 2],
}

/// One step of a traced packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// The same for all steps of a packet.
    pub id: u32,
    /// Present in the first step of each base chain.
    pub packet: Option<Packet>,
    /// The chain.
    pub chain: String,
    /// The rule; none for the chain's policy.
    pub handle: Option<u64>,
    /// Whether the packet was dropped or rejected here.
    pub is_drop: bool,
}

/// A trace message.
#[must_use]
pub fn trace(message: &[u8]) -> Option<Trace> {
    let packet = attribute(message, NFTA_TRACE_NETWORK_HEADER).and_then(|header| {
        Some(Packet { protocol: *header.get(9)?, addresses: [address(header, 12)?, address(header, 16)?] })
    });
    let verdict = attribute(message, NFTA_TRACE_VERDICT).and_then(|verdict| number(verdict, NFTA_VERDICT_CODE));
    Some(Trace {
        id: number(message, NFTA_TRACE_ID)?,
        packet,
        chain: text(message, NFTA_TRACE_CHAIN),
        handle: handle(message, NFTA_TRACE_RULE_HANDLE),
        is_drop: verdict.or_else(|| number(message, NFTA_TRACE_POLICY)) == Some(NF_DROP),
    })
}
