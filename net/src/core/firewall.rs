//! The packet filter as values: the desired ruleset and the transaction that installs it.
//!
//! `Display` writes `nft` syntax, so that tests show the rules and can be compared with `nft list table`.

use core::fmt;
use core::net::{Ipv4Addr, SocketAddrV4};
use std::collections::BTreeSet;

use super::overlay::{Neighbour, endpoint};
use super::subnet::Subnet;

mod access;
mod encrypted;
mod marks;

pub use access::{Access, Grants, JobAccess};
pub use marks::{MARK_MASK, MARK_PRIORITY, Mark};

/// The inputs from which the rules are generated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The table, family inet.
    pub table: String,
    /// The bridge of the jobs.
    pub bridge: String,
    /// The job subnet.
    pub subnet: Subnet,
    /// The resolver's port on the gateway.
    pub dns_port: u16,
    /// TCP ports of the host that jobs may reach, and of every other host.
    pub host_ports: Vec<u16>,
    /// The overlay to other hosts, if any.
    pub overlay: Option<Overlay>,
    /// Host ports forwarded to jobs. If several entries name one port, the first wins.
    pub published: Vec<Published>,
    /// The host's other interfaces.
    pub interfaces: Interfaces,
    /// The operator's policy.
    pub access: JobAccess,
}

/// Interfaces of the host that need rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interfaces {
    /// Interfaces on which forwarding is enabled only for this network. They forward to jobs and nowhere else.
    pub guarded: Vec<String>,
    /// The bridges of other Slipway networks on this machine.
    pub siblings: Vec<String>,
    /// Docker's bridges.
    pub docker: Vec<String>,
}

/// A packet's path through the host, after routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// To the host.
    Input,
    /// Through the host.
    Forward,
    /// From the host.
    Output,
}

/// A TCP port of the host that is forwarded to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    /// The port.
    pub port: u16,
    /// The job's address and port.
    pub to: SocketAddrV4,
}

/// The overlay settings that the rules depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlay {
    /// Its interface.
    pub link: String,
    /// The UDP port of VXLAN traffic between hosts.
    pub port: u16,
    /// The other hosts.
    pub neighbours: Vec<Neighbour>,
    /// Hosts whose job traffic may arrive without encapsulation.
    pub near: Near,
    /// The WireGuard interfaces that may exist.
    pub tunnels: Vec<String>,
    /// Whether job traffic may cross between hosts without encryption.
    pub accepts_plain: bool,
    /// A TCP port that other hosts may connect to at this host's overlay address.
    pub host_port: Option<u16>,
}

/// Hosts on the same segment as one of our interfaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Near {
    /// The interface.
    pub link: String,
    /// Their job subnets.
    pub subnets: Vec<Subnet>,
}

impl Overlay {
    /// The interfaces that lead to other hosts.
    fn links(&self) -> impl Iterator<Item = &String> {
        [&self.link].into_iter().chain(&self.tunnels)
    }

    fn near(&self) -> impl Iterator<Item = (&String, Subnet)> {
        self.near.subnets.iter().map(|subnet| (&self.near.link, *subnet))
    }
}

/// A job that may open connections to a service of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// The job's address.
    pub from: Ipv4Addr,
    /// The service's address and port, which may be [`ANY_PORT`].
    pub to: SocketAddrV4,
}

/// The port of a link that allows every protocol and port of a job.
pub const ANY_PORT: u16 = 0;

/// The name of the nftables set of the links with [`ANY_PORT`].
pub const PEERS: &str = "peers";

/// The name of the nftables set of the other links.
pub const LINKS: &str = "links";

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Create the table; succeeds if it exists.
    AddTable,
    /// Remove the table and all in it.
    DeleteTable,
    /// Create the set of links.
    AddLinkSet,
    /// Add links to the set; existing ones are allowed.
    AddLinks(Vec<Link>),
    /// Remove links from the set; they must exist.
    RemoveLinks(Vec<Link>),
    /// Create the set of peers.
    AddPeerSet,
    /// Add links with [`ANY_PORT`]; existing ones are allowed.
    AddPeers(Vec<Link>),
    /// Remove links with [`ANY_PORT`]; they must exist.
    RemovePeers(Vec<Link>),
    /// Create a chain.
    AddChain(Chain),
    /// Append a rule.
    AddRule(Rule),
}

