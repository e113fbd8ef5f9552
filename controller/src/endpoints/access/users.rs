//! Lists and removes users, and changes their roles.

use api::controller::{self as endpoints, Assignment, CURRENT, Holdings, RoleChange, User, UserDetail};
use api::users::{Binding, Scope, UserRecord};
use rpc_server::Service;
use rpc_server::serve::Call;
use store_client::StoreClient;
use types::access::{Grant, Principal, Role};
use types::{ApiError, Code, Fault};

use super::delegation::{self, Reach};
use super::{app_logins, devices, holdings, keys, passkeys, tokens};
use crate::limits::USER_ROLES_MAX;
use crate::records::change::{Change, now_text};
use crate::records::cluster::hosts;
use crate::records::state::Controller;
use crate::records::traces;
use crate::records::users::{self, Access, scopes};
use crate::records::{permissions, protection};

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::USERS, |c, call, ()| list(c, call))
        .on(&endpoints::USER_INVITE, |c, call, body| super::invitations::create(c, call, &body))
        .on(&endpoints::USER_SIGN_IN_DELETE, |c, call, ()| remove_sign_in(c, call))
        .on(&endpoints::USER, |c, call, ()| detail(&c.store, call.by(), &find(&c.store, call)?))
        .on(&endpoints::USER_DELETE, |c, call, ()| remove(c, call))
        .on(&endpoints::USER_ROLE_SET, |c, call, body| set_role(c, call, &body))
        .on(&endpoints::USER_ASSIGN, |c, call, body| assign(c, call, &body))
        .on(&endpoints::PASSKEY_START, |c, call, body| passkeys::start_adding(c, call, &body))
        .on(&endpoints::PASSKEY_CREATE, |c, call, body| passkeys::add(c, call, &body))
        .on(&endpoints::PASSKEY_DELETE, |c, call, ()| passkeys::delete(c, call))
        .on(&endpoints::SIGN_IN_PASSKEY_START, |c, _, body| passkeys::start(c, &body))
        .on(&endpoints::SIGN_IN_PASSKEY, |c, call, body| passkeys::sign_in(c, call, &body))
        .on(&endpoints::APP_LOGIN_CREATE, |c, call, body| app_logins::create(c, call, &body))
        .on(&endpoints::DEVICE_APPROVE, |c, call, body| devices::approve(c, call, &body))
        .on(&endpoints::SIGN_IN_DEVICE, |c, call, body| devices::sign_in(c, call, &body))
}

fn missing(name: &str) -> ApiError {
    ApiError::not_found("user", name).hint("`slipway user` lists them")
}

/// The user that the path names, who may have been removed.
pub(crate) fn named(store: &StoreClient, call: &Call) -> Result<UserRecord, ApiError> {
    match (call.param(0), &call.by().origin.ownership.user_id) {
        (CURRENT, Some(id)) => users::get(store, id),
        (CURRENT, None) => Err(ApiError::new(Code::NotFound, format!("{} belongs to no user", call.by().name))),
        (name, _) => users::named(store, name)?.ok_or_else(|| missing(name)),
    }
}

/// The same, if it is the caller's own user or the caller is a cluster admin.
fn find(store: &StoreClient, call: &Call) -> Result<UserRecord, ApiError> {
    let by = call.by();
    let is_own = by.origin.ownership.user.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(call.param(0)));
    if is_own || call.param(0) == CURRENT || by.grant.role == Role::ClusterAdmin {
        return named(store, call);
    }
    let error = ApiError::new(Code::NotFound, "only a cluster-admin can look up another user");
    Err(error.hint("`slipway user show` shows your own"))
}

pub(crate) fn active(user: UserRecord) -> Result<UserRecord, ApiError> {
    let error = ApiError::new(Code::NotFound, format!("user {} was removed", user.name));
    if user.removed_at.is_none() { Ok(user) } else { Err(error.hint("`slipway user invite NAME` lets them in again")) }
}

