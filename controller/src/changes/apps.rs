//! Deletes an app and everything that belongs to it permanently. `trash` shares the first steps.

pub(crate) mod new;
pub(crate) mod settings;

use std::collections::BTreeSet;

use api::cell::{self, ONEOFFS};
use api::controller::Deleted;
use api::discovery::SHARES;
use api::indexes::SERVICES_BY_APP;
use api::objects::APP_DEPLOYMENTS;
use api::objects::{
    ACTIVE_DEPLOYMENTS, APP_NAMES, APP_RELEASES, APPS, BUILDS, DELETING, FORMATIONS, QUEUED_DEPLOYMENTS, QUEUED_SCALES,
    REPOSITORIES, SCALES, SERVICES, TRASH, WATCHED_DEPLOYMENTS,
};
use api::releases::{RELEASE_BASES, RELEASE_ROWS};
use store_client::{Repeat, StoreClient, Txn};
use types::ArtifactId;
use types::app::App;
use types::cell::{OneOff, VolumeHome};
use types::host::StopOrder;
use types::{ApiError, Code, Fault, VolumeName};

use crate::changes::{garbage, shared_volumes};
use crate::records::change::{By, Change, json};
use crate::records::cluster::sinks;
use crate::records::index;
use crate::records::jobs::template::is_system;
use crate::records::jobs::view::View;
use crate::records::releases;
use crate::records::resources::{self, datastores};
use crate::records::state::Controller;
use crate::records::{deployments, flynn, lookup, routes};

/// Rows removed in one transaction; the store takes 128 operations.
const ROWS_PER_TXN: usize = 60;

/// The size at which a transaction takes no further request. With the largest on top, it is within the store's 1.5 MiB.
const REQUEST_BYTES_PER_TXN: usize = 512 << 10;

/// Routes removed in one transaction: three rows and an event each.
const ROUTES_PER_TXN: usize = 24;

/// Delete an app permanently.
pub(crate) fn remove(controller: &Controller, by: By<'_>, app: &App) -> Result<Deleted, ApiError> {
    remove_after(controller, by, app, || shared_volumes::check_unshared(controller, by, app, None))
}

/// The same with another check than that nobody else mounts its volumes.
pub(crate) fn remove_after(
    controller: &Controller,
    by: By<'_>,
    app: &App,
    check: impl Fn() -> Result<(), ApiError>,
) -> Result<Deleted, ApiError> {
    let ((deleted, app), _) = controller.writer.commit(by, || {
        check()?;
        let (change, deleted, app) = hide(controller, Change::new(), app)?;
        Ok((erase(controller, change, &app)?, (deleted, app)))
    })?;
    remove_rest(controller, &app)?;
    log::info!(id:% = app.id, routes = deleted.routes, releases = deleted.releases; "app deleted");
    Ok(deleted)
}

/// Add the first step of every deletion to a change: the app cannot be found, and its formations and deployments end.
/// Also returns the counts for the caller, and the app's current record.
pub(crate) fn hide(controller: &Controller, change: Change, app: &App) -> Result<(Change, Deleted, App), ApiError> {
    let store = &controller.store;
    let app = lookup::find_app_by_id(store, &app.id)?.ok_or_else(|| lookup::no_such_app(app.name.as_str()))?.value;
    if is_system(&app) {
        let error = Fault::PartOfPlatform.error(format!("app {} is a part of the platform", app.name));
        return Err(error.hint("`slipway host stop --purge` removes all of the platform"));
    }
    // Only a job of the app can remove a move's slot from its source.
    if let Some(moving) = resources::operation::moving(store, &app.id)?.first() {
        return Err(resources::operation::is_moving(moving));
    }
    let change = super::formations::schedulers::retire(store, change, &app)?;
    let id = app.id.as_str();
    if TRASH.get(store, &[id])?.is_some() {
        let text = format!("app {} is still being undeleted", app.name);
        return Err(ApiError::retryable(Code::Conflict, text).hint("try again in a few seconds"));
    }
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let mut asked = 0;
    for row in controller.view.requests(store, &app.id)? {
        asked += usize::from(row?.value.stop.is_none());
    }
    let claimed = controller.view.claims(store, &app.id)?.iter().filter(|job| job.release.is_some()).count();
    let routes = routes::of_app(store, &app)?;
    let releases: Vec<_> = APP_RELEASES.list(store, &[id])?.0.into_iter().map(|row| row.value).collect();
    let resources = resources::of_app_alone(store, &app)?;
    let deleted = Deleted {
        warnings: Vec::new(),
        id: app.id.to_string(),
        routes: count(routes.len()),
        jobs: count(asked + claimed),
        releases: count(releases.len()),
        resources: count(resources.len()),
    };
    let change = change.with(|txn| {
        APPS.delete_in(txn, &[id], &app)
            .delete(&ACTIVE_DEPLOYMENTS.key(&[id]))
            .delete(&WATCHED_DEPLOYMENTS.key(&[id]))
            .delete(&cell::LINKS.key(&[id]))
            .delete(&api::router::VISITORS.key(&[id]))
            .delete(&api::objects::APP_NETWORKS.key(&[id]))
            .delete_prefix(&FORMATIONS.key(&[id, ""]))
            .delete_prefix(&cell::FORMATIONS.key(&[id, ""]))
            .delete_prefix(&api::discovery::WANTED.key(&[id, ""]))
            .delete_prefix(&SCALES.key(&[id, ""]))
            .delete_prefix(&QUEUED_DEPLOYMENTS.key(&[id, ""]))
            .delete(&QUEUED_SCALES.key(&[id]))
    });
    let mut event = flynn::app_deleted(&deleted, &routes, &releases, &resources);
    event["app_name"] = app.name.as_str().into();
    Ok((change.tell(Some(&app.id), "app_deletion", id, json(&event)), deleted, app))
}

