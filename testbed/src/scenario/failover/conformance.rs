//! The life of a datastore, which every engine must get through under writes that are read back after each step.
//!
//! It begins on one host. After each step the primary's host loses its power, and the result is compared with "If lost".

use std::collections::BTreeSet;
use std::time::Duration;

use types::datastore::Kind;
use types::host_loss::{AppLoss, LossCost};

use super::recover;
use crate::cluster::Options;
use crate::scenario::pg::{Database, PATIENCE};
use crate::{Cluster, Hosts, say};

mod damage;
mod logs;
mod ordinary;
mod states;
mod subject;

pub use states::STATES;
pub use subject::Subject;
use subject::now_s;

/// The steps after the growth to three hosts, in the order of a whole life.
pub const STEPS: [&str; 14] = [
    "sync",
    "restart",
    "reboot",
    "switchover",
    "damage",
    "drain",
    "fork",
    "restore",
    "upgrade",
    "ordinary",
    "single",
    "large",
    "standard",
    "logs",
];

/// One loss of a primary's host.
#[derive(Clone, Debug)]
struct Loss {
    estimate: LossCost,
    /// `None` if it was not waited for, because the estimate was "until an operator acts".
    downtime: Option<Duration>,
    lost: Duration,
}

impl Loss {
    /// Whether the downtime or the loss was more than twice the estimate.
    fn is_beyond_estimate(&self) -> bool {
        let exceeds = |time: Duration, estimate_s: u64| time > Duration::from_secs(2 * estimate_s);
        self.downtime.zip(self.estimate.downtime_s).is_some_and(|(time, estimate_s)| exceeds(time, estimate_s))
            || self.estimate.data_s.is_some_and(|estimate_s| exceeds(self.lost, estimate_s))
    }
}

/// A host without power, with each datastore's estimate and downtime.
#[derive(Debug)]
struct Outage {
    struck: usize,
    /// A host that is still up.
    other: usize,
    estimates: Vec<AppLoss>,
    downtimes: Vec<Option<Duration>>,
}

/// A cluster with one datastore of each of some engines.
#[derive(Debug)]
pub struct Life {
    /// Their writers end before the hosts do.
    pub subjects: Vec<Subject>,
    /// The hosts.
    pub hosts: Hosts,
    options: Options,
    losses: Vec<Loss>,
}

impl Life {
    /// Start one host, and create the datastores on it.
    #[must_use]
    pub fn begin(kinds: &[Kind], options: Options) -> Life {
        let hosts = Hosts::start_with(std::slice::from_ref(&options));
        let mut subjects = Vec::from_iter(kinds.iter().map(|kind| Subject::add(&hosts.hosts[0], *kind)));
        for subject in &mut subjects {
            subject.start_writers(&hosts.hosts);
            subject.check(&hosts.hosts[0], false);
        }
        hosts.hosts[0].save_stack();
        Life { subjects, hosts, options, losses: Vec::new() }
    }

    /// Add two hosts, and protect all datastores with the one command.
    pub fn grow(&mut self) {
        for _ in 0..2 {
            self.hosts.add_with(self.options.clone());
        }
        let host = &self.hosts.hosts[0];
        let refused = host.slipway(&["doctor", "--protect"]);
        assert!(refused.code != 0 && refused.stderr.contains("nothing was changed"), "{refused}");
        for subject in &mut self.subjects {
            subject.start_writers(&self.hosts.hosts);
            assert!(refused.stdout.contains(&subject.database.app), "{refused}");
            assert_eq!(subject.if_lost(host).cost.downtime_s, None);
        }
        let protected = host.slipway(&["doctor", "--protect", "--yes"]);
        assert!(protected.code == 0, "{protected}\n{}", self.stories(0));
        say(&protected.stdout);
        self.check("grow");
        let host = &self.hosts.hosts[0];
        for subject in &self.subjects {
            assert!(subject.if_lost(host).cost.downtime_s.is_some(), "{protected}");
        }
    }

    fn check(&mut self, step: &str) {
        for subject in &mut self.subjects {
            subject.check(&self.hosts.hosts[0], false);
        }
        say(&format!("{step}: every write is there"));
    }