/// A user with the roles that the caller administers, and those for all apps.
pub(super) fn shown(store: &StoreClient, by: &Principal, user: &UserRecord) -> Result<User, ApiError> {
    let is_whole = by.grant.role == Role::ClusterAdmin || by.origin.ownership.user_id.as_ref() == Some(&user.id);
    let user = users::shown(store, user, |binding| {
        let grant = scopes::grant(store, binding)?;
        Ok(is_whole || binding.scope == Scope::All || (grant != Grant::nothing() && by.grant.includes(&grant)))
    })?;
    Ok(if is_whole { user } else { User { passkeys: Vec::new(), ..user } })
}

fn detail(store: &StoreClient, by: &Principal, user: &UserRecord) -> Result<UserDetail, ApiError> {
    let mut holdings = holdings::of_user(store, &Reach::of(store, by)?, user)?;
    if by.grant.role == Role::ClusterAdmin {
        holdings.invited = holdings::invited_by(store, user)?.into_iter().map(|other| other.name).collect();
    } else {
        holdings.traces.clear();
        holdings.objects.clear();
    }
    Ok(UserDetail { user: shown(store, by, user)?, holdings })
}

fn list(controller: &Controller, call: &Call) -> Result<Vec<User>, ApiError> {
    let store = &controller.store;
    if permissions::has_only_own_previews(store, &call.by().grant)? && protection::is_strict(store)? {
        let error = Fault::RoleTooSmall
            .error("the list of users needs the role app-admin for an app, and a preview does not count");
        return Err(error.hint("`slipway user show` shows your own user"));
    }
    let mut all = users::active(store)?;
    all.sort_by_key(|user| user.name.to_ascii_lowercase());
    all.iter().map(|user| shown(&controller.store, call.by(), user)).collect()
}

/// Whether the caller may change the role of a scope. That of a project also covers its future apps, so it is not enough to
/// administer the present ones.
fn administers(store: &StoreClient, by: &Principal, binding: &Binding) -> Result<bool, ApiError> {
    let needed = Binding { role: binding.role.max(Role::AppAdmin), scope: binding.scope.clone() };
    let has_apps = permissions::with_previews(store, &by.grant)?.includes(&scopes::grant(store, &needed)?);
    let Scope::Project { name, environment } = &binding.scope else { return Ok(has_apps) };
    if by.grant.role >= Role::AppAdmin && by.grant.apps.is_empty() {
        return Ok(true);
    }
    let Some(user) = &by.origin.ownership.user_id else { return Ok(false) };
    let covers = |own: &Binding| matches!(&own.scope, Scope::Project { name: other, environment: one } if other == name && (one.is_none() || one == environment));
    let own = Access::read(store, &users::get(store, user)?)?.roles;
    Ok(has_apps && own.iter().any(|(own, _)| own.role >= Role::AppAdmin && covers(own)))
}

/// The scope of a role that is removed. Its app or project may be gone.
fn held_scope(store: &StoreClient, user: &UserRecord, text: Option<&str>) -> Result<Scope, ApiError> {
    for binding in &user.roles {
        let is_id = matches!(&binding.scope, Scope::App(id) if Some(id.as_str()) == text);
        if is_id || scopes::name(store, &binding.scope)?.as_deref() == text {
            return Ok(binding.scope.clone());
        }
    }
    for binding in &user.roles {
        if let Scope::App(id) = &binding.scope
            && crate::records::trash::of_object(store, id.as_str())?
                .is_some_and(|row| Some(row.value.name.as_str()) == text)
        {
            return Ok(binding.scope.clone());
        }
    }
    let text = format!("user {} was given no role for {}", user.name, text.unwrap_or("all apps"));
    Err(ApiError::new(Code::NotFound, text).hint(
        "name its app with --for; `slipway user` lists the roles, and one from an OpenID rule ends with that rule",
    ))
}

