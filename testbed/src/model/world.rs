//! Runs sequences on a cluster of three hosts, and checks the rules after each move.

pub(super) mod terminal;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use api::controller as endpoints;
use serde_json::json;
use testkit::{TempDir, wait_for};

use self::terminal::Terminal;
use super::observe::{self, PROJECT, View, WRITER};
use super::state::State;
use super::step::{Action, Caller, Disturbance, Move, Step};
use super::visit::{Address, AnonymousClient, Member};
use super::{Failure, Rule, Violation};
use crate::cluster::Options;
use crate::shell::Output;
use crate::{Cluster, Hosts, images, say};

/// The time in which a command must end, and the cluster must reach the expected state.
const LIMIT: Duration = Duration::from_secs(120);

/// The time after which a user gives up on a command while a host is away.
const PATIENCE: Duration = Duration::from_secs(20);

/// The time in which the cluster recovers from a fault, and carries on with a command that has not reported success.
const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// The time at which the cluster must be in the expected state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    /// Every command has ended with its result, and nothing has disturbed it.
    Now,
    /// A command was interrupted or goes on, or a host has left or returned.
    AfterRecovery,
}

const LAYERS: [&str; 10] =
    ["run", "git", "static", "python-3.13", "installer", "redis", "mysql", "postgres", "postgresql-18", "pgbouncer"];

/// Today's commands, with their spellings in 103bc085.
const OLD_SPELLINGS: [(&str, &str); 4] = [
    ("process set", "limit set"),
    ("pg restore --at", "pg pitr"),
    ("redis restore --at", "redis rollback"),
    ("mysql restore --at", "mysql rollback"),
];

/// A cluster with scheduled backups, on which sequences run one after the other.
#[derive(Debug)]
pub struct World {
    hosts: Hosts,
    terminal: Terminal,
    /// The place of the host that is switched off.
    away: Option<usize>,
    is_clock_ahead: bool,
    /// The values of the placeholders in commands.
    words: BTreeMap<String, String>,
    /// The printed commands that were tried.
    tried: BTreeSet<String>,
    commands: usize,
    /// The spellings to replace for the binary under test.
    spellings: &'static [(&'static str, &'static str)],
    /// Whether that binary has `route visitors`.
    has_guards: bool,
    /// Whether it has `project`, with revisions. Earlier ones have `compose`.
    has_revisions: bool,
    _backups: TempDir,
}

impl Due {
    fn limit(self) -> Duration {
        match self {
            Due::Now => Duration::ZERO,
            Due::AfterRecovery => RECOVERY_MAX,
        }
    }
}

fn broken(rule: Rule, evidence: &impl ToString) -> Violation {
    Violation { rule, evidence: evidence.to_string() }
}

/// Repeat a check until it passes. Returns its last error otherwise.
fn eventually<T>(limit: Duration, mut check: impl FnMut() -> Result<T>) -> Result<T, Violation> {
    let mut last = String::new();
    wait_for(limit, || check().map_err(|error| last = format!("{error:#}")).ok())
        .ok_or_else(|| broken(Rule::Convergence, &last))
}

impl World {
    /// # Panics
    /// If the cluster does not come up.
    #[must_use]
    pub fn start() -> World {
        let hosts = Hosts::start_with(&vec![Options { layers: Some(&LAYERS), ..Options::default() }; 3]);
        let host = &hosts.hosts[0];
        let backups = TempDir::new("model");
        let _ = host.slipway(&["backups", "setup", backups.path().to_str().unwrap(), "--drill-every", "0"]).ok();
        images::import(host, "box:1", &[images::busybox()], &json!({ "Cmd": ["/bin/sh"] }));
        let names = api::cell::HOSTS.list(&observe::store(host), &[]).unwrap().0;
        let words = names.into_iter().map(|row| (format!("HOST{}", hosts.place(&row.id)), row.id)).collect();
        let terminal = Terminal::open(host);
        let is_old = !host.slipway(&["pg", "restore", "--help"]).ok().contains("--at");
        World {
            has_guards: host.slipway(&["route", "visitors", "--help"]).code == 0,
            has_revisions: host.slipway(&["project", "rollback", "--help"]).code == 0,
            hosts,
            terminal,
            away: None,
            is_clock_ahead: false,
            words,
            tried: BTreeSet::new(),
            commands: 0,
            spellings: if is_old { &OLD_SPELLINGS } else { &[] },
            _backups: backups,
        }
    }