/// A list of rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    /// Its name.
    pub name: &'static str,
    /// The netfilter hook; `None` for a chain that is only jumped to.
    pub hook: Option<Hook>,
}

/// The netfilter hook and type of a base chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// Filters incoming packets before routing.
    Prerouting,
    /// Filters packets addressed to the host.
    Input,
    /// Filters forwarded packets.
    Forward,
    /// Filters the host's own packets.
    Output,
    /// Source NAT of outgoing packets.
    SourceNat,
    /// Destination NAT of incoming packets.
    DestinationNat,
    /// Destination NAT of the host's own packets.
    OwnDestinationNat,
    /// Before the filters of that path, at [`MARK_PRIORITY`].
    Mark(Path),
}

/// A rule: conditions that must all match, and a verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The rule's chain.
    pub chain: &'static str,
    /// The conditions.
    pub when: Vec<Match>,
    /// The verdict.
    pub then: Verdict,
}

/// One property of a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Match {
    /// The input interface is this one.
    From(String),
    /// The input interface is not this one.
    NotFrom(String),
    /// The output interface is this one.
    To(String),
    /// The output interface is not this one.
    NotTo(String),
    /// The connection state is established or related.
    Established,
    /// The packet travels in the reply direction of its connection.
    Reply,
    /// It is not IPv4.
    NotIpv4,
    /// Its source is in the subnet.
    Source(Subnet),
    /// Its source is outside the subnet.
    NotSource(Subnet),
    /// Its destination is in the subnet.
    Destination(Subnet),
    /// Its destination is outside the subnet.
    NotDestination(Subnet),
    /// It is for this TCP port.
    Tcp(u16),
    /// It is for this UDP port.
    Udp(u16),
    /// The protocol is ICMP.
    Icmp,
    /// It goes by TCP from a job to a service that it is linked to.
    Linked,
    /// It goes from a job to another whose ports are all open to it.
    Peer,
    /// The low byte of its source port is below this number.
    SourcePortBelow(u8),
    /// Its destination is an address of this host.
    ForHost,
    /// Its destination was translated.
    Translated,
    /// It is the ICMP error which reports that this UDP port is closed.
    UdpRefusal(u16),
    /// It is the reset which reports that this TCP port is closed. The reset of an open connection has a sequence number.
    TcpRefusal(u16),
}

/// The action for a matching packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Accept the packet.
    Accept,
    /// Drop it silently.
    Drop,
    /// Reject it with ICMP "administratively prohibited".
    Reject,
    /// Jump to a chain, and continue here if that gives no verdict.
    Jump(&'static str),
    /// Rewrite the source to the output interface's address.
    Masquerade,
    /// Rewrite the destination (DNAT).
    SendTo(SocketAddrV4),
    /// Rewrite the destination address, and keep the port.
    SendToAddress(Ipv4Addr),
    /// It is marked, and the next rule applies.
    Mark(Mark),
}

/// One transaction that replaces the table's contents with the full ruleset.
#[must_use]
pub fn replace(policy: &Policy, links: &BTreeSet<Link>) -> Vec<Op> {
    // Adding before deleting makes the delete valid whether or not the table was there.
    let mut ops = vec![Op::AddTable, Op::DeleteTable, Op::AddTable, Op::AddLinkSet, Op::AddPeerSet];
    ops.extend(add_links(links.iter().copied()));
    ops.extend(silence_resolver(&policy.bridge, policy.dns_port));
    ops.extend(chains(policy).map(Op::AddChain));
    ops.extend(rules(policy).into_iter().chain(marks::rules(policy)).map(Op::AddRule));
    ops.extend(encrypted::only(policy));
    ops
}

/// The chain of [`silence_resolver`].
pub const RESOLVER_CHAIN: &str = "resolver-closed";

/// Operations that keep the kernel from refusing DNS queries of jobs while no daemon listens. A refusal makes a lookup fail
/// at once, whereas a query without a response is sent again.
#[must_use]
pub fn silence_resolver(bridge: &str, dns_port: u16) -> [Op; 3] {
    let hide = |refusal| {
        let when = vec![Match::To(bridge.to_owned()), refusal];
        Op::AddRule(Rule { chain: RESOLVER_CHAIN, when, then: Verdict::Drop })
    };
    let chain = Chain { name: RESOLVER_CHAIN, hook: Some(Hook::Output) };
    [Op::AddChain(chain), hide(Match::UdpRefusal(dns_port)), hide(Match::TcpRefusal(dns_port))]
}

