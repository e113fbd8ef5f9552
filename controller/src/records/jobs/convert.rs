//! Converts the cell's claims, one-off jobs and ended jobs to the API's jobs.

use api::controller::Job;
use os::clock::WallTime;
use types::JobId;
use types::app::Map;
use types::cell::{OneOff, OneOffState};
use types::host::{Claim, EndedJob};
use types::job::{DownReason, JobSpec, JobState, JobStatus};

pub(crate) fn time(ms: u64) -> Option<String> {
    (ms > 0).then(|| WallTime::from_unix_millis(ms).to_string())
}

fn of_spec(id: &JobId, spec: &JobSpec, state: &JobState) -> Job {
    Job {
        id: id.clone(),
        uuid: id.uuid().to_owned(),
        host_id: id.host(),
        app: spec.app.clone(),
        app_name: spec.app_name.clone(),
        release: spec.release.clone(),
        process_type: spec.process_type.clone(),
        state: state.word().to_owned(),
        args: spec.args.clone(),
        address: None,
        exit_status: None,
        reason: None,
        host_error: None,
        restarts: 0,
        chosen_port: None,
        paused: false,
        limits: Vec::new(),
        volumes: spec.volumes.iter().map(|mount| mount.volume.clone()).collect(),
        meta: spec.meta.clone(),
        run_at: None,
        created_at: None,
        started_at: None,
        ended_at: None,
        updated_at: None,
    }
}

/// The job's timestamps in milliseconds since 1970; 0 for events that have not happened.
fn dated(job: &mut Job, created_ms: u64, started_ms: u64, ended_ms: u64) {
    job.created_at = time(created_ms);
    job.started_at = time(started_ms);
    job.ended_at = time(ended_ms);
    job.updated_at = time(created_ms.max(started_ms).max(ended_ms));
}

fn ended(job: &mut Job, reason: &DownReason) {
    job.reason = Some(reason.told());
    match reason {
        DownReason::Exited { code } => job.exit_status = Some(*code),
        DownReason::Signaled { signal, .. } => job.exit_status = Some(128 + signal),
        DownReason::Failed { reason } => job.host_error = Some(reason.clone()),
        DownReason::Lost => job.host_error = Some("the host was lost".into()),
    }
}

/// A placed job, without its host's status.
#[derive(Clone, Debug)]
pub(crate) struct Placed {
    /// The job before its host's first report.
    pub(crate) job: Job,
    created_ms: u64,
    is_to_stop: bool,
}

impl Placed {
    pub(crate) fn of(claim: &Claim) -> Placed {
        let mut job = of_spec(&claim.job, &claim.spec, &JobState::Starting);
        job.host_id = Some(claim.host.clone());
        job.restarts = claim.history.restarts;
        dated(&mut job, claim.created_ms, 0, 0);
        Placed { job, created_ms: claim.created_ms, is_to_stop: claim.stop.is_some() }
    }

    /// The job with its host's status, if there is one.
    pub(crate) fn with(&self, status: Option<&JobStatus>) -> Job {
        let mut job = self.job.clone();
        let said = status.map_or(&JobState::Starting, |status| &status.state);
        // The order to stop comes before the host acts on it.
        let state = if self.is_to_stop && !said.is_down() { &JobState::Stopping } else { said };
        state.word().clone_into(&mut job.state);
        let Some(status) = status else { return job };
        job.address.clone_from(&status.address);
        job.restarts = job.restarts.saturating_add(status.restarts);
        job.limits.clone_from(&status.limits);
        job.chosen_port = status.chosen_port;
        job.paused = status.paused;
        dated(&mut job, self.created_ms, status.started_ms, status.ended_ms);
        if let JobState::Down(reason) = &status.state {
            ended(&mut job, reason);
        } else if let Some(last) = &status.last_exit {
            job.reason = Some(format!("restarted: {}", last.told()));
        }
        job
    }
}

/// A claimed job with its host's status, if there is one.
pub(crate) fn from_claim(claim: &Claim, status: Option<&JobStatus>) -> Job {
    Placed::of(claim).with(status)
}

pub(crate) fn from_oneoff(request: &OneOff) -> Job {
    let state = match &request.state {
        OneOffState::Blocked { .. } => JobState::Blocked,
        OneOffState::Pending | OneOffState::Placed { .. } => JobState::Pending,
        OneOffState::Ended { reason } => JobState::Down(reason.clone()),
    };
    let mut job = of_spec(&request.id, &request.spec, &state);
    job.host_id = None;
    dated(&mut job, request.created_ms, 0, 0);
    match &request.state {
        OneOffState::Blocked { reason } => job.reason = Some(reason.clone()),
        OneOffState::Ended { reason } => ended(&mut job, reason),
        OneOffState::Pending | OneOffState::Placed { .. } => {}
    }
    job
}

pub(crate) fn from_ended(end: &EndedJob) -> Job {
    let mut job = Job {
        id: end.job.clone(),
        uuid: end.job.uuid().to_owned(),
        host_id: end.job.host(),
        app: end.app.clone(),
        app_name: end.app_name.clone(),
        release: end.release.clone(),
        process_type: end.process_type.clone(),
        state: "down".into(),
        args: Vec::new(),
        address: None,
        exit_status: None,
        reason: None,
        host_error: None,
        restarts: end.history.restarts,
        chosen_port: None,
        paused: false,
        limits: Vec::new(),
        volumes: Vec::new(),
        meta: Map::new(),
        run_at: None,
        created_at: None,
        started_at: None,
        ended_at: None,
        updated_at: None,
    };
    dated(&mut job, end.started_ms, end.started_ms, end.ended_ms);
    ended(&mut job, &end.reason);
    job
}
