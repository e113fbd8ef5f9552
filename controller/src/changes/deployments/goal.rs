//! Completes a deployment's record from the app's current state: job counts, exclusive process types and notes.

use api::cell::VOLUMES;
use controller_core::deployment::{Counts, Report, exclusive_types};
use controller_core::validate;
use stdx::IntoTree as _;
use types::app::{App, Artifact, Deployment, Release};
use types::job::JobSpec;
use types::{ApiError, ProcessType};

use super::task_notes;
use crate::records::deployments::{self, COMMAND_TYPE};
use crate::records::jobs::{self, template};
use crate::records::state::Controller;
use crate::records::verdicts;

/// Notes are stored with every step.
const TASK_NOTES_MAX: usize = 8;

/// Sets the goal of a deployment that starts now. A queued deployment gets it again when its turn comes.
pub(super) fn set(
    controller: &Controller,
    app: &App,
    release: &Release,
    deployment: &mut Deployment,
) -> Result<(), ApiError> {
    deployments::count(controller, app, release, deployment)?;
    check_scale(app, release, &deployment.progress.scale)?;
    deployment.processes.extend(deployment.progress.scale.clone());
    if is_platforms(app) {
        return Ok(());
    }
    let old = deployment.old_release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
    let old = old.map(|row| row.value);
    // A new release must show that it starts. The app falls asleep again after its idle time.
    if old.as_ref().is_some_and(|old| !old.artifacts.is_empty() && old.original_version() < release.original_version())
        && app.preview.is_none()
    {
        let woken = awake(app, &deployment.processes).into_iter();
        deployment.processes.extend(woken.filter(|(kind, _)| release.processes.contains_key(kind)));
    }
    deployment.progress.compares = old.as_ref().is_some_and(|old| old.original_version() < release.original_version())
        && awake(app, &deployment.old_processes).values().any(|count| *count > 0);
    let sleeps = |kind: &ProcessType| {
        app.wake.contains_key(kind) && deployment.old_processes.get(kind).is_none_or(|count| *count == 0)
    };
    if let Some(old) = &old
        && deployment.progress.compares
        && app.wake.keys().any(sleeps)
    {
        let answers = deployments::answers(&controller.store, &app.id, &old.id)?.into_iter();
        deployment.progress.earlier_answers = answers.filter(|(kind, _)| sleeps(kind)).into_map();
    }
    if deployment.rollout.accept_worse && verdicts::was_rolled_back(controller, app, release)? {
        deployment.rollout.watch_s = Some(0);
    }
    deployment.progress.interrupts =
        if deployment.progress.compares { verdicts::interrupted(&controller.store, app)? } else { None };
    let replaced = old.as_ref().filter(|old| old.id != release.id && !deployment.rollout.share_volumes);
    // Buildpack apps and earlier releases of images rely on deployments without a gap.
    let mut is_guarded = runs_as_container(controller, release)?;
    if let Some(old) = replaced {
        is_guarded |= runs_as_container(controller, old)?;
    }
    let replaced = replaced.filter(|_| is_guarded);
    let before = awake(app, &deployment.old_processes);
    let after = awake(app, &deployment.processes);
    deployment.progress.exclusive =
        replaced.map(|old| exclusive_types((old, &before), (release, &after))).unwrap_or_default();
    let artifacts = controller.artifacts(release)?;
    set_job_rules(controller, app, (old.as_ref(), release), &artifacts, deployment)?;
    let image = artifacts.iter().find_map(|artifact| artifact.image.as_ref());
    let awake = Deployment { processes: after, ..deployment.clone() };
    // A release whose artifacts are lost can still be replaced.
    let outgoing = old.as_ref().and_then(|old| controller.artifacts(old).ok()).unwrap_or_default();
    let report = Report {
        app: &app.name,
        deployment: &awake,
        old: old.as_ref(),
        new: release,
        image,
        detected_ports: &app.detected_ports,
    };
    deployment.progress.notes = report.notes((&outgoing, &artifacts));
    if let Some(old) = &old {
        deployment
            .progress
            .notes
            .extend(task_notes::warnings(controller, app, old, release)?.into_iter().take(TASK_NOTES_MAX));
    }
    Ok(())
}

