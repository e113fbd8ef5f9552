//! Deletes an app and everything that belongs to it permanently. `trash` shares the first steps.

use api::cell::{self, ONEOFFS};
use api::controller::Deleted;
use api::discovery::SHARES;
use api::objects::{
    ACTIVE_DEPLOYMENTS, APP_NAMES, APP_RELEASES, APPS, BUILDS, DELETING, DEPLOYMENTS, FORMATIONS, QUEUED_DEPLOYMENTS,
    QUEUED_SCALES, RELEASES, REPOSITORIES, SCALES, SERVICES, TRASH, WATCHED_DEPLOYMENTS,
};
use store_client::{Repeat, StoreClient, Txn};
use types::app::App;
use types::cell::{OneOff, VolumeHome};
use types::host::StopOrder;
use types::{ApiError, Code, Fault, VolumeName};

use crate::changes::{garbage, shared_volumes};
use crate::records::change::{By, Change, json};
use crate::records::cluster::sinks;
use crate::records::jobs::template::is_system;
use crate::records::resources::{self, datastores};
use crate::records::state::Controller;
use crate::records::{deployments, flynn, lookup, routes};

/// Rows removed in one transaction; the store takes 128 operations.
const ROWS_PER_TXN: usize = 60;

/// Routes removed in one transaction: three rows and an event each.
const ROUTES_PER_TXN: usize = 24;

/// Delete an app permanently.
pub(crate) fn remove(controller: &Controller, by: By<'_>, app: &App) -> Result<Deleted, ApiError> {
    let ((deleted, app), _) = controller.writer.commit(by, || {
        shared_volumes::check_unshared(controller, by, app, None)?;
        let (change, deleted, app) = hide(&controller.store, Change::new(), app)?;
        Ok((erase(controller, change, &app)?, (deleted, app)))
    })?;
    remove_rest(controller, &app)?;
    log::info!(id:% = app.id, routes = deleted.routes, releases = deleted.releases; "app deleted");
    Ok(deleted)
}

