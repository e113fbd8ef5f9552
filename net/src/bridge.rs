//! The bridge and its uplink.

use std::net::Ipv4Addr;

use netlink_packet_route::link::InfoKind;

use crate::core::name::{End, Mac, mac};
use crate::core::subnet::Subnet;
use crate::core::{overlay, tunnel};
use crate::error::NetError;
use crate::limits::{MTU_DEFAULT, OVERLAY_BYTES, TUNNEL_BYTES};
use crate::netlink::{Address, Link, Netlink};
use crate::options::Options;
use crate::sysctl;

/// The interface towards the internet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Uplink {
    pub(crate) name: String,
    pub(crate) mtu: u32,
}

/// The uplink that was asked for, else the one of the default route, if there is one.
pub(crate) fn find_uplink(netlink: &Netlink, options: &Options) -> Result<Option<Uplink>, NetError> {
    if let Some(name) = &options.uplink {
        let link = netlink
            .link(name)?
            .ok_or_else(|| NetError::Option { option: "uplink", why: format!("there is no interface {name}") })?;
        return Ok(Some(Uplink { name: link.name, mtu: link.mtu }));
    }
    let Some(index) = netlink.default_route()? else { return Ok(None) };
    Ok(netlink.link_at(index)?.map(|link| Uplink { name: link.name, mtu: link.mtu }))
}

/// The MTU of jobs: small enough to avoid fragmentation on the way to other hosts, if there are any.
///
/// `current` is the bridge's. It is not raised when encryption is switched off: running jobs keep the lower MTU, and a bridge
/// drops frames that are too large for a port without telling the sender.
pub(crate) fn mtu(options: &Options, uplink: Option<&Uplink>, current: Option<u32>) -> u32 {
    let whole = uplink.map_or(MTU_DEFAULT, |uplink| uplink.mtu);
    match &options.overlay {
        Some(overlay) if overlay.transports.has_tunnel() || current == Some(whole - TUNNEL_BYTES) => {
            whole - TUNNEL_BYTES
        }
        Some(_) => whole - OVERLAY_BYTES,
        None => whole,
    }
}

/// Create, adopt or repair the bridge with its address and route. Returns its index, and appends the missing parts to `made`.
pub(crate) fn ensure(netlink: &Netlink, options: &Options, mtu: u32, made: &mut Vec<String>) -> Result<u32, NetError> {
    let name = &options.bridge;
    let gateway = options.gateway();
    let address = mac(End::Bridge, gateway);
    let link = match netlink.link(name)? {
        Some(link) if link.kind != Some(InfoKind::Bridge) => return Err(NetError::NotABridge { name: name.clone() }),
        Some(link) => link,
        None => {
            netlink.add_bridge(name, address, mtu)?;
            made.push(format!("the link {name}"));
            netlink.link(name)?.ok_or_else(|| NetError::NotABridge { name: name.clone() })?
        }
    };
    sysctl::refuse_shortcuts(name)?;
    configure(netlink, &link, address, mtu, (gateway, options.subnet.prefix()), made)?;
    raise(netlink, &link, made)?;
    if !netlink
        .routes()?
        .iter()
        .any(|route| route.is_main && route.to == options.subnet && route.link == Some(link.index))
    {
        netlink.add_subnet_route(link.index, options.subnet)?;
        made.push(format!("the route to {}", options.subnet));
    }
    Ok(link.index)
}

/// Give the bridge or the VXLAN link its addresses and MTU. Changes only the settings that differ.
pub(crate) fn configure(
    netlink: &Netlink,
    link: &Link,
    mac: Mac,
    mtu: u32,
    (address, prefix): (Ipv4Addr, u8),
    made: &mut Vec<String>,
) -> Result<(), NetError> {
    let name = &link.name;
    // The MTU follows the uplink and the bridge's ports, so a difference is no sign of another program.
    if link.mac != mac || link.mtu != mtu {
        netlink.set_mac_and_mtu(link.index, name, mac, mtu)?;
        made.extend((link.mac != mac).then(|| format!("the hardware address of {name}")));
    }
    sysctl::disable_ipv6(name)?;
    if !netlink.addresses()?.contains(&Address { index: link.index, address, prefix }) {
        netlink.add_address(link.index, address, prefix)?;
        made.push(format!("the address of {name}"));
    }
    Ok(())
}

/// Bring a link up, unless it is.
pub(crate) fn raise(netlink: &Netlink, link: &Link, made: &mut Vec<String>) -> Result<(), NetError> {
    if !link.is_up {
        netlink.raise(link.index, &link.name)?;
        made.push(format!("the up state of {}", link.name));
    }
    Ok(())
}

/// Refuse a subnet that another interface has an address in.
pub(crate) fn refuse_overlap(netlink: &Netlink, options: &Options) -> Result<(), NetError> {
    let subnet = options.subnet;
    let names = [[options.bridge.clone(), overlay::link(&options.bridge)], tunnel::links(&options.bridge)].concat();
    let own = names.iter().map(|name| netlink.link(name)).collect::<Result<Vec<_>, _>>()?;
    let is_own = |index| own.iter().flatten().any(|link| link.index == index);
    for found in netlink.addresses()?.into_iter().filter(|found| !is_own(found.index)) {
        let Some(other) = Subnet::of(found.address, found.prefix) else { continue };
        if subnet.overlaps(other) {
            let links = netlink.links()?;
            let link = links.into_iter().find(|link| link.index == found.index);
            return Err(NetError::Overlap { subnet, other, link: link.map_or_else(String::new, |link| link.name) });
        }
    }
    Ok(())
}
