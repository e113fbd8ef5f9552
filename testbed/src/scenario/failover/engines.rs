//! Seeded faults on the host of a Redis and a MariaDB member, with a client beside each host that writes to every member.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use stdx::Rng;
use types::datastore::View;

use super::{await_page, recover, spread};
use crate::scenario::pg::{Database, PATIENCE, beside};
use crate::{Cluster, Hosts, say, shell};

/// All faults. `all` cuts the power of every host, and starts two of them.
pub const FAULTS: [&str; 5] = ["power", "partition", "pause", "disk-full", "all"];

/// The most that Redis may lose, in seconds.
const REDIS_LOSS_S_MAX: f64 = 1.0;

/// The comparison of a round's acknowledgements with the data.
#[derive(Clone, Copy, Debug, serde::Deserialize)]
struct Audit {
    acknowledged: u64,
    lost: u64,
    /// The time between the first and the last lost write.
    lost_s: f64,
    /// Writes that a former primary acknowledged, and that were sent after its successor had acknowledged one.
    of_deposed: u64,
    /// Standbys that end up with other rows.
    divergent: u64,
    outage_s: f64,
}

/// A datastore of the app `shop`, with its clients.
#[derive(Debug)]
pub struct Engine {
    name: &'static str,
    /// The datastore.
    pub database: Database,
    history: PathBuf,
    clients: Vec<Child>,
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Engine {
    /// The app's `redis` or `mysql`.
    #[must_use]
    pub fn of(host: &Cluster, name: &'static str) -> Engine {
        let database = Database::of(host, "shop", &format!("{}_URL", name.to_uppercase()));
        let engine = Engine { name, database, history: host.path(&format!("{name}.history")), clients: Vec::new() };
        if name == "mysql" {
            engine.run(host, &["console", "--", "-e", "create table if not exists writes (id char(32) primary key)"]);
        }
        engine
    }

    /// Run its command, which must succeed.
    pub fn run(&self, host: &Cluster, args: &[&str]) -> String {
        let out = host.slipway(&[&["--app", "shop", self.name], args].concat());
        assert!(out.code == 0, "{out}\n{}", self.story(host));
        out.stdout
    }

    fn story(&self, host: &Cluster) -> String {
        [&["logs", "--init", "--lines", "200"][..], &["info"]]
            .map(|args| host.slipway(&[&["--app", "shop", self.name], args].concat()).to_string())
            .join("\n")
    }

    /// Wait until it has all of its members.
    #[must_use]
    pub fn settled(&self, host: &Cluster) -> View {
        let is_well = |view: &View| view.is_settled() && view.members.values().all(|member| !member.report.full);
        let view = testkit::wait_for(PATIENCE, || self.database.view(host).filter(is_well));
        view.unwrap_or_else(|| panic!("{} does not get all its members\n{}", self.name, self.story(host)))
    }

    /// The members' slots: the primary, the sync and the rest.
    fn slots(view: &View) -> Vec<u8> {
        view.state
            .iter()
            .flat_map(|state| [&state.primary].into_iter().chain(&state.sync).chain(&state.asyncs))
            .map(|id| id.seat)
            .collect()
    }

    fn checker(&self, host: &Cluster, verb: &str, view: &View) -> Command {
        let mut command = beside(host, testkit::cached("python/bin/python").to_str().unwrap());
        command.args(["-c", include_str!("checker.py"), verb]).arg(&self.history).arg(self.name);
        command.args(self.database.login.split([' ', '=']).skip(3).step_by(2));
        command.args(Engine::slots(view).iter().filter_map(|slot| Some(&view.members.get(slot)?.address)));
        command
    }

    /// Start a client beside each host, with an empty history.
    pub fn start(&mut self, hosts: &Hosts) {
        let view = self.settled(&hosts.hosts[0]);
        std::fs::write(&self.history, "").unwrap();
        self.connect(hosts, &view);
        self.await_writes(&hosts.hosts[0]);
    }

    /// Replace the clients with ones that write to the members in this view.
    fn connect(&mut self, hosts: &Hosts, view: &View) {
        self.stop();
        self.clients = hosts
            .hosts
            .iter()
            .map(|host| self.checker(host, "write", view).stdin(Stdio::piped()).spawn().unwrap())
            .collect();
    }

    /// Wait for more acknowledgements than can have been on their way.
    fn await_writes(&self, host: &Cluster) {
        let size = || self.history.metadata().unwrap().len();
        let before = size();
        assert!(
            testkit::wait_for(PATIENCE, || (size() > before + 3_000).then_some(())).is_some(),
            "{} takes no writes\n{}",
            self.name,
            self.story(host)
        );
    }

    fn stop(&mut self) {
        self.clients.iter_mut().for_each(|client| drop(client.stdin.take()));
        self.clients.drain(..).for_each(|mut client| drop(client.wait()));
    }

    /// End the clients, and check their history. Returns the longest time without a write, the lost writes and a description.
    pub fn audit(&mut self, host: &Cluster) -> (Duration, u64, String) {
        let view = self.settled(host);
        self.await_writes(host);
        self.stop();
        let audit: Audit = serde_json::from_str(&shell::run(&mut self.checker(host, "audit", &view)).ok()).unwrap();
        let is_within = audit.lost == 0 || (self.name == "redis" && audit.lost_s <= REDIS_LOSS_S_MAX);
        assert!(is_within && audit.of_deposed + audit.divergent == 0, "{}: {audit:?}\n{}", self.name, self.story(host));
        if audit.outage_s > 15.0 {
            say(&self.story(host));
        }
        let text = format!(
            "{} {:.1} s, {} of {} lost ({:.3} s)",
            self.name, audit.outage_s, audit.lost, audit.acknowledged, audit.lost_s
        );
        (Duration::from_secs_f64(audit.outage_s), audit.lost, text)
    }
}

/// Make a member on `host` the primary.
fn lead_from(engine: &Engine, hosts: &Hosts, host: usize) {
    let view = engine.settled(&hosts.hosts[0]);
    let slot = *view.wanted.seats.iter().find(|(_, slot)| hosts.place(slot.host.as_str()) == host).unwrap().0;
    if Engine::slots(&view)[0] != slot {
        engine.run(&hosts.hosts[0], &["promote", &format!("m{slot}")]);
    }
}

/// Returns the hosts that are off.
fn strike(hosts: &mut Hosts, fault: &str, host: usize) -> Vec<usize> {
    match fault {
        "power" => hosts.unplug(host),
        "partition" => hosts.cut(host, None),
        "pause" => hosts.pause(host),
        "disk-full" => hosts.fill_disk(host).unwrap(),
        "all" => {
            Cluster::cut_power(&hosts.hosts, crate::cluster::Journal::Lost);
            hosts.unplug(host);
            for other in (0..3).filter(|other| *other != host) {
                hosts.power_off(other);
                hosts.hosts[other].boot();
            }
        }
        other => panic!("there is no fault {other}: {FAULTS:?}"),
    }
    Vec::from_iter(["power", "all"].contains(&fault).then_some(host))
}

/// The app's jobs that are up, each with its host.
fn jobs(host: &Cluster) -> Vec<String> {
    let all = host.json(&["--app", "shop", "ps"]);
    let up = all.as_array().unwrap().iter().filter(|job| job["state"] == "up");
    up.map(|job| format!("{} {}", job["type"].as_str().unwrap(), job["id"].as_str().unwrap())).collect()
}

/// Run faults of the given kinds in turn on a cluster with the app `shop`. Three of four strike both primaries. Returns a summary.
///
/// # Panics
/// If a promise is broken, or anything does not come back by itself.
pub fn run(hosts: &mut Hosts, count: usize, faults: &[&str], seed: u64) -> String {
    let mut engines = ["redis", "mysql"].map(|name| Engine::of(&hosts.hosts[0], name));
    let mut rng = Rng::new(seed);
    let mut times: BTreeMap<String, Vec<Duration>> = BTreeMap::new();
    let mut lost = [0; 2];
    let mut restarts = 0;
    for number in 0..count {
        let fault = faults[number % faults.len()];
        let is_primary = number < faults.len() || rng.below(4) > 0;
        let view = engines[1].settled(&hosts.hosts[0]);
        let struck = hosts.place(view.wanted.seats[&Engine::slots(&view)[usize::from(!is_primary)]].host.as_str());
        if is_primary {
            lead_from(&engines[0], hosts, struck);
        }
        let other = (struck + 1) % 3;
        for path in ["/mysql", "/redis"] {
            await_page(&hosts.hosts[other], "shop", path, os::clock::now());
        }
        let before = jobs(&hosts.hosts[other]);
        engines.iter_mut().for_each(|engine| engine.start(hosts));
        let began = os::clock::now();
        let off = strike(hosts, fault, struck);
        for engine in &mut engines {
            let has_left = |view: &View| {
                let roles = Vec::from_iter(Engine::slots(view).into_iter().take(2));
                view.serving().is_some()
                    && roles.iter().all(|slot| hosts.place(view.wanted.seats[slot].host.as_str()) != struck)
            };
            let left = testkit::wait_for(PATIENCE, || engine.database.view(&hosts.hosts[other]).filter(has_left));
            assert!(
                left.is_some(),
                "{} does not fail over after {fault}\n{}",
                engine.name,
                engine.story(&hosts.hosts[other])
            );
            // After a boot, members may have other addresses.
            left.iter().filter(|_| fault == "all").for_each(|view| engine.connect(hosts, view));
            engine.await_writes(&hosts.hosts[other]);
        }
        for path in ["/mysql", "/redis"] {
            let took = await_page(&hosts.hosts[other], "shop", path, began).1;
            times.entry(format!("the page {path} works")).or_default().extend((fault != "all").then_some(took));
        }
        let after = jobs(&hosts.hosts[other]);
        let is_spared = |job: &&String| {
            fault != "all" && hosts.place(job.split(' ').nth(1).unwrap().rsplitn(6, '-').last().unwrap()) != struck
        };
        let restarted = Vec::from_iter(before.iter().filter(is_spared).filter(|job| !after.contains(job)));
        restarts += restarted.len();
        recover(hosts, &off);
        let mut line = format!("{} {fault} of the {}:", number + 1, if is_primary { "primary" } else { "sync" });
        for (engine, lost) in engines.iter_mut().zip(&mut lost) {
            let (outage, count, text) = engine.audit(&hosts.hosts[other]);
            times
                .entry(format!(
                    "{} takes writes after {fault}{}",
                    engine.name,
                    if is_primary { "" } else { " of a standby" }
                ))
                .or_default()
                .push(outage);
            *lost += count;
            line = format!("{line} {text};");
        }
        say(&format!("{line} restarted {restarted:?}; round {:.0?}", os::clock::now().since(began)));
    }
    let table =
        Vec::from_iter(times.iter().map(|(what, all)| format!("{what}, {} times: {}\n", all.len(), spread(all))))
            .concat();
    format!(
        "{table}lost writes: Redis {}, MariaDB {}; restarts of the app's jobs on other hosts: {restarts}\n",
        lost[0], lost[1]
    )
}
