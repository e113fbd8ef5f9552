//! Starts the moves that empty draining hosts. All volumes of an app on such a host move together, so they stay on one host.

use std::collections::BTreeMap;
use std::time::Duration;

use api::cell::{HOSTS, PRESENCE, VOLUMES};
use api::controller::VolumeMove;
use api::objects::{APPS, TRASH, VOLUME_MOVES};
use os::clock::WallTime;
use store_client::StoreClient;
use types::cell::MovePhase;
use types::host::HostState;
use types::{ApiError, AppId, HostId, VolumeName};

use crate::operations::volume_moves;
use crate::records::change::By;
use crate::records::jobs::template;
use crate::records::state::Controller;

/// Moves that copy from one host at a time. More would share its disk, and keep jobs stopped for longer.
const MOVES_PER_HOST_MAX: usize = 2;

/// Volumes in one move; a transaction changes the record of each.
const VOLUMES_PER_MOVE_MAX: usize = 100;

/// The delay before a move that has failed is started again.
const RESTART_AFTER: Duration = Duration::from_secs(15);

pub(super) fn start_moves(controller: &Controller) -> Result<(), ApiError> {
    let store = &controller.store;
    for host in HOSTS.list(store, &[])?.0.into_iter().map(|row| row.value) {
        // A host that only reboots keeps its volumes.
        if host.state == HostState::Draining && !host.restarting && PRESENCE.get(store, &[host.id.as_str()])?.is_some()
        {
            empty(controller, &host.id)?;
        }
    }
    Ok(())
}

fn empty(controller: &Controller, host: &HostId) -> Result<(), ApiError> {
    let moves: Vec<VolumeMove> =
        VOLUME_MOVES.list(&controller.store, &[])?.0.into_iter().map(|row| row.value).collect();
    let is_copying = |one: &&VolumeMove| one.from == *host && one.phase.is_in_transit() && one.error.is_none();
    let mut copying = moves.iter().filter(is_copying).count();
    for (app, mut volumes) in volumes_by_app(&controller.store, host)? {
        let has_just_failed = |one: &VolumeMove| {
            let age = os::clock::wall().since(WallTime::from_unix_millis(one.ended_ms));
            one.phase == MovePhase::Failed && one.for_drain && age < RESTART_AFTER
        };
        let must_wait = moves.iter().any(|one| one.app == app && (!one.phase.is_final() || has_just_failed(one)));
        if must_wait || copying >= MOVES_PER_HOST_MAX {
            continue;
        }
        volumes.truncate(VOLUMES_PER_MOVE_MAX);
        let draft = VolumeMove { for_drain: true, ..volume_moves::draft(&app, volumes, host) };
        match volume_moves::start(controller, By::Platform, &draft, None) {
            Ok(_) => copying += 1,
            Err(error) if error.retryable => return Err(error),
            // The record lets `host drain` report the reason.
            Err(error) => {
                let ended_ms = os::clock::wall().unix_millis();
                let refused = VolumeMove { phase: MovePhase::Failed, error: Some(error), ended_ms, ..draft };
                volume_moves::add(controller, By::Platform, &refused)?;
            }
        }
    }
    Ok(())
}

/// The volumes that must be copied off a host. The members of datastores that replicate move by themselves.
fn volumes_by_app(store: &StoreClient, host: &HostId) -> Result<BTreeMap<AppId, Vec<VolumeName>>, ApiError> {
    let mut rows = VOLUMES.list(store, &[])?.0;
    rows.retain(|row| row.value.host == *host && !row.value.is_disposable(&row.id) && !row.value.missing);
    let mut found: BTreeMap<AppId, Vec<VolumeName>> = BTreeMap::new();
    if rows.is_empty() {
        return Ok(found);
    }
    let apps = APPS.list(store, &[])?.0;
    let deleted: Vec<AppId> =
        TRASH.list(store, &[])?.0.into_iter().filter_map(|row| Some(row.value.app?.app.id)).collect();
    let nobody = AppId::parse("deleted").expect("a literal that obeys the rule");
    for volume in rows.iter().filter_map(|row| VolumeName::parse(&row.id).ok()) {
        let owner = match apps.iter().map(|row| &row.value).find(|app| volume.is_of(&app.id)) {
            Some(app) if template::is_system(app) || app.datastore().is_some_and(|kind| kind.engine().replicates) => {
                continue;
            }
            Some(app) => &app.id,
            None => deleted.iter().find(|app| volume.is_of(app)).unwrap_or(&nobody),
        };
        found.entry(owner.clone()).or_default().push(volume);
    }
    Ok(found)
}
