//! Blocking wrappers around rtnetlink; the only module that uses it and its async runtime.
//!
//! A socket belongs to the network namespace of the thread that opened it, so a [`Netlink`] always operates on that
//! namespace, from any thread.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::rc::Rc;

use futures_util::TryStreamExt;
use futures_util::future::{try_join, try_join5};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::AddressAttribute;
use netlink_packet_route::link::{
    AfSpecInet6, AfSpecUnspec, BridgeStpState, In6AddrGenMode, InfoBridgePort, InfoData, InfoKind, InfoPortData,
    InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage, State,
};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use nix::errno::Errno;
use rtnetlink::{
    Handle, LinkBridge, LinkBridgePort, LinkGetRequest, LinkMessageBuilder, LinkUnspec, LinkVeth, LinkVxlan,
    LinkWireguard, NeighbourMessageBuilder, RouteMessageBuilder,
};
use stdx::IntoTree as _;
use tokio::runtime::{Builder, Runtime};

use crate::core::name::{JOB_LINK, Mac};
use crate::core::subnet::Subnet;
use crate::error::NetError;

/// The kernel gives every namespace's loopback the first index.
pub(crate) const LOOPBACK_INDEX: u32 = 1;

/// The state of an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) kind: Option<InfoKind>,
    pub(crate) controller: Option<u32>,
    pub(crate) mac: Vec<u8>,
    pub(crate) mtu: u32,
    pub(crate) alias: String,
    /// Whether packets pass: a link that was just raised loses them until the kernel has seen to it.
    pub(crate) is_live: bool,
    /// Whether the kernel has never reported a change of its carrier. Packets pass then too.
    pub(crate) is_state_unknown: bool,
    /// Whether it is administratively up.
    pub(crate) is_up: bool,
    /// Whether it is a bridge port that is isolated and learns nothing.
    pub(crate) is_sealed: bool,
    /// The UDP port of a VXLAN interface.
    pub(crate) overlay_port: Option<u16>,
}

/// The other host's end of the overlay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FarEnd {
    pub(crate) link: u32,
    pub(crate) address: Ipv4Addr,
    pub(crate) mac: Mac,
}

/// A route to addresses of another host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) link: u32,
    pub(crate) to: Subnet,
    /// Where packets for them are handed to.
    pub(crate) host: Ipv4Addr,
    /// Our address for packets that this host sends itself.
    pub(crate) own: Ipv4Addr,
    /// Of two routes to the same addresses the one with the smaller number is taken.
    pub(crate) metric: u32,
    /// The longest packet that gets there, if that is less than the interface takes; 0 if not.
    pub(crate) mtu: u32,
}

/// A route of any program, in any table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AnyRoute {
    pub(crate) to: Subnet,
    /// None for blackhole and unreachable routes. The first hop's interface for a multipath route.
    pub(crate) link: Option<u32>,
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) metric: u32,
    pub(crate) is_main: bool,
}

/// An address on an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) index: u32,
    pub(crate) address: Ipv4Addr,
    pub(crate) prefix: u8,
}

/// The parameters of a new veth pair.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wire<'a> {
    pub(crate) name: &'a str,
    pub(crate) mac: Mac,
    pub(crate) job_mac: Mac,
    pub(crate) bridge: u32,
    pub(crate) mtu: u32,
    pub(crate) netns: BorrowedFd<'a>,
}

/// The desired state of the host's end of a veth pair.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Port<'a> {
    pub(crate) index: u32,
    pub(crate) name: &'a str,
    pub(crate) alias: &'a str,
    pub(crate) bridge: u32,
    pub(crate) job: Ipv4Addr,
    pub(crate) job_mac: Mac,
}

/// The desired state of the job's end of a veth pair.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inside {
    pub(crate) address: Ipv4Addr,
    pub(crate) prefix: u8,
    pub(crate) gateway: Ipv4Addr,
    pub(crate) gateway_mac: Mac,
}

