//! Guards the volumes that the apps of a Compose project mount from each other.

use std::collections::BTreeMap;

use api::indexes::RELEASES_BY_MOUNT;
use api::objects::RELEASES;
use api::releases::RELEASE_ROWS;
use types::access::{Principal, Role};
use types::app::{App, Release};
use types::compose::META_PROJECT;
use types::{ApiError, AppId, Fault};

use crate::changes::deployments::queue;
use crate::records::change::By;
use crate::records::index::Lookup;
use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::state::Controller;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    Read,
    Write,
}

/// The volumes of other apps that a release mounts, by owner and name, each with the widest access of any mount.
fn mounted(release: &Release) -> BTreeMap<(&AppId, &str), Access> {
    let mut found = BTreeMap::new();
    for spec in release.processes.values() {
        let Some(container) = &spec.container else { continue };
        for volume in &spec.volumes {
            let shared = volume.name.as_ref().and_then(|name| container.volume_owners.get_key_value(name));
            let Some((name, owner)) = shared else { continue };
            // `each_host` changes how the volume itself is placed.
            let is_read_only = container.read_only.contains(&volume.path) && !volume.each_host;
            let access = if is_read_only { Access::Read } else { Access::Write };
            let widest = found.entry((owner, name.as_str())).or_insert(access);
            *widest = access.max(*widest);
        }
    }
    found
}

/// Any access to a volume beyond that of `before` needs the role `app-deploy` for its owner.
pub(crate) fn check_access(
    controller: &Controller,
    by: &Principal,
    app: &App,
    release: &Release,
    before: Option<&Release>,
) -> Result<(), ApiError> {
    let granted = before.map(mounted).unwrap_or_default();
    let project = app.meta.get(META_PROJECT);
    for ((owner, name), access) in mounted(release) {
        if granted.get(&(owner, name)).is_some_and(|granted| *granted >= access) {
            continue;
        }
        let found = find_app_by_id(&controller.store, owner)?.map(|row| row.value);
        let Some(owner) = found.filter(|owner| project.is_some() && owner.meta.get(META_PROJECT) == project) else {
            return Err(ApiError::invalid("container.volume_owners", "must name apps of the same Compose project"));
        };
        if !by.grant.allows(Role::AppRead, &owner) {
            let text = format!("volume {name} belongs to another app, and this mount needs the role app-deploy for it");
            return Err(Fault::RoleTooSmall.error(text).hint("use a token for all apps of the Compose project"));
        }
        permissions::check(by, Role::AppDeploy, &owner, owner.name.as_str())?;
    }
    Ok(())
}

/// The same check before a stored release is started, since an earlier one may have more access than the current one.
pub(crate) fn check_start(
    controller: &Controller,
    by: &Principal,
    app: &App,
    release: &Release,
) -> Result<(), ApiError> {
    if mounted(release).is_empty() {
        return Ok(());
    }
    let current = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
    check_access(controller, by, app, release, current.as_ref().map(|row| &row.value))
}

/// Refuse to delete an app, or only its `volume`, while the current or the coming release of another app mounts it.
pub(crate) fn check_unshared(
    controller: &Controller,
    by: By<'_>,
    owner: &App,
    volume: Option<&str>,
) -> Result<(), ApiError> {
    let store = &controller.store;
    for entry in Lookup::new(store, &RELEASE_ROWS, &RELEASES_BY_MOUNT)?.entries(&[owner.id.as_str()])? {
        let release = RELEASES.get(store, &[&entry.id])?.map(|row| row.value);
        let Some(release) = release.filter(|release| release.app_id != owner.id) else { continue };
        let is_deleted = |(app, name): &(&AppId, &str)| **app == owner.id && volume.is_none_or(|one| one == *name);
        let Some((_, name)) = mounted(&release).into_keys().find(is_deleted) else { continue };
        let Some(app) = find_app_by_id(&controller.store, &release.app_id)?.map(|row| row.value) else { continue };
        if ![app.release.as_ref(), queue::of(controller, &app)?.coming()].contains(&Some(&release.id)) {
            continue;
        }
        let is_visible = by.principal().is_some_and(|principal| principal.grant.allows(Role::AppRead, &app));
        let user = if is_visible { format!("app {}", app.name) } else { "another app".to_owned() };
        let error = Fault::VolumeInUse.error(format!("volume {name} of {} is mounted by {user}", owner.name));
        return Err(error.hint(
            "first delete that app, or remove its mount and run `slipway project up`; \
             `slipway project down --volumes` deletes the whole project",
        ));
    }
    Ok(())
}
