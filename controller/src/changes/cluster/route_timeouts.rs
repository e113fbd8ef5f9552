//! The timeouts of client connections. Routers watch the setting.

use api::controller::Restored;
use api::router::{TIMEOUTS, TIMEOUTS_ROW, stored_timeouts};
use types::ApiError;
use types::route::ClientTimeouts;

use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::state::Controller;

pub(crate) fn get(controller: &Controller) -> Result<ClientTimeouts, ApiError> {
    Ok(stored_timeouts(&controller.store)?.unwrap_or_default())
}

pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    timeouts: ClientTimeouts,
    precondition: impl Fn() -> Result<(), ApiError>,
) -> Result<ClientTimeouts, ApiError> {
    timeouts.check()?;
    controller.writer.commit(caller, || {
        precondition()?;
        let change = Change::new()
            .compared(&get(controller)?, &timeouts)
            .with(|txn| TIMEOUTS.put_in(txn, &[TIMEOUTS_ROW], &timeouts));
        Ok((change.tell(None, "route_timeouts", TIMEOUTS_ROW, json(&timeouts)), ()))
    })?;
    Ok(timeouts)
}

/// Take the setting of a backup, unless this cluster has its own.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    timeouts: ClientTimeouts,
) -> Result<Restored, ApiError> {
    if stored_timeouts(&controller.store)?.is_none() {
        set(controller, caller, timeouts, || Ok(()))?;
    }
    Ok(Restored::default())
}
