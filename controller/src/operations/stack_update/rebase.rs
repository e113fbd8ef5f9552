//! The step of an app or a datastore: a deployment of its current release on new layers, or on the same ones for a new binary.

use api::controller::HowToDeploy;
use api::objects::{ARTIFACTS, DEPLOYMENTS, WATCHED_DEPLOYMENTS, stack_generation};
use api::stack_updates;
use controller_core::stack_update::Progress;
use types::app::{App, Artifact, ArtifactKind, Deployment, DeploymentStatus, Release};
use types::rollout::RolloutChange;
use types::stack::{Distribution, META_REBASED_FROM, META_REBASES};
use types::stack_update::{StackUpdate, StepKind, StepState, Suspect, UpdateStep};
use types::verdict::Outcome;
use types::{ApiError, AppId, Code, DeploymentId, ReleaseId};

use crate::changes::datastores;
use crate::changes::deployments::{self, DeployRequest, queue};
use crate::changes::stack::{self, LayerRequest, layer_names, outdated, readiness};
use crate::records::change::{By, Change, now_text};
use crate::records::ids::uuid_of;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{releases, secrets};

/// The length of a deployment's error in the record. It may quote a log.
const ERROR_CHARS_MAX: usize = 400;

pub(super) fn app_of(controller: &Controller, step: &UpdateStep) -> Result<Option<App>, ApiError> {
    let id = AppId::parse(&step.id).map_err(|error| ApiError::invalid("id", error.rule))?;
    Ok(find_app_by_id(&controller.store, &id)?.map(|row| row.value))
}

/// The id of a step's deployment, or of its rollback.
fn deployment_id(update: &StackUpdate, index: usize, purpose: &str) -> DeploymentId {
    DeploymentId::parse(&uuid_of(&format!("{}/{index}/{purpose}", update.id))).expect("a UUID is an id")
}

fn deployment(
    controller: &Controller,
    update: &StackUpdate,
    index: usize,
    purpose: &str,
) -> Result<Option<Deployment>, ApiError> {
    let id = deployment_id(update, index, purpose);
    Ok(DEPLOYMENTS.get(&controller.store, &[id.as_str()])?.map(|row| row.value))
}

fn is_watched(controller: &Controller, deployment: &Deployment) -> Result<bool, ApiError> {
    let watch = WATCHED_DEPLOYMENTS.get(&controller.store, &[deployment.app.as_str()])?;
    Ok(watch.is_some_and(|row| row.value.deployment == deployment.id))
}

fn failure(deployment: &Deployment) -> Option<String> {
    let text = match &deployment.progress.verdict {
        _ if deployment.status == DeploymentStatus::Failed => deployment.error.as_deref().unwrap_or_default(),
        Some(verdict) if verdict.outcome >= Outcome::Worse && !deployment.rollout.accept_worse => &verdict.summary,
        _ => return None,
    };
    Some(os::text::printable(text.lines().next().unwrap_or_default(), ERROR_CHARS_MAX))
}

/// See [`controller_core::stack_update::Seen::verdicts`].
pub(super) fn verdicts(
    controller: &Controller,
    update: &StackUpdate,
) -> Result<Vec<(usize, Option<String>)>, ApiError> {
    let mut found = Vec::new();
    for index in (0..update.steps.len()).filter(|index| update.steps[*index].state == StepState::Watched) {
        // The watch first: it ends in the transaction that records a failure.
        let watch = WATCHED_DEPLOYMENTS.get(&controller.store, &[&update.steps[index].id])?;
        let is_open = watch.is_some_and(|row| row.value.deployment == deployment_id(update, index, "deploy"));
        match deployment(controller, update, index, "deploy")?.as_ref().and_then(failure) {
            None if is_open => {}
            failure => found.push((index, failure)),
        }
    }
    Ok(found)
}

/// The first app whose new layers have got a bad verdict in this update.
pub(super) fn suspect(controller: &Controller, update: &StackUpdate) -> Result<Option<Suspect>, ApiError> {
    for (index, step) in update.steps.iter().enumerate() {
        if step.kind != StepKind::App || !step.has_new_layers || step.state != StepState::Failed {
            continue;
        }
        let Some(deployed) = deployment(controller, update, index, "deploy")? else { continue };
        if deployed.progress.verdict.is_some_and(|verdict| verdict.outcome >= Outcome::Worse)
            && let Some(old) = &deployed.old_release
            && let Ok(old) = controller.release(old.as_str())
        {
            return Ok(Some(Suspect { app: deployed.app, artifacts: old.value.artifacts }));
        }
    }
    Ok(None)
}

