//! Creates, adopts, repairs and removes the WireGuard interfaces. Their routes are in `overlay`.

use std::collections::{BTreeMap, BTreeSet};

use netlink_packet_route::link::InfoKind;
use nix::errno::Errno;
use stdx::IntoTree as _;

use crate::core::overlay::{Neighbour, endpoint};
use crate::core::subnet::Subnet;
use crate::core::tunnel::{self, ALIAS, PublicKey, Tunnel};
use crate::error::NetError;
use crate::netlink::{Address, Link, Netlink, is};
use crate::options::Options;
use crate::sysctl::{self, Forwarding};
use crate::wireguard::Wireguard;
use crate::{bridge, overlay};

/// The state of a tunnel that is set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TunnelStatus {
    /// This host's public key.
    pub public_key: PublicKey,
    /// The job subnets of the hosts with which it has a session.
    pub connected: BTreeSet<Subnet>,
}

/// The state of each tunnel, or the reason why it could not be set up, by generation.
pub(crate) type Tunnels = BTreeMap<u32, Result<TunnelStatus, NetError>>;

/// Give the host exactly the tunnels of the options. Appends the missing parts to `made`.
pub(crate) fn ensure(
    netlink: &Netlink,
    options: &Options,
    mtu: u32,
    made: &mut Vec<String>,
) -> Result<Tunnels, NetError> {
    let mut tunnels = Tunnels::new();
    for name in tunnel::links(&options.bridge) {
        let desired = options.overlay.as_ref().and_then(|overlay| {
            Some((overlay, overlay.transports.tunnels().find(|tunnel| tunnel.link(&options.bridge) == name)?))
        });
        match desired {
            Some((overlay, tunnel)) => {
                let status = ensure_one(netlink, options, tunnel, &overlay.neighbours, mtu, made);
                tunnels.insert(tunnel.generation, status);
            }
            None => remove(netlink, &name)?,
        }
    }
    Ok(tunnels)
}

/// Whether routes may lead into this link.
pub(crate) fn is_usable(link: &Link) -> bool {
    link.kind == Some(InfoKind::Wireguard) && link.is_up
}

/// Remove a tunnel's interface, and with it its key. A link of another kind was never ours.
pub(crate) fn remove(netlink: &Netlink, name: &str) -> Result<(), NetError> {
    match netlink.link(name)? {
        Some(link) if link.kind == Some(InfoKind::Wireguard) => netlink.remove_index(link.index),
        _ => Ok(()),
    }
}

fn ensure_one(
    netlink: &Netlink,
    options: &Options,
    tunnel: &Tunnel,
    neighbours: &[Neighbour],
    mtu: u32,
    made: &mut Vec<String>,
) -> Result<TunnelStatus, NetError> {
    let name = &tunnel.link(&options.bridge);
    let wireguard = Wireguard::open()?;
    if netlink.link(name)?.is_none_or(|link| link.kind != Some(InfoKind::Wireguard)) {
        netlink.add_wireguard(name, mtu)?;
        made.push(format!("the link {name}"));
    }
    let link = overlay::find(netlink, name)?;
    configure(netlink, options, &link, mtu, made)?;
    let mut device = wireguard.device(name)?;
    let port_taken = |error| match is(&error, &[Errno::EADDRINUSE]) {
        true => NetError::PortTaken { port: tunnel.port },
        false => error,
    };
    if device.private_key.as_ref() != Some(&tunnel.private_key) || device.port != tunnel.port {
        wireguard.set_identity(name, &tunnel.private_key, tunnel.port).map_err(port_taken)?;
        made.push(format!("the key and port of {name}"));
        device = wireguard.device(name)?;
    }
    bridge::raise(netlink, &link, made).map_err(port_taken)?;
    let now_s = os::clock::wall().unix_millis() / 1_000;
    wireguard.change_peers(name, &tunnel::plan(tunnel, neighbours, &device.peers, now_s))?;
    let is_connected = |key| device.peers.get(key).is_some_and(|peer| peer.is_connected(now_s));
    let connected = tunnel.peers.iter().filter(|(_, peer)| is_connected(&peer.public_key));
    Ok(TunnelStatus { public_key: device.public_key, connected: connected.map(|(subnet, _)| *subnet).into_set() })
}

/// The link gets the same address as the VXLAN link, so connections survive a change of the transport.
fn configure(
    netlink: &Netlink,
    options: &Options,
    link: &Link,
    mtu: u32,
    made: &mut Vec<String>,
) -> Result<(), NetError> {
    let name = &link.name;
    if link.alias != ALIAS {
        netlink.set_alias(link.index, name, ALIAS)?;
    }
    if link.mtu != mtu {
        netlink.set_mtu(link.index, name, mtu)?;
    }
    sysctl::disable_ipv6(name)?;
    sysctl::allow_asymmetric_routes(name)?;
    sysctl::set_forwarding(name, Forwarding::On)?;
    let address = endpoint(options.subnet);
    if !netlink.addresses()?.contains(&Address { index: link.index, address, prefix: 32 }) {
        netlink.add_address(link.index, address, 32)?;
        made.push(format!("the address of {name}"));
    }
    Ok(())
}
