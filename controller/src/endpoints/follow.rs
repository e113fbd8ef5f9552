//! Waits for an operation's record to show its end.

use std::time::Duration;

use types::{ApiError, Fault};

use crate::records::state::Controller;

/// The bounds of the polling interval. It grows with the time spent waiting.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(100);

/// Call `read` until it has a result. The operation does not depend on this.
pub(super) fn until<T>(
    controller: &Controller,
    mut read: impl FnMut() -> Result<Option<T>, ApiError>,
) -> Result<T, ApiError> {
    let start = os::clock::now();
    loop {
        if let Some(result) = read()? {
            return Ok(result);
        }
        if controller.shutdown.wait_for((os::clock::now().since(start) / 20).clamp(POLL_MIN, POLL_MAX)) {
            let error = Fault::Unavailable.error("the controller is stopping, and another continues the operation");
            return Err(ApiError { retryable: true, ..error.hint("the same command follows it") });
        }
    }
}
