//! Brings a deleted app back.
//!
//! The first transaction checks the name and makes the app exist again. The parts follow one by one, and the jobs last.

use std::collections::BTreeSet;

use api::cell::{self, CLAIMS, PRESENCE, TASKS};
use api::controller::TrashPart;
use api::objects::{ACTIVE_DEPLOYMENTS, APP_NETWORKS, FORMATIONS, RELEASES, RESOURCES, SINKS, TRASH, TRASH_PARTS};
use controller_core::trash::with_prefix;
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::Row;
use types::access::{Grant, Role};
use types::app::{App, Release};
use types::cell::Task;
use types::host::Claim;
use types::provider::Resource;
use types::sink::Sink;
use types::trash::{DeletedApp, TrashRecord, TrashState};
use types::{ApiError, AppName, Code, Fault, ReleaseId, ResourceId, ServiceName};

use super::routes::Target;
use crate::records::apps::{self, names, services};
use crate::records::change::{By, Change, now_text};
use crate::records::cluster::sinks;
use crate::records::jobs::{tasks, template};
use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::resources::{self, datastores};
use crate::records::state::Controller;
use crate::records::{formations, releases, routes, secrets, trash};

/// Services that the first transaction claims. Any others are claimed with their releases.
const SERVICES_PER_TXN: usize = 60;

/// A change, with notes for the user about the parts that it leaves out or alters.
pub(super) type Noted = (Change, Vec<String>);

/// The change that makes a deleted app exist again, as `name` or under its old name.
pub(crate) fn begin(
    controller: &Controller,
    row: &Row<TrashRecord>,
    deleted: &DeletedApp,
    grant: &Grant,
    name: Option<&AppName>,
) -> Result<Noted, ApiError> {
    let store = &controller.store;
    let name = name.unwrap_or(&deleted.app.name);
    names::check_free(controller, name, None).map_err(|error| match error.fault() {
        Fault::NameTaken => {
            error.hint(format!("undelete it under another name: slipway undelete {:.8} --as NAME", row.id))
        }
        _ => error,
    })?;
    let mut notes = check_volumes(store, &row.value)?;
    for other in trash::of_owner(store, &deleted.app.id)?.into_iter().map(|row| row.value) {
        if other.follows_app {
            check_volumes(store, &other)?;
        }
    }
    let (app, wanted) = with_free_services(store, &deleted.app, name)?;
    if app.service_prefix() != deleted.app.service_prefix() {
        // The scheduler would keep such a job, and it would get the requests of the app that now has its service.
        let is_kept = |claim: &Claim| claim.spec.app == app.id && claim.spec.service.is_some() && claim.stop.is_none();
        if !CLAIMS.select(store, |row| is_kept(&row.value).then_some(()))?.is_empty() {
            return Err(still_stopping(&row.value));
        }
        let [old, new] = [&deleted.app, &app].map(App::service_prefix);
        notes.push(format!("another app has the private name {old}-web.internal; this app's is {new}-web.internal"));
    }
    let change = services::claim(store, Change::new(), &app, wanted.into_iter().take(SERVICES_PER_TXN))?;
    Ok((revive(change, row, deleted, &app, grant), notes))
}

fn still_stopping(record: &TrashRecord) -> ApiError {
    let text = format!("the jobs of {} are still stopping", record.name);
    ApiError::retryable(Code::Conflict, text).hint("try again when they have stopped")
}

/// Refuse while a stopping job still uses a volume of the object, which its successor would share. Returns a note for each lost volume.
pub(super) fn check_volumes(store: &StoreClient, record: &TrashRecord) -> Result<Vec<String>, ApiError> {
    let present = PRESENCE.list(store, &[])?.0;
    let mut homes = BTreeSet::new();
    for volume in &record.volumes {
        homes.extend(cell::VOLUMES.get(store, &[volume.as_str()])?.map(|row| row.value.host));
    }
    let mut is_mounted = false;
    for host in present.iter().map(|row| &row.value.host).filter(|host| homes.contains(*host)) {
        let mut mounts = CLAIMS.list(store, &[host.as_str()])?.0.into_iter().flat_map(|row| row.value.spec.volumes);
        is_mounted |= mounts.any(|mount| record.volumes.contains(&mount.volume));
    }
    if is_mounted {
        return Err(still_stopping(record));
    }
    let hosts = cell::HOSTS.list(store, &[])?.0;
    let mut notes = Vec::new();
    for volume in &record.volumes {
        let home = cell::VOLUMES.get(store, &[volume.as_str()])?.filter(|row| !row.value.unwanted);
        if home.is_none_or(|home| hosts.iter().all(|host| host.value.id != home.value.host)) {
            let name = record.app.as_ref().map_or(volume.as_str(), |deleted| volume.within(&deleted.app.id));
            notes.push(format!("volume {name} of {} was lost with its host", record.name));
        }
    }
    Ok(notes)
}

