//! User records, and the permissions that a user has now.

pub(crate) mod rules;
pub(crate) mod scopes;
pub(crate) mod sign_in;

use api::controller::{User, UserRole};
use api::dashboard::{OIDC, OidcRecord};
use api::objects::LATEST;
use api::users::{Binding, Identity, InvitationRecord, USER_KEYS, USERS, UserRecord};
use os::clock::WallTime;
use store_client::StoreClient;
use types::access::Grant;
use types::{ApiError, Code, UserId};

use crate::limits::{LAPSE_DAYS, USERS_MAX};
use crate::records::change::author::name_key;
use crate::records::change::{Change, json, now_text};
use crate::records::ids::digest;
use crate::records::logins;

fn identity_key(identity: &Identity) -> String {
    digest(&format!("identity {} {}", identity.issuer, identity.subject))
}

fn removed_key(identity: &Identity) -> String {
    digest(&format!("removed {}", identity_key(identity)))
}

fn keys(user: &UserRecord) -> impl Iterator<Item = String> {
    user.identity.iter().map(identity_key).chain([name_key(&user.name)]).chain(user.removed_accounts.iter().cloned())
}

fn by_key(store: &StoreClient, key: &str) -> Result<Option<UserRecord>, ApiError> {
    let id = USER_KEYS.get(store, &[key])?;
    Ok(id.map(|id| USERS.get(store, &[id.value.as_str()])).transpose()?.flatten().map(|row| row.value))
}

/// The user of that name, who may have been removed.
pub(crate) fn named(store: &StoreClient, name: &str) -> Result<Option<UserRecord>, ApiError> {
    by_key(store, &name_key(name))
}

/// The user with that account at a provider, who may have been removed.
pub(crate) fn with_identity(store: &StoreClient, identity: &Identity) -> Result<Option<UserRecord>, ApiError> {
    by_key(store, &identity_key(identity))
}

/// Whether an account was that of a removed user whose name has been invited again.
pub(crate) fn was_removed(store: &StoreClient, identity: &Identity) -> Result<bool, ApiError> {
    Ok(USER_KEYS.get(store, &[&removed_key(identity)])?.is_some())
}

/// The record that replaces that of a removed user. It may be for another person, so their account stays locked out.
pub(crate) fn successor(old: UserRecord, new: UserRecord) -> UserRecord {
    let mut removed_accounts = old.removed_accounts;
    removed_accounts.extend(old.identity.as_ref().map(removed_key));
    removed_accounts.sort();
    removed_accounts.dedup();
    UserRecord { earlier_ids: [old.earlier_ids, vec![old.id]].concat(), removed_accounts, ..new }
}

/// A user who has not been removed.
pub(crate) fn get(store: &StoreClient, id: &UserId) -> Result<UserRecord, ApiError> {
    let user = USERS.get(store, &[id.as_str()])?.map(|row| row.value).filter(|user| user.removed_at.is_none());
    user.ok_or_else(|| ApiError::new(Code::Unauthorized, "the user was removed").hint("ask an admin for an invitation"))
}

/// A user's invitation, unless it has expired or its sender was removed.
pub(crate) fn open_invitation<'a>(
    store: &StoreClient,
    user: &'a UserRecord,
) -> Result<Option<&'a InvitationRecord>, ApiError> {
    let Some(invitation) = &user.invitation else { return Ok(None) };
    match invitation.inviter.as_ref().map(|id| get(store, id)) {
        Some(Err(error)) if error.code == Code::Unauthorized => Ok(None),
        Some(Err(error)) => Err(error),
        _ => Ok((os::clock::wall().unix_millis() < invitation.expires_ms).then_some(invitation)),
    }
}

/// The user whose unused invitation has this code.
pub(crate) fn invited(store: &StoreClient, code: &str) -> Result<UserRecord, ApiError> {
    let spent = || {
        ApiError::new(Code::Unauthorized, "the invitation was already used, or has expired")
            .hint("sign in with your passkey, or ask an admin for another: `slipway user invite NAME`")
    };
    let (id, secret) = code.split_once('_').ok_or_else(spent)?;
    let user = get(store, &id.parse().map_err(|_| spent())?)
        .map_err(|error| if error.code == Code::Unauthorized { spent() } else { error })?;
    open_invitation(store, &user)?.filter(|own| own.proof == digest(secret)).ok_or_else(spent)?;
    Ok(user)
}

/// The users who have not been removed.
pub(crate) fn active(store: &StoreClient) -> Result<Vec<UserRecord>, ApiError> {
    Ok(USERS.select(store, |row| Some(row.value).filter(|user| user.removed_at.is_none()))?)
}

/// The record of a new user.
pub(crate) fn blank(store: &StoreClient, name: &str, created_by: &str) -> Result<UserRecord, ApiError> {
    if USERS.count(store, &[])? >= USERS_MAX {
        return Err(ApiError::new(Code::OverLimit, format!("a cluster can have {USERS_MAX} users")));
    }
    Ok(UserRecord {
        id: UserId::parse(&os::entropy::secret()[..32]).expect("hexadecimal digits are an id"),
        name: name.to_owned(),
        roles: Vec::new(),
        identity: None,
        is_link_proven: false,
        earlier_ids: Vec::new(),
        removed_accounts: Vec::new(),
        passkeys: Vec::new(),
        invitation: None,
        revocations: 0,
        created_at: now_text(),
        created_by: created_by.to_owned(),
        signed_in_at: None,
        removed_at: None,
    })
}

