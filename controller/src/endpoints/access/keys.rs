//! Public SSH keys, which authorize pushes. They have owners and permissions as tokens do.

use api::controller::{Deleted, NewSshKey};
use api::indexes::{KEYS_BY_HOLDER, owner};
use api::objects::SSH_KEYS;
use data_encoding::{BASE64_NOPAD, HEXLOWER};
use rpc_server::serve::Call;
use store_client::StoreClient;
use types::access::{Ownership, Principal, Role};
use types::app::SshKey;
use types::{ApiError, Fault};

use super::delegation::{self, Reach};
use crate::changes::credentials::ssh_keys::parse;
use crate::changes::credentials::{put_key, remove_key};
use crate::limits::{KEYS_MAX, OWNED_CREDENTIALS_MAX};
use crate::records::change::Change;
use crate::records::credentials::{self, is_expired_key};
use crate::records::state::Controller;

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewSshKey) -> Result<SshKey, ApiError> {
    let (store, by) = (&controller.store, call.by());
    let expires_at = delegation::end(by, new.expires_in_s)?.map(|end| end.to_string());
    let (grant, ownership) = delegation::plan(controller, by, (new.role, &new.apps), new.service)?;
    let created_by = delegation::creator(store, by)?;
    let drafted = SshKey { expires_at, ownership, created_by, ..parse(&new.key, grant)? };
    let (key, _) = controller.writer.commit(call, || {
        let reach = Reach::of(store, by)?;
        let Some(row) = SSH_KEYS.get(store, &[drafted.id.as_str()])? else {
            return Ok((put_key(make_room(store, &reach, by, &drafted)?, &drafted), drafted.clone()));
        };
        let key = replacement(controller, &reach, (by, new), &row.value, drafted.clone())?;
        let same = |key: &SshKey| (key.grant.clone(), key.expires_at.clone(), key.ownership.clone());
        if same(&key) == same(&row.value) {
            return Ok((Change::new(), row.value));
        }
        Ok((put_key(Change::new().with(|txn| SSH_KEYS.unindex(txn, &[&row.id], &row.value)), &key), key))
    })?;
    Ok(key)
}

/// A key that is added again. Public keys are public, so that must take it neither from its owner nor from somebody else's apps.
fn replacement(
    controller: &Controller,
    reach: &Reach<'_>,
    (by, new): (&Principal, &NewSshKey),
    known: &SshKey,
    drafted: SshKey,
) -> Result<SshKey, ApiError> {
    if !reach.has(&known.grant, &known.ownership) {
        let text = format!("key {} is already registered, with permissions that you cannot change", known.fingerprint);
        return Err(Fault::ObjectExists.error(text).hint("use another key, or ask a cluster-admin"));
    }
    if new.service || owner(&known.ownership) == owner(&drafted.ownership) {
        let is_service = new.service || known.ownership.is_service;
        return Ok(SshKey { ownership: Ownership { is_service, ..drafted.ownership }, ..drafted });
    }
    let (grant, _) = delegation::plan(controller, by, (new.role, &new.apps), true)?;
    // It keeps ending with its token only while it has no more permissions than that gave it.
    let parent_token = known.ownership.parent_token.clone().filter(|_| known.grant.includes(&grant));
    let ownership = Ownership { role_max: None, parent_token, ..known.ownership.clone() };
    Ok(SshKey { grant, ownership, created_by: known.created_by.clone(), ..drafted })
}

fn reachable(store: &StoreClient, reach: &Reach<'_>) -> Result<Vec<SshKey>, ApiError> {
    let keys = reach.candidates(store, &SSH_KEYS, &KEYS_BY_HOLDER)?.into_iter().map(|row| row.value);
    Ok(keys.filter(|key| reach.has(&key.grant, &key.ownership)).collect())
}

/// The removal of an expired key, if the new one needs its place.
fn make_room(store: &StoreClient, reach: &Reach<'_>, by: &Principal, new: &SshKey) -> Result<Change, ApiError> {
    let (keys, max, whose) = match owner(&new.ownership) {
        Some(key) => {
            let rows = crate::records::index::rows(store, &SSH_KEYS, &KEYS_BY_HOLDER, &key)?;
            (rows.into_iter().map(|row| row.value).collect(), OWNED_CREDENTIALS_MAX, "you")
        }
        None if by.grant.role == Role::ClusterAdmin => return Ok(Change::new()),
        None => (reachable(store, reach)?, KEYS_MAX, "your apps"),
    };
    if keys.len() < max {
        return Ok(Change::new());
    }
    let Some(expired) = keys.iter().rfind(|key| is_expired_key(key, os::clock::wall())) else {
        let error = Fault::OverLimit.error(format!("{whose} have {max} keys already"));
        return Err(error.hint("remove unused keys: `slipway key list` shows when each was last used"));
    };
    Ok(remove_key(Change::new(), expired))
}

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<SshKey>, ApiError> {
    let store = &controller.store;
    let shown = |key: SshKey| {
        let grant = credentials::shown(credentials::of_key(store, &key), &key.grant)?;
        Ok(SshKey { grant, last_used_at: super::tokens::last_used(store, &key.id)?, ..key })
    };
    reachable(store, &Reach::of(store, call.by())?)?.into_iter().map(shown).collect()
}

/// The key of that id or fingerprint, with or without `SHA256:`.
pub(super) fn find(store: &StoreClient, by: &Principal, text: &str) -> Result<SshKey, ApiError> {
    let missing = || Fault::KeyNotFound.error(format!("key {text:?} is not registered"));
    let fingerprint = text.strip_prefix("SHA256:").map(|rest| rest.trim_end_matches('='));
    let id = match fingerprint {
        Some(rest) => HEXLOWER.encode(&BASE64_NOPAD.decode(rest.as_bytes()).map_err(|_| missing())?),
        None => text.to_owned(),
    };
    if id.contains('/') {
        return Err(missing());
    }
    let key = SSH_KEYS.get(store, &[&id])?.ok_or_else(missing)?.value;
    if Reach::of(store, by)?.has(&key.grant, &key.ownership) { Ok(key) } else { Err(missing()) }
}

/// Look up a key for authentication. An expired key is treated as removed.
pub(crate) fn valid(controller: &Controller, text: &str) -> Result<SshKey, ApiError> {
    unexpired(find(&controller.store, &Principal::operator(""), text)?)
}

fn unexpired(key: SshKey) -> Result<SshKey, ApiError> {
    match key.expires_at.as_deref().filter(|_| is_expired_key(&key, os::clock::wall())) {
        Some(end) => Err(Fault::KeyNotFound.error(format!("key {} expired at {end}", key.fingerprint))),
        None => Ok(key),
    }
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<SshKey, ApiError> {
    unexpired(find(&controller.store, call.by(), call.param(0))?)
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let (id, _) = controller.writer.commit(call, || {
        let key = find(&controller.store, call.by(), call.param(0))?;
        Ok((remove_key(Change::new(), &key), key.id))
    })?;
    Ok(Deleted { id: id.to_string(), ..Deleted::default() })
}
