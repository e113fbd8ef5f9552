//! Moves apps and resources to the trash.

use std::collections::BTreeMap;

use api::cell::{self, TASK_PROGRESS, TASKS};
use api::certificates::CERTIFICATES;
use api::controller::{Build, BuildStatus, Deleted, TrashPart};
use api::datastore::{WANTED, WANTED_ID};
use api::objects::{
    ACTIVE_DEPLOYMENTS, APP_NAMES, APP_NETWORKS, APPS, BUILDS, FORMATIONS, PROVIDERS, RESOURCES, TRASH, TRASH_PARTS,
};
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::Row;
use types::app::{App, Deployment, DeploymentStatus};
use types::provider::Resource;
use types::trash::{DeletedApp, TrashRecord, TrashState};
use types::{ApiError, AppId, Fault, VolumeName};

use crate::changes::{apps, shared_volumes};
use crate::records::change::{By, Change, json, now_text};
use crate::records::cluster::sinks;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{deployments, resources, routes, trash};

/// Routes moved in one transaction, with five operations each, and the bytes after which it takes no further route.
const ROUTES_PER_TXN: usize = 20;
const ROUTE_BYTES_PER_TXN: usize = 256 * 1024;

/// Move an app to the trash, with the resources that no other app uses. The caller answers for the apps that mount its volumes.
pub(crate) fn app(controller: &Controller, by: By<'_>, app: &App) -> Result<Deleted, ApiError> {
    app_after(controller, by, app, || Ok(()))
}

/// The same, unless another app mounts one of its volumes.
pub(crate) fn unshared_app(controller: &Controller, by: By<'_>, app: &App) -> Result<Deleted, ApiError> {
    app_after(controller, by, app, || shared_volumes::check_unshared(controller, by, app, None))
}

fn app_after(
    controller: &Controller,
    by: By<'_>,
    app: &App,
    check: impl Fn() -> Result<(), ApiError>,
) -> Result<Deleted, ApiError> {
    let (deleted, _) = controller.writer.commit(by, || {
        check()?;
        let (change, deleted, app) = apps::hide(controller, Change::new(), app)?;
        let record = trash::blank(app.id.to_string(), app.name.to_string(), by, vec![app.clone()]);
        Ok((trash::add(change, &with_app(controller, record, app)?), deleted))
    })?;
    finish(controller, app.id.as_str())?;
    // Its datastores, so that their names and jobs are gone when the request returns.
    for row in trash::of_owner(&controller.store, &app.id)?.iter().filter(|row| row.value.follows_app) {
        if row.value.state == TrashState::Deleting {
            finish(controller, &row.id)?;
        }
    }
    log::info!(app:% = app.name, id:% = app.id; "app moved to the trash");
    Ok(deleted)
}

/// Add an app's desired state and volumes to its record.
fn with_app(controller: &Controller, record: TrashRecord, app: App) -> Result<TrashRecord, ApiError> {
    let store = &controller.store;
    let id = [app.id.as_str()];
    let rows = FORMATIONS.list(store, &id)?.0.into_iter();
    let mut formations: BTreeMap<_, _> = rows.map(|row| (row.value.release, row.value.processes)).into_map();
    if let Some(active) = ACTIVE_DEPLOYMENTS.get(store, &id)? {
        let deployment = controller.deployment(active.value.as_str())?.value;
        formations.remove(&deployment.new_release);
        formations.extend(deployment.old_release.map(|old| (old, deployment.old_processes)));
    }
    let cache = VolumeName::build_cache(&app.id).ok();
    let homes = cell::volumes_of(store, &app.id)?.into_iter().filter(|(_, row)| !row.value.unwanted);
    let volumes = homes.map(|(name, _)| name).filter(|name| Some(name) != cache.as_ref()).collect();
    let deleted = DeletedApp {
        domain: controller.domain()?,
        formations,
        links: cell::LINKS.get(store, &id)?.map(|row| row.value).unwrap_or_default(),
        network: APP_NETWORKS.get(store, &id)?.map(|row| row.value),
        datastore: api::datastore::view(store, id[0])?.map(|view| view.wanted),
        app,
    };
    Ok(TrashRecord { state: TrashState::Deleting, volumes, app: Some(deleted), ..record })
}

