//! Aborts the TCP connections of a job to given addresses.
//!
//! A client whose server has lost power gets no reset. It retransmits for a quarter of an hour, and waits forever for a reply.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use netlink_sys::Socket;
use nix::libc::NETLINK_SOCK_DIAG;
use nix::unistd::Pid;

use crate::error::NetError;
use crate::netns::Netns;

/// The message types and flags of `sock_diag(7)` and `netlink(7)`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const REQUEST: u16 = 0x1;
const ACK: u16 = 0x4;
const DUMP: u16 = 0x300;
const HEADER_BYTES: usize = 16;

const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const TCP: u8 = 6;

/// The states `ESTABLISHED` and `SYN_SENT`.
const STATES: u32 = 1 << 1 | 1 << 2;

/// A `struct inet_diag_sockid`: two ports, two addresses of 16 bytes, an interface and a cookie.
type SocketId = [u8; 48];

fn request(socket: &Socket, (kind, flags): (u16, u16), family: u8, id: &SocketId) -> io::Result<()> {
    let body = [&[family, TCP, 0, 0], &STATES.to_ne_bytes()[..], id].concat();
    let length = u32::try_from(HEADER_BYTES + body.len()).expect("a request is short");
    let message =
        [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &(REQUEST | flags).to_ne_bytes(), &[0; 8], &body].concat();
    socket.send(&message, 0).map(drop)
}

/// The sockets in a response. Its end may carry an error.
fn response(socket: &Socket) -> io::Result<Vec<SocketId>> {
    let mut found = Vec::new();
    loop {
        let bytes = socket.recv_from_full()?.0;
        let mut rest = bytes.as_slice();
        while let Some(([a, b, c, d, low, high, ..], body)) = rest.split_first_chunk::<HEADER_BYTES>() {
            if u16::from_ne_bytes([*low, *high]) != SOCK_DIAG_BY_FAMILY {
                return match body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code)) {
                    0 => Ok(found),
                    code => Err(io::Error::from_raw_os_error(-code)),
                };
            }
            found.extend(body.get(4..).and_then(<[u8]>::first_chunk).copied());
            let length = (u32::from_ne_bytes([*a, *b, *c, *d]) as usize).max(HEADER_BYTES).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
        }
    }
}

/// The IPv4 address that a socket is connected to. Java connects to those from IPv6 sockets.
fn peer(family: u8, id: &SocketId) -> Option<Ipv4Addr> {
    let address = &id[20..36];
    if family == AF_INET {
        address.first_chunk::<4>().copied().map(Ipv4Addr::from)
    } else {
        Ipv6Addr::from(*address.first_chunk::<16>()?).to_ipv4_mapped()
    }
}

fn reset(socket: &Socket, servers: &BTreeSet<Ipv4Addr>) -> io::Result<usize> {
    let mut count = 0;
    for family in [AF_INET, AF_INET6] {
        request(socket, (SOCK_DIAG_BY_FAMILY, DUMP), family, &[0; 48])?;
        for id in response(socket)?.iter().filter(|id| peer(family, id).is_some_and(|peer| servers.contains(&peer))) {
            match request(socket, (SOCK_DESTROY, ACK), family, id).and_then(|()| response(socket)) {
                // It has closed meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                outcome => count += outcome.map(|_| 1)?,
            }
        }
    }
    Ok(count)
}

/// Abort the connections to `servers` in the network namespace of process `pid`. Returns their number.
///
/// # Errors
/// If the process has exited, or the kernel lacks `CONFIG_INET_DIAG_DESTROY`.
pub fn reset_connections(pid: Pid, servers: &BTreeSet<Ipv4Addr>) -> Result<usize, NetError> {
    let socket = Netns::foreign(pid)?.within(|| Socket::new(NETLINK_SOCK_DIAG))?;
    let outcome = socket.and_then(|socket| reset(&socket, servers));
    outcome.map_err(|source| NetError::Netlink { action: "abort", subject: "connections".to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn root_only_connections_to_the_given_servers_are_aborted() {
        if !testkit::root::granted("root_only_connections_to_the_given_servers_are_aborted") {
            return;
        }
        let body = || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            crate::netlink::Netlink::open().unwrap().raise(crate::netlink::LOOPBACK_INDEX, "lo").unwrap();
            let listener = TcpListener::bind("0.0.0.0:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let clients = ["127.0.0.2", "[::ffff:127.0.0.2]", "127.0.0.3"]
                .map(|host| TcpStream::connect(format!("{host}:{port}")).unwrap());
            assert_eq!(
                reset(&Socket::new(NETLINK_SOCK_DIAG).unwrap(), &[Ipv4Addr::new(127, 0, 0, 2)].into()).unwrap(),
                2
            );
            clients
                .map(|mut client| client.set_nonblocking(true).and_then(|()| client.read(&mut [0])).unwrap_err().kind())
        };
        let errors = os::thread::spawn("namespace", body).unwrap().join().unwrap();
        assert_eq!(
            errors,
            [io::ErrorKind::ConnectionAborted, io::ErrorKind::ConnectionAborted, io::ErrorKind::WouldBlock]
        );
    }
}
