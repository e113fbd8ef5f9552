//! The next step of an upgrade. Pure.
//!
//! **Invariant:** a daemon is restarted only while every host answers and no other is installing. System apps are restarted only
//! when every host runs its build.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use api::upgrade::{HostChange, HostState, Install, Upgrade};
use hostd::bootstrap::all_roles;
use stdx::IntoTree as _;
use types::{HostId, ReleaseId};

/// The limit of steps that have timeouts of their own. A git receiver may take an hour to finish its pushes.
const LONG_TIMEOUT: Duration = Duration::from_mins(70);

/// Restarts of one app after which its jobs must run the daemon's binary. A job may start during the installation.
const RESTARTS_MAX: u32 = 2;

/// Installations on one host that may end without a result, unless it reboots.
const INSTALLS_MAX: u32 = 2;

/// Exits of upgraded daemons from which the build counts as broken. A single one may be an operator's restart.
const EXITS_MAX: u32 = 2;

/// The id of the condition that failing network probes cause.
const NETWORK: &str = "network";

/// The system apps without which no deployment runs.
const DEPLOYERS: [&str; 2] = ["controller", "scheduler"];

/// The cluster at one time.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// All hosts, in the order of their turns; `None` for one that does not answer.
    pub hosts: Vec<(HostId, Option<HostState>)>,
    /// The hosts that answer, but have no upgrade API.
    pub unsupported: Vec<HostId>,
    /// The evidence of the platform's critical conditions, by id.
    pub problems: BTreeMap<String, String>,
    /// The system apps; empty if the controller does not answer.
    pub apps: BTreeMap<&'static str, SystemApp>,
}

#[derive(Clone, Debug)]
pub(super) struct SystemApp {
    pub release: ReleaseId,
    pub is_deploying: bool,
    /// The id and the error of its latest deployment, if that has failed.
    pub failure: Option<(String, String)>,
}

/// One run of the command in one direction. Failures from before it do not count, so that a new run tries again.
#[derive(Debug)]
pub(super) struct Attempt {
    id: String,
    earlier_failures: BTreeSet<String>,
    restarts: BTreeMap<&'static str, u32>,
    hosts: BTreeMap<HostId, Watch>,
    /// Whether the network probes have passed since the last installation.
    is_probed: bool,
}

/// The history of a host in one attempt, since its boot.
#[derive(Debug, Default)]
struct Watch {
    boot: String,
    installs: u32,
    /// The PID of its daemon, once that runs the new build.
    pid: Option<u32>,
    exits: u32,
    killed: BTreeSet<&'static str>,
}

impl Attempt {
    pub(super) fn new(id: String, seen: &Seen) -> Attempt {
        let failures = seen.apps.values().filter_map(|app| app.failure.as_ref());
        let earlier_failures = failures.map(|(id, _)| id.clone()).into_set();
        Attempt { id, earlier_failures, restarts: BTreeMap::new(), hosts: BTreeMap::new(), is_probed: false }
    }

    /// Takes note of reboots, and of the exits of upgraded daemons.
    pub(super) fn observe(&mut self, upgrade: &Upgrade, seen: &Seen) {
        for (host, state) in seen.hosts.iter().filter_map(|(host, state)| Some((host, state.as_ref()?))) {
            let watch = self.hosts.entry(host.clone()).or_default();
            if watch.boot != state.boot {
                *watch = Watch { boot: state.boot.clone(), ..Watch::default() };
            }
            let is_upgraded = |change: &HostChange| change.host == *host && change.to == state.running;
            let pid = (!state.is_installing && upgrade.hosts.iter().any(is_upgraded)).then_some(state.pid);
            watch.exits += u32::from(watch.pid.zip(pid).is_some_and(|(before, now)| before != now));
            watch.pid = pid;
        }
    }