/// A user after a change of their roles.
pub(crate) fn with_role(
    controller: &Controller,
    by: &Principal,
    mut user: UserRecord,
    change: &RoleChange,
) -> Result<UserRecord, ApiError> {
    let store = &controller.store;
    if let Some(role) = change.role {
        delegation::check_lasting(by)?;
        scopes::check_role(store, role, &change.apps)?;
        if by.origin.ownership.user_id.as_ref() == Some(&user.id) {
            // A role from the provider would otherwise outlast the membership that gave it.
            return Err(ApiError::new(Code::Forbidden, "you cannot give yourself a role").hint("ask another admin"));
        }
    }
    let names = change.apps.iter().map(|name| Some(name.as_str()));
    for name in names.chain(change.apps.is_empty().then_some(None)) {
        let scope = match (change.role, name) {
            (None, _) => held_scope(store, &user, name)?,
            (Some(_), None) => Scope::All,
            (Some(_), Some(name)) => scopes::find(store, by, name)?.0,
        };
        let old = user.roles.extract_if(.., |binding| binding.scope == scope).next().map(|binding| binding.role);
        let role = old.max(change.role).unwrap_or(Role::AppAdmin);
        if !administers(store, by, &Binding { role, scope: scope.clone() })? {
            let text = format!("{} cannot change the role {role} for {}", by.name, name.unwrap_or("all apps"));
            return Err(Fault::RoleTooSmall.error(text).hint("name apps that you administer with --for"));
        }
        user.revocations += u64::from(change.role < old);
        user.roles.extend(change.role.map(|role| Binding { role, scope }));
    }
    if user.roles.len() > USER_ROLES_MAX {
        let error = Fault::OverLimit.error(format!("a user can have roles for {USER_ROLES_MAX} scopes"));
        return Err(error.hint("give a role for a project, or for all apps"));
    }
    Ok(user)
}

/// The present apps of some scopes.
pub(super) fn apps_in(store: &StoreClient, by: &Principal, scopes: &[String]) -> Vec<types::AppId> {
    let found = scopes.iter().filter_map(|name| scopes::find(store, by, name).ok());
    found.flat_map(|(_, apps)| apps).map(|app| app.id).collect()
}

fn set_role(controller: &Controller, call: &Call, change: &RoleChange) -> Result<User, ApiError> {
    let store = &controller.store;
    let (user, _) = controller.writer.commit(call, || {
        let old = active(named(store, call)?)?;
        let user = with_role(controller, call.by(), old.clone(), change)?;
        let scopes = if change.apps.is_empty() { "all apps".to_owned() } else { change.apps.join(", ") };
        let action = match change.role {
            Some(role) => format!("gave {} the role {role} for {scopes}", user.name),
            None => format!("took the role for {scopes} from {}", user.name),
        };
        let apps = apps_in(store, call.by(), &change.apps);
        Ok((
            users::put(with_grants(Change::new(), Some(&old), &user), Some(&old), &user)
                .described(action)
                .filed_under(apps),
            user,
        ))
    })?;
    shown(store, call.by(), &user)
}

/// Record the caller as the author of the roles that a user gains.
pub(super) fn with_grants(change: Change, old: Option<&UserRecord>, user: &UserRecord) -> Change {
    let gained = user.roles.iter().filter(|binding| old.is_none_or(|old| !old.roles.contains(binding)));
    gained.fold(change, |change, binding| change.authored("grant", traces::of_grant(user, binding), None))
}

/// The user in the path before and after the removal of the way to sign in that it names, and that way in words.
pub(crate) fn without_sign_in(store: &StoreClient, call: &Call) -> Result<(UserRecord, UserRecord, String), ApiError> {
    let old = active(named(store, call)?)?;
    let mut user = UserRecord { revocations: old.revocations + 1, ..old.clone() };
    let way = match call.param(1) {
        "provider" => user.identity.take().map(|identity| format!("the link to {}", identity.issuer)),
        id => user.passkeys.extract_if(.., |own| own.passkey.id == id).next().map(|_| format!("the passkey {id}")),
    };
    let missing = || {
        ApiError::not_found("way to sign in", call.param(1))
            .hint(format!("`slipway user show {}` lists them", old.name))
    };
    let way = way.ok_or_else(missing)?;
    Ok((old, user, way))
}

