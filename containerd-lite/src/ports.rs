//! Finds the ports on which a job listens, to distinguish a slow start from a wrong port or a port held by another process.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::PathBuf;

use stdx::IntoTree as _;

use crate::core::job::Protocol;
use crate::limits::PORT_PROBE_WAIT;

/// A line of /proc/net/tcp. To fill a larger buffer the kernel would search its table of all connections, for milliseconds.
const LINE_BYTES: usize = 150;

/// TCP sockets that listen in the network namespace of a process.
#[must_use]
pub fn listening(pid: i32) -> BTreeSet<SocketAddr> {
    listeners(pid.to_string()).map(|(address, _)| address).into_set()
}

/// Listening sockets with their inodes, read lazily.
fn listeners(process: String) -> impl Iterator<Item = (SocketAddr, u64)> {
    let open = move |name| fs::File::open(format!("/proc/{process}/net/{name}")).ok();
    ["tcp", "tcp6"].into_iter().filter_map(open).flat_map(|file| parse(BufReader::with_capacity(LINE_BYTES, file)))
}

/// Inodes of the sockets that listen on `port` in this process's network namespace.
fn inodes(port: u16) -> impl Iterator<Item = u64> {
    listeners("self".to_owned()).filter(move |(address, _)| address.port() == port).map(|(_, inode)| inode)
}

/// A socket that a process has open.
#[derive(Debug, PartialEq, Eq)]
pub struct OpenSocket {
    /// Its entry in the process's `fd` directory.
    link: PathBuf,
    inode: u64,
}

impl OpenSocket {
    fn at(link: PathBuf) -> Option<OpenSocket> {
        let inode = fs::read_link(&link).ok()?.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()?;
        Some(OpenSocket { link, inode })
    }

    /// Whether the process still has it. This costs one system call, and [`must_hold`] costs hundreds.
    #[must_use]
    pub fn is_open(&self) -> bool {
        OpenSocket::at(self.link.clone()).is_some_and(|now| now.inode == self.inode)
    }
}

/// One of these sockets, if a process has it open.
fn find_open(pid: i32, inodes: &BTreeSet<u64>) -> Option<OpenSocket> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    entries.filter_map(|entry| OpenSocket::at(entry.path())).find(|socket| inodes.contains(&socket.inode))
}

/// The socket with which one of `pids` listens on `port` of this host.
///
/// # Errors
/// A message that names the process holding the port.
pub fn must_hold(port: u16, pids: &[i32]) -> Result<OpenSocket, String> {
    if let Some(socket) = inodes(port).find_map(|inode| pids.iter().find_map(|pid| find_open(*pid, &[inode].into()))) {
        return Ok(socket);
    }
    match holder(port) {
        Some(holder) => Err(format!("port {port} is taken by {holder}")),
        None => Err(format!("port {port} is taken by another user's program")),
    }
}

/// A program that listens on a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Its pid, if visible in this pid namespace.
    pub pid: Option<i32>,
    /// Its name.
    pub name: String,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pid {
            Some(pid) => write!(f, "{} (pid {pid})", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// The process that listens on `port` of this host, if any.
#[must_use]
pub fn holder(port: u16) -> Option<Holder> {
    let inodes = inodes(port).into_set();
    if inodes.is_empty() {
        return None;
    }
    let pids = fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let found = pids.into_iter().find(|pid: &i32| find_open(*pid, &inodes).is_some());
    let name = |pid| fs::read_to_string(format!("/proc/{pid}/comm")).ok().map(|name| name.trim().to_owned());
    Some(Holder { pid: found, name: found.and_then(name).unwrap_or_else(|| "another program".to_owned()) })
}

/// Listening addresses with the inodes of their sockets. They come first; a router's connections after them are megabytes.
fn parse(table: impl BufRead) -> impl Iterator<Item = (SocketAddr, u64)> {
    /// TCP_LISTEN of the kernel's tcp_states.h.
    const LISTEN: &str = "0A";
    table.lines().skip(1).map_while(|line| {
        let line = line.ok()?;
        let mut fields = line.split_whitespace().skip(1);
        let local = fields.next()?;
        if fields.nth(1)? != LISTEN {
            return None;
        }
        let inode = fields.nth(5)?.parse().ok()?;
        let (address, port) = local.split_once(':')?;
        Some((SocketAddr::new(parse_address(address)?, u16::from_str_radix(port, 16).ok()?), inode))
    })
}

/// Addresses are printed as numbers of 32 bits in the machine's own order.
fn parse_address(text: &str) -> Option<IpAddr> {
    let words: Vec<[u8; 4]> = text
        .as_bytes()
        .chunks(8)
        .map(|word| Some(u32::from_str_radix(std::str::from_utf8(word).ok()?, 16).ok()?.to_ne_bytes()))
        .collect::<Option<_>>()?;
    match words.as_slice() {
        [word] => Some(IpAddr::V4(Ipv4Addr::from(*word))),
        [a, b, c, d] => {
            let mut bytes = [0; 16];
            for (at, word) in [a, b, c, d].into_iter().enumerate() {
                bytes[at * 4..at * 4 + 4].copy_from_slice(word);
            }
            Some(IpAddr::V6(Ipv6Addr::from(bytes)))
        }
        _ => None,
    }
}

/// The problem with the listening sockets of the job of process `pid`. `None` if they are correct or there are none yet.
#[must_use]
pub fn fault(port: u16, pid: i32) -> Option<String> {
    host_types::listening::advice(port, &listening(pid))
}

/// Send an HTTP request to a port of a job. `None` if it does not respond.
#[must_use]
pub fn protocol(address: SocketAddr) -> Option<Protocol> {
    let mut stream = TcpStream::connect_timeout(&address, PORT_PROBE_WAIT).ok()?;
    stream.set_read_timeout(Some(PORT_PROBE_WAIT)).ok()?;
    // A server that greets first may have closed the connection already.
    let _ = stream.write_all(b"GET / HTTP/1.0\r\nUser-Agent: slipway-health\r\n\r\n");
    let mut response = [0; 1024];
    let length = stream.read(&mut response).ok()?;
    protocol_of(&response[..length])
}

fn protocol_of(response: &[u8]) -> Option<Protocol> {
    let text = String::from_utf8_lossy(response);
    if text.is_empty() {
        return None;
    }
    // Servers that expect TLS explain so in plain HTTP.
    let expects_tls =
        text.split(' ').nth(1) == Some("400") && ["HTTPS", "TLS", "SSL-"].iter().any(|word| text.contains(word));
    let is_http = text.starts_with("HTTP/") || "HTTP/".starts_with(&*text);
    Some(if is_http && !expects_tls { Protocol::Http } else { Protocol::Other })
}

#[cfg(test)]
mod tests;
