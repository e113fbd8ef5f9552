//! Reads the apps of a project from the store.

use api::cell::{ENDED, LINKS};
use api::objects::{APP_NAMES, ARTIFACTS, RELEASES};
use appspec::next_release::META_COMMIT;
use controller_core::compose::{self, Cluster, Command, Member, is_member};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::app::{App, Deployment, Map, Release};
use types::compose::{ComposeProject, HOME, META_PROJECT};
use types::host::EndCause;
use types::job::DownReason;
use types::project::Reuse;
use types::stack::META_REBASES;
use types::{ApiError, AppId, AppName, ReleaseId, VolumeName};

use super::{commands, copy, items};
use crate::changes::deployments::queue;
use crate::changes::exits;
use crate::records::deployments;
use crate::records::lookup::find_app_by_id;
use crate::records::resources::{self, operation};
use crate::records::state::Controller;
use crate::records::{jobs, projects, secrets, trash};

/// Whether a deployment or a resource operation of the app is in progress.
pub(crate) fn is_busy(controller: &Controller, app: &App) -> Result<bool, ApiError> {
    let is_operating = operation::of_app(&controller.store, &app.id)?.iter().any(|one| !one.phase.is_final());
    Ok(is_operating || queue::of(controller, app)?.first().is_some() || exits::is_pending(controller, &app.id)?)
}

/// The state of the release command of an app's deployment, if that pauses for its project.
pub(super) fn command(controller: &Controller, app: &App) -> Result<Command, ApiError> {
    Ok(queue::of(controller, app)?.next().map_or(Command::None, commands::state))
}

/// Whether a job of the app's service is on a host and has not exited.
pub(crate) fn has_jobs(controller: &Controller, app: &AppId) -> Result<bool, ApiError> {
    let jobs = controller.view.jobs(&controller.store, app)?;
    Ok(jobs
        .iter()
        .any(|job| job.state != "down" && job.release.is_some() && compose::is_long_running(&job.process_type)))
}

/// The apps of a project, by service. A preview has only its own apps, and any other project has no preview.
fn members(controller: &Controller, name: &str) -> Result<Vec<(String, App)>, ApiError> {
    let all = crate::records::apps::of_project(&controller.store, name)?;
    let home = all.iter().find(|app| app.preview.is_some() && app.name.as_str() == name).map(|app| app.id.clone());
    let belongs =
        |app: &App| app.preview.as_ref().map(|preview| preview.group.as_ref().unwrap_or(&app.id)) == home.as_ref();
    Ok(all.into_iter().filter(belongs).filter_map(|app| Some((is_member(name, &app)?.clone(), app))).collect())
}

/// The app of this name, if there is one.
pub(crate) fn named(controller: &Controller, name: &AppName) -> Result<Option<App>, ApiError> {
    let id = APP_NAMES.get(&controller.store, &[name.as_str()])?;
    Ok(id.map(|id| find_app_by_id(&controller.store, &id.value)).transpose()?.flatten().map(|row| row.value))
}

/// Whether an app may join a project.
fn is_free(app: &App) -> bool {
    !app.is_system() && app.datastore().is_none() && app.preview.is_none() && !app.meta.contains_key(META_PROJECT)
}

/// The apps outside the project that a request adopts, by service.
fn strangers(
    controller: &Controller,
    name: &str,
    project: &ComposeProject,
    members: &[(String, App)],
) -> Result<Vec<(String, App)>, ApiError> {
    let has = |wanted: &str| members.iter().any(|(service, _)| service == wanted);
    let mut found: Vec<(String, App)> = Vec::new();
    for (service, spec) in project.services.iter().filter(|(service, _)| project.adopts && !has(service)) {
        let app = spec.settings.app.clone().map_or_else(|| compose::app_name(name, service), Ok)?;
        found.extend(named(controller, &app)?.filter(is_free).map(|app| (service.clone(), app)));
    }
    // A repository or a push names the app that it deploys to.
    if (project.adopts || !project.revision.is_empty()) && compose::needs_home(project) && !has(HOME) {
        let is_unused = |app: &App| is_free(app) && found.iter().all(|(_, other)| other.id != app.id);
        if let Some(app) = named(controller, &compose::app_name(name, HOME)?)?.filter(is_unused) {
            let release = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
            found.extend(release.is_none_or(|row| row.value.artifacts.is_empty()).then(|| (HOME.to_owned(), app)));
        }
    }
    Ok(found)
}

