//! The port on which members of Redis and MariaDB request a copy or the log from one another.
//!
//! A request is one line: the replication password, the caller's identity, its epoch, and a [`Verb`]. A copy is sent in
//! chunks, each after its length. The length 0 ends it, and [`FAILED`] is followed by an error message.

use std::io::{self, BufWriter, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use os::signal::Shutdown;
use ring::digest::{SHA256, digest};
use rpc_server::accept::{Connections, Limit};
use types::datastore::MemberId;

use api::datastore::PEER_PORT;

use crate::error::{Result, Tried as _, refused};
use crate::limits::{HEALTH_CHECK_INTERVAL, OUTPUT_BYTES_MAX, PEER_TIMEOUT, WATCHDOG};
use crate::site::Site;

/// The user whose password members present to one another.
pub(crate) const REPLICATOR: &str = "replicator";

/// Maximum concurrent connections: a copy and the log for each member, and some that are ending.
const CONNECTIONS_MAX: usize = 32;

const REQUEST_BYTES_MAX: usize = 128;
const CHUNK_BYTES: usize = 256 << 10;
const FAILED: u32 = u32::MAX;

/// The subject of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Copy,
    Log,
}

/// Connect to a port of the member at `address`.
pub(crate) fn connect(address: &str, port: u16) -> io::Result<TcpStream> {
    let address = SocketAddr::new(address.parse().map_err(io::Error::other)?, port);
    let stream = TcpStream::connect_timeout(&address, PEER_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(PEER_TIMEOUT))?;
    Ok(stream)
}

/// Send a request to the member at `address`, which refuses it unless its copy is of `epoch`.
pub(crate) fn request(site: &Site, address: &str, epoch: u64, verb: Verb) -> io::Result<TcpStream> {
    let mut stream = connect(address, PEER_PORT)?;
    stream.write_all(format!("{} {} {epoch} {verb:?}\n", site.password(REPLICATOR), site.member).as_bytes())?;
    Ok(stream)
}

/// The caller, its epoch and its verb, if the line has the password.
fn parse(line: &str, password: &str) -> Option<(MemberId, u64, Verb)> {
    let [presented, member, epoch, verb] = <[&str; 4]>::try_from(Vec::from_iter(line.split(' '))).ok()?;
    // Digests are compared, so that the time reveals nothing about the password.
    let is_allowed = digest(&SHA256, presented.as_bytes()).as_ref() == digest(&SHA256, password.as_bytes()).as_ref();
    let verb = [Verb::Copy, Verb::Log].into_iter().find(|known| is_allowed && format!("{known:?}") == verb)?;
    Some((MemberId::parse(member)?, epoch.parse().ok()?, verb))
}

/// Read a line without reading beyond it.
fn read_line(mut stream: &TcpStream) -> io::Result<String> {
    let mut line = Vec::new();
    let mut byte = [0];
    while line.len() < REQUEST_BYTES_MAX {
        stream.read_exact(&mut byte)?;
        if byte == *b"\n" {
            break;
        }
        line.extend(byte);
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

/// Serve other members for as long as the process runs. `copy` writes a backup, and `log` takes over a follower's connection.
pub(crate) fn serve(
    site: &Site,
    copy: fn(&Site, &mut dyn Write) -> Result<()>,
    log: impl Fn(MemberId, &TcpStream) -> io::Result<()> + Send + Sync + 'static,
) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PEER_PORT)).tried("listen for other members")?;
    listener.set_nonblocking(true).tried("listen for other members")?;
    // No order supersedes this work.
    let site = Site::new(&site.options);
    let respond = Arc::new(move |stream: TcpStream| {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PEER_TIMEOUT))?;
        stream.set_write_timeout(Some(3 * WATCHDOG))?;
        let Some((member, epoch, verb)) = parse(&read_line(&stream)?, &site.password(REPLICATOR)) else {
            return Ok(());
        };
        let is_current = crate::volume::epoch_on(&site.options.volume) == Some(epoch);
        match verb {
            Verb::Copy if is_current => send_copy(&stream, |out| site.lock("copy").and_then(|_alone| copy(&site, out))),
            Verb::Copy => send_copy(&stream, |_| Err(refused("the primary", "its data is of another epoch"))),
            Verb::Log if is_current => log(member, &stream),
            Verb::Log => Ok(()),
        }
    });
    let accept = move || {
        Connections::new("peer", Limit::Close(CONNECTIONS_MAX)).accept(&listener, &Shutdown::new(), |(stream, _)| {
            let respond = Arc::clone(&respond);
            Some(move || respond(stream))
        });
    };
    os::thread::spawn("peers", accept).map(drop).tried("start a thread")
}

