//! Writes tokens and SSH keys, and removes them: on request, to make room, and some days after they have expired.

pub(crate) mod ssh_keys;
pub(crate) mod tokens;

use api::objects::{SSH_KEYS, TOKEN_NAMES, TOKENS, TokenRecord, USED};
use api::users::TRACES;
use os::clock::WallTime;
use types::access::{Grant, Ownership};
use types::app::SshKey;
use types::{ApiError, AppId};

use crate::limits::EXPIRED_KEPT;
use crate::records::change::{By, Change, json};
use crate::records::credentials::{is_expired_key, is_expired_token};
use crate::records::state::Controller;

/// The key of a token's name. Users choose the names of their own tokens independently of one another.
pub(crate) fn name_key(ownership: &Ownership, name: &str) -> String {
    ownership.user_id.as_ref().map_or_else(|| name.to_owned(), |user| format!("{user}:{name}"))
}

/// The apps whose audit logs have a credential. One that follows its user names none.
fn apps(grant: &Grant, ownership: &Ownership) -> Vec<AppId> {
    let is_named = ownership.role_max.is_none() && !grant.is_metrics();
    grant.named_apps().filter(|_| is_named).into_iter().flatten().collect()
}

/// Add a token and its name to a change.
pub(crate) fn put_token(change: Change, record: &TokenRecord) -> Change {
    let (token, id) = (&record.token, record.token.id.as_str());
    change
        .with(|txn| TOKENS.put_in(txn, &[id], record))
        .with(|txn| TOKEN_NAMES.put_in(txn, &[&name_key(&token.ownership, &token.name)], &token.id))
        .tell(None, "token", id, json(token))
        .filed_under(apps(&token.grant, &token.ownership))
}

/// Add a key to a change.
pub(crate) fn put_key(change: Change, key: &SshKey) -> Change {
    let id = key.id.as_str();
    change
        .with(|txn| SSH_KEYS.put_in(txn, &[id], key))
        .tell(None, "key", id, json(key))
        .filed_under(apps(&key.grant, &key.ownership))
}

/// Add the removal of a token to a change.
pub(crate) fn remove_token(change: Change, record: &TokenRecord) -> Change {
    let (token, id) = (&record.token, record.token.id.as_str());
    change
        .with(|txn| {
            TOKENS
                .delete_in(txn, &[id], record)
                .delete(&TOKEN_NAMES.key(&[&name_key(&token.ownership, &token.name)]))
                .delete(&USED.key(&[id]))
                .delete_prefix(&TRACES.key(&[id, ""]))
        })
        .tell(None, "token_deletion", id, json(token))
        .filed_under(apps(&token.grant, &token.ownership))
}

/// Add the removal of a key to a change.
pub(crate) fn remove_key(change: Change, key: &SshKey) -> Change {
    let id = key.id.as_str();
    change
        .with(|txn| SSH_KEYS.delete_in(txn, &[id], key).delete(&USED.key(&[id])))
        .tell(None, "key_deletion", id, json(key))
        .filed_under(apps(&key.grant, &key.ownership))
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
