//! The `firewall-cmd` calls that let our traffic through firewalld.
//!
//! Only runtime configuration is changed. Our interfaces go into the zone `trusted`, unless the operator has put them into
//! another. The cluster's ports are opened to the other hosts by rich rules, whose log prefix carries our name.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

/// The zone that accepts everything.
pub const TRUSTED: &str = "trusted";

/// The traffic that firewalld must allow. Empty lists remove it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Our interfaces.
    pub interfaces: Vec<String>,
    /// The addresses of the other hosts.
    pub peers: BTreeSet<Ipv4Addr>,
    /// The cluster's port.
    pub port: u16,
    /// The UDP ports of WireGuard.
    pub tunnel_ports: Vec<u16>,
}

#[derive(Debug, Default)]
struct Zone<'a> {
    name: &'a str,
    is_in_use: bool,
    interfaces: Vec<&'a str>,
    rich_rules: Vec<&'a str>,
}

fn zones<'a>(listing: &'a str, default_zone: &str) -> Vec<Zone<'a>> {
    let mut zones: Vec<Zone<'a>> = Vec::new();
    for line in listing.lines().filter(|line| !line.trim().is_empty()) {
        if !line.starts_with([' ', '\t']) {
            let (name, flags) = line.split_once(' ').unwrap_or((line, ""));
            zones.push(Zone { name, is_in_use: name == default_zone || flags.contains("active"), ..Zone::default() });
        } else if let Some(zone) = zones.last_mut() {
            let line = line.trim();
            zone.interfaces.extend(line.strip_prefix("interfaces:").unwrap_or_default().split_whitespace());
            zone.rich_rules.extend(line.starts_with("rule ").then_some(line));
        }
    }
    zones
}

/// The arguments of each call, given the output of `--list-all-zones`. `own` are all interface names of the network `owner`.
#[must_use]
pub fn plan(listing: &str, default_zone: &str, owner: &str, own: &[String], wanted: &Wanted) -> Vec<Vec<String>> {
    let zones = zones(listing, default_zone);
    let mut calls = Vec::new();
    let mut call = |zone: &str, options: Vec<String>| {
        if !options.is_empty() {
            calls.push([vec![format!("--zone={zone}")], options].concat());
        }
    };
    let zone_of = |name: &str| zones.iter().find(|zone| zone.interfaces.contains(&name)).map(|zone| zone.name);
    let unbound = wanted.interfaces.iter().filter(|name| zone_of(name).is_none());
    call(TRUSTED, unbound.map(|name| format!("--add-interface={name}")).collect());
    let unwanted = own.iter().filter(|name| !wanted.interfaces.contains(name) && zone_of(name) == Some(TRUSTED));
    call(TRUSTED, unwanted.map(|name| format!("--remove-interface={name}")).collect());

    let tag = format!("log prefix=\"{owner}:transit\"");
    let mut ports = vec![(wanted.port, "udp"), (wanted.port, "tcp"), (wanted.port.saturating_add(1), "tcp")];
    ports.extend(wanted.tunnel_ports.iter().map(|port| (*port, "udp")));
    let rule = |peer: &Ipv4Addr, (port, protocol): (u16, &str)| {
        format!(
            "rule family=\"ipv4\" source address=\"{peer}\" port port=\"{port}\" protocol=\"{protocol}\" {tag} \
             level=\"debug\" limit value=\"1/h\" accept"
        )
    };
    let rules: Vec<String> = wanted.peers.iter().flat_map(|peer| ports.iter().map(|port| rule(peer, *port))).collect();
    for zone in &zones {
        let rules = if zone.is_in_use && zone.name != TRUSTED { rules.as_slice() } else { &[] };
        let missing = rules.iter().filter(|rule| !zone.rich_rules.contains(&rule.as_str()));
        call(zone.name, missing.map(|rule| format!("--add-rich-rule={rule}")).collect());
        let stale = zone.rich_rules.iter().filter(|rule| rule.contains(&tag) && !rules.iter().any(|one| one == *rule));
        call(zone.name, stale.map(|rule| format!("--remove-rich-rule={rule}")).collect());
    }
    calls
}