/// Give the app of a dropped service to the new service that has its name. Returns the old name of each such service.
fn rename(name: &str, project: &ComposeProject, members: &mut [(String, App)]) -> Map {
    let mut renamed = Map::new();
    for (service, spec) in &project.services {
        if members.iter().any(|(known, _)| known == service) {
            continue;
        }
        let is_dropped =
            |old: &String| old != HOME && !project.services.contains_key(old) && !project.disabled.contains(old);
        let wanted = spec.settings.app.clone().or_else(|| compose::app_name(name, service).ok());
        let is_named = |app: &App| wanted.as_ref() == Some(&app.name);
        if let Some((old, _)) = members.iter_mut().find(|(old, app)| is_dropped(old) && is_named(app)) {
            renamed.insert(service.clone(), std::mem::replace(old, service.clone()));
        }
    }
    renamed
}

/// With a `request`, the values of variables are opened, and its images and the apps' settings are read too.
pub(crate) fn cluster(
    controller: &Controller,
    name: &str,
    request: Option<&ComposeProject>,
) -> Result<Cluster, ApiError> {
    let store = &controller.store;
    let mut found = members(controller, name)?;
    let count = found.len();
    let renamed = request.map(|project| rename(name, project, &mut found)).unwrap_or_default();
    found.extend(request.map(|project| strangers(controller, name, project, &found)).transpose()?.unwrap_or_default());
    // Before everything else: an app that is not busy then has the result of its last deployment.
    let mut apps = Vec::new();
    for (index, (service, app)) in found.into_iter().enumerate() {
        // In this order, an app whose deployment ends in between is not busy without its command.
        let command = command(controller, &app)?;
        let is_busy = command != Command::None || is_busy(controller, &app)?;
        apps.push((service, (is_busy, command), app.id, index >= count));
    }
    let mut volumes = Vec::new();
    for (_, _, id, _) in &apps {
        let homes = api::cell::volumes_of(store, id)?.into_iter().filter(|(_, row)| !row.value.unwanted);
        volumes.extend(homes.map(|(name, row)| (name, row.value)));
    }
    let mut cluster = Cluster::default();
    for (service, (is_busy, command), id, is_stranger) in apps {
        let Some(app) = find_app_by_id(store, &id)?.map(|row| row.value) else { continue };
        let cache = VolumeName::build_cache(&id).ok();
        let own = volumes.iter().filter(|(volume, _)| volume.is_of(&id) && Some(volume) != cache.as_ref());
        let found = own.clone().filter(|(_, home)| !home.missing);
        cluster.homes.extend(found.map(|(volume, home)| (volume.clone(), home.host.clone())));
        cluster.blank.extend(own.clone().filter(|(_, home)| home.blank).map(|(volume, _)| volume.clone()));
        let names =
            own.map(|(volume, _)| volume.within(&id).to_owned()).filter(|name| !name.starts_with("build-cache"));
        let mut member = Member {
            is_busy,
            command,
            renamed_from: renamed.get(&service).cloned(),
            volumes: names.into_set(),
            ..member(controller, app, request.is_some())?
        };
        member.is_late = !member.volumes.is_empty() && left_running(controller, &member)?.is_some();
        member.stranger =
            is_stranger.then(|| items::own_route(controller, &member.app)).transpose()?.map(|route| route.is_some());
        cluster.members.insert(service, member);
    }
    let specs = || request.into_iter().flat_map(|project| project.services.values());
    for id in specs().flat_map(|service| &service.release) {
        let release = RELEASES.get(store, &[id.as_str()])?.map(|row| Release { env: Map::new(), ..row.value });
        cluster.codes.extend(release.map(|release| (id.clone(), release)));
    }
    if let Some(project) = request {
        add_deleted(controller, project, &mut cluster)?;
    }
    keep_rebases(store, &mut cluster)?;
    let releases = cluster
        .members
        .values()
        .flat_map(|member| member.release.iter().chain(&member.applied))
        .chain(cluster.codes.values());
    let requested = specs().flat_map(|service| &service.artifact);
    for id in releases.flat_map(|release| &release.artifacts).chain(requested).cloned().into_set() {
        let image = ARTIFACTS.get(store, &[id.as_str()])?.and_then(|row| row.value.image);
        cluster.images.extend(image.map(|image| (id, image)));
    }
    if let Some(project) = request {
        let is_meant = |app: &AppName| project.services.values().any(|spec| spec.settings.app.as_ref() == Some(app));
        if let Ok(usual) = compose::app_name(name, HOME) {
            cluster.is_name_taken = is_meant(&usual) || named(controller, &usual)?.is_some();
        }
        cluster.used = projects::of(store, name, &cluster)?.map(|record| record.resources).unwrap_or_default();
        let latest = projects::latest(store, name, &cluster)?.unwrap_or_default();
        if let Some(commit) = project.revision.get(META_COMMIT)
            && latest.commit.get(META_COMMIT) != Some(commit)
            && cluster.members.values().any(|member| member.rolled_back_to.is_some())
        {
            let all = projects::revisions(store, name)?;
            cluster.is_resumed = all.iter().any(|revision| revision.commit.get(META_COMMIT) == Some(commit));
        }
        cluster.is_resumed |= project.ends_holds;
        cluster.recorded = latest.services.into_values().map(|service| service.app).collect();
        if count > 0 {
            note_trash(store, name, project, &mut cluster)?;
        }
        items::observe(controller, name, project, &mut cluster)?;
    }
    Ok(cluster)
}

