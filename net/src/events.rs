//! The kernel's notifications of changes to links, addresses, routes, neighbours, forwarding settings and the ruleset.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};

use netlink_sys::Socket;
use nix::libc::{NETLINK_NETFILTER, NETLINK_ROUTE};

use crate::core::ruleset::table_name;
use crate::error::NetError;
use crate::limits::{EVENTS_PER_TICK_MAX, NFT_REPLY_BYTES};
use crate::nft::{messages, receive};

/// `RTNLGRP_LINK`, `NEIGH`, `IPV4_IFADDR`, `IPV4_ROUTE` and `IPV4_NETCONF`.
const GROUPS: [u32; 5] = [1, 3, 5, 7, 24];
const NFNLGRP_NFTABLES: u32 = 7;
const RTM_NEWLINK: u16 = 16;
const RTM_NEWNEIGH: u16 = 28;
const RTM_DELNEIGH: u16 = 29;
const AF_BRIDGE: u8 = 7;
const NFT_MSG_NEWGEN: u16 = 15;
const NFGEN_BYTES: usize = 4;

/// Changes since the last check.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) any: bool,
    /// Indexes of the links that changed.
    pub(crate) links: BTreeSet<u32>,
    /// Notifications were lost, so any link may have changed.
    pub(crate) all_links: bool,
}

/// The tables of the ruleset that may have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tables {
    Own,
    Any,
}

pub(crate) struct Events {
    socket: Socket,
    ruleset: Socket,
    buffer: Vec<u8>,
}

impl Events {
    pub(crate) fn open() -> Result<Events, NetError> {
        let open = |protocol, groups: &[u32]| {
            let socket = Socket::new(protocol)?;
            socket.bind_auto()?;
            groups.iter().try_for_each(|group| socket.add_membership(*group))?;
            socket.set_nonblocking(true)?;
            Ok(socket)
        };
        let failed =
            |source| NetError::Netlink { action: "subscribe to", subject: "network events".to_owned(), source };
        Ok(Events {
            socket: open(NETLINK_ROUTE, &GROUPS).map_err(failed)?,
            ruleset: open(NETLINK_NETFILTER, &[NFNLGRP_NFTABLES]).map_err(failed)?,
            buffer: vec![0; NFT_REPLY_BYTES],
        })
    }

    /// The sockets, which are readable while notifications are pending.
    pub(crate) fn sockets(&self) -> [BorrowedFd<'_>; 2] {
        [self.socket.as_fd(), self.ruleset.as_fd()]
    }

    /// Take the pending notifications about the ruleset. The names of our tables begin with `own`.
    pub(crate) fn drain_ruleset(&mut self, own: &str) -> Option<Tables> {
        let mut changed = None;
        for _ in 0..EVENTS_PER_TICK_MAX {
            let is_foreign = match receive(&self.ruleset, &mut self.buffer) {
                Ok(datagram) => messages(datagram).any(|message| {
                    let attributes = message.payload().get(NFGEN_BYTES..).unwrap_or_default();
                    message.message_type() & 0xff != NFT_MSG_NEWGEN && !table_name(attributes).starts_with(own)
                }),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => true,
            };
            changed = changed.max(Some(if is_foreign { Tables::Any } else { Tables::Own }));
        }
        changed
    }

    /// Add the pending notifications to `changes`. ARP entries count only on the links `own`: others change all the time.
    pub(crate) fn drain(&mut self, own: &[u32], changes: &mut Changes) {
        for _ in 0..EVENTS_PER_TICK_MAX {
            let datagram = match receive(&self.socket, &mut self.buffer) {
                Ok(datagram) => datagram,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => {
                    *changes = Changes { any: true, all_links: true, links: BTreeSet::new() };
                    continue;
                }
            };
            for message in messages(datagram) {
                // Messages about links and neighbours both begin with the family, and have the index at offset 4.
                let Some(&[family, _, _, _, a, b, c, d]) = message.payload().first_chunk::<8>() else { continue };
                let index = u32::from_ne_bytes([a, b, c, d]);
                match message.message_type() {
                    RTM_NEWNEIGH | RTM_DELNEIGH if family != AF_BRIDGE && !own.contains(&index) => continue,
                    RTM_NEWLINK => drop(changes.links.insert(index)),
                    _ => {}
                }
                changes.any = true;
            }
        }
    }
}
