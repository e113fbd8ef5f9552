//! Creates, reads, pauses and aborts deployment records. The deployer executes them.

mod goal;
pub(crate) mod held;
pub(crate) mod new;
pub(crate) mod queue;
pub(crate) mod task_notes;
pub(crate) mod wake;

use api::controller::HowToDeploy;
use api::objects::{ACTIVE_DEPLOYMENTS, APPS};
use controller_core::deployment::{Counts, Deployer, Effect, Observed, Plan, Side, plan as core_plan};
use controller_core::validate;
use types::app::{App, Deployment, DeploymentStatus, Release};
use types::rollout::{CommandState, Progress, ReleaseCommand, Rollout, WhenBusy};
use types::{ApiError, DeploymentId, Fault, ReleaseId};

use crate::records::change::{Change, json, now_text};
use crate::records::deployments::{self, COMMAND_TYPE};
use crate::records::ids::uuid_of;
use crate::records::jobs::{tasks, template};
use crate::records::lookup::deployment_under_way;
use crate::records::routes::ports;
use crate::records::state::Controller;
use crate::records::{flynn, formations, secrets};

/// The metadata key of the batch size of `in-batches`, for those who set none otherwise. Flynn's is understood too.
const META_BATCH: [&str; 2] = ["slipway-deploy-batch-size", "flynn-deploy-batch-size"];

/// The options of a deployment request.
pub(crate) struct DeployRequest<'a> {
    pub(crate) how: &'a HowToDeploy,
    pub(crate) by: &'a str,
    /// The release on its way that this one was made from.
    pub(crate) made_from: Option<ReleaseId>,
    /// The deployment of a project for which it pauses after its release command.
    pub(crate) awaits: Option<&'a str>,
    /// The deployment that it undoes automatically, with the notes that say why.
    pub(crate) undoes: Option<(DeploymentId, Vec<String>)>,
}

/// Add the deployment of a release to a change: now, or when others have ended.
pub(crate) fn begin(
    controller: &Controller,
    change: Change,
    app: App,
    release: &Release,
    id: DeploymentId,
    asked: DeployRequest<'_>,
) -> Result<(Change, Deployment), ApiError> {
    let queue = queue::of(controller, &app)?;
    let mut deployment = plan(controller, &app, release, id, &asked)?;
    if queue.first().is_none() && asked.undoes.is_none() {
        super::formations::check_bytes(controller, &app, release, &deployment.processes, app.release.as_ref())?;
    }
    match (queue.first(), asked.how.when_busy) {
        (None, _) => start(controller, change, app, release, deployment),
        (Some(first), WhenBusy::Refuse) => Err(deployment_under_way(&app, first)),
        (Some(_), WhenBusy::Queue) => {
            if asked.made_from.is_none() {
                // Its release may have the old database's URL.
                queue.active().map_or(Ok(()), held::refuse_change)?;
            }
            deployment.progress.made_from = asked.made_from;
            queue::add(change, &queue, deployment)
        }
        (Some(_), WhenBusy::Replace) => {
            queue.active().map_or(Ok(()), held::refuse_change)?;
            Ok(queue::replace(change, &app, &queue, deployment))
        }
    }
}

/// Add the beginning of a deployment to a change, when nothing else of the app is under way.
pub(crate) fn start(
    controller: &Controller,
    mut change: Change,
    mut app: App,
    release: &Release,
    mut deployment: Deployment,
) -> Result<(Change, Deployment), ApiError> {
    let app_key = app.id.to_string();
    deployment.progress.command = command(controller, &app, release, &deployment.id)?;
    if deployment.progress.command.is_none() && nothing_to_do(&app, &deployment) {
        deployment.status = DeploymentStatus::Complete;
        deployment.finished_at = Some(now_text());
        if app.release.as_ref() != Some(&release.id) {
            app.release = Some(release.id.clone());
            app.updated_at = Some(now_text());
            let shown = json(&flynn::app_release(release, deployment.old_release.as_ref()));
            tasks::follow(controller, &app, release)?;
            let old = deployment.old_release.as_ref().map(types::ReleaseId::as_str);
            change = formations::carry_over(controller, change, &app, old, release)?;
            change = change.with(|txn| APPS.put_in(txn, &[&app_key], &app)).tell(
                Some(&app.id),
                "app_release",
                release.id.as_str(),
                shown,
            );
        }
    } else {
        if release.artifacts.is_empty() {
            return Err(nothing_to_run(release));
        }
        change = change.with(|txn| ACTIVE_DEPLOYMENTS.put_in(txn, &[&app_key], &deployment.id));
        change = first_step(controller, change, &app, release, &mut deployment)?;
    }
    // Jobs are counted by the deployment from here on.
    let change = formations::cancel(controller, change, &app_key)?;
    Ok((deployments::tell(change, &deployment), deployment))
}