/// So many links fit into one message.
const LINKS_PER_OP: usize = 1_000;

fn parts(links: impl Iterator<Item = Link>, of_ports: fn(Vec<Link>) -> Op, of_peers: fn(Vec<Link>) -> Op) -> Vec<Op> {
    let (peers, ports): (Vec<Link>, Vec<Link>) = links.partition(|link| link.to.port() == ANY_PORT);
    let ports = ports.chunks(LINKS_PER_OP).map(<[Link]>::to_vec).map(of_ports);
    ports.chain(peers.chunks(LINKS_PER_OP).map(<[Link]>::to_vec).map(of_peers)).collect()
}

/// Operations that add these links.
#[must_use]
pub fn add_links(links: impl Iterator<Item = Link>) -> Vec<Op> {
    parts(links, Op::AddLinks, Op::AddPeers)
}

/// Operations that remove these links.
#[must_use]
pub fn remove_links(links: impl Iterator<Item = Link>) -> Vec<Op> {
    parts(links, Op::RemoveLinks, Op::RemovePeers)
}

/// Operations that remove the table.
#[must_use]
pub fn remove() -> Vec<Op> {
    vec![Op::AddTable, Op::DeleteTable]
}

fn chains(policy: &Policy) -> impl Iterator<Item = Chain> {
    let base = |name, hook| Chain { name, hook: Some(hook) };
    let inner = |name| Chain { name, hook: None };
    // Chains that are jumped to must exist before the jump.
    let between_hosts = ["hosts", "host-to-host", "host-to-job", "job-to-hosts", "mark-from-hosts", "mark-to-hosts"];
    let between_hosts = between_hosts.into_iter().filter(|_| policy.overlay.is_some()).map(inner);
    let transit = (!policy.interfaces.guarded.is_empty()).then(|| inner("transit"));
    let always = [
        inner("job-to-job"),
        inner("job-to-host"),
        inner("job-out"),
        inner("job-in"),
        base("prerouting", Hook::Prerouting),
        base("input", Hook::Input),
        base("forward", Hook::Forward),
        base("postrouting", Hook::SourceNat),
        base("published", Hook::DestinationNat),
        base("published-here", Hook::OwnDestinationNat),
    ];
    between_hosts.chain(transit).chain(always).chain(marks::chains())
}

