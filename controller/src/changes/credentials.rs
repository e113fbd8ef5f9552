//! Removes tokens and SSH keys: on request, to make room, and some days after they have expired.

use api::objects::{SSH_KEYS, TOKEN_NAMES, TOKENS, TokenRecord, USED};
use os::clock::WallTime;
use types::ApiError;
use types::app::SshKey;

use crate::limits::EXPIRED_KEPT;
use crate::records::change::{By, Change, json};
use crate::records::state::Controller;

/// Whether a token had expired at that time.
pub(crate) fn is_expired_token(record: &TokenRecord, at: WallTime) -> bool {
    record.expires_ms > 0 && record.expires_ms <= at.unix_millis()
}

/// Whether a key had expired at that time. An end that cannot be read is over.
pub(crate) fn is_expired_key(key: &SshKey, at: WallTime) -> bool {
    key.expires_at.as_deref().is_some_and(|end| WallTime::parse(end).is_none_or(|end| end <= at))
}

/// Add the removal of a token to a change.
pub(crate) fn remove_token(change: Change, record: &TokenRecord) -> Change {
    let (token, id) = (&record.token, record.token.id.as_str());
    change
        .with(|txn| {
            TOKENS.delete_in(txn, &[id], record).delete(&TOKEN_NAMES.key(&[&token.name])).delete(&USED.key(&[id]))
        })
        .tell(None, "token_deletion", id, json(token))
}

/// Add the removal of a key to a change.
pub(crate) fn remove_key(change: Change, key: &SshKey) -> Change {
    let id = key.id.as_str();
    change.with(|txn| SSH_KEYS.delete_in(txn, &[id], key).delete(&USED.key(&[id]))).tell(
        None,
        "key_deletion",
        id,
        json(key),
    )
}

/// Remove the tokens and keys that expired long enough before `now`.
pub(crate) fn remove_expired(controller: &Controller, now: WallTime) -> Result<(), ApiError> {
    let store = &controller.store;
    let limit = WallTime::from_unix_millis(now.unix_millis().saturating_sub(EXPIRED_KEPT.as_secs() * 1_000));
    for id in TOKENS.select(store, |row| is_expired_token(&row.value, limit).then_some(row.id))? {
        controller.writer.commit(By::Platform, || {
            let row = TOKENS.get(store, &[&id])?.filter(|row| is_expired_token(&row.value, limit));
            Ok((row.map_or_else(Change::new, |row| remove_token(Change::new(), &row.value)), ()))
        })?;
    }
    for id in SSH_KEYS.select(store, |row| is_expired_key(&row.value, limit).then_some(row.id))? {
        controller.writer.commit(By::Platform, || {
            let row = SSH_KEYS.get(store, &[&id])?.filter(|row| is_expired_key(&row.value, limit));
            Ok((row.map_or_else(Change::new, |row| remove_key(Change::new(), &row.value)), ()))
        })?;
    }
    Ok(())
}
