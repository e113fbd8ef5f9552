//! The actions on an app's connection to a git repository.

use api::controller::{self as endpoints, Approval, ConnectionChange};
use api::keyring::Confidential;
use serde_json::json;
use types::ApiError;

use crate::core::form::Form;
use crate::reply::Outcome;
use crate::request::{Request, optional};

pub(super) fn change(form: &Form) -> Result<ConnectionChange, ApiError> {
    let given = |name| Some(form.text(name).to_owned()).filter(|text| !text.is_empty());
    let forge = given("forge").map(|name| serde_json::from_value(name.into())).transpose();
    let bots = given("bots").map(|name| serde_json::from_value(name.into())).transpose();
    Ok(ConnectionChange {
        url: Some(Confidential(form.required("url")?.to_owned())),
        branch: Some(form.text("branch").to_owned()),
        forge: forge.map_err(|_| ApiError::invalid("forge", "must be github, gitlab, gitea or git"))?,
        api_url: given("api"),
        token: given("token").map(Confidential),
        paths: Some(
            form.text("paths").split(',').map(str::trim).filter(|path| !path.is_empty()).map(str::to_owned).collect(),
        ),
        wait_for_checks: form.switch("checks"),
        bots: bots.map_err(|_| ApiError::invalid("bots", "must be approve, trust or ignore"))?,
        no_statuses: form.switch("statuses").map(|is_on| !is_on),
        poll_s: form.seconds("poll")?,
        ..ConnectionChange::default()
    })
}

pub(super) fn connect(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    request.of_app(&endpoints::APP)?;
    let app = [request.param(0)];
    let old = optional(request.api.call_query(&endpoints::CONNECTION, &app, crate::request::NO_VALUES, &()))?;
    let (had_token, mut change) = (old.as_ref().is_some_and(|old| old.has_token), change(form)?);
    // A URL gives a project's file the user's permissions.
    change.url.take_if(|url| old.is_some_and(|old| old.settings.url == url.0));
    let new = request.api.call(&endpoints::CONNECTION_SET, &app, &change)?;
    let lost = if had_token && !new.has_token { ". The token was removed, because a URL changed" } else { "" };
    Ok(Outcome::Done(format!("Connected to {}{lost}", new.settings.url)))
}

pub(super) fn add_webhook(request: &Request<'_>) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::CONNECTION_WEBHOOK, &[request.param(0)], &())?;
    Ok(Outcome::Done("Added the webhook to the repository".to_owned()))
}

pub(super) fn reveal(request: &Request<'_>) -> Result<Outcome, ApiError> {
    let secret = request.api.call(&endpoints::CONNECTION, &[request.param(0)], &())?.webhook_secret;
    Ok(Outcome::Show("secret", json!({ "secret": secret })))
}

pub(super) fn sync(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let query = Vec::from_iter(form.switch("retry").filter(|is_on| *is_on).map(|_| ("retry", "1")));
    let connection = request.api.call_query(&endpoints::CONNECTION_SYNC, &[request.param(0)], &query, &())?;
    Ok(Outcome::Done(
        if connection.state.error.is_some() { "The poll failed" } else { "Polled the repository" }.to_owned(),
    ))
}

pub(super) fn pause(request: &Request<'_>) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::CONNECTION_PAUSE, &[request.param(0)], &())?;
    Ok(Outcome::Done("Paused automatic deployments".to_owned()))
}

pub(super) fn resume(request: &Request<'_>) -> Result<Outcome, ApiError> {
    request.api.call(&endpoints::CONNECTION_RESUME, &[request.param(0)], &())?;
    Ok(Outcome::Done("Resumed automatic deployments".to_owned()))
}

pub(super) fn approve(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let approval =
        Approval { pull_request: form.number("number")?.unwrap_or(0).into(), commit: form.text("commit").to_owned() };
    request.api.call(&endpoints::CONNECTION_APPROVE, &[request.param(0)], &approval)?;
    Ok(Outcome::Done(format!("Approved {:.7} of #{}", approval.commit, approval.pull_request)))
}

pub(super) fn disconnect(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?;
    form.confirm(app.name.as_str())?;
    request.api.call(&endpoints::CONNECTION_DELETE, &[app.id.as_str()], &())?;
    Ok(Outcome::Done("Disconnected".to_owned()))
}

pub(super) fn create_github_app(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let server = crate::core::github::server_in(form.text("state"), &request.csrf_token);
    let server = server.ok_or_else(|| ApiError::invalid("state", "is not from this session"))?;
    let new =
        endpoints::NewGithubApp { server, code: form.required("code")?.to_owned(), ca: form.raw("ca").to_owned() };
    request.api.call(&endpoints::GITHUB_APP_CREATE, &[], &new)?;
    Ok(Outcome::Go("Stored the App. Install it on your repositories".to_owned(), crate::core::github::PATH.to_owned()))
}

pub(super) fn remove_github_app(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let app = request.api.call(&endpoints::GITHUB_APP, &[], &())?.app;
    app.iter().try_for_each(|app| form.confirm(&app.name))?;
    request.api.call(&endpoints::GITHUB_APP_DELETE, &[], &())?;
    Ok(Outcome::Go("Removed the App. Delete it at GitHub too".to_owned(), crate::core::github::PATH.to_owned()))
}
