//! Trims an app's old releases and deployments, and marks unused artifacts.

pub(crate) mod blob_store;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::objects::{ACTIVE_DEPLOYMENTS, APP_RELEASES, APPS, ARTIFACTS, DEPLOYMENTS, FORMATIONS, GARBAGE, RELEASES};
use controller_core::limits::DEPLOYMENTS_MAX;
use controller_core::retention::{self, Past, surplus};
use os::clock::WallTime;
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn};
use types::app::{App, Artifact, Deployment, META_DOCKERFILE};
use types::retention::EffectiveRetention;
use types::{ApiError, AppId, DeploymentId, Digest, ReleaseId};

use crate::changes;
use crate::records::change::{By, Change};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{self, deployments, releases};

/// An artifact without a release is kept this long: its release may be about to be made.
pub(crate) const ARTIFACT_GRACE: Duration = Duration::from_secs(3600);

/// The same for a built image. A Compose project builds all of its images before it makes the first release.
const BUILT_IMAGE_GRACE: Duration = Duration::from_secs(6 * 3600);

/// Keys removed in one transaction.
const KEYS_PER_TXN: usize = 100;

/// Releases removed in one transaction: five rows and an event each.
const RELEASES_PER_TXN: usize = 15;

pub(crate) fn delete_keys(store: &StoreClient, keys: &[String]) -> Result<(), ApiError> {
    for part in keys.chunks(KEYS_PER_TXN) {
        let txn = part.iter().fold(Txn::new(), |txn, key| txn.delete(key));
        store.txn(txn, Repeat::Harmless)?;
    }
    Ok(())
}

/// Trim every app's history to its retention limits.
pub(crate) fn trim(controller: &Controller) -> Result<(), ApiError> {
    let store = &controller.store;
    let kept = records::cluster::retention::of_cluster(store)?;
    let mut deployments: BTreeMap<AppId, Vec<Row<Deployment>>> = BTreeMap::new();
    for row in DEPLOYMENTS.list(store, &[])?.0 {
        deployments.entry(row.value.app.clone()).or_default().push(row);
    }
    for app in APPS.list(store, &[])?.0 {
        let mut of_app = deployments.remove(&app.value.id).unwrap_or_default();
        of_app.sort_by_key(|row| std::cmp::Reverse(row.created));
        let of_app: Vec<Deployment> = of_app.into_iter().map(|row| row.value).collect();
        trim_app(controller, By::Platform, &app.value.id, &of_app, &kept)?;
    }
    Ok(())
}

/// Trim an app's history to its retention limits; returns the deleted releases.
pub(crate) fn trim_app(
    controller: &Controller,
    by: By<'_>,
    app: &AppId,
    deployments: &[Deployment],
    kept: &EffectiveRetention,
) -> Result<Vec<ReleaseId>, ApiError> {
    let mut gone = Vec::new();
    let old = loop {
        let (some, _) = controller.writer.commit(by, || some_releases(controller, app, deployments, kept))?;
        gone.extend(some.releases);
        if !some.may_be_more {
            break some.deployments;
        }
    };
    // Ended ones never change, and nothing else is written of them.
    let keys: Vec<String> = old.iter().flat_map(|id| deployments::keys(app, id.as_str())).collect();
    delete_keys(&controller.store, &keys)?;
    Ok(gone)
}

/// Trim an app's excess history when releases are created faster than the periodic collection runs.
pub(crate) fn hurry(controller: &Controller, app: &App) -> Result<(), ApiError> {
    let kept = records::cluster::retention::of_cluster(&controller.store)?;
    let most = 2 * retention::of_app(app, &kept).releases as usize;
    if APP_RELEASES.list(&controller.store, &[app.id.as_str()])?.0.len() > most {
        trim_app(controller, By::Platform, &app.id, &deployments::of_app(controller, app)?, &kept)?;
    }
    Ok(())
}

/// The result of trimming: removed and removable records.
#[derive(Debug, Default)]
struct Trimmed {
    releases: Vec<ReleaseId>,
    may_be_more: bool,
    /// Deployments that nothing wants.
    deployments: Vec<DeploymentId>,
}