struct Chunks<W>(W);

impl<W: Write> Write for Chunks<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        if !chunk.is_empty() {
            self.0.write_all(&u32::try_from(chunk.len()).expect("a chunk is short").to_be_bytes())?;
            self.0.write_all(chunk)?;
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn send_copy(stream: impl Write, write: impl FnOnce(&mut dyn Write) -> Result<()>) -> io::Result<()> {
    let mut out = Chunks(BufWriter::with_capacity(CHUNK_BYTES, stream));
    let end = match write(&mut out) {
        Ok(()) => 0_u32.to_be_bytes().to_vec(),
        Err(error) => [&FAILED.to_be_bytes(), os::text::chain(&error).as_bytes()].concat(),
    };
    out.0.write_all(&end).and_then(|()| out.flush())
}

/// The content of a copy. Reading fails unless the sender has completed it.
struct Content<R> {
    input: R,
    /// The rest of the current chunk, or `None` after the last one.
    left: Option<usize>,
}

impl<R: Read> Read for Content<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == Some(0) {
            let mut length = [0; 4];
            self.input.read_exact(&mut length)?;
            self.left = match u32::from_be_bytes(length) {
                0 => None,
                FAILED => {
                    return Err(io::Error::other(io::read_to_string((&mut self.input).take(OUTPUT_BYTES_MAX as u64))?));
                }
                length => Some(length as usize),
            };
        }
        let Some(left) = &mut self.left else { return Ok(0) };
        let wanted = buffer.len().min(*left);
        let count = self.input.read(&mut buffer[..wanted])?;
        *left -= count;
        if count == 0 && wanted > 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(count) }
    }
}

/// Reads without a timeout, because the primary may write its whole backup to disk first, until a newer order arrives.
struct UntimedReader<'a>(&'a Site, TcpStream);

impl Read for UntimedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.0.go_on().map_err(io::Error::other)?;
            match self.1.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }
}

/// Pass a backup of the member at `address` to `unpack`.
pub(crate) fn fetch_copy(
    site: &Site,
    address: &str,
    epoch: u64,
    unpack: impl FnOnce(&mut dyn Read) -> Result<()>,
) -> Result<()> {
    let stream = request(site, address, epoch, Verb::Copy).tried("connect to the primary")?;
    stream.set_read_timeout(Some(HEALTH_CHECK_INTERVAL)).tried("connect to the primary")?;
    let unpacked = unpack(&mut Content { input: UntimedReader(site, stream), left: Some(0) });
    site.go_on().and(unpacked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_needs_the_password_and_every_part() {
        let member = MemberId { seat: 2, copy: 7 };
        assert_eq!(parse("secret m2_7 5 Log", "secret"), Some((member, 5, Verb::Log)));
        for bad in ["wrong m2_7 5 Log", " m2_7 5 Log", "secret m2_7 5", "secret m2 5 Copy", "secret m2_7 5 Log x", ""] {
            assert_eq!(parse(bad, "secret"), None, "{bad}");
        }
    }

    #[test]
    fn copy_that_is_cut_anywhere_or_fails_is_an_error() {
        let read = |sent: &[u8]| io::read_to_string(Content { input: sent, left: Some(0) });
        let mut sent = Vec::new();
        send_copy(&mut sent, |out| out.write_all(b"one").and_then(|()| out.write_all(b"two")).tried("write")).unwrap();
        assert_eq!(read(&sent).unwrap(), "onetwo");
        assert!((0..sent.len()).all(|length| read(&sent[..length]).is_err()));
        sent.clear();
        send_copy(&mut sent, |out| out.write_all(b"one").tried("write").and(Err(refused("backup", "no space"))))
            .unwrap();
        assert_eq!(read(&sent).unwrap_err().to_string(), "backup: no space");
    }
}
