//! Retention of an app's releases and deployments.
//!
//! A release is retained while it is current, has a formation, is the source or target of a running deployment, is the rollback
//! target, or is among the newest.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{Deployment, Map, Release};
use types::retention::{ClusterRetention, EffectiveRetention};
pub use types::retention::{META_BUILDS, of_app, rollback_target};
use types::{ArtifactId, DeploymentId, ReleaseId};

use crate::limits::{DEPLOYMENTS_MAX, KEPT, KEPT_MAX};
use crate::validate::Invalid;

/// The history of an app.
#[derive(Clone, Copy, Debug)]
pub struct Past<'a> {
    /// The current release.
    pub current: Option<&'a ReleaseId>,
    /// Releases whose formations have jobs.
    pub formations: &'a BTreeSet<ReleaseId>,
    /// All releases, newest first.
    pub releases: &'a [Release],
    /// All deployments, newest first.
    pub deployments: &'a [Deployment],
    /// The app's retention limits.
    pub kept: EffectiveRetention,
}

/// History that may be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Surplus {
    /// Releases, newest first.
    pub releases: Vec<ReleaseId>,
    /// Deployments, newest first.
    pub deployments: Vec<DeploymentId>,
}

/// Returns the cluster's retention limits, with defaults for unset values.
#[must_use]
pub fn of_cluster(told: &ClusterRetention) -> EffectiveRetention {
    EffectiveRetention {
        releases: told.apps.releases.unwrap_or(KEPT.releases),
        builds: told.apps.builds.unwrap_or(KEPT.builds),
        events: told.events.unwrap_or(KEPT.events),
        event_days: told.event_days.unwrap_or(KEPT.event_days),
        trash_days: told.trash_days.unwrap_or(KEPT.trash_days),
    }
}

/// Validates requested retention limits. 0 means unset.
///
/// # Errors
/// When a limit exceeds its maximum.
pub fn check(wanted: &ClusterRetention) -> Result<(), Invalid> {
    let all = [
        ("releases", wanted.apps.releases, KEPT_MAX.releases),
        ("builds", wanted.apps.builds, KEPT_MAX.builds),
        ("events", wanted.events, KEPT_MAX.events),
        ("event_days", wanted.event_days, KEPT_MAX.event_days),
        ("trash_days", wanted.trash_days, KEPT_MAX.trash_days),
    ];
    match all.into_iter().find(|(_, wanted, most)| wanted.is_some_and(|wanted| wanted > *most)) {
        Some((field, _, most)) => Err(Invalid::new(field, format!("must be at most {most}"))),
        None => Ok(()),
    }
}

/// Validates the retention setting in an app's metadata.
///
/// # Errors
/// When the value is not a number.
pub fn check_meta(meta: &Map) -> Result<(), Invalid> {
    match meta.get(META_BUILDS) {
        Some(text) if text.parse::<u32>().is_err() => {
            Err(Invalid::new(format!("meta.{META_BUILDS}"), "must be a number of builds"))
        }
        _ => Ok(()),
    }
}

/// Returns the releases and deployments that may be deleted.
#[must_use]
pub fn surplus(past: &Past<'_>) -> Surplus {
    let mut kept = wanted(past);
    let mut pushes: BTreeSet<&ArtifactId> = BTreeSet::new();
    for release in past.releases.iter().take(past.kept.releases as usize) {
        // Settings change more often than slugs, and slugs use the disk space.
        pushes.extend(&release.artifacts);
        if pushes.len() <= past.kept.builds as usize {
            kept.insert(&release.id);
        }
    }
    let releases = past.releases.iter().map(|release| &release.id).filter(|id| !kept.contains(id));
    let mut told: BTreeSet<&ReleaseId> = BTreeSet::new();
    let mut deployments = Vec::new();
    for (nth, deployment) in past.deployments.iter().enumerate() {
        // That a release has run is known from the last deployment that brought it.
        let complete = deployment.took_effect();
        let says = complete && kept.contains(&deployment.new_release) && told.insert(&deployment.new_release);
        if nth >= DEPLOYMENTS_MAX && !says && deployment.status.is_final() {
            deployments.push(deployment.id.clone());
        }
    }
    Surplus { releases: releases.cloned().collect(), deployments }
}

/// The releases that something refers to, however old they are.
fn wanted<'a>(past: &Past<'a>) -> BTreeSet<&'a ReleaseId> {
    let mut wanted: BTreeSet<&ReleaseId> = past.current.into_iter().chain(past.formations).into_set();
    for deployment in past.deployments.iter().filter(|deployment| !deployment.status.is_final()) {
        wanted.extend(deployment.old_release.iter().chain([&deployment.new_release]));
    }
    wanted.extend(rollback_target(past.releases, past.deployments, past.current).map(|release| &release.id));
    wanted
}

/// The entries to remove from a shared log, given oldest first with their owners, so that `most` stay. Each owner keeps its newest, and
/// loses one only if no other keeps more.
#[must_use]
pub fn beyond_fair_share<T, Owner: Ord>(entries: &[(T, Owner)], most: usize) -> Vec<&T> {
    let mut newer: BTreeMap<&Owner, usize> = BTreeMap::new();
    let mut ranked = Vec::with_capacity(entries.len());
    for (entry, owner) in entries.iter().rev() {
        let rank = newer.entry(owner).or_default();
        ranked.push((*rank, entry));
        *rank += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().skip(most).map(|(_, entry)| entry).collect()
}

#[cfg(test)]
mod tests;