/// Remove some releases that nothing wants.
///
/// All changes are in one line: a release is deployed before it is looked at here, and stays, or it is gone, and its
/// deployment is refused.
fn some_releases(
    controller: &Controller,
    app: &AppId,
    deployments: &[Deployment],
    kept: &EffectiveRetention,
) -> Result<(Change, Trimmed), ApiError> {
    let store = &controller.store;
    let Some(app) = find_app_by_id(store, app)?.map(|row| row.value) else { return Ok(Default::default()) };
    let kept = retention::of_app(&app, kept);
    let numbers = APP_RELEASES.list(store, &[app.id.as_str()])?.0;
    if numbers.len() <= kept.builds.min(kept.releases) as usize && deployments.len() <= DEPLOYMENTS_MAX {
        return Ok(Default::default());
    }
    let releases = releases::of_app(store, &app)?;
    let formations = FORMATIONS.list(store, &[app.id.as_str()])?.0;
    let asked = formations.into_iter().filter(|row| row.value.processes.values().any(|count| *count > 0));
    let mut deployments = deployments.to_vec();
    if let Some(active) = ACTIVE_DEPLOYMENTS.get(store, &[app.id.as_str()])? {
        // It may have begun since they were listed.
        deployments.retain(|deployment| deployment.id != active.value);
        deployments.insert(0, controller.deployment(active.value.as_str())?.value);
    }
    let surplus = surplus(&Past {
        current: app.release.as_ref(),
        formations: &asked.map(|row| row.value.release).into_set(),
        releases: &releases,
        deployments: &deployments,
        kept,
    });
    let some: BTreeSet<&ReleaseId> = surplus.releases.iter().take(RELEASES_PER_TXN).into_set();
    let (going, staying): (Vec<_>, Vec<_>) = releases.iter().partition(|release| some.contains(&release.id));
    let gone = going.iter().map(|release| release.id.clone()).collect();
    let mut change =
        going.into_iter().fold(Change::new(), |change, release| changes::releases::remove(change, &app, release));
    // The last number stays, so that it never names another release.
    let older = &numbers[..numbers.len().saturating_sub(1)];
    let stale = |row: &&Row<ReleaseId>| staying.iter().all(|release| release.id != row.value);
    for row in older.iter().filter(stale).take(RELEASES_PER_TXN) {
        change = change.with(|txn| txn.delete(&APP_RELEASES.key(&[&row.id])));
    }
    let may_be_more = !change.txn.is_empty();
    Ok((change, Trimmed { releases: gone, may_be_more, deployments: surplus.deployments }))
}

/// Remove artifacts that no release has, and remember their slugs as garbage.
pub(crate) fn mark(controller: &Controller) -> Result<(), ApiError> {
    while mark_some(controller)? {}
    Ok(())
}

fn mark_some(controller: &Controller) -> Result<bool, ApiError> {
    let now = os::clock::wall();
    let old = |artifact: &Artifact| {
        let made = artifact.created_at.as_deref().and_then(WallTime::parse);
        let grace = if artifact.meta.contains_key(META_DOCKERFILE) { BUILT_IMAGE_GRACE } else { ARTIFACT_GRACE };
        made.is_none_or(|made| now.since(made) >= grace)
    };
    let marked = controller.writer.commit(By::Platform, || {
        let releases = RELEASES.list(&controller.store, &[])?.0;
        let used: BTreeSet<&str> =
            releases.iter().flat_map(|row| &row.value.artifacts).map(types::ArtifactId::as_str).into_set();
        let artifacts = ARTIFACTS.list(&controller.store, &[])?.0;
        // Images are pulled for releases to come.
        let stays = |artifact: &Artifact| artifact.is_named_image() || !old(artifact);
        let (kept, unused): (Vec<_>, Vec<_>) =
            artifacts.iter().partition(|row| used.contains(row.id.as_str()) || stays(&row.value));
        let mut needed: BTreeSet<&Digest> = kept.iter().flat_map(|row| &row.value.layers).into_set();
        let mut change = Change::new();
        let mut left = unused.iter();
        while change.txn.len() < KEYS_PER_TXN / 2
            && let Some(row) = left.next()
        {
            change = change.with(|txn| txn.delete(&ARTIFACTS.key(&[&row.id])));
            // Slugs share layers, and a transaction writes a key once.
            let layers = row.value.own_layers().iter().filter(|layer| needed.insert(layer));
            change = change.with(|txn| {
                txn.for_each(layers, |txn, layer| GARBAGE.put_in(txn, &[layer.as_str()], &now.unix_millis()))
            });
        }
        Ok((change, left.next().is_some()))
    });
    marked.map(|(more, _)| more)
}
