//! Reads the state from which the next step of a move follows.

use std::time::Duration;

use api::controller::{Job as JobRecord, OperationRecord};
use api::move_in::{MoveInRecord, Outcome, Report};
use api::objects::{DEPLOYMENTS, RESOURCE_OPERATIONS, RESOURCES};
use controller_core::move_in::{Job, Observed, Step, Switch, next};
use types::ApiError;
use types::app::{App, Deployment, DeploymentStatus};
use types::datastore::{Kind, View};
use types::host::HostState;
use types::move_in::{Method, MoveIn, Stage};
use types::provider::{Provider, Resource};
use types::resource_operation::OperationPhase;

use super::super::observe::readiness;
use super::{Mover, job};
use crate::changes::deployments::queue;
use crate::changes::stack::readiness::has_other_host;
use crate::records::change::Change;
use crate::records::jobs;
use crate::records::resources::{self, operation};
use crate::records::state::Controller;

/// The most notes that a move keeps, and the most characters in each text of its job.
const NOTES_MAX: usize = 100;
const TEXT_CHARS_MAX: usize = 600;

/// A move and its surroundings.
pub(super) struct Snapshot {
    pub(super) row_id: String,
    /// The record as it is stored.
    pub(super) record: OperationRecord,
    /// Its two parts about the move, the first with the job's latest report.
    pub(super) progress: MoveIn,
    pub(super) moving: MoveInRecord,
    pub(super) app: App,
    pub(super) provider: Provider,
    pub(super) kind: Kind,
    /// The resource, sealed.
    pub(super) resource: Option<Resource>,
    pub(super) datastore: Option<View>,
    pub(super) deployment: Option<Deployment>,
    /// The app's jobs that have not ended.
    pub(super) jobs: Vec<JobRecord>,
    /// The reason for which the job's task has failed.
    pub(super) failure: Option<String>,
    pub(super) observed: Observed,
    pub(super) step: Step,
}

fn switch_of(deployment: Option<&Deployment>) -> Switch {
    match deployment {
        None => Switch::None,
        Some(deployment) if deployment.took_effect() => Switch::TookEffect,
        Some(deployment) if deployment.status.is_final() => Switch::RolledBack,
        Some(Deployment { status: DeploymentStatus::Running, progress, .. }) if progress.paused_by.is_some() => {
            Switch::Held
        }
        Some(_) => Switch::Running,
    }
}

impl Snapshot {
    /// Read a move, and decide its next step. Returns `None` if it has ended.
    pub(super) fn read(controller: &Controller, row_id: &str, memory: &Mover) -> Result<Option<Snapshot>, ApiError> {
        let store = &controller.store;
        let Some(record) = RESOURCE_OPERATIONS.get(store, &[row_id])?.map(|row| row.value) else { return Ok(None) };
        let (Some(progress), Some(moving)) = (record.operation.moving().cloned(), record.moving.clone()) else {
            return Ok(None);
        };
        let provider = resources::find_provider(controller, record.operation.provider.as_str())?;
        let app = controller.app(record.operation.app.as_str())?.value;
        let id = record.operation.resource.as_str();
        let resource = RESOURCES.get(store, &[id])?.map(|row| row.value);
        let datastore = api::datastore::view(store, id)?;
        let deployment = moving.deployment.as_ref().map(|id| DEPLOYMENTS.get(store, &[id.as_str()])).transpose()?;
        let deployment = deployment.flatten().map(|row| row.value);
        let mut jobs = jobs::of_app(controller, &app, false)?;
        jobs.retain(|job| job.state != "down");
        let is_attached =
            resource.as_ref().is_some_and(|resource| !resource.unwanted && resource.apps.contains(&app.id));
        let mut is_busy =
            queue::of(controller, &app)?.next().is_some_and(|next| Some(&next.id) != moving.deployment.as_ref());
        for request in controller.view.requests(store, &app.id)? {
            is_busy |= request?.value.spec.release.is_some();
        }
        // A run has no job while it waits to retry a shard.
        is_busy |=
            api::cell::TASK_PROGRESS.list(store, &[app.id.as_str()])?.0.iter().any(|row| !row.value.live.is_empty());
        let now = os::clock::now();
        let observed = Observed {
            stage: progress.stage,
            in_stage: Duration::from_millis(os::clock::wall().unix_millis().saturating_sub(moving.stage_ms)),
            method: progress.method,
            finish: progress.finish,
            skips_cleaning: moving.skips_cleaning,
            rehearsal: Duration::from_millis(progress.rehearsal_ms.unwrap_or(0)),
            datastore: (is_attached && datastore.is_some()).then(|| readiness(datastore.as_ref(), memory.progress_at)),
            job: Job::Absent,
            jobs: moving.jobs,
            delayed: now.since(memory.undelayed_at),
            is_busy,
            has_writers: jobs.iter().any(|job| job.release.is_some()),
            switch: switch_of(deployment.as_ref()),
        };
        let mut snapshot = Snapshot {
            row_id: row_id.to_owned(),
            kind: provider.built_in().unwrap_or(Kind::Postgres),
            record,
            progress,
            moving,
            app,
            provider,
            resource,
            datastore,
            deployment,
            jobs,
            failure: None,
            observed,
            step: Step::Wait,
        };
        snapshot.observe_job(controller, memory)?;
        snapshot.progress.error = memory.error.clone().or(snapshot.progress.error);
        snapshot.measure_pause();
        snapshot.step = next(&snapshot.observed);
        Ok(Some(snapshot))
    }

