//! The TLS gateway: the only entry from the network to this host's APIs, which listen on unix sockets.
//!
//! A client names its target by ALPN and identifies itself by its certificate. An [`Authorizer`] decides which clients may reach
//! which targets.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use os::signal::Shutdown;
use rpc::remote;
use rpc::services::connect_first;
use rpc::tls::HTTP;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{Acceptor, ParsedCertificate};
use rustls::{ServerConfig, ServerConnection};
use stdx::Instant;

use crate::accept::{Connections, Limit};

/// The time limit for the whole handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The most open connections. Each costs two small threads and a TLS session.
const CONNECTIONS_MAX: usize = 1_024;

/// The most unauthenticated connections from one address (IPv6: one /64), including those still in the handshake.
const UNAUTHENTICATED_MAX: u32 = 128;

/// The most ALPN names that are considered.
const NAMES_MAX: usize = 16;

/// The parts of a TLS ClientHello that choose a certificate.
#[derive(Clone, Copy, Debug)]
pub struct Hello<'a> {
    /// The name that the client connects to (SNI), in lower case.
    pub server_name: Option<&'a str>,
    /// Whether the client offers any application protocol (ALPN).
    pub has_alpn: bool,
}

/// The ALPN name that gRPC clients use. It has the same target as [`HTTP`].
const HTTP2: &str = "h2";

/// The idle time before TCP keepalive probes a client of the API; a quiet stream would never notice its loss.
const KEEPALIVE_SECONDS: u32 = 60;

/// An ALPN name that no client offers, so that the handshake fails with `no_application_protocol`.
const NO_SUCH_TARGET: &[u8] = b"-";

/// The identity of a client.
#[derive(Debug)]
pub struct Caller<'a> {
    certificate: Option<&'a CertificateDer<'a>>,
}

impl<'a> Caller<'a> {
    /// A client that presented this certificate chain, leaf first.
    #[must_use]
    pub fn with(certificates: Option<&'a [CertificateDer<'a>]>) -> Caller<'a> {
        Caller { certificate: certificates.and_then(<[_]>::first) }
    }
}

impl Caller<'_> {
    /// Whether its certificate has this public key, given in hexadecimal.
    #[must_use]
    pub fn has_key(&self, public: &str) -> bool {
        let Some(parsed) = self.certificate.and_then(|certificate| ParsedCertificate::try_from(certificate).ok())
        else {
            return false;
        };
        // The key is the last part of the SubjectPublicKeyInfo.
        let said = parsed.subject_public_key_info();
        let key = data_encoding::HEXLOWER.decode(public.as_bytes());
        key.is_ok_and(|key| !key.is_empty() && said.as_ref().ends_with(&key))
    }

    /// Whether it has a verified certificate for this name.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        let Some(certificate) = self.certificate else { return false };
        let Ok(name) = ServerName::try_from(name) else { return false };
        ParsedCertificate::try_from(certificate).is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
    }
}

/// Maps targets to sockets, and decides which clients may reach them.
pub trait Authorizer: Send + Sync {
    /// The local sockets of a target, in order of preference.
    fn sockets(&self, target: &str) -> Vec<PathBuf>;

    /// The TLS settings for a target, if they differ from the default.
    fn tls_config(&self, target: &str, hello: &Hello<'_>) -> Option<Arc<ServerConfig>>;

    /// Whether this is a cluster member's address. Unauthenticated clients must not crowd those out.
    fn expects(&self, address: IpAddr) -> bool {
        let _ = address;
        false
    }

    /// Whether the client may reach the target.
    fn admits(&self, caller: &Caller<'_>, target: &str) -> bool;
}

/// Serve `listener` on a new thread until `shutdown`. `config` must request client certificates without requiring them.
///
/// # Errors
/// If the thread cannot be started.
pub fn open(
    listener: TcpListener,
    config: &Arc<ServerConfig>,
    shutdown: &Shutdown,
    authorizer: Arc<dyn Authorizer>,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let (config, shutdown) = (Arc::clone(config), shutdown.clone());
    os::thread::spawn("gateway", move || accept(&listener, &config, &shutdown, &authorizer))?;
    Ok(())
}

/// The number of unauthenticated connections by address.
type Unauthenticated = Arc<Mutex<BTreeMap<IpAddr, u32>>>;

/// Counts one unauthenticated connection until it is dropped.
struct UnauthenticatedSlot {
    all: Unauthenticated,
    from: IpAddr,
}

impl UnauthenticatedSlot {
    fn acquire(all: &Unauthenticated, from: IpAddr, authorizer: &dyn Authorizer) -> Option<UnauthenticatedSlot> {
        let is_full = {
            let counts = all.lock().unwrap_or_else(PoisonError::into_inner);
            counts.values().map(|count| *count as usize).sum::<usize>() >= CONNECTIONS_MAX / 2
        };
        if is_full && !authorizer.expects(from) {
            return None;
        }
        let from = os::socket::client_prefix(from);
        let mut counts = all.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.entry(from).or_default();
        if *count >= UNAUTHENTICATED_MAX {
            return None;
        }
        *count += 1;
        Some(UnauthenticatedSlot { all: Arc::clone(all), from })
    }
}

impl Drop for UnauthenticatedSlot {
    fn drop(&mut self) {
        let mut counts = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.get_mut(&self.from) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.from);
            }
        }
    }
}

