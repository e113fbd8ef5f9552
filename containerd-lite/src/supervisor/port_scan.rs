//! Scans the sockets of a starting job, whose state machine chooses the port of its service from them.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use host_types::JobId;
use runtime::cgroup::Cgroup;
use stdx::IntoTree as _;

use super::{Event, Message, Supervisor};
use crate::{container_spec, ports};

impl Supervisor {
    /// List the job's open ports, and find out the protocols of those in `probe`.
    pub(super) fn scan_ports(&mut self, job: &JobId, run: u32, probe: Vec<u16>) {
        let Some(entry) = self.entries.get(job) else { return };
        let group = container_spec::cgroup(&self.tools.cgroup_root, job, &entry.claim.spec);
        let place = entry.pid.zip(entry.address);
        let sender = self.parts.sender.clone();
        let id = job.clone();
        let has_probes = !probe.is_empty();
        let scan = move || {
            let cpu = Cgroup::open(&group).ok().and_then(|group| group.stats().cpu_us).map(Duration::from_micros);
            let found =
                place.into_iter().flat_map(|(pid, address)| open_ports(pid, address).map(move |port| (address, port)));
            let protocol = |address: Ipv4Addr, port| {
                probe.contains(&port).then(|| ports::protocol((address, port).into())).flatten()
            };
            let found = found.map(|(address, port)| (port, protocol(address, port))).into_map();
            let _ = sender.send(Message::Event(id, Event::Scanned { run, found, cpu: cpu.unwrap_or_default() }));
        };
        // The job decides how long a probe takes, so it must not hold a shared worker. A job has one scan at a time.
        if !has_probes {
            self.parts.quick.push(scan);
        } else if let Err(error) = os::thread::spawn("port-probe", scan) {
            self.events
                .push_back((job.clone(), Event::NeverHealthy { run, why: format!("cannot probe its ports: {error}") }));
        }
    }
}

/// The ports on which the job can be reached at its address.
fn open_ports(pid: i32, address: Ipv4Addr) -> impl Iterator<Item = u16> {
    let is_reachable = |socket: &SocketAddr| socket.ip().is_unspecified() || socket.ip().to_canonical() == address;
    let ports = ports::listening(pid).into_iter().filter(is_reachable).map(|socket| socket.port());
    ports.into_set().into_iter()
}
