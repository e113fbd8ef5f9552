//! Carries MariaDB's replication connections between members, so that only the sync can confirm a commit.
//!
//! ```text
//! standby's server --loopback--> Uplink --peers' port--> Downlinks --socket--> upstream's server
//! ```
//!
//! Semisynchronous replication accepts the first confirmation from any replica. [`Downlinks`] drops all but the sync's, and
//! [`Uplink`] syncs the relay log before it passes one on. A standby also inserts packets with its [`Progress`].

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rpc_server::pump::{OnEnd, pump_with};
use stdx::{Instant, IntoTree as _};
use types::datastore::MemberId;

use super::gtid::Gtid;
use super::logs::RelaySync;
use crate::error::{Result, Tried as _};
use crate::limits::{FOLLOWER_SILENCE_MAX, PEER_TIMEOUT, UPSTREAM_SILENCE_MAX, WATCHDOG};
use crate::peers::{self, Verb};
use crate::site::Site;

/// The first bytes of a request for the log, of a confirmation, and of our own report of progress.
const COM_BINLOG_DUMP: u8 = 0x12;
const CONFIRMATION: u8 = 0xef;
const PROGRESS: u8 = 0xee;

/// The length of a request for the log without its file name.
const DUMP_BYTES: usize = 11;

/// A replica sends only short queries.
const PACKET_BYTES_MAX: usize = 64 << 10;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Packet {
    sequence: u8,
    payload: Vec<u8>,
}

impl Packet {
    fn read(input: &mut impl Read) -> io::Result<Packet> {
        let mut header = [0; 4];
        input.read_exact(&mut header)?;
        let length = u32::from_le_bytes([header[0], header[1], header[2], 0]) as usize;
        if length > PACKET_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length];
        input.read_exact(&mut payload).map(|()| Packet { sequence: header[3], payload })
    }

    fn write(&self, mut output: impl Write) -> io::Result<()> {
        let [low, middle, high, _] = u32::try_from(self.payload.len()).expect("packets are short").to_le_bytes();
        output.write_all(&[&[low, middle, high, self.sequence], &self.payload[..]].concat())
    }

    fn is_dump(&self) -> bool {
        self.sequence == 0 && self.payload.len() >= DUMP_BYTES && self.payload[0] == COM_BINLOG_DUMP
    }
}

/// The last transactions that a standby has on its disk, and has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) flushed: Gtid,
    pub(super) replayed: Gtid,
}

/// The connection of an [`Uplink`].
#[derive(Debug, Default)]
struct Upstream {
    stream: Option<TcpStream>,
    /// The time of its last bytes, once the log was requested.
    heard_at: Option<Instant>,
    relay: RelaySync,
    reported: Progress,
}

/// A standby's end: a loopback port that leads to one upstream. Dropping it ends its connection.
#[derive(Debug)]
pub(super) struct Uplink {
    pub(super) port: u16,
    site: Site,
    upstream: Arc<Mutex<Upstream>>,
    shutdown: os::signal::Shutdown,
}

impl Uplink {
    pub(super) fn open(site: &Site, address: &str, epoch: u64) -> Result<Uplink> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).tried("listen for the server")?;
        let port = listener.local_addr().tried("listen for the server")?.port();
        let uplink =
            Uplink { port, site: site.clone(), upstream: Arc::default(), shutdown: os::signal::Shutdown::new() };
        let (site, upstream, shutdown) = (site.clone(), Arc::clone(&uplink.upstream), uplink.shutdown.clone());
        let address = address.to_owned();
        let accept = move || {
            while !shutdown.asked() {
                if shutdown.wait_readable(std::os::fd::AsFd::as_fd(&listener), WATCHDOG) {
                    // The server logs the failure, and connects again.
                    let _ = listener.accept().and_then(|(server, _)| {
                        let remote = peers::request(&site, &address, epoch, Verb::Log)?;
                        *lock(&upstream) = Upstream { stream: Some(remote.try_clone()?), ..Upstream::default() };
                        if shutdown.asked() { Ok(()) } else { carry(&site.database(), &server, &remote, &upstream) }
                    });
                    *lock(&upstream) = Upstream::default();
                }
            }
        };
        os::thread::spawn("uplink", accept).tried("start a thread").map(|_| uplink)
    }

    /// Whether the log is arriving.
    pub(super) fn is_streaming(&self) -> bool {
        lock(&self.upstream).heard_at.is_some_and(|at| os::clock::now().since(at) < UPSTREAM_SILENCE_MAX)
    }

    /// Make the received transactions durable, and report them.
    pub(super) fn report(&self, progress: Progress) -> Result<()> {
        let mut upstream = lock(&self.upstream);
        if progress.flushed != upstream.reported.flushed {
            upstream.relay.sync(&self.site.database()).tried("sync the relay log")?;
        }
        upstream.reported = progress;
        let payload = [&[PROGRESS], format!("{} {}", progress.flushed, progress.replayed).as_bytes()].concat();
        if let Some(stream) = upstream.stream.as_ref().filter(|_| upstream.heard_at.is_some())
            && (Packet { sequence: 0, payload }).write(stream).is_err()
        {
            let _ = stream.shutdown(Shutdown::Both);
        }
        Ok(())
    }
}

