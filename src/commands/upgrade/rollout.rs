//! Performs the planned steps of an upgrade, and prints its progress.

use std::mem::discriminant;
use std::time::Duration;

use anyhow::{Result, bail};
use api::upgrade::Upgrade;
use cli::support::term;
use rpc::CallError;
use types::{Code, Fault};

use super::cluster::{Cluster, Lock};
use super::name;
use super::plan::{self, Attempt, Seen, Step, Wait};

/// Interval between observations of the cluster.
const POLL: Duration = Duration::from_secs(1);

/// The time after which a wait is printed. Each daemon's restart causes shorter ones.
const QUIET_WAIT: Duration = Duration::from_secs(15);

/// Runs until the upgrade is finished, rolled back or stopped.
pub(super) fn run(cluster: &Cluster, lock: &Lock, mut upgrade: Upgrade, first: &Seen, timeout: Duration) -> Result<()> {
    let start = os::clock::now();
    lock.save(&upgrade)?;
    if !upgrade.hosts.is_empty() {
        term::note("if this command is interrupted, `slipway upgrade` on any host continues");
    }
    let mut attempt = Attempt::new(os::entropy::uuid(), first);
    let mut waiting: Option<Waiting> = None;
    let mut has_acted = false;
    let mut seen = first.clone();
    loop {
        // A build with the same version number may be an earlier one. Its first daemon shows that.
        let prepared = || match api::releases::must_unshare(&cluster.store)? {
            true => cluster.unshare(Duration::ZERO),
            false => Ok(()),
        };
        let planned = prepared().and_then(|()| cluster.observe()).map(|now| {
            seen = now;
            attempt.observe(&upgrade, &seen);
            plan::next(&upgrade, &attempt, &seen)
        });
        let mut step = planned.unwrap_or_else(|error| Step::Wait(Wait::Store(format!("{error:#}"))));
        if step == Step::Probe {
            let Some(failure) = cluster.probe(&seen) else {
                attempt.count(&step);
                continue;
            };
            step = Step::Wait(Wait::Problem(failure));
        }
        if matches!(step, Step::Install(..) | Step::Kill(..) | Step::Restart(_)) {
            let Some(next) = act(cluster, lock, &upgrade, &mut attempt, step)? else {
                has_acted = true;
                waiting = None;
                continue;
            };
            step = next;
        }
        if let Step::Wait(wait) = &step {
            let waited = Waiting::note(&mut waiting, wait);
            step = plan::after(&upgrade, wait, waited, timeout).unwrap_or(step);
        }
        match step {
            Step::RollBack(reason) => {
                term::step(&format!("Rolling back, because {reason}"));
                upgrade = Upgrade { is_rollback: true, failure: Some(reason), ..upgrade };
                lock.save(&upgrade)?;
                attempt = Attempt::new(os::entropy::uuid(), &seen);
                waiting = None;
            }
            Step::Stop(reason) if upgrade.hosts.is_empty() => bail!(Fault::UpgradeFailed.error(reason)),
            Step::Stop(reason) => {
                let what = if upgrade.is_rollback { "rollback" } else { "upgrade" };
                bail!(Fault::UpgradeInterrupted.error(format!("the {what} has stopped: {reason}")));
            }
            Step::Done => break,
            Step::Wait(_) | Step::Install(..) | Step::Probe | Step::Kill(..) | Step::Restart(_) => {
                os::clock::pause(POLL)
            }
        }
    }
    upgrade.finished_ms = Some(os::clock::wall().unix_millis());
    lock.save(&upgrade)?;
    if let Some(failure) = &upgrade.failure {
        bail!(Fault::UpgradeFailed.error(format!("the upgrade failed and was rolled back: {failure}")));
    }
    let running = seen.hosts.iter().find_map(|(_, state)| state.as_ref()).map(|state| name(&state.running));
    let running = running.unwrap_or_default();
    let took = term::duration(os::clock::now().since(start));
    term::out(&match (upgrade.is_rollback, has_acted || !upgrade.hosts.is_empty()) {
        (true, _) => format!("Rolled back to {running} in {took}"),
        (false, true) => format!("Upgraded to {running} in {took}"),
        (false, false) => format!("All hosts and system apps run {running} already"),
    });
    Ok(())
}

/// Starts an installation or a restart. Returns the step that follows from its failure.
fn act(cluster: &Cluster, lock: &Lock, upgrade: &Upgrade, attempt: &mut Attempt, step: Step) -> Result<Option<Step>> {
    if let Err(error) = lock.check()? {
        return Ok(Some(Step::Wait(Wait::Store(error.to_string()))));
    }
    let (subject, wait, outcome) = match step.clone() {
        Step::Install(host, request) => {
            let outcome = cluster.install(&host, &request);
            let turn = upgrade.hosts.iter().position(|change| change.host == host).unwrap_or(0) + 1;
            if outcome.is_ok() {
                term::step(&format!("Installing on {host} ({turn} of {})", upgrade.hosts.len()));
            }
            (host.to_string(), Wait::Host(host), outcome)
        }
        Step::Restart(app) => {
            let outcome = cluster.restart(app);
            if outcome.is_ok() {
                term::step(&format!("Restarting {app}"));
            }
            (app.to_owned(), Wait::Controller, outcome)
        }
        Step::Kill(host, app) => {
            term::step(&format!("Restarting {app} on {host}"));
            let outcome = cluster.kill(&host, app);
            (host.to_string(), Wait::Host(host), outcome)
        }
        step => return Ok(Some(step)),
    };
    let is_refusal = |error: &anyhow::Error| match error.downcast_ref() {
        // Another change came first.
        Some(CallError::Refused(error)) if matches!(error.code, Code::Conflict | Code::PreconditionFailed) => false,
        Some(CallError::Refused(error)) => !error.retryable || error.fault() == Fault::UpgradeFailed,
        _ => false,
    };
    Ok(match outcome {
        Ok(()) => {
            attempt.count(&step);
            None
        }
        Err(error) if is_refusal(&error) => Some(plan::fail(upgrade, format!("{subject}: {error:#}"))),
        Err(_) => Some(Step::Wait(wait)),
    })
}

/// A series of waits of one kind.
struct Waiting {
    wait: Wait,
    since: stdx::Instant,
    is_printed: bool,
}

impl Waiting {
    /// Returns the time for which this kind of wait has lasted.
    fn note(current: &mut Option<Waiting>, wait: &Wait) -> Duration {
        let now = os::clock::now();
        current.take_if(|current| discriminant(&current.wait) != discriminant(wait));
        let current = current.get_or_insert_with(|| Waiting { wait: wait.clone(), since: now, is_printed: false });
        let waited = now.since(current.since);
        if waited >= QUIET_WAIT && !current.is_printed {
            term::note(&format!("waiting: {wait}"));
            current.is_printed = true;
        }
        waited
    }
}