/// If a deployment begins with new jobs beside the old ones, they are asked for in the same transaction: nothing has to be seen
/// first, and each way through the store that a rollback need not go is time without an answer.
fn first_step(
    controller: &Controller,
    change: Change,
    app: &App,
    release: &Release,
    deployment: &mut Deployment,
) -> Result<Change, ApiError> {
    if deployment.progress.command.is_some() {
        return Ok(change);
    }
    let order = deployments::order(app, deployment, release, &controller.artifacts(release)?);
    let old = Side { wanted: deployment.old_processes.clone(), ..Side::default() };
    let before = Observed { old, ..Observed::default() };
    let Plan::Set { old, new } = core_plan(&order, &before) else { return Ok(change) };
    if old != deployment.old_processes {
        return Ok(change);
    }
    let artifacts = controller.artifacts(release)?;
    let mut spec = template::formation(app, release, &artifacts, &new);
    formations::compare_with_old(&mut spec, deployment);
    let change = formations::put_spec(&controller.store, change, app, release, &new, &spec)?;
    let machine = Deployer::new(order);
    if let Some(phase) = machine.phase(&before, &Effect::SetFormations { old, new }) {
        deployment.progress.begin(&phase, os::clock::wall().unix_millis());
    }
    deployment.status = DeploymentStatus::Running;
    Ok(change)
}

/// The deployment of a release, if there may be one now. Nothing is written.
pub(crate) fn planned(
    controller: &Controller,
    app: &App,
    release: &Release,
    id: DeploymentId,
    asked: &DeployRequest<'_>,
) -> Result<Deployment, ApiError> {
    let queue = queue::of(controller, app)?;
    if let Some(first) = queue.first().filter(|_| asked.how.when_busy == WhenBusy::Refuse) {
        return Err(deployment_under_way(app, first));
    }
    let deployment = plan(controller, app, release, id, asked)?;
    if release.artifacts.is_empty() && !nothing_to_do(app, &deployment) {
        return Err(nothing_to_run(release));
    }
    Ok(deployment)
}

pub(crate) fn nothing_to_run(release: &Release) -> ApiError {
    Fault::NothingToRun.error(format!("release v{} has nothing to run", release.version))
}

fn nothing_to_do(app: &App, deployment: &Deployment) -> bool {
    let none = |counts: &Counts| counts.values().all(|count| *count == 0);
    app.release.as_ref() == Some(&deployment.new_release)
        || (none(&deployment.processes) && none(&deployment.old_processes))
}

/// The command that a release is to run before it serves. One that has served before has run it: going back to it must not wait
/// for a migration of yesterday, or fail with it. A rebase has the code and the settings of a release that has.
fn command(
    controller: &Controller,
    app: &App,
    release: &Release,
    id: &DeploymentId,
) -> Result<Option<ReleaseCommand>, ApiError> {
    let has_one = release.processes.keys().any(|one| one.as_str() == COMMAND_TYPE);
    if !has_one || release.artifacts.is_empty() || app.release.as_ref() == Some(&release.id) {
        return Ok(None);
    }
    if release.copy_of.is_some() && release.meta.contains_key(types::compose::META_SERVICE) {
        return Ok(None);
    }
    if release
        .meta
        .get(types::stack::META_REBASES)
        .is_some_and(|id| app.release.as_ref().is_some_and(|own| own.as_str() == id))
    {
        return Ok(None);
    }
    let brought = |one: &Deployment| one.new_release == release.id && one.took_effect();
    let has_run = deployments::of_app(controller, app)?.iter().any(brought);
    let command = ReleaseCommand { job: uuid_of(&format!("{id}/{COMMAND_TYPE}")), state: CommandState::Wanted };
    Ok((!has_run).then_some(command))
}

