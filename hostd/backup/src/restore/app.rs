//! Restores one app to a time, or one of its deleted datastores. Missing objects are recreated, and existing data is rolled back.

mod access;
pub(super) mod choice;

use std::collections::BTreeSet;

use api::cell::{LINKS, TASKS, VOLUMES};
use api::controller::{self as endpoints, BackupObject, DatastoreChange, HowToDeploy, NewDeployment, NewRelease, Tool};
use api::objects::{APPS, DEPLOYMENTS, RESOURCES, ROUTES};
use api::standbys::STANDBYS;
use os::clock::WallTime;
use stdx::IntoTree as _;
use types::app::App;
use types::datastore::Kind;
use types::{ApiError, AppId, Code, Fault, ReleaseId};

use self::choice::{APP, Choice};
use super::SNAPSHOT;
use super::data::{self, Plan};
use super::objects::Target;
use crate::context::{Result, now_ms, past, time};
use crate::core::{credentials, guards, selection, shared_volumes};
use crate::format;
use crate::task::Task;

/// The name under which the operation remembers that the app existed when it began.
const EXISTED: &str = "existed";

pub(crate) fn run(
    task: &Task<'_>,
    named: (&str, Option<&AppId>),
    at_ms: Option<u64>,
    resource: Option<&str>,
    start_empty: bool,
) -> Result<()> {
    let options = task.options;
    let alive = &|| task.check();
    let settings = options.settings()?;
    let repository = options.repository(&settings.destination)?;
    let catalog = repository.catalog(alive)?;
    let Choice { snapshot, mut app, objects: mut all } = choice::choose(task, (&repository, &catalog), named, at_ms)?;
    let manifest = format::manifest(&repository, &snapshot.id, alive)?;
    let current = APPS.get(&options.store, &[app.id.as_str()])?.map(|row| row.value);
    if let Some(current) = current.as_ref().filter(|current| current.name != app.name) {
        task.step(&format!("App {} was called {} in this backup", current.name, app.name))?;
        selection::rename(&mut all, &app, &current.name, &manifest.head.domain);
        app.name = current.name.clone();
    }
    let mut existing = APPS.select(&options.store, |row| Some(row.value.id))?.into_iter().into_set();
    let ids = match resource {
        Some(text) => [deleted_datastore(task, &all, &app, text, &existing)?].into(),
        None => selection::resources(&all, &app.id)
            .map(|resource| resource.id.to_string())
            .chain([app.id.to_string()])
            .into_set(),
    };
    let warnings = shared_volumes::warnings(&all, &app.id, &existing);
    let mut objects = selection::of(all, &ids, &existing);
    let target = Target { task, repository: &repository, manifest: &manifest, at_ms, is_partial: true };
    // An app without a release is restored like a deleted one. An interrupted restore leaves such an app.
    if current.is_some_and(|current| current.release.is_none() && app.release.is_some()) {
        existing.remove(&app.id);
    }
    if task.recall(SNAPSHOT).is_none() {
        check(task, &app, &ids, at_ms.is_some() || resource.is_some() || !existing.contains(&app.id))?;
        if !start_empty {
            data::check_complete(&target, &objects)?;
        }
        let known = Vec::from_iter(existing.iter().map(AppId::as_str).filter(|id| ids.contains(*id))).join(",");
        task.change(|record| {
            record.done.extend([
                format!("{EXISTED}={known}"),
                format!("{APP}={}", app.id),
                format!("{SNAPSHOT}={}", snapshot.id),
            ])
        })?;
    }
    let existed = |id: &AppId| {
        task.recall(EXISTED).map_or(existing.contains(id), |known| known.split(',').any(|one| one == id.as_str()))
    };
    task.step(&format!("Restoring from the backup of {}", time(snapshot.at_ms())))?;
    warnings.iter().filter(|_| resource.is_none()).try_for_each(|warning| task.warn(warning))?;
    if resource.is_none() && existed(&app.id) {
        for access in access::withhold(task, &app, &mut objects)? {
            task.warn(&format!("not restored, because the app keeps its present access: {access}"))?;
        }
        announce_returns(task, &objects)?;
    } else if resource.is_none() {
        let last = catalog.find_app(app.name.as_str(), &past(&settings), None).unwrap_or(snapshot);
        if last.id != snapshot.id {
            for change in guards::keep(&mut objects, &format::objects(&repository, &last.id, alive)?) {
                task.warn(&change)?;
            }
        }
        if let Some(app) = selection::apps(&objects).find(|one| one.id == app.id) {
            task.step(&format!(
                "Visitors: {}; a guard that was set after the last backup does not return",
                app.visitors
            ))?;
        }
        for access in access::additional(task, &app, &objects)? {
            task.warn(&format!("restored as it was then, even if it was withdrawn later: {access}"))?;
        }
    }
    let plan = Plan::start(&target, &objects, true)?;
    target.restore(&objects)?;
    for object in &objects {
        match (object, at_ms) {
            (BackupObject::Datastore(wanted, _), Some(at_ms)) if existed(&wanted.app) => {
                roll_back(task, &app, wanted.app.as_str(), at_ms)?
            }
            (BackupObject::Resource(resource), _) if resource.apps.contains(&app.id) => attach(task, &app, resource)?,
            _ => {}
        }
    }
    // An existing app keeps its job counts, and gets the release by a deployment.
    let is_running = resource.is_none() && existed(&app.id);
    objects.retain(|object| !(is_running && matches!(object, BackupObject::Formation(_))));
    plan.finish(&target, &objects)?;
    match resource {
        Some(_) => ids
            .iter()
            .try_for_each(|id| task.step(&format!("Restored; `slipway resource attach {id}` gives it to an app"))),
        None => deploy(task, &app, &objects),
    }
}