/// Let the earlier releases of a service's build stand for its rebased slug. A rebase is then no change of its code, and deploying
/// a revision does not take it back to layers without the fixes.
fn keep_rebases(store: &StoreClient, cluster: &mut Cluster) -> Result<(), ApiError> {
    let build_of = |release: &Release| -> Result<Option<String>, ApiError> {
        let Some(id) = release.artifacts.first() else { return Ok(None) };
        Ok(ARTIFACTS.get(store, &[id.as_str()])?.map(|row| row.value.build_id().to_owned()))
    };
    for member in cluster.members.values_mut() {
        let Some(current) = member.release.as_ref().filter(|release| release.meta.contains_key(META_REBASES)) else {
            continue;
        };
        let build = build_of(current)?;
        let own = cluster.codes.values_mut().filter(|code| code.app_id == current.app_id);
        for earlier in own.chain(&mut member.applied) {
            if build.is_some() && build_of(earlier)? == build {
                earlier.artifacts.clone_from(&current.artifacts);
            }
        }
    }
    Ok(())
}

/// Add the apps in the trash whose releases a rollback names.
fn add_deleted(controller: &Controller, project: &ComposeProject, cluster: &mut Cluster) -> Result<(), ApiError> {
    if !matches!(project.reuses, Some(Reuse::Rollback(_))) {
        return Ok(());
    }
    for (service, spec) in &project.services {
        if !cluster.members.contains_key(service)
            && let Some(release) = spec.release.as_ref().and_then(|id| cluster.codes.get(id))
            && let Some((_, app)) = projects::deleted_service(&controller.store, &release.app_id)?
        {
            cluster.members.insert(service.clone(), Member { is_deleted: true, ..member(controller, app, true)? });
        }
    }
    Ok(())
}

/// Note the project's own app and its services with data, if the request needs them and they are in the trash.
fn note_trash(
    store: &StoreClient,
    name: &str,
    project: &ComposeProject,
    cluster: &mut Cluster,
) -> Result<(), ApiError> {
    let deleted = |is_meant: &dyn Fn(&App) -> bool| {
        let rows = trash::select(store, |record| record.app.as_ref().is_some_and(|one| is_meant(&one.app)))?;
        Ok::<_, ApiError>(Vec::from_iter(rows.into_iter().filter_map(|row| Some(row.value.app?.app))))
    };
    if compose::needs_home(project) && cluster.home().is_none_or(|home| home.stranger.is_some()) {
        let homes = deleted(&|app| is_member(name, app).is_some_and(|service| service == HOME))?;
        cluster.deleted_home = homes.into_iter().next().map(|app| app.name);
    }
    let is_missing = |service: &String| {
        project.services.contains_key(service)
            && cluster.members.get(service).is_none_or(|member| member.database().is_none())
    };
    if project.services.iter().any(|(service, spec)| {
        is_missing(service) && (spec.settings.managed.is_some() || !cluster.members.contains_key(service))
    }) {
        let mut apps = Vec::new();
        for app in deleted(&|app| is_member(name, app).is_some_and(is_missing))? {
            if compose::is_managed(&app) || projects::deleted_service(store, &app.id)?.is_none() {
                apps.push(app);
            }
        }
        let missed = apps.iter().filter(|app| cluster.recorded.contains(&app.id));
        cluster.missed = missed.filter_map(|app| is_member(name, app).cloned()).collect();
        cluster.deleted = apps.into_iter().filter_map(|app| Some((is_member(name, &app)?.clone(), app.name))).collect();
    }
    Ok(())
}