/// Sets the process types that must warm up, that may be late, and that wait for the files of an old job.
fn set_job_rules(
    controller: &Controller,
    app: &App,
    (old, release): (Option<&Release>, &Release),
    artifacts: &[Artifact],
    deployment: &mut Deployment,
) -> Result<(), ApiError> {
    let is_rollback = old.is_some_and(|old| old.original_version() > release.original_version());
    let specs = template::formation(app, release, artifacts, &deployment.processes).processes;
    let specs = specs.iter().filter(|(_, want)| want.count > 0).map(|(kind, want)| (kind, &want.template.spec));
    let has_volumes = specs.clone().any(|(_, spec)| !spec.volumes.is_empty());
    let running = if has_volumes { jobs::of_app(controller, app, false)? } else { Vec::new() };
    // A Compose service has a settle time, and may be meant to exit.
    let is_unchecked = |spec: &JobSpec| spec.health_check().is_none() && spec.container.is_none();
    let unchecked = specs.clone().filter(|(_, spec)| is_unchecked(spec) && !is_rollback);
    deployment.progress.warms_up = unchecked.map(|(kind, _)| kind.clone()).into_set();
    for (kind, spec) in specs.clone() {
        for mount in &spec.volumes {
            let home = VOLUMES.get(&controller.store, &[mount.volume.as_str()])?;
            // The files are copied once their job has stopped.
            let source = home.and_then(|row| row.value.copy_of);
            let of_source = running.iter().filter(|job| source.as_ref().is_some_and(|source| source.job == job.id));
            deployment.progress.exclusive.extend(of_source.flat_map(|job| [job.process_type.clone(), kind.clone()]));
        }
    }
    let has_fallback =
        running.iter().any(|job| job.state == "up" && deployment.old_processes.contains_key(&job.process_type));
    let with_data = specs.filter(|(_, spec)| !spec.volumes.is_empty() && !has_fallback);
    deployment.progress.may_be_late = with_data.map(|(kind, _)| kind.clone()).into_set();
    Ok(())
}

/// Whether a release runs an image as Docker does.
fn runs_as_container(controller: &Controller, release: &Release) -> Result<bool, ApiError> {
    let has_init_setting = release.processes.values().any(|spec| spec.init.is_some());
    Ok(has_init_setting && controller.artifacts(release)?.iter().any(|artifact| artifact.image.is_some()))
}

/// System apps and datastores have strategies and counts of their own.
fn is_platforms(app: &App) -> bool {
    app.is_system() || app.datastore().is_some()
}

/// The counts with every sleeping process type awake, since a request may wake one during the deployment.
fn awake(app: &App, counts: &Counts) -> Counts {
    let asleep = app.wake.iter().filter(|(kind, _)| counts.get(*kind).is_none_or(|count| *count == 0));
    counts.clone().into_iter().chain(asleep.map(|(kind, wake)| (kind.clone(), wake.count))).into_map()
}

fn check_scale(app: &App, release: &Release, scale: &Counts) -> Result<(), ApiError> {
    let command = release.processes.iter().find(|(kind, _)| kind.as_str() == COMMAND_TYPE);
    let is_command_scaled =
        command.is_some_and(|(kind, spec)| scale.get(kind).max(spec.initial_count.as_ref()) > Some(&0));
    if is_command_scaled {
        let why = "runs once with each new release, and cannot be scaled";
        return Err(ApiError::invalid(COMMAND_TYPE, why).hint("use `slipway run` for a one-off command"));
    }
    if !scale.is_empty() && (is_platforms(app) || app.release.as_ref() == Some(&release.id)) {
        let why = "needs a new release of an app that is neither a system app nor a datastore";
        return Err(ApiError::invalid("scale", why).hint("use `slipway scale TYPE=COUNT`"));
    }
    Ok(validate::counts(release, scale)?)
}
