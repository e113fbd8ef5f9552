//! The transactions of a move that concern the app. Each writes its effect together with the operation's record.

use api::cell::TASKS;
use api::move_in::DatabaseUrl;
use controller_core::move_in::{Cause, Job, Switch, needs_job};
use store_client::{Repeat, Txn};
use types::app::{Deployment, DeploymentStatus, Release};
use types::cell::Task;
use types::datastore::Datastore;
use types::move_in::{Method, Stage, slot_name};
use types::resource_operation::{OperationDeployment, OperationPhase};
use types::rollout::WARMUP_SECS;
use types::{ApiError, Code, Fault};

use super::super::steps::{broken, delete_new};
use super::observe::Snapshot;
use super::{creation, job};
use crate::changes::datastores::fork;
use crate::changes::deployments::{self, held};
use crate::changes::releases;
use crate::changes::resources::move_in::{all_variables, check_variables, switch};
use crate::records::change::Change;
use crate::records::jobs::tasks;
use crate::records::resources::operation;
use crate::records::state::Controller;
use crate::records::{self, secrets};

/// Suspend the schedules of the app's tasks during the switch, and resume them after it. A run that was due then starts late.
///
/// Each has a transaction of its own, because together they may be too large for one.
pub(super) fn pause_tasks(controller: &Controller, seen: &Snapshot) -> Result<(), ApiError> {
    let paused = matches!(seen.progress.stage, Stage::Stopping | Stage::Finishing | Stage::Deploying);
    for name in &seen.moving.paused_tasks {
        let id = [seen.app.id.as_str(), name.as_str()];
        let Some(row) = TASKS.get(&controller.store, &id)?.filter(|row| row.value.paused != paused) else { continue };
        let txn =
            TASKS.put_in(Txn::new().if_unchanged(&TASKS.key(&id), row.revision), &id, &Task { paused, ..row.value });
        if !controller.store.txn(txn, Repeat::Harmless)?.succeeded {
            return Err(ApiError::retryable(Code::Conflict, format!("task {name} has changed")));
        }
    }
    Ok(())
}

pub(super) fn enter(controller: &Controller, mut now: Snapshot, stage: Stage) -> Result<Change, ApiError> {
    if now.progress.stage == Stage::Resuming {
        (now.moving.deployment, now.moving.paused_tasks) = (None, Vec::new());
    }
    if stage == Stage::Ready {
        now.moving.dismisses_job |= !needs_job(stage, now.progress.method);
        now.progress.has_waited |= !now.progress.finish;
        now.progress.restart_ms = restart_ms(&records::deployments::of_app(controller, &now.app)?);
    }
    Ok(now.enter(Change::new(), stage))
}

/// The time in which the newest deployment without a canary has replaced the jobs, without its release command and its waits.
fn restart_ms(deployments: &[Deployment]) -> u64 {
    let is_plain = |one: &&Deployment| {
        let has_phases = !one.progress.phases.is_empty() && one.progress.moves_in.is_none();
        one.status == DeploymentStatus::Complete && one.rollout.canary.is_empty() && has_phases
    };
    let Some(Deployment { progress, rollout, .. }) = deployments.iter().find(is_plain) else { return 0 };
    let phases = progress.phases.iter().skip(usize::from(progress.command.is_some()));
    let warmup_s = if progress.warms_up.is_empty() { 0 } else { rollout.warmup_s.unwrap_or(WARMUP_SECS) };
    phases
        .filter_map(|phase| phase.took_ms)
        .sum::<u64>()
        .saturating_sub(u64::from(warmup_s.max(rollout.settle_s)) * 1_000)
}

/// The release that uses the new database, with the change that creates it.
fn next_release(controller: &Controller, now: &Snapshot) -> Result<(Change, Release), ApiError> {
    let resource = now.resource.clone().ok_or_else(|| explain(controller, now, Cause::ResourceGone))?;
    let resource = secrets::open_resource(controller, resource)?;
    let current = now.app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?.map(|row| row.value);
    let description = format!("move to {}-{:.8}", now.kind.as_str(), resource.id.as_str());
    let by = &now.record.operation.created_by;
    releases::edited(controller, &now.app, current.as_ref(), |release| switch(release, &resource), description, by)
}

fn record_deployment(now: &mut Snapshot, deployment: &Deployment) {
    now.moving.deployment = Some(deployment.id.clone());
    now.record.operation.deployments = vec![OperationDeployment { app: now.app.id.clone(), id: deployment.id.clone() }];
}

/// `files` are the warnings about data outside the app's volumes.
pub(super) fn stop(controller: &Controller, mut now: Snapshot, files: &[String]) -> Result<Change, ApiError> {
    let source = job::source(controller, &now)?.and_then(|url| DatabaseUrl::parse(&url).ok());
    check_variables(&all_variables(controller, &now.app)?, &now.moving.variable, source.as_ref())?;
    if let Some(resource) = now.resource.clone() {
        creation::note_left_behind(controller, &mut now, &secrets::open_resource(controller, resource)?, files)?;
    }
    let (id, by) = (now.record.operation.id.clone(), now.record.operation.created_by.clone());
    let (change, release) = next_release(controller, &now)?;
    let change = match held::begin(controller, change, &now.app, &release, (&id, &by))? {
        Some((change, deployment)) => {
            record_deployment(&mut now, &deployment);
            change
        }
        None => Change::new(),
    };
    let running = tasks::rows(&controller.store, &now.app)?.into_iter().filter(|row| !row.value.paused);
    now.moving.paused_tasks = running.map(|row| row.value.name).collect();
    (now.moving.stopped_ms, now.progress.pause_ms) = (os::clock::wall().unix_millis(), None);
    Ok(now.enter(change, Stage::Stopping))
}

