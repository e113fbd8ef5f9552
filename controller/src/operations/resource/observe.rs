//! Reads the state from which the next step of a resource operation follows.

use api::controller::{Job, OperationRecord};
use api::objects::{DEPLOYMENTS, RESOURCE_OPERATIONS, RESOURCES};
use controller_core::resource_operation::variables::Edit;
use controller_core::resource_operation::{Observed, Presence, Readiness, Step, Target, next};
use stdx::Instant;
use types::app::{App, Deployment, DeploymentStatus, Map, Release};
use types::datastore::{Status, View};
use types::provider::Resource;
use types::resource_operation::{OperationPhase, ResourceAction};
use types::{ApiError, AppId};

use crate::changes::deployments::queue;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{jobs, secrets};

/// The state that a runner holds in memory. Losing it in a crash only repeats work.
pub(super) struct Memory {
    /// The new credentials of a rotation. The resource keeps the old ones until every app has been deployed.
    pub(super) credentials: Option<Map>,
    /// The last time that the new datastore made progress.
    pub(super) progress_at: Instant,
}

/// An app that the operation deploys.
pub(super) struct TargetApp {
    pub(super) app: App,
    /// The current release, sealed.
    pub(super) release: Option<Release>,
    /// The current variables in plain text.
    pub(super) env: Map,
    /// The operation's deployment of this app.
    pub(super) deployment: Option<Deployment>,
}

/// An operation and its surroundings.
pub(super) struct Snapshot {
    pub(super) record: OperationRecord,
    /// The revision of the record.
    pub(super) revision: u64,
    /// The resource, sealed.
    pub(super) resource: Option<Resource>,
    /// The resource's variables in plain text. Read only in the phase `Deploying`.
    pub(super) env: Map,
    pub(super) credentials: Option<Map>,
    /// Read only in the phase `Starting`.
    pub(super) datastore: Option<View>,
    pub(super) apps: Vec<TargetApp>,
    pub(super) step: Step,
}

impl Snapshot {
    /// Read an operation, and decide its next step. Returns `None` if its record has expired.
    pub(super) fn read(controller: &Controller, id: &str, memory: &Memory) -> Result<Option<Snapshot>, ApiError> {
        let store = &controller.store;
        let Some(row) = RESOURCE_OPERATIONS.get(store, &[id])? else { return Ok(None) };
        let operation = row.value.operation.clone();
        let resource = RESOURCES.get(store, &[operation.resource.as_str()])?.map(|row| row.value);
        let mut snapshot = Snapshot {
            record: row.value,
            revision: row.revision,
            resource: resource.clone(),
            env: Map::new(),
            credentials: memory.credentials.clone(),
            datastore: None,
            apps: Vec::new(),
            step: Step::Wait,
        };
        let mut observed = Observed {
            resource: Presence::Absent,
            readiness: Readiness::Ready,
            has_credentials: memory.credentials.is_some(),
            targets: Vec::new(),
        };
        if let Some(resource) = resource {
            observed.resource = if resource.unwanted { Presence::Marked } else { Presence::Present };
            let mut apps = resource.apps.clone();
            apps.retain(|app| operation.action == ResourceAction::Rotate || *app == operation.app);
            if operation.phase == OperationPhase::Starting {
                snapshot.datastore = api::datastore::view(store, resource.id.as_str())?;
                observed.readiness = readiness(snapshot.datastore.as_ref(), memory.progress_at);
            } else if operation.phase == OperationPhase::Deploying {
                snapshot.env = secrets::open_resource(controller, resource)?.env;
            }
            for app in &apps {
                observed.targets.extend(snapshot.add_target(controller, app)?);
            }
        }
        snapshot.step = next(operation.action, operation.phase, &observed);
        Ok(Some(snapshot))
    }

    /// The change to each app's variables.
    pub(super) fn edit(&self) -> Edit<'_> {
        match self.record.operation.action {
            ResourceAction::Add | ResourceAction::Attach => Edit::Set(&self.env),
            ResourceAction::Remove | ResourceAction::Detach => Edit::Unset(&self.env),
            ResourceAction::Rotate => {
                Edit::Replace { old: &self.env, new: self.credentials.as_ref().unwrap_or(&self.env) }
            }
        }
    }

    /// Whether a member of the new datastore is restoring or copying data, which can take hours.
    pub(super) fn is_building(&self) -> bool {
        self.datastore.iter().flat_map(|view| view.members.values()).any(|one| one.report.status == Status::Building)
    }

    fn add_target(&mut self, controller: &Controller, id: &AppId) -> Result<Option<Target>, ApiError> {
        let store = &controller.store;
        let Some(app) = find_app_by_id(store, id)?.map(|row| row.value) else { return Ok(None) };
        let operation = &self.record.operation;
        let mut is_busy = queue::of(controller, &app)?.first().is_some();
        let started = operation.deployments.iter().find(|deployment| deployment.app == app.id);
        let deployment = started.map(|started| DEPLOYMENTS.get(store, &[started.id.as_str()])).transpose()?;
        let deployment = deployment.flatten().map(|row| row.value);
        let release = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?.map(|row| row.value);
        let env = match &release {
            Some(release) if operation.phase == OperationPhase::Deploying => {
                secrets::open(controller, release.clone())?.env
            }
            _ => Map::new(),
        };
        // Undoing an `add` deletes data. It must not happen once the app has run with any of the new values, even if a
        // user has changed the others since.
        let is_in_use = |name: &String| env.contains_key(name) && env.get(name) == self.env.get(name);
        let has_used_it = operation.action == ResourceAction::Add
            && (deployment.as_ref().is_some_and(|deployment| deployment.status == DeploymentStatus::Complete)
                || self.record.variables.iter().any(is_in_use));
        let is_updated = has_used_it || self.edit().apply(&env) == env;
        if is_updated && !is_busy && operation.action != ResourceAction::Add {
            is_busy = has_old_jobs(controller, &app, deployment.as_ref())?;
        }
        let target = Target { is_busy, is_started: started.is_some(), is_updated };
        self.apps.push(TargetApp { app, release, env, deployment });
        Ok(Some(target))
    }
}

/// A deployment ends while the jobs that it has replaced still finish their work, with the old variables.
fn has_old_jobs(controller: &Controller, app: &App, deployment: Option<&Deployment>) -> Result<bool, ApiError> {
    let is_old = |job: &Job| {
        let is_replaced = deployment.is_some_and(|deployment| {
            job.release == deployment.old_release && deployment.old_processes.contains_key(&job.process_type)
        });
        job.release != app.release && (job.state == "stopping" || (is_replaced && job.state == "up"))
    };
    Ok(jobs::of_app(controller, app, false)?.iter().any(is_old))
}

pub(super) fn readiness(datastore: Option<&View>, progress_at: Instant) -> Readiness {
    match datastore {
        Some(view) if view.members.values().any(|member| member.report.status == Status::Broken) => Readiness::Broken,
        Some(view) if view.serving().is_none() => Readiness::Starting { stalled: os::clock::now().since(progress_at) },
        _ => Readiness::Ready,
    }
}
