//! Requests to an ACME server: signatures, nonces and problems (RFC 8555, 6).

use api::acme::{AcmeSettings, Binding, split_url};
use os::text::chain;
use outbound::{Client, Options, Trust};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trust::Secret;

use crate::Error;
use crate::core::plan::{Cause, Failure};
use crate::limits::{ERROR_CHARS_MAX, NONCE_TRIES_MAX, RESPONSE_BYTES_MAX, RESPONSE_TIMEOUT};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    new_nonce: String,
    new_account: String,
    new_order: String,
    /// Present if the server supports RFC 9773.
    renewal_info: Option<String>,
}

/// A problem document (RFC 8555, 6.7).
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    #[serde(rename = "type")]
    kind: String,
    pub(crate) detail: String,
}

#[derive(Debug)]
pub(crate) struct Response {
    status: u16,
    location: Option<String>,
    pub(crate) retry_after_ms: u64,
    pub(crate) body: Vec<u8>,
}

/// One account at one server.
pub(crate) struct Server {
    client: Client,
    directory: Directory,
    nonce: Option<String>,
    pub(crate) key: Secret,
    pub(crate) account: Option<String>,
}

fn unavailable(why: impl Into<String>) -> Error {
    Error::new(Cause::Unavailable, why)
}

impl Server {
    pub(crate) fn open(settings: &AcmeSettings, key: Secret, account: Option<String>) -> Result<Server, Error> {
        let trust = match settings.authorities.trim() {
            "" => Trust::System { extra: Vec::new() },
            pem => Trust::Only(pem.into()),
        };
        let client = Client::new(Options { trust, stall_timeout: RESPONSE_TIMEOUT, ..Options::default() });
        let client = client.map_err(|error| unavailable(chain(&error)))?;
        let mut server = Server { client, directory: Directory::default(), nonce: None, key, account };
        server.directory = server.send("GET", &settings.directory, &[])?.accepted()?.json()?;
        Ok(server)
    }

    /// Create the account, or update its email address.
    pub(crate) fn register(&mut self, email: &str, binding: Option<Binding>) -> Result<(), Error> {
        let contact = if email.is_empty() { json!([]) } else { json!([format!("mailto:{email}")]) };
        if let Some(url) = self.account.clone() {
            return self.post(&url, Some(json!({ "contact": contact }))).map(drop);
        }
        let mut new = json!({ "contact": contact, "termsOfServiceAgreed": true });
        if let Some(Binding { id, key }) = binding {
            let header = json!({ "alg": "HS256", "kid": id, "url": self.directory.new_account });
            let bound = self.key.bound(&header.to_string(), &key.0).and_then(|signed| signed.parse().ok());
            new["externalAccountBinding"] =
                bound.ok_or_else(|| Error::new(Cause::Refused, "the external account key is not base64url"))?;
        }
        self.account = Some(self.post(&self.directory.new_account.clone(), Some(new))?.location()?);
        Ok(())
    }

    /// Request the renewal information of a certificate, which needs no account. `None` if the server has no such resource.
    pub(crate) fn renewal_info(&mut self, certificate: &str) -> Result<Option<Response>, Error> {
        let Some(base) = &self.directory.renewal_info else { return Ok(None) };
        let url = format!("{}/{certificate}", base.trim_end_matches('/'));
        self.send("GET", &url, &[])?.accepted().map(Some)
    }

    /// Create an order and return its URL. `replaces` identifies the certificate that it renews (RFC 9773, 5).
    pub(crate) fn new_order(&mut self, domain: &str, replaces: Option<&str>) -> Result<String, Error> {
        let new = json!({ "identifiers": [{ "type": "dns", "value": domain }] });
        if let Some(replaces) = replaces.filter(|_| self.directory.renewal_info.is_some()) {
            let mut renewal = new.clone();
            renewal["replaces"] = json!(replaces);
            match self.post(&self.directory.new_order.clone(), Some(renewal)) {
                // Another order has replaced it (`alreadyReplaced`), or another account ordered it.
                Err(Error::Failed(failure)) if failure.cause == Cause::Refused => {
                    let why = os::text::printable(&failure.why, ERROR_CHARS_MAX);
                    log::info!(domain, error:% = why; "the order was refused as a replacement; ordering without that");
                }
                response => return response?.location(),
            }
        }
        match self.post(&self.directory.new_order.clone(), Some(new)) {
            Err(Error::Failed(failure)) if failure.cause == Cause::Refused && self.is_deactivated() => {
                Err(Error::Failed(Failure { cause: Cause::NoAccount, ..failure }))
            }
            response => response?.location(),
        }
    }

