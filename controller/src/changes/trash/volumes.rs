//! Moves a single volume into and out of the trash.
//!
//! Its host renames it to `deleted-ID`, a volume of no app, so that its name is free at once. The record is in the state
//! `Renaming` around that request. If the response is lost, the host's list of volumes shows the outcome.

use std::time::Duration;

use api::cell::{CLAIMS, HOSTS, LEDGERS, PRESENCE, VOLUMES};
use api::host as host_api;
use api::objects::TRASH;
use rpc::CallError;
use store_client::StoreClient;
use store_client::table::Row;
use types::app::App;
use types::cell::VolumeHome;
use types::trash::{TrashRecord, TrashState};
use types::{ApiError, Code, Fault, HostId, VolumeName};

use crate::limits::VOLUMES_MAX;
use crate::records::change::{By, Change};
use crate::records::cluster::hosts;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::trash;

/// Timeout of a request to a host. It is well below the time after which another controller checks the outcome.
const HOST_TIMEOUT: Duration = Duration::from_secs(60);

/// The location of a volume after a rename.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// It has entered the trash, and its old name is free.
    Deleted,
    /// It has not left the trash.
    StillInTrash,
    /// It is a volume of its app.
    NotInTrash,
}

fn renaming() -> TrashState {
    TrashState::Renaming { since_ms: os::clock::wall().unix_millis() }
}

/// Move a volume that no job uses to the trash. Returns false for a volume that is not kept, which the caller then deletes:
/// a build cache, a volume without a directory, or any volume while the store's disk is full.
pub(crate) fn delete(controller: &Controller, by: By<'_>, app: &App, volume: &VolumeName) -> Result<bool, ApiError> {
    if VolumeName::build_cache(&app.id).is_ok_and(|cache| cache == *volume) {
        return Ok(false);
    }
    let id = os::entropy::uuid();
    let kept = VolumeName::parse(&format!("deleted-{id}")).expect("a word and a UUID are a name");
    let name = volume.within(&app.id);
    let begun = controller.writer.commit(By::Platform, || {
        let home = VOLUMES.get(&controller.store, &[volume.as_str()])?;
        let home = home.ok_or_else(|| ApiError::not_found("volume", name))?.value;
        check_idle(&home, name)?;
        check_reachable(&controller.store, &home.host, name)?;
        trash::check_room(&controller.store, app)?;
        let blank = trash::blank(id.clone(), format!("{}/{name}", app.name), by, vec![app.clone()]);
        let record = TrashRecord { state: renaming(), volumes: vec![kept.clone()], ..blank };
        let change = Change::new().with(|txn| VOLUMES.put_in(txn, &[kept.as_str()], &new_home(&home)));
        Ok((trash::add(change, &record), home.host))
    });
    let host = match begun {
        Err(error) if error.fault() == Fault::StoreDiskFull => {
            log::warn!(volume:% = volume; "the disk is full, so a deleted volume skips the trash");
            return Ok(false);
        }
        begun => begun?.0,
    };
    match rename(controller, &id, &host, (volume, &kept), Outcome::Deleted) {
        Err(error) if error.fault() == Fault::VolumeNotFound => Ok(false),
        Err(error) if error.code == Code::NoSuchEndpoint => {
            let error = ApiError::new(Code::Conflict, format!("host {host} is too old to keep a deleted volume"));
            Err(error.hint("upgrade that host, or delete the volume permanently with --purge"))
        }
        renamed => renamed.map(|()| true),
    }
}

/// The record for the new name of a volume. The host clears `blank` when the directory has that name.
fn new_home(old: &VolumeHome) -> VolumeHome {
    VolumeHome { each_host: old.each_host, blank: true, ..VolumeHome::on(old.host.clone()) }
}

/// Refuse a volume that is being moved or restored.
fn check_idle(home: &VolumeHome, name: &str) -> Result<(), ApiError> {
    let Some(reason) = &home.held else { return Ok(()) };
    Err(ApiError::new(Code::Conflict, format!("volume {name} is busy: {reason}")).hint("try again when that has ended"))
}

/// Refuse a rename on a host that is down: its outcome would stay unknown until the host returns.
fn check_reachable(store: &StoreClient, host: &HostId, name: &str) -> Result<(), ApiError> {
    if PRESENCE.get(store, &[host.as_str()])?.is_some() {
        return Ok(());
    }
    let error = Fault::HostAbsent.error(format!("volume {name} is on host {host}, which is unreachable"));
    Err(error.hint(format!("try again when it is back; if it is lost, run `slipway host remove --force {host}` first")))
}

/// The record of a volume, unless its host was removed.
fn surviving_home(store: &StoreClient, volume: &VolumeName) -> Result<Option<Row<VolumeHome>>, ApiError> {
    let Some(home) = VOLUMES.get(store, &[volume.as_str()])? else { return Ok(None) };
    Ok(HOSTS.get(store, &[home.value.host.as_str()])?.map(|_| home))
}

