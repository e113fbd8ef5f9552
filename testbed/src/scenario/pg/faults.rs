//! Seeded faults on three hosts with real Postgres, with a client beside each; in turns with Patroni on three hosts more.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use stdx::Rng;
use types::datastore::View;

use super::patroni::Patroni;
use super::{Audit, Bank, Database};
use crate::cluster::AfterCut;
use crate::scenario::percentile;
use crate::{Hosts, say};

/// All faults. Peers get the first three.
pub const FAULTS: [&str; 11] = [
    "postmaster",
    "host",
    "partition",
    "shim",
    "pause",
    "disk-full",
    "wal-lost",
    "store-leader",
    "controller",
    "slow-disk",
    "hung",
];
const FOR_PEERS: usize = 3;

const PEERS: [(&str, [u32; 5]); 2] = [("patroni", super::patroni::USUAL), ("patroni, tight", super::patroni::TIGHT)];

/// Large enough to be real file systems.
pub const DISKS: [Option<u64>; 3] = [Some(3 << 30); 3];

/// Three hosts with a member on each.
pub(super) trait Subject {
    fn hosts(&mut self) -> &mut Hosts;
    /// Wait until all is well; gives the host of each member and how it is reached: primary, sync, async.
    fn settled(&mut self) -> Result<Vec<(usize, String)>, &'static str>;
    /// What clients try.
    fn ways(&self) -> Vec<String>;
    fn boot(&mut self, host: usize);
    /// Wait until the member on a host has lost its place.
    fn shunned(&self, _host: usize) {}
    fn story(&self, host: usize) -> String;
}

struct Ours<'a> {
    hosts: &'a mut Hosts,
    database: Database,
    way: String,
}

impl Subject for Ours<'_> {
    fn hosts(&mut self) -> &mut Hosts {
        self.hosts
    }

    fn settled(&mut self) -> Result<Vec<(usize, String)>, &'static str> {
        self.hosts.wait_ready();
        let view = self
            .database
            .until(&self.hosts.hosts[0], |view| view.is_settled() && view.members.values().all(|one| !one.report.full));
        let state = view.state.clone().unwrap();
        let seats = [state.primary].into_iter().chain(state.sync).chain(state.asyncs).map(|id| id.seat);
        let way = |seat| format!("host={} {}", view.members[&seat].address, self.database.login);
        Ok(seats.map(|seat| (self.hosts.place(view.wanted.seats[&seat].host.as_str()), way(seat))).collect())
    }

    fn ways(&self) -> Vec<String> {
        vec![self.way.clone()]
    }

    fn boot(&mut self, host: usize) {
        self.hosts.hosts[host].boot();
    }

    fn shunned(&self, host: usize) {
        self.database.until(&self.hosts.hosts[(host + 1) % 3], |view: &View| {
            let seat =
                *view.wanted.seats.iter().find(|(_, seat)| self.hosts.place(seat.host.as_str()) == host).unwrap().0;
            let is_async = view.state.as_ref().unwrap().asyncs.iter().any(|id| id.seat == seat);
            !view.is_ready(seat) || (is_async && view.members[&seat].report.full)
        });
    }

    fn story(&self, host: usize) -> String {
        self.database.story(&self.hosts.hosts[host])
    }
}

/// Run a line among the processes of one host, with its data folder as `$0`.
fn on(hosts: &Hosts, host: usize, line: &str) {
    let host = &hosts.hosts[host];
    let _ = host.inside("bash", &["-ec", line, host.path("data").to_str().unwrap()]).ok();
}

const KILL: &str = "kill -9 $(pgrep -ox postgres)";

/// Gives the host that is to be booted afterwards.
fn strike(hosts: &mut Hosts, fault: &str, host: usize) -> Option<usize> {
    match fault {
        "postmaster" => on(hosts, host, KILL),
        "hung" => on(hosts, host, "kill -STOP $(pgrep -ox postgres)"),
        "shim" => on(hosts, host, "kill -9 $(ps -o ppid= $(ps -o ppid= $(pgrep -of 'slipway member$')))"),
        "wal-lost" => on(hosts, host, r#"mv "$0"/volumes/*/current/database/pg_wal "$0/wal"; rm -r "$0/wal""#),
        "slow-disk" => on(
            hosts,
            host,
            r#"trap '' INT TERM; for _ in {1..10}; do fsfreeze -f "$0"; sleep 0.4; fsfreeze -u "$0"; sleep 0.05; done"#,
        ),
        "pause" => hosts.pause(host),
        "partition" => hosts.cut(host, None),
        "disk-full" => hosts.fill_disk(host).unwrap(),
        "controller" => {
            (0..3).for_each(|each| on(hosts, each, "kill -STOP $(pgrep -f 'slipway controller$') || true"));
            on(hosts, host, KILL);
        }
        "host" => {
            // A machine that is dead does not even refuse.
            hosts.cut(host, None);
            hosts.hosts[host].power_cut(AfterCut::Remains);
            return Some(host);
        }
        "store-leader" => {
            let leader = hosts.place(hosts.hosts[0].json(&["status"])["store"]["leader"].as_str().unwrap());
            hosts.hosts[leader].kill_daemon();
            return Some(leader);
        }
        other => panic!("there is no fault {other}: {FAULTS:?}"),
    }
    None
}

/// One fault on the member with that role. It lasts until writes go on; the outage is counted until all is well again.
fn round(
    subject: &mut dyn Subject,
    bank: &mut Bank,
    fault: &str,
    role: usize,
) -> Result<(Duration, Audit), &'static str> {
    let (host, ways) = (subject.settled()?[role].0, subject.ways());
    bank.start(&subject.hosts().hosts, &ways);
    let start = os::clock::wall().unix_millis();
    let down = strike(subject.hosts(), fault, host);
    if ["host", "partition", "pause", "disk-full", "hung", "store-leader"].contains(&fault) {
        subject.shunned(down.unwrap_or(host));
    }
    bank.goes_on().then_some(()).ok_or("writes do not go on")?;
    subject.hosts().heal();
    if fault == "controller" {
        (0..3).for_each(|each| on(subject.hosts(), each, "kill -9 $(pgrep -f 'slipway controller$') || true"));
    }
    down.into_iter().for_each(|host| subject.boot(host));
    subject.settled()?;
    bank.goes_on().then_some(()).ok_or("writes do not go on after its end")?;
    let members = Vec::from_iter(subject.settled()?.into_iter().map(|(_, way)| way));
    let outage = bank.outage(start);
    if outage > Duration::from_secs(if ["postmaster", "shim", "store-leader"].contains(&fault) { 5 } else { 10 })
        && ways.len() == 1
    {
        say(&subject.story(host));
    }
    Ok((outage, bank.audit(&subject.hosts().hosts[0], &members)))
}

