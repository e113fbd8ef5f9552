//! Listeners that take over from a previous process, which is either still exiting or being replaced without downtime.

use std::fmt;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::sockopt::{Ipv6V6Only, PeerCredentials, ReuseAddr, ReusePort};
use nix::sys::socket::{AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, getsockopt, setsockopt};

/// How long a process that was killed may hold its ports: the more memory it had, the longer.
const PORT_WAIT: Duration = Duration::from_secs(2);

/// The path of a bound unix socket. A newer listener may have replaced the socket file since.
#[derive(Debug)]
pub struct SocketName {
    path: PathBuf,
    made: (u64, u64),
}

/// Listen at `path`, atomically replacing any previous listener.
///
/// # Errors
/// If the directory or the socket cannot be created.
pub fn listen(path: &Path) -> io::Result<(UnixListener, SocketName)> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    let new = path.with_extension(format!("new-{}", std::process::id()));
    let _ = fs::remove_file(&new);
    let listener = UnixListener::bind(&new)?;
    let made = identity(&new)?;
    fs::rename(&new, path)?;
    Ok((listener, SocketName { path: path.to_path_buf(), made }))
}

impl SocketName {
    /// Remove the socket file, unless a newer listener has replaced it.
    pub fn remove(self) {
        if identity(&self.path).is_ok_and(|found| found == self.made) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// The pid of a unix socket's peer at connection time; 0 if the peer is not visible in this process's pid namespace.
#[must_use]
pub fn peer_pid(socket: &impl AsFd) -> Option<i32> {
    getsockopt(socket, PeerCredentials).ok().map(|peer| peer.pid())
}

/// The peer process of a unix socket, which can still be identified long after it has connected.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pid: i32,
    uid: u32,
}

impl Peer {
    /// The peer of a connection.
    #[must_use]
    pub fn of(socket: &impl AsFd) -> Option<Peer> {
        getsockopt(socket, PeerCredentials).ok().map(|peer| Peer { pid: peer.pid(), uid: peer.uid() })
    }

    /// The process ID, unless the process has exited or another user's process has reused the ID.
    #[must_use]
    pub fn pid(self) -> Option<i32> {
        let owner = fs::metadata(format!("/proc/{}", self.pid)).ok()?.uid();
        (owner == self.uid).then_some(self.pid)
    }
}

type Admits = dyn Fn(Option<i32>) -> bool + Send + Sync;

/// An access check on the peers of a unix socket, in addition to its file permissions. Clones share the check.
#[derive(Clone, Default)]
pub struct PeerFilter(Option<Arc<Admits>>);

impl PeerFilter {
    /// Admit every process that can open the socket.
    #[must_use]
    pub fn all() -> PeerFilter {
        PeerFilter(None)
    }

    /// Admit only processes that `admits` accepts. It is called for each connection.
    #[must_use]
    pub fn only(admits: impl Fn(Option<i32>) -> bool + Send + Sync + 'static) -> PeerFilter {
        PeerFilter(Some(Arc::new(admits)))
    }

    /// Whether the peer process is admitted.
    #[must_use]
    pub fn admit(&self, socket: &impl AsFd) -> bool {
        self.0.as_ref().is_none_or(|admits| admits(peer_pid(socket)))
    }
}

impl fmt::Debug for PeerFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "PeerFilter(some)" } else { "PeerFilter(all)" })
    }
}

/// Listen on a TCP port, waiting briefly for a previous process to release it.
///
/// # Errors
/// The OS error, if the port is still in use after the wait.
pub fn listen_tcp(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    when_free(|| TcpListener::bind(&address))
}

/// Listen on a port on all addresses: IPv4, and IPv6 if the kernel supports it. Accept connections with [`accept`].
///
/// # Errors
/// The OS error, if the port cannot be bound for IPv4.
pub fn listen_on_all(port: u16) -> io::Result<TcpListener> {
    on_all(port, Sharing::Exclusive)
}

/// As [`listen_on_all`], beside other processes of this user that share the port. The kernel spreads connections over them.
///
/// # Errors
/// The OS error, if the port cannot be bound for IPv4.
pub fn share_on_all(port: u16) -> io::Result<TcpListener> {
    on_all(port, Sharing::Shared)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sharing {
    Exclusive,
    Shared,
}

fn on_all(port: u16, sharing: Sharing) -> io::Result<TcpListener> {
    let ipv4 = || listen_at((Ipv4Addr::UNSPECIFIED, port).into(), sharing);
    let dual_stack = || listen_at((Ipv6Addr::UNSPECIFIED, port).into(), sharing);
    dual_stack().or_else(|_| {
        // If IPv4 is free, the port has just been released, or only IPv6 is missing.
        drop(ipv4()?);
        dual_stack().or_else(|error| {
            if error.raw_os_error() != Some(libc::EAFNOSUPPORT) {
                log::warn!(port, error:% = error; "listening for IPv4 clients only");
            }
            ipv4()
        })
    })
}

fn listen_at(address: SocketAddr, sharing: Sharing) -> io::Result<TcpListener> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let socket = nix::sys::socket::socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&socket, ReuseAddr, &true)?;
    setsockopt(&socket, ReusePort, &(sharing == Sharing::Shared))?;
    if address.is_ipv6() {
        // The default is the machine's net.ipv6.bindv6only.
        setsockopt(&socket, Ipv6V6Only, &false)?;
    }
    nix::sys::socket::bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    nix::sys::socket::listen(&socket, Backlog::MAXCONN)?;
    Ok(TcpListener::from(socket))
}

/// Accept a connection. An IPv4 client has its IPv4 address, never `::ffff:a.b.c.d`.
///
/// # Errors
/// The OS error.
pub fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, mut peer) = listener.accept()?;
    peer.set_ip(peer.ip().to_canonical());
    Ok((stream, peer))
}

/// The key for per-client limits: an IPv4 address, or the /64 of an IPv6 address, since one subscriber controls the whole prefix.
#[must_use]
pub fn client_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        ipv4 => ipv4,
    }
}

/// Retry `listen` until a previous process has released the port.
///
/// # Errors
/// The error of `listen`, if the port is still in use after the wait.
pub fn when_free<S>(mut listen: impl FnMut() -> io::Result<S>) -> io::Result<S> {
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    let done = crate::clock::wait_for(PORT_WAIT, || match listen() {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            last = error;
            None
        }
        done => Some(done),
    });
    done.unwrap_or(Err(last))
}

/// Device and number of a file.
fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|found| (found.dev(), found.ino()))
}

#[cfg(test)]
mod tests;