/// Bring a volume back as `name`, or under its old name. Returns `APP/VOLUME`.
pub(crate) fn undelete(
    controller: &Controller,
    by: By<'_>,
    row: &Row<TrashRecord>,
    name: Option<&str>,
) -> Result<String, ApiError> {
    let store = &controller.store;
    let record = &row.value;
    let (Some(owner), Some(kept)) = (record.owners.first(), record.volumes.first()) else {
        return Err(trash::missing(&row.id));
    };
    let name = name.unwrap_or_else(|| short_name(record));
    let volume = VolumeName::of_app(&owner.id, name).map_err(|error| ApiError::invalid("name", error.rule))?;
    let taken = || {
        ApiError::new(Code::ObjectExists, format!("the app has another volume {name}"))
            .hint(format!("undelete it under another name: slipway undelete {:.8} --as NAME", row.id))
    };
    check_snapshots(controller, (kept, &volume), &row.id)?;
    let ((host, shown), _) = controller.writer.commit(By::Platform, || {
        if TRASH.get(store, &[&row.id])?.is_none_or(|now| now.revision != row.revision) {
            return Err(ApiError::retryable(Code::Conflict, format!("volume {} is being changed", record.name)));
        }
        let app = find_app_by_id(store, &owner.id)?.ok_or_else(|| {
            let text = format!("volume {} belonged to app {}, which is deleted", record.name, owner.name);
            ApiError::new(Code::Conflict, text).hint("undelete that app first")
        })?;
        let home = surviving_home(store, kept)?.ok_or_else(|| {
            let error = Fault::VolumeNotFound.error(format!("volume {} was lost with its host", record.name));
            error.hint(format!("`slipway trash purge {:.8}` removes its entry", row.id))
        })?;
        check_idle(&home.value, &record.name)?;
        check_reachable(store, &home.value.host, &record.name)?;
        let key = VOLUMES.key(&[volume.as_str()]);
        let change = match VOLUMES.get(store, &[volume.as_str()])? {
            // The record outlives the volume, so only the host knows whether the name is free.
            Some(other) if other.value.host == home.value.host && !other.value.unwanted => Change::new(),
            Some(other) => rehome(store, &other, &home.value)?.ok_or_else(taken)?,
            None => {
                check_count(controller, &app.value)?;
                Change::new()
                    .with(|txn| VOLUMES.put_in(txn.if_absent(&key), &[volume.as_str()], &new_home(&home.value)))
            }
        };
        let shown = format!("{}/{name}", app.value.name);
        Ok((trash::enter(change, row, renaming()), (home.value.host, shown)))
    })?;
    let renamed = rename(controller, &row.id, &host, (kept, &volume), Outcome::NotInTrash);
    renamed.map_err(|error| if error.code == Code::ObjectExists { taken() } else { error })?;
    controller.writer.commit(by, || {
        Ok((trash::announce(store, Change::new(), "undelete", record, &format!("volume {shown} was undeleted"))?, ()))
    })?;
    Ok(shown)
}

/// Move the record of a free name to the host of a deleted volume, from which a drain may have separated it. Returns
/// `None` if the name is not free.
fn rehome(store: &StoreClient, other: &Row<VolumeHome>, kept: &VolumeHome) -> Result<Option<Change>, ApiError> {
    let host = [other.value.host.as_str()];
    // Before the claims: a job that is placed afterwards changes the ledger.
    let ledger = LEDGERS.get(store, &host)?;
    let claims = CLAIMS.list(store, &host)?.0;
    let is_claimed =
        claims.iter().flat_map(|row| &row.value.spec.volumes).any(|mount| mount.volume.as_str() == other.id);
    if !other.value.blank || other.value.unwanted || other.value.held.is_some() || is_claimed {
        return Ok(None);
    }
    Ok(Some(Change::new().with(|txn| {
        let txn = match &ledger {
            Some(ledger) => txn.if_unchanged(&LEDGERS.key(&host), ledger.revision),
            None => txn.if_absent(&LEDGERS.key(&host)),
        };
        VOLUMES.put_in(txn.if_unchanged(&VOLUMES.key(&[&other.id]), other.revision), &[&other.id], &new_home(kept))
    })))
}

/// Refuse a free name that has snapshots on another host than the deleted volume. [`rehome`] would abandon them.
fn check_snapshots(
    controller: &Controller,
    (kept, volume): (&VolumeName, &VolumeName),
    id: &str,
) -> Result<(), ApiError> {
    let store = &controller.store;
    let (Some(home), Some(other)) = (surviving_home(store, kept)?, surviving_home(store, volume)?) else {
        return Ok(());
    };
    let host = &other.value.host;
    if !other.value.blank || *host == home.value.host {
        return Ok(());
    }
    let client = hosts::client(controller, host).timeout(Some(HOST_TIMEOUT));
    let snapshots = client.call(&host_api::SNAPSHOTS, &[], &()).map_err(|error| hosts::told(host, error))?;
    if snapshots.iter().all(|snapshot| snapshot.volume != *volume) {
        return Ok(());
    }
    let text = format!("that name has snapshots on {host}, but the deleted volume is on {}", home.value.host);
    let hint = format!("delete the snapshots, or choose another name: slipway undelete {id:.8} --as NAME");
    Err(ApiError::new(Code::ObjectExists, text).hint(hint))
}

