//! The data that exists only on one host, which a drain waits for and a removal would lose.

use std::collections::BTreeMap;

use anyhow::Result;
use api::cell::{PRESENCE, VOLUMES};
use api::datastore::{STATE_ID, STATES, slot_of};
use api::objects::{APPS, TRASH, VOLUME_MOVES};
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::Row;
use types::app::App;
use types::cell::VolumeHome;
use types::datastore::View;
use types::{AppId, VolumeName};

/// A volume on the host.
pub(super) struct Holding {
    pub(super) volume: VolumeName,
    pub(super) home: VolumeHome,
    /// The volume's name for people.
    pub(super) name: String,
    /// Whether it belongs to a datastore, which the controller rebuilds from a backup if the volume is lost.
    pub(super) is_of_datastore: bool,
    /// Set if it is the slot of a member of a datastore that replicates.
    pub(super) member: Option<Member>,
    /// Whether it belongs to a datastore in the trash that an undelete can bring back whole from the other live hosts.
    pub(super) has_peer: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Member {
    /// Whether the datastore's primary is running on another host.
    pub(super) is_replica: bool,
    /// Whether a member of the datastore is being replaced.
    pub(super) is_moving: bool,
}

/// The volumes of a host, without caches and per-host volumes.
pub(super) fn of_host(store: &StoreClient, host: &str) -> Result<Vec<Holding>> {
    let all = VOLUMES.select(store, Some)?;
    let mut rows = all.clone();
    rows.retain(|row| row.value.host.as_str() == host && !row.value.is_disposable(&row.id));
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let apps = APPS.select(store, Some)?;
    let trash = TRASH.select(store, Some)?;
    let views = api::datastore::views(store)?;
    let others = PRESENCE.select(store, |row| Some(row.id).filter(|id| id != host))?;
    let other_copies = |owner: &App| {
        let mut slots = BTreeMap::new();
        for Row { id, value: home, .. } in &all {
            let has_data = !home.blank && !home.missing && !home.is_disposable(id);
            let is_elsewhere = others.iter().any(|other| other == home.host.as_str());
            if let Some(slot) = slot_of_volume(id, &owner.id)
                && has_data
                && is_elsewhere
            {
                slots.insert(slot, home.host.as_str());
            }
        }
        slots
    };
    let mut found = Vec::new();
    for row in rows {
        let Ok(volume) = VolumeName::parse(&row.id) else { continue };
        let app = apps.iter().map(|row| &row.value).find(|app| volume.is_of(&app.id));
        let deleted = trash.iter().map(|row| &row.value).find(|record| record.volumes.contains(&volume));
        let name = match (app, deleted) {
            (Some(app), _) => format!("{}/{}", app.name, volume.within(&app.id)),
            (None, Some(deleted)) => format!("{} in the trash", deleted.name),
            (None, None) => row.id,
        };
        let view = views.iter().find(|view| volume.is_of(&view.wanted.app) && view.wanted.replicates());
        let owner = deleted.and_then(|record| record.app.as_ref()).map(|deleted| &deleted.app);
        let mut has_peer = false;
        if let Some(owner) = owner.filter(|owner| owner.datastore().is_some())
            && let Some(state) = STATES.get(store, &[owner.id.as_str(), STATE_ID])?
        {
            let (primary, sync) = (state.value.primary.seat, state.value.sync.map(|sync| sync.seat));
            has_peer = can_come_back(&other_copies(owner), primary, sync);
        }
        let is_of_datastore = app.or(owner).is_some_and(|app| app.datastore().is_some());
        let member = view.map(|view| member(view, host));
        found.push(Holding { volume, home: row.value, name, is_of_datastore, member, has_peer });
    }
    Ok(found)
}

/// The slot number of a volume, if it holds a member of the datastore `app`.
fn slot_of_volume(id: &str, app: &AppId) -> Option<u8> {
    let volume = VolumeName::parse(id).ok().filter(|volume| volume.is_of(app))?;
    let (process_type, _) = volume.within(app).rsplit_once('-')?;
    slot_of(&process_type.parse().ok()?)
}

/// Whether a datastore can start with all its commits from `copies`, the hosts of some of its slots. Only the recorded primary and sync
/// have every commit: any other member may still have been copying its data. A sync takes over only beside another member.
fn can_come_back(copies: &BTreeMap<u8, &str>, primary: u8, sync: Option<u8>) -> bool {
    let has_sync = sync.is_some_and(|sync| copies.contains_key(&sync));
    copies.contains_key(&primary) || (has_sync && copies.values().into_set().len() >= 2)
}

/// The volumes whose standby took over from a host. Their snapshots stay on it until it returns.
pub(super) fn promoted_from(store: &StoreClient, host: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for record in VOLUME_MOVES.select(store, |row| Some(row.value))? {
        if record.promoted_copy_ms.is_none() || record.from.as_str() != host {
            continue;
        }
        let Some(app) = APPS.get(store, &[record.app.as_str()])? else { continue };
        names.extend(record.volumes.iter().map(|volume| format!("{}/{}", app.value.name, volume.within(&record.app))));
    }
    Ok(names)
}

fn member(view: &View, host: &str) -> Member {
    let primary = view.primary().and_then(|primary| view.wanted.seats.get(&primary.report.id.seat));
    Member {
        is_replica: primary.is_some_and(|slot| slot.host.as_str() != host),
        is_moving: view.wanted.seats.values().any(|slot| slot.leaving),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_that_were_still_copying_are_no_copy_of_a_deleted_datastore() {
        let app: AppId = "0b6f3c1e-52d7-4a8e-9c41-7d2e5f6a8b90".parse().unwrap();
        let slot = |kind: &str| {
            let volume = VolumeName::of_process(&app, &kind.parse().unwrap(), 0).unwrap();
            slot_of_volume(volume.as_str(), &app)
        };
        assert_eq!([slot("m2"), slot("m13"), slot("web")], [Some(2), Some(13), None]);

        let copies = BTreeMap::from([(2, "h2"), (3, "h3")]);
        assert!(can_come_back(&copies, 1, Some(2)) && can_come_back(&copies, 3, None));
        assert!(!can_come_back(&copies, 1, None), "a single member was growing to three");
        assert!(!can_come_back(&copies, 1, Some(4)), "the sync is on a dead host");
        let alone = BTreeMap::from([(2, "h2")]);
        assert!(can_come_back(&alone, 2, Some(1)) && !can_come_back(&alone, 1, Some(2)));
    }
}
