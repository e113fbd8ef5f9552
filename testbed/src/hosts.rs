//! Several hosts that are one cluster, each a [`Cluster`] of its own until it joins.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::time::Duration;

use stdx::Rng;

use crate::cluster::{AfterCut, Journal, Options};
use crate::delay::Delay;
use crate::net::Muted;
use crate::{Cluster, disk, shell};

/// How long hosts may take to be ready.
const READY_MAX: Duration = Duration::from_secs(90);

/// Seconds that a daemon has to report its state for the table of hosts.
const STATUS_SECONDS: &str = "3";

/// Hosts of one cluster. The first founded it.
#[derive(Debug)]
pub struct Hosts {
    /// The hosts, in the order in which they joined.
    pub hosts: Vec<Cluster>,
    weather: Weather,
}

/// What is wrong with the network between hosts, by their places.
#[derive(Debug, Default)]
struct Weather {
    /// Between these no packet passes, in either direction.
    cut: BTreeSet<(usize, usize)>,
    /// Of a hundred packets that reach a host, so many are lost.
    loss: BTreeMap<usize, u8>,
    still: BTreeSet<usize>,
    /// What reaches a host comes late.
    slow: BTreeMap<usize, Delay>,
    /// Hosts that neither send nor receive packets.
    silent: BTreeMap<usize, Muted>,
}

impl Hosts {
    /// Remove every trace of them, all at once: each waits for its jobs to end.
    ///
    /// # Panics
    /// If it fails.
    pub fn purge(&mut self) {
        std::thread::scope(|scope| {
            for host in &mut self.hosts {
                scope.spawn(|| host.purge());
            }
        });
    }

    /// Make `count` hosts and wait until all of them, and the platform, are there.
    ///
    /// # Panics
    /// If they do not come up.
    #[must_use]
    pub fn start(count: usize) -> Hosts {
        Hosts::start_on_disks(&vec![None; count])
    }

    /// The same, some with a disk of their own of that size.
    ///
    /// # Panics
    /// If they do not come up.
    #[must_use]
    pub fn start_on_disks(disks: &[Option<u64>]) -> Hosts {
        Hosts::start_with(&Vec::from_iter(disks.iter().map(|disk| Options { disk_bytes: *disk, ..Options::default() })))
    }

    /// The same, with the options of each host.
    ///
    /// # Panics
    /// If they do not come up.
    #[must_use]
    pub fn start_with(options: &[Options]) -> Hosts {
        let mut first = Cluster::make(Options { is_open: true, ..options[0].clone() });
        first.boot();
        if !Cluster::stack_cache().join("stack").exists() {
            // Else all of them would make it, and the git receiver may go to another than the first.
            let _ = first.slipway(&["host", "start", "--wait"]).ok();
        }
        let mut hosts = Hosts { hosts: vec![first], weather: Weather::default() };
        for options in &options[1..] {
            let host = hosts.join(options.clone());
            hosts.hosts.push(host);
        }
        hosts.wait_ready();
        hosts.hosts[0].make_key();
        hosts
    }

    /// Machines on which no daemon runs, for peers.
    #[must_use]
    pub fn bare(disks: &[Option<u64>]) -> Hosts {
        let hosts =
            disks.iter().map(|disk| Cluster::make(Options { disk_bytes: *disk, ..Options::default() })).collect();
        Hosts { hosts, weather: Weather::default() }
    }

    /// Let one more host in, and start it.
    fn join(&self, options: Options) -> Cluster {
        // It runs for as long as one of its hosts exists.
        let etcd = self.hosts.iter().find_map(Cluster::etcd).cloned();
        let mut host = Cluster::make(Options { joins: Some(self.token()), etcd, ..options });
        host.boot();
        host
    }

    /// Add a host with default options, and wait until it takes jobs.
    pub fn add(&mut self) {
        self.add_with(Options::default());
    }

    /// The same with these options.
    pub fn add_with(&mut self, options: Options) {
        let host = self.join(options);
        let _ = host.slipway(&["host", "start", "--wait"]).ok();
        self.hosts.push(host);
    }

    /// A new host in the place of one that was removed from the cluster.
    pub fn replace(&mut self, host: usize) {
        let new = self.join(self.hosts[host].equipment());
        self.hosts[host] = new;
    }

    /// The same for a machine that gets the address of the old one. The network is healed.
    pub fn replace_at_its_address(&mut self, host: usize) {
        let old = self.hosts.remove(host);
        let options = Options { number: Some(old.net.address().octets()[2]), ..old.equipment() };
        drop(old);
        self.heal();
        let new = self.join(options);
        self.hosts.insert(host, new);
    }