fn accept(listener: &TcpListener, config: &Arc<ServerConfig>, shutdown: &Shutdown, authorizer: &Arc<dyn Authorizer>) {
    let counts = Unauthenticated::default();
    Connections::new("gateway-conn", Limit::Close(CONNECTIONS_MAX)).accept(listener, shutdown, |(stream, from)| {
        let slot = UnauthenticatedSlot::acquire(&counts, from.ip(), &**authorizer)?;
        let config = Arc::clone(config);
        let authorizer = Arc::clone(authorizer);
        let with_address = move |error| io::Error::other(format!("client {from}: {error}"));
        Some(move || serve(stream, &config, &*authorizer, slot).map_err(with_address))
    });
}

/// A stream with one deadline for all reads and writes; a timeout per read would let a client trickle bytes.
struct DeadlineStream<'a> {
    stream: &'a TcpStream,
    end: Instant,
}

impl DeadlineStream<'_> {
    fn left(&self) -> io::Result<Option<Duration>> {
        let left = self.end.since(os::clock::now());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

impl Read for DeadlineStream<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(self.left()?)?;
        self.stream.read(into)
    }
}

impl Write for DeadlineStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(self.left()?)?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

fn serve(
    stream: TcpStream,
    config: &ServerConfig,
    authorizer: &dyn Authorizer,
    slot: UnauthenticatedSlot,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    remote::keep_alive(&stream)?;
    let bounded = DeadlineStream { stream: &stream, end: os::clock::now().after(HANDSHAKE_TIMEOUT) };
    let (session, wanted) = handshake(bounded, config, authorizer)?;
    let caller = Caller::with(session.peer_certificates());
    if !authorizer.admits(&caller, &wanted) {
        return Err(io::Error::new(ErrorKind::PermissionDenied, format!("access to {wanted:?} denied")));
    }
    if wanted == HTTP {
        setsockopt(&stream, sockopt::KeepAlive, &true)?;
        setsockopt(&stream, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
    }
    // A client without a certificate keeps its slot.
    let held_slot = caller.certificate.is_none().then_some(slot);
    let inside = connect_first(&authorizer.sockets(&wanted))?;
    stream.set_read_timeout(None)?;
    stream.set_write_timeout(None)?;
    let done = remote::pump(&stream, &mut session.into(), &inside);
    drop(held_slot);
    done
}

/// Perform the handshake and return the requested target. It fails if the target is not on this host, so that the client can try
/// the next host before it has sent anything.
fn handshake(
    mut stream: DeadlineStream<'_>,
    config: &ServerConfig,
    authorizer: &dyn Authorizer,
) -> io::Result<(ServerConnection, String)> {
    let mut acceptor = Acceptor::default();
    let accepted = loop {
        if acceptor.read_tls(&mut stream)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => break accepted,
            Ok(None) => {}
            Err((error, mut alert)) => {
                alert.write_all(&mut stream)?;
                return Err(io::Error::other(error));
            }
        }
    };
    let asked: Option<Vec<Vec<u8>>> =
        accepted.client_hello().alpn().map(|names| names.take(NAMES_MAX).map(<[u8]>::to_vec).collect());
    // HTTP clients offer several versions. Only HTTP/1.1 has the whole API.
    let is_offered = |version: &&str| asked.iter().flatten().any(|name| name == version.as_bytes());
    let version = [HTTP, HTTP2].into_iter().find(is_offered);
    let plain = asked.is_none() || version.is_some();
    let first = asked.iter().flatten().next().map(|name| String::from_utf8_lossy(name).into_owned());
    let target = first.filter(|_| !plain).unwrap_or_else(|| HTTP.to_owned());
    let is_here = plain || connect_first(&authorizer.sockets(&target)).is_ok();
    let hello = accepted.client_hello();
    let hello = Hello { server_name: hello.server_name(), has_alpn: asked.is_some() };
    let mut config = authorizer.tls_config(&target, &hello).map_or_else(|| config.clone(), |own| (*own).clone());
    if asked.is_some() {
        let agreed = version.unwrap_or(&target);
        config.alpn_protocols = vec![if is_here { agreed.as_bytes().to_vec() } else { NO_SUCH_TARGET.to_vec() }];
    }
    let mut session = match accepted.into_connection(Arc::new(config)) {
        Ok(session) => session,
        Err((error, mut alert)) => {
            alert.write_all(&mut stream)?;
            return Err(io::Error::other(error));
        }
    };
    while session.is_handshaking() {
        session.complete_io(&mut stream)?;
    }
    Ok((session, target))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::path::Path;

    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use rpc::tls::{Connector, TlsFiles};

    fn files(dir: &Path) -> TlsFiles {
        let (certificate, secret) = (dir.join("own"), dir.join("key"));
        let key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().self_signed(&key).unwrap();
        std::fs::write(&secret, key.serialize_pem()).unwrap();
        std::fs::write(&certificate, own.pem()).unwrap();
        TlsFiles { authority: Some(certificate.clone()), certificate, key: secret, name: None }
    }

    /// Admits every client to one target and none to the others.
    struct One(PathBuf);

    impl Authorizer for One {
        fn sockets(&self, target: &str) -> Vec<PathBuf> {
            if target == "absent" { Vec::new() } else { vec![self.0.clone()] }
        }

        fn tls_config(&self, _: &str, _: &Hello<'_>) -> Option<Arc<ServerConfig>> {
            None
        }

        fn admits(&self, caller: &Caller<'_>, target: &str) -> bool {
            target == "known" && !caller.has_name("127.0.0.1")
        }
    }

    #[test]
    fn unauthenticated_clients_of_one_ipv6_prefix_share_a_limit() {
        let all = Unauthenticated::default();
        let authorizer = One(PathBuf::new());
        let come = |address: String| UnauthenticatedSlot::acquire(&all, address.parse().unwrap(), &authorizer);
        let mut held: Vec<UnauthenticatedSlot> =
            (0..2 * UNAUTHENTICATED_MAX).filter_map(|n| come(format!("2001:db8::{n:x}"))).collect();
        assert_eq!(held.len(), UNAUTHENTICATED_MAX as usize);
        assert!(come("2001:db8:0:1::1".into()).is_some() && come("192.0.2.1".into()).is_some());
        held.pop();
        assert!(come("2001:db8::ffff".into()).is_some());
    }

    /// The client sends its data in the same packet as its last handshake message.
    #[test]
    fn gateway_forwards_data_sent_with_the_handshake() {
        let dir = testkit::TempDir::new("door");
        let (files, socket) = (files(dir.path()), dir.path().join("inside"));
        let inside = UnixListener::bind(&socket).unwrap();
        let outside = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = outside.local_addr().unwrap();
        let shutdown = Shutdown::new();
        open(outside, &files.server_for_all().unwrap(), &shutdown, Arc::new(One(socket))).unwrap();
        let handshake = |target: &str| {
            let connector = Connector::anonymous(&files.certificate).unwrap().to(target);
            let mut session = connector.connect(&address.to_string()).unwrap();
            let mut stream = TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            session.write_tls(&mut stream).unwrap();
            while session.is_handshaking() {
                assert!(session.read_tls(&mut stream).unwrap() > 0, "closed within the handshake");
                session.process_new_packets()?;
            }
            Ok::<_, rustls::Error>((session, stream))
        };
        let call = |target: &str| {
            let (mut session, mut stream) = handshake(target).unwrap();
            session.writer().write_all(b"hello").unwrap();
            let mut packet = Vec::new();
            while session.wants_write() {
                session.write_tls(&mut packet).unwrap();
            }
            stream.write_all(&packet).unwrap();
            stream
        };
        let _caller = call("known");
        // The first connection is the gateway's probe.
        let heard = |count| {
            let mut heard = Vec::new();
            for _ in 0..count {
                inside.accept().unwrap().0.take(5).read_to_end(&mut heard).unwrap();
            }
            heard
        };
        assert_eq!(heard(2), b"hello");
        // A client of another target is disconnected.
        let mut refused = call("other");
        let _ = refused.read_to_end(&mut Vec::new());
        assert_eq!(heard(1), b"");
        // The handshake fails for an absent target.
        assert!(handshake("absent").is_err());
        inside.set_nonblocking(true).unwrap();
        assert!(inside.accept().is_err());
        shutdown.ask();
    }

    /// Connect through a gateway to `known`; returns the client's end and the server's.
    fn connected(dir: &Path, shutdown: &Shutdown) -> (UnixStream, UnixStream) {
        let (files, socket) = (files(dir), dir.join("inside"));
        let inside = UnixListener::bind(&socket).unwrap();
        let outside = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = outside.local_addr().unwrap().to_string();
        open(outside, &files.server_for_all().unwrap(), shutdown, Arc::new(One(socket))).unwrap();
        let connector = Connector::anonymous(&files.certificate).unwrap().to("known");
        let line = remote::TlsConnection::dial(&address, &connector).unwrap();
        let (caller, theirs) = UnixStream::pair().unwrap();
        os::thread::spawn("line", move || drop(line.carry(&theirs))).unwrap();
        // The first connection is the gateway's probe.
        drop(inside.accept().unwrap());
        (caller, inside.accept().unwrap().0)
    }

    #[test]
    fn much_goes_both_ways_at_the_same_time() {
        const BYTES: usize = 32 << 20;
        let (dir, shutdown) = (testkit::TempDir::new("both"), Shutdown::new());
        let (mut caller, inside) = connected(dir.path(), &shutdown);
        let echo = os::thread::spawn("echo", move || io::copy(&mut &inside, &mut &inside)).unwrap();
        let mut speaker = caller.try_clone().unwrap();
        let speaking = os::thread::spawn("speaker", move || speaker.write_all(&vec![7; BYTES])).unwrap();
        caller.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let mut heard = vec![0; BYTES];
        caller.read_exact(&mut heard).unwrap();
        assert!(heard.iter().all(|byte| *byte == 7));
        speaking.join().unwrap().unwrap();
        drop(caller);
        let _ = echo.join().unwrap();
        shutdown.ask();
    }

    #[test]
    fn caller_that_dies_is_noticed_although_its_job_reads_nothing() {
        let (dir, shutdown) = (testkit::TempDir::new("dies"), Shutdown::new());
        let (files, socket) = (files(dir.path()), dir.path().join("inside"));
        let inside = UnixListener::bind(&socket).unwrap();
        let outside = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = outside.local_addr().unwrap().to_string();
        open(outside, &files.server_for_all().unwrap(), &shutdown, Arc::new(One(socket))).unwrap();
        let mut session = Connector::anonymous(&files.certificate).unwrap().to("known").connect(&address).unwrap();
        let mut stream = TcpStream::connect(address).unwrap();
        session.complete_io(&mut stream).unwrap();
        drop(inside.accept().unwrap());
        let (client, (job, _deaf)) = (inside.accept().unwrap().0, UnixStream::pair().unwrap());
        let host = os::thread::spawn("host", move || rpc::attach::splice(&client, &[], &job)).unwrap();
        stream.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
        while session.writer().write(&[7; 16_384]).and_then(|_| session.write_tls(&mut stream)).is_ok() {}
        // With anything unread the kernel would reset the connection by itself.
        stream.set_nonblocking(true).unwrap();
        let _ = stream.read_to_end(&mut Vec::new());
        assert!(!host.is_finished(), "a client that waits is not cut off");
        drop(stream);
        testkit::wait_until("the host notices", Duration::from_secs(10), || host.is_finished().then_some(()));
        shutdown.ask();
    }

    #[test]
    fn caller_is_not_cut_off_while_its_job_reads_nothing() {
        let (dir, shutdown) = (testkit::TempDir::new("busy"), Shutdown::new());
        let (mut caller, client) = connected(dir.path(), &shutdown);
        let (job, deaf) = UnixStream::pair().unwrap();
        let host = os::thread::spawn("host", move || rpc::attach::splice(&client, &[], &job)).unwrap();
        let mut speaker = caller.try_clone().unwrap();
        let speaking = os::thread::spawn("speaker", move || while speaker.write_all(&[7; 4096]).is_ok() {}).unwrap();
        // Two probes a second: these take longer than a silent peer is waited for.
        caller.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        caller.read_exact(&mut [0; 24]).unwrap();
        drop(deaf);
        let _ = host.join().unwrap();
        speaking.join().unwrap();
        shutdown.ask();
    }

    #[test]
    fn last_words_arrive_although_nobody_listened_to_the_caller() {
        let (dir, shutdown) = (testkit::TempDir::new("last"), Shutdown::new());
        let (mut caller, mut inside) = connected(dir.path(), &shutdown);
        let mut speaker = caller.try_clone().unwrap();
        // It speaks until it is cut off.
        let speaking = os::thread::spawn("speaker", move || while speaker.write_all(&[7; 4096]).is_ok() {}).unwrap();
        inside.read_exact(&mut [0; 10]).unwrap();
        inside.write_all(&vec![8; 1 << 20]).unwrap();
        drop(inside);
        caller.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let mut heard = Vec::new();
        // What was unread breaks the connection after the last word.
        let _ = caller.read_to_end(&mut heard);
        assert_eq!(heard.len(), 1 << 20);
        speaking.join().unwrap();
        shutdown.ask();
    }
}