/// The change that detaches a resource from its apps and moves it to the trash. `from` is the app that it is removed from.
pub(crate) fn resource(
    controller: &Controller,
    mut change: Change,
    by: By<'_>,
    mut resource: Resource,
    from: Option<&AppId>,
) -> Result<Change, ApiError> {
    let mut owners = Vec::new();
    for app in resource.apps.clone() {
        owners.extend(find_app_by_id(&controller.store, &app)?.map(|row| row.value));
        change = resources::part(&controller.store, change, &mut resource, &app)?;
    }
    owners.sort_by_key(|app| Some(&app.id) != from);
    add_resource(controller, change, trash::blank(String::new(), String::new(), by, owners), resource)
}

/// Complete `record` with a detached resource, and write it. An external provider is not contacted.
fn add_resource(
    controller: &Controller,
    change: Change,
    record: TrashRecord,
    resource: Resource,
) -> Result<Change, ApiError> {
    let store = &controller.store;
    let id = resource.id.as_str();
    let provider = PROVIDERS.get(store, &[resource.provider.as_str()])?.map(|row| row.value);
    let name = format!("{}-{id:.8}", provider.as_ref().map_or("resource", |provider| &provider.name));
    let event = json(&resources::without_secrets(&resource));
    let change = change.with(|txn| RESOURCES.delete_in(txn, &[id], &resource));
    let change = change.tell(record.owners.first().map(|app| &app.id), "resource_deletion", id, event);
    let is_built_in = provider.is_some_and(|provider| provider.built_in().is_some());
    let datastore = if is_built_in { APPS.get(store, &[&resource.external_id])? } else { None };
    // Clients choose the ids of resources, so the entry of an external one needs an id of its own.
    let record = TrashRecord { id: os::entropy::uuid(), name, resource: Some(resource), ..record };
    let Some(app) = datastore.map(|row| row.value).filter(|app| app.datastore().is_some()) else {
        return Ok(trash::add(change, &record));
    };
    let (change, _, app) = apps::hide(controller, change, &app)?;
    // The members stop as in a power cut: without the desired state, none of them can change the recorded roles.
    let change = change.with(|txn| txn.delete(&WANTED.key(&[app.id.as_str(), WANTED_ID])));
    Ok(trash::add(change, &with_app(controller, TrashRecord { id: app.id.to_string(), ..record }, app)?))
}

/// Set aside the remaining parts of a deleted app, and release its names. Safe to repeat and to run concurrently.
pub(crate) fn finish(controller: &Controller, id: &str) -> Result<(), ApiError> {
    type Step = fn(&Controller, &TrashRecord, &App) -> Result<Change, ApiError>;
    // Tasks go before jobs, since they start jobs.
    let steps: [Step; 8] = [
        |controller, _, app| a_task(&controller.store, app),
        |controller, _, app| some_routes(&controller.store, app),
        |controller, _, app| a_sink(&controller.store, app),
        a_resource,
        |controller, _, app| Ok(apps::some_jobs(controller, app)?.0),
        |controller, _, app| unfinished_work(controller, app),
        |controller, _, app| build_cache(&controller.store, app),
        // A datastore keeps its generated names, which the variables of its apps contain.
        |controller, _, app| match app.datastore() {
            Some(_) => Ok(Change::new()),
            None => Ok(apps::some_services(&controller.store, app)?.0),
        },
    ];
    for step in steps {
        while commit(controller, id, |row, app| step(controller, &row.value, app))? {}
    }
    commit(controller, id, |row, app| {
        let name = [app.name.as_str()];
        let is_freed = app.datastore().is_none()
            && APP_NAMES.get(&controller.store, &name)?.is_some_and(|row| row.value == app.id);
        let change = Change::new().with(|txn| if is_freed { txn.delete(&APP_NAMES.key(&name)) } else { txn });
        Ok(trash::enter(change, row, TrashState::Kept))
    })?;
    Ok(())
}

/// Commit a step if the app is still being deleted. Returns whether the step changed anything.
fn commit(
    controller: &Controller,
    id: &str,
    step: impl Fn(&Row<TrashRecord>, &App) -> Result<Change, ApiError>,
) -> Result<bool, ApiError> {
    let (is_changed, _) = controller.writer.commit(By::Platform, || {
        let row = TRASH.get(&controller.store, &[id])?.filter(|row| row.value.state == TrashState::Deleting);
        let change = row.as_ref().and_then(|row| Some(step(row, &row.value.app.as_ref()?.app)));
        let change = change.transpose()?.unwrap_or_default();
        let is_changed = !change.txn.is_empty();
        Ok((change, is_changed))
    })?;
    Ok(is_changed)
}

