//! Remote APIs: a list of addresses that are tried in order, with or without TLS.
//!
//! The caller always gets a local socket; threads at its other end handle TLS and authentication.

mod login;

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown as Side, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use os::stream::{AsFd as _, BorrowedFd, LocalStream, PollFd, PollFlags, poll};
use rustix::net::sockopt;
use stdx::Instant;

use self::login::Login;
pub use self::login::LoginError;
use crate::tls::{Connector, TlsError, TlsFiles};

/// Connect timeout for one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Idle time before keepalive probes start. A connection is dead after twice this time.
const SILENT_SECONDS: u32 = 5;

/// The addresses of one API. Clones share the record of the last address that was reachable.
#[derive(Clone, Debug)]
pub struct Remote {
    addresses: Arc<Vec<String>>,
    tls: Option<Connector>,
    login: Option<Arc<Login>>,
    current: Arc<AtomicUsize>,
}

/// An invalid address list.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// The syntax is wrong.
    #[error("{text:?} is not {FORM}")]
    Form {
        /// The input.
        text: String,
    },
    /// The certificate files in the URL are unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The login file in the URL is unusable.
    #[error(transparent)]
    Login(#[from] LoginError),
}

/// How addresses are written.
const FORM: &str = "http://HOST:PORT[,HOST:PORT ...] or https://HOST:PORT[,...]?ca=FILE[&cert=FILE&key=FILE], \
    each with login=FILE if a name and password are asked for";

impl Remote {
    /// Parse `http://HOST:PORT,HOST:PORT` or `https://HOST:PORT,...?ca=FILE&cert=FILE&key=FILE&login=FILE`.
    ///
    /// # Errors
    /// See [`RemoteError`].
    pub fn parse(text: &str) -> Result<Remote, RemoteError> {
        let wrong = || RemoteError::Form { text: text.to_owned() };
        let (scheme, rest) = text.split_once("://").ok_or_else(wrong)?;
        let (addresses, query) = rest.split_once('?').unwrap_or((rest, ""));
        let addresses = split(scheme, addresses).ok_or_else(wrong)?;
        let known = ["ca", "cert", "key", "login"];
        if !query.is_empty()
            && !query.split('&').all(|pair| known.iter().any(|name| pair.starts_with(&format!("{name}="))))
        {
            return Err(wrong());
        }
        let file = |name: &str| {
            let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.into_iter().find(|(key, _)| *key == name).map(|(_, path)| PathBuf::from(path))
        };
        let tls = match (scheme, file("cert"), file("key"), file("ca")) {
            ("http", ..) => None,
            ("https", Some(certificate), Some(key), authority) => {
                Some(TlsFiles { certificate, key, authority, name: None }.client()?)
            }
            ("https", None, None, Some(authority)) => Some(Connector::anonymous(&authority)?),
            _ => return Err(wrong()),
        };
        let login = file("login").map(|path| Login::read(&path)).transpose()?.map(Arc::new);
        Ok(Remote { addresses: Arc::new(addresses), tls, login, current: Arc::default() })
    }

    /// A remote API at `addresses`, reached over TLS with `connector`.
    #[must_use]
    pub fn new(addresses: Vec<String>, connector: Connector) -> Remote {
        Remote { addresses: Arc::new(addresses), tls: Some(connector), login: None, current: Arc::default() }
    }

    /// A remote for `url` with the same TLS and login settings; `None` if the URL is invalid or has a different scheme.
    #[must_use]
    pub fn elsewhere(&self, url: &str) -> Option<Remote> {
        let (scheme, address) = url.split_once("://")?;
        let speaks = scheme == if self.tls.is_some() { "https" } else { "http" };
        let addresses = Arc::new(split(scheme, address).filter(|_| speaks)?);
        Some(Remote { addresses, current: Arc::default(), ..self.clone() })
    }