/// A netlink connection for the links, addresses and routes of one namespace.
///
/// The kernel processes a socket's requests in order, so a batch is sent as a whole and its replies are awaited
/// together. If one request fails, later ones may still have been applied.
pub(crate) struct Netlink {
    handle: Handle,
    runtime: Rc<Runtime>,
}

impl Netlink {
    /// Connect in this thread's current namespace.
    pub(crate) fn open() -> Result<Netlink, NetError> {
        let refused = |source| NetError::Netlink { action: "open", subject: "a route socket".into(), source };
        let runtime = Builder::new_current_thread().enable_io().build().map_err(refused)?;
        Netlink::connect(Rc::new(runtime))
    }

    /// Connect in this thread's current namespace, sharing this connection's runtime.
    pub(crate) fn beside(&self) -> Result<Netlink, NetError> {
        Netlink::connect(Rc::clone(&self.runtime))
    }

    fn connect(runtime: Rc<Runtime>) -> Result<Netlink, NetError> {
        let refused = |source| NetError::Netlink { action: "open", subject: "a route socket".into(), source };
        let handle = {
            let _entered = runtime.enter();
            let (connection, handle, _) = rtnetlink::new_connection().map_err(refused)?;
            runtime.spawn(connection);
            handle
        };
        Ok(Netlink { handle, runtime })
    }

    fn wait<T>(
        &self,
        action: &'static str,
        subject: impl Display,
        request: impl Future<Output = Result<T, rtnetlink::Error>>,
    ) -> Result<T, NetError> {
        self.runtime.block_on(named(action, subject, request))
    }

    /// Every interface.
    pub(crate) fn links(&self) -> Result<Vec<Link>, NetError> {
        let found: Vec<LinkMessage> = self.wait("list", "links", self.handle.link().dump().execute().try_collect())?;
        Ok(found.into_iter().map(link).collect())
    }

    /// The interface of that name.
    pub(crate) fn link(&self, name: &str) -> Result<Option<Link>, NetError> {
        self.one(name, self.handle.link().dump().match_name(name.to_owned()))
    }

    /// The interface with that index. Listing all is slow with many jobs: the kernel returns 13 KB for each.
    pub(crate) fn link_at(&self, index: u32) -> Result<Option<Link>, NetError> {
        self.one(index, self.handle.link().dump().match_ifindex(index))
    }

    fn one(&self, subject: impl Display, request: LinkGetRequest) -> Result<Option<Link>, NetError> {
        match self.wait("find link", subject, request.execute().try_collect::<Vec<LinkMessage>>()) {
            Ok(found) => Ok(found.into_iter().next().map(link)),
            Err(error) if is(&error, &[Errno::ENODEV]) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Every IPv4 address.
    pub(crate) fn addresses(&self) -> Result<Vec<Address>, NetError> {
        let request = self.handle.address().dump().match_family(AddressFamily::Inet);
        let found: Vec<_> = self.wait("list", "addresses", request.execute().try_collect())?;
        let known = found.into_iter().filter_map(|message| {
            let local = message.attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Local(IpAddr::V4(address)) => Some(*address),
                _ => None,
            })?;
            Some(Address { index: message.header.index, address: local, prefix: message.header.prefix_len })
        });
        Ok(known.collect())
    }

    fn route_table(&self) -> Result<Vec<RouteMessage>, NetError> {
        self.wait(
            "list",
            "routes",
            self.handle.route().dump().match_family(AddressFamily::Inet).execute().try_collect(),
        )
    }

    /// The IPv4 routes of all tables.
    pub(crate) fn routes(&self) -> Result<Vec<AnyRoute>, NetError> {
        let found = self.route_table()?;
        let read = |message: RouteMessage| {
            let prefix = message.header.destination_prefix_length;
            let mut route = AnyRoute {
                to: Subnet::of(Ipv4Addr::UNSPECIFIED, prefix)?,
                link: None,
                gateway: None,
                metric: 0,
                is_main: message.header.table == RouteHeader::RT_TABLE_MAIN,
            };
            for attribute in message.attributes {
                match attribute {
                    RouteAttribute::Destination(RouteAddress::Inet(address)) => route.to = Subnet::of(address, prefix)?,
                    RouteAttribute::Oif(index) => route.link = Some(index),
                    RouteAttribute::MultiPath(hops) => route.link = hops.first().map(|hop| hop.interface_index),
                    RouteAttribute::Gateway(RouteAddress::Inet(address)) => route.gateway = Some(address),
                    RouteAttribute::Priority(metric) => route.metric = metric,
                    _ => {}
                }
            }
            Some(route)
        };
        Ok(found.into_iter().filter_map(read).collect())
    }

