//! `ETag` and `If-Match` for the objects that a client reads, edits and sends back whole.

use data_encoding::HEXLOWER;
use rpc_server::serve::{Call, Exchange};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use types::{ApiError, Code};

use crate::records::change::json;

pub(super) fn of<T: Serialize>(object: &T) -> String {
    format!("\"{}\"", HEXLOWER.encode(&Sha256::digest(json(object))[..16]))
}

/// Respond with an object and its tag.
pub(super) fn respond<T: Serialize>(exchange: &mut Exchange<'_>, object: &T) -> Result<(), ApiError> {
    exchange.add_header("ETag", &of(object));
    exchange.json(200, object)
}

/// Refuse a request for another version than the one that `read` returns. Call it while the change is built, so that no other change
/// comes in between.
pub(super) fn check<T: Serialize>(call: &Call, read: impl FnOnce() -> Result<T, ApiError>) -> Result<(), ApiError> {
    let Some(wanted) = call.header("if-match") else { return Ok(()) };
    let current = of(&read()?);
    if wanted.split(',').map(str::trim).any(|tag| tag == current || tag == "*") {
        return Ok(());
    }
    let error = ApiError::retryable(Code::PreconditionFailed, "the object has changed since it was read");
    Err(error.hint("read it again, then repeat the change"))
}
