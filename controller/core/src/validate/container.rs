//! The settings and variables of Compose services.

use alloc::format;

use stdx::IntoTree as _;
use types::app::{Map, Release};
use types::compose::META_SERVICE;
use types::container::Container;

use super::{Invalid, env, mount_path};
use crate::limits::{FILES_MAX, PATH_BYTES_MAX, USER_MAX, VOLUMES_MAX};

/// Longest host name that the kernel accepts.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Most supplementary groups of a user.
const GROUPS_MAX: usize = 256;

/// Validates variables of a release. Those of a Compose service may have names such as `discovery.type`.
pub(super) fn release_env(release: &Release, field: &str, variables: &Map) -> Result<(), Invalid> {
    if !release.meta.contains_key(META_SERVICE) {
        return env(field, variables);
    }
    env(field, &variables.iter().map(|(name, value)| (name.replace(['.', '-', ':'], "_"), value.clone())).into_map())
}

pub(super) fn container(field: &str, container: &Container) -> Result<(), Invalid> {
    let named = |part: &str| format!("{field}.{part}");
    if let Some(user) = &container.user {
        if user.groups.iter().chain([&user.uid, &user.gid]).any(|id| *id > USER_MAX) || user.groups.len() > GROUPS_MAX {
            return Err(Invalid::new(
                named("user"),
                format!("must have ids up to {USER_MAX}: jobs have no higher ids"),
            ));
        }
        if user.home.contains('\0') || user.home.len().max(user.name.len()) > PATH_BYTES_MAX {
            return Err(Invalid::new(named("user"), "has an invalid name or home directory"));
        }
    }
    if let Some(directory) = container.working_dir.as_deref().filter(|directory| *directory != "/") {
        mount_path(&named("working_dir"), directory)?;
    }
    let is_hostname = |name: &str| {
        (1..=HOSTNAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    if container.hostname.as_deref().is_some_and(|name| !is_hostname(name)) {
        let rule = format!("must be 1 to {HOSTNAME_BYTES_MAX} letters, digits, dots, - and _");
        return Err(Invalid::new(named("hostname"), rule));
    }
    let lists = [
        ("mounts", container.mounts.len(), FILES_MAX),
        ("tmpfs", container.tmpfs.len(), VOLUMES_MAX),
        ("read_only", container.read_only.len(), VOLUMES_MAX),
        ("subpaths", container.subpaths.len(), VOLUMES_MAX),
        ("volume_owners", container.volume_owners.len(), VOLUMES_MAX),
    ];
    if let Some((part, _, max)) = lists.into_iter().find(|(_, count, max)| count > max) {
        return Err(Invalid::new(named(part), format!("has more than {max} entries")));
    }
    container.mounts.iter().try_for_each(|path| mount_path(&named("mounts"), path))?;
    let is_name = |part: &str| !["", ".", ".."].contains(&part) && !part.contains('\0');
    if container.subpaths.values().any(|path| path.len() > PATH_BYTES_MAX || !path.split('/').all(is_name)) {
        return Err(Invalid::new(named("subpaths"), "must be relative paths inside their volumes, without . and .."));
    }
    container.tmpfs.keys().try_for_each(|path| mount_path(&named("tmpfs"), path))?;
    match container.tmpfs.values().any(|bytes| *bytes == 0) {
        true => Err(Invalid::new(named("tmpfs"), "must give each path a size")),
        false => Ok(()),
    }
}
