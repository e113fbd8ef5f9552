//! Finding the rule that drops a packet, with the kernel's nftables tracing.

use std::collections::BTreeMap;
use std::io;

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE};
use netlink_packet_netfilter::nftables::{
    DataAttribute, InetHookNumber, MetaKey, NfTablesMessage, Register, TableAttribute, TableMessage,
};
use netlink_sys::Socket;
use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};

use super::{
    Family, commit, hooked_chain, immediate, match_expressions, messages, number, rule_message, set_meta, wrap,
};
use crate::core::firewall::Match;
use crate::core::ruleset::{self, Packet};
use crate::limits::{NFT_REPLY_BYTES, TRACE_BUFFER_BYTES};

const NFNLGRP_NFTRACE: u32 = 9;
const NFTA_TABLE_FLAGS: u16 = 2;
const NFT_TABLE_F_OWNER: u32 = 2;

/// Before `raw` and connection tracking.
const PRIORITY: i32 = -500;

/// A traced packet and where it ended.
#[derive(Clone, Debug)]
pub(crate) struct Dropped {
    pub(crate) packet: Packet,
    /// The family, as `nft` names it.
    pub(crate) family: &'static str,
    pub(crate) table: String,
    pub(crate) chain: String,
    /// None for the chain's policy.
    pub(crate) handle: Option<u64>,
}

/// A table that traces packets. The kernel removes it when its socket closes, so even a crash leaves nothing.
pub(crate) struct Tracer {
    table: Socket,
    events: Socket,
}

impl Tracer {
    /// Trace the packets that match any of `selectors`.
    pub(crate) fn start(name: &str, selectors: &[Vec<Match>]) -> io::Result<Tracer> {
        let events = super::socket()?;
        events.add_membership(NFNLGRP_NFTRACE)?;
        events.set_nonblocking(true)?;
        // Where this is not permitted, the default size holds the first packets.
        let _ = setsockopt(&events, RcvBufForce, &TRACE_BUFFER_BYTES);
        let owned = TableAttribute::Other(number(NFTA_TABLE_FLAGS, NFT_TABLE_F_OWNER));
        let table = TableMessage { attributes: vec![TableAttribute::Name(name.to_owned()), owned] };
        let mut batch = vec![wrap(Family::Inet, NfTablesMessage::NewTable(table), NLM_F_CREATE)];
        // A reply gets the job's address back only after prerouting.
        let hooks = [
            ("prerouting", InetHookNumber::PreRouting),
            ("forward", InetHookNumber::Forward),
            ("output", InetHookNumber::LocalOut),
        ];
        for (chain, hook) in hooks {
            let message = hooked_chain(name, chain, Some(("filter", hook, PRIORITY)));
            batch.push(wrap(Family::Inet, NfTablesMessage::NewChain(message), NLM_F_CREATE));
            for selector in selectors {
                let trace = [immediate(Register::Reg1, DataAttribute::Value(vec![1])), set_meta(MetaKey::NftraceBit)];
                let rule =
                    rule_message(name, chain, selector.iter().flat_map(match_expressions).chain(trace).collect());
                batch.push(wrap(Family::Inet, NfTablesMessage::NewRule(rule), NLM_F_CREATE | NLM_F_APPEND));
            }
        }
        let table = super::socket()?;
        commit(&table, batch).map_err(|(_, error)| error)?;
        Ok(Tracer { table, events })
    }

    /// Stop tracing, and return the drops.
    pub(crate) fn finish(self) -> Vec<Dropped> {
        drop(self.table);
        let mut packets = BTreeMap::new();
        let mut drops = Vec::new();
        let mut buffer = vec![0; NFT_REPLY_BYTES];
        // Bounded, because another program may be tracing too.
        for _ in 0..TRACE_BUFFER_BYTES / 128 {
            let datagram = match super::receive(&self.events, &mut buffer) {
                Ok(datagram) => datagram,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // After an overflow the messages that fitted are still there.
                Err(_) => continue,
            };
            for message in messages(datagram) {
                let Some(([family, ..], attributes)) = message.payload().split_first_chunk::<4>() else { continue };
                let Some(step) = ruleset::trace(attributes) else { continue };
                packets.extend(step.packet.map(|packet| (step.id, packet)));
                if let Some(packet) = packets.get(&step.id).filter(|_| step.is_drop) {
                    drops.push(Dropped {
                        packet: *packet,
                        family: if *family == Family::Ip as u8 { Family::Ip.name() } else { Family::Inet.name() },
                        table: ruleset::table_name(attributes),
                        chain: step.chain,
                        handle: step.handle,
                    });
                }
            }
        }
        drops
    }
}