    /// One remote for each address, with the same TLS and login settings.
    #[must_use]
    pub fn each(&self) -> Vec<Remote> {
        let one = |address: &String| Remote {
            addresses: Arc::new(vec![address.clone()]),
            current: Arc::default(),
            ..self.clone()
        };
        self.addresses.iter().map(one).collect()
    }

    /// The addresses, for messages.
    #[must_use]
    pub fn addresses(&self) -> String {
        self.addresses.join(",")
    }

    /// Connect to the address that was last reachable, falling back to the others in order.
    ///
    /// # Errors
    /// The error of the last address tried, if all are unreachable.
    pub fn connect(&self) -> io::Result<LocalStream> {
        let first = self.current.load(Ordering::Relaxed);
        let mut last = io::Error::from(ErrorKind::NotFound);
        for step in 0..self.addresses.len() {
            let place = (first + step) % self.addresses.len();
            match self.connect_to(&self.addresses[place]) {
                Ok(stream) => {
                    self.current.store(place, Ordering::Relaxed);
                    return Ok(stream);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// The pin of the certificate that the first reachable address presents. Nothing is sent to it.
    ///
    /// # Errors
    /// If no address completes a TLS handshake.
    pub fn presented_pin(addresses: &[&str]) -> io::Result<String> {
        let connector = Connector::pinned(|_, _| true, Vec::new()).to(crate::tls::HTTP);
        let mut pin = Err(ErrorKind::NotFound.into());
        for address in addresses {
            pin = pin.or_else(|_| {
                let session = TlsConnection::dial(address, &connector)?.session;
                let certificate = session.peer_certificates().and_then(<[_]>::first).ok_or(ErrorKind::InvalidData)?;
                Ok(crate::tls::pin_of(certificate))
            });
        }
        pin
    }

    /// The number of addresses.
    #[must_use]
    pub fn count(&self) -> usize {
        self.addresses.len()
    }

    /// The index of the address that answered last.
    #[must_use]
    pub fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed) % self.addresses.len()
    }

    /// Skip the address that answered last, because it is failing.
    pub fn give_up_current(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    fn connect_to(&self, address: &str) -> io::Result<LocalStream> {
        let stream = match &self.tls {
            None => os::stream::from_tcp(reach(address)?),
            Some(connector) => TlsConnection::dial(address, connector)?.into_socket()?,
        };
        match &self.login {
            None => Ok(stream),
            Some(login) => login.wrap(address, stream),
        }
    }
}

/// Connect to the first reachable address that the name resolves to.
fn reach(address: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::from(ErrorKind::NotFound);
    for socket in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                notice_silence(&stream)?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// A TLS connection.
pub struct TlsConnection {
    stream: TcpStream,
    session: rustls::Connection,
}

impl TlsConnection {
    /// Connect and complete the handshake.
    pub fn dial(address: &str, connector: &Connector) -> io::Result<TlsConnection> {
        let mut stream = reach(address)?;
        let mut session = connector.connect(address)?;
        stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        while session.is_handshaking() {
            session.complete_io(&mut stream)?;
        }
        stream.set_read_timeout(None)?;
        Ok(TlsConnection { stream, session: session.into() })
    }

    /// Relay bytes between this connection and a plaintext socket until either side closes.
    pub fn carry(mut self, plain: &LocalStream) -> io::Result<()> {
        pump(&self.stream, &mut self.session, plain)
    }

    /// One end of a pair of sockets; a thread at the other speaks TLS with the peer.
    fn into_socket(self) -> io::Result<LocalStream> {
        let (ours, theirs) = os::stream::pair()?;
        // A broken connection ends both sides; the caller reads an end and says what it lost.
        os::thread::spawn("tls", move || drop(self.carry(&theirs)))?;
        Ok(ours)
    }
}

/// A host that lost its power closes nothing.
fn notice_silence(stream: &TcpStream) -> io::Result<()> {
    keep_alive(stream)?;
    set_user_timeout(stream, SILENT_SECONDS * 2_000)
}

/// Enable TCP keepalive, so that the kernel closes a connection to a dead peer.
pub fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(SILENT_SECONDS.into()))?;
    Ok(sockopt::set_tcp_keepintvl(stream, Duration::from_secs(SILENT_SECONDS.into()))?)
}

/// `TCP_USER_TIMEOUT` in milliseconds. Only Linux has it; elsewhere keepalive probes end a dead connection.
fn user_timeout(stream: &TcpStream) -> io::Result<u32> {
    #[cfg(target_os = "linux")]
    return Ok(sockopt::tcp_user_timeout(stream)?);
    #[cfg(not(target_os = "linux"))]
    stream.local_addr().map(|_| 0)
}

fn set_user_timeout(stream: &TcpStream, millis: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(stream, millis)?;
    #[cfg(not(target_os = "linux"))]
    let _ = (stream, millis);
    Ok(())
}

/// The addresses of a list. Each may repeat the scheme, as in other programs' lists of endpoints.
fn split(scheme: &str, addresses: &str) -> Option<Vec<String>> {
    let repeated = format!("{scheme}://");
    let one = |address: &str| {
        let address = address.trim_start_matches(&repeated).trim_end_matches('/');
        (address.contains(':') && !address.contains('/')).then(|| address.to_owned())
    };
    addresses.split(',').map(one).collect()
}

/// Relay bytes between a TLS session and a plain socket until one side closes. The directions are independent: otherwise a server that
/// responds while it is still receiving would deadlock with its client.
pub fn pump(stream: &TcpStream, session: &mut rustls::Connection, plain: &LocalStream) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    plain.set_nonblocking(true)?;
    let (mut wire, mut inside) = (stream, plain);
    let (mut bytes, mut received) = (vec![0; 16 * 1024], Received::default());
    let mut user_timeout = UserTimeout { stream, limit_ms: user_timeout(stream)?, until: None };
    loop {
        // Buffered data first: the handshake may have read past its own messages.
        while received.is_passed_on(&mut inside) {
            match session.reader().read(&mut bytes) {
                Ok(0) => return Ok(()),
                Ok(got) => received.pending.extend_from_slice(&bytes[..got]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        while session.wants_write() {
            match session.write_tls(&mut wire) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                sent => drop(sent?),
            }
        }
        // Read from a side only after the other has accepted all earlier data, which bounds the buffers.
        let (to_wire, to_inside) = (session.wants_write(), !received.pending.is_empty());
        let [from_wire, from_inside] =
            ready([(stream.as_fd(), !to_inside, to_wire), (plain.as_fd(), !to_wire, to_inside)], user_timeout.left()?)?;
        if from_wire {
            match session.read_tls(&mut wire) {
                Ok(0) => return Ok(()),
                Ok(_) => {
                    session.process_new_packets().map_err(io::Error::other)?;
                    if !received.is_closed {
                        user_timeout.renew()?;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        if from_inside {
            match inside.read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => return take_leave(stream, session),
                Ok(got) => session.writer().write_all(&bytes[..got])?,
            }
        }
    }
}

/// The time limit of [`notice_silence`] also ends a connection whose peer is alive but reads nothing, as a busy job does. So it is
/// lifted for as long as the peer keeps speaking.
struct UserTimeout<'a> {
    stream: &'a TcpStream,
    /// 0 where there is no limit.
    limit_ms: u32,
    /// When the limit applies again.
    until: Option<Instant>,
}

impl UserTimeout<'_> {
    fn renew(&mut self) -> io::Result<()> {
        // Back in force after half of its time, the limit ends a silent connection no later than before.
        let until = os::clock::now().after(Duration::from_millis(u64::from(self.limit_ms / 2)));
        if self.limit_ms > 0 && self.until.replace(until).is_none() {
            set_user_timeout(self.stream, 0)?;
        }
        Ok(())
    }

    /// Restore the timeout if that is due; returns the time until the next check.
    fn left(&mut self) -> io::Result<Option<Duration>> {
        let Some(until) = self.until else { return Ok(None) };
        let left = until.since(os::clock::now());
        if left.as_millis() > 0 {
            return Ok(Some(left));
        }
        self.until = None;
        set_user_timeout(self.stream, self.limit_ms).map(|()| None)
    }
}

/// Data received from the peer and not yet written to the plain socket.
#[derive(Default)]
struct Received {
    pending: Vec<u8>,
    is_closed: bool,
}

impl Received {
    /// Write as much as the socket accepts; returns whether the buffer is empty.
    fn is_passed_on(&mut self, inside: &mut &LocalStream) -> bool {
        while !self.pending.is_empty() && !self.is_closed {
            match inside.write(&self.pending) {
                Ok(count) => drop(self.pending.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A side that stopped reading may still send, such as the exit status of a program that left input unread.
                Err(_) => self.is_closed = true,
            }
        }
        self.pending.clear();
        true
    }
}

/// Poll both ends for the requested events; returns which of them are readable.
fn ready(ends: [(BorrowedFd<'_>, bool, bool); 2], wait: Option<Duration>) -> io::Result<[bool; 2]> {
    let flags = |read: bool, write: bool| {
        let (read, write) = (read.then_some(PollFlags::IN), write.then_some(PollFlags::OUT));
        read.unwrap_or(PollFlags::empty()) | write.unwrap_or(PollFlags::empty())
    };
    // Omit an end with no requested events, or its hangup would be reported in a busy loop.
    let wanted = ends.iter().enumerate().filter(|(_, (_, read, write))| *read || *write);
    let (places, mut fds): (Vec<usize>, Vec<PollFd<'_>>) =
        wanted.map(|(at, (fd, read, write))| (at, PollFd::new(fd, flags(*read, *write)))).unzip();
    match poll(&mut fds, wait) {
        Err(error) if error.kind() == ErrorKind::Interrupted => return Ok([false; 2]),
        polled => drop(polled?),
    }
    let mut readable = [false; 2];
    for (at, fd) in places.into_iter().zip(fds) {
        let events = fd.revents();
        readable[at] = ends[at].1 && events.intersects(!PollFlags::OUT);
    }
    Ok(readable)
}

/// Time allowed for the peer to read the last bytes and close.
const LEAVE_WAIT: Duration = Duration::from_secs(2);

/// End a connection so that its last bytes arrive: the kernel takes them back when a socket is closed that holds something unread.
fn take_leave(stream: &TcpStream, session: &mut rustls::Connection) -> io::Result<()> {
    let mut wire = stream;
    stream.set_nonblocking(false)?;
    stream.set_write_timeout(Some(LEAVE_WAIT))?;
    session.send_close_notify();
    while session.wants_write() {
        session.write_tls(&mut wire)?;
    }
    stream.shutdown(Side::Write)?;
    let (end, mut unread) = (os::clock::now().after(LEAVE_WAIT), [0; 4096]);
    loop {
        let left = end.since(os::clock::now());
        if left.is_zero() {
            return Ok(());
        }
        stream.set_read_timeout(Some(left))?;
        if !matches!(wire.read(&mut unread), Ok(got) if got > 0) {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_takes_lists_in_both_spellings() {
        let addresses = |text: &str| Remote::parse(text).map(|remote| remote.addresses());
        assert_eq!(addresses("http://a:1,b:2").unwrap(), "a:1,b:2");
        assert_eq!(addresses("http://a:1,http://b:2/").unwrap(), "a:1,b:2");
        for wrong in ["a:1", "http://a", "http://a:1/path", "https://a:1", "ftp://a:1"] {
            assert!(matches!(addresses(wrong), Err(RemoteError::Form { .. })), "{wrong}");
        }
    }
}