    /// The interface of the preferred default route.
    pub(crate) fn default_route(&self) -> Result<Option<u32>, NetError> {
        let found = self.route_table()?;
        let default = found.iter().filter(|route| route.header.destination_prefix_length == 0).filter_map(|route| {
            let metric = route.attributes.iter().find_map(|attribute| match attribute {
                RouteAttribute::Priority(metric) => Some(*metric),
                _ => None,
            });
            let index = route.attributes.iter().find_map(|attribute| match attribute {
                RouteAttribute::Oif(index) => Some(*index),
                _ => None,
            })?;
            Some((metric.unwrap_or(0), index))
        });
        Ok(default.min().map(|(_, index)| index))
    }

    /// The first address of the interface of the preferred default route.
    pub(crate) fn uplink_address(&self) -> Result<Option<Ipv4Addr>, NetError> {
        let Some(uplink) = self.default_route()? else { return Ok(None) };
        Ok(self.addresses()?.into_iter().find(|address| address.index == uplink).map(|address| address.address))
    }

    /// A bridge that floods nothing by itself and forgets nothing.
    pub(crate) fn add_bridge(&self, name: &str, mac: Mac, mtu: u32) -> Result<(), NetError> {
        let message = LinkBridge::new(name)
            .up()
            .stp_state(BridgeStpState::Disabled)
            .mcast_snooping(false)
            .address(mac.to_vec())
            .mtu(mtu)
            .build();
        self.wait("add bridge", name, self.handle.link().add(message).execute())
    }

    /// Add a VXLAN interface with learning disabled.
    pub(crate) fn add_overlay(&self, name: &str, id: u32, port: u16, mac: Mac, mtu: u32) -> Result<(), NetError> {
        let message = LinkVxlan::new(name, id).port(port).learning(false).address(mac.to_vec()).mtu(mtu).build();
        self.wait("add overlay", name, self.handle.link().add(message).execute())
    }

    /// Add a WireGuard interface, without keys or peers.
    pub(crate) fn add_wireguard(&self, name: &str, mtu: u32) -> Result<(), NetError> {
        self.wait(
            "add WireGuard link",
            name,
            self.handle.link().add(LinkWireguard::new(name).mtu(mtu).build()).execute(),
        )
    }

    /// The routes to other hosts on which this one sends its own packets as one of `own`.
    pub(crate) fn routes_of(&self, own: &[Ipv4Addr]) -> Result<Vec<Route>, NetError> {
        let found = self.route_table()?;
        let known = found.into_iter().filter(|route| route.header.table == RouteHeader::RT_TABLE_MAIN);
        let read = |route: RouteMessage| {
            let (mut link, mut to, mut host, mut source) = (None, None, None, None);
            let (mut metric, mut mtu) = (0, 0);
            for attribute in route.attributes {
                match attribute {
                    RouteAttribute::Oif(index) => link = Some(index),
                    RouteAttribute::Destination(RouteAddress::Inet(address)) => to = Some(address),
                    RouteAttribute::Gateway(RouteAddress::Inet(address)) => host = Some(address),
                    RouteAttribute::Priority(number) => metric = number,
                    RouteAttribute::Metrics(metrics) => {
                        let found = metrics.into_iter().find_map(|one| match one {
                            RouteMetric::Mtu(bytes) => Some(bytes),
                            _ => None,
                        });
                        mtu = found.unwrap_or(0);
                    }
                    RouteAttribute::PrefSource(RouteAddress::Inet(address)) => source = Some(address),
                    _ => {}
                }
            }
            let to = Subnet::of(to?, route.header.destination_prefix_length)?;
            let own = source.filter(|source| own.contains(source))?;
            Some(Route { link: link?, to, host: host?, own, metric, mtu })
        };
        Ok(known.filter_map(read).collect())
    }

