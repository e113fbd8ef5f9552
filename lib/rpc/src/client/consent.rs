//! Puts the harms of a request to the user before the server carries it out.

use std::sync::Arc;

use host_types::harm::{ASK, CONSENT, Harm};
use host_types::{ApiError, Fault};
use http1::Method;

use super::{Body, CallError, Client, Response};

/// The user of a client.
pub trait Consenter: std::fmt::Debug + Send + Sync {
    /// Accept the harms of a request.
    ///
    /// # Errors
    /// If the user declines. The request then fails with this error.
    fn decide(&self, harms: &[Harm]) -> Result<(), ApiError>;

    /// Report that the server has accepted the request.
    fn accepted(&self, harms: &[Harm]);
}

impl Client {
    /// Let `user` decide on each request that the server reports as harmful. An earlier server reports none.
    #[must_use]
    pub fn consenting(mut self, user: Arc<dyn Consenter>) -> Client {
        self.consenter = Some(user);
        self
    }

    pub(super) fn request_with_consent(
        &self,
        user: &dyn Consenter,
        method: &Method,
        path: &str,
        json: &[u8],
    ) -> Result<Response, CallError> {
        let send = |consent: &str| {
            self.request(method, path, &[("Content-Type", "application/json"), (CONSENT, consent)], Body::json(json))
        };
        let detail = match send(ASK) {
            Err(CallError::Refused(error)) if error.fault() == Fault::ConsentRequired => {
                error.detail.unwrap_or_default()
            }
            outcome => return outcome,
        };
        user.decide(&detail.harms)?;
        let response = send(&detail.consent)?;
        user.accepted(&detail.harms);
        Ok(response)
    }
}
