//! Changes a part of an object that an API only replaces whole.

use std::time::Duration;

use host_types::Code;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CallError, Client, Query};
use crate::endpoint::Endpoint;

/// Each lost attempt means that another client's change was stored, so this many clients at once all succeed.
const ATTEMPTS_MAX: u32 = 100;

/// The pause after a lost attempt grows by this much.
const BACKOFF: Duration = Duration::from_millis(2);

impl Client {
    /// Read an object with `get`, and send what `edit` makes of it to `put`. If the object has changed in between, that is
    /// repeated, so no other client's change is overwritten. A server that sends no `ETag` cannot tell.
    ///
    /// # Errors
    /// Those of the two calls, and of `edit`.
    pub fn edit<T: DeserializeOwned, Q: Serialize, R: DeserializeOwned, E: From<CallError>>(
        &self,
        get: &Endpoint<(), T>,
        put: &Endpoint<Q, R>,
        params: &[&str],
        query: Query<'_>,
        mut edit: impl FnMut(T) -> Result<Q, E>,
    ) -> Result<R, E> {
        let path = get.fill(params);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (text, conditional) = self.read_tagged(&path)?;
            let old =
                serde_json::from_slice(&text).map_err(|source| CallError::Decode { path: path.clone(), source })?;
            match conditional.call_query(put, params, query, &edit(old)?) {
                Err(CallError::Refused(error))
                    if error.code == Code::PreconditionFailed && error.retryable && attempts < ATTEMPTS_MAX =>
                {
                    os::clock::pause(BACKOFF * attempts);
                }
                outcome => return Ok(outcome?),
            }
        }
    }

    /// An object's JSON, and a client whose requests apply only to that version of it.
    fn read_tagged(&self, path: &str) -> Result<(Vec<u8>, Client), CallError> {
        let mut response = self.request(&http1::Method::Get, path, &[], super::Body::None)?;
        let conditional = match response.head.headers.get_str("etag") {
            Some(tag) => self.clone().header("If-Match", tag.to_owned()),
            None => self.clone(),
        };
        Ok((response.text(path)?, conditional))
    }
}
