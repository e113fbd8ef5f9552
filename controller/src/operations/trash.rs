//! Finishes a delete, an undelete or a rename of a volume that its request has left unfinished.

use std::time::Duration;

use api::objects::TRASH;
use controller_core::trash::{Due, due};
use stdx::Instant;
use store_client::table::{Row, Table};
use types::ApiError;
use types::app::App;
use types::operation::Operation as Listed;
use types::trash::{TrashRecord, TrashState};

use super::runner::{Open, Operation, State};
use crate::changes::trash::{delete, purge, undelete, volumes};
use crate::records::change::By;
use crate::records::cluster::retention;
use crate::records::state::Controller;

/// The time for which a delete is left to its request, and the interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct TrashChange {
    since: Instant,
}

impl Operation for TrashChange {
    type Record = TrashRecord;

    const NAME: &'static str = "trash";
    const TABLE: Table<TrashRecord> = TRASH;

    fn state(record: &TrashRecord) -> State {
        if record.state == TrashState::Kept { State::Idle } else { State::Open }
    }

    fn resume(_: &Controller, _: &Row<TrashRecord>) -> Result<TrashChange, ApiError> {
        Ok(TrashChange { since: os::clock::now() })
    }

    fn step(&mut self, controller: &Controller, row: &Row<TrashRecord>) -> Result<Duration, ApiError> {
        let days = retention::of_cluster(&controller.store)?.trash_days;
        match due(&row.value.state, row.value.deleted_ms, days, os::clock::wall().unix_millis()) {
            Some(Due::FinishDelete) if os::clock::now().since(self.since) < CHECK_INTERVAL => {}
            Some(Due::FinishDelete) => delete::finish(controller, &row.id)?,
            Some(Due::FinishUndelete) => drop(undelete::finish(controller, &row.id)?),
            Some(Due::CheckRename) => volumes::check(controller, &row.value)?,
            Some(Due::Purge) => purge::entry(controller, By::Platform, row)?,
            None => {}
        }
        Ok(CHECK_INTERVAL)
    }

    /// An app that is being deleted cannot be named, so only its undelete is listed.
    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let row = TRASH.get(&controller.store, &[app.id.as_str()])?.filter(|row| row.value.state != TrashState::Kept);
        let summary = "undelete of the app: putting back its routes, tasks and jobs".to_owned();
        Ok(Vec::from_iter(row.map(|row| (row, Listed { id: app.id.to_string(), summary, ..Listed::default() }))))
    }
}