/// List the tasks that an existing app gets back, and the routes of its resources.
fn announce_returns(task: &Task<'_>, objects: &[BackupObject]) -> Result<()> {
    let store = &task.options.store;
    for object in objects {
        match object {
            BackupObject::Route(route) if ROUTES.get(store, &[route.id.as_str()])?.is_none() => {
                task.step(&format!("The backup has the deleted route {route}"))?;
            }
            BackupObject::Task { app, name, .. } if TASKS.get(store, &[app.as_str(), name.as_str()])?.is_none() => {
                task.step(&format!("Restoring the deleted task {name}"))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Refuse, before anything is changed, a restore that would stop halfway.
fn check(task: &Task<'_>, app: &App, ids: &BTreeSet<String>, has_time: bool) -> Result<()> {
    let store = &task.options.store;
    let is_running = ids.contains(app.id.as_str())
        && APPS.get(store, &[app.id.as_str()])?.is_some_and(|row| row.value.release.is_some());
    if is_running && let Some(project) = types::compose::home_of(app) {
        let text = format!("{} is the own app of project {project}, and has none of its data", app.name);
        return Err(ApiError::new(Code::Conflict, text).hint(format!(
            "restore each app that `slipway project ps --project-name {project}` lists, and a managed database with `{}`\n\
             `slipway project rollback` takes the code back",
            in_place(Kind::Postgres)
        )));
    }
    if !has_time {
        let error = ApiError::new(Code::Conflict, format!("app {} exists, so its restore needs a time", app.name));
        return Err(error.hint("add --at TIME; `slipway backups list` lists the backups"));
    }
    if is_running {
        check_standbys(task, app)?;
    }
    for id in ids {
        if let Some(row) = api::objects::TRASH.get(store, &[id])? {
            let name = row.value.name;
            let error =
                ApiError::new(Code::Conflict, format!("{name} is in the trash, with newer data than any backup"));
            return Err(error.hint(format!(
                "`slipway undelete {name}` brings it back, and `slipway trash purge {name}` makes way for the backup"
            )));
        }
    }
    let holder = api::objects::APP_NAMES.get(store, &[app.name.as_str()])?.filter(|row| row.value != app.id);
    if ids.contains(app.id.as_str()) && holder.is_some() && APPS.get(store, &[app.id.as_str()])?.is_none() {
        let error = Fault::NameTaken.error(format!("another app is called {}", app.name));
        return Err(error.hint(format!("rename it first: `slipway rename NEW-NAME --app {}`", app.name)));
    }
    Ok(())
}

/// Refuse to replace a lost volume while its standby has what is left of it. That copy would follow the replacement, without a snapshot.
pub(super) fn check_standbys(task: &Task<'_>, app: &App) -> Result<()> {
    let (store, present) = (&task.options.store, crate::task::present(task.options)?);
    for standby in STANDBYS.select(store, |row| Some(row.value).filter(|standby| standby.app == app.id))? {
        let Some(to) = &standby.to else { continue };
        let mut is_lost = !present.contains(&standby.from);
        for volume in &standby.volumes {
            is_lost |= VOLUMES.get(store, &[volume.as_str()])?.is_some_and(|row| row.value.missing);
        }
        if is_lost {
            let (name, app) = (standby.name(), &app.name);
            let error = Fault::Conflict
                .error(format!("volume {name} has a standby on {to}, which may have newer data than any backup"));
            return Err(error.hint(format!(
                "first run `slipway volume failover {name} --app {app}`, so that the restore keeps that data in a snapshot; \
                 if that copy is incomplete, `slipway volume standby {name} --off --app {app}` gives it up"
            )));
        }
    }
    Ok(())
}

/// The command that restores a datastore in place.
fn in_place(kind: Kind) -> String {
    format!("slipway {} restore --at TIME", kind.engine().command)
}

/// The id of the app's datastore with this name, id or variable.
fn deleted_datastore(
    task: &Task<'_>,
    objects: &[BackupObject],
    app: &App,
    text: &str,
    existing: &BTreeSet<AppId>,
) -> Result<String> {
    let variable = format!("{}_URL", text.to_ascii_uppercase().trim_end_matches("_URL"));
    let found = selection::resources(objects, &app.id).find_map(|resource| {
        let store = selection::apps(objects).find(|other| other.id.as_str() == resource.id.as_str())?;
        (resource.env.contains_key(&variable) || store.name.as_str() == text || store.id.as_str() == text)
            .then_some(store)
    });
    let missing = || ApiError::not_found("resource", text).hint("add --at with a time at which the app had it");
    let store = found.ok_or_else(missing)?;
    if existing.contains(&store.id) && task.recall(SNAPSHOT).is_none() {
        let kind = store.datastore().unwrap_or(Kind::Postgres);
        let error = ApiError::new(Code::Conflict, format!("datastore {} exists", store.name));
        return Err(error.hint(format!(
            "`{}` restores it in place, and `slipway {} fork --at TIME` a copy",
            in_place(kind),
            kind.engine().command
        )));
    }
    Ok(store.id.to_string())
}

/// Let the app use a resource that it had, if that was detached or recreated.
fn attach(task: &Task<'_>, app: &App, resource: &types::provider::Resource) -> Result<()> {
    let store = &task.options.store;
    let controller = task.controller();
    let path = [resource.provider.as_str(), resource.id.as_str(), app.id.as_str()];
    let is_attached =
        RESOURCES.get(store, &[resource.id.as_str()])?.is_some_and(|row| row.value.apps.contains(&app.id));
    let is_linked = LINKS
        .get(store, &[app.id.as_str()])?
        .is_some_and(|row| row.value.iter().any(|id| id.as_str() == resource.id.as_str()));
    if is_attached && !is_linked && api::datastore::view(store, resource.id.as_str())?.is_some() {
        controller.call(&endpoints::RESOURCE_DETACH, &path, &())?;
    } else if is_attached {
        return Ok(());
    }
    controller.call(&endpoints::RESOURCE_ATTACH, &path, &())?;
    Ok(())
}

/// Whether another app than `app` uses a datastore.
pub(super) fn is_shared(task: &Task<'_>, id: &str, app: &AppId) -> Result<bool> {
    let resource = RESOURCES.get(&task.options.store, &[id])?;
    Ok(resource.is_some_and(|row| row.value.apps.iter().any(|other| other != app)))
}

/// The ends of the backups that a tool of a datastore lists or creates.
fn backup_ends_ms(task: &Task<'_>, path: &[&str], tool: Tool) -> Result<Vec<u64>> {
    let rows = task.controller().call(&endpoints::DATASTORE_TOOL, path, &tool)?.rows.into_iter();
    Ok(rows.filter_map(|row| Some(WallTime::parse(row.first()?)?.unix_millis())).collect())
}

/// The moment to which a restore to `at_ms` returns an existing datastore, if that has a backup from before. An engine without a log
/// returns to that backup.
pub(super) fn reached_ms(task: &Task<'_>, (kind, id): (Kind, &str), at_ms: u64) -> Result<Option<u64>> {
    let ends_ms = backup_ends_ms(task, &[kind.as_str(), id], Tool::Backups)?;
    let backup_ms = ends_ms.into_iter().filter(|end_ms| *end_ms <= at_ms).max();
    Ok(if kind.engine().has_log { backup_ms.and(Some(at_ms)) } else { backup_ms })
}

/// Restore an existing datastore in place, unless other apps use it too.
fn roll_back(task: &Task<'_>, app: &App, id: &str, at_ms: u64) -> Result<()> {
    let store = &task.options.store;
    let view = || api::datastore::view(store, id)?.ok_or_else(|| ApiError::not_found("datastore", id));
    let wanted = view()?.wanted;
    if is_shared(task, id, &app.id)? {
        return task.warn(&format!(
            "datastore {} was left as it is, because other apps use it; `{}` restores it",
            wanted.name,
            in_place(wanted.kind)
        ));
    }
    // The request that is to come has this number. An attempt that finds it does not repeat it.
    let serial = wanted.request.map_or(1, |last| last.serial + 1);
    let serial = task.recall(id).and_then(|known| known.parse().ok()).unwrap_or(serial);
    task.remember(id, &serial.to_string())?;
    let undo_key = format!("{id}/undo");
    let mut before_ms = task.recall(&undo_key).and_then(|known| known.parse().ok());
    if wanted.request.is_none_or(|last| last.serial < serial) {
        let path = [wanted.kind.as_str(), id];
        // An engine without a log returns to a backup, and needs a new one so that this can be undone.
        let mut moment_ms = at_ms;
        let mut undo_ms = now_ms();
        if !wanted.kind.engine().has_log {
            moment_ms = reached_ms(task, (wanted.kind, id), at_ms)?.unwrap_or(at_ms);
            undo_ms = backup_ends_ms(task, &path, Tool::Backup)?.into_iter().max().unwrap_or_else(now_ms);
        }
        task.step(&format!("Restoring datastore {} as of {}", wanted.name, time(moment_ms)))?;
        task.remember(&undo_key, &undo_ms.to_string())?;
        before_ms = Some(undo_ms);
        task.controller().call_query(
            &endpoints::DATASTORE_CHANGE,
            &path,
            &[("back_up", "1")],
            &DatastoreChange::Restore(time(at_ms).to_string()),
        )?;
    }
    let refusal =
        task.wait(|| Ok(view()?.state.filter(|state| state.answered >= serial).map(|state| state.refusal)))?;
    if let Some(why) = refusal {
        return Err(Fault::DatastoreFailed.error(format!("datastore {}: {why}", wanted.name)));
    }
    // An earlier version has printed the command before its request.
    let Some(before_ms) = before_ms else { return Ok(()) };
    let undo = in_place(wanted.kind).replace("TIME", &time(view()?.undo_ms(before_ms)).to_string());
    task.step(&format!("To undo that: {undo} --app {} --resource {id:.8} --yes", app.name))
}

/// The release that the app had, or a copy with the current credentials if a resource was rotated after the backup.
fn working_release(task: &Task<'_>, app: &App, id: &ReleaseId, objects: &[BackupObject]) -> Result<ReleaseId> {
    let controller = task.controller().repeating();
    let release = controller.call(&endpoints::RELEASE, &[id.as_str()], &())?;
    let current = controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?;
    let env = credentials::renewed(&release.env, selection::resources(objects, &app.id), &current);
    if env == release.env {
        return Ok(release.id);
    }
    task.step("Replacing the credentials that were rotated after the backup")?;
    let copy = NewRelease {
        id: task.id().to_owned(),
        app_id: app.id.to_string(),
        artifacts: release.artifacts.iter().map(ToString::to_string).collect(),
        env,
        files: Some(release.files),
        meta: release.meta,
        processes: release.processes,
        created_at: release.created_at,
        description: format!("restore v{} with the current credentials", release.version),
        ..NewRelease::default()
    };
    Ok(controller.call(&endpoints::RELEASE_CREATE, &[], &copy)?.id)
}

/// Deploy the release that the app had, unless it runs.
fn deploy(task: &Task<'_>, app: &App, objects: &[BackupObject]) -> Result<()> {
    let store = &task.options.store;
    let Some(saved) = &app.release else { return Ok(()) };
    let release = working_release(task, app, saved, objects)?;
    let current = APPS.get(store, &[app.id.as_str()])?.and_then(|row| row.value.release);
    let Some(current) = current.filter(|current| *current != release) else { return Ok(()) };
    task.step(&format!("Deploying the release that {} had", app.name))?;
    task.step(&format!("To undo that: slipway rollback {current} --app {}", app.name))?;
    let new = NewDeployment { id: release.to_string(), deployment: task.id().to_owned(), how: HowToDeploy::default() };
    let id = task.controller().repeating().call(&endpoints::DEPLOY, &[app.id.as_str()], &new)?.id;
    let ended = task.wait(|| {
        Ok(DEPLOYMENTS.get(store, &[id.as_str()])?.map(|row| row.value).filter(|one| one.status.is_final()))
    })?;
    match ended.took_effect() {
        true => Ok(()),
        false => Err(ApiError::new(
            Code::DeployFailed,
            format!("the data is restored, but the release is not: {}", ended.error.unwrap_or_default()),
        )),
    }
}