    /// Make the route, in place of any other of its metric to these addresses.
    pub(crate) fn add_route(&self, route: Route) -> Result<(), NetError> {
        let mut message = to(route).gateway(route.host).onlink().pref_source(route.own).build();
        if route.mtu > 0 {
            message.attributes.push(RouteAttribute::Metrics(vec![RouteMetric::Mtu(route.mtu)]));
        }
        self.wait("add route", route.to, self.handle.route().replace(message).execute())
    }

    /// Fine when it is gone.
    pub(crate) fn remove_route(&self, route: Route) -> Result<(), NetError> {
        match self.wait("remove route", route.to, self.handle.route().del(to(route).build()).execute()) {
            Err(error) if is(&error, &[Errno::ESRCH]) => Ok(()),
            result => result,
        }
    }

    /// Add the entries for another host's overlay endpoint. Idempotent.
    pub(crate) fn add_end(&self, end: FarEnd, host: Ipv4Addr) -> Result<(), NetError> {
        let entry = forwarding_entry(end.link, end.mac).destination(host.into()).flags(NeighbourFlags::Own);
        let entry = self.handle.neighbour().replace(entry.build());
        let neighbour = self.handle.neighbour().replace(arp_entry(end.link, end.address, end.mac));
        let batch = try_join(
            named("add forwarding entry to", host, entry.execute()),
            named("add neighbour", end.address, neighbour.execute()),
        );
        self.runtime.block_on(batch).map(drop)
    }

    fn neighbour_table(&self, family: AddressFamily) -> Result<Vec<NeighbourMessage>, NetError> {
        let request = self.handle.neighbour().dump().match_family(family);
        self.wait("list", "neighbours", request.execute().try_collect())
    }

    /// The permanent ARP entries of a link.
    pub(crate) fn neighbours(&self, link: u32) -> Result<BTreeMap<Ipv4Addr, Mac>, NetError> {
        let mut entries = self.neighbour_table(AddressFamily::Inet)?;
        entries.retain(|entry| entry.header.ifindex == link && entry.header.state == NeighbourState::Permanent);
        Ok(entries.iter().filter_map(neighbour).filter_map(|(mac, address)| Some((address?, mac))).into_map())
    }

    /// The forwarding entries of all bridges and VXLAN links, the latter with the host that they lead to.
    pub(crate) fn forwarding_entries(&self) -> Result<BTreeMap<Mac, Option<Ipv4Addr>>, NetError> {
        Ok(self.neighbour_table(AddressFamily::Bridge)?.iter().filter_map(neighbour).into_map())
    }

    /// Make a link a port of the bridge.
    pub(crate) fn set_controller(&self, link: &Link, bridge: u32) -> Result<(), NetError> {
        let message = LinkUnspec::new_with_ifindex(link.index).controller(bridge).build();
        self.wait("put on the bridge", &link.name, self.handle.link().change(message).execute())
    }

    /// The route that the kernel adds by itself with the bridge's address.
    pub(crate) fn add_subnet_route(&self, link: u32, subnet: Subnet) -> Result<(), NetError> {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(subnet.base(), subnet.prefix())
            .output_interface(link)
            .pref_source(subnet.gateway())
            .scope(RouteScope::Link)
            .protocol(RouteProtocol::Kernel);
        self.wait("add route", subnet, self.handle.route().replace(route.build()).execute())
    }

    /// Give packets to a loopback address another source address. Idempotent.
    pub(crate) fn set_local_source(&self, to: Ipv4Addr, source: Ipv4Addr) -> Result<(), NetError> {
        const LOOPBACK_INDEX: u32 = 1;
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(to, 32)
            .output_interface(LOOPBACK_INDEX)
            .pref_source(source)
            .kind(RouteType::Local)
            .scope(RouteScope::Host)
            .table_id(nix::libc::RT_TABLE_LOCAL.into());
        self.wait("add route", to, self.handle.route().replace(route.build()).execute())
    }

