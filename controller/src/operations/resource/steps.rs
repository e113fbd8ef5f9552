//! The store transactions of a resource operation. Each writes its effect together with the operation's record.

use api::controller::OperationRecord;
use api::objects::RESOURCES;
use controller_core::resource_operation::variables::{Edit, without_revoked_login};
use controller_core::resource_operation::{Cause, Step};
use stdx::IntoTree as _;
use types::datastore::{Status, View};
use types::provider::Resource;
use types::resource_operation::{OperationDeployment, OperationPhase, ResourceAction};
use types::{ApiError, Code, Fault};

use super::observe::{Snapshot, TargetApp};
use crate::changes::{releases, trash};
use crate::records::change::{By, Change, json, now_text};
use crate::records::lookup::{find_app_by_id, no_such_app};
use crate::records::resources::{self, Made, operation};
use crate::records::secrets;
use crate::records::state::Controller;

/// The transaction of a step that needs no provider.
pub(super) fn store_step(controller: &Controller, snapshot: &Snapshot) -> Result<Change, ApiError> {
    let record = snapshot.record.clone();
    match (snapshot.step, snapshot.resource.clone()) {
        (Step::BeginDeploying, _) => Ok(operation::enter(Change::new(), record, OperationPhase::Deploying)),
        (Step::Deploy(index), _) => deploy(controller, snapshot, &snapshot.apps[index]),
        (Step::SaveCredentials, Some(mut resource)) => {
            resource.env = snapshot.credentials.clone().expect("the core saves only credentials that were issued");
            secrets::seal_resource(controller, &mut resource)?;
            Ok(operation::enter(resources::put(Change::new(), &resource, "resource"), record, OperationPhase::Revoking))
        }
        // With the resource's record gone, the next step is to finish.
        (Step::MarkForDeletion, Some(resource)) if record.preserves_data => {
            let caller = operation::caller(&record);
            let from = Some(&record.operation.app);
            let change = trash::delete::resource(controller, Change::new(), By::Caller(&caller), resource, from)?;
            Ok(operation::enter(change, record, OperationPhase::Deleting))
        }
        (Step::MarkForDeletion, Some(mut resource)) => {
            let mut change = Change::new();
            for app in resource.apps.clone() {
                change = resources::part(&controller.store, change, &mut resource, &app)?;
            }
            Ok(operation::enter(put_detached(change, resource), record, OperationPhase::Deleting))
        }
        (Step::Detach, Some(mut resource)) => {
            Ok(finish(resources::detach(&controller.store, &mut resource, &record.operation.app)?, snapshot))
        }
        (Step::Undo(cause), _) => undo(controller, snapshot, explain(controller, snapshot, cause)),
        (Step::Fail(cause), _) => Ok(fail(snapshot, explain(controller, snapshot, cause))),
        (Step::Finish, _) => Ok(finish(Change::new(), snapshot)),
        _ => Ok(Change::new()),
    }
}

fn deploy(controller: &Controller, snapshot: &Snapshot, target: &TargetApp) -> Result<Change, ApiError> {
    let mut record = snapshot.record.clone();
    let edit = snapshot.edit();
    let mut env = edit.apply(&target.env);
    // An app that has missed the rotations of two resources may not start with only one of them renewed.
    if record.operation.action == ResourceAction::Attach {
        for other in resources::of_app(&controller.store, &target.app.id)? {
            env = without_revoked_login(&env, &secrets::open_resource(controller, other.value)?.env);
        }
    }
    let changed = env.iter().filter(|(name, value)| target.env.get(*name) != Some(value));
    record.variables.extend(changed.map(|(name, _)| name.clone()));
    let removed = target.env.clone().into_iter().filter(|(name, _)| !env.contains_key(name)).into_map();
    let description = if let Edit::Unset(_) = edit { Edit::Unset(&removed) } else { edit }.description();
    let by = &record.operation.created_by;
    let (change, deployment) =
        releases::deploy_env(controller, &target.app, target.release.as_ref(), env, description, by)?;
    record.operation.deployments.push(OperationDeployment { app: target.app.id.clone(), id: deployment.id });
    Ok(operation::put(change, &record))
}

