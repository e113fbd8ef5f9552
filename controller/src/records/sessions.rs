//! Session records: their secrets, and whether they are still valid.

use api::dashboard::{SESSIONS, SessionParent, SessionRecord};
use api::objects::TOKENS;
use store_client::StoreClient;
use types::access::{Origin, Principal};
use types::{ApiError, Code, KeyId};

use crate::records::ids::digest;
use crate::records::{credentials, users};

/// The prefix of the secret of a session or a link. The id of a token has only hexadecimal digits, so none starts like this.
pub(crate) const MARK: &str = "slipway_session_";

/// The record with this secret, valid or not.
pub(crate) fn find(store: &StoreClient, secret: &str) -> Result<Option<SessionRecord>, ApiError> {
    let id = secret.strip_prefix(MARK).and_then(|rest| KeyId::parse(rest.split_once('_')?.0).ok());
    let row = id.map(|id| SESSIONS.get(store, &[id.as_str()])).transpose()?.flatten();
    Ok(row.map(|row| row.value).filter(|record| record.proof == digest(secret)))
}

/// The user of a session or link; `None` if it has expired, or its user, token, passkey or OpenID settings are gone.
pub(crate) fn user(store: &StoreClient, record: &SessionRecord) -> Result<Option<Principal>, ApiError> {
    if record.expires_ms <= os::clock::wall().unix_millis() {
        return Ok(None);
    }
    match principal(store, record) {
        Err(error) if error.code == Code::Unauthorized => Ok(None),
        found => found,
    }
}

/// The limit for the tokens and keys that a session creates is that of its parent, and not its own few hours.
fn principal(store: &StoreClient, record: &SessionRecord) -> Result<Option<Principal>, ApiError> {
    let session = &record.session;
    let user = record.user.as_ref().map(|id| users::get(store, id)).transpose()?;
    let has_parent = match &record.parent {
        SessionParent::Token(id) => {
            return TOKENS.get(store, &[id.as_str()])?.map(|row| credentials::of_token(store, &row.value)).transpose();
        }
        SessionParent::Host(_) => true,
        SessionParent::Passkey(id) => user.iter().flat_map(|user| &user.passkeys).any(|own| own.passkey.id == *id),
        SessionParent::Oidc { settings, subject } => {
            let is_linked =
                user.as_ref().is_none_or(|user| user.identity.as_ref().is_some_and(|own| own.subject == *subject));
            is_linked && users::oidc(store)?.is_some_and(|oidc| oidc.id == *settings)
        }
    };
    let origin = Origin { credential: Some(session.id.clone()), is_person: true, ..Origin::default() };
    match user {
        _ if !has_parent => Ok(None),
        Some(user) => credentials::person(store, &user, Some(&session.id)).map(Some),
        None => Ok(Some(Principal { origin, ..Principal::new(&session.name, session.grant.clone()) })),
    }
}

/// The session with this secret and its user. A link is not accepted.
pub(crate) fn authenticate(store: &StoreClient, secret: &str) -> Result<(SessionRecord, Principal), ApiError> {
    let ended =
        || ApiError::new(Code::Unauthorized, "the session has ended").hint("sign in again: `slipway dashboard`");
    let record = find(store, secret)?.filter(|record| !record.is_link).ok_or_else(ended)?;
    let user = user(store, &record)?.ok_or_else(ended)?;
    Ok((record, user))
}
