//! Checks of process types and deployments: jobs without a host or not up, crash loops, kills for memory, and deployments that fail
//! or do not end.

use std::collections::BTreeMap;

use api::standbys::Standby;
use stdx::IntoTree as _;
use types::app::DeploymentStatus;
use types::cell::{ProcessCondition, VolumeHome};
use types::condition::Severity::{Critical, Warning};
use types::condition::Subject;
use types::scheduling::SchedulerCondition;
use types::{AppId, Fault, ProcessType};

use super::cluster::SCHEDULER;
use super::observation::{AppState, Crash, LastDeployment, Objects, Observation};
use super::report::{Found, Report, unowned};
use super::time;
use crate::limits::{
    CRASH_GAP_MS_MAX, CRASH_QUIET_MS_MIN, CRASHES_MIN, FAILED_DEPLOYMENT_MS, JOBS_MISSING_MS, OOM_MS, STUCK_MS,
};

pub(super) fn check(seen: &Observation, report: &mut Report) {
    match (&seen.objects, &seen.crashes) {
        (Some(objects), Some(crashes)) => crash_history(seen, objects, crashes, report),
        _ => report.skip("crash/"),
    }
    let apps = seen.objects.iter().flat_map(|objects| &objects.apps);
    let apps: BTreeMap<&str, (&AppId, &AppState)> = apps.map(|(id, app)| (app.name.as_str(), (id, app))).into_map();
    for (process, condition) in &seen.cluster.trouble {
        let app = process.split_once('/').and_then(|(name, _)| apps.get(name)).copied();
        scheduling(seen, process, app, condition, report);
    }
    stranded_sleepers(seen, report);
    match (&seen.objects, &seen.jobs_up) {
        (Some(objects), Some(jobs_up)) => missing_jobs(objects, jobs_up, report),
        _ => report.skip("missing/"),
    }
    let (Some(objects), Some(deployments)) = (&seen.objects, &seen.deployments) else {
        return report.skip("deployment/");
    };
    for (id, deployment) in deployments {
        // The release of an earlier verdict runs until a deployment is complete.
        if deployment.status != DeploymentStatus::Complete {
            let verdicts = format!("deployment/{id}/");
            let age_ms = seen.now_ms.saturating_sub(deployment.changed_ms);
            if deployment.status == DeploymentStatus::Failed && age_ms > FAILED_DEPLOYMENT_MS {
                report.expire(verdicts);
            } else {
                report.skip(verdicts);
            }
        }
        if let Some(found) = of_deployment(objects, id, deployment, seen.now_ms) {
            let is_explained =
                report.has("controller") || report.has(SCHEDULER) || report.has(&format!("datastore/{id}"));
            report.add(found.effect_if(is_explained));
        } else if deployment.worse.is_some() || deployment.undone.is_some() {
            report.expire(verdict_id(id, deployment));
        } else if deployment.status == DeploymentStatus::Failed
            && Fault::stamped(&deployment.detail) != Some(Fault::DeployAborted)
        {
            report.expire(format!("deployment/{id}"));
        }
    }
}

/// Process types that are asleep, and that the next request could not wake.
fn stranded_sleepers(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else { return };
    for ((app, process_type), host) in &objects.stranded_sleepers {
        let id = format!("blocked/{app}/{process_type}");
        let Some(state) = objects.apps.get(app) else { continue };
        if report.has(&id) {
            continue;
        }
        let process = format!("{}/{process_type}", state.name);
        let evidence = format!("{process} is asleep and cannot wake: its volume is on {host}, which does not answer");
        let subject = objects.subject("process", process, Some(app));
        add_volume_elsewhere(seen, app, Found::new(id, Fault::VolumeElsewhere, subject, Critical, &evidence), report);
    }
}

/// Process types that stay below their count. Those that run on every host have no fixed count.
fn missing_jobs(objects: &Objects, jobs_up: &BTreeMap<(AppId, ProcessType), u32>, report: &mut Report) {
    let is_datastore = |id: &AppId| objects.datastores.iter().any(|view| view.wanted.app == *id);
    for (id, app) in objects.apps.iter().filter(|(id, app)| !app.is_deploying && !is_datastore(id)) {
        for (process_type, process) in app.running.iter().filter(|(_, process)| !process.is_omni) {
            let up = jobs_up.get(&(id.clone(), process_type.clone())).copied().unwrap_or(0);
            if up >= process.count {
                continue;
            }
            let key = format!("{id}/{process_type}");
            let name = format!("{}/{process_type}", app.name);
            let evidence = format!("{name} has {up} of its {} jobs up", process.count);
            let severity = if up == 0 { Critical } else { Warning };
            let subject = objects.subject("process", name, Some(id));
            let found = Found::new(format!("missing/{key}"), Fault::JobsMissing, subject, severity, &evidence);
            let next = format!("`slipway why {process_type} --app {}` has details", app.name);
            let is_explained =
                report.has(SCHEDULER) || report.has(&format!("blocked/{key}")) || report.has(&format!("crash/{key}"));
            let found = found.beside(report.get(&format!("blocked/{key}")));
            report.add(found.next(next).only_after(JOBS_MISSING_MS).effect_if(is_explained));
        }
    }
}