pub(super) fn progress(controller: &Controller, update: &StackUpdate, index: usize) -> Result<Progress, ApiError> {
    let step = &update.steps[index];
    // In this order: a deployment changes the app's release when it ends.
    let deployed = deployment(controller, update, index, "deploy")?;
    let Some(app) = app_of(controller, step)? else {
        let text = "it has been deleted".to_owned();
        return Ok(if step.state == StepState::Undoing { Progress::Settled(text) } else { Progress::Unneeded(text) });
    };
    match (step.state, deployed) {
        (StepState::Pending, _) => before(controller, step, &app),
        (StepState::Undoing, deployed) => undoing(controller, update, index, &app, deployed.as_ref()),
        (_, None) => Ok(Progress::Impossible("the record of its deployment is gone".to_owned())),
        (_, Some(deployed)) if !deployed.status.is_final() => {
            Ok(Progress::Working(format!("the deployment of {}", step.name)))
        }
        (_, Some(deployed)) => after(controller, step, &deployed),
    }
}

fn before(controller: &Controller, step: &UpdateStep, app: &App) -> Result<Progress, ApiError> {
    let layers = outdated::stack_layers(&outdated::artifacts(controller, app)?);
    if step.has_new_layers && stack_updates::check(&controller.store)?.outdated(&layers).next().is_none() {
        return Ok(Progress::Unneeded("it has got other layers meanwhile".to_owned()));
    }
    readiness::of_app(controller, app)
}

fn after(controller: &Controller, step: &UpdateStep, deployed: &Deployment) -> Result<Progress, ApiError> {
    if let Some(why) = failure(deployed) {
        return Ok(Progress::Failed(why));
    }
    if step.kind == StepKind::Datastore
        && api::datastore::view(&controller.store, &step.id)?
            .is_some_and(|view| !view.is_settled() && !view.wanted.asleep)
    {
        return Ok(Progress::Recovering(format!("the members of {}", step.name)));
    }
    Ok(Progress::Succeeded { is_watched: is_watched(controller, deployed)? })
}

fn undoing(
    controller: &Controller,
    update: &StackUpdate,
    index: usize,
    app: &App,
    deployed: Option<&Deployment>,
) -> Result<Progress, ApiError> {
    if queue::of(controller, app)?.first().is_some() {
        return Ok(Progress::Working(String::new()));
    }
    // A rollback may have ended since the app was read.
    let app = find_app_by_id(&controller.store, &app.id)?.map_or_else(|| app.clone(), |row| row.value);
    let Some(current) = &app.release else { return Ok(Progress::Settled("it has no release".to_owned())) };
    let version = controller.release(current.as_str())?.value.version;
    let text = match deployed {
        Some(deployed) if deployed.old_release.as_ref() == Some(current) => format!("it was rolled back to v{version}"),
        Some(deployed) if deployed.new_release == *current => match deployment(controller, update, index, "undo")? {
            None => return Ok(Progress::NeedsRollback),
            Some(_) => format!("its rollback has failed too, so it still runs v{version}"),
        },
        _ => format!("it runs v{version} now"),
    };
    Ok(Progress::Settled(text))
}

/// Deploy the release that a step has replaced.
pub(super) fn roll_back(controller: &Controller, update: &StackUpdate, index: usize) -> Result<(), ApiError> {
    let begun = controller.writer.commit(By::Platform, || {
        let (app, deployed) =
            (app_of(controller, &update.steps[index])?, deployment(controller, update, index, "deploy")?);
        let Some((app, deployed)) = app.zip(deployed) else { return Ok((Change::new(), ())) };
        let is_needed =
            app.release.as_ref() == Some(&deployed.new_release) && queue::of(controller, &app)?.first().is_none();
        let Some(old) = deployed.old_release.as_ref().filter(|_| is_needed) else { return Ok((Change::new(), ())) };
        let old = controller.release(old.as_str())?.value;
        let hurried = RolloutChange { canary: Some(Vec::new()), settle_s: Some(0), ..RolloutChange::default() };
        let cause = format!("the stack update has rolled back to v{}: {}", old.version, update.steps[index].detail);
        let request = DeployRequest {
            how: &HowToDeploy { rollout: Some(hurried), ..HowToDeploy::default() },
            by: &update.created_by,
            made_from: None,
            awaits: None,
            undoes: Some((deployed.id.clone(), vec![cause])),
        };
        let id = deployment_id(update, index, "undo");
        Ok((deployments::begin(controller, Change::new(), app, &old, id, request)?.0, ()))
    });
    begun.map(drop)
}

