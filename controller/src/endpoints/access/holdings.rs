//! Finds, assigns and revokes everything that descends from a user or a token.
//!
//! A credential without an owner is known only by the name of its creator, as are all that earlier versions stored.

use api::controller::Authored;
use api::controller::Holdings;
use api::dashboard::{SESSIONS, SessionParent};
use api::indexes::{KEYS_BY_HOLDER, TOKENS_BY_HOLDER};
use api::objects::{SSH_KEYS, TOKEN_NAMES, TOKENS, TokenRecord};
use api::users::{TRACES, Trace, USERS, UserRecord};
use rpc_server::serve::Call;
use store_client::StoreClient;
use types::access::{Ownership, Token};
use types::app::SshKey;
use types::{ApiError, Code};

use super::delegation::Reach;
use crate::changes::credentials::{name_key, put_key, put_token, remove_key, remove_token};
use crate::records::change::author;
use crate::records::change::{Change, json};
use crate::records::credentials::owned_by;
use crate::records::state::Controller;
use crate::records::traces::{self, Location};

/// A caller that may have created credentials.
struct Creator {
    name: String,
    /// Its creation time. An older credential was created by another of the same name.
    since: Option<String>,
}

impl Creator {
    fn of(token: &Token) -> Creator {
        Creator { name: format!("token {}", token.name), since: token.created_at.clone() }
    }

    /// The name of a user's token or key follows the user's in parentheses.
    fn has_made(&self, by: &str, at: Option<&String>) -> bool {
        by.strip_prefix(&self.name).is_some_and(|rest| rest.is_empty() || rest.starts_with(" ("))
            && at >= self.since.as_ref()
    }
}

/// The credentials for which `is_owned` holds, and those of the team that they or `creators` have made, directly or not. Those that
/// descend from a service token of `user` are listed with it.
fn descend(
    store: &StoreClient,
    reach: &Reach<'_>,
    mut creators: Vec<Creator>,
    is_owned: impl Fn(&Ownership) -> bool,
    user: Option<&str>,
) -> Result<Holdings, ApiError> {
    let rows = reach.candidates(store, &TOKENS, &TOKENS_BY_HOLDER)?.into_iter().rev();
    let mut found = Holdings::default();
    let is_theirs = |creators: &[Creator], ownership: &Ownership, by: &str, at: Option<&String>| {
        is_owned(ownership) || (ownership.user_id.is_none() && creators.iter().any(|one| one.has_made(by, at)))
    };
    let is_of_service = |ownership: &Ownership, by: &str| {
        ownership.user_id.is_none() && user.is_some() && author::first_user(by) == user
    };
    // Oldest first, so that a token comes before those that it has made.
    for token in rows.map(|row| row.value.token).filter(|token| reach.has(&token.grant, &token.ownership)) {
        match is_theirs(&creators, &token.ownership, &token.created_by, token.created_at.as_ref()) {
            true if token.ownership.is_service => found.service_tokens.push(token),
            true => {
                // A user's token has had a name of its own only if it was assigned.
                let was_the_teams = token
                    .ownership
                    .user
                    .as_ref()
                    .is_none_or(|user| !token.created_by.starts_with(&format!("user {user}")));
                creators.extend(was_the_teams.then(|| Creator::of(&token)));
                found.tokens.push(token);
            }
            false if is_of_service(&token.ownership, &token.created_by) => found.service_tokens.push(token),
            false => {}
        }
    }
    let keys = reach.candidates(store, &SSH_KEYS, &KEYS_BY_HOLDER)?.into_iter().map(|row| row.value);
    for key in keys.filter(|key| reach.has(&key.grant, &key.ownership)) {
        match is_theirs(&creators, &key.ownership, &key.created_by, key.created_at.as_ref()) {
            true if key.ownership.is_service => found.service_keys.push(key),
            true => found.keys.push(key),
            false if is_of_service(&key.ownership, &key.created_by) => found.service_keys.push(key),
            false => {}
        }
    }
    Ok(found)
}

/// The descendants of a token, without itself, and the traces of all of them.
pub(super) fn of_token(store: &StoreClient, reach: &Reach<'_>, token: &Token) -> Result<Holdings, ApiError> {
    let creators = Vec::from_iter(token.ownership.user_id.is_none().then(|| Creator::of(token)));
    let mut found =
        descend(store, reach, creators, |ownership| ownership.parent_token.as_ref() == Some(&token.id), None)?;
    found.tokens.retain(|other| other.id != token.id);
    (found.traces, found.objects) = traces(store, found.tokens.iter().chain([token]).map(|token| token.id.as_str()))?;
    Ok(found)
}

pub(super) fn of_user(store: &StoreClient, reach: &Reach<'_>, user: &UserRecord) -> Result<Holdings, ApiError> {
    let creator = || Creator { name: format!("user {}", user.name), since: None };
    let mut found = descend(
        store,
        reach,
        vec![creator()],
        |ownership| ownership.user_id.as_ref() == Some(&user.id),
        Some(&user.name),
    )?;
    let now_ms = os::clock::wall().unix_millis();
    for record in SESSIONS.list(store, &[])?.0.into_iter().map(|row| row.value) {
        let is_theirs = match &record.parent {
            SessionParent::Token(id) => found.tokens.iter().any(|token| token.id == *id),
            SessionParent::Host(_) => false,
            SessionParent::Passkey(_) | SessionParent::Oidc { .. } => creator().has_made(&record.session.name, None),
        };
        found.sessions.extend((is_theirs && now_ms < record.expires_ms).then_some(record.session));
    }
    let own = || found.tokens.iter().map(|token| token.id.as_str()).chain(traces::ids_of(user));
    let read = traces(store, own())?.0;
    found.objects = traces(store, own().chain(found.service_tokens.iter().map(|token| token.id.as_str())))?.1;
    found.traces = read;
    Ok(found)
}

