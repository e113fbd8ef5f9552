//! The actions on hosts, backups, alerts, tokens, keys and sessions.

use api::alerts::{AlertSettings, NewAlertDestination};
use api::controller::{self as endpoints, BackupWork, CURRENT, NewBackupOperation, NewSshKey, NewToken};
use api::keyring::Confidential;
use serde_json::json;
use types::access::Role;
use types::{ApiError, Code};

use crate::core::form::Form;
use crate::core::security::{SESSION_COOKIE, set_cookie};
use crate::reply::{Outcome, Progress};
use crate::request::Request;

pub(super) fn invite(request: &Request<'_>) -> Result<Outcome, ApiError> {
    let invitation = request.api.call(&endpoints::INVITATION_CREATE, &[], &())?;
    let note = "Install Slipway on the new machine, and run this there as root. It works once, within an hour.";
    Ok(Outcome::Show("secret", json!({ "note": note, "secret": format!("slipway join {}", invitation.token.0) })))
}

pub(super) fn drain(request: &Request<'_>, form: &Form, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    form.confirm(request.param(0))?;
    // Copying blobs can take longer than the router waits for the start of a response.
    progress.write("");
    let summary = request.api.clone().timeout(None).call(&endpoints::HOST_DRAIN, &[request.param(0)], &())?;
    Ok(Outcome::Done(format!("{} is draining", summary.host.id)))
}

pub(super) fn undrain(request: &Request<'_>) -> Result<Outcome, ApiError> {
    let summary = request.api.call(&endpoints::HOST_UNDRAIN, &[request.param(0)], &())?;
    Ok(Outcome::Done(format!("{} takes jobs again", summary.host.id)))
}

pub(super) fn start_backup(request: &Request<'_>) -> Result<Outcome, ApiError> {
    let (work, message) = match request.param(0) {
        "create" => (BackupWork::Backup(0), "Started a backup"),
        "drill" => (BackupWork::Drill, "Started a drill"),
        _ => return Err(ApiError::new(Code::NotFound, "there is no such action")),
    };
    let new = NewBackupOperation { id: os::entropy::uuid(), work, destination: None };
    request.api.call(&endpoints::BACKUP_OPERATION_START, &[], &new)?;
    Ok(Outcome::Done(message.to_owned()))
}

pub(super) fn add_alert(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let kind = serde_json::from_value(json!(form.text("kind"))).map_err(|_| ApiError::invalid("kind", "is unknown"))?;
    let new = NewAlertDestination {
        id: os::entropy::uuid(),
        app: form.text("app").to_owned(),
        url: Confidential(form.required("url")?.to_owned()),
        password: Confidential::default(),
        settings: AlertSettings::new(kind),
    };
    let created = request.api.call(&endpoints::ALERT_DESTINATION_CREATE, &[], &new)?;
    let note = "Added. Requests are signed with this secret, which is not shown again.";
    Ok(match created.signing_secret {
        Some(secret) => Outcome::Show("secret", json!({ "note": note, "secret": secret })),
        None => Outcome::Done(format!("Added {}", created.address)),
    })
}

pub(super) fn test_alert(request: &Request<'_>) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::ALERT_TEST, &[request.param(0)], &())?;
    Ok(Outcome::Done("Requested a test alert; its result appears in the list".to_owned()))
}

pub(super) fn remove_alert(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    form.confirm(request.param(0))?;
    let removed = request.api.call(&endpoints::ALERT_DESTINATION_DELETE, &[request.param(0)], &())?;
    Ok(Outcome::Done(format!("Removed {}", removed.address)))
}

/// The role, the apps and the lifetime in seconds of a new token or key.
fn grant(form: &Form) -> Result<(Role, Vec<String>, Option<u64>), ApiError> {
    let role = form.text("role").parse().map_err(|rule| ApiError::invalid("role", &format!("is unknown: {rule}")))?;
    Ok((role, form.list("apps"), form.number("days")?.map(|days| u64::from(days) * 86_400)))
}

pub(super) fn add_token(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let (role, apps, expires_in_s) = grant(form)?;
    let new = NewToken { name: form.required("name")?.to_owned(), role, apps, expires_in_s, service: false };
    let secret = request.api.call(&endpoints::TOKEN_CREATE, &[], &new)?.secret;
    Ok(Outcome::Show("secret", json!({ "note": "Store this secret now. It is not shown again.", "secret": secret })))
}

pub(super) fn remove_token(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    // By its id, since a name can be `..`.
    let tokens = request.api.call(&endpoints::TOKENS, &[], &())?;
    let token = tokens.iter().find(|token| token.id.as_str() == request.param(0));
    let name = &token.ok_or_else(|| ApiError::not_found("token", request.param(0)))?.name;
    form.confirm(name)?;
    request.api.call(&endpoints::TOKEN_DELETE, &[name], &())?;
    Ok(Outcome::Done(format!("Revoked token {name}")))
}

pub(super) fn add_key(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let (role, apps, expires_in_s) = grant(form)?;
    let new = NewSshKey { key: form.required("key")?.to_owned(), role, apps, expires_in_s, service: false };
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