    /// Route one address to a link that has no address of its own.
    pub(crate) fn add_host_route(&self, link: u32, to: Ipv4Addr) -> Result<(), NetError> {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(to, 32)
            .output_interface(link)
            .scope(RouteScope::Link);
        self.wait("add route", to, self.handle.route().add(route.build()).execute())
    }

    /// Forget it; fine when there is none.
    pub(crate) fn remove_end(&self, end: FarEnd) -> Result<(), NetError> {
        self.remove_neighbour(end.link, end.address)?;
        let mut entry = NeighbourMessage::default();
        entry.header.family = AddressFamily::Bridge;
        entry.header.ifindex = end.link;
        entry.header.flags = NeighbourFlags::Own;
        entry.attributes.push(NeighbourAttribute::LinkLayerAddress(end.mac.to_vec()));
        match self.wait("remove forwarding entry of", end.address, self.handle.neighbour().del(entry).execute()) {
            Err(error) if is(&error, &[Errno::ENOENT]) => Ok(()),
            result => result,
        }
    }

    /// Create a veth pair, with the host's end on the bridge and the job's end in its namespace. Neither is up yet.
    pub(crate) fn add_wire(&self, wire: Wire<'_>) -> Result<(), NetError> {
        let peer = LinkMessageBuilder::<LinkUnspec>::new()
            .name(JOB_LINK)
            .address(wire.job_mac.to_vec())
            .mtu(wire.mtu)
            .setns_by_fd(wire.netns.as_raw_fd())
            .build();
        let message = LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth)
            .name(wire.name)
            .address(wire.mac.to_vec())
            .mtu(wire.mtu)
            .controller(wire.bridge)
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
            .build();
        self.wait("add veth", wire.name, self.handle.link().add(message).execute())
    }

    /// Isolate the bridge port, disable learning, bring it up, and add static forwarding and neighbour entries for the
    /// job. No ARP request is sent and no reply is trusted.
    pub(crate) fn set_port(&self, port: Port<'_>) -> Result<(), NetError> {
        let Port { index, name, alias, bridge, job, job_mac } = port;
        let flags = [
            InfoBridgePort::Isolated(true),
            InfoBridgePort::Learning(false),
            InfoBridgePort::Locked(true),
            InfoBridgePort::UnicastFlood(false),
            InfoBridgePort::MulticastFlood(false),
            InfoBridgePort::BroadcastFlood(false),
        ];
        let seal = flags.into_iter().fold(LinkBridgePort::new(index), |message, flag| message.append_info_data(flag));
        let raise = LinkUnspec::new_with_ifindex(index).alias(alias).up();
        // `NoArp` is a static entry; `Permanent` would make the address the bridge's own.
        let entry = forwarding_entry(index, job_mac).state(NeighbourState::NoArp).flags(NeighbourFlags::Controller);
        let entry = self.handle.neighbour().replace(entry.build());
        let neighbour = self.handle.neighbour().replace(arp_entry(bridge, job, job_mac));
        let batch = try_join5(
            named("seal bridge port", name, self.handle.link().change(seal.build()).execute()),
            self.without_link_local(index, name),
            named("raise", name, self.handle.link().change(raise.build()).execute()),
            named("add forwarding entry behind", name, entry.execute()),
            named("add neighbour", job, neighbour.execute()),
        );
        self.runtime.block_on(batch).map(drop)
    }

    /// In the job's namespace: bring up loopback and configure the job's end of the veth pair.
    pub(crate) fn set_inside(&self, inside: Inside) -> Result<(), NetError> {
        let Inside { address, prefix, gateway, gateway_mac } = inside;
        let raise = |index| self.handle.link().change(LinkUnspec::new_with_ifindex(index).up().build()).execute();
        let found = self.handle.link().dump().match_name(JOB_LINK.to_owned()).execute();
        let first = try_join(
            named("raise", "lo", raise(LOOPBACK_INDEX)),
            named("find link", JOB_LINK, found.try_collect::<Vec<LinkMessage>>()),
        );
        let ((), links) = self.runtime.block_on(first)?;
        let index = links.first().map_or(0, |link| link.header.index);

        // The gateway is a neighbour by decree, not by address: hence `onlink`.
        let route =
            RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(gateway).output_interface(index).onlink().build();
        let neighbour = self.handle.neighbour().replace(arp_entry(index, gateway, gateway_mac));
        let batch = try_join5(
            self.without_link_local(index, JOB_LINK),
            named("add address", address, self.handle.address().replace_ip(index, address.into(), prefix).execute()),
            named("raise", JOB_LINK, raise(index)),
            named("add neighbour", gateway, neighbour.execute()),
            named("add default route", gateway, self.handle.route().add(route).execute()),
        );
        self.runtime.block_on(batch).map(drop)
    }

    /// No address of its own making: jobs speak IPv4 only.
    async fn without_link_local(&self, index: u32, name: &str) -> Result<(), NetError> {
        let none = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
        let message =
            LinkUnspec::new_with_ifindex(index).append_attribute(LinkAttribute::AfSpecUnspec(vec![none])).build();
        match named("set address mode of", name, self.handle.link().change(message).execute()).await {
            // A kernel without IPv6 makes no such address.
            Err(error) if is(&error, &[Errno::EAFNOSUPPORT, Errno::EOPNOTSUPP]) => Ok(()),
            result => result,
        }
    }

    pub(crate) fn raise(&self, index: u32, name: &str) -> Result<(), NetError> {
        let message = LinkUnspec::new_with_ifindex(index).up().build();
        self.wait("raise", name, self.handle.link().change(message).execute())
    }

    pub(crate) fn lower(&self, index: u32, name: &str) -> Result<(), NetError> {
        let message = LinkUnspec::new_with_ifindex(index).down().build();
        self.wait("bring down", name, self.handle.link().change(message).execute())
    }

    pub(crate) fn set_mtu(&self, index: u32, name: &str, mtu: u32) -> Result<(), NetError> {
        let message = LinkUnspec::new_with_ifindex(index).mtu(mtu).build();
        self.wait("set MTU of", name, self.handle.link().change(message).execute())
    }

    pub(crate) fn set_alias(&self, index: u32, name: &str, alias: &str) -> Result<(), NetError> {
        let message = LinkUnspec::new_with_ifindex(index).alias(alias).build();
        self.wait("set alias of", name, self.handle.link().change(message).execute())
    }

    /// Correct the MAC address and MTU of an adopted bridge.
    pub(crate) fn set_mac_and_mtu(&self, index: u32, name: &str, mac: Mac, mtu: u32) -> Result<(), NetError> {
        let message = LinkUnspec::new_with_ifindex(index).address(mac.to_vec()).mtu(mtu).build();
        self.wait("set address and MTU of", name, self.handle.link().change(message).execute())
    }

    /// Remove the interface; fine when it is gone.
    pub(crate) fn remove(&self, name: &str) -> Result<(), NetError> {
        let message = LinkUnspec::new_with_name(name).build();
        match self.wait("remove link", name, self.handle.link().del(message).execute()) {
            Err(error) if is(&error, &[Errno::ENODEV]) => Ok(()),
            result => result,
        }
    }

    /// Remove the interface of that index; fine when it is gone.
    pub(crate) fn remove_index(&self, index: u32) -> Result<(), NetError> {
        match self.wait("remove link", index, self.handle.link().del_ifindex(index).execute()) {
            Err(error) if is(&error, &[Errno::ENODEV]) => Ok(()),
            result => result,
        }
    }

    /// Put the address on the interface; fine when it is there.
    pub(crate) fn add_address(&self, index: u32, address: Ipv4Addr, prefix: u8) -> Result<(), NetError> {
        let request = self.handle.address().replace_ip(index, address.into(), prefix);
        self.wait("add address", format_args!("{address}/{prefix}"), request.execute())
    }

    pub(crate) fn remove_neighbour(&self, index: u32, address: Ipv4Addr) -> Result<(), NetError> {
        let mut message = NeighbourMessage::default();
        message.header.family = AddressFamily::Inet;
        message.header.ifindex = index;
        message.attributes.push(NeighbourAttribute::Destination(NeighbourAddress::Inet(address)));
        match self.wait("remove neighbour", address, self.handle.neighbour().del(message).execute()) {
            Err(error) if is(&error, &[Errno::ENOENT, Errno::ENODEV, Errno::ENXIO]) => Ok(()),
            result => result,
        }
    }
}

