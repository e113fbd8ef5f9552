//! Explains a job's placement, or why it is not running, from the records of schedulers and hosts.

use api::cell::{CLAIMS, ENDED, STATUS, TROUBLE};
use api::controller::{Decision, Job};
use os::clock::WallTime;
use rpc_server::serve::Call;
use types::host::{Claim, EndedJob, History};
use types::job::JobStatus;
use types::{ApiError, AppId, Fault, JobId, ProcessType};

use crate::records::jobs;
use crate::records::state::Controller;

/// The number of predecessors reported; older ones explain little.
const CHAIN_MAX: usize = 10;

/// `GET /apps/:app/jobs/:job/why`
pub(crate) fn why(controller: &Controller, call: &Call) -> Result<Vec<Decision>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let typed = call.param(1);
    // People type TYPE.ID, as `ps` prints it.
    let id = typed.rsplit('.').next().unwrap_or(typed);
    let is_meant = |job: &JobId| !id.is_empty() && (job.uuid().starts_with(id) || job.as_str() == id);
    let there = jobs::of_app(controller, &app, false)?;
    // Some types are written like the beginning of an id.
    let mut meant: Vec<&Job> = there.iter().filter(|job| job.process_type.as_str() == typed).collect();
    if meant.is_empty() {
        meant.extend(there.iter().filter(|job| is_meant(&job.id)));
    }
    let ended = ENDED.list(&controller.store, &[app.id.as_str()])?.0;
    let ended: Vec<EndedJob> = ended.into_iter().map(|row| row.value).collect();
    let mut told = Vec::new();
    if let Some(job) = meant.first()
        && meant.iter().all(|job| job.host_id.is_some())
    {
        told.extend(scheduler_is_down(controller, &app.id, &job.process_type)?);
    }
    for job in meant {
        let Some(host) = &job.host_id else {
            told.push(waits(job));
            // The end of its predecessor is why it waits.
            let is_before = |one: &&EndedJob| one.process_type == job.process_type && one.release == job.release;
            if job.restarts > 0
                && let Some(last) = ended.iter().filter(is_before).max_by_key(|one| one.ended_ms)
                && told.iter().all(|one| one.job != name(&last.process_type, &last.job))
            {
                of_ended(last, &mut told);
            }
            continue;
        };
        let key = [host.as_str(), job.id.as_str()];
        // One that is gone by now is among those that have ended.
        let Some(claim) = CLAIMS.get(&controller.store, &key)?.map(|row| row.value) else { continue };
        let status = STATUS.get(&controller.store, &key)?.map(|row| row.value);
        of_claim(&claim, status.as_ref(), &mut told);
        chain(&ended, &claim.history, &mut told);
    }
    if told.is_empty() {
        let last = ended.iter().filter(|job| job.process_type.as_str() == typed).max_by_key(|job| job.ended_ms);
        let job = last.or_else(|| ended.iter().find(|job| is_meant(&job.job)));
        let job = job.ok_or_else(|| ApiError::not_found("job", typed))?;
        of_ended(job, &mut told);
        chain(&ended, &job.history, &mut told);
    }
    Ok(told)
}

/// The note on a process type whose custom scheduler is down while none of its jobs waits.
fn scheduler_is_down(controller: &Controller, app: &AppId, kind: &ProcessType) -> Result<Option<Decision>, ApiError> {
    let troubles = TROUBLE.list(&controller.store, &[app.as_str()])?.0;
    let mut schedulers = troubles.iter().filter_map(|row| row.value.processes.get(kind)?.scheduler.as_ref());
    Ok(schedulers.find(|scheduler| scheduler.is_down).map(|scheduler| {
        let text = format!("gets no new job, because its scheduler, the app {}, has no job that is up", scheduler.name);
        Decision { at_ms: 0, job: kind.to_string(), what: Fault::SchedulerSilent.stamp(&text) }
    }))
}

fn name(kind: &ProcessType, job: &JobId) -> String {
    format!("{kind}.{}", job.short())
}

/// One that no host has: a request, or one that a formation lacks.
fn waits(job: &Job) -> Decision {
    let asked = job.created_at.as_deref().and_then(WallTime::parse).map_or(0, |time| time.unix_millis());
    let why = job.reason.as_deref().unwrap_or("has not been processed by a scheduler yet");
    Decision { at_ms: asked, job: name(&job.process_type, &job.id), what: format!("is {}: {why}", job.state) }
}

fn of_claim(claim: &Claim, status: Option<&JobStatus>, told: &mut Vec<Decision>) {
    let job = name(&claim.spec.process_type, &claim.job);
    let mut tell = |at_ms, what| told.push(Decision { at_ms, job: job.clone(), what });
    if let Some(status) = status {
        let last = status.last_exit.as_ref().map(|exit| format!("; before, it {}", exit.told())).unwrap_or_default();
        let restarts = match status.restarts {
            0 => String::new(),
            restarts => format!(" after {restarts} restarts"),
        };
        tell(status.started_ms, format!("is {}{restarts}{last}", status.state.word()));
    } else {
        tell(0, format!("{} has not reported its status yet", claim.host));
    }
    if claim.stop.is_some() {
        tell(0, format!("was stopped: {}", or_unknown(&claim.history.stopped)));
    }
    tell(claim.created_ms, format!("was placed on {}: {}", claim.host, or_unknown(&claim.history.placed)));
}

fn or_unknown(why: &str) -> &str {
    if why.is_empty() { "no reason was recorded" } else { why }
}

fn of_ended(ended: &EndedJob, told: &mut Vec<Decision>) {
    let job = name(&ended.process_type, &ended.job);
    let mut tell = |at_ms, what| told.push(Decision { at_ms, job: job.clone(), what });
    tell(ended.ended_ms, format!("ended: {}", ended.reason.told()));
    if !ended.history.stopped.is_empty() {
        tell(0, format!("was stopped: {}", ended.history.stopped));
    }
    if ended.created_ms > 0 {
        let host = ended.job.host().map_or_else(String::new, |host| format!(" on {host}"));
        tell(ended.created_ms, format!("was placed{host}: {}", or_unknown(&ended.history.placed)));
    }
}

/// The jobs whose place was taken, one after the other.
fn chain(ended: &[EndedJob], first: &History, told: &mut Vec<Decision>) {
    let mut next = first.replaces.clone();
    for _ in 0..CHAIN_MAX {
        let Some(before) = next.and_then(|job| ended.iter().find(|one| one.job == job)) else { return };
        of_ended(before, told);
        next = before.history.replaces.clone();
    }
}
