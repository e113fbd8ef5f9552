//! Deletes the resources that are marked for deletion: those of deleted apps, and those that an operation could not delete.

use std::time::Duration;

use api::objects::PROVIDERS;
use types::ApiError;

use super::periodic::{Periodic, Subject};
use crate::changes::resources::provider;
use crate::records::change::By;
use crate::records::resources::{self, operation};
use crate::records::state::Controller;

/// Interval between checks for resources that are marked for deletion.
const COLLECT_EVERY: Duration = Duration::from_secs(3);

pub(super) fn periodic() -> Periodic {
    Periodic {
        first: COLLECT_EVERY,
        interval: COLLECT_EVERY,
        work: "remove the resources of deleted apps",
        pass: Box::new(|controller, _| collect(controller)),
        subject: Some(Subject {
            prefix: api::objects::RESOURCES.prefix(),
            has_work: |store| Ok(!resources::select(store, |resource| resource.unwanted)?.is_empty()),
        }),
    }
}

/// One that does not answer is told again later.
fn collect(controller: &Controller) -> Result<(), ApiError> {
    for row in resources::select(&controller.store, |resource| resource.unwanted)? {
        if operation::running(&controller.store)?.iter().any(|operation| operation.resource == row.value.id) {
            continue;
        }
        controller.store.check_term()?;
        let provider = PROVIDERS.get(&controller.store, &[row.value.provider.as_str()])?;
        let removed =
            provider.map_or(Ok(()), |provider| provider::remove(controller, &provider.value, &row.value.external_id));
        match removed {
            Ok(()) => resources::drop_row(controller, By::Platform, &row.value.id)?,
            Err(error) => {
                log::warn!(resource:% = row.id, error:% = error; "provider did not remove a resource of a deleted app; trying again")
            }
        }
    }
    Ok(())
}