    /// Whether the account was deactivated, so that it cannot even read itself (RFC 8555, 7.3.6).
    fn is_deactivated(&mut self) -> bool {
        self.account
            .clone()
            .is_some_and(|url| self.signed(&url, "{}").is_ok_and(|response| response.is("unauthorized")))
    }

    /// Send a signed request; without a payload it is a POST-as-GET.
    pub(crate) fn post(&mut self, url: &str, payload: Option<Value>) -> Result<Response, Error> {
        self.signed(url, &payload.map(|payload| payload.to_string()).unwrap_or_default())?.accepted()
    }

    fn signed(&mut self, url: &str, payload: &str) -> Result<Response, Error> {
        for _ in 0..NONCE_TRIES_MAX {
            if self.nonce.is_none() {
                self.send("GET", &self.directory.new_nonce.clone(), &[])?.accepted()?;
            }
            let nonce = self.nonce.take().ok_or_else(|| unavailable("the ACME server sent no nonce"))?;
            let mut header = json!({ "alg": "ES256", "nonce": nonce, "url": url });
            match &self.account {
                Some(account) => header["kid"] = json!(account),
                None => header["jwk"] = self.key.jwk().parse().expect("a JSON Web Key is JSON"),
            }
            let signed = self.key.jws(&header.to_string(), payload)?;
            let response = self.send("POST", url, signed.as_bytes())?;
            if !response.is("badNonce") {
                return Ok(response);
            }
        }
        Err(unavailable("the ACME server keeps rejecting its own nonces"))
    }

    fn send(&mut self, method: &str, url: &str, body: &[u8]) -> Result<Response, Error> {
        let (host, _) =
            split_url(url).ok_or_else(|| Error::new(Cause::Refused, format!("{url} is not an HTTPS URL")))?;
        let headers = [("Content-Type", "application/jose+json")];
        let mut reply = self.client.send(method, url, &headers, body).map_err(|error| unavailable(chain(&error)))?;
        let body = reply.body(RESPONSE_BYTES_MAX);
        let body = body.map_err(|error| unavailable(format!("read the response of {host}: {error}")))?;
        let header = |name| reply.header(name).map(str::to_owned);
        self.nonce = header("replay-nonce");
        let retry_after_ms = reply.retry_after().map_or(0, |wait| u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
        Ok(Response { status: reply.status, location: header("location"), retry_after_ms, body })
    }
}

impl Response {
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| unavailable(format!("invalid ACME response: {error}")))
    }

    fn is(&self, kind: &str) -> bool {
        self.json::<Problem>().is_ok_and(|problem| problem.kind.rsplit(':').next() == Some(kind))
    }

    fn location(self) -> Result<String, Error> {
        self.location.ok_or_else(|| unavailable("the response has no Location"))
    }

    fn accepted(self) -> Result<Response, Error> {
        let problem: Problem = self.json().unwrap_or_default();
        let cause = match (self.status, problem.kind.rsplit(':').next()) {
            (200..300, _) => return Ok(self),
            (500.., _) => Cause::Unavailable,
            (429, _) | (_, Some("rateLimited")) => Cause::Limited,
            (_, Some("accountDoesNotExist")) => Cause::NoAccount,
            _ => Cause::Refused,
        };
        let why = format!("the ACME server responded {}: {}", self.status, problem.detail);
        Err(Error::Failed(Failure { cause, why, retry_after_ms: self.retry_after_ms }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_response_is_classified() {
        for (status, body, cause) in [
            (503, "<html>", Cause::Unavailable),
            (429, "", Cause::Limited),
            (403, r#"{"type": "urn:ietf:params:acme:error:rateLimited"}"#, Cause::Limited),
            (400, r#"{"type": "urn:ietf:params:acme:error:accountDoesNotExist"}"#, Cause::NoAccount),
            (404, "{}", Cause::Refused),
        ] {
            let response = Response { status, location: None, retry_after_ms: 7, body: body.into() };
            let Err(Error::Failed(failure)) = response.accepted() else { panic!("{status} is accepted") };
            assert_eq!((failure.cause, failure.retry_after_ms), (cause, 7));
        }
    }
}
