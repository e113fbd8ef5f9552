//! Looks up a name at the jobs' resolver, as the C library in a job would: IPv4 only, and with the jobs' search list.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};

use crate::core::upstream::search_line;

/// The `timeout` and `attempts` of a job's `resolv.conf`.
const TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPTS: u32 = 2;

/// More than a reply to a query without EDNS may hold.
const DATAGRAM_BYTES: usize = 4_096;

/// Returns the addresses of `host` according to the resolver at `server`, or none if the name is unknown. `host_config` is the
/// text of the host's `resolv.conf`.
///
/// # Errors
/// If the resolver does not respond, or fails for a name and knows none of the others.
pub fn lookup(server: SocketAddr, host_config: &str, host: &str) -> io::Result<Vec<Ipv4Addr>> {
    let mut failure = None;
    for name in candidates(host, &search_line(host_config).0) {
        let Some(query) = query(&name, TYPE::A, true) else { continue };
        match addresses(&exchange(server, &query, TIMEOUT)?) {
            Ok(found) if found.is_empty() => {}
            Ok(found) => return Ok(found),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(Vec::new()), Err)
}

/// The names to try, in order (resolv.conf(5), with `ndots:1`).
fn candidates(host: &str, search_line: &str) -> Vec<String> {
    if let Some(absolute) = host.strip_suffix('.') {
        return vec![absolute.to_owned()];
    }
    let mut names: Vec<String> = search_line.split(' ').skip(1).map(|domain| format!("{host}.{domain}")).collect();
    names.insert(if host.contains('.') { 0 } else { names.len() }, host.to_owned());
    names
}

/// `None` for a name that DNS cannot hold.
pub(super) fn query(name: &str, kind: TYPE, is_recursive: bool) -> Option<Vec<u8>> {
    let [high, low, ..] = os::entropy::seed().to_be_bytes();
    let mut packet = Packet::new_query(u16::from_be_bytes([high, low]));
    if is_recursive {
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
    }
    packet.questions.push(Question::new(Name::new(name).ok()?, kind.into(), CLASS::IN.into(), false));
    packet.build_bytes_vec().ok()
}

pub(super) fn exchange(server: SocketAddr, query: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.set_read_timeout(Some(timeout))?;
    socket.connect(server)?;
    let mut buffer = vec![0; DATAGRAM_BYTES];
    for _ in 0..ATTEMPTS {
        socket.send(query)?;
        let reply = match socket.recv(&mut buffer) {
            Ok(length) => &buffer[..length],
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => continue,
            Err(error) => return Err(io::Error::other(format!("DNS query: {error}"))),
        };
        if reply.get(..2) == query.get(..2) {
            let is_truncated = reply.get(2).is_some_and(|flags| flags & 0x02 != 0);
            return if is_truncated { exchange_over_tcp(server, query) } else { Ok(reply.to_vec()) };
        }
    }
    Err(io::Error::other("the DNS query timed out"))
}

fn exchange_over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut reply = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut reply)?;
    Ok(reply)
}

fn addresses(reply: &[u8]) -> io::Result<Vec<Ipv4Addr>> {
    let packet = Packet::parse(reply).map_err(|_| io::Error::other("the DNS response is malformed"))?;
    if !matches!(packet.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(io::Error::other(format!("the DNS query failed: {:?}", packet.rcode())));
    }
    let address = |data: &RData<'_>| if let RData::A(record) = data { Some(record.address.into()) } else { None };
    Ok(packet.answers.iter().filter_map(|record| address(&record.rdata)).collect())
}

#[cfg(test)]
mod tests {
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::A;

    use super::*;

    #[test]
    fn a_name_without_a_dot_is_searched_first() {
        let search = "search internal corp.test";
        assert_eq!(candidates("web", search), ["web.internal", "web.corp.test", "web"]);
        assert_eq!(candidates("a.test", search), ["a.test", "a.test.internal", "a.test.corp.test"]);
        assert_eq!(candidates("a.test.", search), ["a.test"]);
    }

    #[test]
    fn the_search_goes_on_after_a_failure_and_reports_it_if_nothing_is_found() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let server = socket.local_addr().unwrap();
        let serving = os::thread::spawn("dns", move || {
            let mut buffer = [0; 512];
            for _ in 0..5 {
                let (length, client) = socket.recv_from(&mut buffer).unwrap();
                let mut reply = Packet::parse(&buffer[..length]).unwrap().into_reply();
                let name = reply.questions[0].qname.clone();
                match name.to_string().as_str() {
                    "web.corp.test" => {
                        let data = RData::A(A { address: Ipv4Addr::new(127, 0, 0, 7).into() });
                        reply.answers.push(ResourceRecord::new(name, CLASS::IN, 1, data));
                    }
                    "web.internal" | "db.internal" => *reply.rcode_mut() = RCODE::ServerFailure,
                    _ => *reply.rcode_mut() = RCODE::NameError,
                }
                socket.send_to(&reply.build_bytes_vec().unwrap(), client).unwrap();
            }
        });
        assert_eq!(lookup(server, "search corp.test", "web").unwrap(), [Ipv4Addr::new(127, 0, 0, 7)]);
        assert!(lookup(server, "", "db").unwrap_err().to_string().contains("ServerFailure"));
        assert!(lookup(server, "", "none.test.").unwrap().is_empty());
        serving.unwrap().join().unwrap();
    }
}