/// The scheduler's report about a process type, named `APP/TYPE`.
fn scheduling(
    seen: &Observation,
    process: &str,
    app: Option<(&AppId, &AppState)>,
    condition: &ProcessCondition,
    report: &mut Report,
) {
    let (name, process_type) = process.split_once('/').unwrap_or((process, ""));
    let key = format!("{}/{process_type}", app.map_or(name, |(id, _)| id.as_str()));
    let subject = match (&seen.objects, app) {
        (Some(objects), Some((id, _))) => objects.subject("process", process.to_owned(), Some(id)),
        _ => unowned("process", process),
    };
    // A deployment fails or rolls back by itself, and a datastore has a condition of its own.
    let is_effect = app.is_some_and(|(id, app)| app.is_deploying || report.has(&format!("datastore/{id}")));
    let why = format!("`slipway why {process_type} --app {name}` has details");
    let is_held = [VolumeHome::RESTORING, VolumeHome::MOVING].iter().any(|reason| condition.reason.contains(reason));
    if condition.blocked > 0 && is_held {
        // The operation ends or fails by itself.
        let evidence = format!("{process} waits for its volume; {}", condition.reason);
        let found = Found::new(format!("blocked/{key}"), Fault::VolumeElsewhere, subject.clone(), Warning, &evidence);
        report.add(found.next(format!("`slipway info --app {name}` lists the operation")).effect_if(true));
    } else if condition.blocked > 0 {
        let code = Fault::stamped(&condition.reason).unwrap_or(Fault::NoCapacity);
        let evidence = format!("{process}: {} wait for a host; {}", condition.blocked, condition.reason);
        let found = Found::new(format!("blocked/{key}"), code, subject.clone(), Critical, &evidence);
        let next = match &condition.scheduler {
            Some(scheduler) if code == Fault::SchedulerSilent => scheduler_advice(scheduler),
            _ => format!("{}; {why}", found.condition.next),
        };
        let found = found.next(next).effect_if(is_effect);
        match app {
            Some((id, _)) if code == Fault::VolumeElsewhere => add_volume_elsewhere(seen, id, found, report),
            _ => report.add(found),
        }
    } else if let Some(scheduler) = condition.scheduler.as_ref().filter(|scheduler| scheduler.is_down) {
        let evidence = format!(
            "{process} gets no new job, because its scheduler, the app {}, has no job that is up",
            scheduler.name
        );
        let found = Found::new(format!("blocked/{key}"), Fault::SchedulerSilent, subject.clone(), Warning, &evidence);
        report.add(found.next(scheduler_advice(scheduler)).only_after(JOBS_MISSING_MS));
    }
    let id = format!("crash/{key}");
    if condition.backoff_ms == 0 || report.has(&id) {
        return;
    }
    let found = match condition.host_fault() {
        Some(code) => {
            let evidence = format!("{process} does not start: {}", condition.reason);
            Found::new(id, code, subject, Critical, &evidence).next(host_advice(name, code))
        }
        None => {
            let evidence = format!("{process} has ended {} times in a row", condition.crashes);
            Found::new(id, Fault::CrashLoop, subject, Critical, &evidence).next(crash_advice(name, process_type))
        }
    };
    report.add(found.effect_if(is_effect));
}

fn scheduler_advice(SchedulerCondition { name, .. }: &SchedulerCondition) -> String {
    format!(
        "`slipway log --app {name}` shows what it does; `slipway process hand-back --app {name}` gives all of its jobs to the built-in scheduler"
    )
}

/// The advice for jobs that fail for the disk of their host.
fn host_advice(app: &str, code: Fault) -> String {
    if code == Fault::VolumeMissing {
        return code.entry().todo.join("; ");
    }
    format!(
        "free space on that host, or `slipway volume move NAME --app {app}` takes a volume and its jobs to another, and loses nothing"
    )
}

