//! Creates the objects of an imported app, or deletes the app.
//!
//! The objects are created in one attempt. A controller that finds an attempt begun rolls it back, and the client repeats its request.

mod attempt;

use std::time::Duration;

use api::controller::{ImportRecord, ImportRun, ImportState, NewImport};
use api::objects::IMPORTS;
use os::clock::WallTime;
use stdx::Instant;
use store_client::table::{Row, Table};
use types::ApiError;
use types::access::{Grant, Principal};
use types::app::App;
use types::operation::Operation as Listed;

use self::attempt::Attempt;
use super::runner::{Open, Operation, State};
use crate::changes::imports;
use crate::limits::{IMPORT_HEARTBEAT, IMPORT_SILENCE_MAX};
use crate::records::change::{By, Caller, Change};
use crate::records::inputs;
use crate::records::state::Controller;

/// The record's revision, and the time at which it was first seen here, so that the clocks of hosts need not agree.
pub(super) struct Import {
    revision: u64,
    since: Instant,
}

/// Create the objects. Returns an error only if the record does not show the outcome.
fn attempt(controller: &Controller, row: &Row<ImportRecord>, run: &ImportRun) -> Result<(), ApiError> {
    let input = inputs::get::<(NewImport, Vec<String>)>(controller, &run.input, 0);
    let begun = ImportRecord { run: Some(ImportRun { has_begun: true, ..run.clone() }), ..row.value.clone() };
    let guard = store_client::Txn::new().if_unchanged(&IMPORTS.key(&[&row.id]), row.revision);
    let txn = IMPORTS.put_in(inputs::delete(guard, &run.input), &[&row.id], &begun);
    if !controller.store.txn(txn, store_client::Repeat::Harmless)?.succeeded {
        return Ok(());
    }
    let outcome = input.and_then(|(new, artifacts)| {
        let app = controller.app(begun.app.as_str())?.value;
        Attempt::new(controller, &inputs::caller(&run.author), &row.id, &app, &new).run(artifacts)
    });
    let Err(error) = outcome else { return Ok(()) };
    let failed = controller.writer.commit(By::Platform, || {
        let row = imports::find(controller, &row.id, &begun.app)?.filter(|row| row.value.state == ImportState::Running);
        Ok((row.map_or(Ok(Change::new()), |row| Import::cancel(controller, &row, error.clone()))?, ()))
    });
    failed.map(drop)
}

impl Operation for Import {
    type Record = ImportRecord;

    const NAME: &'static str = "import";
    const TABLE: Table<ImportRecord> = IMPORTS;

    fn state(record: &ImportRecord) -> State {
        match record.state {
            ImportState::Running | ImportState::RollingBack => {
                let ended_ms = record.run.as_ref().and_then(|run| run.rolled_back_ms);
                ended_ms.map_or(State::Open, |ms| State::Ended(WallTime::from_unix_millis(ms)))
            }
            ImportState::Complete { at_ms, .. } => State::Ended(WallTime::from_unix_millis(at_ms)),
        }
    }

    fn resume(_: &Controller, row: &Row<ImportRecord>) -> Result<Import, ApiError> {
        Ok(Import { revision: row.revision, since: os::clock::now() })
    }

    fn step(&mut self, controller: &Controller, row: &Row<ImportRecord>) -> Result<Duration, ApiError> {
        let record = &row.value;
        if row.revision != self.revision {
            *self = Import::resume(controller, row)?;
        }
        match &record.run {
            Some(run) if record.state == ImportState::Running && !run.has_begun => attempt(controller, row, run)?,
            // Its request is creating the objects for as long as it rewrites the record.
            None if os::clock::now().since(self.since) <= IMPORT_SILENCE_MAX => return Ok(IMPORT_HEARTBEAT),
            _ => {
                // The caller is only named in the audit log, so it needs no permissions.
                let principal = Principal::new(&record.created_by, Grant::default());
                let caller = Caller { principal, request: record.request.clone() };
                imports::roll_back(controller, By::Caller(&caller), &row.id, &record.app)?;
            }
        }
        Ok(Duration::ZERO)
    }

    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let rows = IMPORTS.select(&controller.store, Some)?.into_iter();
        let open = rows.filter(|row| row.value.app == app.id && Import::state(&row.value) == State::Open);
        let describe = |row: Row<ImportRecord>| {
            let is_running = row.value.state == ImportState::Running;
            let listed = Listed {
                id: row.id.clone(),
                summary: format!(
                    "import of the app: {}",
                    if is_running { "creating its objects" } else { "rolling back" }
                ),
                created_by: row.value.created_by.clone(),
                can_cancel: is_running,
                ..Listed::default()
            };
            (row, listed)
        };
        Ok(open.map(describe).collect())
    }

    /// The attempt notices it with its next heartbeat.
    fn cancel(_: &Controller, row: &Row<ImportRecord>, cause: ApiError) -> Result<Change, ApiError> {
        let run = row.value.run.clone().map(|run| ImportRun { failure: Some(cause), ..run });
        let record = ImportRecord { state: ImportState::RollingBack, run, ..row.value.clone() };
        Ok(imports::put(Change::new(), &row.id, &record))
    }
}
