//! Runs sequences on a cluster of three hosts, and checks the rules after each move.

mod faults;
pub(super) mod terminal;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::controller as endpoints;
use serde_json::json;
use testkit::{TempDir, wait_for};
use types::provider::Resource;

use self::terminal::Terminal;
use super::observe::{self, PROJECT, View, WRITER};
use super::outside::Outside;
use super::script::Action;
use super::state::State;
use super::step::{Caller, Disturbance, Move, Step};
use super::visit::{Address, AnonymousClient, Member};
use super::{Failure, Rule, Violation, reference, routine};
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

/// A cluster with scheduled backups, on which sequences run one after the other.
#[derive(Debug)]
pub struct World {
    hosts: Hosts,
    terminal: Terminal,
    /// The place of the host that is switched off.
    away: Option<usize>,
    is_clock_ahead: bool,
    /// The end of the last backup.
    backup_time: String,
    /// The id of the Redis that was last detached.
    detached: String,
    /// The printed commands that were tried.
    tried: BTreeSet<String>,
    commands: usize,
    /// The advice that the last move has printed, and that would change something, with the app that it is for.
    advice: Vec<(Vec<Vec<String>>, Option<&'static str>)>,
    outside: Outside,
    backups: TempDir,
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
        std::fs::write(host.path("recovery-key"), host.slipway(&["backups", "key"]).ok()).unwrap();
        let terminal = Terminal::open(host);
        World {
            hosts,
            terminal,
            away: None,
            is_clock_ahead: false,
            backup_time: String::new(),
            detached: String::new(),
            tried: BTreeSet::new(),
            commands: 0,
            advice: Vec::new(),
            outside: Outside::start(),
            backups,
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

    /// The number of commands so far.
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
        let start = os::clock::wall();
        let mut played = Vec::new();
        let outcome = self.take_all(moves, &mut played);
        let cleared = self.clear();
        // A broken assertion explains whatever else has gone wrong.
        let panic = observe::panic_since(&self.hosts.hosts, start).map(|message| broken(Rule::Invariant, &message));
        match panic.or(outcome.err()).or(cleared.err()) {
            Some(violation) => Err(Failure { moves: played, violation }),
            None => Ok(()),
        }
    }

    fn take_all(&mut self, moves: &[Move], played: &mut Vec<Move>) -> Result<(), Violation> {
        let mut state = State::default();
        for one in moves {
            let Some(after) = state.expect(one) else { continue };
            played.push(*one);
            one.lines(&state).iter().for_each(|line| say(line));
            state = self.take(*one, &state, after)?;
            if one.follows_advice
                && one.disturbance == Disturbance::None
                && !state.is_host_away
                && !self.advice.is_empty()
            {
                return self.follow_advice(played.len());
            }
        }
        if let Some(name) = state.apps.keys().next().copied().filter(|_| state.is_host_away) {
            let last = Move::from(Step::ToggleHost(name));
            played.push(last);
            self.take(last, &state, state.expect(&last).expect("a host that is away can return"))?;
        }
        Ok(())
    }

    /// Run a part of the last move's advice, which `choice` selects. The user has a terminal, and agrees to every question.
    fn follow_advice(&mut self, choice: usize) -> Result<(), Violation> {
        let (commands, app) = self.advice.swap_remove(choice % self.advice.len());
        self.terminal.stranger = AnonymousClient::default();
        for words in commands {
            say(&format!("slipway {}  # as advised", words.join(" ")));
            self.commands += 1;
            let words = Vec::from_iter(["--yes"].into_iter().chain(words.iter().map(String::as_str)));
            let output = self.terminal.follow(self.host(), app, &words, LIMIT);
            if output.code != 0 {
                return Err(broken(Rule::NextStep, &output));
            }
        }
        Ok(())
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
            if action.is_fault() {
                due = Due::AfterRecovery;
            }
            let Some(mut output) = self.act(action, one, &printed, due)? else { continue };
            if is_disturbed && output.code != 0 && self.settle(one, &[before, &after], Due::AfterRecovery)? == 0 {
                // It had no effect, so the user runs it again.
                output = self.act(action, Move { disturbance: Disturbance::None, ..one }, "", due)?.unwrap();
            }
            if matches!(action, Action::Cli(words) if words == "backups create") {
                self.backup_time = os::clock::wall().to_string();
            }
            printed = format!("{}{}", output.stdout, output.stderr);
            if due == Due::Now && printed.contains("may not be in effect yet") {
                return Err(broken(Rule::Warning, &output));
            }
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
        self.commands += usize::from(action.is_command());
        let limit = if self.away.is_some() { PATIENCE } else { LIMIT };
        match action {
            Action::Cli(words) | Action::Attempt(words) => {
                // Only a cluster-admin can manage a resource that has no app.
                let one = if words.starts_with("resource attach") { Move { caller: Caller::Root, ..one } } else { one };
                if let (Step::DetachRedis(app), true) = (one.step, words.starts_with("resource detach")) {
                    self.detached = eventually(LIMIT, || self.redis_of(app))?.id.to_string();
                }
                let words =
                    eventually(LIMIT, || words.split(' ').map(|word| self.fill(word)).collect::<Result<Vec<_>>>())?;
                let words = Vec::from_iter(words.iter().map(String::as_str));
                return Ok(Some(self.terminal.slipway(self.host(), one, &words, limit)));
            }
            Action::Routine(app, name, mark) => {
                let mut variables = vec![
                    ("APP", (*app).to_owned()),
                    ("MARK", mark.to_string()),
                    ("UNIQUE", format!("u{}", self.commands)),
                    ("OUTSIDE", self.outside.address()),
                    ("OUTSIDE_DIR", self.outside.dir().display().to_string()),
                    ("BACKUPS", self.backups.path().display().to_string()),
                ];
                variables
                    .extend(["HOST0", "HOST1", "HOST2"].into_iter().zip((0..).map(|place| self.hosts.name(place))));
                let (output, commands) = self.terminal.routine(&self.hosts.hosts, routine::named(name), &variables);
                self.commands += commands.saturating_sub(1);
                if output.code != 0 {
                    return Err(broken(Rule::ExitStatus, &output.stderr));
                }
            }
            Action::Destroy(place) => self.destroy(*place, one)?,
            Action::Join(place) => {
                self.hosts.replace(*place);
                let output = self.hosts.hosts[*place].slipway(&["host", "start", "--wait"]);
                if output.code != 0 {
                    return Err(broken(Rule::Convergence, &output));
                }
            }
            Action::Push { app, branch, code, is_broken } => {
                let source = format!("CODE = {code}{}\n", if *is_broken { " +" } else { "" });
                return Ok(Some(self.terminal.push(self.host(), one, (app, branch), &source, limit)));
            }
            Action::Undo => {
                let undo =
                    terminal::undo(printed).ok_or_else(|| broken(Rule::Undo, &format!("no undo in:\n{printed}")))?;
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
            Action::AwaitSpread if self.away.is_some() => {}
            Action::AwaitSpread => eventually(LIMIT, || observe::check_spread(self.host()))?,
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
        if !state.is_host_away {
            eventually(RECOVERY_MAX, || observe::check_rows(self.host()))
                .map_err(|one| Violation { rule: Rule::Invariant, ..one })?;
        }
        self.check_guards(state, due)?;
        let named = one.step.names().into_iter().filter(|name| state.apps.contains_key(name));
        if let Some(path) =
            eventually(due.limit(), || observe::leak(&self.terminal.reader(self.host()), named.clone()))?
        {
            return Err(broken(Rule::Access, &format!("app-read finds the secret at {path}")));
        }
        self.try_advice(printed, named.clone().next())
    }

    /// Run the printed commands that only read, and keep those that change something for [`World::follow_advice`].
    fn try_advice(&mut self, printed: &str, app: Option<&'static str>) -> Result<(), Violation> {
        self.advice.clear();
        for commands in terminal::advice(printed) {
            let mut are_kept = true;
            for words in &commands {
                are_kept &= self.try_command(words.clone(), app)?;
            }
            if are_kept {
                let owned = |words: &Vec<&str>| words.iter().map(|word| (*word).to_owned()).collect();
                self.advice.push((commands.iter().map(owned).collect(), app));
            }
        }
        Ok(())
    }

    /// Run an advised command if it only reads, or else its help. Returns whether it changes something, and could be run.
    fn try_command(&mut self, mut words: Vec<&str>, app: Option<&'static str>) -> Result<bool, Violation> {
        let name = reference::command_of(&words).unwrap_or_default();
        let has_app = app.is_some() || words.contains(&"--app");
        let never_ends = words.contains(&"-f") || ["top", "watch", "wait"].iter().any(|verb| name.ends_with(verb));
        // Its default server is outside the test bed, so only its words are checked.
        let leads_outside = name == "acme on";
        if leads_outside && !words.contains(&"--agree-terms") {
            return Err(broken(Rule::NextStep, &"`acme on` is advised without --agree-terms, which it needs"));
        }
        if reference::changes_state(name) || never_ends || !has_app {
            words.insert(words.iter().position(|word| *word == "--").unwrap_or(words.len()), "--help");
        }
        if self.tried.insert(words.join(" ")) {
            let output = self.terminal.follow(self.host(), app, &words, LIMIT);
            // `doctor` fails for what it finds.
            if output.code != 0 && !(name == "doctor" && output.code == 1) {
                return Err(broken(Rule::NextStep, &output));
            }
        }
        Ok(reference::changes_state(name) && has_app && !leads_outside)
    }

    fn redis_of(&self, app: &str) -> Result<Resource> {
        let resources = self.host().controller().call(&endpoints::RESOURCES, &[app], &())?;
        resources.into_iter().find(|resource| resource.env.contains_key("REDIS_URL")).context("the app has no Redis")
    }

    /// The value of a word that may be a placeholder.
    fn fill(&self, word: &str) -> Result<String> {
        let controller = self.host().controller();
        Ok(match word {
            "$TIME" => self.backup_time.clone(),
            "$JOB" => {
                let jobs = controller.call_query(&endpoints::JOBS, &[WRITER], &[("ended", "no")], &())?;
                jobs.first().context("the project has no job")?.id.to_string()
            }
            "$REDIS" => self.detached.clone(),
            "$OLD_REDIS" => format!("redis-{:.8}", self.redis_of("old")?.id.as_str()),
            "$OLD_URL" => self.redis_of("old")?.env["REDIS_URL"].clone(),
            "$BACKUPS" => self.backups.path().display().to_string(),
            "$KEY_FILE" => self.host().path("recovery-key").display().to_string(),
            "$HISTORY" => controller.call(&endpoints::BACKUPS, &[], &())?.history,
            _ => (1..3)
                .fold(word.to_owned(), |word, place| word.replace(&format!("$HOST{place}"), &self.hosts.name(place))),
        })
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
            for setting in observe::cluster_settings(&controller)? {
                let _ = host.slipway(&Vec::from_iter(setting.off.split(' ')));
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