/// Write a user as a part of a change. `old` is the record that it replaces, which may have another id or identity.
pub(crate) fn put(change: Change, old: Option<&UserRecord>, user: &UserRecord) -> Change {
    let id = user.id.as_str();
    let stale = old.into_iter().flat_map(keys).filter(|key| !keys(user).any(|own| own == *key));
    let replaced = old.filter(|old| old.id != user.id).map(|old| USERS.key(&[old.id.as_str()]));
    let change = change.with(|txn| {
        let txn = stale.map(|key| USER_KEYS.key(&[&key])).chain(replaced).fold(txn, |txn, key| txn.delete(&key));
        keys(user).fold(USERS.put_in(txn, &[id], user), |txn, key| USER_KEYS.put_in(txn, &[&key], &user.id))
    });
    let change = if user.removed_at.is_some() { logins::remove_user(change, &user.id) } else { change };
    let kind = if user.removed_at.is_some() { "user_deletion" } else { "user" };
    change.tell(None, kind, id, json(&serde_json::json!({ "id": id, "name": user.name, "roles": user.roles })))
}

pub(crate) fn oidc(store: &StoreClient) -> Result<Option<OidcRecord>, ApiError> {
    Ok(OIDC.get(store, &[LATEST])?.map(|row| row.value))
}

/// The roles of a user at one moment.
pub(crate) struct Access {
    /// The roles, each with the users of the OpenID rule that gives it.
    pub(crate) roles: Vec<(Binding, Option<String>)>,
    /// The time at which the provider's confirmation lapses, if that is to come.
    pub(crate) lapses_ms: Option<u64>,
    /// Whether it has lapsed for a user who has no other way to sign in. Their other roles are then suspended too.
    pub(crate) is_lapsed: bool,
    pub(crate) revocations: u64,
}

impl Access {
    /// The roles of a user now.
    pub(crate) fn read(store: &StoreClient, user: &UserRecord) -> Result<Access, ApiError> {
        let settings = if user.identity.is_some() { oidc(store)? } else { None };
        Ok(Access::at(user, settings.as_ref(), os::clock::wall().unix_millis()))
    }

    pub(crate) fn at(user: &UserRecord, oidc: Option<&OidcRecord>, now_ms: u64) -> Access {
        let is_issuer =
            |(identity, oidc): &(&Identity, &OidcRecord)| identity.issuer == oidc.settings.issuer.trim_end_matches('/');
        let confirmed = user.identity.as_ref().zip(oidc).filter(is_issuer);
        let lasts_ms = |oidc: &OidcRecord| u64::from(oidc.settings.lapse_days.unwrap_or(LAPSE_DAYS)) * 86_400_000;
        let lapses_ms =
            confirmed.map(|(identity, oidc)| identity.confirmed_ms + lasts_ms(oidc)).filter(|end| now_ms < *end);
        let confirmed = confirmed.filter(|_| lapses_ms.is_some());
        let mut roles = Vec::from_iter(user.roles.iter().map(|binding| (binding.clone(), None)));
        roles.extend(confirmed.into_iter().flat_map(|(identity, oidc)| rules::roles(oidc, identity)));
        Access {
            roles,
            lapses_ms,
            is_lapsed: user.identity.is_some() && confirmed.is_none() && user.passkeys.is_empty(),
            revocations: user.revocations + confirmed.map_or(0, |(_, oidc)| oidc.revocations + 1),
        }
    }

    /// The roles with the apps that their scopes have now.
    pub(crate) fn grant(&self, store: &StoreClient) -> Result<Grant, ApiError> {
        let mut grants = Vec::new();
        for (binding, _) in &self.roles {
            grants.extend([scopes::grant(store, binding)?, scopes::grant_in_trash(store, binding)?]);
        }
        Ok(Grant::union(grants))
    }
}

/// A user for a response, with the roles for which `is_shown` holds.
pub(crate) fn shown(
    store: &StoreClient,
    user: &UserRecord,
    mut is_shown: impl FnMut(&Binding) -> Result<bool, ApiError>,
) -> Result<User, ApiError> {
    let access = Access::read(store, user)?;
    let mut roles = Vec::new();
    for (binding, rule) in access.roles.into_iter().filter(|_| user.removed_at.is_none()) {
        if is_shown(&binding)? {
            roles.push(UserRole { role: binding.role, scope: scopes::name(store, &binding.scope)?, rule });
        }
    }
    let state = match user {
        _ if user.removed_at.is_some() => "removed",
        _ if access.is_lapsed => "lapsed",
        _ if user.signed_in_at.is_none() => "invited",
        _ => "active",
    };
    Ok(User {
        id: user.id.clone(),
        name: user.name.clone(),
        state: state.to_owned(),
        roles,
        provider: user.identity.as_ref().map(|identity| identity.issuer.clone()),
        lapses_at: access.lapses_ms.map(|end| WallTime::from_unix_millis(end).to_string()),
        passkeys: user.passkeys.iter().map(|record| record.passkey.clone()).collect(),
        created_at: user.created_at.clone(),
        created_by: user.created_by.clone(),
        signed_in_at: user.signed_in_at.clone(),
        was_removed_before: !user.earlier_ids.is_empty(),
    })
}
