//! Checks the container settings of a new release: its mounted files, and the volumes that it shares with other apps.

use types::ApiError;
use types::access::Principal;
use types::app::{App, Release};
use types::container::{Container, META_FILES};

use crate::changes::shared_volumes;
use crate::records::state::Controller;

/// The prefix of the metadata keys that Compose keeps in apps and releases.
pub(crate) const META_PREFIX: &str = "compose.";

fn containers(release: &Release) -> impl Iterator<Item = &Container> {
    release.processes.values().filter_map(|spec| spec.container.as_ref())
}

/// A release that only replaces the image keeps the mounted files of `before`.
pub(crate) fn check(
    controller: &Controller,
    by: &Principal,
    app: &App,
    release: &mut Release,
    before: Option<&Release>,
) -> Result<(), ApiError> {
    shared_volumes::check_access(controller, by, app, release, before)?;
    if containers(release).all(|container| container.mounts.is_empty()) {
        return Ok(());
    }
    let files = |release: &Release| -> Result<_, ApiError> {
        Ok(controller.artifacts(release)?.pop().filter(|artifact| artifact.meta.contains_key(META_FILES)))
    };
    if files(release)?.is_none() {
        let missing = || {
            ApiError::invalid("container.mounts", "needs an artifact with the files")
                .hint("deploy the service with `slipway project up`")
        };
        release.artifacts.push(before.map(files).transpose()?.flatten().ok_or_else(missing)?.id);
    }
    Ok(())
}