/// Add the step that makes the deletion of a hidden app permanent. [`remove_rest`] follows it.
pub(crate) fn erase(controller: &Controller, change: Change, app: &App) -> Result<Change, ApiError> {
    let id = app.id.as_str();
    let change = change.with(|txn| {
        DELETING
            .put_in(txn, &[id], app)
            .delete_prefix(&cell::TASKS.key(&[id, ""]))
            .delete_prefix(&cell::TASK_PROGRESS.key(&[id, ""]))
            .delete(&cell::HOST_TIMEOUTS.key(&[id]))
            .delete_prefix(&cell::ASSIGNMENTS.key(&[id, ""]))
            .delete(&REPOSITORIES.key(&[id]))
            .delete(&api::objects::REGISTRIES.key(&[id]))
            .delete(&api::objects::CONNECTIONS.key(&[id]))
            .delete(&api::objects::CONNECTION_STATES.key(&[id]))
            .delete_prefix(&BUILDS.key(&[id, ""]))
    });
    let change = change.with(|txn| api::alerts::delete_of_app(txn, &app.id));
    sinks::leave(controller, change, &app.id)
}

/// Remove the remains of an app that is being deleted. Safe to repeat and to run concurrently.
pub(crate) fn remove_rest(controller: &Controller, app: &App) -> Result<(), ApiError> {
    let store = &controller.store;
    datastores::remove_rest(store, app)?;
    while controller.writer.commit(By::Platform, || some_routes(store, app))?.0 {}
    while controller.writer.commit(By::Platform, || resources::let_go(store, app))?.0 {}
    while controller.writer.commit(By::Platform, || some_jobs(controller, app))?.0 {}
    // After its jobs: none is placed any more that could bring another volume.
    let volumes = Vec::from_iter(cell::volumes_of(store, &app.id)?.into_iter().map(|(name, _)| name));
    while controller.writer.commit(By::Platform, || discard_volumes(store, &volumes))?.0 {}
    let artifacts = remove_history(store, app)?;
    super::traces::remove_of_app(store, &app.id)?;
    controller.writer.commit(By::Platform, || Ok((super::projects::leave(store, app)?, ())))?;
    while controller.writer.commit(By::Platform, || some_services(store, app))?.0 {}
    let id = app.id.as_str();
    View::settle(store)?;
    controller.writer.commit(By::Platform, || {
        // Somebody else may have ended this, and the name may be another app's by now.
        let ours = APP_NAMES.get(store, &[app.name.as_str()])?.is_some_and(|row| row.value == app.id);
        let drains = !controller.view.claims(store, &app.id)?.is_empty();
        let change = Change::new().with(|txn| {
            let txn = txn.delete_prefix(&APP_RELEASES.key(&[id, ""]));
            // Each job leaves a record when it has drained. Until the last one has, the garbage collection comes back.
            if drains { txn } else { txn.delete_prefix(&cell::ENDED.key(&[id, ""])).delete(&DELETING.key(&[id])) }
        });
        let name = APP_NAMES.key(&[app.name.as_str()]);
        Ok((change.with(|txn| if ours { txn.delete(&name) } else { txn }), ()))
    })?;
    garbage::artifacts::mark(controller, &artifacts)
}

