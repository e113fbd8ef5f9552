//! Starts an operation on a resource. The leader runs it: see `operations::resource`.

use api::controller::{NewResourceOperation, OperationRecord};
use api::keyring::Confidential;
use api::objects::RESOURCE_OPERATIONS;
use controller_core::resource_operation::{first_phase, may_overlap};
use types::app::App;
use types::provider::Provider;
use types::resource_operation::{OperationPhase, ResourceAction, ResourceOperation};
use types::{ApiError, AppId, Code, ResourceId};

use super::attachment::{self, Attachment};
use crate::changes::deployments::queue;
use crate::changes::{self, datastores};
use crate::limits::{OPERATION_CONFIG_BYTES_MAX, OPERATIONS_RETAINED_MAX, OPERATIONS_RUNNING_MAX};
use crate::records::change::wording::APP;
use crate::records::change::{Caller, Change, json, now_text};
use crate::records::ids::{id_taken, new_id};
use crate::records::lookup::{deployment_under_way, find_app_by_id};
use crate::records::resources::{self, operation};
use crate::records::secrets;
use crate::records::state::Controller;

/// Every permission is checked here, before anything is changed. With `purges`, a removed resource does not go to the trash.
pub(crate) fn start(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    new: &NewResourceOperation,
    purges: bool,
) -> Result<ResourceOperation, ApiError> {
    check_fields(new)?;
    changes::previews::sleep::need_awake(controller, &controller.app(app)?.value)?;
    let id = new_id(&new.id)?;
    let (operation, _) = controller.writer.commit(caller, || {
        let app = controller.app(app)?.value;
        let provider = resources::find_provider(controller, &new.provider)?;
        let earlier = operation::of_app(&controller.store, &app.id)?;
        if let Some(first) = earlier.iter().find(|operation| operation.id == id) {
            let is_same = first.action == new.action
                && first.provider == provider.id
                && (new.action == ResourceAction::Add || first.resource.as_str() == new.resource);
            return if is_same { Ok((Change::new(), first.clone())) } else { Err(id_taken("operation", &id)) };
        }
        let mut change = Change::new();
        let (resource, deployed) = match new.action {
            ResourceAction::Add => (new_resource(controller, caller, &provider, new)?, vec![app.id.clone()]),
            ResourceAction::Attach | ResourceAction::Detach => {
                crate::records::cluster::hosts::need_visitors(controller, "this operation")?;
                let at = Attachment { provider: provider.id.as_str(), resource: &new.resource, app: app.id.as_str() };
                let resource;
                (change, resource) = match new.action {
                    ResourceAction::Attach => attachment::attaching(controller, caller, at)?,
                    _ => (change, attachment::existing(controller, caller, at)?.0),
                };
                check_alone(controller, &resource.id, new.action)?;
                (resource.id, vec![app.id.clone()])
            }
            _ => existing_resource(controller, caller, &app, &provider, new)?,
        };
        check_idle(controller, &deployed)?;
        let mut config = (new.action == ResourceAction::Add).then(|| json(&new.config));
        if new.action == ResourceAction::Add {
            resources::check_room(&controller.store, &app)?;
        }
        secrets::seal_texts(controller, &id, config.iter_mut())?;
        let (move_in, moving) = super::move_in::begin(controller, (&app, &provider), &id, new)?.unzip();
        let operation = ResourceOperation {
            id: id.clone(),
            app: app.id.clone(),
            action: new.action,
            provider: provider.id,
            resource,
            phase: if move_in.is_some() { OperationPhase::Moving } else { first_phase(new.action) },
            deployments: Vec::new(),
            move_in,
            error: None,
            created_by: caller.principal.name.clone(),
            created_at: now_text(),
            finished_at: None,
        };
        let record = OperationRecord {
            operation: operation.clone(),
            grant: caller.principal.grant.clone(),
            request: caller.request.clone(),
            config: config.map(Confidential),
            variables: [].into(),
            attempts: 0,
            preserves_data: new.action == ResourceAction::Remove && !purges,
            moving,
        };
        let verb = match new.action {
            ResourceAction::Add => "added",
            ResourceAction::Attach => "attached",
            ResourceAction::Detach => "detached",
            ResourceAction::Rotate => "rotated the credentials of",
            ResourceAction::Remove if purges => "purged",
            ResourceAction::Remove => "removed",
        };
        let action = format!("{verb} a {} resource of {APP}", provider.name);
        Ok((operation::enter(trim(change, &app, &earlier)?, record, operation.phase).described(action), operation))
    })?;
    Ok(operation)
}

