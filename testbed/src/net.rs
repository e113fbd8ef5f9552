//! The network of a test host: a namespace with one link, to the gateway of this process.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn};

use crate::gateway::Gateway;
use crate::shell::{self, Output, sh};

/// The last part of a host's first address.
const FIRST: u8 = 2;

/// A network namespace with a default route and masquerading behind it.
#[derive(Debug)]
pub struct Net {
    /// Its name below `/run/netns`.
    pub name: String,
    /// The last part of the host's own address, that of its end of the veth.
    last: AtomicU8,
    serial: u8,
    pub(crate) gateway: Arc<Gateway>,
}

impl Net {
    /// Create one at `198.18.SERIAL.2`, or at the next free number if this process uses that one.
    ///
    /// # Panics
    /// If the machine does not let us.
    #[must_use]
    pub fn new(name: &str, serial: u8) -> Net {
        let gateway = Gateway::shared();
        let serial = gateway.reserve(serial);
        let net = Net { name: name.to_owned(), last: AtomicU8::new(FIRST), serial, gateway };
        let outside = net.gateway_link();
        let inside = format!("{name}i");
        let router = format!("198.18.{serial}.1");
        let _ = sh("ip", &["netns", "delete", name]);
        let _ = sh("ip", &["netns", "add", name]).ok();
        let at_gateway: [&[&str]; 3] = [
            &["link", "add", &outside, "type", "veth", "peer", "name", &inside, "netns", name],
            &["addr", "add", &format!("{router}/29"), "dev", &outside],
            &["link", "set", &outside, "up"],
        ];
        for step in at_gateway {
            let _ = net.gateway.ip(step).ok();
        }
        let at_host: [&[&str]; 4] = [
            &["addr", "add", &format!("{}/29", net.address()), "dev", &inside],
            &["link", "set", &inside, "up"],
            &["link", "set", "lo", "up"],
            &["route", "add", "default", "via", &router],
        ];
        for step in at_host {
            let _ = sh("ip", &[&["-n", name], step].concat()).ok();
        }
        net
    }

    fn gateway_link(&self) -> String {
        format!("host{}", self.serial)
    }

    /// Run a program in the namespace of the gateway, which routes between hosts and owns `198.18.SERIAL.1`.
    pub fn at_gateway(&self, program: &str, args: &[&str]) -> Output {
        shell::run(self.gateway.command(program).args(args))
    }

    /// The host's own address.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.serial, self.last.load(Ordering::SeqCst))
    }

    /// Give the host another address; the one before leads nowhere.
    ///
    /// # Panics
    /// If the machine does not let us.
    pub fn move_host(&self) {
        let old = self.address().to_string();
        let last = if self.last.load(Ordering::SeqCst) == FIRST { FIRST + 1 } else { FIRST };
        self.last.store(last, Ordering::SeqCst);
        let (new, link) = (self.address().to_string(), format!("{}i", self.name));
        let gateway = format!("198.18.{}.1", self.serial);
        let steps: [&[&str]; 3] = [
            &["addr", "del", &format!("{old}/29"), "dev", &link],
            &["addr", "add", &format!("{new}/29"), "dev", &link],
            &["route", "replace", "default", "via", &gateway],
        ];
        for step in steps {
            let _ = sh("ip", &[&["-n", &self.name], step].concat()).ok();
        }
    }

    /// Connect from inside. The socket then works from everywhere.
    ///
    /// # Errors
    /// As connecting does.
    pub fn connect(&self, address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
        self.within(move || TcpStream::connect_timeout(&address, limit))
    }

    /// Connect to a port of the host from `127.0.1.CLIENT`, so that it sees different clients.
    ///
    /// # Errors
    /// As connecting does.
    pub fn connect_as(&self, client: u8, port: u16) -> io::Result<TcpStream> {
        let (from, to) =
            (SockaddrIn::new(127, 0, 1, client, 0), SockaddrIn::from(SocketAddrV4::new(self.address(), port)));
        self.within(move || {
            let socket = socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
            socket::bind(socket.as_raw_fd(), &from)?;
            socket::connect(socket.as_raw_fd(), &to)?;
            Ok(TcpStream::from(socket))
        })
    }

    /// Make a socket in the namespace.
    fn within<T: Send + 'static>(&self, make: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let path = format!("/run/netns/{}", self.name);
        os::thread::spawn("in-netns", move || {
            nix::sched::setns(&File::open(path)?, nix::sched::CloneFlags::CLONE_NEWNET)?;
            make()
        })?
        .join()
        .unwrap_or_else(|_| Err(io::ErrorKind::Other.into()))
    }
}

impl Net {
    /// A UDP socket inside. It then works from everywhere.
    ///
    /// # Errors
    /// As binding does.
    pub fn udp(&self) -> io::Result<UdpSocket> {
        self.within(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))
    }

    /// Shell commands that remove it, for whoever outlives us.
    #[must_use]
    pub fn removal(&self) -> String {
        let name = &self.name;
        format!("for p in $(ip netns pids {name} 2>/dev/null); do kill -9 $p; done\nip netns delete {name}\n")
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        // The link has gone with the namespace, unless a socket still holds that.
        let _ = self.gateway.ip(&["link", "delete", &self.gateway_link()]);
        self.gateway.release(self.serial);
    }
}

/// Has the gateway drop every packet that a host sends, until this is dropped.
///
/// A rule on the host would make its `send` calls fail, and would be lost with its power. ARP still passes, so the gateway reports
/// no unreachable host.
#[derive(Debug)]
pub(crate) struct Muted {
    gateway: Arc<Gateway>,
    table: String,
}

impl Muted {
    pub(crate) fn new(net: &Net) -> Muted {
        let link = net.gateway_link();
        let table = format!("table inet muted_{link}");
        let rules =
            format!("{table} {{ chain in {{ type filter hook prerouting priority -300; iifname {link} drop; }}; }}");
        let _ = net.at_gateway("nft", &[&rules]).ok();
        Muted { gateway: Arc::clone(&net.gateway), table }
    }
}

impl Drop for Muted {
    fn drop(&mut self) {
        let _ = shell::run(self.gateway.command("nft").arg(format!("delete {}", self.table)));
    }
}

#[cfg(test)]
mod tests;