/// Add the condition of jobs whose volume is on a host that cannot run them, with the advice that loses least.
fn add_volume_elsewhere(seen: &Observation, app: &AppId, found: Found, report: &mut Report) {
    let Some(objects) = &seen.objects else { return report.add(found) };
    if let Some(view) = objects.datastores.iter().find(|view| view.wanted.app == *app) {
        let lost = seen.absent_host(|host| view.wanted.seats.values().any(|slot| slot.host == *host));
        // The datastore's own condition names the missing member, and no volume needs to move.
        if lost.is_none() || view.serving().is_none() {
            report.add(found.follows_loss_of(lost));
        }
        return;
    }
    let is_stranded = |standby: &&Standby| standby.app == *app && seen.is_absent(standby.from.as_str());
    match objects.standbys.iter().filter(|standby| standby.to.is_some()).find(is_stranded) {
        Some(standby) => {
            let next = format!(
                "bring {} back, or `slipway volume failover {} --app {}` starts the jobs on the volume's standby",
                standby.from,
                standby.name(),
                objects.apps[app].name
            );
            report.add(found.next(next).follows_loss_of(Some(&standby.from)));
        }
        None => {
            // The scheduler's reason names the volume's host.
            let words =
                || found.condition.evidence.split(|letter: char| letter.is_whitespace() || ",;:()".contains(letter));
            let lost = seen.absent_host(|host| words().any(|word| word == host.as_str()));
            let Some(host) = lost else { return report.add(found) };
            let next = format!(
                "bring {host} back; if it is lost, `slipway volume restore NAME --from-backup --app {}` uses the latest backup",
                objects.apps[app].name
            );
            report.add(found.next(next).follows_loss_of(lost));
        }
    }
}

fn crash_advice(app: &str, process_type: &str) -> String {
    format!(
        "`slipway log --app {app} -t {process_type}` shows its output; `slipway rollback --app {app}` deploys the previous release, but undoes no migration"
    )
}

fn crash_history(seen: &Observation, objects: &Objects, crashes: &[Crash], report: &mut Report) {
    let (hosts, jobs_up) = (seen.cluster.hosts.len(), seen.jobs_up.as_ref());
    let mut groups: BTreeMap<(&AppId, &ProcessType), Vec<&Crash>> = BTreeMap::new();
    for crash in crashes {
        let is_current = |app: &AppState| {
            app.release.as_ref() == Some(&crash.release) && app.running.contains_key(&crash.process_type)
        };
        if objects.apps.get(&crash.app).is_some_and(is_current) {
            groups.entry((&crash.app, &crash.process_type)).or_default().push(crash);
        }
    }
    for ((id, process_type), mut crashes) in groups {
        let app = objects.apps[id].name.as_str();
        let subject = objects.subject("process", format!("{app}/{process_type}"), Some(id));
        let process = objects.apps[id].running[process_type];
        let jobs = process.count as usize * if process.is_omni { hosts } else { 1 };
        // A job that is up again on a mended or another host says more than the failures before it.
        let is_up =
            jobs_up.and_then(|up| up.get(&(id.clone(), process_type.clone()))).is_some_and(|up| *up as usize >= jobs);
        if is_up {
            crashes.retain(|crash| crash.reason.host_fault().is_none());
        }
        if let Some(found) = of_crashes(app, subject, &crashes, jobs, report.now_ms) {
            let is_explained = report.has(&format!("datastore/{id}"));
            report.add(found.effect_if(is_explained));
        }
    }
}

