//! Tests whether the host's firewall lets visitors reach its public ports.
//!
//! A temporary namespace with an unknown address connects through an interface of its own, so that none of our exemptions applies.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd as _;
use std::sync::{Mutex, PoisonError};

use host_types::network::{Probe, ProbeOutcome};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::gettid;

use super::{connect, result};
use crate::error::NetError;
use crate::exempt::{FIREWALLD_TABLE, legacy};
use crate::netlink::{Inside, Netlink, Wire};
use crate::netns::Netns;
use crate::network::Network;
use crate::nft::Reader;
use crate::owner::Call;

/// The visitor's address, from a range for documentation (RFC 5737).
const ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 254);

const HOST_MAC: [u8; 6] = [0x02, 0x53, 0x57, 0xff, 0, 1];
const VISITOR_MAC: [u8; 6] = [0x02, 0x53, 0x57, 0xff, 0, 2];

/// Held while the interface exists.
static IN_USE: Mutex<()> = Mutex::new(());

impl Network {
    /// Connect as a visitor to those of these TCP ports that the host listens on. To be called in the host's network namespace.
    #[must_use]
    pub fn probe_public_ports(&self, ports: &[u16]) -> Probe {
        let closed = self.call(|reply| Call::Inspect { reply }).and_then(|inspection| {
            let _held = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
            closed_ports(&format!("{}v", inspection.options.bridge), ports)
        });
        let (outcome, detail, commands) = match closed {
            Err(error) => (ProbeOutcome::Skipped, os::text::chain(&error), Vec::new()),
            Ok(None) => (
                ProbeOutcome::Skipped,
                "the host listens on none of them at a routed IPv4 address".to_owned(),
                Vec::new(),
            ),
            Ok(Some(closed)) if closed.is_empty() => {
                (ProbeOutcome::Passed, "from a visitor to the host".to_owned(), Vec::new())
            }
            Ok(Some(closed)) => {
                let list = Vec::from_iter(closed.iter().map(u16::to_string));
                let noun = if list.len() == 1 { "port" } else { "ports" };
                (
                    ProbeOutcome::Failed,
                    format!("the host's firewall closes TCP {noun} {} to visitors", list.join(", ")),
                    commands(&list),
                )
            }
        };
        Probe { commands, ..result(host_types::network::PUBLIC_PORTS_PROBE, outcome, detail) }
    }
}

fn closed_ports(link: &str, ports: &[u16]) -> Result<Option<Vec<u16>>, NetError> {
    let netlink = Netlink::open()?;
    let Some(host) = netlink.uplink_address()? else { return Ok(None) };
    let open =
        Vec::from_iter(ports.iter().map(|port| SocketAddrV4::new(host, *port)).filter(|to| connect(*to).is_ok()));
    if open.is_empty() {
        return Ok(None);
    }
    let netns = new_namespace()?;
    netlink.remove(link)?;
    netlink.add_wire(Wire {
        name: link,
        mac: HOST_MAC,
        job_mac: VISITOR_MAC,
        mtu: 1_500,
        bridge: 0,
        netns: netns.as_fd(),
    })?;
    let visit = || {
        let index = netlink.link(link)?.map_or(0, |found| found.index);
        netlink.raise(index, link)?;
        netlink.add_host_route(index, ADDRESS)?;
        netns.within(|| {
            Netlink::open()?.set_inside(Inside {
                address: ADDRESS,
                prefix: 32,
                gateway: host,
                gateway_mac: HOST_MAC,
            })?;
            // New threads are in the namespace of their parent.
            Ok(std::thread::scope(|scope| {
                let threads =
                    Vec::from_iter(open.iter().map(|to| scope.spawn(|| connect(*to).err().map(|_| to.port()))));
                threads.into_iter().filter_map(|thread| thread.join().ok().flatten()).collect()
            }))
        })?
    };
    let closed = visit();
    netlink.remove(link)?;
    closed.map(Some)
}

fn new_namespace() -> Result<Netns, NetError> {
    let make = || {
        let failed =
            |errno: nix::Error| NetError::Namespace { action: "create", pid: gettid().as_raw(), source: errno.into() };
        unshare(CloneFlags::CLONE_NEWNET).map_err(failed)?;
        Netns::of(gettid())
    };
    let thread = os::thread::spawn("net-probe", make).map_err(|source| NetError::Thread { source })?;
    thread.join().map_err(|_| NetError::Closed)?
}

/// The commands that open the ports in firewalld or ufw. Rules that were written by hand need a person.
fn commands(ports: &[String]) -> Vec<String> {
    const UFW_CHAIN: &str = "ufw-user-input";
    let Ok(mut reader) = Reader::open() else { return Vec::new() };
    let tables = reader.tables().unwrap_or_default();
    if tables.iter().any(|table| table.name == FIREWALLD_TABLE) {
        let flags = String::from_iter(ports.iter().map(|port| format!(" --add-port={port}/tcp")));
        return vec![format!("firewall-cmd{flags}"), format!("firewall-cmd --permanent{flags}")];
    }
    let has_ufw = tables.iter().any(|table| reader.chains(table).is_ok_and(|chains| chains.contains_key(UFW_CHAIN)));
    Vec::from_iter(
        (has_ufw || legacy::counters().contains(UFW_CHAIN)).then(|| format!("ufw allow {}/tcp", ports.join(","))),
    )
}
