//! Finds a resource for a caller, and checks that the caller may change it.

pub(crate) mod attachment;
pub(crate) mod move_in;
pub(crate) mod operation;
pub(crate) mod provider;

use api::objects::RESOURCES;
use rpc_server::serve::Call;
use store_client::table::Row;
use types::ApiError;
use types::access::{Principal, Role};
use types::preview::PreviewPhase;
use types::provider::{Provider, Resource};

use crate::changes::previews;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{audit, permissions, resources, secrets};

/// A resource as somebody may see it, if they may.
pub(crate) fn seen_by(controller: &Controller, call: &Call, resource: Resource) -> Result<Option<Resource>, ApiError> {
    let has = |role| permissions::may_shared(controller, &call.by().grant, role, &resource.apps);
    Ok(match (has(Role::AppDeploy)?, has(Role::AppRead)?) {
        (true, _) if call.query("values") != Some("no") => Some(revealed(controller, call, resource)?),
        (_, true) => Some(resources::without_secrets(&resource)),
        (_, false) => None,
    })
}

/// A resource with its credentials, for a response. The read is in the audit log of each of its apps.
pub(crate) fn revealed(controller: &Controller, call: &Call, resource: Resource) -> Result<Resource, ApiError> {
    resource.apps.iter().for_each(|app| audit::read(controller, call, app, "the credentials of a resource"));
    secrets::open_resource(controller, resource)
}

pub(crate) fn missing(text: &str) -> ApiError {
    ApiError::not_found("resource", text)
}

/// The resource that the path names, with its provider.
pub(crate) fn find(controller: &Controller, call: &Call) -> Result<(Provider, Row<Resource>), ApiError> {
    let provider = resources::find_provider(controller, call.param(0))?;
    let row = find_of(controller, call.by(), &provider, call.param(1))?;
    Ok((provider, row))
}

/// A provider's resource by its ID, if the caller may see it.
pub(crate) fn find_of(
    controller: &Controller,
    by: &Principal,
    provider: &Provider,
    text: &str,
) -> Result<Row<Resource>, ApiError> {
    let row = if text.contains('/') { None } else { RESOURCES.get(&controller.store, &[text])? };
    let row =
        row.filter(|row| row.value.provider == provider.id && !row.value.unwanted).ok_or_else(|| missing(text))?;
    if !permissions::may_shared(controller, &by.grant, Role::AppRead, &row.value.apps)? {
        return Err(missing(text));
    }
    Ok(row)
}

/// Require the role `app-admin` for every app that uses the resource.
pub(crate) fn check_all(controller: &Controller, by: &Principal, resource: &Resource) -> Result<(), ApiError> {
    for app in &resource.apps {
        if let Some(app) = find_app_by_id(&controller.store, app)? {
            permissions::check(by, Role::AppAdmin, &app.value, app.value.name.as_str())?;
        }
    }
    Ok(())
}

/// The resource that the path names. The caller needs the role in one of its apps, or in all of them if it is `app-admin`.
pub(crate) fn allowed(controller: &Controller, call: &Call, role: Role) -> Result<Resource, ApiError> {
    let resource = find(controller, call)?.1.value;
    if role == Role::AppAdmin || !permissions::may_shared(controller, &call.by().grant, role, &resource.apps)? {
        check_all(controller, call.by(), &resource)?;
    }
    if let (true, [user, ..]) = (role > Role::AppRead, resource.apps.as_slice())
        && let Some(app) = find_app_by_id(&controller.store, user)?
    {
        let is_ready = app.value.preview.as_ref().is_some_and(|preview| preview.phase == PreviewPhase::Ready);
        // The request may be the one that shows or repairs the cause of a failure.
        previews::sleep::need_awake(controller, &app.value)
            .or_else(|error| if is_ready { Ok(()) } else { Err(error) })?;
    }
    Ok(resource)
}
