//! Finds the author of a change, and writes their traces.

use api::objects::TOKENS;
use api::users::{TRACES, Trace, USER_KEYS};
use store_client::{StoreClient, Txn};
use types::ApiError;
use types::access::Principal;

use crate::records::ids::digest;

/// The key of a user's name in [`USER_KEYS`].
pub(crate) fn name_key(name: &str) -> String {
    digest(&format!("name {}", name.to_ascii_lowercase()))
}

/// The user in the `created_by` of a token or a key.
pub(crate) fn first_user(created_by: &str) -> Option<&str> {
    let rest = created_by.strip_prefix("user ").or_else(|| Some(created_by.split_once(" (from user ")?.1))?;
    rest.split([' ', ')']).next()
}

/// The id under which a caller's traces are: that of its user, or of a token of the team.
pub(crate) fn holder(by: &Principal) -> Option<&str> {
    match (&by.origin.ownership.user_id, &by.origin.credential) {
        (Some(user), _) => Some(user.as_str()),
        (None, Some(token)) if by.name.starts_with("token ") => Some(token.as_str()),
        _ => None,
    }
}

/// The id of the user who has created a token of the team. What the token sets up is theirs too, also after it is revoked.
pub(crate) fn creator(store: &StoreClient, holder: &str) -> Result<Option<String>, ApiError> {
    let Some(token) = TOKENS.get(store, &[holder])? else { return Ok(None) };
    let Some(name) = first_user(&token.value.token.created_by) else { return Ok(None) };
    Ok(USER_KEYS.get(store, &[&name_key(name)])?.map(|row| row.value.to_string()))
}

pub(crate) fn put(txn: Txn, holder: &str, trace: &Trace) -> Txn {
    let key = digest(&format!("{} {} {}", trace.kind, api::indexes::app_key(trace.app.as_ref()), trace.object));
    TRACES.put_in(txn, &[holder, &key[..24]], trace)
}
