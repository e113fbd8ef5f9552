//! Three hosts switch encryption on and off and rotate keys, while daemons stop, views of the store are stale and ports are closed.

use std::collections::VecDeque;

use stdx::Rng;
use types::encryption::{Encryption, EncryptionAction};

use super::*;

const HOSTS: usize = 3;
const PORT: u16 = 7400;

/// Steps with requests and failures, and the quiet steps that follow.
const BUSY_STEPS: u32 = 600;
const QUIET_STEPS: u32 = 600;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    SkipsAbsentHosts,
    SwitchesWithoutProbes,
    ReportsBeforeSaving,
    ForgetsKeys,
    TrustsTheStateAlone,
}

#[derive(Default)]
struct Host {
    is_down: bool,
    /// Contents of the store that its watch has not delivered yet, and the last that it has.
    pending: VecDeque<Encryption>,
    seen: Encryption,
    file: View,
    keys: Keys,
    kernel: Transports,
}

struct Cluster {
    bug: Option<Bug>,
    rng: Rng,
    store: Encryption,
    hosts: Vec<Host>,
    /// UDP ports that a firewall blocks.
    closed: BTreeSet<u16>,
}

fn id(host: usize) -> HostId {
    HostId::parse(&format!("host{host}")).unwrap()
}

fn subnet(host: usize) -> Subnet {
    format!("10.213.{host}.0/24").parse().unwrap()
}

impl Cluster {
    /// Whether both kernels have each other's key of this generation, and its port is open. A public key equals its private key here.
    fn has_session(&self, from: usize, to: usize, generation: u32) -> bool {
        // Of two tunnels that need the same interface, only the first exists.
        let end = |host: usize| {
            let tunnel = self.hosts[host].kernel.tunnels().find(|tunnel| tunnel.generation % 2 == generation % 2);
            tunnel.filter(|tunnel| tunnel.generation == generation)
        };
        let knows = |one: &Tunnel, other: &Tunnel, host| {
            one.peers.get(&subnet(host))
                == Some(&TunnelPeer { public_key: other.private_key.bytes(), port: other.port })
        };
        let (Some(near), Some(far)) = (end(from), end(to)) else { return false };
        knows(near, far, to) && knows(far, near, from) && !self.closed.contains(&far.port)
    }

    fn passes_plain(&self, from: usize, to: usize) -> bool {
        self.hosts[from].kernel.accepts_plain && self.hosts[to].kernel.accepts_plain && !self.closed.contains(&PORT)
    }

    fn write(&mut self, change: impl FnOnce(&mut Encryption)) {
        let before = self.store.clone();
        change(&mut self.store);
        if self.store != before {
            self.hosts.iter_mut().for_each(|host| host.pending.push_back(self.store.clone()));
        }
    }

    fn apply(&mut self, at: usize, view: &View) {
        let host = &mut self.hosts[at];
        host.keys =
            view.keys(&host.keys, || PrivateKey::new(std::array::from_fn(|_| self.rng.next_u64().to_le_bytes()[0])));
        host.kernel = view.transports(&host.keys, PORT);
    }

    /// One round of a daemon, in the order of the shell.
    fn poll(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let count = self.rng.index(host.pending.len() + 1);
        if let Some(seen) = host.pending.drain(..count).next_back() {
            host.seen = seen;
        }
        let others = || (0..HOSTS).filter(move |other| *other != at);
        let peer = |other| {
            let keys = host.seen.reports[&id(other)].as_ref().map(|report| report.keys.clone()).unwrap_or_default();
            (id(other), Peer { subnet: subnet(other).to_string(), keys })
        };
        let view = View { state: host.seen.state, peers: others().map(peer).collect() };
        if self.bug != Some(Bug::ReportsBeforeSaving) || self.rng.chance(1, 2) {
            host.file = view.clone();
        }
        self.apply(at, &view);
        let status = |tunnel: &Tunnel| {
            let connected =
                others().filter(|other| self.has_session(at, *other, tunnel.generation)).map(subnet).collect();
            (tunnel.generation, Ok(TunnelStatus { public_key: tunnel.private_key.bytes(), connected }))
        };
        let tunnels = self.hosts[at].kernel.tunnels().map(status).collect();
        let by_vxlan = others().filter(|other| self.passes_plain(at, *other)).map(subnet);
        let by_vxlan = by_vxlan.filter(|subnet| view.probes().contains(subnet)).collect();
        let mut report = TunnelReport { has_wireguard: true, ..view.report(&tunnels, &by_vxlan, PORT) };
        if self.bug == Some(Bug::SwitchesWithoutProbes) {
            report.unreached.clear();
        }
        self.write(|store| drop(store.reports.insert(id(at), Some(report))));
        let mut read = self.store.clone();
        if self.bug == Some(Bug::SkipsAbsentHosts) {
            read.reports.retain(|host, _| self.store.present.contains(host));
        }
        if let Some(next) = read.advance(0) {
            self.write(|store| store.state = next);
        }
    }

