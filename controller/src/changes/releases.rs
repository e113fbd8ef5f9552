//! Checks a release, deploys a change of variables, and deletes a release.

pub(crate) mod choice;
pub(crate) mod new;

use api::controller::HowToDeploy;
use api::releases::{RELEASE_ROWS, StoredRelease};
use controller_core::limits::RELEASE_BYTES_MAX;
use controller_core::validate;
use stdx::IntoTree as _;
use types::app::{App, Artifact, ArtifactKind, Deployment, Map, Release};
use types::{ApiError, Code, DeploymentId, ReleaseId};

use crate::changes::deployments::{self, DeployRequest};
use crate::records::apps::services;
use crate::records::change::{Change, json, now_text};
use crate::records::jobs::template;
use crate::records::state::Controller;
use crate::records::{flynn, formations, releases, secrets};

/// Build the change that creates and deploys a copy of the `current` release with other variables, given in plain text.
pub(crate) fn deploy_env(
    controller: &Controller,
    app: &App,
    current: Option<&Release>,
    env: Map,
    description: String,
    by: &str,
) -> Result<(Change, Deployment), ApiError> {
    deploy(controller, app, edited(controller, app, current, |release| release.env = env, description, by)?, by)
}

/// Add the deployment of a release to the change that creates it.
pub(crate) fn deploy(
    controller: &Controller,
    app: &App,
    (change, release): (Change, Release),
    by: &str,
) -> Result<(Change, Deployment), ApiError> {
    let id = DeploymentId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let asked = DeployRequest { how: &HowToDeploy::default(), by, made_from: None, awaits: None, undoes: None };
    deployments::begin(controller, change, app.clone(), &release, id, asked)
}

/// Build the change that creates a copy of the `current` release. `edit` gets it in plain text.
pub(crate) fn edited(
    controller: &Controller,
    app: &App,
    current: Option<&Release>,
    edit: impl FnOnce(&mut Release),
    description: String,
    by: &str,
) -> Result<(Change, Release), ApiError> {
    let opened = current.map(|current| secrets::open(controller, current.clone())).transpose()?;
    let (env, processes) = opened.map(|opened| (opened.env, opened.processes)).unwrap_or_default();
    let mut release = Release {
        id: ReleaseId::parse(&os::entropy::uuid()).expect("a UUID is an id"),
        app_id: app.id.clone(),
        artifacts: current.map(|current| current.artifacts.clone()).unwrap_or_default(),
        env,
        files: current.map(|current| current.files.clone()).unwrap_or_default(),
        meta: current.map(|current| current.meta.clone()).unwrap_or_default(),
        processes,
        version: releases::next_version(&controller.store, app)?,
        description,
        copy_of: None,
        created_by: by.to_owned(),
        created_at: Some(now_text()),
    };
    edit(&mut release);
    validate::release(&release)?;
    check_services(app, &release)?;
    secrets::seal(controller, app, &mut release, current)?;
    check_size(controller, app, &release)?;
    let change = services::claim(&controller.store, Change::new(), app, services::of_release(app, &release))?;
    Ok((releases::add(&controller.store, change, &release)?, release))
}

/// Let a newly deployed image run without an init. A release with the image of `base`, the release that it was made from, runs as
/// that one does.
pub(crate) fn default_init(app: &App, release: &mut Release, artifacts: &[Artifact], base: Option<&Release>) {
    let is_image = artifacts.first().is_some_and(|artifact| artifact.kind == ArtifactKind::Image);
    if !is_image || app.is_system() || app.datastore().is_some() {
        return;
    }
    let same = base.filter(|base| base.artifacts.first() == release.artifacts.first());
    let is_old = same.is_some_and(|base| base.processes.values().any(|spec| spec.init.is_none()));
    for (kind, spec) in &mut release.processes {
        // Older clients drop the field.
        let known = same.and_then(|base| base.processes.get(kind)).map(|known| known.init);
        spec.init = spec.init.or(known.unwrap_or((!is_old).then_some(false)));
    }
}

/// Reject a release that exceeds one store transaction, which would otherwise fail in the middle of a deployment.
pub(crate) fn check_size(controller: &Controller, app: &App, release: &Release) -> Result<(), ApiError> {
    let counts = release.processes.keys().map(|one| (one.clone(), 1)).into_map();
    let jobs = template::formation(app, release, &controller.artifacts(release)?, &counts);
    let bytes = json(&jobs).len().max(json(release).len());
    if bytes <= RELEASE_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "the release is {} KiB with its environment and {} process types, at most {} KiB are allowed",
        bytes / 1024,
        release.processes.len(),
        RELEASE_BYTES_MAX / 1024
    );
    Err(ApiError::new(Code::OverLimit, text).hint("keep large values in files or in a volume, not in the environment"))
}

/// An app offers services under its own name only: otherwise it could take another app's traffic.
pub(crate) fn check_services(app: &App, release: &Release) -> Result<(), ApiError> {
    if template::is_system(app) {
        return Ok(());
    }
    if release.env.contains_key("PORT") && !release.meta.contains_key(types::compose::META_SERVICE) {
        return Err(port_is_set("env.PORT"));
    }
    let own = format!("{}-", app.service_prefix());
    for (process_type, spec) in &release.processes {
        let field = |name: &str| format!("processes.{process_type}.{name}");
        if spec.service.as_ref().is_some_and(|service| !service.as_str().starts_with(&own)) {
            return Err(ApiError::invalid(&field("service"), &format!("must begin with {own}")));
        }
        if spec.env.contains_key("PORT") {
            return Err(port_is_set(&field("env.PORT")));
        }
        if spec.host_network {
            return Err(ApiError::invalid(&field("host_network"), "is for the platform's own apps"));
        }
        if !spec.linux_capabilities.is_empty() {
            return Err(ApiError::invalid(&field("linux_capabilities"), "is for the platform's own apps"));
        }
    }
    Ok(())
}

fn port_is_set(field: &str) -> ApiError {
    ApiError::invalid(field, "is set by the platform: the router sends requests to the port that it gives out")
        .hint("leave PORT out of the environment, and listen on $PORT; to choose its value: `slipway process set web --port NUMBER --primary`")
}

/// Remove a release as a part of a change. Its row among the app's numbers stays, so that the number does not name
/// another release.
pub(crate) fn remove(change: Change, app: &App, release: &Release) -> Change {
    let id = release.id.as_str();
    let row = StoredRelease::whole(release.clone());
    change.with(|txn| formations::remove(RELEASE_ROWS.delete_in(txn, &[id], &row), app, id)).tell(
        Some(&app.id),
        "release_deletion",
        id,
        json(&flynn::release_deleted(release)),
    )
}
