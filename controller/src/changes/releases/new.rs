//! Validates a new release and stores it, with its deployment if it asks for one.

use stdx::IntoTree as _;

use api::controller::{HowToDeploy, NewRelease};
use api::objects::{ARTIFACTS, RELEASES};
use controller_core::validate;
use store_client::StoreClient;
use types::access::Role;
use types::app::{App, Map, Release};
use types::rollout::WhenBusy;
use types::verdict::AUTOMATIC;
use types::{ApiError, ArtifactId, Code, DeploymentId, ReleaseId};

use crate::changes::deployments::queue::{self};
use crate::changes::deployments::{self, DeployRequest};
use crate::changes::releases::{check_services, check_size, default_init};
use crate::changes::{self, garbage, images};
use crate::records::apps::services;
use crate::records::change::Caller;
use crate::records::change::{Change, now_text};
use crate::records::ids::{id_taken, new_id};
use crate::records::lookup::deployment_under_way;
use crate::records::routes::ports;
use crate::records::state::Controller;
use crate::records::verdicts::awaiting_rollback;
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
pub(crate) fn draft(
    controller: &Controller,
    caller: &Caller,
    new: &NewRelease,
    id: &ReleaseId,
) -> Result<Draft, ApiError> {
    draft_from(controller, caller, new, id, Origin::Client)
}

/// The release that takes the place of an earlier one whose credentials a rotation has replaced since.
pub(crate) fn renewed(
    controller: &Controller,
    caller: &Caller,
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
    draft_from(controller, caller, &copy, &id, Origin::Rollback(earlier.original_version())).map(Some)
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
    caller: &Caller,
    new: &NewRelease,
    id: &ReleaseId,
    origin: Origin,
) -> Result<Draft, ApiError> {
    let app = controller.app(&new.app_id)?.value;
    crate::records::credentials::check(&controller.store, &caller.principal, Role::AppDeploy, &app, &new.app_id)?;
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
        created_by: caller.principal.name.clone(),
        created_at: Some(now_text()),
    };
    for text in &new.artifacts {
        release.artifacts.push(artifact(&controller.store, text)?);
    }
    images::check_use(controller, &caller.principal, &release.artifacts)?;
    changes::container::check(controller, &caller.principal, &app, &mut release, before.as_ref())?;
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
    ports::check_role(&controller.store, &caller.principal, &app, &release, before.as_ref())?;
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

/// Returns the app too. The values of the release are sealed.
pub(crate) fn create(controller: &Controller, caller: &Caller, new: &NewRelease) -> Result<(App, Release), ApiError> {
    create_from(controller, caller, new, Origin::Client, None)
}

/// Create and deploy the release of a project's service. `copy_of` is the release that it goes back to, and `awaits` the deployment of
/// the project for which it pauses after its release command.
pub(crate) fn of_service(
    controller: &Controller,
    caller: &Caller,
    new: &NewRelease,
    copy_of: Option<u64>,
    awaits: Option<&str>,
) -> Result<Release, ApiError> {
    Ok(create_from(controller, caller, new, copy_of.map_or(Origin::Client, Origin::Rollback), awaits)?.1)
}

/// Whether a request repeats one whose release exists.
pub(crate) fn is_repeated(controller: &Controller, new: &NewRelease) -> Result<bool, ApiError> {
    Ok(!new.id.is_empty() && RELEASES.get(&controller.store, &[&new_id(&new.id)?])?.is_some())
}

/// Create the release of an imported app.
pub(crate) fn import(controller: &Controller, caller: &Caller, new: &NewRelease) -> Result<(App, Release), ApiError> {
    create_from(controller, caller, new, Origin::Import, None)
}

fn create_from(
    controller: &Controller,
    caller: &Caller,
    new: &NewRelease,
    origin: Origin,
    awaits: Option<&str>,
) -> Result<(App, Release), ApiError> {
    if new.app_id.is_empty() {
        return Err(ApiError::invalid("app_id", "is required: the name or id of the app"));
    }
    let id = ReleaseId::parse(&new_id(&new.id)?).expect("a UUID is an id");
    let deployment = DeploymentId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let app = controller.app(&new.app_id)?.value;
    if app.preview.is_some() {
        permissions::check(&caller.principal, Role::AppDeploy, &app, &new.app_id)?;
        changes::previews::sleep::need_awake(controller, &app)?;
    }
    let ((app, release), _) = controller.writer.commit(caller, || {
        if let Some(row) = RELEASES.get(&controller.store, &[id.as_str()])? {
            // A retry after a lost response.
            let app = controller.app(&new.app_id)?.value;
            permissions::check(&caller.principal, Role::AppDeploy, &app, &new.app_id)?;
            let same = row.value.app_id == app.id;
            return if same { Ok((Change::new(), (app, row.value))) } else { Err(id_taken("release", &row.id)) };
        }
        let Draft { app, change, release, made_from } = draft_from(controller, caller, new, &id, origin)?;
        check_project_variables(controller, caller, &app, new)?;
        if !new.deploy {
            return Ok((change, (app, release)));
        }
        let undoes = match origin {
            Origin::Rollback(_) if caller.principal.name == AUTOMATIC => awaiting_rollback(controller, &app)?,
            _ => None,
        };
        let asked = DeployRequest { how: &new.how, by: &caller.principal.name, made_from, awaits, undoes };
        let (change, _) = deployments::begin(controller, change, app.clone(), &release, deployment.clone(), asked)?;
        Ok((change, (app, release)))
    })?;
    log::info!(app:% = release.app_id, release:% = release.id, version = release.version; "release created");
    garbage::hurry(controller, &app.id);
    Ok((app, release))
}

/// The variables of a project's own app reach all of its services, and some choose the files that are applied.
fn check_project_variables(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    new: &NewRelease,
) -> Result<(), ApiError> {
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
    permissions::check(&caller.principal, role, app, app.name.as_str())?;
    permissions::check_services(controller, &caller.principal, role, app)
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
