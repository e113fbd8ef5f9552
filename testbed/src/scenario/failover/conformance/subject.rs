//! One datastore of the suite, with the writers that reach it through a route and the record of their acknowledged writes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use types::datastore::{Kind, MemberSlot, View};
use types::host_loss::AppLoss;

use crate::scenario::pg::{Database, PATIENCE, beside};
use crate::shell::{self, Output};
use crate::{Cluster, Hosts};

/// The port of the first engine's route.
const FIRST_PORT: u16 = 3_010;

/// The most that a failover of Redis may lose, in seconds.
const REDIS_LOSS_S_MAX: f64 = 1.0;

/// A write that was acknowledged. Its times are in seconds since 1970.
#[derive(Clone, Debug)]
struct Write {
    sent_s: f64,
    acknowledged_s: f64,
    name: String,
}

/// The present time, as the writers note it.
pub(super) fn now_s() -> f64 {
    Duration::from_millis(os::clock::wall().unix_millis()).as_secs_f64()
}

/// A datastore in an app of its own.
#[derive(Debug)]
pub struct Subject {
    /// Its engine.
    pub kind: Kind,
    /// The datastore.
    pub database: Database,
    port: u16,
    history: PathBuf,
    writers: Vec<Child>,
    /// The writes that were lost as the product allows.
    forgiven: BTreeSet<String>,
}

impl Drop for Subject {
    fn drop(&mut self) {
        self.stop_writers();
    }
}

impl Subject {
    /// Create it with the default plan.
    pub(super) fn add(host: &Cluster, kind: Kind) -> Subject {
        let app = format!("shop-{}", kind.engine().command);
        let _ = host.slipway(&["create", &app, "--no-remote"]).ok();
        let _ = host.slipway(&["--app", &app, "resource", "add", kind.as_str()]).ok();
        Subject::of(host, &app, kind)
    }

    /// Give an app's datastore a table for the writes, and a route.
    pub(super) fn of(host: &Cluster, app: &str, kind: Kind) -> Subject {
        let database = Database::of(host, app, &format!("{}_URL", kind.engine().variable_prefix));
        let place = Kind::ALL.iter().position(|other| *other == kind).unwrap();
        let port = FIRST_PORT + u16::try_from(place).unwrap();
        let history = host.path(&format!("{app}-{place}.history"));
        std::fs::write(&history, "").unwrap();
        let subject = Subject { kind, database, port, history, writers: Vec::new(), forgiven: BTreeSet::new() };
        if kind != Kind::Redis {
            subject.send(host, "create table writes (id char(32) primary key);");
        }
        let name = subject.settled(host).wanted.name.to_string();
        let _ = host
            .slipway(&["--app", &name, "route", "add", &format!("tcp:{port}"), "--service", &name, "--leader"])
            .ok();
        subject
    }

    pub(super) fn command(&self, host: &Cluster, args: &[&str]) -> Command {
        let mut command = host.command(&host.binary());
        command
            .args(["--app", &self.database.app, self.kind.engine().command, "--resource", &self.database.id])
            .args(args);
        command
    }

    fn checked(&self, host: &Cluster, out: Output) -> String {
        assert!(out.code == 0, "{out}\n{}", self.database.story(host));
        out.stdout
    }

    /// Run its engine's command, which must succeed.
    pub fn run(&self, host: &Cluster, args: &[&str]) -> String {
        self.checked(host, shell::run(&mut self.command(host, args)))
    }

    /// Send statements or commands to its console. Returns the words of the output.
    pub fn send(&self, host: &Cluster, input: &str) -> String {
        let console: &[&str] = match self.kind {
            Kind::Postgres => &["psql", "--", "-Atq", "-v", "ON_ERROR_STOP=1"],
            Kind::Redis => &["cli"],
            Kind::Mysql => &["console", "--", "-N"],
        };
        let output = self.checked(host, shell::run_with_input(&mut self.command(host, console), input.as_bytes()));
        Vec::from_iter(output.split_whitespace()).join(" ")
    }