    /// Remove the cluster.
    ///
    /// # Panics
    /// If a host keeps a deleted volume. Hosts remove those once a minute, so this is not checked after each sequence.
    pub fn stop(mut self) {
        let store = observe::store(self.host());
        let is_removed =
            || api::cell::VOLUMES.select(&store, Some).ok()?.iter().all(|row| !row.value.unwanted).then_some(());
        testkit::wait_until("the removal of deleted volumes", LIMIT * 2, is_removed);
        self.hosts.purge();
    }

    /// The number of commands, requests and faults so far.
    #[must_use]
    pub fn commands(&self) -> usize {
        self.commands
    }

    fn host(&self) -> &Cluster {
        &self.hosts.hosts[0]
    }

    fn member(&self) -> Member<'_> {
        self.terminal.member(self.host())
    }

    /// Run the moves that fit, end all faults, and remove everything that the moves have created.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn play(&mut self, moves: &[Move]) -> Result<(), Failure> {
        let mut state = State::default();
        let mut played = Vec::new();
        let mut run = |world: &mut World, one: Move, state: &mut State| {
            if !world.has_guards && matches!(one.step, Step::ToggleGuard(..) | Step::ToggleProjectLogin)
                || !world.has_revisions
                    && matches!(one.step, Step::ComposePromote | Step::MoveRedisIn(_) | Step::SetUpdates)
            {
                return Ok(());
            }
            let Some(after) = state.expect(&one) else { return Ok(()) };
            played.push(one);
            one.lines(state).iter().for_each(|line| say(line));
            world.take(one, state, after).map(|after| *state = after)
        };
        let mut outcome = moves.iter().try_for_each(|one| run(self, *one, &mut state));
        if let Some(name) = state.apps.keys().next().copied().filter(|_| state.is_host_away) {
            outcome = outcome.and_then(|()| run(self, Step::ToggleHost(name).into(), &mut state));
        }
        let cleared = self.clear();
        outcome.and(cleared).map_err(|violation| Failure { moves: played, violation })
    }

    /// Carry out a move, and check the rules. Returns the state that the cluster is then in.
    fn take(&mut self, one: Move, before: &State, after: State) -> Result<State, Violation> {
        self.terminal.stranger = AnonymousClient::between([before, &after]);
        if !one.is_permitted(before) {
            return self.refuse(one, before).map(|()| after);
        }
        let actions = one.actions(before);
        let is_disturbed = matches!(one.disturbance, Disturbance::Interrupt(_) | Disturbance::KillController(_));
        let mut printed = String::new();
        let mut due = if is_disturbed || before.is_host_away { Due::AfterRecovery } else { Due::Now };
        for action in &actions {
            if matches!(action, Action::PowerOff(_) | Action::PowerOn | Action::LoseVolume(_) | Action::SetClocks(_)) {
                due = Due::AfterRecovery;
            }
            let Some(mut output) = self.act(action, one, &printed, due)? else { continue };
            if is_disturbed && output.code != 0 && self.settle(one, &[before, &after], Due::AfterRecovery)? == 0 {
                // It had no effect, so the user runs it again.
                output = self.act(action, Move { disturbance: Disturbance::None, ..one }, "", due)?.unwrap();
            }
            printed = format!("{}{}", output.stdout, output.stderr);
            let must_fail = matches!(one.step, Step::PushBroken(..));
            match action {
                _ if must_fail && output.code == 0 => return Err(broken(Rule::ExitStatus, &output)),
                _ if must_fail || output.code == 0 || is_disturbed => {}
                Action::Attempt(_) => {}
                Action::Undo => return Err(broken(Rule::Undo, &output)),
                // It says so if it goes on.
                _ if before.is_host_away && printed.contains("continues;") => {}
                _ if before.is_host_away => return self.check(one, before, &printed, due).map(|()| before.clone()),
                _ => return Err(broken(Rule::Convergence, &output)),
            }
        }
        if one.step == Step::Backup {
            self.words.insert("TIME".to_owned(), os::clock::wall().to_string());
        }
        let checked = self.check(one, &after, &printed, due);
        checked
            .map(|()| after)
            .map_err(|one| Violation { evidence: format!("{}\nafter this output:\n{printed}", one.evidence), ..one })
    }

    /// Carry out a move that must be refused.
    fn refuse(&mut self, one: Move, state: &State) -> Result<(), Violation> {
        let due = if state.is_host_away { Due::AfterRecovery } else { Due::Now };
        let before = eventually(due.limit(), || observe::records(self.host(), state))?;
        let output = self.act(&one.actions(state)[0], one, "", due)?.unwrap();
        if output.code == 0 {
            return Err(broken(if one.caller == Caller::Root { Rule::ExitStatus } else { Rule::Access }, &output));
        }
        let after = eventually(due.limit(), || observe::records(self.host(), state))?;
        if let Some((path, old)) = before.iter().find(|(path, old)| after[*path] != **old) {
            return Err(broken(
                Rule::Refusal,
                &format!("{output}\nchanged {path}\n  from {old:?}\n  to   {:?}", after[path]),
            ));
        }
        self.check(one, state, &output.stderr, due).map_err(|one| match one.rule {
            Rule::ExitStatus => Violation { rule: Rule::Refusal, ..one },
            _ => one,
        })
    }

    /// Returns the output of an action that has any.
    fn act(&mut self, action: &Action, one: Move, printed: &str, due: Due) -> Result<Option<Output>, Violation> {
        self.commands += 1;
        let limit = if self.away.is_some() { PATIENCE } else { LIMIT };
        match action {
            Action::Cli(words) | Action::Attempt(words) => {
                if one.step == Step::KillWriter {
                    let jobs = || {
                        Ok(self.host().controller().call_query(&endpoints::JOBS, &[WRITER], &[("ended", "no")], &())?)
                    };
                    self.words.insert("JOB".to_owned(), eventually(LIMIT, jobs)?[0].id.to_string());
                }
                if let Step::DetachRedis(app) = one.step {
                    let resources =
                        eventually(LIMIT, || Ok(self.host().controller().call(&endpoints::RESOURCES, &[app], &())?))?;
                    let redis = resources.iter().find(|resource| resource.env.contains_key("REDIS_URL"));
                    self.words.extend(redis.map(|redis| ("REDIS".to_owned(), redis.id.to_string())));
                }
                if words.contains("link add OLD_REDIS") {
                    let resources = || Ok(self.host().controller().call(&endpoints::RESOURCES, &["old"], &())?);
                    let mut old = eventually(LIMIT, resources)?.remove(0);
                    self.words.insert("OLD_REDIS".to_owned(), format!("redis-{:.8}", old.id.as_str()));
                    self.words.extend(old.env.remove("REDIS_URL").map(|url| ("OLD_URL".to_owned(), url)));
                }
                // Only a cluster-admin can manage a resource that has no app.
                let one = if words.starts_with("resource attach") { Move { caller: Caller::Root, ..one } } else { one };
                let words = self.spellings.iter().fold(words.clone(), |words, (new, old)| words.replace(new, old));
                let words = match words.strip_prefix("project ") {
                    Some(rest) if !self.has_revisions => format!("compose {rest}"),
                    _ => words,
                };
                let words =
                    Vec::from_iter(words.split(' ').map(|word| self.words.get(word).map_or(word, String::as_str)));
                return Ok(Some(self.terminal.slipway(self.host(), one, &words, limit)));
            }
            Action::Push { app, branch, code, is_broken } => {
                let source = format!("CODE = {code}{}\n", if *is_broken { " +" } else { "" });
                return Ok(Some(self.terminal.push(self.host(), one, (app, branch), &source, limit)));
            }
            Action::Undo => {
                let undo =
                    terminal::undo(printed).ok_or_else(|| broken(Rule::Undo, &format!("no undo in:\n{printed}")))?;
                // 103bc085 prints it for a terminal.
                let undo = Vec::from_iter(
                    undo.iter()
                        .copied()
                        .chain((!self.spellings.is_empty() && undo.contains(&"--resource")).then_some("--yes")),
                );
                return Ok(Some(self.terminal.slipway(self.host(), one, &undo, limit)));
            }
            Action::Write(app, mark) => eventually(due.limit(), || {
                let answer = self.member().get(app, &format!("/write/{mark}"))?;
                ensure!(answer.status == 200, "{app} answers {}: {}", answer.status, answer.body);
                Ok(())
            })?,
            Action::WriteRow(app, engine, mark) => eventually(due.limit(), || {
                let words = engine
                    .query(app, &format!("delete from marks where mark = {mark}; insert into marks values ({mark})"));
                let output = self.host().slipway(&Vec::from_iter(words.iter().map(String::as_str)));
                ensure!(output.code == 0, "{output}");
                Ok(())
            })?,
            Action::PowerOff(app) => self.power_off(app)?,
            Action::PowerOn => self.power_on()?,
            Action::LoseVolume(app) => self.lose_volume(app)?,
            Action::AwaitSnapshots(app) => eventually(LIMIT, || {
                let storage = self.host().controller().call(&endpoints::STORAGE, &[app], &())?;
                let promoted_s = storage
                    .standbys
                    .iter()
                    .filter_map(|status| Some(status.standby.promoted.as_ref()?.at_ms / 1_000))
                    .max();
                let kept = storage
                    .snapshots
                    .iter()
                    .filter_map(|one| one.name.as_str().strip_prefix("before-promotion-")?.parse().ok());
                ensure!(kept.max() >= promoted_s, "the old host's data is no snapshot yet");
                Ok(())
            })?,
            Action::SetClocks(seconds) => self.set_clocks(*seconds)?,
        }
        Ok(None)
    }

    /// Check that the cluster is in one of these states, and wait until nothing is pending. Returns the state's index.
    fn settle(&self, one: Move, states: &[&State], due: Due) -> Result<usize, Violation> {
        let expected = Vec::from_iter(states.iter().map(|state| View::expected(state)));
        let rule = if one.disturbance == Disturbance::Undo { Rule::Undo } else { Rule::ExitStatus };
        let violation = |found: View| found.violation(expected.last().unwrap(), &Self::named(one, states[0]), rule);
        let index_of = |found: &View| expected.iter().position(|view| view == found);
        if due == Due::Now {
            let found = View::read(self.member(), false).map_err(|error| broken(rule, &format!("{error:#}")))?;
            if index_of(&found).is_none() {
                return Err(violation(found));
            }
        }
        let mut was_pending = false;
        eventually(LIMIT, || {
            let pending = observe::pending(self.host())?;
            was_pending |= !pending.is_empty();
            ensure!(pending.is_empty(), "still pending: {pending:?}");
            Ok(())
        })?;
        if due == Due::Now && !was_pending && states.len() == 1 {
            return Ok(0);
        }
        let mut deadline = None;
        eventually(LIMIT, || {
            let found = View::read(self.member(), self.away.is_some())?;
            let now = os::clock::now();
            match index_of(&found) {
                Some(index) => Ok(Ok(index)),
                None if now < *deadline.get_or_insert(now.after(due.limit())) => anyhow::bail!("not settled"),
                None => Ok(Err(violation(found))),
            }
        })?
    }

    /// The apps that a move may change. When a host returns, any change is a late effect of an earlier command.
    fn named(one: Move, state: &State) -> Vec<&'static str> {
        if matches!(one.step, Step::ToggleHost(_)) { state.apps.keys().copied().collect() } else { one.step.names() }
    }

    fn check(&mut self, one: Move, state: &State, printed: &str, due: Due) -> Result<(), Violation> {
        self.settle(one, &[state], due)?;
        if state.project == Some(true)
            && !state.is_host_away
            && eventually(LIMIT, || observe::has_had_two_writers(self.member()))?
        {
            return Err(broken(Rule::OneWriter, &"a job of the project started before the previous one had exited"));
        }
        self.check_guards(state, due)?;
        let named = one.step.names().into_iter().filter(|name| state.apps.contains_key(name));
        if let Some(path) =
            eventually(due.limit(), || observe::leak(&self.terminal.reader(self.host()), named.clone()))?
        {
            return Err(broken(Rule::Access, &format!("app-read finds the secret at {path}")));
        }
        for words in terminal::next_steps(printed) {
            if self.tried.insert(words.join(" ")) {
                let output = self.terminal.try_next_step(self.host(), named.clone().next(), &words);
                if output.code != 0 {
                    return Err(broken(Rule::NextStep, &output));
                }
            }
        }
        Ok(())
    }

    /// The public apps are the control: the same stranger must reach them in every way.
    fn check_guards(&self, state: &State, due: Due) -> Result<(), Violation> {
        if let Some(way) = self.terminal.stranger.admitted_at() {
            return Err(broken(Rule::Private, &format!("a stranger was admitted during the command, at {way}")));
        }
        let project = (state.project == Some(true)).then_some((WRITER, state.has_project_login));
        for (name, is_private) in state.apps.iter().map(|(name, app)| (*name, app.is_private())).chain(project) {
            for way in eventually(due.limit(), || Address::all(self.host(), name))? {
                let mut running = self.hosts.hosts.iter().enumerate().filter(|(place, _)| self.away != Some(*place));
                if is_private && let Some((place, _)) = running.find(|(_, host)| way.admits_stranger(host)) {
                    return Err(broken(Rule::Private, &format!("host {place} admits a stranger to {name} at {way:?}")));
                }
                eventually(due.limit(), || {
                    ensure!(
                        is_private || state.is_host_away || way.admits_stranger(self.host()),
                        "{name} does not answer at {way:?}"
                    );
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    fn await_platform(&self) -> Result<(), Violation> {
        let mut running = self.hosts.hosts.iter().enumerate().filter(|(place, _)| self.away != Some(*place));
        let failed =
            running.find_map(|(_, host)| Some(host.slipway(&["host", "start", "--wait"])).filter(|out| out.code != 0));
        failed.map_or(Ok(()), |output| Err(broken(Rule::Convergence, &output)))
    }

    fn power_off(&mut self, app: &str) -> Result<(), Violation> {
        let store = observe::store(self.host());
        let holder = eventually(LIMIT, || {
            let resource = self.host().controller().call(&endpoints::RESOURCES, &[app], &())?.pop();
            let view = resource.map(|one| api::datastore::view(&store, one.id.as_str())).transpose()?.flatten();
            Ok(view.and_then(|mut view| Some(self.hosts.place(view.wanted.seats.pop_first()?.1.host.as_str()))))
        })?;
        self.take_away(holder.unwrap_or(0).max(1))
    }

    fn lose_volume(&mut self, app: &str) -> Result<(), Violation> {
        let since = os::clock::now();
        let source = eventually(LIMIT, || {
            let waited = os::clock::now().since(since);
            let status = self.host().controller().call(&endpoints::STORAGE, &[app], &())?.standbys.pop();
            let current = status
                .filter(|status| status.report.lag_ms.is_some_and(|lag_ms| Duration::from_millis(lag_ms) < waited));
            current.map(|status| status.standby.from).ok_or_else(|| anyhow::anyhow!("the standby does not catch up"))
        })?;
        let place @ 1.. = self.hosts.place(source.as_str()) else { return Ok(()) };
        self.take_away(place)?;
        eventually(LIMIT, || {
            let lease = api::standbys::VOLUME_LEASES.get(&observe::store(self.host()), &[source.as_str()])?;
            ensure!(lease.is_none(), "the host may still run the volume's jobs");
            Ok(())
        })
    }

    fn take_away(&mut self, place: usize) -> Result<(), Violation> {
        let store = observe::store(self.host());
        self.hosts.power_off(place);
        self.away = Some(place);
        eventually(LIMIT, || {
            ensure!(api::cell::PRESENCE.list(&store, &[])?.0.len() == 2, "the host is still listed as up");
            Ok(())
        })?;
        self.await_platform()
    }

    fn power_on(&mut self) -> Result<(), Violation> {
        let Some(place) = self.away.take() else { return Ok(()) };
        self.hosts.hosts[place].boot();
        self.await_platform()
    }

    fn set_clocks(&mut self, seconds: i64) -> Result<(), Violation> {
        self.is_clock_ahead = seconds != 0;
        for place in 1..self.hosts.hosts.len() {
            self.hosts.hosts[place].kill_daemon();
            self.hosts.hosts[place].boot_at(seconds);
            self.await_platform()?;
        }
        Ok(())
    }

    /// End all faults and remove everything. No job or volume of an app may stay, and `doctor` must then pass.
    fn clear(&mut self) -> Result<(), Violation> {
        self.power_on()?;
        if self.is_clock_ahead {
            self.set_clocks(0)?;
        }
        let host = self.host();
        let store = observe::store(host);
        eventually(LIMIT, || {
            let controller = host.controller();
            for app in observe::apps(&controller)?.iter().map(|app| app.name.as_str()).chain([
                WRITER,
                PROJECT,
                "project-staging-writer",
                "project-staging",
            ]) {
                let _ = controller.call_query(&endpoints::APP_DELETE, &[app], &[("purge", "1")], &());
            }
            for entry in controller.call(&endpoints::TRASH, &[], &())? {
                let _ = host.slipway(&["trash", "purge", &entry.id, "--yes"]);
            }
            for token in
                controller.call(&endpoints::TOKENS, &[], &())?.iter().filter(|token| token.name.starts_with("for-"))
            {
                controller.call(&endpoints::TOKEN_DELETE, &[&token.name], &())?;
            }
            for user in observe::users(&controller)? {
                let _ = host.slipway(&["user", "remove", &user.name, "--yes"]);
            }
            let (system, others): (Vec<_>, Vec<_>) =
                api::objects::APPS.select(&store, Some)?.into_iter().partition(|row| row.value.is_system());
            let is_of_platform = |id: &str| system.iter().any(|row| id.starts_with(&row.id));
            let claims = api::cell::CLAIMS
                .select(&store, Some)?
                .into_iter()
                .filter(|row| !is_of_platform(row.value.spec.app.as_str()));
            let volumes = api::cell::VOLUMES
                .select(&store, Some)?
                .into_iter()
                .filter(|row| !is_of_platform(&row.id) && !row.value.unwanted);
            let trash = api::objects::TRASH.select(&store, |row| Some(row.id))?.into_iter();
            let left =
                others.into_iter().map(|row| row.id).chain(claims.map(|row| row.id)).chain(volumes.map(|row| row.id));
            let left = Vec::from_iter(left.chain(trash));
            ensure!(left.is_empty(), "left over: {left:?}");
            Ok(())
        })?;
        eventually(LIMIT, || {
            let doctor = self.terminal.slipway(host, Move::from(Step::Backup), &["doctor"], LIMIT);
            ensure!(doctor.code == 0, "{doctor}");
            Ok(())
        })
    }
}