/// Add the first step of every deletion to a change: the app cannot be found, and its formations and deployments end.
/// Also returns the counts for the caller, and the app's current record.
pub(crate) fn hide(store: &StoreClient, change: Change, app: &App) -> Result<(Change, Deleted, App), ApiError> {
    let app = lookup::find_app_by_id(store, &app.id)?.ok_or_else(|| lookup::no_such_app(app.name.as_str()))?.value;
    if is_system(&app) {
        let error = Fault::PartOfPlatform.error(format!("app {} is a part of the platform", app.name));
        return Err(error.hint("`slipway host stop --purge` removes all of the platform"));
    }
    let id = app.id.as_str();
    if TRASH.get(store, &[id])?.is_some() {
        let text = format!("app {} is still being undeleted", app.name);
        return Err(ApiError::retryable(Code::Conflict, text).hint("try again in a few seconds"));
    }
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let asked = ONEOFFS.list(store, &[])?.0.into_iter().map(|row| row.value);
    let asked = asked.filter(|one| one.spec.app == app.id && one.stop.is_none()).count();
    let claims = cell::CLAIMS.list(store, &[])?.0.into_iter().map(|row| row.value.spec);
    let claimed = claims.filter(|spec| spec.app == app.id && spec.release.is_some()).count();
    let routes = routes::of_app(store, &app)?;
    let releases: Vec<_> = APP_RELEASES.list(store, &[id])?.0.into_iter().map(|row| row.value).collect();
    let resources = resources::of_app_alone(store, &app)?;
    let deleted = Deleted {
        id: app.id.to_string(),
        routes: count(routes.len()),
        jobs: count(asked + claimed),
        releases: count(releases.len()),
        resources: count(resources.len()),
    };
    let change = change.with(|txn| {
        txn.delete(&APPS.key(&[id]))
            .delete(&ACTIVE_DEPLOYMENTS.key(&[id]))
            .delete(&WATCHED_DEPLOYMENTS.key(&[id]))
            .delete(&cell::LINKS.key(&[id]))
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
    while controller.writer.commit(By::Platform, || some_jobs(store, app))?.0 {}
    // After its jobs: none is placed any more that could bring another volume.
    while controller.writer.commit(By::Platform, || discard_volumes(store, |name| name.is_of(&app.id)))?.0 {}
    let releases: Vec<_> = RELEASES.list(store, &[])?.0.into_iter().filter(|row| row.value.app_id == app.id).collect();
    for part in releases.chunks(ROWS_PER_TXN) {
        let txn = part.iter().fold(Txn::new(), |txn, row| txn.delete(&RELEASES.key(&[&row.id])));
        store.txn(txn, Repeat::Harmless)?;
    }
    let deployments = DEPLOYMENTS.list(store, &[])?.0.into_iter().filter(|row| row.value.app == app.id);
    let deployments: Vec<_> = deployments.flat_map(|row| deployments::keys(&app.id, &row.id)).collect();
    for part in deployments.chunks(ROWS_PER_TXN) {
        let txn = part.iter().fold(Txn::new(), |txn, key| txn.delete(key));
        store.txn(txn, Repeat::Harmless)?;
    }
    while controller.writer.commit(By::Platform, || some_services(store, app))?.0 {}
    let id = app.id.as_str();
    controller.writer.commit(By::Platform, || {
        // Somebody else may have ended this, and the name may be another app's by now.
        let ours = APP_NAMES.get(store, &[app.name.as_str()])?.is_some_and(|row| row.value == app.id);
        let drains = cell::CLAIMS.list(store, &[])?.0.iter().any(|row| row.value.spec.app == app.id);
        let change = Change::new().with(|txn| {
            let txn = txn.delete_prefix(&APP_RELEASES.key(&[id, ""]));
            // Each job leaves a record when it has drained. Until the last one has, the garbage collection comes back.
            if drains { txn } else { txn.delete_prefix(&cell::ENDED.key(&[id, ""])).delete(&DELETING.key(&[id])) }
        });
        let name = APP_NAMES.key(&[app.name.as_str()]);
        Ok((change.with(|txn| if ours { txn.delete(&name) } else { txn }), ()))
    })?;
    garbage::mark(controller)
}

/// Remove some of an app's routes; whether there were any.
fn some_routes(store: &StoreClient, app: &App) -> Result<(Change, bool), ApiError> {
    let routes = routes::of_app(store, app)?;
    let some = routes.iter().take(ROUTES_PER_TXN);
    Ok((some.fold(Change::new(), |change, route| routes::remove(change, app, route)), !routes.is_empty()))
}

/// Stop some of the jobs that an app asked for once; whether there were any.
pub(crate) fn some_jobs(store: &StoreClient, app: &App) -> Result<(Change, bool), ApiError> {
    let mut change = Change::new();
    let mut rows = ONEOFFS.list(store, &[])?.0;
    rows.retain(|row| row.value.spec.app == app.id && row.value.stop.is_none());
    for row in rows.iter().take(ROWS_PER_TXN) {
        let stopped = OneOff { stop: Some(StopOrder::Kill), ..row.value.clone() };
        let key = ONEOFFS.key(&[&row.id]);
        change = change.with(|txn| ONEOFFS.put_in(txn.if_unchanged(&key, row.revision), &[&row.id], &stopped));
    }
    Ok((change, !rows.is_empty()))
}

/// Mark some of the selected volumes for deletion by their hosts; whether there were any.
pub(crate) fn discard_volumes(
    store: &StoreClient,
    is_selected: impl Fn(&VolumeName) -> bool,
) -> Result<(Change, bool), ApiError> {
    let mut rows = cell::VOLUMES.list(store, &[])?.0;
    let is_ours = |name: &str| VolumeName::parse(name).is_ok_and(|name| is_selected(&name));
    rows.retain(|row| !row.value.unwanted && is_ours(&row.id));
    let mut change = Change::new();
    for row in rows.iter().take(ROWS_PER_TXN) {
        let unwanted = VolumeHome { unwanted: true, ..row.value.clone() };
        let key = cell::VOLUMES.key(&[&row.id]);
        change = change.with(|txn| cell::VOLUMES.put_in(txn.if_unchanged(&key, row.revision), &[&row.id], &unwanted));
    }
    Ok((change, !rows.is_empty()))
}

/// Let go of some of an app's services; whether there were any.
pub(crate) fn some_services(store: &StoreClient, app: &App) -> Result<(Change, bool), ApiError> {
    let mut rows = SERVICES.list(store, &[])?.0;
    rows.retain(|row| row.value == app.id);
    let some = rows.iter().take(ROWS_PER_TXN);
    let change = some.fold(Change::new(), |change, row| {
        change.with(|txn| txn.delete(&SERVICES.key(&[&row.id])).delete(&SHARES.key(&[&row.id])))
    });
    Ok((change, !rows.is_empty()))
}