    /// A token, as soon as some host can make one.
    ///
    /// # Panics
    /// If none can.
    #[must_use]
    pub fn token(&self) -> String {
        let made = testkit::wait_until("a token", READY_MAX, || {
            let made = self.hosts.iter().map(|host| host.slipway(&["invite"])).find(|made| made.code == 0);
            made.map(|made| made.stdout)
        });
        made.trim().to_owned()
    }

    /// The place of a host by its name: the first founded the cluster, the others are called as their networks are.
    #[must_use]
    pub fn place(&self, name: &str) -> usize {
        self.hosts.iter().position(|host| host.net.name == name).unwrap_or(0)
    }

    /// The name of the host at a place.
    #[must_use]
    pub fn name(&self, place: usize) -> String {
        if place == 0 { "host1".to_owned() } else { self.hosts[place].net.name.clone() }
    }

    /// Wait until every host takes jobs and all system apps are up.
    pub fn wait_ready(&self) {
        for host in &self.hosts {
            let _ = host.slipway(&["host", "start", "--wait"]).ok();
        }
        self.hosts[0].save_stack();
    }

    /// No packet between the two, or between the first and all others.
    pub fn cut(&mut self, one: usize, other: Option<usize>) {
        let others = (0..self.hosts.len()).filter(|place| other.is_none_or(|other| other == *place) && *place != one);
        self.weather.cut.extend(others.map(|other| (one.min(other), one.max(other))));
        self.set_weather();
    }

    /// Of a hundred packets that reach a host, lose so many.
    pub fn lose(&mut self, host: usize, percent: u8) {
        self.weather.loss.insert(host, percent);
        self.set_weather();
    }

    /// Drop every packet to and from a host, with no reset or ICMP error, until the network is healed.
    pub fn silence(&mut self, host: usize) {
        self.weather.silent.entry(host).or_insert_with(|| Muted::new(&self.hosts[host].net));
        self.set_weather();
    }

    /// Whether no cluster has claimed a machine's data directory.
    pub(crate) fn is_blank(&self, host: usize) -> bool {
        !self.hosts[host].data().join(".slipway").exists()
    }

    /// Have what reaches a host come so much later.
    pub fn delay(&mut self, host: usize, time: Duration) {
        // The one before goes first.
        self.weather.slow.remove(&host);
        let _ = self.weather.slow.insert(host, Delay::new(&self.hosts[host].net, time));
    }

    /// kill -9 of a host's daemon, which is then started again.
    ///
    /// # Errors
    /// If no daemon runs there.
    pub fn restart_daemon(&mut self, host: usize) -> Result<(), String> {
        let cluster = &mut self.hosts[host];
        let pid = cluster.daemon_pid().ok_or("no daemon runs on this host: `boot HOST` starts one")?;
        let _ = cluster.inside("kill", &["-9", &pid.to_string()]);
        cluster.wake();
        cluster.boot();
        Ok(())
    }

    /// Cut the power of a host and leave it off.
    pub fn power_off(&mut self, host: usize) {
        self.weather.still.remove(&host);
        self.hosts[host].power_cut(AfterCut::NothingButDisk);
        // The rules that cut it off or lose its packets went with its firewall.
        self.set_weather();
    }

    /// Cut the power of a host, which then does not even refuse a connection, until the network is healed.
    pub fn unplug(&mut self, host: usize) {
        self.weather.loss.insert(host, 100);
        self.cut(host, None);
        self.power_off(host);
    }

    /// Have all processes of a host stand still.
    pub fn pause(&mut self, host: usize) {
        self.weather.still.insert(host);
        self.signal_all(host, "STOP");
    }

    /// Let them go on.
    pub fn resume(&mut self, host: usize) {
        self.weather.still.remove(&host);
        self.signal_all(host, "CONT");
        self.hosts[host].wake();
    }

    fn signal_all(&self, host: usize, signal: &str) {
        // All but the first process, which nothing inside can stop, and the one that says so.
        let _ = self.hosts[host].inside("kill", &[&format!("-{signal}"), "--", "-1"]);
    }

    /// Leave no byte on the disk of a host's data.
    ///
    /// # Errors
    /// If it is the disk of this machine.
    pub fn fill_disk(&self, host: usize) -> Result<(), String> {
        if self.hosts[host].disk_bytes().is_none() {
            return Err("these hosts have no disks of their own: `up N --disks` makes some that have".to_owned());
        }
        disk::fill(&self.hosts[host].data());
        Ok(())
    }

