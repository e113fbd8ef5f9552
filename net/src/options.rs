//! Network configuration.

use std::net::Ipv4Addr;

use crate::core::firewall::{self, Access, Interfaces, JobAccess, Policy};
use crate::core::name::LINK_NAME_BYTES_MAX;
use crate::core::overlay::{self, Neighbour};
use crate::core::subnet::Subnet;
use crate::core::tunnel::{self, Transports};
use crate::error::NetError;
use crate::limits::{HOST_PORTS_MAX, PREFIX_BITS};
use crate::network::Reach;

/// The configuration for [`crate::Network::open`]. Two networks on one machine must differ in the first three fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The bridge's interface name, at most 14 bytes.
    pub bridge: String,
    /// The name of the nft table (family inet).
    pub table: String,
    /// The job subnet; its first address is the gateway.
    pub subnet: Subnet,
    /// The interface towards the internet. Default: that of the default route.
    pub uplink: Option<String>,
    /// The port of the resolver on the gateway's address.
    pub dns_port: u16,
    /// TCP ports of the host that jobs may reach at any of its addresses: the router's.
    pub host_ports: Vec<u16>,
    /// The overlay to the jobs of other hosts.
    pub overlay: Option<Overlay>,
    /// The allowed traffic between jobs until [`crate::Network::link`] replaces it.
    pub reach: Reach,
    /// The operator's policy until [`crate::Network::restrict`] replaces it.
    pub access: Access,
}

/// The overlay network between hosts: VXLAN, with static entries and no address learning, or WireGuard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlay {
    /// The UDP port of VXLAN traffic, the same on all hosts.
    pub port: u16,
    /// The initial list of other hosts; [`crate::Network::meet`] replaces it.
    pub neighbours: Vec<Neighbour>,
    /// The initial transports; [`crate::Network::encrypt`] replaces them.
    pub transports: Transports,
    /// A TCP port that other hosts may connect to at this host's overlay address: the git receiver's.
    pub host_port: Option<u16>,
}

impl Options {
    /// The address of the bridge: every job's gateway and resolver.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        self.subnet.gateway()
    }

    /// The tunnel through which traffic to other hosts is sent, if it is encrypted.
    pub(crate) fn active_tunnel(&self) -> Option<&tunnel::Tunnel> {
        self.overlay.as_ref()?.transports.active.as_ref()
    }

    /// The UDP port at which other hosts receive job traffic, if they have this host's cluster port.
    pub(crate) fn traffic_port(&self) -> Option<u16> {
        self.active_tunnel().map(|tunnel| tunnel.port).or(self.overlay.as_ref().map(|overlay| overlay.port))
    }

    pub(crate) fn policy(&self) -> Policy {
        Policy {
            table: self.table.clone(),
            bridge: self.bridge.clone(),
            subnet: self.subnet,
            dns_port: self.dns_port,
            host_ports: self.host_ports.clone(),
            overlay: self.overlay.as_ref().map(|Overlay { port, neighbours, transports, host_port }| {
                firewall::Overlay {
                    link: overlay::link(&self.bridge),
                    port: *port,
                    neighbours: neighbours.clone(),
                    near: firewall::Near::default(),
                    tunnels: if transports.has_tunnel() { tunnel::links(&self.bridge).into() } else { Vec::new() },
                    accepts_plain: transports.accepts_plain,
                    host_port: *host_port,
                }
            }),
            published: Vec::new(),
            interfaces: Interfaces::default(),
            access: JobAccess::default(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), NetError> {
        let refuse = |option, why: String| Err(NetError::Option { option, why });
        // The overlay's name is one letter longer.
        if !plain(&self.bridge) || self.bridge.len() >= LINK_NAME_BYTES_MAX {
            return refuse("bridge", format!("{:?}: use at most 14 letters, digits, - and _", self.bridge));
        }
        if !plain(&self.table) || self.table.len() > 31 {
            return refuse("table", format!("{:?}: use at most 31 letters, digits, - and _", self.table));
        }
        if !PREFIX_BITS.contains(&self.subnet.prefix()) {
            return refuse("subnet", format!("{}: use a prefix of 16 to 29 bits", self.subnet));
        }
        if self.host_ports.len() > HOST_PORTS_MAX {
            return refuse("host_ports", format!("at most {HOST_PORTS_MAX} can be open"));
        }
        Ok(())
    }
}

fn plain(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}