/// The app under its new name, with the first prefix under which no other app has one of its services, and those services.
fn with_free_services(
    store: &StoreClient,
    old: &App,
    name: &AppName,
) -> Result<(App, BTreeSet<ServiceName>), ApiError> {
    let unique = names::parse(&format!("{:.20}-{:.6}", name.as_str(), old.id.as_str()).replace("--", "-"))?;
    for prefix in [old.service_prefix(), name, &unique] {
        let service_prefix = Some(prefix.clone()).filter(|prefix| prefix != name);
        let app = App { name: name.clone(), service_prefix, updated_at: Some(now_text()), ..old.clone() };
        let mut wanted = template::service_name(&app, "web").into_set();
        for release in releases::of_app(store, old) {
            wanted.extend(services::of_release(&app, &with_services_of(release?, old, &app)));
        }
        let owners = wanted.iter().map(|service| services::owned_by_another(store, Some(&app), service));
        if owners.collect::<Result<Vec<_>, _>>()?.iter().all(Option::is_none) {
            return Ok((app, wanted));
        }
    }
    Err(Fault::NameTaken.error(format!("other apps have the services of {name}")).hint("choose another name with --as"))
}

/// A release whose explicit service names have the prefix of `app`.
fn with_services_of(mut release: Release, old: &App, app: &App) -> Release {
    for service in release.processes.values_mut().filter_map(|spec| spec.service.as_mut()) {
        *service = with_prefix(service, old.service_prefix().as_str(), app.service_prefix().as_str());
    }
    release
}

/// Write an app with the rows that its record holds, and leave the rest to [`finish`].
pub(super) fn revive(change: Change, row: &Row<TrashRecord>, deleted: &DeletedApp, app: &App, grant: &Grant) -> Change {
    let id = [app.id.as_str()];
    let mut change = apps::add_to(change, app);
    if !deleted.links.is_empty() {
        change = change.with(|txn| cell::LINKS.put_in(txn, &id, &deleted.links));
    }
    if let Some(network) = &deleted.network {
        change = change.with(|txn| APP_NETWORKS.put_in(txn, &id, network));
    }
    if let Some(wanted) = &deleted.datastore {
        let names: BTreeSet<_> = wanted.services().into_iter().map(|(name, _)| name).into_set();
        // Routers let connections wait until a member leads.
        change = datastores::want(change, wanted).with(|txn| {
            let leaderless = api::datastore::leaderless();
            let txn = api::discovery::WANTED.put_in(txn, &[id[0], "datastore"], &names);
            names.iter().fold(txn, |txn, name| api::discovery::SERVICES.put_in(txn, &[name.as_str()], &leaderless))
        });
    }
    trash::enter(change, row, TrashState::Restoring { since_ms: os::clock::wall().unix_millis(), grant: grant.clone() })
}

/// Write a resource from the trash, with its datastore if it has one.
pub(super) fn revive_resource(
    change: Change,
    row: &Row<TrashRecord>,
    deleted: Option<&DeletedApp>,
    resource: &Resource,
    grant: &Grant,
) -> Change {
    let change = resources::put(change, resource, "resource");
    match deleted {
        Some(deleted) => revive(change, row, deleted, &deleted.app, grant),
        None => trash::remove(change, row),
    }
}

/// Put back the remaining parts of an undeleted app, and start its jobs. Safe to repeat and to run concurrently.
/// Returns the notes of the steps that this call has taken. Each note is also an event.
pub(crate) fn finish(controller: &Controller, id: &str) -> Result<Vec<String>, ApiError> {
    let store = &controller.store;
    let mut notes = Vec::new();
    let Some(deleted) = TRASH.get(store, &[id])?.and_then(|row| row.value.app) else { return Ok(notes) };
    for release in api::objects::APP_RELEASES.list(store, &[id])?.0 {
        notes.extend(commit(controller, id, |target| restore_services(target, &release.value))?);
    }
    for listed in TRASH_PARTS.list(store, &[id])?.0 {
        notes.extend(commit(controller, id, |target| {
            let Some(part) = TRASH_PARTS.get(store, &[&listed.id])? else { return Ok(Noted::default()) };
            let (change, notes) = restore_part(target, part.value)?;
            Ok((change.with(|txn| txn.delete(&TRASH_PARTS.key(&[&listed.id]))), notes))
        })?);
    }
    // Its datastores start before its own jobs.
    for row in trash::of_owner(store, &deleted.app.id)?
        .iter()
        .filter(|row| row.value.follows_app && deleted.datastore.is_none())
    {
        if matches!(row.value.state, TrashState::Restoring { .. }) {
            notes.extend(finish(controller, &row.id)?);
        }
    }
    for release in deleted.formations.keys() {
        notes.extend(commit(controller, id, |target| restore_formation(target, release))?);
    }
    controller.writer.commit(By::Platform, || {
        let row = TRASH.get(store, &[id])?.filter(|row| matches!(row.value.state, TrashState::Restoring { .. }));
        Ok((row.map_or_else(Change::new, |row| trash::remove(Change::new(), &row)), ()))
    })?;
    Ok(notes)
}

