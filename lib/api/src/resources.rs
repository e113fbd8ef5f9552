//! A client for the resources that an app uses.

use rpc::{CallError, Client};
use types::provider::Resource;

use crate::controller::{RESOURCE_OPERATIONS, RESOURCES};

/// An app's resources, except those that are being moved in: the app does not have their variables yet.
///
/// # Errors
/// If the resources cannot be read.
pub fn in_use(controller: &Client, app: &str) -> Result<Vec<Resource>, CallError> {
    let mut resources = controller.call(&RESOURCES, &[app], &())?;
    if resources.iter().any(|resource| !resource.replaces.is_empty()) {
        // Only the app's admins see these.
        let operations = controller.call(&RESOURCE_OPERATIONS, &[app], &()).unwrap_or_default();
        resources.retain(|resource| operations.iter().all(|one| one.resource != resource.id || one.moving().is_none()));
    }
    Ok(resources)
}
