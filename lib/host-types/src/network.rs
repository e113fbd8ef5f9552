//! The operator's network policy for jobs, and the results of probing their network.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::Ipv4Addr;
use core::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// In [`NetworkPolicy::deny`], stands for [`PRIVATE_RANGES`].
pub const PRIVATE: &str = "private";

/// The private ranges of RFC 1918, and the shared range of RFC 6598 that VPNs use.
pub const PRIVATE_RANGES: [&str; 4] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"];

/// Network policy for the jobs and builds of all apps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NetworkPolicy {
    /// Destinations that jobs may not connect to: `private`, or `ADDRESS[/BITS][:TCP_PORT]`.
    pub deny: Vec<String>,
    /// Exceptions to `deny`: `ADDRESS[/BITS][:TCP_PORT]`.
    pub allow: Vec<String>,
    /// `HOST:PORT` that the outbound probe of `doctor` connects to. Default: each host's default gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe: Option<String>,
}

/// Additional network access of one app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppNetwork {
    /// Exceptions to the cluster's `deny`: `ADDRESS[/BITS][:TCP_PORT]`.
    pub allow: Vec<String>,
    /// Ports of the hosts that its jobs may connect to: `PORT/tcp` or `PORT/udp`.
    pub host_ports: Vec<String>,
}

/// An IPv4 range, optionally limited to one TCP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination {
    /// The first address.
    pub address: Ipv4Addr,
    /// The prefix length, at most 32.
    pub prefix: u8,
    /// The TCP port; none for all protocols and ports.
    pub port: Option<u16>,
}

/// A port of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostPort {
    /// A TCP port.
    Tcp(u16),
    /// A UDP port.
    Udp(u16),
}

impl HostPort {
    /// The port number.
    #[must_use]
    pub fn number(self) -> u16 {
        let (HostPort::Tcp(number) | HostPort::Udp(number)) = self;
        number
    }
}

fn port(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|port| *port != 0).ok_or("needs a port from 1 to 65535")
}

impl FromStr for Destination {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Destination, &'static str> {
        const FORM: &str = "must be an IPv4 address or range, such as 10.0.0.0/8 or 10.0.0.5:5432";
        let (range, number) = text.split_once(':').map_or((text, None), |(range, number)| (range, Some(number)));
        let (address, prefix) = range.split_once('/').unwrap_or((range, "32"));
        let address: Ipv4Addr = address.parse().map_err(|_| FORM)?;
        let prefix: u8 = prefix.parse().ok().filter(|prefix| *prefix <= 32).ok_or("needs a prefix of 0 to 32 bits")?;
        if address.to_bits().checked_shl(prefix.into()).unwrap_or(0) != 0 {
            return Err("has address bits set after its prefix");
        }
        Ok(Destination { address, prefix, port: number.map(port).transpose()? })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)?;
        if self.prefix < 32 {
            write!(f, "/{}", self.prefix)?;
        }
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl FromStr for HostPort {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<HostPort, &'static str> {
        match text.split_once('/').unwrap_or((text, "tcp")) {
            (number, "tcp") => port(number).map(HostPort::Tcp),
            (number, "udp") => port(number).map(HostPort::Udp),
            _ => Err("must be PORT, PORT/tcp or PORT/udp"),
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostPort::Tcp(number) => write!(f, "{number}/tcp"),
            HostPort::Udp(number) => write!(f, "{number}/udp"),
        }
    }
}

/// The services with which clouds hand a machine its credentials and settings. No job reaches them.
pub const CLOUD_SERVICES: [Destination; 4] = [
    Destination { address: Ipv4Addr::new(169, 254, 0, 0), prefix: 16, port: None },
    // Azure. Its name server has the same address, and stays open.
    Destination { address: Ipv4Addr::new(168, 63, 129, 16), prefix: 32, port: Some(80) },
    Destination { address: Ipv4Addr::new(168, 63, 129, 16), prefix: 32, port: Some(32_526) },
    // Alibaba Cloud.
    Destination { address: Ipv4Addr::new(100, 100, 100, 200), prefix: 32, port: None },
];

/// Whether an address, at this TCP port or at all of them, is among the [`CLOUD_SERVICES`].
#[must_use]
pub fn is_cloud_service(address: Ipv4Addr, port: Option<u16>) -> bool {
    CLOUD_SERVICES.iter().any(|service| {
        let common_bits = (service.address.to_bits() ^ address.to_bits()).leading_zeros();
        common_bits >= u32::from(service.prefix) && service.port.is_none_or(|only| port == Some(only))
    })
}

/// The name of the probe that connects to the host's public ports as a visitor.
pub const PUBLIC_PORTS_PROBE: &str = "public-ports";

/// The result of one probe from inside the network of jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Probe {
    /// `dns`, `outbound`, `host-to-job`, `job-to-job`, or `setup` for the host's own rules and settings.
    pub name: String,
    /// Whether it worked.
    pub outcome: ProbeOutcome,
    /// A human-readable description of the target and the cause of any failure.
    pub detail: String,
    /// Shell commands that remove the cause, to be run as root on that host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
}

/// Whether a probe worked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeOutcome {
    /// The probe succeeded.
    Passed,
    /// The probe failed.
    Failed,
    /// The probe could not be run.
    Skipped,
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn destinations_are_normalized_or_refused() {
        for (text, normal) in [("10.0.0.5/32:80", "10.0.0.5:80"), ("0.0.0.0/0", "0.0.0.0/0"), ("10.0.0.5", "10.0.0.5")]
        {
            assert_eq!(text.parse::<Destination>().unwrap().to_string(), normal);
        }
        for text in ["", "db", "10.0.0.5/8", "1.0.0.0/0", "10.0.0.0/33", "10.0.0.5:0", "10.0.0.5:", "::1", "10.0.0.5 "]
        {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
        assert!(PRIVATE_RANGES.iter().all(|range| range.parse::<Destination>().is_ok()));
    }

    #[test]
    fn host_ports_are_tcp_by_default() {
        assert_eq!("5432".parse(), Ok(HostPort::Tcp(5432)));
        assert_eq!("8125/udp".parse(), Ok(HostPort::Udp(8125)));
        for text in ["", "0", "65536", "53/sctp", "1-5"] {
            assert!(text.parse::<HostPort>().is_err(), "{text}");
        }
    }
}