fn check_count(controller: &Controller, app: &App) -> Result<(), ApiError> {
    if api::cell::volumes_of(&controller.store, &app.id)?.len() < VOLUMES_MAX {
        return Ok(());
    }
    let text = format!("{} has {VOLUMES_MAX} volumes, and no app may have more", app.name);
    Err(Fault::OverLimit.error(text).hint("undelete it under its old name"))
}

/// Have a host rename a volume, and record the outcome if it is known.
fn rename(
    controller: &Controller,
    id: &str,
    host: &HostId,
    (from, to): (&VolumeName, &VolumeName),
    success: Outcome,
) -> Result<(), ApiError> {
    let client = hosts::client(controller, host).timeout(Some(HOST_TIMEOUT));
    let result = client.call(&host_api::VOLUME_RENAME, &[from.as_str()], to);
    let failure = if success == Outcome::Deleted { Outcome::NotInTrash } else { Outcome::StillInTrash };
    match &result {
        Ok(()) => settle(controller, id, success)?,
        Err(CallError::Connect { .. }) => settle(controller, id, failure)?,
        Err(CallError::Refused(error)) if error.code.status() < 500 => settle(controller, id, failure)?,
        // The host may have renamed the volume, or may still do so.
        Err(_) => {}
    }
    result.map_err(|error| hosts::told(host, error))
}

/// Record the outcome of a rename whose response was lost.
pub(crate) fn check(controller: &Controller, record: &TrashRecord) -> Result<(), ApiError> {
    let Some(kept) = record.volumes.first() else { return Ok(()) };
    let Some(home) = surviving_home(&controller.store, kept)? else {
        return settle(controller, &record.id, Outcome::NotInTrash);
    };
    let host = &home.value.host;
    let client = hosts::client(controller, host).timeout(Some(HOST_TIMEOUT));
    let volumes = client.call(&host_api::VOLUMES, &[], &()).map_err(|error| hosts::told(host, error))?;
    let exists = |name: &VolumeName| volumes.iter().any(|volume| volume.name == *name);
    let outcome = match (exists(kept), old_name(record).as_ref().is_some_and(exists)) {
        (true, false) => Outcome::Deleted,
        (true, true) => Outcome::StillInTrash,
        (false, _) => Outcome::NotInTrash,
    };
    settle(controller, &record.id, outcome)
}

/// The volume's name within its app before the deletion.
fn short_name(record: &TrashRecord) -> &str {
    record.name.rsplit('/').next().unwrap_or_default()
}

fn old_name(record: &TrashRecord) -> Option<VolumeName> {
    VolumeName::of_app(&record.owners.first()?.id, short_name(record)).ok()
}

/// Let the next job that mounts the old name get an empty volume. The record stays, because the snapshots are on its host.
fn free_name(store: &StoreClient, record: &TrashRecord) -> Result<Change, ApiError> {
    let home = |name: Option<&VolumeName>| name.map_or(Ok(None), |name| VOLUMES.get(store, &[name.as_str()]));
    let (Some(old), Some(kept)) = (home(old_name(record).as_ref())?, home(record.volumes.first())?) else {
        return Ok(Change::new());
    };
    if old.value.host != kept.value.host {
        return Ok(Change::new());
    }
    let blank = VolumeHome { blank: true, missing: false, ..old.value };
    Ok(Change::new()
        .with(|txn| VOLUMES.put_in(txn.if_unchanged(&VOLUMES.key(&[&old.id]), old.revision), &[&old.id], &blank)))
}

fn settle(controller: &Controller, id: &str, outcome: Outcome) -> Result<(), ApiError> {
    controller.writer.commit(By::Platform, || {
        let row = TRASH.get(&controller.store, &[id])?;
        let change = match row.filter(|row| matches!(row.value.state, TrashState::Renaming { .. })) {
            None => Change::new(),
            Some(row) if outcome == Outcome::Deleted => {
                trash::enter(free_name(&controller.store, &row.value)?, &row, TrashState::Kept)
            }
            Some(row) if outcome == Outcome::StillInTrash => trash::enter(Change::new(), &row, TrashState::Kept),
            Some(row) => row.value.volumes.iter().fold(trash::remove(Change::new(), &row), |change, kept| {
                change.with(|txn| txn.delete(&VOLUMES.key(&[kept.as_str()])))
            }),
        };
        Ok((change, ()))
    })?;
    Ok(())
}
