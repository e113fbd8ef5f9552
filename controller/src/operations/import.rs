//! Rolls back an import whose heartbeat has stopped. Its request creates the objects: see `endpoints::imports`.

use std::time::Duration;

use api::controller::{ImportRecord, ImportState};
use api::objects::IMPORTS;
use os::clock::WallTime;
use stdx::Instant;
use store_client::table::{Row, Table};
use types::ApiError;
use types::access::{Grant, Principal};
use types::app::App;
use types::operation::Operation as Listed;

use super::runner::{Open, Operation, State};
use crate::changes::imports;
use crate::limits::{IMPORT_HEARTBEAT, IMPORT_SILENCE_MAX};
use crate::records::change::{By, Caller, Change};
use crate::records::state::Controller;

/// The record's revision, and the time at which it was first seen here, so that the clocks of hosts need not agree.
pub(super) struct Import {
    revision: u64,
    since: Instant,
}

impl Operation for Import {
    type Record = ImportRecord;

    const NAME: &'static str = "import";
    const TABLE: Table<ImportRecord> = IMPORTS;

    fn state(record: &ImportRecord) -> State {
        match record.state {
            ImportState::Running | ImportState::RollingBack => State::Open,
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
        } else if os::clock::now().since(self.since) > IMPORT_SILENCE_MAX {
            // The caller is only named in the audit log, so it needs no permissions.
            let principal = Principal { name: record.created_by.clone(), grant: Grant::default(), ends_ms: 0 };
            let caller = Caller { principal, request: record.request.clone() };
            imports::roll_back(controller, By::Caller(&caller), &row.id, &record.app)?;
        }
        Ok(IMPORT_HEARTBEAT)
    }

    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let rows = IMPORTS.list(&controller.store, &[])?.0.into_iter();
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

    /// The request notices it with its next heartbeat, and deletes the app.
    fn cancel(_: &Controller, row: &Row<ImportRecord>, _: ApiError) -> Result<Change, ApiError> {
        Ok(imports::put(Change::new(), &row.id, &ImportRecord { state: ImportState::RollingBack, ..row.value.clone() }))
    }
}