    /// A daemon that starts knows only its files, and then reads the current store.
    fn set_down(&mut self, at: usize, is_down: bool) {
        self.hosts[at].is_down = is_down;
        self.write(|store| _ = if is_down { store.present.remove(&id(at)) } else { store.present.insert(id(at)) });
        if !is_down {
            if self.bug == Some(Bug::ForgetsKeys) {
                self.hosts[at].keys.clear();
            }
            self.apply(at, &self.hosts[at].file.clone());
            self.hosts[at].pending.clear();
            self.hosts[at].seen = self.store.clone();
        }
    }

    fn disturb(&mut self) {
        let at = self.rng.index(HOSTS);
        if self.rng.chance(1, if self.hosts[at].is_down { 5 } else { 40 }) {
            self.set_down(at, !self.hosts[at].is_down);
        }
        let action = [EncryptionAction::On, EncryptionAction::Off, EncryptionAction::Rotate][self.rng.index(3)];
        if let (true, Ok(state)) = (self.rng.chance(1, 25), self.store.request(action, 0)) {
            self.write(|store| store.state = state);
        }
        // A firewall closes only a port that is not in use: no protocol survives the loss of its active path.
        let port = PORT + u16::try_from(self.rng.index(3)).unwrap();
        let is_used = |host: &Host| {
            (port == PORT && host.kernel.accepts_plain) || host.kernel.tunnels().any(|tunnel| tunnel.port == port)
        };
        if self.rng.chance(1, 30) && !self.closed.remove(&port) && !self.hosts.iter().any(is_used) {
            self.closed.insert(port);
        }
    }

    fn check(&self) -> Result<(), String> {
        for (from, to) in (0..HOSTS).flat_map(|from| (0..HOSTS).map(move |to| (from, to))).filter(|(a, b)| a != b) {
            let arrives = match &self.hosts[from].kernel.active {
                Some(tunnel) => self.has_session(from, to, tunnel.generation),
                None => self.passes_plain(from, to),
            };
            if !arrives {
                return Err(format!("packets from host {from} to host {to} are lost"));
            }
        }
        let is_reported = match self.bug {
            Some(Bug::TrustsTheStateAlone) => {
                self.store.state.accepted().all(|transport| transport != Transport::Plain)
            }
            _ => self.store.status().encrypted,
        };
        if is_reported && self.hosts.iter().any(|host| host.kernel.accepts_plain) {
            return Err("the status is encrypted, and a host accepts plain traffic".to_owned());
        }
        Ok(())
    }
}

fn simulate(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let store = Encryption {
        state: EncryptionState::default(),
        reports: (0..HOSTS).map(|host| (id(host), None)).collect(),
        present: (0..HOSTS).map(id).collect(),
    };
    let hosts = (0..HOSTS).map(|_| Host { seen: store.clone(), ..Host::default() }).collect();
    let mut cluster = Cluster { bug, rng: Rng::new(seed), store, hosts, closed: BTreeSet::new() };
    for step in 0..BUSY_STEPS + QUIET_STEPS {
        if step < BUSY_STEPS {
            cluster.disturb();
        } else if step == BUSY_STEPS {
            cluster.closed.clear();
            (0..HOSTS).for_each(|at| cluster.set_down(at, false));
        } else if cluster.store.status().changing.is_none() {
            let in_use = Vec::from_iter(cluster.store.state.target.generation());
            let has_old_key = cluster.hosts.iter().any(|host| !host.keys.keys().eq(&in_use));
            return if has_old_key { Err("an old key was kept".to_owned()) } else { Ok(()) };
        }
        cluster.check().map_err(|error| format!("{error} before step {step}"))?;
        let at = cluster.rng.index(HOSTS);
        if !cluster.hosts[at].is_down {
            cluster.poll(at);
        }
        cluster.check().map_err(|error| format!("{error} at step {step}"))?;
    }
    Err(format!("the change did not finish: {:?}", cluster.store))
}

#[test]
fn sim_changes_of_encryption_lose_no_packet_and_finish() {
    testkit::sweep("sim_changes_of_encryption_lose_no_packet_and_finish", |seed| simulate(seed, None));
}

#[test]
fn simulation_finds_planted_bugs() {
    for (bug, expected) in [
        (Bug::SkipsAbsentHosts, "are lost"),
        (Bug::SwitchesWithoutProbes, "are lost"),
        (Bug::ReportsBeforeSaving, "are lost"),
        (Bug::ForgetsKeys, "are lost"),
        (Bug::TrustsTheStateAlone, "accepts plain traffic"),
    ] {
        let found = testkit::find(300, |seed| match simulate(seed, Some(bug)) {
            Err(error) if error.contains(expected) => Err(error),
            _ => Ok(()),
        });
        assert!(found.is_some(), "{bug:?} was not found");
    }
}
