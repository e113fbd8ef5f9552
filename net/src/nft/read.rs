//! Reading the ruleset from the kernel.

use std::collections::BTreeSet;
use std::io;

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkBuffer};
use netlink_sys::{Socket, SocketAddr};
use nix::errno::Errno;
use stdx::IntoTree as _;

use crate::core::firewall::{LINKS, Link, PEERS};
use crate::core::{foreign, ruleset};
use crate::error::NetError;
use crate::limits::NFT_REPLY_BYTES;

const NFT_MSG_GETTABLE: u8 = 1;
const NFT_MSG_GETCHAIN: u8 = 4;
const NFT_MSG_GETRULE: u8 = 7;
const NFT_MSG_GETSETELEM: u8 = 13;
const NFT_MSG_GETGEN: u8 = 16;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;

/// The address families of tables that see IPv4 packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Inet = 1,
    Ip = 2,
}

impl Family {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Family::Inet => "inet",
            Family::Ip => "ip",
        }
    }
}

/// A table of any program.
#[derive(Clone, Debug)]
pub(crate) struct TableInfo {
    pub(crate) family: Family,
    pub(crate) name: String,
    pub(crate) is_editable: bool,
}

/// The next datagram, cut to the size of `buffer`.
pub(crate) fn receive<'a>(socket: &Socket, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    let length = socket.recv(buffer, 0)?;
    Ok(&buffer[..length])
}

/// The netlink messages in a datagram.
pub(crate) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = NetlinkBuffer<&[u8]>> {
    std::iter::from_fn(move || {
        let message = NetlinkBuffer::new_checked(bytes).ok()?;
        bytes = bytes.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// A socket for queries, in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(crate) struct Reader {
    socket: Socket,
    sequence: u32,
    buffer: Vec<u8>,
}

fn failed(source: io::Error) -> NetError {
    NetError::Netlink { action: "read", subject: "the nftables ruleset".to_owned(), source }
}

impl Reader {
    pub(crate) fn open() -> Result<Reader, NetError> {
        Ok(Reader { socket: super::socket().map_err(failed)?, sequence: 0, buffer: vec![0; NFT_REPLY_BYTES] })
    }

    /// The attributes of each reply; none if the object does not exist. `names` become attributes 1, 2 and so on.
    fn ask(&mut self, kind: u8, family: u8, flags: u16, names: &[&str]) -> Result<Vec<Vec<u8>>, NetError> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut request = vec![0; 16];
        request.extend([family, 0, 0, 0]);
        for (number, name) in (1u16..).zip(names) {
            request.extend(u16::try_from(name.len() + 5).unwrap_or(0).to_ne_bytes());
            request.extend(number.to_ne_bytes());
            request.extend(name.bytes().chain([0]));
            request.resize(request.len().next_multiple_of(4), 0);
        }
        let length = u32::try_from(request.len()).unwrap_or(0);
        let mut header = NetlinkBuffer::new(&mut request);
        header.set_length(length);
        header.set_message_type(super::NFNL_SUBSYS_NFTABLES << 8 | u16::from(kind));
        header.set_flags(NLM_F_REQUEST | flags);
        header.set_sequence_number(self.sequence);
        self.socket.send_to(&request, &SocketAddr::new(0, 0), 0).map_err(failed)?;
        let mut replies = Vec::new();
        loop {
            let datagram = receive(&self.socket, &mut self.buffer).map_err(failed)?;
            for message in messages(datagram).filter(|message| message.sequence_number() == self.sequence) {
                let (head, attributes) = message.payload().split_first_chunk::<4>().unwrap_or((&[0; 4], &[]));
                if matches!(message.message_type(), NLMSG_ERROR | NLMSG_DONE) {
                    return match i32::from_ne_bytes(*head).saturating_neg() {
                        code if code == 0 || code == Errno::ENOENT as i32 => Ok(replies),
                        code => Err(failed(io::Error::from_raw_os_error(code))),
                    };
                }
                replies.push(attributes.to_vec());
                if flags != NLM_F_DUMP {
                    return Ok(replies);
                }
            }
        }
    }

    /// A number that grows by one with every transaction of any program.
    pub(crate) fn generation(&mut self) -> Result<u32, NetError> {
        let replies = self.ask(NFT_MSG_GETGEN, 0, 0, &[])?;
        let generation = replies.first().and_then(|reply| ruleset::generation(reply));
        generation.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))
    }

    pub(crate) fn tables(&mut self) -> Result<Vec<TableInfo>, NetError> {
        let mut tables = Vec::new();
        for family in [Family::Inet, Family::Ip] {
            for table in self.ask(NFT_MSG_GETTABLE, family as u8, NLM_F_DUMP, &[])? {
                let name = ruleset::table_name(&table);
                tables.push(TableInfo { family, name, is_editable: ruleset::is_editable(&table) });
            }
        }
        Ok(tables)
    }

    fn dump(&mut self, kind: u8, family: Family, table: &str) -> Result<Vec<Vec<u8>>, NetError> {
        let mut replies = self.ask(kind, family as u8, NLM_F_DUMP, &[table])?;
        // The kernel filters rules by table, but not chains or tables.
        replies.retain(|reply| ruleset::table_name(reply) == table);
        Ok(replies)
    }

    /// The chains of a table with their rules.
    pub(crate) fn chains(&mut self, table: &TableInfo) -> Result<foreign::Table, NetError> {
        let chains = self.dump(NFT_MSG_GETCHAIN, table.family, &table.name)?;
        let mut chains: foreign::Table = chains.iter().map(|chain| ruleset::chain(chain)).into_map();
        for (chain, rule) in
            self.dump(NFT_MSG_GETRULE, table.family, &table.name)?.iter().filter_map(|rule| ruleset::rule(rule))
        {
            chains.entry(chain).or_default().rules.push(rule);
        }
        Ok(chains)
    }

    /// A hash of an inet table's flags, chains and rules, with their handles; none if there is no such table.
    pub(crate) fn fingerprint(&mut self, table: &str) -> Result<Option<u64>, NetError> {
        let mut all = self.dump(NFT_MSG_GETTABLE, Family::Inet, table)?;
        if all.is_empty() {
            return Ok(None);
        }
        all.extend(self.dump(NFT_MSG_GETCHAIN, Family::Inet, table)?);
        all.extend(self.dump(NFT_MSG_GETRULE, Family::Inet, table)?);
        Ok(Some(stdx::hash(all.into_iter().flatten())))
    }

    /// The elements of our sets of links.
    pub(crate) fn links(&mut self, table: &str) -> Result<BTreeSet<Link>, NetError> {
        let mut replies = self.ask(NFT_MSG_GETSETELEM, Family::Inet as u8, NLM_F_DUMP, &[table, LINKS])?;
        replies.extend(self.ask(NFT_MSG_GETSETELEM, Family::Inet as u8, NLM_F_DUMP, &[table, PEERS])?);
        Ok(replies.iter().flat_map(|reply| ruleset::links(reply)).into_set())
    }
}