    /// Wait until it has all of its members.
    pub fn settled(&self, host: &Cluster) -> View {
        self.database.until(host, View::is_settled)
    }

    /// The place of the host of its primary, or of the standby at this place in the chain.
    #[must_use]
    pub fn host_of(&self, hosts: &Hosts, place: usize) -> usize {
        let view = self.database.until(&hosts.hosts[0], |view| view.serving().is_some());
        let state = view.state.unwrap();
        let member = [&state.primary].into_iter().chain(&state.sync).chain(&state.asyncs).nth(place).unwrap();
        hosts.place(view.wanted.seats[&member.seat].host.as_str())
    }

    /// The line "If lost" of its app.
    #[must_use]
    pub fn if_lost(&self, host: &Cluster) -> AppLoss {
        let read =
            || host.controller().call(&api::controller::APP_HOST_LOSS, &[&self.database.app], &()).ok()?.apps.pop();
        testkit::wait_until("the cost of a loss", PATIENCE, read)
    }

    fn checker(&self, host: &Cluster, verb: &str, database: &Database, address: &str) -> Command {
        let mut command = beside(host, testkit::cached("python/bin/python").to_str().unwrap());
        command.args(["-c", include_str!("../checker.py"), verb]).arg(&self.history).arg(self.kind.as_str());
        command.args(database.login.split([' ', '=']).skip(3).step_by(2)).arg(address);
        command
    }

    /// Run a verb of the checker through the route, as an app would. It must succeed.
    pub(super) fn act(&self, host: &Cluster, verb: &str) {
        let mut command = self.checker(host, verb, &self.database, &format!("127.0.0.1:{}", self.port));
        self.checked(host, shell::run(&mut command));
    }

    /// Each slot with the inode of its copy, which a new copy replaces.
    pub(super) fn copies(&self, hosts: &Hosts) -> Vec<(u8, String)> {
        let inode = |(number, slot): (u8, MemberSlot)| {
            let host = &hosts.hosts[hosts.place(slot.host.as_str())];
            let copy = format!("{}/current", self.database.volume(host, number));
            (number, host.inside("stat", &["-c", "%i %w", &copy]).ok())
        };
        self.settled(&hosts.hosts[0]).wanted.seats.into_iter().map(inode).collect()
    }

    /// Have a writer beside each host.
    pub(super) fn start_writers(&mut self, hosts: &[Cluster]) {
        let address = format!("127.0.0.1:{}", self.port);
        for host in &hosts[self.writers.len()..] {
            self.writers
                .push(self.checker(host, "write", &self.database, &address).stdin(Stdio::piped()).spawn().unwrap());
        }
    }

    fn stop_writers(&mut self) {
        self.writers.iter_mut().for_each(|writer| drop(writer.stdin.take()));
        self.writers.drain(..).for_each(|mut writer| drop(writer.wait()));
    }

    fn writes(&self) -> Vec<Write> {
        let text = std::fs::read_to_string(&self.history).unwrap();
        let parse = |line: &str| {
            let [_, sent, acknowledged, name] = Vec::from_iter(line.strip_suffix('\n')?.split(' '))[..] else {
                return None;
            };
            Some(Write {
                sent_s: sent.parse().ok()?,
                acknowledged_s: acknowledged.parse().ok()?,
                name: name.to_owned(),
            })
        };
        text.split_inclusive('\n').filter_map(parse).collect()
    }

    /// Wait until a write that was sent after `since_s` is acknowledged. Returns the time until then, if it happens.
    pub(super) fn next_write(&self, since_s: f64) -> Option<Duration> {
        let first = testkit::wait_for(PATIENCE, || self.writes().into_iter().find(|write| write.sent_s > since_s))?;
        Some(Duration::from_secs_f64(first.acknowledged_s - since_s))
    }

    /// The same, which must happen.
    pub(super) fn await_write(&self, host: &Cluster, since_s: f64) {
        let is_written = self.next_write(since_s).is_some();
        assert!(is_written, "{} takes no writes\n{}", self.database.app, self.database.story(host));
    }

