//! Starts the moves that empty draining hosts. All volumes of an app on such a host move together, so they stay on one host.
//! The volumes of other apps that a Compose service mounts beside them go along.

use std::collections::BTreeMap;
use std::time::Duration;

use api::cell::{HOSTS, PRESENCE, VOLUMES};
use api::controller::VolumeMove;
use api::objects::{APPS, TRASH, VOLUME_MOVES};
use os::clock::WallTime;
use store_client::{Repeat, StoreClient, Txn};
use types::cell::MovePhase;
use types::compose::META_PROJECT;
use types::host::HostState;
use types::{ApiError, AppId, HostId, VolumeName};

use super::periodic::{Periodic, Subject, Trigger};
use crate::changes::volume_moves;
use crate::records::change::By;
use crate::records::jobs::template;
use crate::records::lookup::find_app_by_id;
use crate::records::resources::datastores;
use crate::records::state::Controller;

/// Moves that copy from one host at a time. More would share its disk, and keep jobs stopped for longer.
const MOVES_PER_HOST_MAX: usize = 2;

/// Volumes in one move; a transaction changes the record of each.
const VOLUMES_PER_MOVE_MAX: usize = 100;

/// The delay before a move that has failed is started again.
const RESTART_AFTER: Duration = Duration::from_secs(15);

/// The interval between checks for draining hosts, and between removals of records that are of no more use.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

pub(super) fn periodic() -> Periodic {
    let mut sweep_at = os::clock::now().after(SWEEP_INTERVAL);
    let pass = move |controller: &Controller, trigger| {
        let mut outcome = start_moves(controller);
        if trigger == Trigger::Request || os::clock::now() >= sweep_at {
            sweep_at = os::clock::now().after(SWEEP_INTERVAL);
            outcome = outcome.and(sweep(&controller.store));
        }
        outcome
    };
    Periodic {
        first: CHECK_INTERVAL,
        interval: CHECK_INTERVAL,
        work: "move volumes from draining hosts",
        pass: Box::new(pass),
        subject: Some(Subject {
            prefix: HOSTS.prefix(),
            has_work: |store| Ok(HOSTS.list(store, &[])?.0.iter().any(|row| row.value.state == HostState::Draining)),
        }),
    }
}

/// Delete the records of deleted volumes whose host was removed and cannot delete them.
fn sweep(store: &StoreClient) -> Result<(), ApiError> {
    for row in VOLUMES.select(store, |row| row.value.unwanted.then_some(row))? {
        if HOSTS.get(store, &[row.value.host.as_str()])?.is_none() {
            let key = VOLUMES.key(&[&row.id]);
            store.txn(Txn::new().if_unchanged(&key, row.revision).delete(&key), Repeat::Harmless)?;
        }
    }
    Ok(())
}

fn start_moves(controller: &Controller) -> Result<(), ApiError> {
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
    let mut moves: Vec<VolumeMove> = VOLUME_MOVES.select(&controller.store, |row| Some(row.value))?;
    let is_copying = |one: &&VolumeMove| one.from == *host && one.phase.is_in_transit() && one.error.is_none();
    let mut copying = moves.iter().filter(is_copying).count();
    let by_app = volumes_by_app(&controller.store, host)?;
    for app in by_app.keys() {
        if copying >= MOVES_PER_HOST_MAX {
            break;
        }
        let mut volumes = with_tied(&controller.store, &by_app, app, host)?;
        let has_just_failed = |one: &VolumeMove| {
            let age = os::clock::wall().since(WallTime::from_unix_millis(one.ended_ms));
            one.phase == MovePhase::Failed && one.for_drain && age < RESTART_AFTER
        };
        let is_related =
            |one: &VolumeMove| one.app == *app || one.volumes.iter().any(|volume| volumes.contains(volume));
        if moves.iter().any(|one| is_related(one) && (!one.phase.is_final() || has_just_failed(one))) {
            continue;
        }
        volumes.truncate(VOLUMES_PER_MOVE_MAX);
        let draft = VolumeMove { for_drain: true, ..volume_moves::draft(app, volumes, host) };
        match volume_moves::start(controller, By::Platform, &draft, None) {
            Ok(started) => {
                copying += 1;
                moves.push(started);
            }
            Err(error) if error.retryable => return Err(error),
            // The record lets `host drain` report the reason.
            Err(error) => {
                let ended_ms = os::clock::wall().unix_millis();
                let refused = VolumeMove { phase: MovePhase::Failed, error: Some(error), ended_ms, ..draft };
                volume_moves::add(controller, By::Platform, &refused)?;
                moves.push(refused);
            }
        }
    }
    Ok(())
}

/// The volumes of an app, followed by those of other apps that are tied to them.
fn with_tied(
    store: &StoreClient,
    by_app: &BTreeMap<AppId, Vec<VolumeName>>,
    app: &AppId,
    host: &HostId,
) -> Result<Vec<VolumeName>, ApiError> {
    let mut volumes = by_app[app].clone();
    if find_app_by_id(store, app)?.is_none_or(|row| !row.value.meta.contains_key(META_PROJECT)) {
        return Ok(volumes);
    }
    for own in &by_app[app] {
        for tied in volume_moves::group(store, app, own, host)? {
            if !volumes.contains(&tied) && by_app.values().any(|all| all.contains(&tied)) {
                volumes.push(tied);
            }
        }
    }
    Ok(volumes)
}

/// The volumes that must be copied off a host. The members of datastores that replicate move by themselves.
fn volumes_by_app(store: &StoreClient, host: &HostId) -> Result<BTreeMap<AppId, Vec<VolumeName>>, ApiError> {
    let mut rows = VOLUMES.select(store, Some)?;
    rows.retain(|row| row.value.host == *host && !row.value.is_disposable(&row.id) && !row.value.missing);
    let mut found: BTreeMap<AppId, Vec<VolumeName>> = BTreeMap::new();
    if rows.is_empty() {
        return Ok(found);
    }
    let apps = APPS.select(store, Some)?;
    let deleted: Vec<AppId> = TRASH.select(store, |row| Some(row.value.app?.app.id))?;
    let nobody = AppId::parse("deleted").expect("a literal that obeys the rule");
    for volume in rows.iter().filter_map(|row| VolumeName::parse(&row.id).ok()) {
        let owner = match apps.iter().map(|row| &row.value).find(|app| volume.is_of(&app.id)) {
            Some(app) if template::is_system(app) || datastores::replicates(store, app)? => {
                continue;
            }
            Some(app) => &app.id,
            None => deleted.iter().find(|app| volume.is_of(app)).unwrap_or(&nobody),
        };
        found.entry(owner.clone()).or_default().push(volume);
    }
    Ok(found)
}
