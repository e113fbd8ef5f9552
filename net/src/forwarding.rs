//! The IP forwarding settings of the host's other interfaces.
//!
//! Replies to jobs are forwarded only if the interface they arrive on has forwarding on, so it is switched on for every
//! interface with an IPv4 address. Where it was off, our rules drop all else that the interface would now forward, and it is
//! switched off again at teardown. The bridge's alias records those interfaces.

use std::collections::BTreeSet;

use stdx::IntoTree as _;

use crate::bridge::Uplink;
use crate::core::firewall::Interfaces;
use crate::core::name::{End, address_of};
use crate::core::tunnel;
use crate::error::NetError;
use crate::limits::ALIAS_BYTES_MAX;
use crate::netlink::{LOOPBACK_INDEX, Link, Netlink};
use crate::sysctl::{self, Forwarding};

const ALIAS_PREFIX: &str = "slipway, forwarding was off on:";

/// The host's other interfaces as they are now.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The interfaces that forward only because of us, or are about to.
    pub(crate) switched: BTreeSet<String>,
    /// Those to switch on once the rules are in force.
    pub(crate) off: Vec<String>,
    /// Those that stay off because their names do not fit into the alias.
    pub(crate) left_out: Vec<String>,
    pub(crate) interfaces: Interfaces,
}

/// `switched` is the result of the last survey.
pub(crate) fn survey(
    netlink: &Netlink,
    bridge: &str,
    uplink: Option<&Uplink>,
    switched: &BTreeSet<String>,
) -> Result<Survey, NetError> {
    let indexes: BTreeSet<u32> = netlink.addresses()?.into_iter().map(|address| address.index).into_set();
    let mut survey = Survey::default();
    let mut by_others = BTreeSet::new();
    let mut names: Vec<String> = uplink.map(|uplink| uplink.name.clone()).into_iter().collect();
    for index in indexes.into_iter().filter(|index| *index != LOOPBACK_INDEX) {
        let Some(link) = netlink.link_at(index)?.filter(|link| link.name != bridge) else { continue };
        if address_of(End::Bridge, &link.mac).is_some() {
            by_others.extend(recorded(&link));
            survey.interfaces.siblings.push(link.name);
        } else if is_docker_bridge(&link.name) {
            survey.interfaces.docker.push(link.name);
        } else if address_of(End::Overlay, &link.mac).is_none()
            && link.alias != tunnel::ALIAS
            && !names.contains(&link.name)
        {
            names.push(link.name);
        }
    }
    // One that has lost its address still forwards.
    survey.switched = switched.iter().filter(|name| sysctl::forwarding(name) == Forwarding::On).cloned().into_set();
    for name in names {
        let is_off = sysctl::forwarding(&name) == Forwarding::Off;
        // When another network of ours switched it on, the last to be torn down switches it off.
        if (is_off || by_others.contains(&name)) && !survey.switched.contains(&name) {
            if alias(&survey.switched).len() + 1 + name.len() > ALIAS_BYTES_MAX {
                survey.left_out.push(name);
                continue;
            }
            survey.switched.insert(name.clone());
        }
        survey.off.extend(is_off.then_some(name));
    }
    // With net.ipv4.ip_forward=1 the machine is a router by someone else's choice, such as Docker's.
    if sysctl::forwarding("all") == Forwarding::Off {
        survey.interfaces.guarded = survey.switched.iter().cloned().collect();
    }
    Ok(survey)
}

fn is_docker_bridge(name: &str) -> bool {
    let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    matches!(name, "docker0" | "docker_gwbridge") || name.strip_prefix("br-").is_some_and(is_network_id)
}

/// Disable the forwarding that only the network of `bridge` needed. `switched` supplements the alias, which is lost
/// with the bridge.
pub(crate) fn restore(links: &[Link], bridge: &str, switched: &BTreeSet<String>) -> Result<(), NetError> {
    if sysctl::forwarding("all") == Forwarding::On {
        return Ok(());
    }
    let (own, others): (Vec<&Link>, Vec<&Link>) = links.iter().partition(|link| link.name == bridge);
    let own: BTreeSet<String> = own.into_iter().flat_map(recorded).chain(switched.iter().cloned()).into_set();
    let by_others: BTreeSet<String> = others.into_iter().flat_map(recorded).into_set();
    let mut names = own.difference(&by_others).filter(|name| sysctl::forwarding(name) == Forwarding::On);
    names.try_for_each(|name| sysctl::set_forwarding(name, Forwarding::Off))
}

/// The interfaces in a bridge's alias.
pub(crate) fn recorded(bridge: &Link) -> BTreeSet<String> {
    let listed = bridge.alias.strip_prefix(ALIAS_PREFIX).unwrap_or_default();
    listed.split_whitespace().map(str::to_owned).into_set()
}

pub(crate) fn alias(switched: &BTreeSet<String>) -> String {
    switched.iter().fold(ALIAS_PREFIX.to_owned(), |text, link| format!("{text} {link}"))
}