/// The artifacts that take the place of those of a release.
pub(super) struct Prepared {
    release: ReleaseId,
    artifacts: Vec<Artifact>,
}

/// Store the artifacts of a step's release. If no release comes to have them, they are collected.
pub(super) fn prepare(controller: &Controller, update: &StackUpdate, index: usize) -> Result<Prepared, ApiError> {
    let step = &update.steps[index];
    let app = controller.app(&step.id)?.value;
    let release = app.release.clone().ok_or_else(|| ApiError::not_found("release", "current"))?;
    let mut artifacts = outdated::artifacts(controller, &app)?;
    if step.has_new_layers && step.kind == StepKind::Datastore {
        for new in datastores::release::latest(controller, &artifacts)? {
            datastores::release::update(&mut artifacts, new)?;
        }
    } else if step.has_new_layers {
        let generation = update.generation.max(stack_generation(&controller.store)?);
        for artifact in artifacts.iter_mut().filter(|artifact| artifact.kind == ArtifactKind::Slug) {
            *artifact = rebased(controller, &app, artifact, generation)?;
        }
    }
    Ok(Prepared { release, artifacts })
}

/// A slug on the layers of a generation. Their names stay, and with them the version of its language.
fn rebased(controller: &Controller, app: &App, slug: &Artifact, generation: u64) -> Result<Artifact, ApiError> {
    // Another controller may have stored it already.
    let id = uuid_of(&format!("{}/{}/{generation}", app.id, slug.id));
    if let Some(row) = ARTIFACTS.get(&controller.store, &[&id])? {
        return Ok(row.value);
    }
    let names = layer_names(slug);
    if names.is_empty() {
        return Err(ApiError::new(
            Code::Conflict,
            "an earlier version has built it without naming its layers; push it",
        ));
    }
    let mut layers = Vec::new();
    for layer in names {
        // Refused if the base would be of another release of the distribution.
        let replaces = slug.stack_layers().first().map(types::Digest::as_str);
        let request =
            LayerRequest { layer, distribution: Distribution::of(&slug.meta), generation, replaces, app: None };
        layers.push(stack::made(controller, &request)?.digest);
    }
    layers.extend(slug.own_layers().iter().cloned());
    let mut new = Artifact {
        id: id.parse().expect("a UUID is an id"),
        layers,
        apps: [app.id.clone()].into(),
        created_at: Some(now_text()),
        ..slug.clone()
    };
    new.meta.insert(META_REBASED_FROM.to_owned(), slug.build_id().to_owned());
    let stored = controller
        .writer
        .commit(By::Platform, || Ok((Change::new().with(|txn| ARTIFACTS.put_in(txn, &[new.id.as_str()], &new)), ())));
    stored.map(|_| new)
}

impl Prepared {
    /// Add the new release and its deployment to a change.
    pub(super) fn deploy(
        &self,
        controller: &Controller,
        change: Change,
        update: &StackUpdate,
        index: usize,
    ) -> Result<Change, ApiError> {
        let step = &update.steps[index];
        let app = controller.app(&step.id)?.value;
        if app.release.as_ref() != Some(&self.release) || queue::of(controller, &app)?.first().is_some() {
            return Err(ApiError::retryable(Code::Conflict, "another deployment has come first"));
        }
        let old = controller.release(self.release.as_str())?.value;
        let description =
            if step.has_new_layers { "rebase on the latest stack" } else { "restart on the new Slipway binary" };
        let mut new = Release {
            id: os::entropy::uuid().parse().expect("a UUID is an id"),
            artifacts: self.artifacts.iter().map(|artifact| artifact.id.clone()).collect(),
            version: releases::next_version(&controller.store, &app)?,
            description: description.to_owned(),
            copy_of: None,
            created_by: update.created_by.clone(),
            created_at: Some(now_text()),
            ..secrets::open(controller, old.clone())?
        };
        new.meta.insert(META_REBASES.to_owned(), old.id.to_string());
        secrets::seal(controller, &app, &mut new, Some(&old))?;
        let change = releases::add(&controller.store, change, &new)?;
        let request = DeployRequest {
            how: &HowToDeploy::default(),
            by: &update.created_by,
            made_from: None,
            awaits: None,
            undoes: None,
        };
        Ok(deployments::begin(controller, change, app, &new, deployment_id(update, index, "deploy"), request)?.0)
    }
}