    /// The last job that was requested, unless it has ended.
    pub(super) fn last_job(&self) -> Option<&JobRecord> {
        let uuid = job::uuid(&self.record.operation.id, self.moving.jobs);
        self.jobs.iter().find(|job| job.uuid == uuid)
    }

    /// The same, if it runs and may take orders.
    pub(super) fn running_job(&self) -> Option<&JobRecord> {
        self.last_job().filter(|job| job.state == "up" && !self.moving.dismisses_job)
    }

    fn observe_job(&mut self, controller: &Controller, memory: &Mover) -> Result<(), ApiError> {
        let running = self.running_job().map(|job| job.id.clone());
        let uuid = job::uuid(&self.record.operation.id, self.moving.jobs);
        self.observed.job = match running.as_ref().map(|job| memory.outcome(job, self.moving.serial)) {
            _ if self.moving.jobs == 0 || self.moving.dismisses_job => Job::Absent,
            Some(_) if self.must_leave_host(controller)? => Job::Lost,
            Some(Some(Outcome::Working)) => Job::Working,
            Some(Some(Outcome::Done)) => Job::Done,
            Some(Some(Outcome::Failed(why))) => {
                self.failure = Some(os::text::printable(why, TEXT_CHARS_MAX));
                Job::Failed
            }
            Some(None) => Job::Silent(os::clock::now().since(memory.heard_at)),
            // The view of jobs may not have a new request yet.
            None => match api::cell::ONEOFFS.get(&controller.store, &[&uuid])? {
                Some(request) if request.value.stop.is_none() => Job::Starting,
                _ => Job::Lost,
            },
        };
        if let Some((_, report)) = memory.report.as_ref().filter(|(reporter, _)| Some(reporter) == running.as_ref()) {
            self.take(report);
        }
        if self.observed.job == Job::Starting {
            let reason = self.last_job().and_then(|job| job.reason.clone());
            self.progress.activity = reason.unwrap_or_else(|| "starting its job".to_owned());
        }
        self.progress.job = running;
        Ok(())
    }

    /// Whether the job follows its source on a host that is being drained. The drain would wait for the end of the move.
    fn must_leave_host(&self, controller: &Controller) -> Result<bool, ApiError> {
        let follows = self.progress.method == Some(Method::Follow)
            && matches!(self.progress.stage, Stage::Copying | Stage::Ready);
        let Some(host) = self.running_job().and_then(|job| job.id.host()).filter(|_| follows) else { return Ok(false) };
        let record = api::cell::HOSTS.get(&controller.store, &[host.as_str()])?;
        Ok(record.is_some_and(|row| row.value.state == HostState::Draining) && has_other_host(controller, &host)?)
    }

    fn take(&mut self, report: &Report) {
        let text = |text: &String| os::text::printable(text, TEXT_CHARS_MAX);
        report.notes.iter().take(NOTES_MAX).for_each(|note| self.note(text(note)));
        if report.serial != self.moving.serial {
            return;
        }
        let progress = &mut self.progress;
        progress.activity = text(&report.activity);
        progress.error = report.error.as_ref().map(text);
        progress.retained_bytes = report.retained_bytes;
        progress.rehearsal_ms = report.rehearsal_ms.or(progress.rehearsal_ms).map(|ms| ms.min(u32::MAX.into()));
        if report.error.is_none() {
            progress.working_ms = os::clock::wall().unix_millis();
        }
        if progress.stage == Stage::Checking {
            self.moving.facts.clone_from(&report.facts);
        }
        if self.observed.job == Job::Done && self.observed.is_busy && progress.stage == Stage::Preparing {
            "waiting for the app's deployment or one-off jobs to end".clone_into(&mut progress.activity);
        }
    }

    /// The pause ends when all jobs of the new release are up. The deployment goes on for its warm-up.
    fn measure_pause(&mut self) {
        let Some(deployment) = self.deployment.as_ref().filter(|one| one.progress.moves_in.is_some()) else { return };
        let up =
            self.jobs.iter().filter(|job| job.state == "up" && job.release.as_ref() == Some(&deployment.new_release));
        let is_up = up.count() >= deployment.processes.values().sum::<u32>() as usize;
        if is_up && self.progress.stage == Stage::Deploying {
            self.progress
                .pause_ms
                .get_or_insert(os::clock::wall().unix_millis().saturating_sub(self.moving.stopped_ms));
        }
    }

    /// Add a finding for the user, unless the move has it.
    pub(super) fn note(&mut self, text: String) {
        let notes = &mut self.progress.notes;
        if !notes.contains(&text) {
            notes.drain(..notes.len().saturating_sub(2 * NOTES_MAX - 1));
            notes.push(text);
        }
    }

    /// The record with its two parts as they are here.
    pub(super) fn into_record(mut self) -> OperationRecord {
        self.record.operation.move_in = Some(self.progress);
        self.record.moving = Some(self.moving);
        self.record
    }

    /// Add the record to a change, without an event.
    pub(super) fn save(self, change: Change) -> Change {
        operation::put(change, &self.into_record())
    }

    /// Add the record to a change, in a new stage.
    pub(super) fn enter(mut self, change: Change, stage: Stage) -> Change {
        if job::task(stage) != job::task(self.progress.stage) {
            self.moving.serial += 1;
            self.progress.error = None;
        }
        (self.progress.stage, self.progress.activity) = (stage, String::new());
        self.moving.stage_ms = os::clock::wall().unix_millis();
        operation::enter(change, self.into_record(), OperationPhase::Moving)
    }
}
