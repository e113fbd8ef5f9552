//! Purges expired and evicted entries of the trash, and finishes interrupted deletes and undeletes.

use std::time::Duration;

use controller_core::trash::{Due, due};
use types::ApiError;

use crate::changes::trash::{delete, purge, undelete, volumes};
use crate::records::change::By;
use crate::records::cluster::retention;
use crate::records::state::Controller;
use crate::records::trash;

/// Interval between checks. A host with a nearly full disk waits for the purge of the entries that it has evicted.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Run until the term ends.
pub(crate) fn run(controller: &Controller) {
    while !controller.shutdown.wait_for(CHECK_INTERVAL) {
        if let Err(error) = check(controller) {
            log::warn!(error:% = error; "failed to read the trash; retrying");
        }
    }
}

fn check(controller: &Controller) -> Result<(), ApiError> {
    let rows = trash::rows(&controller.store)?;
    if rows.is_empty() {
        return Ok(());
    }
    let days = retention::of_cluster(&controller.store)?.trash_days;
    for row in &rows {
        let result = match due(&row.value.state, row.value.deleted_ms, days, os::clock::wall().unix_millis()) {
            None => Ok(()),
            Some(Due::FinishDelete) => delete::finish(controller, &row.id),
            Some(Due::FinishUndelete) => undelete::finish(controller, &row.id).map(drop),
            Some(Due::CheckRename) => volumes::check(controller, &row.value),
            Some(Due::Purge) => purge::entry(controller, By::Platform, row),
        };
        if let Err(error) = result {
            log::warn!(entry:% = row.value.name, error:% = error; "failed to process an entry of the trash; retrying");
        }
    }
    Ok(())
}