/// Record a resource that the provider has created. If the app cannot have it, it is marked for deletion.
pub(super) fn provisioned(controller: &Controller, snapshot: &Snapshot, made: &Made) -> Result<Change, ApiError> {
    let mut record = snapshot.record.clone();
    let mut resource = new_resource(&record, made);
    secrets::seal_resource(controller, &mut resource)?;
    if snapshot.step != Step::Provision {
        // Another controller got here first. If it has already undone the operation, this call created the resource again.
        return Ok(if snapshot.resource.is_none() { put_detached(Change::new(), resource) } else { Change::new() });
    }
    let mut attached = resource.clone();
    let joined = resources::find_provider(controller, resource.provider.as_str()).and_then(|provider| {
        let id = &record.operation.app;
        let app = find_app_by_id(&controller.store, id)?.ok_or_else(|| no_such_app(id.as_str()))?.value;
        resources::join(controller, Change::new(), &provider, &mut attached, &app)
    });
    match joined {
        Ok(change) => {
            Ok(operation::enter(resources::put(change, &attached, "resource"), record, OperationPhase::Starting))
        }
        Err(error) if error.retryable => Err(error),
        Err(error) => {
            record.operation.error = Some(error);
            Ok(operation::enter(put_detached(Change::new(), resource), record, OperationPhase::Deleting))
        }
    }
}

/// Drop the record of a resource that the provider has deleted.
pub(super) fn deleted(snapshot: &Snapshot) -> Change {
    let change = snapshot.resource.iter().fold(Change::new(), |change, resource| {
        let id = resource.id.as_str();
        let event = json(&resources::without_secrets(resource));
        let change = change.with(|txn| RESOURCES.delete_in(txn, &[id], resource));
        change.tell(Some(&snapshot.record.operation.app), "resource_deletion", id, event)
    });
    finish(change, snapshot)
}

pub(super) fn finish(change: Change, snapshot: &Snapshot) -> Change {
    let has_failed = snapshot.record.operation.error.is_some();
    let phase = if has_failed { OperationPhase::Failed } else { OperationPhase::Complete };
    operation::enter(change, snapshot.record.clone(), phase)
}

/// End an operation, with a hint on the state that it leaves.
pub(super) fn fail(snapshot: &Snapshot, error: ApiError) -> Change {
    let mut record = snapshot.record.clone();
    let error = record.operation.error.take().unwrap_or(error);
    let is_in_service = snapshot.resource.as_ref().is_some_and(|resource| !resource.unwanted);
    let error = match snapshot.step {
        Step::Delete => error.also("the resource is detached, and its deletion is retried in the background"),
        _ if snapshot.credentials.is_some() && is_in_service || snapshot.step == Step::RevokeCredentials => {
            error.also("the old credentials are still valid; `slipway resource rotate` continues the rotation")
        }
        _ if record.operation.action == ResourceAction::Attach && is_in_service => error.also(
            "the resource is attached without its variables; run the command again, or `slipway resource detach`",
        ),
        _ => error,
    };
    // Repeating the request returns this operation again.
    record.operation.error = Some(ApiError { retryable: false, ..error });
    operation::enter(Change::new(), record, OperationPhase::Failed)
}

/// Take a new resource from its app again. An undeleted one stays, because it holds data.
pub(super) fn undo(controller: &Controller, snapshot: &Snapshot, error: ApiError) -> Result<Change, ApiError> {
    if snapshot.record.preserves_data {
        let id = &snapshot.record.operation.resource;
        let hint = format!("the resource is undeleted; `slipway resource attach {id}` gives the app its variables");
        return Ok(fail(snapshot, error.also(&hint)));
    }
    delete_new(controller, snapshot.record.clone(), snapshot.resource.clone(), error)
}