fn plan(
    controller: &Controller,
    app: &App,
    release: &Release,
    id: DeploymentId,
    asked: &DeployRequest<'_>,
) -> Result<Deployment, ApiError> {
    secrets::check(controller, release)?;
    ports::check_release(controller, release)?;
    let how = asked.how;
    let strategy = how.strategy.unwrap_or(app.strategy);
    let mut usual = app.rollout.clone();
    if !usual.canary.is_empty() && goes_back(controller, app, release)? {
        // A rollback must not leave most requests with the release that it is to end.
        usual.canary.clear();
    }
    let rollout = how.rollout.as_ref().map_or_else(|| usual.clone(), |change| change.over(&usual));
    validate::rollout(&rollout, strategy)?;
    if asked.undoes.is_none() {
        super::formations::schedulers::check_strategy(&controller.store, app, strategy)?;
    }
    let deploy_timeout = how.deploy_timeout.unwrap_or(app.deploy_timeout);
    validate::deploy_timeout(deploy_timeout)?;
    let mut deployment = Deployment {
        id,
        app: app.id.clone(),
        old_release: None,
        new_release: release.id.clone(),
        strategy,
        status: DeploymentStatus::Pending,
        processes: Counts::new(),
        tags: flynn::tags(app, release),
        old_processes: Counts::new(),
        deploy_batch_size: batch_size(app, &rollout),
        deploy_timeout,
        rollout,
        progress: Progress { scale: how.scale.clone(), awaits: asked.awaits.map(str::to_owned), ..Progress::default() },
        error: None,
        created_by: asked.by.to_owned(),
        created_at: Some(now_text()),
        finished_at: None,
    };
    goal::set(controller, app, release, &mut deployment)?;
    if let Some((undone, notes)) = asked.undoes.clone() {
        deployment.progress.undoes = Some(undone);
        deployment.progress.notes.splice(0..0, notes);
    }
    Ok(deployment)
}

/// Whether a release is older than the one that it will replace, which may still be on its way.
fn goes_back(controller: &Controller, app: &App, release: &Release) -> Result<bool, ApiError> {
    let coming = deployments::of_app(controller, app)?.into_iter().find(|one| !one.status.is_final());
    for id in app.release.iter().cloned().chain(coming.map(|one| one.new_release)) {
        if release.original_version() < controller.release(id.as_str())?.value.original_version() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn batch_size(app: &App, rollout: &Rollout) -> u32 {
    let meta = || META_BATCH.iter().find_map(|key| app.meta.get(*key)?.parse().ok());
    Some(rollout.batch_size).filter(|size| *size > 0).or_else(meta).unwrap_or(1)
}

/// Have a deployment go back, or end if it has not begun.
pub(crate) fn turn_back(deployment: &mut Deployment, why: &str) {
    if deployment.status == DeploymentStatus::RollingBack {
        return;
    }
    deployment.error = Some(why.to_owned());
    deployment.progress.paused_by = None;
    if deployment.progress.queued {
        deployment.progress.queued = false;
        deployment.status = DeploymentStatus::Failed;
        deployment.finished_at = Some(now_text());
        return;
    }
    deployment.status = DeploymentStatus::RollingBack;
    deployment.progress.step_ms = 0;
    deployment.progress.begin("go back", os::clock::wall().unix_millis());
}

/// The change that rewrites the active deployment of an app. Its row is written too, so that the deployer reloads it.
pub(crate) fn rewrite(deployment: &Deployment) -> Change {
    let change = Change::new().with(|txn| ACTIVE_DEPLOYMENTS.put_in(txn, &[deployment.app.as_str()], &deployment.id));
    deployments::tell(change, deployment)
}
