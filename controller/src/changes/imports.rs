//! Records of imports, and the rollback of one that failed or was abandoned.
//!
//! The record is written in the transaction that creates the app. It leaves the state `Running` once: to `Complete`, or to
//! `RollingBack`.

pub(crate) mod core;

use api::controller::{ImportRecord, ImportState};
use api::objects::{DELETING, IMPORTS};
use store_client::table::Row;
use types::{ApiError, AppId};

use crate::changes::apps;
use crate::records::change::{By, Change};
use crate::records::inputs;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;

pub(crate) fn put(change: Change, id: &str, record: &ImportRecord) -> Change {
    change.with(|txn| IMPORTS.put_in(txn, &[id], record))
}

/// The record of the attempt that created `app`. After a rollback, another attempt can have the same ID.
pub(crate) fn find(controller: &Controller, id: &str, app: &AppId) -> Result<Option<Row<ImportRecord>>, ApiError> {
    Ok(IMPORTS.get(&controller.store, &[id])?.filter(|row| row.value.app == *app))
}

/// Delete the app of an import, and then its record, unless the import is complete. Safe to repeat.
pub(crate) fn roll_back(controller: &Controller, by: By<'_>, id: &str, app: &AppId) -> Result<(), ApiError> {
    let (is_incomplete, _) = controller.writer.commit(By::Platform, || {
        Ok(match find(controller, id, app)?.map(|row| row.value) {
            None | Some(ImportRecord { state: ImportState::Complete { .. }, .. }) => (Change::new(), false),
            Some(record) => (put(Change::new(), id, &ImportRecord { state: ImportState::RollingBack, ..record }), true),
        })
    })?;
    if !is_incomplete {
        return Ok(());
    }
    if let Some(row) = find_app_by_id(&controller.store, app)? {
        apps::remove(controller, by, &row.value)?;
    } else if let Some(row) = DELETING.get(&controller.store, &[app.as_str()])? {
        apps::remove_rest(controller, &row.value)?;
    }
    log::info!(import = id, app:% = app; "import rolled back");
    forget(controller, id, app)
}

/// Delete the record of an import, unless it has an error for the caller.
fn forget(controller: &Controller, id: &str, app: &AppId) -> Result<(), ApiError> {
    controller.writer.commit(By::Platform, || {
        let Some(Row { value: mut record, .. }) = find(controller, id, app)? else { return Ok((Change::new(), ())) };
        let change = Change::new().with(|txn| txn.for_each(&record.run, |txn, run| inputs::delete(txn, &run.input)));
        let Some(run) = record.run.as_mut().filter(|run| run.failure.is_some()) else {
            return Ok((change.with(|txn| txn.delete(&IMPORTS.key(&[id]))), ()));
        };
        run.rolled_back_ms = Some(os::clock::wall().unix_millis());
        Ok((put(change, id, &record), ()))
    })?;
    Ok(())
}
