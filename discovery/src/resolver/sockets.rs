//! The resolver's sockets. They are bound before the rest of the daemon starts, so that queries wait in the kernel.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::sockopt::{IpFreebind, RcvBufForce, ReuseAddr};
use nix::sys::socket::{AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, listen, setsockopt, socket};

use super::ResolverError;
use crate::limits::UDP_BUFFER_BYTES;

/// A UDP and a TCP socket on one address.
#[derive(Debug)]
pub struct Sockets {
    pub(super) address: SocketAddr,
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
}

impl Sockets {
    /// Binds both sockets, waiting briefly for an exiting daemon to release them. No interface needs to have the address yet.
    ///
    /// # Errors
    /// When another program uses the port.
    pub fn bind(address: SocketAddr) -> Result<Sockets, ResolverError> {
        let refused = |transport, address| move |source| ResolverError::Listen { transport, address, source };
        let tcp = os::socket::when_free(|| {
            let socket = bound(address, SockType::Stream)?;
            listen(&socket, Backlog::MAXCONN)?;
            Ok(TcpListener::from(socket))
        });
        let tcp = tcp.map_err(refused("TCP", address))?;
        let address = tcp.local_addr().map_err(refused("TCP", address))?;
        let udp = os::socket::when_free(|| bound(address, SockType::Datagram)).map_err(refused("UDP", address))?;
        // Only root may exceed the kernel's default, which holds some 250 queries.
        let _ = setsockopt(&udp, RcvBufForce, &UDP_BUFFER_BYTES);
        Ok(Sockets { address, udp: udp.into(), tcp })
    }

    /// Returns the bound address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn bound(address: SocketAddr, kind: SockType) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let socket = socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
    setsockopt(&socket, IpFreebind, &true)?;
    // For UDP the option would let another program take the queries.
    setsockopt(&socket, ReuseAddr, &(kind == SockType::Stream))?;
    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket)
}