impl Drop for Uplink {
    fn drop(&mut self) {
        self.shutdown.ask();
        let _ = lock(&self.upstream).stream.as_ref().map(|stream| stream.shutdown(Shutdown::Both));
    }
}

/// Relay one connection of a standby's server.
fn carry(dir: &Path, server: &TcpStream, remote: &TcpStream, upstream: &Mutex<Upstream>) -> io::Result<()> {
    server.set_nodelay(true)?;
    let requests = || {
        let mut input = BufReader::new(server);
        loop {
            // One sync covers all the confirmations that have arrived.
            let mut packets = vec![Packet::read(&mut input)?];
            while !input.buffer().is_empty() {
                packets.push(Packet::read(&mut input)?);
            }
            let mut upstream = lock(upstream);
            if upstream.heard_at.is_some() {
                upstream.relay.sync(dir)?;
            }
            packets.iter().try_for_each(|packet| packet.write(remote))?;
            if packets.iter().any(Packet::is_dump) {
                upstream.heard_at = Some(os::clock::now());
            }
        }
    };
    let log = || {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let count = (&mut &*remote).read(&mut buffer)?;
            if count == 0 {
                return Ok(());
            }
            (&mut &*server).write_all(&buffer[..count])?;
            // The lock is taken during a sync, and that sync follows bytes that have arrived.
            if let Ok(mut upstream) = upstream.try_lock() {
                upstream.heard_at = upstream.heard_at.map(|_| os::clock::now());
            }
        }
    };
    pump_with(server, remote, OnEnd::CloseBoth, requests, log)
}

/// A follower's connection to this member's server.
#[derive(Debug)]
struct Downlink {
    server: Arc<UnixStream>,
    progress: Option<(Progress, Instant)>,
}

/// The upstream's end of the connections of all its followers.
#[derive(Debug, Default)]
pub(super) struct Downlinks(Mutex<Followers>);

#[derive(Debug, Default)]
struct Followers {
    /// The member whose confirmations reach the server.
    sync: Option<MemberId>,
    links: BTreeMap<MemberId, Downlink>,
}

impl Downlinks {
    /// Choose the member that confirms commits. No confirmation of another is sent after this returns.
    pub(super) fn set_sync(&self, sync: Option<MemberId>) {
        lock(&self.0).sync = sync;
    }

    /// End all connections. A replica learns only when it connects whether it has to confirm.
    pub(super) fn close(&self) {
        for link in std::mem::take(&mut lock(&self.0).links).into_values() {
            let _ = link.server.shutdown(Shutdown::Both);
        }
    }

    /// The followers that have reported recently.
    pub(super) fn progress(&self) -> BTreeMap<MemberId, Progress> {
        let now = os::clock::now();
        let recent = |(id, link): (&MemberId, &Downlink)| {
            link.progress.filter(|(_, at)| now.since(*at) < FOLLOWER_SILENCE_MAX).map(|(progress, _)| (*id, progress))
        };
        lock(&self.0).links.iter().filter_map(recent).into_map()
    }

    /// Confirm the binary log up to `offset` in `file` on behalf of `member`, if that is the sync.
    pub(super) fn confirm(&self, member: MemberId, file: &str, offset: u64) {
        let payload = [&[CONFIRMATION], &offset.to_le_bytes()[..], file.as_bytes()].concat();
        let followers = lock(&self.0);
        if let Some(link) =
            followers.links.get(&member).filter(|link| followers.sync == Some(member) && link.progress.is_some())
        {
            // A connection that has failed is replaced, and the next health check repeats this.
            let _ = Packet { sequence: 0, payload }.write(&*link.server);
        }
    }