/// `crashes` are those of one process type, oldest first, and `jobs` is its desired number of jobs.
fn of_crashes(app: &str, subject: Subject, crashes: &[&Crash], jobs: usize, now_ms: u64) -> Option<Found> {
    let series =
        crashes.chunk_by(|one, next| next.ended_ms.saturating_sub(one.ended_ms) <= CRASH_GAP_MS_MAX).next_back()?;
    let last = series.last()?;
    let id = format!("crash/{}/{}", last.app, last.process_type);
    let process = subject.name.clone();
    // The longest of the last gaps, because the jobs of one process type often crash together.
    let gaps =
        series.windows(2).rev().take(CRASHES_MIN * jobs).map(|pair| pair[1].ended_ms.saturating_sub(pair[0].ended_ms));
    let quiet_ms = (gaps.max().unwrap_or(0) * 2).clamp(CRASH_QUIET_MS_MIN, CRASH_GAP_MS_MAX);
    let age_ms = |crash: &Crash| now_ms.saturating_sub(crash.ended_ms);
    let is_for_memory = |crash: &Crash| matches!(crash.reason.fault(), Some(Fault::OomKilled | Fault::HostOutOfMemory));
    let advice = |crash: &Crash| match crash.reason.fault() {
        Some(Fault::OomKilled) => {
            format!(
                "`slipway process list limits --app {app}` shows its memory limit, and `slipway top --app {app}` its usage"
            )
        }
        Some(code @ Fault::HostOutOfMemory) => code.entry().todo.join("; "),
        Some(code) if crash.reason.host_fault().is_some() => host_advice(app, code),
        _ => crash_advice(app, crash.process_type.as_str()),
    };
    let is_early = |crash: &Crash| crash.ran_ms <= CRASH_GAP_MS_MAX;
    let rounds = series.iter().filter(|crash| is_early(crash)).count().div_ceil(jobs.max(1));
    if rounds >= CRASHES_MIN && series.iter().any(|crash| is_early(crash) && age_ms(crash) <= quiet_ms) {
        let evidence =
            format!("{process} has ended {} times, last at {}: {}", series.len(), time(last.ended_ms), last.reason);
        let code = last.reason.host_fault().unwrap_or(Fault::CrashLoop);
        return Some(Found::new(id, code, subject, Critical, &evidence).next(advice(last)).since(series[0].ended_ms));
    }
    let killed = series.iter().rfind(|crash| is_for_memory(crash) && age_ms(crash) <= OOM_MS)?;
    let evidence = format!("a job of {process} ended at {}: {}", time(killed.ended_ms), killed.reason);
    Some(
        Found::new(id, killed.reason.fault()?, subject, Warning, &evidence).next(advice(killed)).since(killed.ended_ms),
    )
}

/// Each verdict has an alert of its own, also while that of the previous one is open.
fn verdict_id(app: &AppId, deployment: &LastDeployment) -> String {
    format!("deployment/{app}/{}", deployment.revision)
}

fn of_deployment(objects: &Objects, id: &AppId, deployment: &LastDeployment, now_ms: u64) -> Option<Found> {
    let app = &objects.apps.get(id)?.name;
    let age_ms = now_ms.saturating_sub(deployment.changed_ms);
    let detail = &deployment.detail;
    let (code, evidence, next) = match deployment.status {
        DeploymentStatus::Complete if let Some(evidence) = &deployment.worse => {
            if age_ms > FAILED_DEPLOYMENT_MS {
                return None;
            }
            let next = match deployment.has_rollback_warning {
                true => "lists it; fix the cause and deploy again",
                false => {
                    "lists it; `slipway releases` shows the last good release, and `slipway rollback RELEASE` deploys it"
                }
            };
            (Fault::ReleaseWorse, format!("{app}: {evidence}"), next)
        }
        DeploymentStatus::Complete => {
            let cause = deployment.undone.as_ref().filter(|_| age_ms <= FAILED_DEPLOYMENT_MS)?;
            (
                Fault::ReleaseRolledBack,
                format!("{app}: {cause}"),
                "lists it, and its verb `show` has the output of its job; fix the cause and deploy again",
            )
        }
        DeploymentStatus::Failed => {
            // A job that never comes up has a condition of its own.
            let is_harmless = matches!(Fault::stamped(detail), Some(Fault::DeployAborted | Fault::StillStarting));
            if age_ms > FAILED_DEPLOYMENT_MS || is_harmless {
                return None;
            }
            let cause = detail.lines().next().unwrap_or_default();
            let code = Fault::stamped(cause).unwrap_or(Fault::DeployFailed);
            let evidence = match deployment.undone {
                Some(_) => format!("the automatic rollback of {app} failed, so the bad release still runs: {cause}"),
                None => format!("the last deployment of {app} failed: {cause}"),
            };
            (code, evidence, "has details; fix the cause and deploy again")
        }
        DeploymentStatus::Pending | DeploymentStatus::Running | DeploymentStatus::RollingBack => {
            if age_ms <= deployment.timeout_ms? + STUCK_MS {
                return None;
            }
            let since = time(deployment.changed_ms);
            let wait = if detail.is_empty() { String::new() } else { format!(": {detail}") };
            (
                Fault::DeploymentStuck,
                format!("the deployment of {app} has made no progress since {since}{wait}"),
                "shows its step",
            )
        }
    };
    let subject = objects.subject("app", app.to_string(), Some(id));
    let is_verdict = deployment.status == DeploymentStatus::Complete;
    let id = if is_verdict { verdict_id(id, deployment) } else { format!("deployment/{id}") };
    let found = Found::new(id, code, subject, Warning, &evidence);
    Some(found.next(format!("`slipway deployments --app {app}` {next}")).since(deployment.changed_ms))
}