/// Remove an app's releases and deployments; returns the artifacts that the releases had.
fn remove_history(store: &StoreClient, app: &App) -> Result<BTreeSet<ArtifactId>, ApiError> {
    let (mut artifacts, mut txn) = (BTreeSet::new(), Txn::new());
    for row in releases::rows(store, &app.id) {
        let row = row?;
        txn = RELEASE_ROWS.delete_in(txn, &[&row.id], &row.value);
        artifacts.extend(row.value.own.artifacts);
        if txn.len() == ROWS_PER_TXN {
            store.txn(std::mem::take(&mut txn), Repeat::Harmless)?;
        }
    }
    store.txn(txn.delete_prefix(&RELEASE_BASES.key(&[app.id.as_str(), ""])), Repeat::Harmless)?;
    let listed = APP_DEPLOYMENTS.list(store, &[app.id.as_str()])?.0;
    let ids = listed.iter().filter_map(|row| row.id.rsplit('/').next());
    garbage::delete_keys(store, &Vec::from_iter(ids.flat_map(|id| deployments::keys(&app.id, id))))?;
    Ok(artifacts)
}

/// Remove some of an app's routes; whether there were any.
fn some_routes(store: &StoreClient, app: &App) -> Result<(Change, bool), ApiError> {
    let routes = routes::of_app(store, app)?;
    let some = routes.iter().take(ROUTES_PER_TXN);
    Ok((some.fold(Change::new(), |change, route| routes::remove(change, app, route)), !routes.is_empty()))
}

/// Stop some of the jobs that an app asked for once; whether there were any.
pub(crate) fn some_jobs(controller: &Controller, app: &App) -> Result<(Change, bool), ApiError> {
    // The scheduler makes the requests of tasks.
    View::settle(&controller.store)?;
    let (mut change, mut bytes) = (Change::new(), 0);
    for row in controller.view.requests(&controller.store, &app.id)? {
        let row = row?;
        if row.value.stop.is_some() {
            continue;
        }
        let stopped = OneOff { stop: Some(StopOrder::Kill), ..row.value };
        bytes += json(&stopped).len();
        let key = ONEOFFS.key(&[&row.id]);
        change = change.with(|txn| ONEOFFS.put_in(txn.if_unchanged(&key, row.revision), &[&row.id], &stopped));
        if change.txn.len() == ROWS_PER_TXN || bytes >= REQUEST_BYTES_PER_TXN {
            break;
        }
    }
    let has_any = !change.txn.is_empty();
    Ok((change, has_any))
}

/// Mark some of these volumes for deletion by their hosts; whether there were any.
pub(crate) fn discard_volumes<'a>(
    store: &StoreClient,
    names: impl IntoIterator<Item = &'a VolumeName>,
) -> Result<(Change, bool), ApiError> {
    let mut change = Change::new();
    for name in names {
        let row = cell::VOLUMES.get(store, &[name.as_str()])?;
        if let Some(row) = row.filter(|row| !row.value.unwanted && change.txn.len() < ROWS_PER_TXN) {
            let unwanted = VolumeHome { unwanted: true, ..row.value };
            let key = cell::VOLUMES.key(&[&row.id]);
            change =
                change.with(|txn| cell::VOLUMES.put_in(txn.if_unchanged(&key, row.revision), &[&row.id], &unwanted));
        }
    }
    let has_any = !change.txn.is_empty();
    Ok((change, has_any))
}

/// Let go of some of an app's services; whether there were any.
pub(crate) fn some_services(store: &StoreClient, app: &App) -> Result<(Change, bool), ApiError> {
    let rows = index::rows(store, &SERVICES, &SERVICES_BY_APP, app.id.as_str())?;
    let some = rows.iter().take(ROWS_PER_TXN);
    let change = some.fold(Change::new(), |change, row| {
        change.with(|txn| SERVICES.delete_in(txn, &[&row.id], &row.value).delete(&SHARES.key(&[&row.id])))
    });
    Ok((change, !rows.is_empty()))
}
