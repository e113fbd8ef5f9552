//! Brings a deleted resource back on its own, and gives its app the variables again.

use api::controller::OperationRecord;
use api::objects::PROVIDERS;
use stdx::IntoTree as _;
use store_client::table::Row;
use types::app::{App, Map};
use types::datastore::Datastore;
use types::provider::Resource;
use types::resource_operation::{OperationPhase, ResourceAction, ResourceOperation};
use types::trash::TrashRecord;
use types::{ApiError, Code, Fault};

use super::undelete::{Noted, check_volumes, revive_resource};
use crate::records::change::{Caller, Change, now_text};
use crate::records::lookup::find_app_by_id;
use crate::records::resources::{self, operation};
use crate::records::state::Controller;

/// The longest prefix of a datastore's variables.
const ALIAS_BYTES_MAX: usize = 40;

/// The choices of the caller.
pub(crate) struct Request<'a> {
    pub(crate) caller: &'a Caller,
    /// The app that gets the resource, in place of the apps that it had.
    pub(crate) app: Option<&'a App>,
    /// Another prefix for a datastore's variables.
    pub(crate) alias: Option<&'a str>,
}

/// The change that brings a resource back and attaches it, with the operation that then deploys its first app.
pub(crate) fn begin(
    controller: &Controller,
    row: &Row<TrashRecord>,
    resource: &Resource,
    request: &Request<'_>,
) -> Result<(Noted, Option<ResourceOperation>), ApiError> {
    let store = &controller.store;
    let record = &row.value;
    let provider = PROVIDERS.get(store, &[resource.provider.as_str()])?;
    let provider = provider.ok_or_else(|| ApiError::not_found("provider", resource.provider.as_str()))?.value;
    let apps = apps(controller, record, request)?;
    let mut notes = check_volumes(store, record)?;
    let mut resource = resource.clone();
    let mut deleted = record.app.clone();
    if let Some(alias) = request.alias {
        let wanted = deleted.as_mut().and_then(|deleted| deleted.datastore.as_mut());
        let external = || ApiError::invalid("name", "cannot be given: an external provider names its own variables");
        resource.env = rename_variables(wanted.ok_or_else(external)?, resource.env, alias)?;
    }
    let mut change = Change::new();
    for (index, app) in apps.iter().enumerate() {
        let joined = check_variables(controller, record, &resource, app)
            .and_then(|()| resources::join(controller, change.clone(), &provider, &mut resource, app));
        match joined {
            Err(error) if index > 0 && !error.retryable => {
                notes.push(format!("it was not attached to {}: {}", app.name, error.message));
            }
            joined => change = joined?,
        }
    }
    let caller = request.caller;
    let change = revive_resource(change, row, deleted.as_ref(), &resource, &caller.principal.grant);
    let Some(app) = apps.first() else { return Ok(((change, notes), None)) };
    let started = ResourceOperation {
        id: os::entropy::uuid(),
        app: app.id.clone(),
        action: ResourceAction::Add,
        provider: provider.id,
        resource: resource.id,
        phase: OperationPhase::Starting,
        deployments: Vec::new(),
        move_in: None,
        error: None,
        created_by: caller.principal.name.clone(),
        created_at: now_text(),
        finished_at: None,
    };
    let record = OperationRecord {
        operation: started.clone(),
        grant: caller.principal.grant.clone(),
        request: caller.request.clone(),
        config: None,
        variables: [].into(),
        attempts: 0,
        preserves_data: true,
        moving: None,
    };
    Ok(((operation::enter(change, record, started.phase), notes), Some(started)))
}

/// The apps to attach the resource to.
fn apps(controller: &Controller, record: &TrashRecord, request: &Request<'_>) -> Result<Vec<App>, ApiError> {
    if let Some(app) = request.app {
        return Ok(vec![app.clone()]);
    }
    let mut apps = Vec::new();
    for owner in &record.owners {
        apps.extend(find_app_by_id(&controller.store, &owner.id)?.map(|row| row.value));
    }
    match record.owners.first() {
        Some(owner) if apps.is_empty() => {
            let text = format!("resource {} belonged to app {}, which is deleted", record.name, owner.name);
            Err(ApiError::new(Code::Conflict, text).hint("undelete that app, or name another one with --to APP"))
        }
        _ => Ok(apps),
    }
}

/// Refuse to overwrite the variables of a resource that the app has got in the meantime.
fn check_variables(
    controller: &Controller,
    record: &TrashRecord,
    resource: &Resource,
    app: &App,
) -> Result<(), ApiError> {
    let others = resources::of_app(&controller.store, &app.id)?.into_iter().map(|row| row.value);
    let mut names = others.flat_map(|other| other.env.into_keys());
    let Some(name) = names.find(|name| resource.env.contains_key(name)) else { return Ok(()) };
    let rename = if record.app.is_some() { "rename the variables with --as NAME, " } else { "" };
    let error = Fault::NameTaken.error(format!("another resource of app {} has the variable {name}", app.name));
    Err(error.hint(format!("{rename}name another app with --to APP, or detach the other resource first")))
}

/// A datastore's variables under another prefix. Those without the prefix, such as `PGHOST`, exist only without an alias.
fn rename_variables(wanted: &mut Datastore, env: Map, alias: &str) -> Result<Map, ApiError> {
    let is_plain = alias.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    if !is_plain || alias.len() > ALIAS_BYTES_MAX {
        return Err(ApiError::invalid(
            "name",
            &format!("must be 1 to {ALIAS_BYTES_MAX} capital letters and underscores"),
        ));
    }
    let old = wanted.alias.replace(alias.to_owned());
    let prefix = format!("{}_", old.as_deref().unwrap_or(wanted.kind.engine().variable_prefix));
    Ok(env
        .into_iter()
        .filter_map(|(name, value)| Some((format!("{alias}_{}", name.strip_prefix(&prefix)?), value)))
        .into_map())
}