fn to(route: Route) -> RouteMessageBuilder<Ipv4Addr> {
    let to = RouteMessageBuilder::<Ipv4Addr>::new_static().destination_prefix(route.to.base(), route.to.prefix());
    to.output_interface(route.link).priority(route.metric)
}

fn forwarding_entry(link: u32, mac: Mac) -> NeighbourMessageBuilder {
    NeighbourMessageBuilder::new().family(AddressFamily::Bridge).ifindex(link).link_layer_address(&mac)
}

fn arp_entry(link: u32, address: Ipv4Addr, mac: Mac) -> NeighbourMessage {
    NeighbourMessageBuilder::new().ifindex(link).destination(address.into()).link_layer_address(&mac).build()
}

/// Add the operation and its subject to a request's error.
async fn named<T>(
    action: &'static str,
    subject: impl Display,
    request: impl Future<Output = Result<T, rtnetlink::Error>>,
) -> Result<T, NetError> {
    request.await.map_err(|error| NetError::Netlink {
        action,
        subject: subject.to_string(),
        source: kernel_error(error),
    })
}

fn link(message: LinkMessage) -> Link {
    let mut link = Link {
        index: message.header.index,
        name: String::new(),
        kind: None,
        controller: None,
        mac: Vec::new(),
        mtu: 0,
        alias: String::new(),
        is_live: false,
        is_state_unknown: false,
        is_up: message.header.flags.contains(LinkFlags::Up),
        is_sealed: false,
        overlay_port: None,
    };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::IfAlias(alias) => link.alias = alias,
            LinkAttribute::Controller(index) => link.controller = Some(index),
            LinkAttribute::Address(mac) => link.mac = mac,
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::OperState(state) => {
                link.is_live = state == State::Up;
                link.is_state_unknown = state == State::Unknown;
            }
            LinkAttribute::LinkInfo(facts) => {
                for fact in facts {
                    match fact {
                        LinkInfo::Kind(kind) => link.kind = Some(kind),
                        LinkInfo::PortData(InfoPortData::BridgePort(flags)) => {
                            let sealed = [InfoBridgePort::Isolated(true), InfoBridgePort::Learning(false)];
                            link.is_sealed = sealed.iter().all(|flag| flags.contains(flag));
                        }
                        LinkInfo::Data(InfoData::Vxlan(data)) => {
                            link.overlay_port = data.into_iter().find_map(|datum| match datum {
                                InfoVxlan::Port(port) => Some(port),
                                _ => None,
                            });
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    link
}

fn neighbour(entry: &NeighbourMessage) -> Option<(Mac, Option<Ipv4Addr>)> {
    let mut mac = None;
    let mut address = None;
    for attribute in &entry.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = Mac::try_from(bytes.as_slice()).ok(),
            NeighbourAttribute::Destination(NeighbourAddress::Inet(found)) => address = Some(*found),
            _ => {}
        }
    }
    Some((mac?, address))
}

fn kernel_error(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(answer) => answer.to_io(),
        other => io::Error::other(other),
    }
}

/// Whether the kernel answered with one of these.
pub(crate) fn is(error: &NetError, errnos: &[Errno]) -> bool {
    let NetError::Netlink { source, .. } = error else { return false };
    source.raw_os_error().is_some_and(|code| errnos.contains(&Errno::from_raw(code)))
}
