//! The volumes that apps of a Compose project mount from each other, and their effect on a restore.

use std::collections::{BTreeMap, BTreeSet};

use api::controller::BackupObject;
use stdx::IntoTree as _;
use types::app::Release;
use types::{AppId, HostId, VolumeName};

use super::selection;

/// An app's mount of a volume of another app.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Share {
    pub(crate) app: AppId,
    pub(crate) owner: AppId,
    pub(crate) volume: VolumeName,
}

pub(crate) type Shares = BTreeSet<Share>;

pub(crate) fn of_release(release: &Release) -> impl Iterator<Item = Share> {
    let containers = release.processes.values().filter_map(|spec| spec.container.as_ref());
    containers.flat_map(|container| &container.volume_owners).filter_map(|(name, owner)| {
        Some(Share { app: release.app_id.clone(), owner: owner.clone(), volume: VolumeName::of_app(owner, name).ok()? })
    })
}

/// The shares of the releases that a restore of these objects starts.
pub(crate) fn of_backup(objects: &[BackupObject]) -> Shares {
    let started = objects
        .iter()
        .filter_map(|object| match object {
            BackupObject::App(app) => app.release.as_ref(),
            BackupObject::Formation(formation) => Some(&formation.release),
            _ => None,
        })
        .into_set();
    let releases = objects.iter().filter_map(|object| match object {
        BackupObject::Release(release) if started.contains(&release.id) => Some(release),
        _ => None,
    });
    releases.flat_map(of_release).into_set()
}

/// The volumes of other apps that an app waits for, out of those that the restore loads.
pub(crate) fn awaited(shares: &Shares, app: &AppId, loaded: &BTreeSet<&VolumeName>) -> Vec<VolumeName> {
    let own = shares.iter().filter(|share| share.app == *app && loaded.contains(&share.volume));
    own.map(|share| share.volume.clone()).collect()
}

/// The host of the volumes that one job may mount together with those of `app`: its own, and else those of any app that is connected
/// to it by shares.
pub(crate) fn host_beside<'a>(
    shares: &Shares,
    homes: &'a BTreeMap<VolumeName, HostId>,
    app: &AppId,
) -> Option<&'a HostId> {
    let mut connected = vec![app];
    let mut next = 0;
    while let Some(&app) = connected.get(next) {
        if let Some((_, host)) = homes.iter().find(|(volume, _)| volume.is_of(app)) {
            return Some(host);
        }
        for share in shares.iter().filter(|share| share.app == *app || share.owner == *app) {
            let other = if share.app == *app { &share.owner } else { &share.app };
            if !connected.contains(&other) {
                connected.push(other);
            }
        }
        next += 1;
    }
    None
}

/// The warnings for the restore of one app out of a backup's `objects`. `existing` are the apps of the cluster.
pub(crate) fn warnings(objects: &[BackupObject], app: &AppId, existing: &BTreeSet<AppId>) -> Vec<String> {
    let name = |id: &AppId| {
        selection::apps(objects).find(|app| app.id == *id).map_or_else(|| id.to_string(), |app| app.name.to_string())
    };
    let mut warnings = Vec::new();
    for share in of_backup(objects) {
        let volume = share.volume.within(&share.owner);
        let owner = name(&share.owner);
        if share.app == *app && existing.contains(&share.owner) {
            warnings.push(format!(
                "volume {volume} belongs to {owner}, and is left as it is; \
                 `slipway volume restore {volume} --from-backup --app {owner}` restores it"
            ));
        } else if share.app == *app {
            warnings.push(format!(
                "volume {volume} belongs to the deleted app {owner}, and is not restored; \
                 bring that app back with `slipway undelete {owner}` or `slipway backups restore --app {owner}`"
            ));
        } else if share.owner == *app && existing.contains(&share.app) {
            warnings.push(format!("{} also mounts volume {volume}, and gets the restored files", name(&share.app)));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn id(text: &str) -> AppId {
        text.parse().unwrap()
    }

    fn volume(text: &str) -> VolumeName {
        text.parse().unwrap()
    }

    /// `web` mounts a volume of `db` and one of `files`. An earlier release of it mounted one of `blog`.
    fn objects() -> Vec<BackupObject> {
        let release = |id: &str, owners: Value| {
            let processes = json!({ "web": { "container": { "volume_owners": owners } } });
            json!({ "release": { "id": id, "app_id": "w", "processes": processes } })
        };
        let objects = json!([
            {"app": {"id": "w", "name": "web", "release": "r2"}}, {"app": {"id": "d", "name": "db"}},
            {"app": {"id": "f", "name": "files"}}, {"app": {"id": "b", "name": "blog"}},
            release("r1", json!({ "posts": "b" })), release("r2", json!({ "data": "d", "media": "f" })),
        ]);
        serde_json::from_value(objects).unwrap()
    }

    #[test]
    fn app_waits_for_the_shared_volumes_that_are_loaded() {
        let shares = of_backup(&objects());
        let loaded = ["d-data", "d-other", "b-posts"].map(volume);
        let loaded = loaded.iter().collect();
        assert_eq!(awaited(&shares, &id("w"), &loaded), [volume("d-data")]);
        assert!(awaited(&shares, &id("f"), &loaded).is_empty());
    }

    #[test]
    fn volumes_of_one_job_share_a_host() {
        let shares = of_backup(&objects());
        let host = |homes: &[(&str, &str)], app: &str| {
            let homes = homes.iter().map(|(name, host)| (volume(name), host.parse().unwrap())).collect();
            host_beside(&shares, &homes, &id(app)).map(ToString::to_string).unwrap_or_default()
        };
        assert_eq!(["d", "w", "f", "b"].map(|app| host(&[("d-data", "h1")], app)), ["h1", "h1", "h1", ""]);
        assert_eq!(host(&[("d-data", "h1"), ("f-other", "h2")], "f"), "h2");
    }

    #[test]
    fn restore_of_one_app_names_the_shared_volumes() {
        let existing = ["w", "d"].map(id).into();
        let warned = |app: &str| warnings(&objects(), &id(app), &existing);
        let of_web = warned("w");
        assert!(of_web[0].starts_with("volume data belongs to db, and is left as it is"), "{of_web:?}");
        assert!(of_web[1].starts_with("volume media belongs to the deleted app files"), "{of_web:?}");
        assert_eq!(warned("d"), ["web also mounts volume data, and gets the restored files"]);
        assert!(warned("b").is_empty());
    }
}