/// Refuse to remove a resource from under another app. A project's file is not asked, because it changes all of its apps together.
pub(crate) fn check_last_user(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    new: &NewResourceOperation,
) -> Result<(), ApiError> {
    if new.action != ResourceAction::Remove {
        return Ok(());
    }
    let find = || {
        let provider = resources::find_provider(controller, &new.provider)?;
        let resource = changes::resources::find_of(controller, &caller.principal, &provider, &new.resource)?.value;
        changes::resources::check_all(controller, &caller.principal, &resource)?;
        Ok::<_, ApiError>((controller.app(app)?.value, resource))
    };
    // `start` reports these errors, or answers a repeated request.
    let Ok((app, resource)) = find() else { return Ok(()) };
    let Some(other) = resource.apps.iter().find(|other| **other != app.id) else { return Ok(()) };
    let (id, other) = (resource.id.as_str(), controller.app(other.as_str())?.value.name);
    Err(ApiError::new(Code::Conflict, format!("app {other} uses resource {id:.8} too")).hint(format!(
        "`slipway resource detach {id:.8} --app {}` takes it from this app alone; to remove it, first detach it from {other}",
        app.name
    )))
}

pub(crate) fn check_fields(new: &NewResourceOperation) -> Result<(), ApiError> {
    let is_add = new.action == ResourceAction::Add;
    if is_add != new.resource.is_empty() {
        return Err(ApiError::invalid("resource", "is not allowed for add, and required for every other action"));
    }
    if !is_add && !new.config.is_null() {
        return Err(ApiError::invalid("config", "is allowed only for add"));
    }
    if !is_add && new.move_in.is_some() {
        return Err(ApiError::invalid("move_in", "is allowed only for add"));
    }
    if json(&new.config).len() > OPERATION_CONFIG_BYTES_MAX {
        return Err(ApiError::invalid("config", &format!("is larger than {OPERATION_CONFIG_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Check the settings of a new resource, and choose its ID.
fn new_resource(
    controller: &Controller,
    caller: &Caller,
    provider: &Provider,
    new: &NewResourceOperation,
) -> Result<ResourceId, ApiError> {
    let id = ResourceId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    if let Some(kind) = provider.built_in() {
        datastores::draft(controller, &caller.principal, (provider, kind), &id, &new.config)?;
    }
    Ok(id)
}

/// Check that the caller may rotate or remove a resource. Returns its ID and the apps that will be deployed.
fn existing_resource(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    provider: &Provider,
    new: &NewResourceOperation,
) -> Result<(ResourceId, Vec<AppId>), ApiError> {
    let resource = changes::resources::find_of(controller, &caller.principal, provider, &new.resource)?.value;
    changes::resources::check_all(controller, &caller.principal, &resource)?;
    if !resource.apps.is_empty() && !resource.apps.contains(&app.id) {
        return Err(ApiError::new(Code::Conflict, format!("app {} does not use resource {}", app.name, resource.id)));
    }
    check_alone(controller, &resource.id, new.action)?;
    if new.action == ResourceAction::Rotate && provider.built_in().is_some() {
        resources::datastores::serving(&resources::datastores::view(controller, &resource.external_id)?)?;
    }
    let mut deployed = resource.apps;
    deployed.retain(|other| new.action == ResourceAction::Rotate || *other == app.id);
    Ok((resource.id, deployed))
}

fn check_alone(controller: &Controller, resource: &ResourceId, action: ResourceAction) -> Result<(), ApiError> {
    let running = operation::running(&controller.store)?;
    if let Some(moving) = running.iter().find(|one| one.resource == *resource && one.phase == OperationPhase::Moving) {
        return Err(operation::is_moving(moving));
    }
    if let Some(other) = running.iter().find(|one| one.resource == *resource && !may_overlap(one.action, action)) {
        let text = format!("operation {} on resource {} is still running", other.id, resource);
        return Err(ApiError::new(Code::Conflict, text).hint("it continues on its own; try again after it has ended"));
    }
    Ok(())
}

/// A paused deployment could delay the operation until nobody expects it, so it is refused instead.
fn check_idle(controller: &Controller, apps: &[AppId]) -> Result<(), ApiError> {
    for id in apps {
        if let Some(app) = find_app_by_id(&controller.store, id)?
            && let Some(deployment) = queue::of(controller, &app.value)?.first()
        {
            return Err(deployment_under_way(&app.value, deployment));
        }
    }
    Ok(())
}

/// Check that the app may have another operation, and drop its oldest finished ones. `earlier` is newest first.
fn trim(change: Change, app: &App, earlier: &[ResourceOperation]) -> Result<Change, ApiError> {
    let (finished, running): (Vec<_>, Vec<_>) = earlier.iter().partition(|operation| operation.phase.is_final());
    if running.len() >= OPERATIONS_RUNNING_MAX {
        let text = format!("app {} already has {OPERATIONS_RUNNING_MAX} resource operations running", app.name);
        return Err(ApiError::new(Code::OverLimit, text).hint("try again after one of them has ended"));
    }
    let surplus = finished.into_iter().skip(OPERATIONS_RETAINED_MAX);
    let keys = surplus.map(|old| RESOURCE_OPERATIONS.key(&operation::id_parts(old)));
    Ok(keys.fold(change, |change, key| change.with(|txn| txn.delete(&key))))
}
