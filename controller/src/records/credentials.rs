//! The permissions that a token, a key or a session has now. They follow from its own, and from those of its owner.

use api::controller::Connector;
use api::objects::{TOKENS, TokenRecord};
use api::users::UserRecord;
use os::clock::WallTime;
use store_client::StoreClient;
use types::access::{Grant, Origin, Ownership, Principal, Role};
use types::app::{App, SshKey};
use types::{ApiError, Code, Fault, KeyId};

use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::users::{self, Access};

/// Whether a token had expired at that time.
pub(crate) fn is_expired_token(record: &TokenRecord, at: WallTime) -> bool {
    record.expires_ms > 0 && record.expires_ms <= at.unix_millis()
}

/// Whether a key had expired at that time. An end that cannot be read is over.
pub(crate) fn is_expired_key(key: &SshKey, at: WallTime) -> bool {
    key.expires_at.as_deref().is_some_and(|end| WallTime::parse(end).is_none_or(|end| end <= at))
}

/// The ownership of a credential that has all roles of a user, up to `role_max`.
pub(crate) fn owned_by(user: &UserRecord, role_max: Option<Role>) -> Ownership {
    Ownership { user_id: Some(user.id.clone()), user: Some(user.name.clone()), role_max, ..Ownership::default() }
}

/// A user who has signed in with a browser.
pub(crate) fn person(store: &StoreClient, user: &UserRecord, session: Option<&KeyId>) -> Result<Principal, ApiError> {
    let access = Access::read(store, user)?;
    if access.is_lapsed {
        return Err(Fault::AccessLapsed.error(format!("the access of user {} has lapsed", user.name)));
    }
    let origin = Origin {
        credential: session.cloned(),
        ownership: owned_by(user, Some(Role::ClusterAdmin)),
        is_person: true,
        lapses_ms: access.lapses_ms,
        revocations: access.revocations,
        harms: Vec::new(),
    };
    Ok(Principal { origin, ..Principal::new(&format!("user {}", user.name), access.grant(store)?) })
}

pub(crate) fn of_token(store: &StoreClient, record: &TokenRecord) -> Result<Principal, ApiError> {
    let token = &record.token;
    if is_expired_token(record, os::clock::wall()) {
        return Err(Fault::TokenExpired.error(format!("token {} has expired", token.name)));
    }
    let own = Principal::new(&format!("token {}", token.name), token.grant.clone());
    limited(store, Principal { ends_ms: record.expires_ms, ..own }, Some(&token.id), &token.ownership)
}

pub(crate) fn of_key(store: &StoreClient, key: &SshKey) -> Result<Principal, ApiError> {
    let name = if key.comment.is_empty() { &key.fingerprint } else { &key.comment };
    let ends_ms = key.expires_at.as_deref().and_then(WallTime::parse).map_or(0, WallTime::unix_millis);
    let own = Principal::new(&format!("key {name}"), key.grant.clone());
    limited(store, Principal { ends_ms, ..own }, Some(&key.id), &key.ownership)
}

/// Require a role for an app. A request has only the caller's roles that are enough for it, so an app with a lower one is looked up
/// again: it is not missing.
pub(crate) fn check(store: &StoreClient, by: &Principal, role: Role, app: &App, asked: &str) -> Result<(), ApiError> {
    let Err(error) = permissions::check(by, role, app, asked) else { return Ok(()) };
    let token = by.origin.credential.as_ref().map(|id| TOKENS.get(store, &[id.as_str()])).transpose()?.flatten();
    let whole = match (token, &by.origin.ownership.user_id) {
        (Some(token), _) => of_token(store, &token.value)?,
        (None, Some(user)) if by.origin.is_person => person(store, &users::get(store, user)?, None)?,
        _ => return Err(error),
    };
    permissions::check(&whole, role, app, asked).and(Err(error))
}

/// The permissions of a project's file: those that its connector had, and still has.
pub(crate) fn of_connector(store: &StoreClient, connector: Connector) -> Result<Principal, ApiError> {
    let Connector { grant, ends_ms, origin, .. } = connector;
    if ends_ms > 0 && ends_ms <= os::clock::wall().unix_millis() {
        return Err(Fault::TokenExpired.error("the credential has expired"));
    }
    let mut ownership = Ownership { role_max: None, ..origin.ownership };
    if let Some(id) = origin.credential.as_ref().filter(|_| ownership.user_id.is_none() && !origin.is_person) {
        let token = TOKENS.get(store, &[id.as_str()])?.map(|row| row.value.token);
        let token = token.ok_or_else(|| Fault::TokenUnknown.error("the token was revoked"))?;
        ownership = Ownership { role_max: None, ..token.ownership };
    }
    limited(store, Principal::new("repository", grant), origin.credential.as_ref(), &ownership)
}

/// A credential within the limits of its owner.
fn limited(
    store: &StoreClient,
    own: Principal,
    id: Option<&KeyId>,
    ownership: &Ownership,
) -> Result<Principal, ApiError> {
    if let Some(parent) = &ownership.parent_token
        && TOKENS.get(store, &[parent.as_str()])?.is_none()
    {
        return Err(ApiError::new(
            Code::Unauthorized,
            format!("{} has ended with the token that created it", own.name),
        ));
    }
    let origin = Origin { credential: id.cloned(), ownership: ownership.clone(), ..Origin::default() };
    let Some(user) = &ownership.user_id else { return Ok(Principal { origin, ..own }) };
    let user = person(store, &users::get(store, user)?, None)?;
    Ok(Principal {
        name: format!("{} ({})", user.name, own.name),
        grant: match ownership.role_max {
            Some(max) => user.grant.capped(max),
            None => intersection(store, &own.grant, &user.grant)?,
        },
        ends_ms: own.ends_ms,
        origin: Origin { lapses_ms: user.origin.lapses_ms, revocations: user.origin.revocations, ..origin },
    })
}

/// The permissions that both grants have. `own` may name a preview of an app of the user.
fn intersection(store: &StoreClient, own: &Grant, user: &Grant) -> Result<Grant, ApiError> {
    if user.includes(own) {
        return Ok(own.clone());
    }
    let mut parts = Vec::new();
    for (role, apps) in own.parts().filter(|_| !own.is_metrics()) {
        parts.extend(apps.is_empty().then(|| user.capped(role)));
        for id in apps {
            let mut held = user.role_for_id(id);
            if held < Some(role) {
                held = held.max(find_app_by_id(store, id)?.and_then(|row| user.role_for(&row.value)));
            }
            parts.extend(held.map(|held| Grant::new(held.min(role), [id.clone()])));
        }
    }
    Ok(Grant::union(parts))
}

/// The permissions to show for a credential: those that it has now, or its own while it does not work.
pub(crate) fn shown(current: Result<Principal, ApiError>, own: &Grant) -> Result<Grant, ApiError> {
    match current {
        Err(error) if error.code == Code::Unauthorized => Ok(own.clone()),
        current => Ok(current?.grant),
    }
}