    /// Take one of the [`STEPS`] with every datastore, and then lose the host of each primary.
    pub fn step(&mut self, step: &str) {
        if step == "ordinary" {
            return self.ordinary_data();
        }
        if step == "damage" {
            return self.damage_syncs(1, 1);
        }
        if step == "logs" {
            return self.fill_logs();
        }
        if step == "sync" {
            return self.lose_syncs();
        }
        if step == "reboot" {
            self.reboot();
        }
        if step == "drain" {
            let name = self.hosts.name(self.subjects[0].host_of(&self.hosts, 0));
            for verb in ["drain", "undrain"] {
                let _ = self.hosts.hosts[0].slipway(&["host", verb, &name]).ok();
            }
        }
        let host = &self.hosts.hosts[0];
        for subject in &mut self.subjects {
            match step {
                "drain" | "reboot" => drop(subject.database.until(host, is_spread)),
                "restart" | "switchover" | "upgrade" => drop(subject.run(host, &[step])),
                "single" | "standard" | "large" => drop(subject.run(host, &["set", &format!("plan={step}")])),
                "fork" => {
                    let began_s = now_s();
                    subject.run(host, &["fork"]);
                    let fork = Database::of(host, &subject.database.app, "FORK_URL");
                    subject.check_fork(host, &fork, began_s);
                    fork.remove(host);
                }
                "restore" => subject.restore_and_undo(host),
                other => panic!("there is no step {other}: {STEPS:?}"),
            }
        }
        self.check(step);
        self.lose_primaries(step);
    }

    /// Lose the host of each datastore's sync. Its primary's commits wait meanwhile, and must not hold up the naming of another.
    fn lose_syncs(&mut self) {
        for at in 0..self.subjects.len() {
            let outage = self.strike(self.subjects[at].host_of(&self.hosts, 1));
            let story = self.subjects[at].database.story(&self.hosts.hosts[outage.other]);
            assert!(!story.contains("read the database's response"), "a query of the member has timed out\n{story}");
            self.mend(outage, "sync", |other| other == at);
        }
    }

    /// Stop and start the host of a primary, as for maintenance. No database may be copied.
    fn reboot(&self) {
        let copies = || Vec::from_iter(self.subjects.iter().map(|subject| subject.copies(&self.hosts)));
        let before = copies();
        let host = &self.hosts.hosts[self.subjects[0].host_of(&self.hosts, 0)];
        let _ = host.slipway(&["host", "stop", "--drain"]).ok();
        let _ = host.slipway(&["host", "start", "--wait"]).ok();
        assert_eq!(copies(), before, "{}", self.stories(0));
    }

    /// Each engine's primary is lost while its standbys still apply the changes.
    fn ordinary_data(&mut self) {
        for at in 0..self.subjects.len() {
            let (subject, host) = (&self.subjects[at], &self.hosts.hosts[0]);
            ordinary::prepare(subject, host);
            ordinary::change(subject, host);
            let before = ordinary::summary(subject, host);
            self.lose(self.subjects[at].host_of(&self.hosts, 0), "ordinary");
            let (subject, host) = (&self.subjects[at], &self.hosts.hosts[0]);
            assert_eq!(ordinary::summary(subject, host), before);
            ordinary::remove(subject, host);
        }
    }

    /// Lose the host of each datastore's primary once.
    pub fn lose_primaries(&mut self, step: &str) {
        let mut done = BTreeSet::new();
        for at in 0..self.subjects.len() {
            if !done.contains(&at) {
                done.extend(self.lose(self.subjects[at].host_of(&self.hosts, 0), step));
            }
        }
    }

    /// Lose a host and give it back. Returns the places of the datastores whose primaries were there.
    fn lose(&mut self, struck: usize, step: &str) -> Vec<usize> {
        let led =
            Vec::from_iter((0..self.subjects.len()).filter(|at| self.subjects[*at].host_of(&self.hosts, 0) == struck));
        let outage = self.strike(struck);
        assert!(outage.downtimes.iter().flatten().all(|time| *time < PATIENCE), "{}", self.stories(outage.other));
        self.mend(outage, step, |at| led.contains(&at));
        led
    }

