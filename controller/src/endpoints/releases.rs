//! Releases: immutable, numbered within their app.

pub(crate) mod builds;
pub(crate) mod history;
pub(crate) mod plans;
pub(crate) mod promotion;
pub(crate) mod stack;

use api::controller::{Deleted, HowToDeploy, NewRelease, ReleaseChoice};
use api::objects::{ACTIVE_DEPLOYMENTS, APP_RELEASES, APPS, ARTIFACTS, FORMATIONS, RELEASES};
use api::releases::Reader;
use controller_core::validate;
use rpc_server::serve::{Call, Exchange};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::access::Role;
use types::app::{App, Map, Release};
use types::rollout::WhenBusy;
use types::{ApiError, ArtifactId, Code, DeploymentId, ReleaseId};

use crate::changes::deployments::queue::{self, Queue};
use crate::changes::deployments::{self, DeployRequest};
use crate::changes::releases::{check_services, check_size, default_init};
use crate::changes::{self, garbage, images};
use crate::records::apps::services;
use crate::records::change::{Change, json, now_text};
use crate::records::ids::{id_taken, new_id};
use crate::records::jobs::tasks;
use crate::records::lookup::{deployment_under_way, find_app_by_id};
use crate::records::routes::ports;
use crate::records::state::Controller;
use crate::records::{flynn, permissions, releases, resources, secrets};

/// A validated release that is not stored yet, with the change that stores it.
pub(crate) struct Draft {
    pub(crate) app: App,
    pub(crate) change: Change,
    pub(crate) release: Release,
    /// The release on its way that it was made from.
    pub(crate) made_from: Option<ReleaseId>,
}

/// Validate a request and build the release; nothing is written.
pub(crate) fn draft(controller: &Controller, call: &Call, new: &NewRelease, id: &ReleaseId) -> Result<Draft, ApiError> {
    draft_from(controller, call, new, id, Origin::Client)
}

/// The release that takes the place of an earlier one whose credentials a rotation has replaced since.
pub(crate) fn renewed(
    controller: &Controller,
    call: &Call,
    app: &App,
    earlier: &Release,
    how: &HowToDeploy,
) -> Result<Option<Draft>, ApiError> {
    let Some(current) = &app.release else { return Ok(None) };
    let current = controller.release(current.as_str())?.value;
    let rows = resources::of_app(&controller.store, &app.id)?;
    if earlier.version >= current.version || rows.is_empty() {
        return Ok(None);
    }
    let opened = rows.into_iter().map(|row| secrets::open_resource(controller, row.value));
    let opened = opened.collect::<Result<Vec<_>, _>>()?;
    let current = secrets::open(controller, current)?;
    let target = secrets::open(controller, earlier.clone())?;
    let Some(copy) = appspec::next_release::renewed(app, &opened, &current.env, &target) else { return Ok(None) };
    // The copy of a value that is lost would get the current one.
    secrets::check(controller, earlier)?;
    let id = ReleaseId::parse(&copy.id).expect("a UUID is an id");
    let copy = NewRelease { how: how.clone(), ..copy };
    draft_from(controller, call, &copy, &id, Origin::Rollback(earlier.original_version())).map(Some)
}

/// The source of a new release.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Client,
    /// An exported app, which must run as it did.
    Import,
    /// The release with this number, which must run as it did too.
    Rollback(u64),
}

