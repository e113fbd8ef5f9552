//! The actions on users, tokens, keys, passkeys and sessions.

use api::controller::{
    self as endpoints, CURRENT, DeviceApproval, Holdings, NewSshKey, NewToken, NewUser, PasskeyStart, RoleChange,
};
use serde_json::json;
use types::ApiError;
use types::access::Role;

use crate::core::form::Form;
use crate::core::security::{SESSION_COOKIE, set_cookie};
use crate::reply::{Outcome, Progress};
use crate::request::Request;
use crate::sign_in::passkey_response;

fn role(form: &Form) -> Result<Role, ApiError> {
    form.text("role").parse().map_err(|rule| ApiError::invalid("role", &format!("is unknown: {rule}")))
}

pub(super) fn invite(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let role = (!form.text("role").is_empty()).then(|| role(form)).transpose()?;
    let new = NewUser {
        name: form.required("name")?.to_owned(),
        role,
        apps: form.list("apps"),
        address: None,
        reset: form.switch("reset") == Some(true),
    };
    let invitation = request.api.call(&endpoints::USER_INVITE, &[], &new)?;
    let warning = invitation
        .warning
        .map(|warning| format!(" Warning: {}.", warning.trim_start_matches("warning: ")))
        .unwrap_or_default();
    let note = format!(
        "Send this link to {}, for a browser or for slipway login. It works once, within a week.{warning}",
        new.name
    );
    Ok(Outcome::Show("secret", json!({ "note": note, "secret": invitation.url })))
}

pub(super) fn remove_sign_in(request: &Request<'_>) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::USER_SIGN_IN_DELETE, &[request.param(0), request.param(1)], &())?;
    Ok(Outcome::Done("Removed it, and signed its browsers out".to_owned()))
}

pub(super) fn give_role(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let role = role(form)?;
    request.api.call(
        &endpoints::USER_ROLE_SET,
        &[request.param(0)],
        &RoleChange { role: Some(role), apps: form.list("apps") },
    )?;
    Ok(Outcome::Done(format!("Gave {} the role {role}", request.param(0))))
}

pub(super) fn take_role(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    request.api.call(
        &endpoints::USER_ROLE_SET,
        &[request.param(0)],
        &RoleChange { role: None, apps: form.list("apps") },
    )?;
    Ok(Outcome::Done(format!("Took the role from {}", request.param(0))))
}

pub(super) fn remove_user(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    form.confirm(request.param(0))?;
    let removed = request.api.call(&endpoints::USER_DELETE, &[request.param(0)], &())?;
    let (name, Holdings { tokens, keys, sessions, stopped, .. }) = (removed.user.name, removed.holdings);
    let message =
        format!("Removed {name}. Ended: tokens {}, keys {}, sessions {}", tokens.len(), keys.len(), sessions.len());
    let message = if stopped.is_empty() { message } else { format!("{message}. Stopping: {}", stopped.join(", ")) };
    Ok(Outcome::Go(message, format!("/people/{}", rpc::endpoint::percent_encode(&name))))
}

pub(super) fn start_passkey(request: &Request<'_>) -> Result<Outcome, ApiError> {
    let start = PasskeyStart { origin: request.origin(), invitation: None };
    Ok(Outcome::Data(json!(request.api.call(&endpoints::PASSKEY_START, &[], &start)?)))
}

pub(super) fn add_passkey(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::PASSKEY_CREATE, &[], &passkey_response(request.call, form)?)?;
    Ok(Outcome::Done("Added the passkey".to_owned()))
}

pub(super) fn remove_passkey(request: &Request<'_>) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::PASSKEY_DELETE, &[request.param(0)], &())?;
    Ok(Outcome::Done("Removed the passkey".to_owned()))
}

pub(super) fn approve_login(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    request.api.call(
        &endpoints::DEVICE_APPROVE,
        &[],
        &DeviceApproval { user_code: form.required("code")?.to_owned() },
    )?;
    Ok(Outcome::Go("Approved. Go back to your terminal".to_owned(), "/account".to_owned()))
}