/// Record the failure of an `add`, and have its resource deleted.
pub(super) fn delete_new(
    controller: &Controller,
    mut record: OperationRecord,
    resource: Option<Resource>,
    mut error: ApiError,
) -> Result<Change, ApiError> {
    let id = record.operation.resource.to_string();
    let mut change = Change::new();
    if let Some(mut resource) = resource {
        change = resources::part(&controller.store, change, &mut resource, &record.operation.app)?;
        let outcome = if resource.apps.is_empty() { "deleted" } else { "detached, because another app uses it" };
        error = error.also(&format!("the new resource {id} was {outcome}"));
        change = put_detached(change, resource);
    } else if api::datastore::view(&controller.store, &id)?.is_some() {
        // Provisioning failed after the datastore was created.
        change = put_detached(change, new_resource(&record, &Made { id, env: [].into() }));
    }
    record.operation.error = Some(ApiError { retryable: false, ..error });
    Ok(operation::enter(change, record, OperationPhase::Deleting))
}

pub(super) fn new_resource(record: &OperationRecord, made: &Made) -> Resource {
    Resource {
        id: record.operation.resource.clone(),
        provider: record.operation.provider.clone(),
        external_id: made.id.clone(),
        env: made.env.clone(),
        apps: Vec::new(),
        linked: Vec::new(),
        replaces: Vec::new(),
        unwanted: false,
        created_at: Some(now_text()),
    }
}

/// Write a resource, and mark it for deletion if it has no app.
fn put_detached(change: Change, mut resource: Resource) -> Change {
    resource.unwanted = resource.apps.is_empty();
    change.with(|txn| RESOURCES.put_in(txn, &[resource.id.as_str()], &resource))
}

fn explain(controller: &Controller, snapshot: &Snapshot, cause: Cause) -> ApiError {
    let id = &snapshot.record.operation.resource;
    let name = snapshot.datastore.as_ref().map_or(id.as_str(), |view| view.wanted.name.as_str());
    match cause {
        Cause::ResourceDeleted => Fault::ResourceNotFound.error(format!("resource {id} was deleted in the meantime")),
        Cause::Detached => ApiError::new(Code::Conflict, format!("resource {id} was detached in the meantime")),
        Cause::Stalled => Fault::DatastoreNotReady.error(format!("{name} did not start")),
        Cause::Broken => broken(name, snapshot.datastore.as_ref()),
        Cause::NotDeployed(index) => not_deployed(controller, &snapshot.apps[index]),
    }
}

/// The error of a new datastore that has failed.
pub(super) fn broken(name: &str, view: Option<&View>) -> ApiError {
    let reports = view.iter().flat_map(|view| view.members.values()).map(|one| &one.report);
    let why = reports.filter(|one| one.status == Status::Broken).find_map(|one| one.trouble.as_deref());
    Fault::DatastoreFailed.error(format!("{name}: {}", os::text::plain(why.unwrap_or("a member failed"))))
}

fn not_deployed(controller: &Controller, target: &TargetApp) -> ApiError {
    let failed = target.deployment.as_ref().and_then(|deployment| Some((deployment, deployment.error.as_deref()?)));
    let Some((deployment, why)) = failed else {
        let text = format!("a later deployment of app {} reverted the change", target.app.name);
        return ApiError::new(Code::Conflict, text).hint("run the command again");
    };
    let release = controller.release(deployment.new_release.as_str());
    let release = release.map_or_else(|_| "the release".to_owned(), |row| format!("v{}", row.value.version));
    let error = Fault::stamped(why).unwrap_or(Fault::DeployFailed).error(format!("{release} was not deployed: {why}"));
    if deployment.old_release.is_some() { error.also("the old release still serves") } else { error }
}
