//! Restores the staged objects of a backup file in their order, and ends the restore.
//!
//! Until its client has staged every object, the restore has changed nothing, and it lapses if the client stays away. From then on it
//! finishes. An object that exists is left as it is, so a step can be taken twice.

use std::time::Duration;

use api::controller::{BackupObject, DomainMigration, RestoreRun};
use api::objects::{LATEST, RESTORE_RUNS, RESTORES};
use os::clock::WallTime;
use store_client::table::{Row, Table};
use store_client::{Repeat, Txn};
use types::app::App;
use types::operation::Operation as Listed;
use types::{ApiError, Code};

use super::runner::{Open, Operation, Retries, State};
use crate::changes;
use crate::changes::routes::domain;
use crate::records::change::Caller;
use crate::records::change::{Change, now_text};
use crate::records::cluster::restore;
use crate::records::inputs;
use crate::records::state::Controller;

const POLL: Duration = Duration::from_millis(200);

/// The warnings that a record keeps, and the characters of each.
const WARNINGS_MAX: usize = 1_000;
const WARNING_CHARS_MAX: usize = 300;

pub(super) struct ClusterRestore {
    retries: Retries,
}

/// Write the record, unless it has changed since `earlier`. Returns whether it was written.
pub(crate) fn put(
    controller: &Controller,
    earlier: Option<&Row<RestoreRun>>,
    run: &RestoreRun,
) -> Result<bool, ApiError> {
    let mut txn = Txn::new().if_unchanged(&RESTORE_RUNS.key(&[LATEST]), earlier.map_or(0, |row| row.revision));
    if let Some(old) = earlier.map(|row| &row.value) {
        if old.input != run.input || run.ended_ms.is_some() {
            txn = inputs::delete(txn, &old.input);
        } else if old.restored < run.restored {
            txn = inputs::delete_item(txn, &old.input, old.restored);
        }
    }
    Ok(controller.store.txn(RESTORE_RUNS.put_in(txn, &[LATEST], run), Repeat::Harmless)?.succeeded)
}

/// Restore the next object. Returns whether the restore is complete.
fn advance(controller: &Controller, run: &mut RestoreRun) -> Result<bool, ApiError> {
    let caller = inputs::caller(&run.author);
    if run.restored == run.staged {
        return finish(controller, &caller, &run.backup);
    }
    let restored = inputs::get(controller, &run.input, run.restored)
        .and_then(|object: BackupObject| changes::restore::object(controller, &caller, &object))
        .map_err(|error| ApiError {
            message: format!("object {} of the backup: {}", run.restored, error.message),
            ..error
        })?;
    run.restored += 1;
    match (restored.warning, run.warnings.len()) {
        (Some(warning), ..WARNINGS_MAX) => run.warnings.push(warning.chars().take(WARNING_CHARS_MAX).collect()),
        (Some(_), WARNINGS_MAX) => run.warnings.push("more objects were left out or changed".to_owned()),
        _ => {}
    }
    Ok(false)
}

/// Add some routes under this cluster's domain, or record the end once there are all. Returns whether it has ended.
fn finish(controller: &Controller, caller: &Caller, backup: &str) -> Result<bool, ApiError> {
    let committed = controller.writer.commit(caller, || {
        let row = RESTORES.get(&controller.store, &[LATEST])?.filter(|row| row.value.backup.id == backup);
        let begun = row.ok_or_else(|| ApiError::not_found("restore of backup", backup))?.value;
        if begun.completed_at.is_some() {
            return Ok((Change::new(), true));
        }
        let old_domain = begun.backup.domain.clone();
        let migration = DomainMigration { domain: controller.domain()?, old_domain, ..DomainMigration::default() };
        Ok(match domain::some_routes(controller, &migration)? {
            (change, has_more) if has_more || !change.txn.is_empty() => (change, false),
            _ => (restore::record(&api::controller::ClusterRestore { completed_at: Some(now_text()), ..begun }), true),
        })
    });
    Ok(committed?.0)
}

impl Operation for ClusterRestore {
    type Record = RestoreRun;

    const NAME: &'static str = "cluster-restore";
    const TABLE: Table<RestoreRun> = RESTORE_RUNS;

    fn state(run: &RestoreRun) -> State {
        run.ended_ms.map_or(State::Open, |ms| State::Ended(WallTime::from_unix_millis(ms)))
    }

    fn resume(_: &Controller, _: &Row<RestoreRun>) -> Result<ClusterRestore, ApiError> {
        Ok(ClusterRestore { retries: Retries::default() })
    }

    fn step(&mut self, controller: &Controller, row: &Row<RestoreRun>) -> Result<Duration, ApiError> {
        let mut run = row.value.clone();
        let outcome = match run.deadline_ms {
            Some(deadline_ms) if os::clock::wall().unix_millis() < deadline_ms => return Ok(POLL),
            Some(_) => {
                Err(ApiError::new(Code::Conflict, "the restore lapsed, because its client sent no more objects"))
            }
            None => self.retries.judge(advance(controller, &mut run))?,
        };
        run.ended_ms = (outcome != Ok(false)).then(|| os::clock::wall().unix_millis());
        run.failure = outcome.err();
        put(controller, Some(row), &run)?;
        Ok(Duration::ZERO)
    }

    /// It concerns every app.
    fn of_app(controller: &Controller, _: &App) -> Result<Open<Self>, ApiError> {
        let row = RESTORE_RUNS.get(&controller.store, &[LATEST])?;
        let describe = |row: Row<RestoreRun>| {
            let run = &row.value;
            let listed = Listed {
                id: run.backup.clone(),
                summary: format!("restore of the cluster from a file: {} of {} objects", run.restored, run.staged),
                created_by: run.author.name.clone(),
                ..Listed::default()
            };
            (row, listed)
        };
        let is_restoring = |row: &Row<RestoreRun>| row.value.ended_ms.is_none() && row.value.deadline_ms.is_none();
        Ok(row.filter(is_restoring).map(describe).into_iter().collect())
    }
}