pub(super) fn protect(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let protected = request.param(1) == "on";
    if !protected {
        form.confirm(request.param(0))?;
    }
    let apps =
        request.api.call(&endpoints::PROTECTION_SET, &[request.param(0)], &endpoints::Protection { protected })?;
    let names = Vec::from_iter(apps.iter().map(|app| app.name.as_str())).join(", ");
    Ok(Outcome::Done(if protected {
        format!("Protected {names}")
    } else {
        format!("Lifted the protection of {names}")
    }))
}

pub(super) fn confirm(request: &Request<'_>) -> Result<Outcome, ApiError> {
    let confirmed = request.api.call(&endpoints::CONFIRM, &[request.param(0)], &())?;
    Ok(Outcome::Go("Confirmed".to_owned(), format!("{}{}", api::dashboard::CONFIRM_PATH, confirmed.id)))
}

/// The role, the apps and the lifetime in seconds of a new token or key.
fn grant(form: &Form) -> Result<(Role, Vec<String>, Option<u64>), ApiError> {
    Ok((role(form)?, form.list("apps"), form.number("days")?.map(|days| u64::from(days) * 86_400)))
}

pub(super) fn add_token(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let (role, apps, expires_in_s) = grant(form)?;
    let new = NewToken {
        name: form.required("name")?.to_owned(),
        role,
        apps,
        expires_in_s,
        service: form.raw("service") == "on",
    };
    let secret = request.api.call(&endpoints::TOKEN_CREATE, &[], &new)?.secret;
    Ok(Outcome::Show("secret", json!({ "note": "Store this secret now. It is not shown again.", "secret": secret })))
}

pub(super) fn remove_token(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    // By its id, since a name can be `..`.
    let tokens = request.api.call(&endpoints::TOKENS, &[], &())?;
    let token = tokens.iter().find(|token| token.id.as_str() == request.param(0));
    let name = &token.ok_or_else(|| ApiError::not_found("token", request.param(0)))?.name;
    form.confirm(name)?;
    let query = Vec::from_iter((form.switch("descendants") == Some(true)).then_some(("descendants", "1")));
    let result = request.api.call_query(&endpoints::TOKEN_DELETE, &[request.param(0)], &query, &())?;
    let names = |all: &Holdings| {
        let keys = all.keys.iter().map(|key| format!("key {}", key.fingerprint));
        Vec::from_iter(all.tokens.iter().map(|token| format!("token {}", token.name)).chain(keys)).join(", ")
    };
    let parts = [(", with", names(&result.revoked)), (". These remain:", names(&result.remaining))];
    let rest: String =
        parts.iter().filter(|(_, names)| !names.is_empty()).map(|(text, names)| format!("{text} {names}")).collect();
    Ok(Outcome::Done(format!("Revoked token {name}{rest}")))
}

pub(super) fn add_key(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let (role, apps, expires_in_s) = grant(form)?;
    let new = NewSshKey {
        key: form.required("key")?.to_owned(),
        role,
        apps,
        expires_in_s,
        service: form.raw("service") == "on",
    };
    Ok(Outcome::Done(format!("Added {}", request.api.call(&endpoints::KEY_CREATE, &[], &new)?.fingerprint)))
}

pub(super) fn remove_key(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let keys = request.api.call(&endpoints::KEYS, &[], &())?;
    let key = keys.iter().find(|key| key.id.as_str() == request.param(0));
    let key = key.ok_or_else(|| ApiError::not_found("key", request.param(0)))?;
    form.confirm(Some(key.comment.trim()).filter(|comment| !comment.is_empty()).unwrap_or(key.id.as_str()))?;
    request.api.call(&endpoints::KEY_DELETE, &[key.id.as_str()], &())?;
    Ok(Outcome::Done(format!("Removed {}", key.fingerprint)))
}

pub(super) fn revoke_session(request: &Request<'_>, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::SESSION_DELETE, &[request.param(0)], &())?;
    if request.param(0) != CURRENT {
        return Ok(Outcome::Done("Ended the session".to_owned()));
    }
    progress.exchange.add_header("Set-Cookie", &set_cookie(SESSION_COOKIE, "", 0));
    Ok(Outcome::Go("Signed out".to_owned(), "/sign-in".to_owned()))
}