fn draft_from(
    controller: &Controller,
    call: &Call,
    new: &NewRelease,
    id: &ReleaseId,
    origin: Origin,
) -> Result<Draft, ApiError> {
    let app = controller.app(&new.app_id)?.value;
    crate::records::credentials::check(&controller.store, call.by(), Role::AppDeploy, &app, &new.app_id)?;
    let queue = queue::of(controller, &app)?;
    let coming = queue.coming().filter(|_| new.deploy);
    let before = coming.or(app.release.as_ref()).map(|id| controller.release(id.as_str())).transpose()?;
    let before = before.map(|row| row.value);
    let mut release = Release {
        id: id.clone(),
        app_id: app.id.clone(),
        artifacts: Vec::new(),
        env: new.env.clone(),
        files: files(new, before.as_ref()),
        meta: new.meta.clone(),
        processes: new.processes.clone(),
        version: releases::next_version(&controller.store, &app)?,
        description: new.description.clone(),
        copy_of: None,
        created_by: call.by().name.clone(),
        created_at: Some(now_text()),
    };
    for text in &new.artifacts {
        release.artifacts.push(artifact(&controller.store, text)?);
    }
    images::check_use(controller, call, &release.artifacts)?;
    changes::container::check(controller, call.by(), &app, &mut release, before.as_ref())?;
    let artifacts = controller.artifacts(&release)?;
    flynn::leave_port_out(&mut release, &artifacts);
    let source = complete(controller, &app, new, &mut release)?;
    match origin {
        Origin::Client => default_init(&app, &mut release, &artifacts, source.as_ref().or(before.as_ref())),
        // An import brings the counts that the app had.
        Origin::Import if !artifacts.is_empty() => {
            release.processes.values_mut().for_each(|spec| spec.initial_count = None)
        }
        Origin::Import => {}
        Origin::Rollback(version) => release.copy_of = Some(version),
    }
    if !new.deploy && !new.how.scale.is_empty() {
        return Err(ApiError::invalid("scale", "needs deploy: counts belong to a deployment"));
    }
    validate::release(&release)?;
    images::check_release(&release, &artifacts)?;
    check_services(&app, &release)?;
    ports::check_release(controller, &release)?;
    ports::check_role(&controller.store, call.by(), &app, &release, before.as_ref())?;
    check_size(controller, &app, &release)?;
    if let Some(first) = queue.first().filter(|_| new.deploy && new.how.when_busy == WhenBusy::Refuse) {
        return Err(deployment_under_way(&app, first));
    }
    check_expected(controller, &app, new, coming)?;
    secrets::seal(controller, &app, &mut release, before.as_ref())?;
    // Sealed values are longer.
    check_size(controller, &app, &release)?;
    let change = services::claim(&controller.store, Change::new(), &app, services::of_release(&app, &release))?;
    let made_from = coming.filter(|_| new.expects.is_some()).cloned();
    let own = [app.id.clone()].into();
    let change = releases::add(&controller.store, change, &release)?;
    let change = artifacts.iter().fold(change, |change, artifact| images::give(change, artifact, &own));
    Ok(Draft { app, change, release, made_from })
}

/// Clients that know of no files do not take them away: as variables, their values would be seen by more programs.
fn files(new: &NewRelease, before: Option<&Release>) -> Map {
    let known =
        |name: &String| new.env.contains_key(name) || new.processes.values().any(|one| one.env.contains_key(name));
    let of_before = || before.map(|before| before.files.clone()).unwrap_or_default();
    new.files.clone().unwrap_or_else(|| of_before().into_iter().filter(|(name, _)| known(name)).into_map())
}

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewRelease) -> Result<Release, ApiError> {
    create_from(controller, call, new, Origin::Client)
}

/// Whether a request repeats one whose release exists.
pub(crate) fn is_repeated(controller: &Controller, new: &NewRelease) -> Result<bool, ApiError> {
    Ok(!new.id.is_empty() && RELEASES.get(&controller.store, &[&new_id(&new.id)?])?.is_some())
}

/// Create the release of an imported app.
pub(crate) fn import(controller: &Controller, call: &Call, new: &NewRelease) -> Result<Release, ApiError> {
    create_from(controller, call, new, Origin::Import)
}

fn create_from(controller: &Controller, call: &Call, new: &NewRelease, origin: Origin) -> Result<Release, ApiError> {
    if new.app_id.is_empty() {
        return Err(ApiError::invalid("app_id", "is required: the name or id of the app"));
    }
    let id = ReleaseId::parse(&new_id(&new.id)?).expect("a UUID is an id");
    let deployment = DeploymentId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let app = controller.app(&new.app_id)?.value;
    if app.preview.is_some() {
        permissions::check(call.by(), Role::AppDeploy, &app, &new.app_id)?;
        changes::previews::sleep::need_awake(controller, &app)?;
    }
    let ((app, release), _) = controller.writer.commit(call, || {
        if let Some(row) = RELEASES.get(&controller.store, &[id.as_str()])? {
            // A retry after a lost response.
            let app = controller.app(&new.app_id)?.value;
            permissions::check(call.by(), Role::AppDeploy, &app, &new.app_id)?;
            let same = row.value.app_id == app.id;
            return if same { Ok((Change::new(), (app, row.value))) } else { Err(id_taken("release", &row.id)) };
        }
        let Draft { app, change, release, made_from } = draft_from(controller, call, new, &id, origin)?;
        check_project_variables(controller, call, &app, new)?;
        if !new.deploy {
            return Ok((change, (app, release)));
        }
        let asked = DeployRequest { how: &new.how, by: &call.by().name, made_from, undoes: None };
        let (change, _) = deployments::begin(controller, change, app.clone(), &release, deployment.clone(), asked)?;
        Ok((change, (app, release)))
    })?;
    log::info!(app:% = release.app_id, release:% = release.id, version = release.version; "release created");
    garbage::hurry(controller, &app.id);
    secrets::shown(controller, call, &app, release)
}

