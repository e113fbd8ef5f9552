//! The error text for a job that listens on the wrong port or address. The host writes it, and the build pipeline
//! parses the port from it.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;

/// Well-known ports of debuggers, databases and metrics. External requests are never routed to one automatically.
pub const PRIVATE_PORTS: [u16; 15] =
    [1234, 2345, 3306, 5005, 5432, 5678, 6060, 6379, 9090, 9100, 9222, 9229, 9464, 11211, 27017];

/// Describe the mismatch between `port` and the sockets that a job listens on, with a fix. `None` if there is no
/// mismatch or no listener yet.
#[must_use]
pub fn advice(port: u16, listening: &BTreeSet<SocketAddr>) -> Option<String> {
    let on_port: Vec<&SocketAddr> = listening.iter().filter(|socket| socket.port() == port).collect();
    if listening.is_empty() || on_port.iter().any(|socket| !socket.ip().is_loopback()) {
        return None;
    }
    if let Some(socket) = on_port.first() {
        return Some(format!(
            "; it listens on {socket} only, which is unreachable from outside the job: listen on 0.0.0.0:{port}"
        ));
    }
    let others = Vec::from_iter(listening.iter().map(ToString::to_string)).join(" and ");
    Some(format!(
        "; it listens on {others} and not on port {port}: listen on 0.0.0.0:{port}, which is in the variable PORT"
    ))
}

/// The port to use instead, if a message from [`advice`] names exactly one, and whether the job listens on it beyond
/// loopback.
#[must_use]
pub fn only_other_port(message: &str) -> Option<(u16, bool)> {
    let (others, _) = message.split_once("; it listens on ")?.1.split_once(" and not on port ")?;
    let sockets = others.split(" and ").map(|socket| socket.parse().ok()).collect::<Option<Vec<SocketAddr>>>()?;
    let port = sockets.first()?.port();
    let is_followed = sockets.iter().all(|socket| socket.port() == port) && !PRIVATE_PORTS.contains(&port);
    is_followed.then(|| (port, sockets.iter().any(|socket| !socket.ip().is_loopback())))
}

/// Ports that usually serve a web interface, the most likely first.
const WEB_PORTS: [u16; 9] = [80, 8080, 8000, 3000, 5000, 4000, 8888, 8081, 9000];

/// Ports above 1023 that usually expect TLS.
const TLS_PORTS: [u16; 3] = [4443, 8443, 9443];

/// The ports that the image names, in the order in which they are likely to serve HTTP.
#[must_use]
pub fn ranked_ports(image: &crate::artifact::Image) -> Vec<u16> {
    let variable = image.env.get("PORT").and_then(|port| port.parse::<u16>().ok()).filter(|port| *port != 0);
    let mut ports = image.ports.clone();
    ports.sort_by_key(|port| match WEB_PORTS.iter().position(|known| known == port) {
        _ if Some(*port) == variable => (0, 0),
        Some(at) => (1, at),
        None if *port < 1024 || TLS_PORTS.contains(port) || PRIVATE_PORTS.contains(port) => (3, 0),
        None => (2, 0),
    });
    // A port that is not exposed often belongs to a program behind the image's own proxy.
    ports.extend(variable.filter(|port| !image.ports.contains(port)));
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(sockets: &str) -> Option<String> {
        advice(8080, &sockets.split_whitespace().map(|socket| socket.parse().unwrap()).collect())
    }

    #[test]
    fn advice_names_what_is_wrong() {
        assert!(told("127.0.0.1:8080").unwrap().contains("unreachable from outside the job"));
        assert!(told("0.0.0.0:3000").unwrap().contains("listens on 0.0.0.0:3000 and not on port 8080"));
        assert_eq!([told("0.0.0.0:8080"), told("[::]:8080"), told("")], [None, None, None]);
    }

    #[test]
    fn only_a_single_ordinary_port_is_followed() {
        for (sockets, port) in [
            ("0.0.0.0:3000 [::]:3000", Some((3000, true))),
            ("127.0.0.1:5000", Some((5000, false))),
            ("0.0.0.0:3000 0.0.0.0:3001", None),
            ("127.0.0.1:9229", None),
            ("127.0.0.1:8080", None),
        ] {
            assert_eq!(
                only_other_port(&format!("job failed{} (wrong_port)", told(sockets).unwrap())),
                port,
                "{sockets}"
            );
        }
    }
}
