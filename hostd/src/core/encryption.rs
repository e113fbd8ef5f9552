//! One host's part in the encryption between hosts: its keys, its transports and its report. [`types::encryption`] has the cluster's steps.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE64;
use net::{PrivateKey, Subnet, Transports, Tunnel, TunnelPeer, TunnelStatus};
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use types::HostId;
use types::encryption::{EncryptionState, Transport, TunnelKey, TunnelReport, wireguard_port};

/// This host's private keys, by generation.
pub(crate) type Keys = BTreeMap<u32, PrivateKey>;

/// The state of each tunnel, or the reason why it could not be set up, by generation.
pub(crate) type Tunnels = BTreeMap<u32, Result<TunnelStatus, String>>;

/// The part of the store that a host needs to reach the others, and the format of `encryption.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct View {
    pub(crate) state: EncryptionState,
    /// The other hosts.
    #[serde(default)]
    pub(crate) peers: BTreeMap<HostId, Peer>,
}

/// Another host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    /// Its job subnet.
    pub(crate) subnet: String,
    /// Its public keys, by generation.
    pub(crate) keys: BTreeMap<u32, TunnelKey>,
}

impl View {
    /// The view of a host whose file is lost or damaged. One that has a key must not fall back to unencrypted traffic, so it reaches
    /// no other host until the store responds.
    pub(crate) fn without_file(keys: &Keys) -> View {
        let transport = keys.keys().next().map_or(Transport::Plain, |generation| Transport::Wireguard(*generation));
        View {
            state: EncryptionState { target: transport, active: transport, ..Default::default() },
            ..View::default()
        }
    }

    /// The keys that this host needs: those of `held` that are still in use, and a new one for each new generation.
    pub(crate) fn keys(&self, held: &Keys, mut generate: impl FnMut() -> PrivateKey) -> Keys {
        let generations = self.state.accepted().filter_map(Transport::generation);
        generations
            .map(|generation| (generation, held.get(&generation).cloned().unwrap_or_else(&mut generate)))
            .into_map()
    }

    /// The transports of a host with the result of [`View::keys`] and this cluster port.
    pub(crate) fn transports(&self, keys: &Keys, cluster_port: u16) -> Transports {
        let tunnel = |transport: Transport| {
            let generation = transport.generation()?;
            let peer = |peer: &Peer| {
                let key = peer.keys.get(&generation)?;
                let public_key = BASE64.decode(key.public_key.as_bytes()).ok()?.try_into().ok()?;
                Some((peer.subnet.parse().ok()?, TunnelPeer { public_key, port: key.port }))
            };
            Some(Tunnel {
                generation,
                private_key: keys.get(&generation).expect("every accepted generation has a key").clone(),
                port: wireguard_port(cluster_port, generation),
                peers: self.peers.values().filter_map(peer).into_map(),
            })
        };
        Transports {
            active: tunnel(self.state.active),
            standby: self.state.standby.and_then(tunnel),
            accepts_plain: self.state.accepted().any(|transport| transport == Transport::Plain),
        }
    }

    /// The subnets of the hosts to probe through VXLAN, before traffic returns to it.
    pub(crate) fn probes(&self) -> Vec<Subnet> {
        let is_needed = self.state.is_preparing() && self.state.target == Transport::Plain;
        self.peers.values().filter(|_| is_needed).filter_map(|peer| peer.subnet.parse().ok()).collect()
    }

    /// The report of a host that has applied this view. `by_vxlan` has the [`View::probes`] that succeeded.
    pub(crate) fn report(&self, tunnels: &Tunnels, by_vxlan: &BTreeSet<Subnet>, cluster_port: u16) -> TunnelReport {
        let state = &self.state;
        let is_connected = |transport: Transport, subnet: Subnet| {
            let status = transport.generation().and_then(|generation| tunnels.get(&generation)?.as_ref().ok());
            status.is_some_and(|status| status.connected.contains(&subnet))
        };
        let is_reached = |peer: &Peer| match (peer.subnet.parse(), state.target) {
            // The reply to a probe returns through the tunnel, so a broken tunnel must not keep the cluster from leaving it.
            (Ok(subnet), Transport::Plain) => by_vxlan.contains(&subnet) || !is_connected(state.active, subnet),
            (Ok(subnet), target) => is_connected(target, subnet),
            // It has no job network.
            (Err(_), _) => true,
        };
        let key = |(generation, status): (&u32, &Result<TunnelStatus, String>)| {
            let public_key = BASE64.encode(&status.as_ref().ok()?.public_key);
            Some((*generation, TunnelKey { public_key, port: wireguard_port(cluster_port, *generation) }))
        };
        let unreached = self.peers.iter().filter(|(_, peer)| state.is_preparing() && !is_reached(peer));
        TunnelReport {
            version: String::new(),
            has_wireguard: tunnels.values().any(Result::is_ok),
            step: state.step,
            refuses_plain: state.accepted().all(|transport| transport != Transport::Plain),
            keys: tunnels.iter().filter_map(key).into_map(),
            unreached: unreached.map(|(host, _)| host.clone()).into_set(),
            error: tunnels.values().rev().find_map(|status| status.clone().err()),
        }
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