    /// Leave half a record at the end of the log of a host's store. Its power must be off.
    ///
    /// # Errors
    /// If there is no log.
    pub fn tear(&self, host: usize) -> Result<(), String> {
        let store = self.hosts[host].data().join("store");
        disk::tear(&store, &mut Rng::new(os::entropy::seed())).map(drop)
    }

    /// Cut the power of all at once, and give it back.
    pub fn power_cut_all(&mut self) {
        self.weather.still.clear();
        Cluster::cut_power(&self.hosts, Journal::Lost);
        self.hosts.iter_mut().for_each(|host| host.power_cut(AfterCut::NothingButDisk));
        self.set_weather();
        self.hosts.iter_mut().for_each(Cluster::boot);
    }

    /// The network is well, disks have room, and whatever stood still goes on.
    pub fn heal(&mut self) {
        let still = std::mem::take(&mut self.weather).still;
        still.into_iter().for_each(|host| self.resume(host));
        self.set_weather();
        for host in &self.hosts {
            let _ = std::fs::remove_file(disk::ballast(&host.data()));
        }
    }

    /// What is lost is lost where it arrives: the kernel need not know how to spoil a network.
    fn set_weather(&self) {
        for (place, host) in self.hosts.iter().enumerate().filter(|(_, host)| host.processes().is_some()) {
            let mut rules = String::from("table inet weather {}\ndelete table inet weather\n");
            rules.push_str("table inet weather { chain in { type filter hook prerouting priority -300;\n");
            for (one, other) in &self.weather.cut {
                let from = if *one == place { other } else { one };
                if [*one, *other].contains(&place) {
                    let _ = writeln!(rules, "ip saddr {} drop", self.hosts[*from].net.address());
                }
            }
            if let Some(percent) = self.weather.loss.get(&place) {
                let share = if *percent < 100 { format!("numgen random mod 100 < {percent}") } else { String::new() };
                let _ = writeln!(rules, "iifname {}i {share} drop", host.net.name);
            }
            if self.weather.silent.contains_key(&place) {
                let _ = writeln!(rules, "iifname {}i drop", host.net.name);
            }
            rules.push_str("}\n}\n");
            let _ = shell::run_with_input(host.command("nft".as_ref()).args(["-f", "-"]), rules.as_bytes()).ok();
        }
    }
}

impl Hosts {
    /// One line for each host, with the faults that it suffers. No daemon is asked, so this never waits.
    #[must_use]
    pub fn faults(&self) -> String {
        self.table(&vec![String::new(); self.hosts.len()])
    }

    /// The state that a host's daemon reports.
    fn state(&self, host: usize) -> String {
        if self.weather.still.contains(&host) {
            return "paused".to_owned();
        }
        if self.is_blank(host) {
            return "blank".to_owned();
        }
        let mut command = self.hosts[host].command("timeout".as_ref());
        command.arg(STATUS_SECONDS).arg(shell::binary()).args(["host", "status", "--json"]);
        let status: serde_json::Value = serde_json::from_str(&shell::run(&mut command).stdout).unwrap_or_default();
        status["status"].as_str().unwrap_or("does not answer").to_owned()
    }

    fn table(&self, states: &[String]) -> String {
        let mut table = String::new();
        for (place, (host, state)) in self.hosts.iter().zip(states).enumerate() {
            let mut faults: Vec<String> = Vec::new();
            for (one, other) in &self.weather.cut {
                if [*one, *other].contains(&place) {
                    faults.push(format!("cut from {}", 1 + if *one == place { other } else { one }));
                }
            }
            faults.extend(self.weather.loss.get(&place).map(|percent| format!("loses {percent} %")));
            faults.extend(self.weather.slow.get(&place).map(|slow| format!("{} ms slower", slow.time.as_millis())));
            faults.extend(self.weather.still.contains(&place).then(|| "stands still".to_owned()));
            if self.weather.silent.contains_key(&place) {
                faults.push("silent".to_owned());
            }
            let address = host.net.address();
            let folder = &host.describe()["folder"];
            let _ = writeln!(table, "{}  {address:<14} {state:<16} {folder}  {}", place + 1, faults.join(", "));
        }
        table
    }
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let states: Vec<String> = std::thread::scope(|scope| {
            let asked: Vec<_> = (0..self.hosts.len()).map(|host| scope.spawn(move || self.state(host))).collect();
            asked.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        f.write_str(&self.table(&states))
    }
}
