//! Checks the container settings of a new release: its mounted files, and the volumes that it shares with other apps.

use types::access::{Principal, Role};
use types::app::{App, Release};
use types::compose::META_PROJECT;
use types::container::{Container, META_FILES};
use types::{ApiError, AppId};

use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::state::Controller;

fn containers(release: &Release) -> impl Iterator<Item = &Container> {
    release.processes.values().filter_map(|spec| spec.container.as_ref())
}

fn shared_volumes(release: &Release) -> impl Iterator<Item = (&String, &AppId)> {
    containers(release).flat_map(|container| &container.volume_owners)
}

/// A release that only replaces the image keeps the mounted files of `before`.
pub(crate) fn check(
    controller: &Controller,
    by: &Principal,
    app: &App,
    release: &mut Release,
    before: Option<&Release>,
) -> Result<(), ApiError> {
    for (name, owner) in shared_volumes(release) {
        if before.is_some_and(|before| shared_volumes(before).any(|known| known == (name, owner))) {
            continue;
        }
        let project = app.meta.get(META_PROJECT);
        let found = find_app_by_id(&controller.store, owner)?.map(|row| row.value);
        let Some(owner) = found.filter(|owner| project.is_some() && owner.meta.get(META_PROJECT) == project) else {
            return Err(ApiError::invalid("container.volume_owners", "must name apps of the same Compose project"));
        };
        permissions::check(by, Role::AppDeploy, &owner, owner.id.as_str())?;
    }
    if containers(release).all(|container| container.mounts.is_empty()) {
        return Ok(());
    }
    let files = |release: &Release| -> Result<_, ApiError> {
        Ok(controller.artifacts(release)?.pop().filter(|artifact| artifact.meta.contains_key(META_FILES)))
    };
    if files(release)?.is_none() {
        let missing = || {
            ApiError::invalid("container.mounts", "needs an artifact with the files")
                .hint("deploy the service with `slipway compose up`")
        };
        release.artifacts.push(before.map(files).transpose()?.flatten().ok_or_else(missing)?.id);
    }
    Ok(())
}
