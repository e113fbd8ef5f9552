//! Network policy: entries are checked, normalized and deduplicated.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::Ipv4Addr;

use types::network::{AppNetwork, Destination, HostPort, NetworkPolicy, PRIVATE};

use super::Invalid;
use crate::limits::{APP_NETWORK_ENTRIES_MAX, NETWORK_ENTRIES_MAX};

/// The policy in its stored form.
///
/// # Errors
/// Names the first invalid entry.
pub fn network_policy(policy: &NetworkPolicy) -> Result<NetworkPolicy, Invalid> {
    let denied = |text: &str| if text == PRIVATE { Ok(PRIVATE.to_string()) } else { destination(text) };
    Ok(NetworkPolicy {
        deny: list("deny", &policy.deny, NETWORK_ENTRIES_MAX, denied)?,
        allow: list("allow", &policy.allow, NETWORK_ENTRIES_MAX, exception)?,
        probe: policy.probe.as_deref().map(probe).transpose()?,
    })
}

/// An app's access in its stored form. `reserved` are the ports that hosts use between each other.
///
/// # Errors
/// Names the first invalid entry.
pub fn app_network(network: &AppNetwork, reserved: &[u16]) -> Result<AppNetwork, Invalid> {
    let port = |text: &str| match text.parse::<HostPort>()? {
        port if reserved.contains(&port.number()) => Err("is a port of the cluster itself and stays closed to jobs"),
        port => Ok(port.to_string()),
    };
    Ok(AppNetwork {
        allow: list("allow", &network.allow, APP_NETWORK_ENTRIES_MAX, exception)?,
        host_ports: list("host_ports", &network.host_ports, APP_NETWORK_ENTRIES_MAX, port)?,
    })
}

/// The exceptions of a backup, without those for clouds' services. Earlier versions accepted some, and hosts ignore them.
#[must_use]
pub fn restorable_exceptions(allow: &[String]) -> Vec<String> {
    let is_closed = |to: Destination| types::network::is_cloud_service(to.address, to.port);
    allow.iter().filter(|text| !text.parse().is_ok_and(is_closed)).cloned().collect()
}

fn destination(text: &str) -> Result<String, &'static str> {
    Ok(text.parse::<Destination>()?.to_string())
}

/// An exception that could never take effect is refused.
fn exception(text: &str) -> Result<String, &'static str> {
    match text.parse::<Destination>()? {
        to if types::network::is_cloud_service(to.address, to.port) => {
            Err("is a cloud's metadata address, which stays closed to jobs")
        }
        to if to.address.is_loopback() => Err("is a loopback address: open a port of the host instead"),
        to => Ok(to.to_string()),
    }
}

fn list(
    field: &str,
    entries: &[String],
    max: usize,
    normalize: impl Fn(&str) -> Result<String, &'static str>,
) -> Result<Vec<String>, Invalid> {
    let mut normal = Vec::new();
    for entry in entries {
        let shown: String = entry.chars().take(40).collect();
        let entry = normalize(entry).map_err(|why| Invalid::new(field, format!("entry {shown:?} {why}")))?;
        if !normal.contains(&entry) {
            normal.push(entry);
        }
        if normal.len() > max {
            return Err(Invalid::new(field, format!("has more than {max} entries")));
        }
    }
    Ok(normal)
}

fn probe(text: &str) -> Result<String, Invalid> {
    let invalid = || Invalid::new("probe", "must be HOST:PORT, with a name or IPv4 address outside the host");
    let (host, port) = text.split_once(':').ok_or_else(invalid)?;
    let port: u16 = port.parse().ok().filter(|port| *port != 0).ok_or_else(invalid)?;
    let is_valid = match host.parse::<Ipv4Addr>() {
        Ok(address) => {
            !(address.is_loopback()
                || types::network::is_cloud_service(address, Some(port))
                || address.is_unspecified())
        }
        Err(_) => {
            (1..=253).contains(&host.len()) && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
        }
    };
    is_valid.then(|| format!("{host}:{port}")).ok_or_else(invalid)
}
