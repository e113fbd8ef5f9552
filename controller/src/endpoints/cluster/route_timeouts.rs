//! The timeouts of client connections. Routers watch the setting.

use api::controller::Restored;
use api::router::{TIMEOUTS, TIMEOUTS_ROW, stored_timeouts};
use rpc_server::serve::Call;
use types::ApiError;
use types::route::ClientTimeouts;

use crate::endpoints::etag;
use crate::records::change::{Change, json};
use crate::records::state::Controller;

/// `GET /route-timeouts`
pub(crate) fn get(controller: &Controller) -> Result<ClientTimeouts, ApiError> {
    Ok(stored_timeouts(&controller.store)?.unwrap_or_default())
}

/// `PUT /route-timeouts`
pub(crate) fn set(controller: &Controller, call: &Call, timeouts: ClientTimeouts) -> Result<ClientTimeouts, ApiError> {
    timeouts.check()?;
    controller.writer.commit(call, || {
        etag::check(call, || get(controller))?;
        let change = Change::new()
            .compared(&get(controller)?, &timeouts)
            .with(|txn| TIMEOUTS.put_in(txn, &[TIMEOUTS_ROW], &timeouts));
        Ok((change.tell(None, "route_timeouts", TIMEOUTS_ROW, json(&timeouts)), ()))
    })?;
    Ok(timeouts)
}

/// Take the setting of a backup, unless this cluster has its own.
pub(crate) fn restore(controller: &Controller, call: &Call, timeouts: ClientTimeouts) -> Result<Restored, ApiError> {
    if stored_timeouts(&controller.store)?.is_none() {
        set(controller, call, timeouts)?;
    }
    Ok(Restored::default())
}