/// Commit a step if the app exists and is still being undeleted.
fn commit(
    controller: &Controller,
    id: &str,
    step: impl Fn(&Target<'_>) -> Result<Noted, ApiError>,
) -> Result<Vec<String>, ApiError> {
    let store = &controller.store;
    let (notes, _) = controller.writer.commit(By::Platform, || {
        let Some(row) = TRASH.get(store, &[id])? else { return Ok(Noted::default()) };
        let (TrashState::Restoring { grant, .. }, Some(deleted)) = (&row.value.state, &row.value.app) else {
            return Ok(Noted::default());
        };
        let Some(app) = find_app_by_id(store, &deleted.app.id)? else { return Ok(Noted::default()) };
        let target = Target { controller, app: &app.value, deleted, grant, deleted_revision: row.created };
        let (mut change, notes) = step(&target)?;
        for note in &notes {
            change = trash::announce(store, change, "undelete_warning", &row.value, note)?;
        }
        Ok((change, notes))
    })?;
    Ok(notes)
}

fn restore_services(target: &Target<'_>, id: &ReleaseId) -> Result<Noted, ApiError> {
    let Target { controller, app, deleted, .. } = target;
    let Some(row) = RELEASES.get(&controller.store, &[id.as_str()])? else { return Ok(Noted::default()) };
    // A release that was written since the undelete began has its new names already, which may start with the old prefix.
    let is_renamed = |service: &ServiceName| services::may_claim(app, service) && !is_old(service, deleted, app);
    let is_done = row.value.processes.values().filter_map(|spec| spec.service.as_ref()).all(is_renamed);
    let release = if is_done { row.value.clone() } else { with_services_of(row.value.clone(), &deleted.app, app) };
    let mut change = Change::new();
    if release != row.value {
        let key = RELEASES.key(&[&row.id]);
        change = change.with(|txn| RELEASES.put_in(txn.if_unchanged(&key, row.revision), &[&row.id], &release));
    }
    match services::claim(&controller.store, change.clone(), app, services::of_release(app, &release)) {
        Err(error) if !error.retryable => Ok((change, vec![format!("v{}: {}", release.version, error.message)])),
        claimed => Ok((claimed?, Vec::new())),
    }
}

/// Whether a service has the app's old prefix, where that is the longer one and so starts with the new one.
fn is_old(service: &ServiceName, deleted: &DeletedApp, app: &App) -> bool {
    let is_longer = deleted.app.service_prefix().as_str().len() > app.service_prefix().as_str().len();
    is_longer && services::may_claim(&deleted.app, service)
}

fn restore_part(target: &Target<'_>, part: TrashPart) -> Result<Noted, ApiError> {
    match part {
        TrashPart::Attachment { resource, is_linked } => {
            let linked = Vec::from_iter(is_linked.then(|| target.app.id.clone()));
            restore_attachment(target, &resource, linked)
        }
        TrashPart::Route { route, certificate } => super::routes::restore(target, *route, certificate.as_ref()),
        TrashPart::Sink(sink) => restore_sink(target.controller, *sink),
        TrashPart::Task(task) => restore_task(target, *task),
    }
}

/// Attach a resource again. `linked` has the app if its link exists only for this resource.
fn restore_attachment(target: &Target<'_>, id: &ResourceId, linked: Vec<types::AppId>) -> Result<Noted, ApiError> {
    let Target { controller, app, grant, .. } = target;
    let store = &controller.store;
    if let Some(mut resource) = RESOURCES.get(store, &[id.as_str()])?.map(|row| row.value).filter(|one| !one.unwanted) {
        if resource.apps.contains(&app.id) {
            return Ok(Noted::default());
        }
        let is_allowed = permissions::may_shared(controller, grant, Role::AppAdmin, &resource.apps)?;
        let position = if controller_core::compose::is_managed(app) { 0 } else { resource.apps.len() };
        resource.apps.insert(position, app.id.clone());
        resource.linked.extend(linked);
        if is_allowed {
            let notes = Vec::from_iter(stale_variables(controller, app, &resource)?);
            return Ok((resources::put(Change::new(), &resource, "resource"), notes));
        }
        let note = format!("resource {id} was not attached: that needs the role app-admin for every app that uses it");
        return Ok((resources::part(store, Change::new(), &mut resource, &app.id)?, vec![note]));
    }
    let is_available = |row: &Row<TrashRecord>| {
        matches!(row.value.state, TrashState::Kept | TrashState::Deleting) && row.value.is_open_to(grant)
    };
    let Some(row) = trash::of_object(store, id.as_str())?.filter(is_available) else {
        return Ok((Change::new(), vec![format!("resource {id} is gone; the app still has its variables")]));
    };
    let is_stopped = check_volumes(store, &row.value);
    match (&row.value.resource, is_stopped) {
        (Some(resource), Ok(notes)) if row.value.follows_app => {
            let resource = Resource { apps: vec![app.id.clone()], linked, ..resource.clone() };
            Ok((revive_resource(Change::new(), &row, row.value.app.as_ref(), &resource, grant), notes))
        }
        _ => {
            let hint = format!("slipway undelete {} --to {}", row.value.name, app.name);
            Ok((Change::new(), vec![format!("resource {id} is still in the trash; to get it back: {hint}")]))
        }
    }
}

/// A note if the app has other values than a shared resource, whose credentials may have been rotated in the meantime.
fn stale_variables(controller: &Controller, app: &App, resource: &Resource) -> Result<Option<String>, ApiError> {
    let Some(release) = &app.release else { return Ok(None) };
    let env = secrets::open(controller, controller.release(release.as_str())?.value)?.env;
    let current = secrets::open_resource(controller, resource.clone())?.env;
    // A project's file gives a managed service another host name.
    let login = |url: &str| url.rsplit_once('@').and_then(|(start, _)| Some(start.split_once("://")?.1.to_owned()));
    let is_service = app.meta.contains_key(types::compose::META_PROJECT);
    let is_same =
        |own: &str, value: &str| own == value || (is_service && login(own).is_some() && login(own) == login(value));
    let differs = current.iter().any(|(name, value)| env.get(name).is_some_and(|own| !is_same(own, value)));
    let id = &resource.id;
    Ok(differs.then(|| {
        format!(
            "warning: the app's variables differ from those of resource {id}, so its login may be revoked; `slipway resource attach {id} --app {}` sets them",
            app.name
        )
    }))
}

fn restore_sink(controller: &Controller, sink: Sink) -> Result<Noted, ApiError> {
    if SINKS.get(&controller.store, &[sink.id.as_str()])?.is_some() || sinks::is_full(controller, sink.app.as_ref())? {
        let note = format!("log sink {} was left out: its id is taken, or the app has too many sinks", sink.id);
        return Ok((Change::new(), vec![note]));
    }
    let note =
        format!("log sink {} gets the lines from now on, without any that were waiting at the deletion", sink.id);
    Ok((sinks::add_again(controller, secrets::open_sink(controller, sink)?)?, vec![note]))
}

/// Runs that were due while the app was deleted are skipped.
fn restore_task(target: &Target<'_>, task: Task) -> Result<Noted, ApiError> {
    let Target { controller, app, .. } = target;
    let is_replaced = TASKS.get(&controller.store, &[app.id.as_str(), task.name.as_str()])?.is_some();
    let Some(release) = app.release.as_ref().filter(|_| !is_replaced) else { return Ok(Noted::default()) };
    let release = controller.release(release.as_str())?.value;
    let template = tasks::template_of(app, &release, &controller.artifacts(&release)?, &task.name, &task.work);
    let task = Task { id: os::entropy::uuid(), asked: 0, since_ms: os::clock::wall().unix_millis(), template, ..task };
    Ok((tasks::put(Change::new(), &task, "task"), Vec::new()))
}

/// Start jobs without a deployment, since the release command has run before. A deployment or a scale since the undelete wins.
fn restore_formation(target: &Target<'_>, release: &ReleaseId) -> Result<Noted, ApiError> {
    let Target { controller, app, deleted, .. } = target;
    let store = &controller.store;
    let is_overtaken = app.release != deleted.app.release
        || ACTIVE_DEPLOYMENTS.get(store, &[app.id.as_str()])?.is_some()
        || FORMATIONS.get(store, &[app.id.as_str(), release.as_str()])?.is_some();
    let found = RELEASES.get(store, &[release.as_str()])?.filter(|_| !is_overtaken);
    let (Some(Row { value: release, .. }), Some(counts)) = (found, deleted.formations.get(release)) else {
        return Ok(Noted::default());
    };
    let checked = secrets::check(controller, &release)
        .and_then(|()| routes::ports::check_release(controller, &release))
        .and_then(|()| services::claim(store, Change::new(), app, services::of_release(app, &release)));
    match checked {
        Err(error) if !error.retryable => {
            Ok((Change::new(), vec![format!("the jobs of {} were not started: {}", app.name, error.message)]))
        }
        checked => {
            let artifacts = controller.artifacts(&release)?;
            Ok((formations::put(store, checked?, app, &release, &artifacts, counts)?, Vec::new()))
        }
    }
}