    /// Read "If lost", cut the power of a host, and wait for the failovers that it has promised.
    fn strike(&mut self, struck: usize) -> Outage {
        let other = (struck + 1) % self.hosts.hosts.len();
        let estimates = Vec::from_iter(self.subjects.iter().map(|subject| subject.if_lost(&self.hosts.hosts[other])));
        let began_s = now_s();
        self.hosts.unplug(struck);
        let cut_s = now_s();
        let wait = |subject: &Subject| {
            subject.next_write(cut_s).map_or(PATIENCE, |time| time + Duration::from_secs_f64(cut_s - began_s))
        };
        let both = self.subjects.iter().zip(&estimates);
        let downtimes = Vec::from_iter(both.map(|(subject, estimate)| estimate.cost.downtime_s.map(|_| wait(subject))));
        // Before the host returns, while the logs still end with the failover.
        for ((subject, estimate), downtime) in self.subjects.iter().zip(&estimates).zip(&downtimes) {
            if (Loss { estimate: estimate.cost, downtime: *downtime, lost: Duration::ZERO }).is_beyond_estimate() {
                say(&subject.database.story(&self.hosts.hosts[other]));
            }
        }
        Outage { struck, other, estimates, downtimes }
    }

    /// Give the host back, check the data, and record the losses of the datastores that count.
    fn mend(&mut self, outage: Outage, step: &str, counts: impl Fn(usize) -> bool) {
        let Outage { struck, other, estimates, downtimes } = outage;
        recover(&mut self.hosts, &[struck]);
        for (at, (subject, estimate)) in self.subjects.iter_mut().zip(estimates).enumerate() {
            let lost = subject.check(&self.hosts.hosts[other], estimate.cost.data_s != Some(0));
            let loss = Loss { estimate: estimate.cost, downtime: downtimes[at], lost };
            if counts(at) {
                let (engine, summary) = (subject.kind.as_str(), estimate.summary);
                let verdict = if loss.is_beyond_estimate() { "; BEYOND the estimate" } else { "" };
                say(&format!(
                    "{step}: {engine}: \"{summary}\"; down for {:.1?}, lost {lost:.2?}{verdict}",
                    loss.downtime
                ));
                self.losses.push(loss);
            }
        }
    }

    fn stories(&self, host: usize) -> String {
        self.subjects.iter().map(|subject| subject.database.story(&self.hosts.hosts[host])).collect()
    }

    /// The figures of all losses so far.
    #[must_use]
    pub fn summary(&self) -> String {
        let downtimes = Vec::from_iter(self.losses.iter().filter_map(|loss| loss.downtime));
        format!(
            "{} estimates, of which {} promised a time: {}; {} were beyond twice their estimate\n",
            self.losses.len(),
            downtimes.len(),
            super::spread(&downtimes),
            self.losses.iter().filter(|loss| loss.is_beyond_estimate()).count()
        )
    }
}

/// Change the plan of an existing datastore in both directions, under writes. `check_data` reads its earlier data from each new primary.
pub fn change_plans(hosts: &[Cluster], app: &str, kind: Kind, check_data: impl Fn()) {
    let host = &hosts[0];
    let mut subject = Subject::of(host, app, kind);
    subject.start_writers(hosts);
    let plans = if subject.settled(host).wanted.members == 1 { ["standard", "single"] } else { ["single", "standard"] };
    for plan in plans {
        subject.check(host, false);
        subject.run(host, &["set", &format!("plan={plan}")]);
        if plan == "standard" {
            subject.run(host, &["switchover"]);
        }
        subject.check(host, false);
        check_data();
    }
}

/// Whether a datastore is settled with each member on a host of its own.
fn is_spread(view: &types::datastore::View) -> bool {
    let hosts = BTreeSet::from_iter(view.wanted.seats.values().map(|slot| &slot.host));
    view.is_settled() && hosts.len() == view.wanted.seats.len()
}
