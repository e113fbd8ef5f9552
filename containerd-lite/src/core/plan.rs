//! Reconciles this host's claims with its jobs.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use host_types::JobId;
use host_types::host::{Claim, StopOrder};

use crate::limits::JOBS_MAX;

/// The observed state of one job on this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The stop order that the job has received.
    pub stop: Option<StopOrder>,
    /// Whether the job has been notified that its claim is gone.
    pub forgotten: bool,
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

fn stronger(wanted: StopOrder, taken: Option<StopOrder>) -> bool {
    match taken {
        None => true,
        Some(StopOrder::Drain) => wanted == StopOrder::Kill,
        Some(StopOrder::Kill) => false,
    }
}

#[cfg(test)]
mod tests;
