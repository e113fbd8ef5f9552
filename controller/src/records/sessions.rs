//! Session records: their secrets, and whether they are still valid.

use api::dashboard::{OIDC, SESSIONS, SessionParent, SessionRecord};
use api::objects::{LATEST, TOKENS};
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use store_client::StoreClient;
use types::access::Principal;
use types::{ApiError, Code, KeyId};

/// The prefix of the secret of a session or a link. The id of a token has only hexadecimal digits, so none starts like this.
pub(crate) const MARK: &str = "slipway_session_";

/// The digest of a secret, which is stored in its place.
pub(crate) fn proof(secret: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(secret.as_bytes()))
}

/// The record with this secret, valid or not.
pub(crate) fn find(store: &StoreClient, secret: &str) -> Result<Option<SessionRecord>, ApiError> {
    let id = secret.strip_prefix(MARK).and_then(|rest| KeyId::parse(rest.split_once('_')?.0).ok());
    let row = id.map(|id| SESSIONS.get(store, &[id.as_str()])).transpose()?.flatten();
    Ok(row.map(|row| row.value).filter(|record| record.proof == proof(secret)))
}

/// The user of a session or link; `None` if it has expired, or its token or its OpenID settings are gone.
pub(crate) fn user(store: &StoreClient, record: &SessionRecord) -> Result<Option<Principal>, ApiError> {
    if record.expires_ms <= os::clock::wall().unix_millis() {
        return Ok(None);
    }
    // The limit for the tokens and keys that the user creates is that of the parent, and not the few hours of the session.
    let ends_ms = match &record.parent {
        SessionParent::Host(_) => Some(0),
        SessionParent::Token(id) => TOKENS.get(store, &[id.as_str()])?.map(|row| row.value.expires_ms),
        SessionParent::Oidc { settings, .. } => {
            OIDC.get(store, &[LATEST])?.filter(|row| row.value.id == *settings).map(|_| 0)
        }
    };
    let session = &record.session;
    Ok(ends_ms.map(|ends_ms| Principal { ends_ms, ..Principal::new(&session.name, session.grant.clone()) }))
}

/// The session with this secret and its user. A link is not accepted.
pub(crate) fn authenticate(store: &StoreClient, secret: &str) -> Result<(SessionRecord, Principal), ApiError> {
    let ended =
        || ApiError::new(Code::Unauthorized, "the session has ended").hint("sign in again: `slipway dashboard`");
    let record = find(store, secret)?.filter(|record| !record.is_link).ok_or_else(ended)?;
    let user = user(store, &record)?.ok_or_else(ended)?;
    Ok((record, user))
}
