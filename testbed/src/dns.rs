//! DNS queries as the jobs of a host send them.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use crate::Cluster;

/// The resolver of one host.
#[derive(Debug)]
pub struct Resolver(UdpSocket);

impl Resolver {
    /// That of a host, which must be there.
    ///
    /// # Panics
    /// If it is not.
    #[must_use]
    pub fn of(host: &Cluster) -> Resolver {
        let subnet = host.json(&["host", "status"])["host"]["subnet"].as_str().unwrap().to_owned();
        let base: Ipv4Addr = subnet.split('/').next().unwrap().parse().unwrap();
        let socket = host.net.udp().unwrap();
        socket.connect(SocketAddr::from((Ipv4Addr::from(u32::from(base) + 1), 53))).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        Resolver(socket)
    }

    /// The addresses of a service; `None` without an answer.
    #[must_use]
    pub fn ask(&self, service: &str) -> Option<Vec<Ipv4Addr>> {
        // One question of type A (RFC 1035 4.1).
        let mut question = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in [service, "internal"] {
            question.push(u8::try_from(label.len()).ok()?);
            question.extend(label.as_bytes());
        }
        question.extend([0, 0, 1, 0, 1]);
        self.0.send(&question).ok()?;
        let mut answer = [0; 1232];
        let length = self.0.recv(&mut answer).ok()?;
        // Each record: a pointer to the name, type, class, time to live, length, and the address.
        let records = answer[..length].get(question.len()..)?.as_chunks::<16>().0.iter().take(usize::from(answer[7]));
        Some(records.map(|record| Ipv4Addr::new(record[12], record[13], record[14], record[15])).collect())
    }
}
