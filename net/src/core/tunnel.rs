//! WireGuard tunnels as values, and the changes that bring an interface's peers in line with the other hosts.
//!
//! An interface has one private key, and changing it ends all of its sessions. Each generation of keys therefore has its own
//! interface and port, and two of them exist during a rotation.

use core::fmt;
use core::net::{SocketAddr, SocketAddrV4};
use std::collections::BTreeMap;

use host_types::encryption::wireguard_port;
use stdx::IntoTree as _;

use super::overlay::Neighbour;
use super::subnet::Subnet;
use crate::limits::{KEEPALIVE_SECONDS, SESSION_SECONDS};

/// The alias of our WireGuard interfaces, by which other networks on the machine recognize them.
pub const ALIAS: &str = "slipway-tunnel";

/// A Curve25519 public key.
pub type PublicKey = [u8; 32];

/// A Curve25519 private key.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey([u8; 32]);

impl PrivateKey {
    /// A key from random bytes. It is clamped as RFC 7748 requires, so it equals the key that the kernel returns.
    #[must_use]
    pub fn new(mut bytes: [u8; 32]) -> PrivateKey {
        bytes[0] &= 248;
        bytes[31] = (bytes[31] & 127) | 64;
        PrivateKey(bytes)
    }

    /// Its bytes.
    #[must_use]
    pub fn bytes(&self) -> [u8; 32] {
        self.0
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

/// The ways in which job traffic may cross between hosts. The default is unencrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transports {
    /// The tunnel through which this host sends. Without one it sends unencrypted traffic.
    pub active: Option<Tunnel>,
    /// A further tunnel, through which it only receives.
    pub standby: Option<Tunnel>,
    /// Whether unencrypted traffic is allowed.
    pub accepts_plain: bool,
}

impl Default for Transports {
    fn default() -> Transports {
        Transports { active: None, standby: None, accepts_plain: true }
    }
}

impl Transports {
    /// Both tunnels, as far as they exist.
    pub fn tunnels(&self) -> impl Iterator<Item = &Tunnel> {
        self.active.iter().chain(&self.standby)
    }

    /// Whether there is a tunnel.
    #[must_use]
    pub fn has_tunnel(&self) -> bool {
        self.tunnels().next().is_some()
    }
}

/// One WireGuard interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnel {
    /// The generation of its keys. Two tunnels must not both be odd or both be even.
    pub generation: u32,
    /// This host's key.
    pub private_key: PrivateKey,
    /// This host's UDP port.
    pub port: u16,
    /// The other hosts, by their job subnets. One that is not also a [`Neighbour`] is ignored.
    pub peers: BTreeMap<Subnet, TunnelPeer>,
}

/// Another host's end of a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TunnelPeer {
    /// Its key.
    pub public_key: PublicKey,
    /// Its UDP port.
    pub port: u16,
}

impl Tunnel {
    /// The name of its interface beside that bridge.
    #[must_use]
    pub fn link(&self, bridge: &str) -> String {
        let [odd, even] = links(bridge);
        if self.generation.is_multiple_of(2) { even } else { odd }
    }
}

/// The names of the interfaces of odd and of even generations.
#[must_use]
pub fn links(bridge: &str) -> [String; 2] {
    [format!("{bridge}a"), format!("{bridge}b")]
}

/// Their UDP ports.
#[must_use]
pub fn ports(cluster_port: u16) -> [u16; 2] {
    [1, 2].map(|generation| wireguard_port(cluster_port, generation))
}

/// A peer as the kernel has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelPeer {
    /// The address that was configured, or from which its last valid packet came.
    pub endpoint: Option<SocketAddr>,
    /// The addresses behind it; `None` stands for a range that is not IPv4.
    pub allowed: Vec<Option<Subnet>>,
    /// The keepalive interval, in seconds.
    pub keepalive_s: u16,
    /// The time of its last handshake, in Unix seconds; 0 if there was none.
    pub handshake_s: u64,
}

impl KernelPeer {
    /// Whether it has a session, which proves that packets have passed both ways.
    #[must_use]
    pub fn is_connected(&self, now_s: u64) -> bool {
        self.handshake_s != 0 && now_s.saturating_sub(self.handshake_s) < SESSION_SECONDS
    }
}

/// A change to the peers of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerChange {
    /// Remove the peer.
    Remove(PublicKey),
    /// Add the peer or correct it. Its session stays.
    Set {
        /// Its key.
        public_key: PublicKey,
        /// Its only allowed range.
        subnet: Subnet,
        /// Its address, unless the kernel's is to stay.
        endpoint: Option<SocketAddrV4>,
    },
}

/// The changes that give an interface exactly the peers of `tunnel` that are members of the cluster.
///
/// The endpoint of a connected peer is left alone: behind a NAT, it is reached only at the address and port that the kernel has learned.
#[must_use]
pub fn plan(
    tunnel: &Tunnel,
    neighbours: &[Neighbour],
    found: &BTreeMap<PublicKey, KernelPeer>,
    now_s: u64,
) -> Vec<PeerChange> {
    let member = |neighbour: &Neighbour| {
        let peer = tunnel.peers.get(&neighbour.subnet)?;
        Some((peer.public_key, (neighbour.subnet, SocketAddrV4::new(neighbour.address()?, peer.port))))
    };
    let desired: BTreeMap<PublicKey, (Subnet, SocketAddrV4)> = neighbours.iter().filter_map(member).into_map();
    let stale = found.keys().filter(|key| !desired.contains_key(*key));
    let mut changes: Vec<PeerChange> = stale.copied().map(PeerChange::Remove).collect();
    for (public_key, (subnet, advertised)) in desired {
        let peer = found.get(&public_key);
        let keeps_endpoint =
            peer.is_some_and(|peer| peer.is_connected(now_s) || peer.endpoint == Some(advertised.into()));
        let is_right = peer.is_some_and(|peer| peer.allowed == [Some(subnet)] && peer.keepalive_s == KEEPALIVE_SECONDS);
        if !keeps_endpoint || !is_right {
            changes.push(PeerChange::Set { public_key, subnet, endpoint: (!keeps_endpoint).then_some(advertised) });
        }
    }
    changes
}

#[cfg(test)]
mod tests;
