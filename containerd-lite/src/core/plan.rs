//! Reconciles this host's claims with its jobs.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use host_types::host::{Claim, StopOrder};
use host_types::job::{JobSpec, Lifecycle};
use host_types::{JobId, VolumeName};

use crate::limits::JOBS_MAX;

/// The observed state of one job on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The stop order that the job has received.
    pub stop: Option<StopOrder>,
    /// Whether the job has been notified that its claim is gone.
    pub forgotten: bool,
    /// The volumes that it may still write to; none once it is down.
    pub writes: Vec<VolumeName>,
}

/// A step that brings the jobs in line with the claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Create a job for a new claim.
    Create(JobId),
    /// Deliver a new stop order.
    Stop(JobId, StopOrder),
    /// Remove a job that has no claim.
    Forget(JobId),
    /// Reject a claim that exceeds the host's job limit.
    Refuse(JobId),
}

/// Compare this host's claims with its jobs. Actions are in execution order: stops first, because they free resources
/// that starts need; then starts by priority, so that after a power failure the platform starts before its apps.
/// A claim that waits for a volume gets no action.
#[must_use]
pub fn plan<C: Borrow<Claim>>(claims: &BTreeMap<JobId, C>, jobs: &BTreeMap<JobId, Observed>) -> Vec<Action> {
    let mut actions = Vec::new();
    for (id, job) in jobs {
        match claims.get(id).map(Borrow::borrow) {
            None if !job.forgotten => actions.push(Action::Forget(id.clone())),
            Some(Claim { stop: Some(order), .. }) if stronger(*order, job.stop) => {
                actions.push(Action::Stop(id.clone(), *order));
            }
            _ => {}
        }
    }
    let mut new: Vec<&Claim> =
        claims.values().map(Borrow::borrow).filter(|claim: &&Claim| !jobs.contains_key(&claim.job)).collect();
    new.retain(|claim| !waits_for_volume(claim, claims, jobs));
    new.sort_by_key(|claim| (claim.spec.priority, claim.created_ms, claim.job.clone()));
    let room = JOBS_MAX.saturating_sub(jobs.len());
    for (place, claim) in new.into_iter().enumerate() {
        if place >= room {
            actions.push(Action::Refuse(claim.job.clone()));
            continue;
        }
        actions.push(Action::Create(claim.job.clone()));
        if let Some(order) = claim.stop {
            actions.push(Action::Stop(claim.job.clone(), order));
        }
    }
    actions
}

/// The volumes that a job can write to.
pub fn written(spec: &JobSpec) -> impl Iterator<Item = &VolumeName> {
    written_parts(spec).map(|(volume, _)| volume)
}

/// The same, each with the directory of it that the job mounts.
fn written_parts(spec: &JobSpec) -> impl Iterator<Item = (&VolumeName, Option<&str>)> {
    let is_read_only = |path| spec.container.as_ref().is_some_and(|container| container.read_only.contains(path));
    spec.volumes
        .iter()
        .filter(move |mount| !is_read_only(&mount.path))
        .map(|mount| (&mount.volume, spec.subpath(&mount.path)))
}

/// Whether a service is to be the only writer of a volume whose previous writer has not exited yet, whatever stops that one.
/// A volume on which another service stays is shared by choice, if both mount the same directory of it.
fn waits_for_volume<C: Borrow<Claim>>(
    new: &Claim,
    claims: &BTreeMap<JobId, C>,
    jobs: &BTreeMap<JobId, Observed>,
) -> bool {
    let is_leaving = |id: &JobId| {
        claims.get(id).is_none_or(|claim| claim.borrow().stop.is_some())
            || jobs.get(id).is_some_and(|job| job.stop.is_some())
    };
    let stays = |claim: &Claim| claim.spec.lifecycle == Lifecycle::Service && !is_leaving(&claim.job);
    let is_being_left = |volume| jobs.iter().any(|(id, job)| job.writes.contains(volume) && is_leaving(id));
    let is_shared = |part| {
        let mut others = claims.values().map(Borrow::borrow).filter(|other: &&Claim| other.job != new.job);
        others.any(|other| stays(other) && written_parts(&other.spec).any(|own| own == part))
    };
    stays(new) && written_parts(&new.spec).any(|part| is_being_left(part.0) && !is_shared(part))
}

fn stronger(wanted: StopOrder, taken: Option<StopOrder>) -> bool {
    match taken {
        None => true,
        Some(StopOrder::Drain) => wanted == StopOrder::Kill,
        Some(StopOrder::Kill) => false,
    }
}

#[cfg(test)]
mod tests;