fn rules(policy: &Policy) -> Vec<Rule> {
    let Policy { bridge, subnet, .. } = policy;
    let from = || Match::From(bridge.clone());
    let to = || Match::To(bridge.clone());
    let gateway = single(subnet.gateway());
    let rule = |chain, when, then| Rule { chain, when, then };

    let mut rules = policy.overlay.as_ref().map_or_else(Vec::new, |overlay| from_hosts(policy, overlay));
    rules.extend([
        // Reject before routing: a packet routed back out of the bridge causes an ICMP redirect, which would use up the
        // rate limit for the rejection.
        rule(
            "prerouting",
            vec![from(), Match::Destination(*subnet), Match::NotDestination(gateway)],
            Verdict::Jump("job-to-job"),
        ),
        rule("job-to-job", vec![Match::Established], Verdict::Accept),
        rule("job-to-job", vec![Match::Linked], Verdict::Accept),
        rule("job-to-job", vec![Match::Peer], Verdict::Accept),
        rule("job-to-job", vec![], Verdict::Reject),
        rule("input", vec![from()], Verdict::Jump("job-to-host")),
        // The gateway's address is for jobs and for the host itself, not for the host's neighbours.
        rule(
            "input",
            vec![Match::NotFrom(bridge.clone()), Match::NotFrom("lo".into()), Match::Destination(gateway)],
            Verdict::Drop,
        ),
        // Replies to the router and to health checks. A connection that a job opened while the table was flushed ends here.
        rule("job-to-host", vec![Match::Established, Match::Reply], Verdict::Accept),
        rule("job-to-host", vec![Match::NotIpv4], Verdict::Drop),
        rule("job-to-host", vec![Match::NotSource(*subnet)], Verdict::Drop),
        rule("job-to-host", vec![Match::Destination(gateway), Match::Udp(policy.dns_port)], Verdict::Accept),
        rule("job-to-host", vec![Match::Destination(gateway), Match::Tcp(policy.dns_port)], Verdict::Accept),
    ]);
    rules.extend(policy.host_ports.iter().map(|port| rule("job-to-host", vec![Match::Tcp(*port)], Verdict::Accept)));
    rules.extend(access::host_ports(policy, "job-to-host"));
    rules.extend([
        rule("job-to-host", vec![], Verdict::Reject),
        rule("forward", vec![from()], Verdict::Jump("job-out")),
        rule("forward", vec![to()], Verdict::Jump("job-in")),
        rule("job-out", vec![Match::Established], Verdict::Accept),
        rule("job-out", vec![Match::NotIpv4], Verdict::Drop),
        rule("job-out", vec![Match::NotSource(*subnet)], Verdict::Drop),
        rule("job-out", vec![Match::Linked], Verdict::Accept),
        rule("job-out", vec![Match::Peer], Verdict::Accept),
        rule("job-out", vec![to()], Verdict::Reject),
    ]);
    rules.extend(access::cloud_services());
    let mut leaves = vec![Match::Source(*subnet), Match::NotTo(bridge.clone())];
    if let Some(overlay) = &policy.overlay {
        rules.extend(between_hosts(policy, overlay));
        leaves.extend(overlay.links().cloned().map(Match::NotTo));
    }
    rules.extend(access::outbound(&policy.access));
    rules.extend(transit(&policy.interfaces));
    rules.extend([
        rule("job-out", vec![], Verdict::Accept),
        rule("job-in", vec![Match::Established], Verdict::Accept),
        rule("job-in", vec![Match::Translated], Verdict::Accept),
        rule("job-in", vec![], Verdict::Drop),
        rule("postrouting", leaves, Verdict::Masquerade),
    ]);
    for Published { port, to } in &policy.published {
        // Jobs have no other way to one another than their links.
        let outside = vec![Match::NotFrom(bridge.clone()), Match::ForHost, Match::Tcp(*port)];
        rules.push(rule("published", outside, Verdict::SendTo(*to)));
        // A job could not answer to 127.0.0.1.
        let own = vec![Match::ForHost, Match::NotDestination(loopback()), Match::Tcp(*port)];
        rules.push(rule("published-here", own, Verdict::SendTo(*to)));
    }
    rules
}

/// Switching forwarding on must not make the host a router. Packets for our bridge have had their verdict before these rules.
fn transit(interfaces: &Interfaces) -> Vec<Rule> {
    if interfaces.guarded.is_empty() {
        return Vec::new();
    }
    let rule = |chain, when, then| Rule { chain, when, then };
    // With br_netfilter, frames that a bridge only switches pass this hook too, with the bridge as both interfaces.
    let routed = |link: &String| vec![Match::From(link.clone()), Match::NotTo(link.clone())];
    let guards = interfaces.guarded.iter().map(|link| rule("forward", routed(link), Verdict::Jump("transit")));
    let siblings =
        interfaces.siblings.iter().map(|link| rule("transit", vec![Match::To(link.clone())], Verdict::Accept));
    let rest = [rule("transit", vec![Match::NotIpv4], Verdict::Accept), rule("transit", vec![], Verdict::Drop)];
    guards.chain(siblings).chain(rest).collect()
}

/// Accept other hosts' reachability checks over the job network: ping and, without encapsulation, the resolver's port.
/// Routers also reach the git receiver this way. These rules come first, because nothing else may reach the gateway.
fn from_hosts(policy: &Policy, overlay: &Overlay) -> Vec<Rule> {
    let rule = |chain, when, then| Rule { chain, when, then };
    let resolver = vec![Match::Destination(single(policy.subnet.gateway())), Match::Tcp(policy.dns_port)];
    let mut rules = vec![
        rule("host-to-host", vec![Match::Established], Verdict::Accept),
        rule("host-to-host", vec![Match::Icmp], Verdict::Accept),
        rule("host-to-host", resolver, Verdict::Accept),
    ];
    if let Some(port) = overlay.host_port {
        let own = Match::Destination(single(endpoint(policy.subnet)));
        rules.push(rule("host-to-host", vec![own, Match::Tcp(port)], Verdict::Accept));
    }
    rules.push(rule("host-to-host", vec![], Verdict::Drop));
    rules.extend(
        overlay.links().map(|link| rule("input", vec![Match::From(link.clone())], Verdict::Jump("host-to-host"))),
    );
    for (link, subnet) in overlay.near() {
        let from = || vec![Match::From(link.clone()), Match::Source(subnet)];
        rules.push(rule("input", from(), Verdict::Jump("host-to-host")));
        rules.push(rule("job-in", from(), Verdict::Jump("host-to-job")));
        rules.push(rule(
            "postrouting",
            vec![Match::Source(policy.subnet), Match::Destination(subnet)],
            Verdict::Accept,
        ));
    }
    rules
}