pub(super) fn release(controller: &Controller, mut now: Snapshot) -> Result<Change, ApiError> {
    let mut change = if let Some(mut deployment) = now.deployment.clone() {
        (deployment.progress.paused_by, deployment.progress.waiting) = (None, None);
        deployments::rewrite(&deployment)
    } else {
        let by = &now.record.operation.created_by;
        let (change, deployment) = releases::deploy(controller, &now.app, next_release(controller, &now)?, by)?;
        record_deployment(&mut now, &deployment);
        change
    };
    if let Some(view) = &now.datastore {
        let wanted = Datastore { moved_in_ms: Some(os::clock::wall().unix_millis()), ..view.wanted.clone() };
        change = records::resources::datastores::want(change, &wanted);
    }
    Ok(now.enter(change, Stage::Deploying))
}

/// The change that starts the old jobs again, if they are held. The job's work is called off.
fn turn_back(now: &mut Snapshot) -> Change {
    now.moving.dismisses_job = true;
    now.progress.pause_ms = None;
    let (Some(mut deployment), Switch::Held) = (now.deployment.clone(), now.observed.switch) else {
        return Change::new();
    };
    deployments::turn_back(
        &mut deployment,
        &Fault::DeployAborted.stamp("aborted, because the database was not moved in"),
    );
    deployments::rewrite(&deployment)
}

pub(super) fn retreat(mut now: Snapshot, error: ApiError) -> Change {
    let change = turn_back(&mut now);
    let hint = format!(
        "the app stays on its old database, and the move continues; `slipway resource add {} --finish` tries again",
        now.provider.name
    );
    (now.progress.finish, now.progress.setback) = (false, Some(ApiError { retryable: false, ..error.also(&hint) }));
    now.enter(change, Stage::Resuming)
}

pub(super) fn give_up(mut now: Snapshot, error: ApiError) -> Change {
    let change = turn_back(&mut now);
    now.record.operation.error = Some(ApiError { retryable: false, ..error });
    now.enter(change, Stage::Cleaning)
}

/// Back up a datastore that the app has switched to, unless its log is archived. Its other backups are from before the final copy.
///
/// Returns the note for the user.
pub(super) fn back_up(controller: &Controller, seen: &Snapshot) -> Option<String> {
    let view = seen.datastore.as_ref()?;
    let engine = view.wanted.kind.engine();
    if seen.observed.switch != Switch::TookEffect || engine.has_log || view.wanted.temporary {
        return None;
    }
    Some(match fork::back_up(controller, view) {
        Ok(()) => "backed up the new database".to_owned(),
        Err(error) => format!(
            "warning: no backup has the moved data yet, so run `slipway {} backups create`: {}",
            engine.command, error.message
        ),
    })
}

pub(super) fn end(controller: &Controller, mut now: Snapshot) -> Result<Change, ApiError> {
    if now.progress.method == Some(Method::Follow) && now.observed.job != Job::Done {
        now.progress.has_left_slot = true;
        now.note(format!(
            "warning: the replication slot may still be on the source, whose disk it would fill; remove it there: select pg_drop_replication_slot('{}')",
            slot_name(&now.record.operation.id)
        ));
    }
    (now.progress.job, now.progress.retained_bytes, now.progress.activity) = (None, None, String::new());
    let (switch, resource) = (now.observed.switch, now.resource.clone());
    let is_up = now.deployment.as_ref().is_none_or(|deployment| deployment.error.is_none());
    let failure = explain(controller, &now, Cause::NotDeployed);
    let mut record = now.into_record();
    if switch != Switch::TookEffect {
        let error = record.operation.error.take().unwrap_or(failure).also("the app stays on its old database");
        return delete_new(controller, record, resource.filter(|resource| !resource.unwanted), error);
    }
    if is_up {
        return Ok(operation::enter(Change::new(), record, OperationPhase::Complete));
    }
    record.operation.error = Some(failure.also("the data has moved; `slipway ps` shows the app's jobs"));
    Ok(operation::enter(Change::new(), record, OperationPhase::Failed))
}

pub(super) fn explain(controller: &Controller, seen: &Snapshot, cause: Cause) -> ApiError {
    let failed = |text: &str| Fault::MoveInFailed.error(text.to_owned());
    let job_log = format!("`slipway log --app {}` has its output", seen.app.name);
    match cause {
        Cause::Reported => failed(seen.failure.as_deref().unwrap_or_default()),
        Cause::Unwell => failed(seen.progress.error.as_deref().unwrap_or("the move's job did not start")),
        Cause::JobLost => failed("the move's job has ended, or has lost a connection").hint(job_log),
        Cause::ResourceGone => failed("the new datastore was deleted or detached in the meantime"),
        Cause::NoDatastore => broken("the new datastore did not start", seen.datastore.as_ref()),
        Cause::Busy => {
            failed("the app's deployment or one-off jobs have not ended").hint("`slipway ps` lists the jobs")
        }
        Cause::Writers => failed("a job or a deployment of the app could have written during the final copy"),
        Cause::Slow => failed(&format!("the final copy took too long; it was {}", seen.progress.activity)),
        Cause::NotDeployed => {
            let Some(deployment) = &seen.deployment else { return failed("its deployment is gone") };
            let version = controller.release(deployment.new_release.as_str()).map_or(0, |row| row.value.version);
            let fault = deployment.error.as_deref().and_then(Fault::stamped).unwrap_or(Fault::DeployFailed);
            fault.error(deployment.failure(version))
        }
    }
}
