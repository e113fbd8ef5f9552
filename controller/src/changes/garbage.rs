//! Trims an app's old releases and deployments.

pub(crate) mod artifacts;
pub(crate) mod blob_store;

use std::collections::BTreeSet;

use api::objects::{ACTIVE_DEPLOYMENTS, APP_DEPLOYMENTS, APP_RELEASES, FORMATIONS};
use api::releases::RELEASE_ROWS;
use controller_core::limits::DEPLOYMENTS_MAX;
use controller_core::retention::{self, Past, surplus};
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn};
use types::app::Deployment;
use types::retention::EffectiveRetention;
use types::{ApiError, AppId, DeploymentId, ReleaseId};

use crate::changes;
use crate::records::change::{By, Change};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{self, deployments, releases};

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

/// Trim the history of some apps to their retention limits.
pub(crate) fn trim<'a>(controller: &Controller, apps: impl IntoIterator<Item = &'a AppId>) -> Result<(), ApiError> {
    let kept = records::cluster::retention::of_cluster(&controller.store)?;
    for id in apps {
        if let Some(app) = find_app_by_id(&controller.store, id)? {
            trim_app(controller, By::Platform, id, &deployments::of_app(controller, &app.value)?, &kept)?;
        }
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
    if !gone.is_empty() {
        remove_bases(controller, app)?;
    }
    // Ended ones never change, and nothing else is written of them.
    let keys: Vec<String> = old.iter().flat_map(|id| deployments::keys(app, id.as_str())).collect();
    delete_keys(&controller.store, &keys)?;
    Ok(gone)
}

/// Trim an app's excess history when releases or deployments are created faster than the periodic collection runs.
/// The change that has called for it is committed, so a failure is only logged.
pub(crate) fn hurry(controller: &Controller, app: &AppId) {
    if let Err(error) = trim_excess(controller, app) {
        log::warn!(app:% = app, error:% = error; "history not trimmed");
    }
}

fn trim_excess(controller: &Controller, app: &AppId) -> Result<(), ApiError> {
    let Some(Row { value: app, .. }) = &find_app_by_id(&controller.store, app)? else { return Ok(()) };
    let kept = records::cluster::retention::of_cluster(&controller.store)?;
    let most = 2 * retention::of_app(app, &kept).releases as usize;
    let (store, id) = (&controller.store, [app.id.as_str()]);
    if APP_RELEASES.count(store, &id)? > most || APP_DEPLOYMENTS.count(store, &id)? > most + 2 * DEPLOYMENTS_MAX {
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
    let releases = releases::outlines(store, &app.id)?;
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
    let mut change = Change::new();
    for outline in going {
        // Its row has the keys of its entries in the indexes.
        if let Some(row) = RELEASE_ROWS.get(store, &[outline.id.as_str()])? {
            change = changes::releases::remove(change, &app, &row.value.own);
        }
    }
    // The last number stays, so that it never names another release.
    let older = &numbers[..numbers.len().saturating_sub(1)];
    let stale = |row: &&Row<ReleaseId>| staying.iter().all(|release| release.id != row.value);
    for row in older.iter().filter(stale).take(RELEASES_PER_TXN) {
        change = change.with(|txn| txn.delete(&APP_RELEASES.key(&[&row.id])));
    }
    let may_be_more = !change.txn.is_empty();
    Ok((change, Trimmed { releases: gone, may_be_more, deployments: surplus.deployments }))
}

/// Delete the bases that none of an app's releases names.
pub(crate) fn remove_bases(controller: &Controller, app: &AppId) -> Result<(), ApiError> {
    let store = &controller.store;
    let some = || {
        let named = releases::rows(store, app).filter_map(|row| row.map(|row| row.value.base_id()).transpose());
        let change = releases::bases::remove_others(store, Change::new(), app, &named.collect::<Result<_, _>>()?)?;
        let may_be_more = !change.txn.is_empty();
        Ok((change, may_be_more))
    };
    while controller.writer.commit(By::Platform, some)?.0 {}
    Ok(())
}
