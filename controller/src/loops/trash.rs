//! Purges the entries of the trash that have expired.

use std::time::Duration;

use controller_core::trash::{Due, due};
use types::ApiError;
use types::trash::TrashState;

use super::periodic::{Periodic, Subject};
use crate::changes::trash::purge;
use crate::records::change::By;
use crate::records::cluster::retention;
use crate::records::state::Controller;
use crate::records::trash;

/// Interval between checks. A shorter retention takes effect with the next one.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

pub(super) fn periodic() -> Periodic {
    Periodic {
        first: CHECK_INTERVAL,
        interval: CHECK_INTERVAL,
        work: "purge the trash",
        pass: Box::new(|controller, _| check(controller)),
        subject: Some(Subject {
            prefix: api::objects::TRASH.prefix(),
            has_work: |store| Ok(api::objects::TRASH.count(store, &[])? > 0),
        }),
    }
}

fn check(controller: &Controller) -> Result<(), ApiError> {
    let rows = trash::select(&controller.store, |_| true)?;
    if rows.is_empty() {
        return Ok(());
    }
    let days = retention::of_cluster(&controller.store)?.trash_days;
    let mut outcome = Ok(());
    for row in rows.iter().filter(|row| row.value.state == TrashState::Kept) {
        if due(&row.value.state, row.value.deleted_ms, days, os::clock::wall().unix_millis()) == Some(Due::Purge)
            && let Err(error) = purge::entry(controller, By::Platform, row)
        {
            outcome = Err(ApiError { message: format!("{}: {}", row.value.name, error.message), ..error });
        }
    }
    outcome
}