    fn names(&self, host: &Cluster, database: &Database, address: &str) -> Option<BTreeSet<String>> {
        let out = shell::run(&mut self.checker(host, "names", database, address));
        (out.code == 0).then(|| out.stdout.split_whitespace().map(str::to_owned).collect())
    }

    /// The acknowledged writes from before `until_s` that the primary of this datastore or of its fork lacks.
    fn lost(&self, host: &Cluster, database: &Database, until_s: f64) -> Vec<Write> {
        let mut writes = self.writes();
        let read = || self.names(host, database, &database.view(host)?.serving()?.address);
        let names = testkit::wait_until("the primary's data", PATIENCE, read);
        assert!(writes.iter().any(|write| write.acknowledged_s < until_s), "nothing was written");
        writes.retain(|write| write.acknowledged_s < until_s && !names.contains(&write.name));
        writes.retain(|write| !self.forgiven.contains(&write.name));
        writes
    }

    /// Check that a fork has every write from before a time.
    pub(super) fn check_fork(&self, host: &Cluster, fork: &Database, until_s: f64) {
        let lost = self.lost(host, fork, until_s);
        assert!(lost.is_empty(), "the fork of {} lacks {} writes: {:?}", self.database.app, lost.len(), lost[0]);
    }

    /// Go back to a backup, and run the printed undo at once. Only the writes to the restored data may be lost.
    pub(super) fn restore_and_undo(&mut self, host: &Cluster) {
        self.run(host, &["backups", "create"]);
        let at = os::clock::wall().to_string();
        let at_s = now_s();
        self.await_write(host, at_s);
        let restored = shell::run(&mut self.command(host, &["restore", "--at", &at, "--yes"]));
        let Some((_, undo)) = restored.stderr.split_once("undo: ") else {
            panic!("{restored}\n{}", self.database.story(host));
        };
        let read_s = now_s();
        let primary = self.database.view(host).unwrap().primary().unwrap().address.clone();
        let names = testkit::wait_until("the restored data", PATIENCE, || self.names(host, &self.database, &primary));
        self.run(host, &["restore", "--at", undo.split(' ').nth(4).unwrap(), "--yes"]);
        let undone_s = now_s();
        for write in self.writes().into_iter().filter(|write| write.sent_s > at_s && write.sent_s <= undone_s) {
            if write.acknowledged_s >= read_s || names.contains(&write.name) {
                self.forgiven.extend([write.name]);
            }
        }
    }

    /// Check that every acknowledged write is there, and reaches each standby. After a failover Redis may lack a second of them.
    /// Returns the time that the lost ones span.
    pub(super) fn check(&mut self, host: &Cluster, has_failed_over: bool) -> Duration {
        let view = self.settled(host);
        self.await_write(host, now_s());
        let lost = self.lost(host, &self.database, f64::MAX);
        let times = || lost.iter().map(|write| write.sent_s);
        let span_s = times().reduce(f64::max).unwrap_or(0.0) - times().reduce(f64::min).unwrap_or(0.0);
        let is_allowed = self.kind == Kind::Redis && has_failed_over && span_s <= REDIS_LOSS_S_MAX;
        assert!(lost.is_empty() || is_allowed, "{} lost {lost:?}\n{}", self.database.app, self.database.story(host));
        self.forgiven.extend(lost.iter().map(|write| write.name.clone()));
        // Apps cannot read the standbys of Redis. The failover after each step reads them.
        let kept = Vec::from_iter(self.writes().into_iter().filter(|write| !self.forgiven.contains(&write.name)));
        for member in view.members.values().filter(|_| self.kind != Kind::Redis) {
            let has_all = |names: &BTreeSet<String>| kept.iter().all(|write| names.contains(&write.name));
            let found =
                testkit::wait_for(PATIENCE, || self.names(host, &self.database, &member.address).filter(has_all));
            assert!(found.is_some(), "{} lacks writes\n{}", member.report.id, self.database.story(host));
        }
        Duration::from_secs_f64(span_s)
    }
}