/// The apps of a project with their tasks, for `down`.
pub(crate) fn with_tasks(controller: &Controller, name: &str) -> Result<Cluster, ApiError> {
    let mut cluster = cluster(controller, name, None)?;
    for member in cluster.members.values_mut() {
        member.items = items::tasks_of(controller, &member.app)?;
    }
    Ok(cluster)
}

pub(super) fn member(controller: &Controller, app: App, is_opened: bool) -> Result<Member, ApiError> {
    let store = &controller.store;
    let id = app.id.clone();
    let release = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?.map(|row| row.value);
    let formation = release.as_ref().map(|release| controller.formation(&app, release)).transpose()?.flatten();
    let mut member = Member {
        counts: formation.map(|row| row.value.processes).unwrap_or_default(),
        links: LINKS.get(store, &[id.as_str()])?.map(|row| row.value).unwrap_or_default(),
        has_jobs: has_jobs(controller, &id)?,
        resources: resources::of_app(store, &id)?.into_iter().map(|row| row.value).collect(),
        release,
        ..Member::new(app)
    };
    let applied = member.applied_id().filter(|id| member.app.release.as_ref().is_some_and(|own| own.as_str() != *id));
    let applied = applied.filter(|id| ReleaseId::parse(id).is_ok()).map(|id| RELEASES.get(store, &[id])).transpose()?;
    let applied = applied.flatten().map(|row| row.value).filter(|release| release.app_id == id);
    if let Some(applied) = &applied {
        member.rolled_back_to = rolled_back_to(controller, &member, applied)?;
    }
    if !is_opened {
        return Ok(member);
    }
    member.applied = applied.map(|release| secrets::open(controller, release)).transpose()?;
    member.release = member.release.take().map(|release| secrets::open(controller, release)).transpose()?;
    let sealed = std::mem::take(&mut member.resources).into_iter();
    member.resources = sealed.map(|one| secrets::open_resource(controller, one)).collect::<Result<_, _>>()?;
    member.copy = copy::state(controller, &member)?;
    Ok(member)
}

/// The release other than `applied` that an app has gone back to since that ran. A later change of its settings keeps that code.
fn rolled_back_to(controller: &Controller, member: &Member, applied: &Release) -> Result<Option<u64>, ApiError> {
    let applied_version = applied.original_version();
    let number = |release: &Release| match release.original_version() {
        version if version == applied_version => None,
        compose::BEFORE_FIRST => Some(release.version),
        version => Some(version),
    };
    // A revision may have code that the files have left for earlier code since.
    let is_rollback = |release: &Release| release.copy_of.is_some() || release.version <= applied_version;
    if let Some(release) = member.release.as_ref().filter(|release| is_rollback(release)) {
        return Ok(number(release));
    }
    let all = deployments::of_app(controller, &member.app)?;
    if all.iter().all(|one| one.new_release != applied.id) {
        return Ok(None);
    }
    for deployment in all.iter().filter(|one| one.took_effect()).take_while(|one| one.new_release != applied.id) {
        let release = RELEASES.get(&controller.store, &[deployment.new_release.as_str()])?;
        if let Some(row) = release.filter(|row| is_rollback(&row.value)) {
            return Ok(number(&row.value));
        }
    }
    Ok(None)
}

/// Whether jobs of a release have ended by themselves, and all with status 0.
pub(crate) fn has_exited_cleanly(
    controller: &Controller,
    member: &Member,
    release: &ReleaseId,
) -> Result<bool, ApiError> {
    let ended = ENDED.list(&controller.store, &[member.app.id.as_str()])?.0.into_iter().map(|row| row.value);
    let mut own =
        ended.filter(|job| job.release.as_ref() == Some(release) && job.cause == EndCause::Unasked).peekable();
    Ok(own.peek().is_some() && own.all(|job| job.reason == DownReason::Exited { code: 0 }))
}

/// The last deployment of a service, if it left a job running that is still not up.
pub(crate) fn left_running(controller: &Controller, member: &Member) -> Result<Option<Deployment>, ApiError> {
    if member.is_busy || jobs_up(controller, member)? >= member.jobs() {
        return Ok(None);
    }
    Ok(deployments::of_app(controller, &member.app)?.into_iter().next().filter(Deployment::was_left_running))
}

/// The number of a service's jobs that are up.
pub(crate) fn jobs_up(controller: &Controller, member: &Member) -> Result<u32, ApiError> {
    let jobs = jobs::of_app(controller, &member.app, false)?;
    Ok(jobs.iter().filter(|job| job.state == "up" && member.counts.contains_key(&job.process_type)).map(|_| 1).sum())
}