/// Write a part. The order of the keys is the order of the undelete: a path needs the route of its domain.
fn put_part(change: Change, app: &App, part: &TrashPart) -> Change {
    let key = match part {
        TrashPart::Attachment { resource, .. } => format!("1-{resource}"),
        TrashPart::Route { route, .. } if route.owns_domain() => format!("2-{}", route.id),
        TrashPart::Route { route, .. } => format!("3-{}", route.id),
        TrashPart::Sink(sink) => format!("4-{}", sink.id),
        TrashPart::Task(task) => format!("5-{}", task.name),
    };
    change.with(|txn| TRASH_PARTS.put_in(txn, &[app.id.as_str(), &key], part))
}

fn a_task(store: &StoreClient, app: &App) -> Result<Change, ApiError> {
    let Some(Row { id, value: mut task, .. }) = TASKS.list(store, &[app.id.as_str()])?.0.pop() else {
        return Ok(Change::new());
    };
    task.template.spec.env.clear();
    task.template.spec.files.clear();
    let change = Change::new().with(|txn| txn.delete(&TASKS.key(&[&id])).delete(&TASK_PROGRESS.key(&[&id])));
    Ok(put_part(change, app, &TrashPart::Task(Box::new(task))))
}

fn some_routes(store: &StoreClient, app: &App) -> Result<Change, ApiError> {
    let mut change = Change::new();
    let mut bytes = 0;
    for route in routes::of_app(store, app)?.into_iter().take(ROUTES_PER_TXN) {
        let certificate = if route.owns_domain() { CERTIFICATES.get(store, &[&route.domain])? } else { None };
        change = routes::remove(change, app, &route);
        let part = TrashPart::Route { route: Box::new(route), certificate: certificate.map(|row| row.value) };
        change = put_part(change, app, &part);
        bytes += json(&part).len();
        if bytes > ROUTE_BYTES_PER_TXN {
            break;
        }
    }
    Ok(change)
}

fn a_sink(store: &StoreClient, app: &App) -> Result<Change, ApiError> {
    let Some(sink) = sinks::of(store, Some(&app.id))?.into_iter().next().map(|row| row.value) else {
        return Ok(Change::new());
    };
    Ok(put_part(sinks::remove(Change::new(), &sink), app, &TrashPart::Sink(Box::new(sink))))
}

/// Detach a resource from the app. If no other app uses it, it goes to the trash too.
fn a_resource(controller: &Controller, record: &TrashRecord, app: &App) -> Result<Change, ApiError> {
    let mut all = resources::of_app(&controller.store, &app.id)?.into_iter().map(|row| row.value);
    let Some(mut resource) = all.next() else { return Ok(Change::new()) };
    let part = TrashPart::Attachment { resource: resource.id.clone(), is_linked: resource.linked.contains(&app.id) };
    let change = resources::unindex(put_part(Change::new(), app, &part), &resource, &app.id);
    resource.apps.retain(|other| *other != app.id);
    resource.linked.retain(|other| *other != app.id);
    if !resource.apps.is_empty() {
        return Ok(change.with(|txn| RESOURCES.put_in(txn, &[resource.id.as_str()], &resource)));
    }
    let record = TrashRecord {
        deleted_by: record.deleted_by.clone(),
        deleted_ms: record.deleted_ms,
        follows_app: true,
        ..trash::blank(String::new(), String::new(), By::Platform, vec![app.clone()])
    };
    add_resource(controller, change, record, resource)
}

/// Mark a deployment or a build that the deletion has interrupted as failed.
fn unfinished_work(controller: &Controller, app: &App) -> Result<Change, ApiError> {
    let error = Some(Fault::DeployAborted.stamp("the app was deleted"));
    if let Some(open) = deployments::of_app(controller, app)?.into_iter().find(|one| !one.status.is_final()) {
        let failed = Deployment { status: DeploymentStatus::Failed, error, finished_at: Some(now_text()), ..open };
        return Ok(deployments::tell(Change::new(), &failed));
    }
    let mut builds = BUILDS.list(&controller.store, &[app.id.as_str()])?.0.into_iter();
    let Some(row) = builds.find(|row| row.value.status == BuildStatus::Running) else { return Ok(Change::new()) };
    let failed = Build { status: BuildStatus::Failed, error, ..row.value };
    Ok(Change::new().with(|txn| BUILDS.put_in(txn, &[&row.id], &failed)))
}

fn build_cache(store: &StoreClient, app: &App) -> Result<Change, ApiError> {
    let cache = VolumeName::build_cache(&app.id).ok();
    Ok(apps::discard_volumes(store, &cache)?.0)
}
