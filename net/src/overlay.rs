//! Routing to the jobs of other hosts: one VXLAN interface, and a route, a neighbour entry and a forwarding entry per host.
//!
//! Learning is disabled, so only listed hosts are reachable. Entries that are not in the list, such as those of an
//! earlier run, are removed.
//!
//! Packets for a host on the uplink's segment need no encapsulation if the network and that host let them pass, which
//! clouds and firewalls often do not. Each such host is therefore probed at its gateway address over a direct route,
//! and job traffic uses that route only if the host responds.
//!
//! With encryption, the routes lead into a WireGuard interface instead (`tunnel`). The VXLAN interface is then down, which
//! closes its port, and only keeps the host's overlay address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use stdx::IntoTree as _;

use crate::bridge::{self, Uplink};
use crate::core::firewall::single;
use crate::core::name::{End, mac};
use crate::core::overlay::{self, Neighbour, endpoint, link};
use crate::core::subnet::Subnet;
use crate::error::NetError;
use crate::netlink::{FarEnd, Link, Netlink, Route};
use crate::options::Options;
use crate::{sysctl, tunnel};

/// The number of our network among those that may share the port. It is the same in every cluster, since each has its port.
pub(crate) const NETWORK: u32 = 1;

/// The direct routes and path MTUs to other hosts.
#[derive(Debug, Default)]
pub(crate) struct HostPaths {
    /// The plain routes that there may be, and those on which packets were seen to arrive.
    pub(crate) near: Vec<Route>,
    pub(crate) straight: BTreeSet<Route>,
    /// The longest packet that gets there, by the host's end of the overlay, where that is less than the interface takes.
    pub(crate) narrow: BTreeMap<Ipv4Addr, u32>,
}

/// A plain route comes before the one through the overlay.
const PLAIN_METRIC: u32 = 10;
const OVERLAY_METRIC: u32 = 20;

/// Behind a tunnel's route, the one through VXLAN serves probes that name its interface.
const STANDBY_METRIC: u32 = 30;

/// Create, adopt or repair the interface, if an overlay is configured. Returns its index, and appends the missing parts
/// to `made`.
pub(crate) fn ensure(
    netlink: &Netlink,
    options: &Options,
    mtu: u32,
    made: &mut Vec<String>,
) -> Result<Option<u32>, NetError> {
    let name = link(&options.bridge);
    let Some(overlay) = &options.overlay else { return netlink.remove(&name).map(|()| None) };
    let own = endpoint(options.subnet);
    let address = mac(End::Overlay, own);
    if netlink.link(&name)?.is_none_or(|link| link.overlay_port != Some(overlay.port)) {
        netlink.remove(&name)?;
        netlink.add_overlay(&name, NETWORK, overlay.port, address, mtu)?;
        made.push(format!("the link {name}"));
    }
    let link = find(netlink, &name)?;
    bridge::configure(netlink, &link, address, mtu, (own, 32), made)?;
    if overlay.transports.has_tunnel() {
        sysctl::allow_asymmetric_routes(&name)?;
    }
    if overlay.transports.accepts_plain {
        bridge::raise(netlink, &link, made)?;
    } else if link.is_up {
        netlink.lower(link.index, &name)?;
    }
    Ok(Some(link.index))
}

/// The plain routes to jobs of hosts on the uplink's segment, as far as this host would take packets that come so itself.
pub(crate) fn near(netlink: &Netlink, options: &Options, uplink: Option<&Uplink>) -> Result<Vec<Route>, NetError> {
    let (Some(overlay), Some(uplink)) = (&options.overlay, uplink) else { return Ok(Vec::new()) };
    // For a while the two hosts may have chosen differently: packets then come by one way, and answers go by the other.
    if sysctl::is_strict(&uplink.name) || !overlay.transports.accepts_plain {
        return Ok(Vec::new());
    }
    let link = find(netlink, &uplink.name)?.index;
    let addresses = netlink.addresses()?.into_iter().filter(|address| address.index == link);
    let networks: Vec<Subnet> = addresses.filter_map(|address| Subnet::of(address.address, address.prefix)).collect();
    let own = endpoint(options.subnet);
    let route = |neighbour: &Neighbour| {
        Some(Route { link, to: neighbour.subnet, host: neighbour.address()?, own, metric: PLAIN_METRIC, mtu: 0 })
    };
    Ok(overlay::near(&networks, &overlay.neighbours).filter_map(route).collect())
}