/// The variables of a project's own app reach all of its services, and some choose the files that are applied.
fn check_project_variables(controller: &Controller, call: &Call, app: &App, new: &NewRelease) -> Result<(), ApiError> {
    if types::compose::home_of(app).is_none() || app.preview.is_some() {
        return Ok(());
    }
    let current = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
    let old = current
        .map(|row| secrets::open(controller, row.value))
        .transpose()?
        .map(|release| release.env)
        .unwrap_or_default();
    let is_changed = |name: &&String| {
        new.env.get(*name).is_none_or(|value| value != types::secret::HIDDEN) && old.get(*name) != new.env.get(*name)
    };
    let mut changed = old.keys().chain(new.env.keys()).filter(is_changed);
    let role = if changed.any(|name| name.starts_with("COMPOSE_") || name.starts_with("SLIPWAY_")) {
        Role::AppAdmin
    } else {
        Role::AppDeploy
    };
    permissions::check(call.by(), role, app, app.name.as_str())?;
    permissions::check_services(controller, call.by(), role, app)
}

/// Restore the fields that a client dropped when it sent back a release, and describe its changes. Returns the release that it read.
fn complete(
    controller: &Controller,
    app: &App,
    new: &NewRelease,
    release: &mut Release,
) -> Result<Option<Release>, ApiError> {
    let Some(read_at) = new.created_at.as_deref() else { return Ok(None) };
    let read = releases::find(&controller.store, app, |known| flynn::is_source(known, Some(read_at)))?;
    for (process_type, known) in read.iter().flat_map(|read| &read.processes) {
        if let Some(spec) = release.processes.get_mut(process_type) {
            *spec = flynn::restore(std::mem::take(spec), known);
        }
    }
    if release.description.is_empty() {
        let read = read.clone().map(|read| secrets::open(controller, read)).transpose()?;
        release.description = flynn::describe(read.as_ref(), release);
    }
    Ok(read)
}

/// Reject a release that is based on another than the current one, since it would undo a later change.
fn check_expected(
    controller: &Controller,
    app: &App,
    new: &NewRelease,
    coming: Option<&ReleaseId>,
) -> Result<(), ApiError> {
    let now = coming.or(app.release.as_ref());
    if new.expects.as_deref().is_none_or(|expected| expected == now.map_or("", ReleaseId::as_str)) {
        return Ok(());
    }
    let current = match now {
        Some(id) => format!("v{}", controller.release(id.as_str())?.value.version),
        None => "none".to_owned(),
    };
    let text = format!("the current release of app {} is {current}: it was changed in the meantime", app.name);
    Err(ApiError::new(Code::PreconditionFailed, text).hint("read it again, then repeat the change"))
}

fn artifact(store: &StoreClient, text: &str) -> Result<ArtifactId, ApiError> {
    let id = ArtifactId::parse(text).map_err(|error| ApiError::invalid("artifacts", &error.to_string()))?;
    match ARTIFACTS.get(store, &[id.as_str()])? {
        Some(_) => Ok(id),
        None => Err(ApiError::invalid("artifacts", &format!("names {id}, which does not exist"))),
    }
}

/// Those of all apps that the caller may see. Lists have the names of variables: who needs their values asks for one release.
pub(crate) fn all<'a>(
    controller: &'a Controller,
    call: &Call,
) -> Result<impl Iterator<Item = Result<Release, ApiError>> + use<'a>, ApiError> {
    let store = &controller.store;
    let mut numbers = Vec::new();
    for app in permissions::apps_of(store, &call.by().grant, |app| Some(app.id))? {
        // A number is written with its release.
        numbers.extend(APP_RELEASES.list(store, &[app.as_str()])?.0.into_iter().map(|row| (row.created, row.value)));
    }
    numbers.sort();
    let mut reader = Reader::new(store);
    let found = numbers.into_iter().rev().filter_map(move |(_, id)| reader.get(id.as_str()).transpose());
    Ok(found.map(|row| Ok(releases::without_secrets(&row?.value))))
}

