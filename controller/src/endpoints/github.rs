//! Endpoints for the cluster's GitHub App, and its part in connections.

use api::controller::{
    self as endpoints, ConnectionChange, ConnectionRecord, ForgeKind, GithubRepositories, GithubStatus, NewGithubApp,
};
use api::keyring::Confidential;
use api::objects::{CONNECTIONS, GITHUB_APP, LATEST};
use api::receiver;
use forge::github_app::{api_url, repository};
use rpc_server::Service;
use rpc_server::serve::Call;
use types::{ApiError, Code, Fault};

use crate::changes::cluster::github::{check_absent, store};
use crate::changes::routes::certificates;
use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::cluster::hosts;
use crate::records::dashboard::secure_host;
use crate::records::state::Controller;
use crate::records::{github, routes};

pub(super) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::GITHUB_APP, |c, _, ()| status(c))
        .on(&endpoints::GITHUB_APP_CREATE, |c, call, body| create(c, call, &body))
        .on(&endpoints::GITHUB_APP_DELETE, |c, call, ()| delete(c, call))
        .on(&endpoints::GITHUB_REPOSITORIES, |c, call, ()| repositories(c, call))
}

/// The URL of the webhook for an app's id, or for [`receiver::GITHUB_HOOK`].
pub(super) fn webhook_url(controller: &Controller, name: &str) -> Result<String, ApiError> {
    let host = format!("{}.{}", receiver::HOST, controller.domain()?);
    let route = routes::receiver::for_webhooks(&controller.store, &host)?;
    let route = route.map(|route| certificates::show(&controller.store, route)).transpose()?;
    let origin =
        route.map_or_else(|| format!("http://{host}"), |route| route.url(controller.http_port, controller.https_port));
    Ok(origin + &receiver::WEBHOOK.fill(&[name]))
}

fn status(controller: &Controller) -> Result<GithubStatus, ApiError> {
    let app = GITHUB_APP.get(&controller.store, &[LATEST])?.map(|row| row.value.app);
    Ok(GithubStatus { app, webhook_url: webhook_url(controller, receiver::GITHUB_HOOK)? })
}

fn create(controller: &Controller, call: &Call, new: &NewGithubApp) -> Result<GithubStatus, ApiError> {
    if secure_host(&new.server).is_none_or(|host| !new.server.ends_with(&format!("://{host}"))) {
        return Err(ApiError::invalid("server", "must be an https URL without a path, such as https://github.com"));
    }
    hosts::need_users(&controller.store, "a GitHub App")?;
    // The code works once.
    check_absent(controller)?;
    let record = forge::github_app::create(&|request| github::send(controller, &request), new, &call.by().name)?;
    store(controller, &Caller::of(call), record)?;
    status(controller)
}

fn delete(controller: &Controller, call: &Call) -> Result<GithubStatus, ApiError> {
    controller.writer.commit(call, || {
        let change = Change::new().with(|txn| txn.delete(&GITHUB_APP.key(&[LATEST])));
        Ok((change.tell(None, "github_app_deletion", LATEST, json(&github::get(controller)?.app)), ()))
    })?;
    status(controller)
}

fn check_role(call: &Call) -> Result<(), ApiError> {
    let message = "the GitHub App reads the repositories of all teams, so it needs the role app-admin for all apps";
    github::may_use(call.by()).then_some(()).ok_or_else(|| Fault::RoleTooSmall.error(message))
}

fn repositories(controller: &Controller, call: &Call) -> Result<GithubRepositories, ApiError> {
    check_role(call)?;
    github::call(controller, &github::get(controller)?, |client| client.repositories())
}

/// A change of an app's connection, with the GitHub App's settings if it is to use that.
pub(super) fn complete(
    controller: &Controller,
    call: &Call,
    change: &ConnectionChange,
) -> Result<ConnectionChange, ApiError> {
    let is_asked = change.github_app == Some(true);
    let app = controller.app(call.param(0))?.value;
    let old = CONNECTIONS.get(&controller.store, &[app.id.as_str()])?.map(|row| row.value);
    let has_token = old.as_ref().is_some_and(|old| old.token.is_some());
    let old = old.map(|old| old.settings.url).unwrap_or_default();
    let url = change.url.as_ref().map_or(old.as_str(), |url| url.0.trim());
    let is_open = change.token.is_none() && change.api_url.is_none() && change.ca.is_none();
    let is_default = is_open
        && change.github_app.is_none()
        // The App may have been installed since the first attempt.
        && (url != old || (change.url.is_some() && !has_token))
        && change.forge.is_none_or(|forge| forge == ForgeKind::Github);
    let record = match is_asked {
        true if !is_open => return Err(ApiError::invalid("github_app", "brings its own token, API and CA")),
        true => check_role(call).and_then(|()| github::get(controller)).map(Some)?,
        false if is_default && github::may_use(call.by()) => github::opened(controller)?,
        false => None,
    };
    let Some(record) = record else { return Ok(change.clone()) };
    let server = &record.app.server;
    let installed = match repository(server, url) {
        Some(name) => github::call(controller, &record, |client| client.installation(&name)),
        None => Err(ApiError::new(Code::NotFound, format!("the GitHub App needs a URL like {server}/OWNER/NAME.git"))),
    };
    match installed {
        // It may be a public repository, or one of another server.
        Err(error) if error.code == Code::NotFound && !is_asked => Ok(change.clone()),
        installed => installed.map(|_| ConnectionChange {
            github_app: Some(true),
            forge: Some(ForgeKind::Github),
            api_url: Some(api_url(server)),
            ca: Some(record.ca.clone()),
            ..change.clone()
        }),
    }
}

/// A token for a connection's repository.
pub(super) fn token(controller: &Controller, connection: &ConnectionRecord) -> Result<Confidential, ApiError> {
    let (record, settings) = (github::get(controller)?, &connection.settings);
    let is_own = settings.github_app && settings.api_url == api_url(&record.app.server);
    let name = repository(&record.app.server, &settings.url).filter(|_| is_own);
    let name = name.ok_or_else(|| {
        ApiError::new(Code::PreconditionFailed, "the connection does not use this cluster's GitHub App")
    })?;
    github::call(controller, &record, |client| client.token(&name))
}
