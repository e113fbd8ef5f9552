//! Makes sure that each datastore has a current backup outside the cluster, and expires the archives of deleted ones.

use std::time::Duration;

use api::backup_tables::{SAVED_DATASTORES, SavedDatastore, Settings};
use api::controller::{self as endpoints, Tool};
use api::objects::{APPS, RESOURCES, TRASH};
use os::clock::WallTime;
use pg_appliance::member_api::{folder_of, move_to};
use pg_appliance_core::lineage;
use store_client::{StoreClient, Txn};
use types::ApiError;
use types::datastore::View;

use crate::context::{Result, failed, now_ms, transient};
use crate::restic::Repository;
use crate::task::Task;

/// Timeouts for a datastore to list its backups and to take one, so that a hung member cannot stop all other backups.
const LIST_TIMEOUT: Duration = Duration::from_mins(5);
const BACKUP_TIMEOUT: Duration = Duration::from_hours(6);

/// Returns the failures of single datastores.
pub(super) fn save(
    task: &Task<'_>,
    repository: &Repository,
    settings: &Settings,
    since_ms: u64,
) -> Result<Vec<ApiError>> {
    let options = task.options;
    let mut errors = Vec::new();
    for view in api::datastore::views(&options.store)? {
        let id = [view.wanted.app.as_str()];
        let before = SAVED_DATASTORES.get(&options.store, &id)?.map(|row| row.value);
        let (saved_ms, interval_ms) = before.map_or((0, 0), |row| (row.saved_ms, row.interval_ms));
        if interval_ms == since_ms || view.wanted.temporary || APPS.get(&options.store, &id)?.is_none() {
            continue;
        }
        let begun_ms = now_ms();
        let saved = move_to(&repository.bucket, &options.store, &options.run_dir, id[0])
            .and_then(|()| back_up(task, &view, saved_ms > 0));
        if saved.is_err() && is_deleted(&options.store, id[0])? {
            continue;
        }
        let (saved_ms, interval_ms) = if saved.is_ok() { (begun_ms, since_ms) } else { (saved_ms, interval_ms) };
        let row = SavedDatastore { history: view.wanted.history, seen_ms: now_ms(), saved_ms, interval_ms };
        while !options.commit_for(settings, SAVED_DATASTORES.put_in(Txn::new(), &id, &row))? {}
        errors.extend(
            saved.err().map(|error| ApiError {
                message: format!("datastore {}: {}", view.wanted.name, error.message),
                ..error
            }),
        );
    }
    Ok(errors)
}

/// Whether a datastore is gone, or is being deleted. That ends its backup, and is no failure of the backups.
fn is_deleted(store: &StoreClient, id: &str) -> Result<bool> {
    Ok(APPS.get(store, &[id])?.is_none() || RESOURCES.get(store, &[id])?.is_some_and(|row| row.value.unwanted))
}

/// An engine with a continuous log needs only a base backup of its current epoch. Any other needs a backup in this interval. So
/// does the first backup at a destination: an earlier stay there has left a log with a gap.
fn back_up(task: &Task<'_>, view: &View, was_saved: bool) -> Result<()> {
    // One that is being created or restored takes its first backup by itself.
    let Some(state) = view.state.as_ref().filter(|state| state.source.is_none()) else { return Ok(()) };
    if view.serving().is_none() {
        return Err(transient("it has no primary that accepts writes"));
    }
    let kind = view.wanted.kind;
    let tool = |tool, timeout| {
        task.options.controller().timeout(Some(timeout)).call(
            &endpoints::DATASTORE_TOOL,
            &[kind.as_str(), view.wanted.app.as_str()],
            &tool,
        )
    };
    let ended_ms = |row: &Vec<String>| Some(WallTime::parse(row.first()?)?.unix_millis());
    let is_current = kind.engine().has_log
        && was_saved
        && tool(Tool::Backups, LIST_TIMEOUT)?.rows.last().and_then(ended_ms).is_some_and(|ms| ms >= state.epoch);
    if !is_current {
        task.step(&format!("Backing up datastore {}", view.wanted.name))?;
        tool(Tool::Backup, BACKUP_TIMEOUT)?;
    }
    Ok(())
}

/// Remove this cluster's history of the datastores that no retained backup refers to.
pub(super) fn expire(task: &Task<'_>, repository: &Repository, settings: &Settings) -> Result<()> {
    let store = &task.options.store;
    let keep_ms = u64::from(settings.schedule.keep_days) * 86_400_000 + 2 * settings.schedule.every_s * 1_000;
    for row in SAVED_DATASTORES.scan(store) {
        let row = row?;
        let id = [row.id.as_str()];
        if now_ms() < row.value.seen_ms + keep_ms || APPS.get(store, &id)?.is_some() || TRASH.get(store, &id)?.is_some()
        {
            continue;
        }
        let folder = folder_of(&row.id);
        for object in repository.bucket.list(&folder).map_err(failed("list an archive"))? {
            if lineage::is_within(row.value.history, &object.name[folder.len()..]) {
                repository.bucket.remove(&object.name).map_err(failed("remove an archive"))?;
            }
        }
        SAVED_DATASTORES.delete(store, &id)?;
    }
    Ok(())
}