/// `GET /releases/:release`
pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Release, ApiError> {
    let release = controller.release(call.param(0))?.value;
    let app = find_app_by_id(&controller.store, &release.app_id)?.map(|row| row.value);
    let app = app.filter(|app| call.by().grant.allows(Role::AppRead, app));
    let app = app.ok_or_else(|| ApiError::not_found("release", call.param(0)))?;
    secrets::shown(controller, call, &app, release)
}

/// `GET /apps/:app/releases`
pub(crate) fn list<'a>(
    controller: &'a Controller,
    call: &Call,
) -> Result<impl Iterator<Item = Result<Release, ApiError>> + use<'a>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    Ok(releases::of_app(&controller.store, &app).map(|release| Ok(releases::without_secrets(&release?))))
}

/// Flynn's clients know "there is none yet" by a bare 404 alone.
pub(crate) fn none_yet(exchange: &mut Exchange<'_>) {
    exchange.whole(404, "text/plain", b"");
}

/// `GET /apps/:app/release`
pub(crate) fn current(controller: &Controller, call: &Call) -> Result<Option<Release>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let queue = if call.flag("coming") { Some(queue::of(controller, &app)?) } else { None };
    let Some(id) = queue.as_ref().and_then(Queue::coming).or(app.release.as_ref()) else { return Ok(None) };
    Ok(Some(secrets::shown(controller, call, &app, controller.release(id.as_str())?.value)?))
}

/// Make a release current without a deployment: for an app of which nothing runs.
pub(crate) fn choose(controller: &Controller, call: &Call, choice: &ReleaseChoice) -> Result<Release, ApiError> {
    let ((app, release), _) = controller.writer.commit(call, || {
        let mut app = controller.app(call.param(0))?.value;
        let release = controller.release_of(&app, &choice.id)?.value;
        changes::shared_volumes::check_start(controller, call.by(), &app, &release)?;
        if let Some(active) = ACTIVE_DEPLOYMENTS.get(&controller.store, &[app.id.as_str()])? {
            return Err(deployment_under_way(&app, active.value.as_str()));
        }
        let (formations, _) = FORMATIONS.list(&controller.store, &[app.id.as_str()])?;
        if formations.iter().any(|row| row.value.processes.values().any(|count| *count > 0)) {
            let error = ApiError::new(Code::Conflict, format!("app {} has jobs of another release", app.name));
            return Err(error.hint("deploy the release instead, which replaces them"));
        }
        let before = app.release.replace(release.id.clone());
        app.updated_at = Some(now_text());
        let change = Change::new().with(|txn| APPS.put_in(txn, &[app.id.as_str()], &app));
        tasks::follow(controller, &app, &release)?;
        let shown = json(&flynn::app_release(&release, before.as_ref()));
        Ok((change.tell(Some(&app.id), "app_release", release.id.as_str(), shown), (app, release)))
    })?;
    secrets::shown(controller, call, &app, release)
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let (release, _) = controller.writer.commit(call, || {
        let app = controller.app(call.param(0))?.value;
        let release = unused(controller, &app, call.param(1))?;
        Ok((changes::releases::remove(Change::new(), &app, &release), release))
    })?;
    garbage::remove_bases(controller, &release.app_id)?;
    garbage::artifacts::mark(controller, &release.artifacts)?;
    Ok(Deleted { id: release.id.to_string(), releases: 1, ..Deleted::default() })
}

/// A release that can be deleted.
pub(crate) fn unused(controller: &Controller, app: &types::app::App, id: &str) -> Result<Release, ApiError> {
    let release = controller.release_of(app, id)?.value;
    let in_use = |why: &str| Err(ApiError::new(Code::Conflict, format!("release v{} is {why}", release.version)));
    if app.release.as_ref() == Some(&release.id) {
        return in_use("current");
    }
    if let Some(first) = queue::of(controller, app)?.first() {
        return Err(deployment_under_way(app, first));
    }
    let formation = controller.formation(app, &release)?;
    if formation.is_some_and(|row| row.value.processes.values().any(|count| *count > 0)) {
        return in_use("scaled: scale it to zero first");
    }
    Ok(release)
}