    /// Takes note of a step that was started, or of probes that passed.
    pub(super) fn count(&mut self, step: &Step) {
        match step {
            Step::Install(host, _) => {
                self.hosts.entry(host.clone()).or_default().installs += 1;
                self.is_probed = false;
            }
            Step::Probe => self.is_probed = true,
            Step::Kill(host, app) => _ = self.hosts.entry(host.clone()).or_default().killed.insert(app),
            Step::Restart(app) => *self.restarts.entry(app).or_default() += 1,
            Step::Wait(_) | Step::RollBack(_) | Step::Stop(_) | Step::Done => {}
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Install(HostId, Install),
    /// Probe the job network of all hosts. Its condition would take up to a minute to appear.
    Probe,
    /// Kill a system app's jobs on a host, which restarts them with the installed binary.
    Kill(HostId, &'static str),
    Restart(&'static str),
    Wait(Wait),
    /// Turn around, for this reason.
    RollBack(String),
    /// Leave the upgrade unfinished, for this reason.
    Stop(String),
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// The store or this host's daemon, with the error.
    Store(String),
    Host(HostId),
    Installer(HostId),
    /// A new critical condition, with its evidence.
    Problem(String),
    Controller,
    Bootstrap(HostId),
    Deployment(&'static str),
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Store(error) => write!(f, "the cluster does not answer: {error}"),
            Wait::Host(host) => write!(f, "{host} does not answer"),
            Wait::Installer(host) => write!(f, "{host} is installing, and watches its new daemon"),
            Wait::Problem(evidence) => f.write_str(evidence),
            Wait::Controller => f.write_str("the controller does not answer"),
            Wait::Bootstrap(host) => write!(f, "{host} is updating the definitions of the system apps"),
            Wait::Deployment(app) => write!(f, "{app} is being deployed"),
        }
    }
}

pub(super) fn next(upgrade: &Upgrade, attempt: &Attempt, seen: &Seen) -> Step {
    let answering = || seen.hosts.iter().filter_map(|(host, state)| Some((host, state.as_ref()?)));
    if let Some((host, _)) = answering().find(|(_, state)| state.is_installing) {
        return Step::Wait(Wait::Installer(host.clone()));
    }
    for (host, last) in answering().filter_map(|(host, state)| Some((host, state.last.as_ref()?))) {
        if let Some(error) = last.error.as_ref().filter(|_| last.request.attempt == attempt.id) {
            return fail(upgrade, format!("{host}: {error}"));
        }
    }
    if let Some((host, _)) = seen.hosts.iter().find(|(_, state)| state.is_none()) {
        return Step::Wait(Wait::Host(host.clone()));
    }
    let exited = attempt.hosts.iter().filter(|(_, watch)| watch.exits > 0);
    if !upgrade.is_rollback && exited.clone().map(|(_, watch)| watch.exits).sum::<u32>() >= EXITS_MAX {
        let hosts = Vec::from_iter(exited.map(|(host, _)| host.as_str())).join(", ");
        return fail(
            upgrade,
            format!("the new daemon keeps exiting on {hosts}; `slipway host log` there has its output"),
        );
    }
    // A rollback is the cure for such problems, so it does not wait for them.
    let problem = seen.problems.iter().find(|(id, _)| !upgrade.is_rollback && !upgrade.ignored.contains(*id));
    if let Some((_, evidence)) = problem {
        return Step::Wait(Wait::Problem(evidence.clone()));
    }
    if !(attempt.is_probed || upgrade.is_rollback || upgrade.hosts.is_empty() || upgrade.ignored.contains(NETWORK)) {
        return Step::Probe;
    }
    for change in &upgrade.hosts {
        // A host that is not listed has been removed.
        let Some((host, state)) = answering().find(|(host, _)| **host == change.host) else { continue };
        let (wanted, other) = if upgrade.is_rollback { (&change.from, &change.to) } else { (&change.to, &change.from) };
        if state.running.digest != wanted.digest || state.last.as_ref().is_some_and(|last| !last.is_finished) {
            if attempt.hosts.get(host).is_some_and(|watch| watch.installs >= INSTALLS_MAX) {
                let reason =
                    "the installer ends without a result; `upgrade/install.log` in its data directory has the output";
                return fail(upgrade, format!("{host}: {reason}"));
            }
            let build = wanted.digest.clone();
            let install = Install { attempt: attempt.id.clone(), build, fallback: other.digest.clone() };
            return Step::Install(host.clone(), install);
        }
    }
    // The failed build may be unable to deploy its own replacement.
    if upgrade.is_rollback && (upgrade.failure.is_some() || seen.apps.is_empty()) {
        for (host, state) in answering() {
            let is_killed = |app: &str| attempt.hosts.get(host).is_some_and(|watch| watch.killed.contains(app));
            if let Some(app) = DEPLOYERS.into_iter().find(|app| state.outdated.contains_key(*app) && !is_killed(app)) {
                return Step::Kill(host.clone(), app);
            }
        }
    }
    if let Some((host, _)) = answering().find(|(_, state)| state.is_bootstrapping) {
        return Step::Wait(Wait::Bootstrap(host.clone()));
    }
    next_for_apps(upgrade, attempt, seen)
}

fn next_for_apps(upgrade: &Upgrade, attempt: &Attempt, seen: &Seen) -> Step {
    if seen.apps.is_empty() {
        return Step::Wait(Wait::Controller);
    }
    for (name, app) in &seen.apps {
        if app.is_deploying {
            return Step::Wait(Wait::Deployment(name));
        }
        let failure = app.failure.as_ref().filter(|(id, _)| !attempt.earlier_failures.contains(id));
        // A deployment from before a rollback may fail during it.
        if let Some((_, error)) = failure.filter(|_| !upgrade.is_rollback || attempt.restarts.contains_key(name)) {
            return fail(upgrade, format!("the deployment of {name} failed: {error}"));
        }
    }
    match outdated(seen).first() {
        Some(app) if attempt.restarts.get(app).is_some_and(|count| *count >= RESTARTS_MAX) => Step::Stop(format!(
            "{app} still runs another binary than the daemon; `slipway host restart` makes a daemon run the installed one"
        )),
        Some(app) => Step::Restart(app),
        None => Step::Done,
    }
}

/// The system apps whose current release has jobs with another binary than their host's daemon. Jobs of earlier releases are
/// finishing their work.
pub(super) fn outdated(seen: &Seen) -> Vec<&'static str> {
    let is_outdated = |name: &&str| {
        let mut releases = seen.hosts.iter().filter_map(|(_, state)| state.as_ref()?.outdated.get(*name));
        seen.apps.get(name).is_some_and(|app| releases.any(|releases| releases.contains(&app.release)))
    };
    all_roles().filter(is_outdated).collect()
}

/// The step after a wait of this length; `None` while it may go on.
pub(super) fn after(upgrade: &Upgrade, wait: &Wait, waited: Duration, timeout: Duration) -> Option<Step> {
    let is_slow = matches!(wait, Wait::Installer(_) | Wait::Bootstrap(_) | Wait::Deployment(_));
    if waited < if is_slow { timeout.max(LONG_TIMEOUT) } else { timeout } {
        return None;
    }
    Some(match wait {
        Wait::Problem(_) | Wait::Controller | Wait::Bootstrap(_) => fail(upgrade, wait.to_string()),
        // A rollback would restart daemons while one is down, which can cost the quorum.
        Wait::Store(_) | Wait::Host(_) | Wait::Installer(_) | Wait::Deployment(_) => Step::Stop(wait.to_string()),
    })
}

pub(super) fn fail(upgrade: &Upgrade, reason: String) -> Step {
    if upgrade.is_rollback || upgrade.hosts.is_empty() { Step::Stop(reason) } else { Step::RollBack(reason) }
}

#[cfg(test)]
mod tests;