/// The path MTUs that an earlier run set.
pub(crate) fn narrowed(netlink: &Netlink, options: &Options) -> Result<BTreeMap<Ipv4Addr, u32>, NetError> {
    let routes = netlink.routes_of(&[endpoint(options.subnet)])?;
    Ok(routes.into_iter().filter(|route| route.mtu > 0).map(|route| (endpoint(route.to), route.mtu)).into_map())
}

/// The route for probing whether a host on the same segment accepts unencapsulated packets.
fn question(route: Route, options: &Options) -> Route {
    Route { to: single(route.to.gateway()), own: options.gateway(), ..route }
}

/// Reconcile the routes with the hosts in the options. Returns descriptions of the entries that were missing.
pub(crate) fn lead(netlink: &Netlink, options: &Options, ways: &HostPaths) -> Result<Vec<String>, NetError> {
    let mut made = Vec::new();
    let Some(overlay) = &options.overlay else { return Ok(made) };
    let link = find(netlink, &link(&options.bridge))?.index;
    // The index of the interface to send through; none if that is a tunnel which could not be set up.
    let active = match options.active_tunnel() {
        Some(active) => netlink.link(&active.link(&options.bridge))?.filter(tunnel::is_usable).map(|link| link.index),
        None => Some(link),
    };
    let arp = netlink.neighbours(link)?;
    let entries = netlink.forwarding_entries()?;
    let own = endpoint(options.subnet);
    let far_end = |subnet| {
        let address = endpoint(subnet);
        FarEnd { link, address, mac: mac(End::Overlay, address) }
    };
    let mut wanted = BTreeMap::new();
    let mut want = |route: Route| {
        let _ = wanted.insert((route.to, route.metric), route);
    };
    let mtu = |subnet| ways.narrow.get(&endpoint(subnet)).copied().unwrap_or(0);
    for neighbour in &overlay.neighbours {
        let Some(host) = neighbour.address() else { continue };
        let far = far_end(neighbour.subnet);
        let to = neighbour.subnet;
        let route = Route { link, to, host: endpoint(to), own, metric: OVERLAY_METRIC, mtu: mtu(to) };
        if overlay.transports.accepts_plain {
            if arp.get(&far.address) != Some(&far.mac) || entries.get(&far.mac) != Some(&Some(host)) {
                netlink.add_end(far, host)?;
                made.push(format!("the VXLAN entries for {host}"));
            }
            if active != Some(link) {
                want(Route { metric: STANDBY_METRIC, ..route });
            }
        }
        // It stays where there is a plain one, too: that goes whenever its interface does.
        active.into_iter().for_each(|link| want(Route { link, ..route }));
    }
    let is_there = |end: &Ipv4Addr| overlay.neighbours.iter().any(|neighbour| endpoint(neighbour.subnet) == *end);
    for end in ways.narrow.keys().copied().filter(is_there) {
        // A path MTU probe must not be limited by an earlier result.
        let to = single(end);
        active.into_iter().for_each(|link| want(Route { link, to, host: end, own, metric: OVERLAY_METRIC, mtu: 0 }));
    }
    for route in ways.near.iter().filter(|_| active == Some(link)) {
        want(question(*route, options));
        if ways.straight.contains(route) {
            want(*route);
        }
    }
    let known = netlink.routes_of(&[own, options.gateway()])?;
    // One that changes is replaced: there is no moment without it.
    for route in wanted.values().filter(|route| !known.contains(route)) {
        netlink.add_route(*route)?;
        made.push(format!("the route to {}", route.to));
    }
    for route in known.into_iter().filter(|route| !wanted.contains_key(&(route.to, route.metric))) {
        netlink.remove_route(route)?;
        if route.link == link && !overlay.neighbours.iter().any(|neighbour| neighbour.subnet.contains(route.to.base()))
        {
            netlink.remove_end(far_end(route.to))?;
        }
    }
    Ok(made)
}

pub(crate) fn find(netlink: &Netlink, name: &str) -> Result<Link, NetError> {
    let gone = || NetError::Netlink {
        action: "find link",
        subject: name.to_owned(),
        source: nix::errno::Errno::ENODEV.into(),
    };
    netlink.link(name)?.ok_or_else(gone)
}
