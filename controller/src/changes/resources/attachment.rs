//! Gives a resource to an app, and takes it away.

use types::access::Role;
use types::app::App;
use types::provider::Resource;
use types::{ApiError, Code};

use crate::changes;
use crate::records::change::{Caller, Change};
use crate::records::permissions;
use crate::records::resources::{self};
use crate::records::state::Controller;

/// The apps that are named, for those who may give them resources and take them away.
pub(crate) fn apps(controller: &Controller, caller: &Caller, named: &[String]) -> Result<Vec<App>, ApiError> {
    if named.is_empty() && caller.principal.grant.role < Role::ClusterAdmin {
        return Err(ApiError::invalid("apps", "is required: the app that the resource is for"));
    }
    let admin = |name: &String| {
        let app = controller.app(name)?.value;
        permissions::check(&caller.principal, Role::AppAdmin, &app, name).map(|()| app)
    };
    named.iter().map(admin).collect()
}

/// A resource and an app, as a request names them.
#[derive(Clone, Copy)]
pub(crate) struct Attachment<'a> {
    pub(crate) provider: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) app: &'a str,
}

/// The change that gives the resource to the app.
pub(crate) fn attaching(
    controller: &Controller,
    caller: &Caller,
    at: Attachment<'_>,
) -> Result<(Change, Resource), ApiError> {
    let provider = resources::find_provider(controller, at.provider)?;
    let row = changes::resources::find_of(controller, &caller.principal, &provider, at.resource)?;
    let mut resource = row.value;
    changes::resources::check_all(controller, &caller.principal, &resource)?;
    let mut change = Change::new();
    for app in apps(controller, caller, &[at.app.to_owned()])? {
        // It would be deleted with the preview.
        let is_service = crate::records::previews::group_of(&app).is_some() && !resource.apps.is_empty();
        if app.preview.is_some() && !is_service && !resource.apps.contains(&app.id) {
            return Err(resources::datastores::not_for_previews());
        }
        change = resources::join(controller, change, &provider, &mut resource, &app)?;
    }
    Ok((resources::put(change, &resource, "resource"), resource))
}

pub(crate) fn attach(controller: &Controller, caller: &Caller, at: Attachment<'_>) -> Result<Resource, ApiError> {
    Ok(controller.writer.commit(caller, || attaching(controller, caller, at))?.0)
}

/// The resource and the app, if the caller may take the one from the other.
pub(crate) fn existing(
    controller: &Controller,
    caller: &Caller,
    at: Attachment<'_>,
) -> Result<(Resource, App), ApiError> {
    let provider = resources::find_provider(controller, at.provider)?;
    let resource = changes::resources::find_of(controller, &caller.principal, &provider, at.resource)?.value;
    let app = controller.app(at.app)?.value;
    permissions::check(&caller.principal, Role::AppAdmin, &app, at.app)?;
    if !resource.apps.contains(&app.id) {
        return Err(ApiError::new(Code::Conflict, format!("app {} does not use resource {}", app.name, resource.id)));
    }
    Ok((resource, app))
}

pub(crate) fn detach(controller: &Controller, caller: &Caller, at: Attachment<'_>) -> Result<Resource, ApiError> {
    let (resource, _) = controller.writer.commit(caller, || {
        let (mut resource, app) = existing(controller, caller, at)?;
        Ok((resources::detach(&controller.store, &mut resource, &app.id)?, resource))
    })?;
    Ok(resource)
}
