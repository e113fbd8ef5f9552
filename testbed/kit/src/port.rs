//! Ports for servers that a test starts later, and for addresses where nothing may listen.
//!
//! A port that was bound as 0 and closed will not do: the kernel gives it to the next socket that asks. Nor is a free TCP port
//! free for UDP.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};
use std::sync::Mutex;

/// Below the range from which Linux assigns ports by default.
const PORTS: Range<u16> = 20_000..32_768;

static CLAIMS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

/// A port that no TCP or UDP socket has, and that no other test gets while this process lives.
///
/// # Panics
/// When none is left.
#[must_use]
pub fn unused_port() -> u16 {
    // Processes start at different places, so that one rarely inherits the port of a server that is still ending.
    let start = std::process::id() as usize * 101 % PORTS.len();
    let (port, claim) = first_unused(PORTS.cycle().skip(start).take(PORTS.len())).expect("an unused port");
    CLAIMS.lock().expect("a push does not panic").push(claim);
    port
}

/// [`unused_port`] on 127.0.0.1.
#[must_use]
pub fn unused_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, unused_port()).into()
}

fn first_unused(ports: impl Iterator<Item = u16>) -> Option<(u16, UnixDatagram)> {
    let used = used_ports();
    ports.filter(|port| !used.contains(port)).find_map(|port| Some((port, claim(port)?)))
}

/// An abstract socket as a lock: like the port it belongs to the network namespace, and it leaves no file.
fn claim(port: u16) -> Option<UnixDatagram> {
    UnixDatagram::bind_addr(&UnixAddr::from_abstract_name(format!("slipway-test-port-{port}")).ok()?).ok()
}

/// The kernel's tables, because a trial socket could live on in a child that another thread has just forked.
fn used_ports() -> Vec<u16> {
    let tables = ["tcp", "tcp6", "udp", "udp6"]
        .map(|table| std::fs::read_to_string(format!("/proc/thread-self/net/{table}")).unwrap_or_default());
    let addresses = tables.iter().flat_map(|table| table.lines()).filter_map(|row| row.split_whitespace().nth(1));
    addresses.filter_map(|address| u16::from_str_radix(address.split_once(':')?.1, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn port_of_a_socket_or_of_another_test_is_passed_over() {
        let (tcp, udp) = (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
        let taken = [tcp.local_addr().unwrap().port(), udp.local_addr().unwrap().port(), unused_port()];
        assert!(first_unused(taken.into_iter()).is_none());
        let address = unused_address();
        assert!(!taken.contains(&address.port()));
        let _both = (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap());
    }
}
