//! The step of a host: a drain that keeps its volumes, its reboot, and the wait for its jobs.
//!
//! The host's own shutdown would drain it too, but that cannot be taken back when the jobs find no other place.

use api::cell::HOSTS;
use api::host::{HostStatus, JOBS, REBOOT, RebootNeed, STATUS};
use api::overview::ANSWER_MAX;
use controller_core::stack_update::Progress;
use stdx::IntoTree as _;
use types::host::{Claim, Host, HostState};
use types::job::{JobState, Lifecycle};
use types::stack_update::{StepState, UpdateStep, listed};
use types::{ApiError, HostId};

use crate::changes::stack::readiness;
use crate::records::change::{By, Change};
use crate::records::cluster::hosts;
use crate::records::state::Controller;

fn host_of(step: &UpdateStep) -> HostId {
    HostId::parse(&step.id).expect("the step of a host has its id")
}

fn status(controller: &Controller, host: &HostId) -> Result<HostStatus, ApiError> {
    let client = hosts::client(controller, host).timeout(Some(ANSWER_MAX));
    client.call(&STATUS, &[], &()).map_err(|error| hosts::told(host, error))
}

pub(super) fn boot(controller: &Controller, step: &UpdateStep) -> Result<String, ApiError> {
    Ok(status(controller, &host_of(step))?.boot)
}

pub(super) fn progress(controller: &Controller, step: &UpdateStep) -> Result<Progress, ApiError> {
    let host = &host_of(step);
    if HOSTS.get(&controller.store, &[host.as_str()])?.is_none() {
        return Ok(Progress::Unneeded("it has been removed".to_owned()));
    }
    let Ok(status) = status(controller, host) else {
        return Ok(match step.state {
            StepState::Pending => Progress::Busy("it does not answer".to_owned()),
            _ => Progress::Recovering(format!("{host} to come back")),
        });
    };
    if step.state == StepState::Pending {
        return readiness::of_host(controller, &status);
    }
    if status.boot != step.boot {
        return after_boot(controller, &status);
    }
    match (&status.reboot, step.state) {
        (None, StepState::Running) => Ok(Progress::Unneeded("it needs no reboot any more".to_owned())),
        (_, StepState::Running) => draining(controller, step),
        (Some(need), _) if need.request != request_id(step) => Ok(Progress::Ready { interrupts: None }),
        (Some(RebootNeed { error: Some(error), .. }), _) => Ok(Progress::Failed(error.clone())),
        _ => Ok(Progress::Recovering(format!("{host} to come back"))),
    }
}

/// Tells the request of this step from that of an earlier update, whose command has failed.
fn request_id(step: &UpdateStep) -> String {
    step.since_ms.to_string()
}

fn draining(controller: &Controller, step: &UpdateStep) -> Result<Progress, ApiError> {
    let host = &host_of(step);
    if readiness::has_other_host(controller, host)? {
        // A restart of its daemon ends the drain.
        controller.writer.commit(By::Platform, || Ok((drain(controller, Change::new(), step)?, ())))?;
        let is_router =
            |claim: &Claim| claim.spec.lifecycle == Lifecycle::System && claim.spec.app_name.as_str() == "router";
        let claims = readiness::claims(controller, host)?;
        let left = claims.iter().filter(|claim| !is_router(claim) && !readiness::is_pinned(claim));
        let names =
            Vec::from_iter(left.map(|claim| format!("{}/{}", claim.spec.app_name, claim.spec.process_type)).into_set());
        if !names.is_empty() {
            return Ok(Progress::Busy(listed(&names)));
        }
    }
    Ok(Progress::Ready { interrupts: readiness::single_copies(controller, host)? })
}

fn after_boot(controller: &Controller, status: &HostStatus) -> Result<Progress, ApiError> {
    let host = &status.host.id;
    if let Some(need) = &status.reboot {
        return Ok(Progress::Failed(format!("it has restarted, and still needs a reboot: {}", need.reason)));
    }
    let jobs = hosts::client(controller, host).timeout(Some(ANSWER_MAX)).call(&JOBS, &[], &());
    let Ok(jobs) = jobs else { return Ok(Progress::Recovering(format!("{host} to come back"))) };
    // The jobs of apps get their time to start. One that keeps crashing ends, and is no problem of the host.
    let starting =
        jobs.iter().find(|job| job.spec.lifecycle != Lifecycle::Batch && job.status.state == JobState::Starting);
    Ok(match starting {
        Some(job) => {
            Progress::Recovering(format!("{}/{} to start on {host}", job.spec.app_name, job.spec.process_type))
        }
        None => Progress::Succeeded { is_watched: false },
    })
}

/// Tell the host to reboot. The next observation shows whether it has heard that.
pub(super) fn request(controller: &Controller, step: &UpdateStep) {
    let client = hosts::client(controller, &host_of(step)).timeout(Some(ANSWER_MAX));
    if let Err(error) = client.call(&REBOOT, &[&step.boot, &request_id(step)], &()) {
        log::warn!(host = step.id, error:% = os::text::chain(&error); "the request to reboot has failed");
    }
}

/// Add to a change that the jobs leave the host, if they can. One that the operator has drained stays so.
pub(super) fn drain(controller: &Controller, change: Change, step: &UpdateStep) -> Result<Change, ApiError> {
    if !readiness::has_other_host(controller, &host_of(step))? {
        return Ok(change);
    }
    set_state(controller, change, step, |host| host.state == HostState::Up, HostState::Draining)
}

pub(super) fn undrain(controller: &Controller, change: Change, step: &UpdateStep) -> Result<Change, ApiError> {
    set_state(controller, change, step, |host| host.restarting, HostState::Up)
}

fn set_state(
    controller: &Controller,
    change: Change,
    step: &UpdateStep,
    is_due: fn(&Host) -> bool,
    state: HostState,
) -> Result<Change, ApiError> {
    let id = [step.id.as_str()];
    let Some(row) = HOSTS.get(&controller.store, &id)?.filter(|row| is_due(&row.value)) else { return Ok(change) };
    let record = Host { state, restarting: state == HostState::Draining, ..row.value };
    Ok(change.with(|txn| HOSTS.put_in(txn.if_unchanged(&HOSTS.key(&id), row.revision), &id, &record)))
}