fn open(subject: &mut dyn Subject) -> Bank {
    let primary = subject.settled().unwrap_or_else(|why| panic!("{why}\n{}", subject.story(0))).remove(0).1;
    Bank::open(&subject.hosts().hosts[0], &primary)
}

/// What is to happen.
#[derive(Clone, Debug)]
pub struct Plan<'a> {
    /// Decides the order of faults, and whom they strike.
    pub seed: u64,
    /// How many.
    pub count: usize,
    /// Of which kinds.
    pub faults: Vec<&'a str>,
    /// How often Patroni gets each kind that it can get, in each of its two settings.
    pub peer_rounds: usize,
    /// To how many seconds of the last hour of all that it is restored afterwards.
    pub restores: usize,
}

/// Tells each outage, and then their table.
///
/// # Panics
/// If ours loses anything, or does not come back by itself.
pub fn run(hosts: &mut Hosts, database: &Database, mut plan: Plan<'_>) {
    // A fault would cut the first one short, and no moment before the next could be restored.
    database.backed_up(&hosts.hosts[0], 1);
    let way = database.route(&hosts.hosts[0], "", 3000);
    let mut subjects: Vec<(&str, Box<dyn Subject + '_>)> =
        vec![("slipway", Box::new(Ours { hosts, database: database.clone(), way }))];
    for (name, timing) in PEERS.into_iter().filter(|_| plan.peer_rounds > 0) {
        subjects.push((name, Box::new(Patroni::start(timing))));
    }
    let mut banks = Vec::from_iter(subjects.iter_mut().map(|(_, subject)| open(&mut **subject)));
    let (mut rng, mut outages) = (Rng::new(plan.seed), BTreeMap::<_, Vec<Duration>>::new());
    let (mut first_ms, mut harms) = (None, String::new());
    for number in 0..plan.count {
        let (lap, at) = (number / plan.faults.len(), number % plan.faults.len());
        if at == 0 {
            rng.shuffle(&mut plan.faults);
        }
        let (fault, role) =
            (plan.faults[at], if lap < plan.peer_rounds.max(1) { 0 } else { [0, 0, 0, 0, 1, 1, 2][rng.index(7)] });
        subjects.truncate(if lap < plan.peer_rounds { 3 } else { 1 });
        let turns = if FAULTS[..FOR_PEERS].contains(&fault) { 3 } else { 1 };
        for ((name, subject), bank) in subjects.iter_mut().zip(&mut banks).take(turns) {
            let (start, whom) = (os::clock::now(), ["primary", "sync", "async"][role]);
            let (ended, took) = (round(&mut **subject, bank, fault, role), os::clock::now().since(start));
            let how = ended.map_or_else(str::to_owned, |(outage, audit)| {
                outages.entry((role, whom, fault, *name)).or_default().push(outage);
                format!("no writes for {outage:.2?}, well after {took:.1?}; {audit:?}")
            });
            let line = format!("{} {name}: {fault} of the {whom}: {how}", number + 1);
            say(&line);
            if !ended.is_ok_and(|(_, audit)| audit.is_clean()) {
                // A peer that has come to harm begins anew, so that each harm is told once and the run goes on.
                let Some((_, timing)) = PEERS.into_iter().find(|peer| peer.0 == *name) else {
                    panic!("seed {}: {line}\n{}", plan.seed, String::from_iter((0..3).map(|at| subject.story(at))));
                };
                writeln!(harms, "{line}").unwrap();
                bank.stop();
                *subject = Box::new(Patroni::start(timing));
                *bank = open(&mut **subject);
            }
            first_ms.get_or_insert(os::clock::wall().unix_millis());
        }
    }
    let mut table = format!("{:<38} {:>5} {:>7} {:>7}\n", "seconds without writes", "times", "p50", "longest");
    for ((_, whom, fault, name), all) in outages {
        let [middle, longest] = [50, 100].map(|percent| percentile(all.clone(), percent).as_secs_f64());
        writeln!(table, "{whom:<8} {fault:<13} {name:<15} {:>5} {middle:>7.2} {longest:>7.2}", all.len()).unwrap();
    }
    say(&(table + &harms));
    let (host, last) = (&subjects[0].1.hosts().hosts[0], os::clock::wall().unix_millis() / 1_000);
    let span = last.saturating_sub(first_ms.unwrap_or_default() / 1_000).clamp(1, 3_600);
    for ago in (0..plan.restores).map(|_| rng.below(span)) {
        let audit = banks[0].audit_at(host, database, (last - ago) * 1_000);
        say(&format!("restored to {ago} s before the end: {audit:?}"));
        assert!(audit.is_clean(), "seed {}", plan.seed);
    }
}