    /// Relay a follower's connection until either side ends it.
    pub(super) fn serve(&self, member: MemberId, remote: &TcpStream, server: UnixStream) -> io::Result<()> {
        remote.set_read_timeout(Some(WATCHDOG))?;
        server.set_write_timeout(Some(PEER_TIMEOUT))?;
        let server = Arc::new(server);
        if let Some(old) = lock(&self.0).links.insert(member, Downlink { server: Arc::clone(&server), progress: None })
        {
            let _ = old.server.shutdown(Shutdown::Both);
        }
        let requests = || self.filter(member, &mut BufReader::new(remote), &server);
        let relayed = pump_with(remote, &*server, OnEnd::CloseBoth, requests, || {
            io::copy(&mut &*server, &mut &*remote).map(drop)
        });
        lock(&self.0).links.retain(|_, link| !Arc::ptr_eq(&link.server, &server));
        relayed
    }

    fn filter(&self, member: MemberId, input: &mut impl Read, server: &Arc<UnixStream>) -> io::Result<()> {
        loop {
            let mut packet = Packet::read(input)?;
            if packet.is_dump() {
                // The server would count the position in this request as a confirmation. It finds the start by GTID.
                packet.payload.truncate(DUMP_BYTES);
                packet.payload[1..5].copy_from_slice(&4_u32.to_le_bytes());
                packet.write(&**server)?;
                break;
            }
            packet.write(&**server)?;
        }
        loop {
            let packet = Packet::read(input)?;
            let mut followers = lock(&self.0);
            let is_sync = followers.sync == Some(member);
            let link = followers.links.get_mut(&member).filter(|link| Arc::ptr_eq(&link.server, server));
            let link = link.ok_or(io::ErrorKind::ConnectionAborted)?;
            match packet.payload.split_first() {
                Some((&CONFIRMATION, _)) if is_sync => packet.write(&**server)?,
                Some((&PROGRESS, text)) => {
                    let text = String::from_utf8_lossy(text);
                    let [flushed, replayed] =
                        <[&str; 2]>::from(text.split_once(' ').unwrap_or_default()).map(Gtid::latest);
                    link.progress = Some((Progress { flushed, replayed }, os::clock::now()));
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The payloads that reach the server when `member` connects, and confirms a commit.
    fn reaching_the_server(member: MemberId, sync: Option<MemberId>) -> Vec<Vec<u8>> {
        let (server, mut far_end) = UnixStream::pair().unwrap();
        let server = Arc::new(server);
        let links = Downlinks::default();
        links.set_sync(sync);
        lock(&links.0).links.insert(member, Downlink { server: Arc::clone(&server), progress: None });
        let mut sent = Vec::new();
        for payload in
            [&b"\x03query"[..], b"\x12\xff\xff\0\0\0\0\x01\0\0\0binlog.000009", b"\xee0-1-9 0-1-8", b"\xefposition"]
        {
            Packet { sequence: 0, payload: payload.to_vec() }.write(&mut sent).unwrap();
        }
        links.filter(member, &mut sent.as_slice(), &server).unwrap_err();
        assert_eq!(
            links.progress()[&member],
            Progress { flushed: Gtid::latest("0-1-9"), replayed: Gtid::latest("0-1-8") }
        );
        links.close();
        std::iter::from_fn(|| Packet::read(&mut far_end).ok().map(|packet| packet.payload)).collect()
    }

    #[test]
    fn only_the_sync_confirms_and_never_by_connecting() {
        let [sync, other] = [2, 3].map(|seat| MemberId { seat, copy: 1 });
        let unconfirmed = [&b"\x03query"[..], b"\x12\x04\0\0\0\0\0\x01\0\0\0"];
        assert_eq!(reaching_the_server(other, Some(sync)), unconfirmed);
        assert_eq!(reaching_the_server(sync, None), unconfirmed);
        assert_eq!(reaching_the_server(sync, Some(sync)), [&unconfirmed[..], &[b"\xefposition"]].concat());
    }
}