/// Only hosts may reach other hosts' jobs. A job's traffic must not pass as its host's, whether by the host's overlay
/// address or by masquerading.
fn between_hosts(policy: &Policy, overlay: &Overlay) -> Vec<Rule> {
    let rule = |chain, when, then| Rule { chain, when, then };
    let own = single(endpoint(policy.subnet));
    let mut rules = vec![rule("input", vec![Match::Udp(overlay.port)], Verdict::Jump("hosts"))];
    for from in overlay.links().cloned().map(Match::From) {
        rules.push(rule("forward", vec![from.clone(), Match::NotTo(policy.bridge.clone())], Verdict::Drop));
        rules.push(rule("job-in", vec![from], Verdict::Jump("host-to-job")));
    }
    rules.push(rule("host-to-job", vec![Match::Established], Verdict::Accept));
    rules.push(rule("job-out", vec![Match::Source(own)], Verdict::Drop));
    rules.extend(overlay.links().map(|link| rule("job-out", vec![Match::To(link.clone())], Verdict::Reject)));
    for neighbour in &overlay.neighbours {
        // Traffic from remote jobs has already passed their host's rules, which enforce the links.
        rules.push(rule("host-to-job", vec![Match::Source(neighbour.subnet)], Verdict::Accept));
        for address in neighbour.addresses.iter().map(|address| single(*address)) {
            rules.push(rule("hosts", vec![Match::Source(address)], Verdict::Accept));
            rules.push(rule("job-out", vec![Match::Destination(address)], Verdict::Jump("job-to-hosts")));
        }
    }
    let near = overlay.near().map(|(_, subnet)| rule("job-out", vec![Match::Destination(subnet)], Verdict::Reject));
    rules.extend(near);
    rules.push(rule("hosts", vec![], Verdict::Drop));
    rules.push(rule("host-to-job", vec![], Verdict::Drop));
    rules.extend(policy.host_ports.iter().map(|port| rule("job-to-hosts", vec![Match::Tcp(*port)], Verdict::Accept)));
    rules.extend(access::host_ports(policy, "job-to-hosts"));
    rules.push(rule("job-to-hosts", vec![], Verdict::Reject));
    rules
}

pub(crate) fn single(address: Ipv4Addr) -> Subnet {
    Subnet::of(address, 32).expect("32 bits name one address")
}

fn loopback() -> Subnet {
    Subnet::of(Ipv4Addr::new(127, 0, 0, 0), 8).expect("8 bits are few enough")
}

/// An operation together with the table it is for, as `nft` writes it.
#[derive(Clone, Copy, Debug)]
pub struct Written<'a>(pub &'a str, pub &'a Op);

impl fmt::Display for Written<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Written(table, op) = self;
        match op {
            Op::AddTable => write!(f, "add table inet {table}"),
            Op::DeleteTable => write!(f, "delete table inet {table}"),
            Op::AddLinkSet => {
                write!(f, "add set inet {table} {LINKS} {{ type ipv4_addr . ipv4_addr . inet_service; }}")
            }
            Op::AddLinks(links) => write!(f, "add element inet {table} {LINKS} {{ {} }}", Listed(links)),
            Op::RemoveLinks(links) => write!(f, "delete element inet {table} {LINKS} {{ {} }}", Listed(links)),
            Op::AddPeerSet => write!(f, "add set inet {table} {PEERS} {{ type ipv4_addr . ipv4_addr; }}"),
            Op::AddPeers(links) => write!(f, "add element inet {table} {PEERS} {{ {} }}", Listed(links)),
            Op::RemovePeers(links) => write!(f, "delete element inet {table} {PEERS} {{ {} }}", Listed(links)),
            Op::AddChain(chain) => write!(f, "add chain inet {table} {chain}"),
            Op::AddRule(rule) => write!(f, "add rule inet {table} {rule}"),
        }
    }
}

