//! Identifies the rule or route that made a probe fail, and suggests commands that allow the traffic.

use super::Check;
use crate::core::firewalld::TRUSTED;
use crate::core::{foreign, iptables, overlay};
use crate::exempt::{FIREWALLD_TABLE, legacy};
use crate::nft::{Dropped, Reader};
use crate::options::Options;
use crate::tool;

pub(super) struct Cause {
    pub(super) text: String,
    pub(super) commands: Vec<String>,
}

/// Traffic to accept, as a match for `nft` and for `iptables`.
struct Selector {
    nft: String,
    iptables: String,
}

/// `counters` are those of iptables-legacy before the probe, whose drops cannot be traced.
pub(super) fn find(options: &Options, check: &Check, dropped: Option<&Dropped>, counters: &str) -> Cause {
    if let Some(dropped) = dropped {
        return of_nftables(options, check, dropped);
    }
    of_route(options, check).or_else(|| of_legacy(options, check, counters)).unwrap_or_else(|| {
        let hint = match (check, options.traffic_port()) {
            (Check::Peer(host, _), Some(port)) => {
                format!("check the firewall of {host}, and that UDP port {port} passes between the hosts")
            }
            (Check::Dns(_), _) => "the daemon's resolver does not reply".to_owned(),
            _ => "check `ip rule`, NAT rules and firewalls outside this host".to_owned(),
        };
        Cause { text: format!("no nftables rule on this host dropped it: {hint}"), commands: Vec::new() }
    })
}

/// Both directions, since a chain that blocks a request often blocks its reply too.
fn selectors(options: &Options, check: &Check) -> Vec<Selector> {
    let selector = |nft: String, iptables: String| Selector { nft, iptables };
    let bridge = &options.bridge;
    let mut all = vec![
        selector(format!("iifname {bridge}"), format!("-i {bridge}")),
        selector(format!("oifname {bridge}"), format!("-o {bridge}")),
    ];
    if let (Check::Peer(..), Some(port)) = (check, options.traffic_port()) {
        let link = options.active_tunnel().map_or_else(|| overlay::link(bridge), |tunnel| tunnel.link(bridge));
        all.push(selector(format!("iifname {link}"), format!("-i {link}")));
        for host in check.hosts(options) {
            all.push(selector(format!("ip saddr {host} udp dport {port}"), format!("-s {host} -p udp --dport {port}")));
            all.push(selector(format!("ip daddr {host} udp dport {port}"), format!("-d {host} -p udp --dport {port}")));
        }
    }
    all
}

/// Whether a name can stand in a shell command and in `nft` syntax as it is.
fn is_plain(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

fn of_nftables(options: &Options, check: &Check, dropped: &Dropped) -> Cause {
    let Dropped { family, table, chain, .. } = dropped;
    let place = os::text::printable(&format!("chain {chain} of nftables table {family} {table}"), 200);
    let is_plain = is_plain(table) && is_plain(chain);
    let text = match dropped.handle {
        None => format!("dropped by the policy of {place}"),
        Some(handle) => {
            let listing = is_plain.then(|| tool::run("nft", &["-a", "-s", "list", "chain", family, table, chain]));
            let listing = listing.and_then(Result::ok).unwrap_or_default();
            let rule = listing.lines().find_map(|line| line.trim().strip_suffix(&format!(" # handle {handle}")));
            let rule = rule.map(|rule| format!(" `{}`", os::text::printable(rule, 200))).unwrap_or_default();
            format!("dropped by the rule{rule} (handle {handle}) in {place}")
        }
    };
    let tables = Reader::open().and_then(|mut reader| reader.tables()).unwrap_or_default();
    let is_editable = tables.iter().any(|found| found.name == *table && found.is_editable);
    let commands = if table == FIREWALLD_TABLE {
        let links = [Some(options.bridge.clone()), options.overlay.as_ref().map(|_| overlay::link(&options.bridge))];
        links.iter().flatten().map(|link| format!("firewall-cmd --zone={TRUSTED} --change-interface={link}")).collect()
    } else if is_plain && is_editable && *table != options.table {
        let comment = foreign::manual_comment(&options.table);
        let mut selectors = selectors(options, check);
        // For a VXLAN packet only the rules for the port are needed, and for others only those for interfaces.
        let is_vxlan = check.hosts(options).iter().any(|host| dropped.packet.addresses.contains(host));
        selectors.retain(|selector| selector.nft.contains("dport") == is_vxlan);
        let insert = |selector: &Selector| {
            format!("nft 'insert rule {family} {table} {chain} {} accept comment \"{comment}\"'", selector.nft)
        };
        selectors.iter().map(insert).collect()
    } else {
        Vec::new()
    };
    Cause { text, commands }
}

fn of_legacy(options: &Options, check: &Check, before: &str) -> Option<Cause> {
    let after = legacy::counters();
    let mut rules = iptables::dropping(before, &after);
    // Any host on the internet counts drops on input all the time. Forwarded packets do not pass there.
    let is_input = |chain: &str| chain.to_ascii_lowercase().contains("input");
    rules.sort_by_key(|(_, chain, _)| is_input(chain));
    let (table, chain, rule) = *rules.iter().find(|(_, chain, _)| check.outside().is_none() || !is_input(chain))?;
    let comment = foreign::manual_comment(&options.table);
    // iptables refuses an interface that the hook does not have.
    let refused = match chain {
        "INPUT" | "PREROUTING" => "-o ",
        "OUTPUT" | "POSTROUTING" => "-i ",
        _ => "none",
    };
    let mut selectors = selectors(options, check);
    selectors.retain(|selector| is_plain(chain) && !selector.iptables.starts_with(refused));
    let insert = |selector: &Selector| {
        format!(
            "{} -t {table} -I {chain} {} -m comment --comment {comment} -j ACCEPT",
            legacy::PROGRAM,
            selector.iptables
        )
    };
    let text =
        format!("the {} rule `{}` dropped packets during the probe", legacy::PROGRAM, os::text::printable(rule, 200));
    Some(Cause { text, commands: selectors.iter().map(insert).collect() })
}

/// A route of another program, such as a VPN, that covers our subnet.
fn of_route(options: &Options, check: &Check) -> Option<Cause> {
    let own = [options.bridge.clone(), overlay::link(&options.bridge)];
    let routes = crate::routes().ok().filter(|_| matches!(check, Check::HostToJob))?;
    let route = routes.into_iter().find(|route| {
        let is_ours = route.interface.as_ref().is_some_and(|name| own.contains(name));
        !is_ours && route.destination.prefix() > 1 && route.destination.overlaps(options.subnet)
    })?;
    let interface = route.interface.map(|name| format!(" on {name}")).unwrap_or_default();
    let text = format!(
        "the route to {}{interface} overlaps the subnet {}; `ip route show table all` lists it",
        route.destination, options.subnet
    );
    Some(Cause { text, commands: Vec::new() })
}