fn remove_sign_in(controller: &Controller, call: &Call) -> Result<UserDetail, ApiError> {
    let (user, _) = controller.writer.commit(call, || {
        let (old, user, way) = without_sign_in(&controller.store, call)?;
        Ok((users::put(Change::new(), Some(&old), &user).described(format!("removed {way} of {}", user.name)), user))
    })?;
    detail(&controller.store, call.by(), &user)
}

/// Remove a user. One transaction ends all of their access, since each credential is checked against its user. The others only
/// delete rows, and a repeated request finishes them.
fn remove(controller: &Controller, call: &Call) -> Result<UserDetail, ApiError> {
    let store = &controller.store;
    let user = named(store, call)?;
    let mut detail = detail(store, call.by(), &user)?;
    holdings::keep_traces(store, &user, &detail.holdings)?;
    // These have no owner yet, so they would go on working.
    let unowned = Holdings {
        tokens: detail.holdings.tokens.iter().filter(|token| token.ownership.user_id.is_none()).cloned().collect(),
        keys: detail.holdings.keys.iter().filter(|key| key.ownership.user_id.is_none()).cloned().collect(),
        ..Holdings::default()
    };
    holdings::revoke(controller, call, &unowned)?;
    let (removed, _) = controller.writer.commit(call, || {
        let old = named(store, call)?;
        let removed_at = old.removed_at.clone().or_else(|| Some(now_text()));
        let user = UserRecord { roles: Vec::new(), passkeys: Vec::new(), invitation: None, removed_at, ..old.clone() };
        Ok((users::put(Change::new(), Some(&old), &user), user))
    })?;
    let call = &call.with_harms(Vec::new());
    let running = super::running_work::stop(controller, call, &removed)?;
    // Listed again, for what they have set up until the removal, and without the jobs that are stopping.
    let objects = holdings::of_user(store, &Reach::of(store, call.by())?, &removed)?.objects;
    detail.holdings.objects = [objects, running.objects].concat();
    detail.holdings.stopped = running.stopped;
    holdings::revoke(controller, call, &detail.holdings)?;
    detail.user = shown(store, call.by(), &removed)?;
    Ok(detail)
}

fn assign(controller: &Controller, call: &Call, assignment: &Assignment) -> Result<Holdings, ApiError> {
    let (store, by) = (&controller.store, call.by());
    hosts::need_users(store, "users")?;
    let user = active(named(store, call)?)?;
    let mut all = Holdings::default();
    for text in &assignment.tokens {
        let token = tokens::find(store, by, text)?.token;
        let found = holdings::of_token(store, &Reach::of(store, by)?, &token)?;
        all.tokens.extend([token].into_iter().chain(found.tokens));
        all.keys.extend(found.keys);
    }
    for text in &assignment.keys {
        all.keys.push(keys::find(store, by, text)?);
    }
    let owners = all.tokens.iter().map(|token| &token.ownership).chain(all.keys.iter().map(|key| &key.ownership));
    let other = owners
        .filter(|ownership| ownership.user_id.as_ref() != Some(&user.id))
        .find_map(|ownership| ownership.user.as_ref());
    if let Some(other) = other {
        return Err(ApiError::new(Code::Conflict, format!("one of these belongs to user {other}"))
            .hint("revoke it, and create another"));
    }
    if all == Holdings::default() {
        return Err(ApiError::invalid("tokens", "or keys must name one"));
    }
    // A program that uses one of them must not lose access without notice.
    let own = permissions::with_previews(store, &Access::read(store, &user)?.grant(store)?)?;
    let grants = all
        .tokens
        .iter()
        .map(|token| (&token.name, &token.grant))
        .chain(all.keys.iter().map(|key| (&key.fingerprint, &key.grant)));
    if let Some((name, grant)) = grants.into_iter().find(|(_, grant)| !own.includes(grant)) {
        let error = ApiError::new(
            Code::Conflict,
            format!("{name} has the role {} for apps for which user {} does not", grant.role, user.name),
        );
        return Err(error.hint(format!("give it first: slipway user grant {} --role {}", user.name, grant.role)));
    }
    holdings::assign(controller, call, &user, &all)?;
    Ok(all)
}