struct Listed<'a>(&'a [Link]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Link { from, to }) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{from} . {}", to.ip())?;
            if to.port() != ANY_PORT {
                write!(f, " . {}", to.port())?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        match self.hook {
            None => Ok(()),
            Some(Hook::Prerouting) => f.write_str(" { type filter hook prerouting priority filter; policy accept; }"),
            Some(Hook::Input) => f.write_str(" { type filter hook input priority filter; policy accept; }"),
            Some(Hook::Forward) => f.write_str(" { type filter hook forward priority filter; policy accept; }"),
            Some(Hook::Output) => f.write_str(" { type filter hook output priority filter; policy accept; }"),
            Some(Hook::DestinationNat) => f.write_str(" { type nat hook prerouting priority dstnat; policy accept; }"),
            Some(Hook::OwnDestinationNat) => f.write_str(" { type nat hook output priority -100; policy accept; }"),
            Some(Hook::Mark(path)) => {
                let hook = match path {
                    Path::Input => "input",
                    Path::Forward => "forward",
                    Path::Output => "output",
                };
                write!(f, " {{ type filter hook {hook} priority {MARK_PRIORITY}; policy accept; }}")
            }
            Some(Hook::SourceNat) => f.write_str(" { type nat hook postrouting priority srcnat; policy accept; }"),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.chain)?;
        for when in &self.when {
            write!(f, " {when}")?;
        }
        write!(f, " {}", self.then)
    }
}

impl fmt::Display for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Match::From(link) => write!(f, "iifname \"{link}\""),
            Match::NotFrom(link) => write!(f, "iifname != \"{link}\""),
            Match::To(link) => write!(f, "oifname \"{link}\""),
            Match::NotTo(link) => write!(f, "oifname != \"{link}\""),
            Match::Established => f.write_str("ct state established,related"),
            Match::Reply => f.write_str("ct direction reply"),
            Match::NotIpv4 => f.write_str("meta nfproto != ipv4"),
            Match::Source(net) => write!(f, "ip saddr {}", Bare(*net)),
            Match::NotSource(net) => write!(f, "ip saddr != {}", Bare(*net)),
            Match::Destination(net) => write!(f, "ip daddr {}", Bare(*net)),
            Match::NotDestination(net) => write!(f, "ip daddr != {}", Bare(*net)),
            Match::Tcp(port) => write!(f, "tcp dport {port}"),
            Match::Udp(port) => write!(f, "udp dport {port}"),
            Match::Icmp => f.write_str("meta l4proto icmp"),
            Match::ForHost => f.write_str("fib daddr type local"),
            Match::Translated => f.write_str("ct status dnat"),
            Match::UdpRefusal(port) => {
                write!(f, "meta l4proto icmp @th,0,8 3 @th,8,8 3 @th,240,16 {port}")
            }
            Match::TcpRefusal(port) => write!(f, "tcp sport {port} tcp sequence 0 tcp flags == rst | ack"),
            Match::Linked => write!(f, "ip saddr . ip daddr . tcp dport @{LINKS}"),
            Match::Peer => write!(f, "ip saddr . ip daddr @{PEERS}"),
            Match::SourcePortBelow(limit) => write!(f, "@th,8,8 < {limit:#x}"),
        }
    }
}

/// `nft` writes a network of one address without its 32 bits.
struct Bare(Subnet);

impl fmt::Display for Bare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.prefix() == 32 { self.0.base().fmt(f) } else { self.0.fmt(f) }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Accept => f.write_str("accept"),
            Verdict::Drop => f.write_str("drop"),
            Verdict::Reject => f.write_str("reject with icmpx admin-prohibited"),
            Verdict::Jump(chain) => write!(f, "jump {chain}"),
            Verdict::Mark(mark) => write!(f, "meta mark set meta mark & {:#010x} ^ {:#010x}", !MARK_MASK, mark.bits()),
            Verdict::Masquerade => f.write_str("masquerade"),
            Verdict::SendTo(to) => write!(f, "dnat ip to {to}"),
            Verdict::SendToAddress(to) => write!(f, "dnat ip to {to}"),
        }
    }
}

#[cfg(test)]
mod tests;
