//! Checks the name and the limits of a new token, and stores it.

use api::indexes::{TOKENS_BY_HOLDER, holders, owner};
use api::objects::{TOKENS, TokenRecord};
use store_client::StoreClient;
use types::ApiError;
use types::access::Token;

use crate::changes::credentials::put_token;
use crate::limits::{OWNED_CREDENTIALS_MAX, TOKEN_NAME_CHARS_MAX, TOKENS_MAX};
use crate::records::change::Change;
use crate::records::index::Lookup;

pub(crate) fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '-' | '_' | '.' | '@')
}

pub(crate) fn check_name(name: &str) -> Result<(), ApiError> {
    let fits = !name.is_empty() && name.chars().count() <= TOKEN_NAME_CHARS_MAX;
    match fits && name.chars().all(is_name_char) {
        true => Ok(()),
        false => Err(ApiError::invalid(
            "name",
            &format!("must be 1 to {TOKEN_NAME_CHARS_MAX} letters, digits, -, _, . or @"),
        )),
    }
}

/// The key of the index under which a further token like this one would exceed a limit, and that limit.
pub(crate) fn full_limit(store: &StoreClient, token: &Token) -> Result<Option<(String, usize)>, ApiError> {
    let by_holder = Lookup::new(store, &TOKENS, &TOKENS_BY_HOLDER)?;
    for key in holders(&token.grant, &token.ownership) {
        let max = if owner(&token.ownership).as_ref() == Some(&key) { OWNED_CREDENTIALS_MAX } else { TOKENS_MAX };
        if by_holder.entries(&[&key])?.len() >= max {
            return Ok(Some((key, max)));
        }
    }
    Ok(None)
}

/// The change that adds a new token.
pub(crate) fn add(record: &TokenRecord) -> Change {
    put_token(Change::new().with(|txn| txn.if_absent(&TOKENS.key(&[record.token.id.as_str()]))), record)
}
