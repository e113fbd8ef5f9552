//! Checks of a caller's role against an app or the cluster.

use std::collections::BTreeSet;

use api::objects::APPS;
use stdx::IntoTree as _;
use types::access::{Principal, Role};
use types::app::App;
use types::{ApiError, AppId, Fault};

use crate::records::lookup::no_such_app;
use crate::records::state::Controller;

pub(crate) fn has_role(by: &Principal, role: Role) -> Result<(), ApiError> {
    if role <= by.grant.role { Ok(()) } else { Err(too_little(by, role, "this")) }
}

/// Refuse `what` to all but those who administer the cluster.
pub(crate) fn need_cluster_admin(by: &Principal, what: &str) -> Result<(), ApiError> {
    if by.grant.role == Role::ClusterAdmin { Ok(()) } else { Err(too_little(by, Role::ClusterAdmin, what)) }
}

fn too_little(by: &Principal, role: Role, what: &str) -> ApiError {
    Fault::RoleTooSmall.error(format!("{what} needs the role {role}, and {} has {}", by.name, by.grant.role))
}

/// Reject a caller without that role for an app. One that may not see the app gets "not found" for `asked`, the name in its request.
pub(crate) fn check(by: &Principal, role: Role, app: &App, asked: &str) -> Result<(), ApiError> {
    if by.grant.allows(role, app) {
        return Ok(());
    }
    match by.grant.allows(Role::AppRead, app) {
        true => Err(too_little(by, role, &format!("this request for app {}", app.name))),
        false => Err(no_such_app(asked)),
    }
}

/// The apps that a caller may see; `None` means all, including system apps.
pub(crate) fn visible_apps(controller: &Controller, by: &Principal) -> Result<Option<BTreeSet<AppId>>, ApiError> {
    if by.grant.role == Role::ClusterAdmin {
        return Ok(None);
    }
    let apps = APPS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value);
    Ok(Some(apps.filter(|app| by.grant.allows(Role::AppRead, app)).map(|app| app.id).into_set()))
}