/// The users whom a user has invited, or whose unused link that user has created.
pub(super) fn invited_by(store: &StoreClient, user: &UserRecord) -> Result<Vec<UserRecord>, ApiError> {
    let creator = Creator { name: format!("user {}", user.name), since: None };
    let is_theirs = |other: &UserRecord| {
        let inviter = other.invitation.as_ref().and_then(|invitation| invitation.inviter.as_ref());
        other.removed_at.is_none() && (inviter == Some(&user.id) || creator.has_made(&other.created_by, None))
    };
    Ok(USERS.select(store, |row| Some(row.value).filter(is_theirs))?)
}

/// Give a user the traces of the tokens that end with them, since a token's own are deleted with it.
pub(super) fn keep_traces(store: &StoreClient, user: &UserRecord, holdings: &Holdings) -> Result<(), ApiError> {
    for token in &holdings.tokens {
        for row in TRACES.list(store, &[token.id.as_str()])?.0 {
            store.txn(
                author::put(store_client::Txn::new(), user.id.as_str(), &row.value),
                store_client::Repeat::Harmless,
            )?;
        }
    }
    Ok(())
}

/// The traces of these users and tokens that released clients know, and all of their objects that still exist.
fn traces<'a>(
    store: &StoreClient,
    holders: impl Iterator<Item = &'a str>,
) -> Result<(Vec<Trace>, Vec<Authored>), ApiError> {
    let mut found = Vec::new();
    let mut objects = std::collections::BTreeSet::new();
    for holder in holders {
        for trace in TRACES.list(store, &[holder])?.0.into_iter().map(|row| row.value) {
            let Some(place) = Location::of(store, trace.app.as_ref())? else { continue };
            let object = place.find(store, &trace)?;
            if trace.kind == "secret"
                || (object.is_some() && matches!(trace.kind.as_str(), "sink" | "connection" | "alert_destination"))
            {
                found.push(Trace { app_name: place.app.map(|app| app.name), ..trace });
            }
            objects.extend(object);
        }
    }
    let key = |trace: &Trace| (trace.kind.clone(), trace.app_name.clone(), trace.object.clone());
    found.sort_by_key(|trace| (key(trace), std::cmp::Reverse(trace.at.clone())));
    found.dedup_by_key(|trace| key(trace));
    Ok((found, Vec::from_iter(objects)))
}

/// Remove the tokens, keys and sessions of some holdings, newest first. Each has a transaction, and may be gone already.
pub(super) fn revoke(controller: &Controller, call: &Call, holdings: &Holdings) -> Result<(), ApiError> {
    let store = &controller.store;
    let commit = |change: &dyn Fn() -> Result<Option<Change>, ApiError>| {
        controller.writer.commit(call, || Ok((change()?.unwrap_or_default(), ()))).map(drop)
    };
    for session in &holdings.sessions {
        let id = session.id.as_str();
        commit(&|| {
            Ok(Some(
                Change::new()
                    .with(|txn| txn.delete(&SESSIONS.key(&[id])))
                    .tell(None, "session_deletion", id, json(session))
                    .described(format!("signed out a browser of {}", session.name)),
            ))
        })?;
    }
    for key in &holdings.keys {
        commit(&|| {
            Ok(SSH_KEYS.get(store, &[key.id.as_str()])?.map(|row| {
                remove_key(Change::new(), &row.value).described(format!("removed the SSH key {}", key.fingerprint))
            }))
        })?;
    }
    for token in holdings.tokens.iter().rev() {
        commit(&|| {
            Ok(TOKENS.get(store, &[token.id.as_str()])?.map(|row| {
                remove_token(Change::new(), &row.value).described(format!("revoked the token {}", token.name))
            }))
        })?;
    }
    Ok(())
}

/// Give the tokens and keys of some holdings to a user, newest first, unless they have one.
pub(super) fn assign(
    controller: &Controller,
    call: &Call,
    user: &UserRecord,
    holdings: &Holdings,
) -> Result<(), ApiError> {
    let store = &controller.store;
    let owned = |old: &Ownership| Ownership { parent_token: old.parent_token.clone(), ..owned_by(user, None) };
    for key in &holdings.keys {
        controller.writer.commit(call, || {
            let row = SSH_KEYS.get(store, &[key.id.as_str()])?.filter(|row| row.value.ownership.user_id.is_none());
            let Some(row) = row else { return Ok((Change::new(), ())) };
            let change = Change::new().with(|txn| SSH_KEYS.unindex(txn, &[&row.id], &row.value));
            Ok((put_key(change, &SshKey { ownership: owned(&row.value.ownership), ..row.value }), ()))
        })?;
    }
    for token in holdings.tokens.iter().rev() {
        controller.writer.commit(call, || {
            let row =
                TOKENS.get(store, &[token.id.as_str()])?.filter(|row| row.value.token.ownership.user_id.is_none());
            let Some(row) = row else { return Ok((Change::new(), ())) };
            let ownership = owned(&row.value.token.ownership);
            if TOKEN_NAMES.get(store, &[&name_key(&ownership, &token.name)])?.is_some() {
                let error =
                    ApiError::new(Code::ObjectExists, format!("user {} has another token {}", user.name, token.name));
                return Err(error.hint("remove one of the two; `slipway user show NAME` lists the user's"));
            }
            let change = Change::new()
                .with(|txn| TOKENS.unindex(txn, &[&row.id], &row.value).delete(&TOKEN_NAMES.key(&[&token.name])));
            Ok((put_token(change, &TokenRecord { token: Token { ownership, ..row.value.token }, ..row.value }), ()))
        })?;
    }
    Ok(())
}
