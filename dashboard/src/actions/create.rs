//! Creates apps, and deploys git URLs and images.

use api::controller::{self as endpoints, BuildEvent, BuildStatus, NewApp, NewBuild, NewPull, PullEvent, PullPolicy};
use api::keyring::Confidential;
use appspec::next_release::{self, Settings};
use image::Reference;
use types::app::{Artifact, Map};
use types::git_url::GitUrl;
use types::{ApiError, Code};

use super::config;
use crate::core::form::Form;
use crate::reply::{Outcome, Progress};
use crate::request::Request;

pub(super) fn interrupted() -> ApiError {
    ApiError::retryable(Code::Unavailable, "the connection to the controller was lost").hint("try again")
}

fn create(request: &Request<'_>, form: &Form) -> Result<String, ApiError> {
    let new = NewApp { name: Some(form.required("name")?.to_owned()), ..NewApp::default() };
    match request.api.call(&endpoints::APP_CREATE, &[], &new).map_err(ApiError::from) {
        Ok(app) => Ok(app.name.to_string()),
        // The form cannot omit the name, as the usual hint suggests.
        Err(error) if error.code == Code::ObjectExists => Err(error.hint("choose another name")),
        Err(error) => Err(error),
    }
}

/// Creates an app with the form's variables, and starts its first deployment. If that cannot start, the app is deleted, so that the
/// same form can be corrected and sent again.
fn create_with(
    request: &Request<'_>,
    form: &Form,
    start: impl FnOnce(&str) -> Result<Outcome, ApiError>,
) -> Result<Outcome, ApiError> {
    let (mut variables, note) = config::pasted(form, &[])?;
    let directory = Some(form.text("directory")).filter(|directory| !directory.is_empty());
    variables.extend(directory.map(|directory| (types::stack::APP_DIR_SETTING.to_owned(), directory.to_owned())));
    let app = create(request, form)?;
    let noted = |outcome| match (outcome, note) {
        (Outcome::Go(message, page), Some(note)) => Outcome::Go(format!("{message}. {note}"), page),
        (outcome, _) => outcome,
    };
    set_variables(request, &app, variables).and_then(|()| start(&app)).map(noted).map_err(|error| {
        // After a lost connection, the build or the deployment may be running.
        let is_deleted = !error.retryable
            && request.api.call(&endpoints::BUILDS, &[&app], &()).is_ok_and(|builds| builds.is_empty())
            && request.api.call_query(&endpoints::APP_DELETE, &[&app], &[("purge", "1")], &()).is_ok();
        if is_deleted { error } else { error.also(&format!("the app {app} was created; continue on its page")) }
    })
}

fn set_variables(request: &Request<'_>, app: &str, variables: Map) -> Result<(), ApiError> {
    if variables.is_empty() {
        return Ok(());
    }
    let mut new = config::next_release(request, app, "settings for the first deployment")?;
    new.env = variables;
    config::deploy(request, &new).map(drop)
}

pub(super) fn empty(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let app = create(request, form)?;
    Ok(Outcome::Go(format!("Created {app}"), format!("/apps/{app}")))
}

fn git_build(form: &Form) -> Result<NewBuild, ApiError> {
    let url = form.required("url")?;
    GitUrl::parse(url)?;
    Ok(NewBuild { git_url: Some(Confidential(url.to_owned())), ..NewBuild::default() })
}

pub(super) fn from_git(
    request: &Request<'_>,
    form: &Form,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    let new = git_build(form)?;
    create_with(request, form, |app| build(request, app, new, progress))
}

/// Connects a new app, whose first build detects whether it is a project, and adds the webhook.
pub(super) fn from_repository(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let change = super::repository::change(form)?;
    create_with(request, form, |app| {
        request.api.call(&endpoints::CONNECTION_SET, &[app], &change)?;
        let connection = request.api.call(&endpoints::CONNECTION_SYNC, &[app], &())?;
        let has_api = connection.has_token && connection.settings.forge != endpoints::ForgeKind::Git;
        let webhook = match (connection.state.error, connection.deploy_key) {
            (Some(error), None) => {
                return Err(ApiError::new(Code::Validation, error).hint("check the URL and the token"));
            }
            _ if has_api => request
                .api
                .call(&endpoints::CONNECTION_WEBHOOK, &[app], &())
                .map_err(|error| ApiError::from(error).message),
            _ => Err("it needs a token and the kind of server for a webhook, and is polled without one".to_owned()),
        };
        let means = if connection.settings.github_app { "through the GitHub App" } else { "with a webhook" };
        let message = webhook.map_or_else(|cause| format!("Connected, but {cause}"), |_| format!("Connected, {means}"));
        Ok(Outcome::Go(message, format!("/apps/{app}/repository")))
    })
}

pub(super) fn deploy_git(
    request: &Request<'_>,
    form: &Form,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    request.of_app(&endpoints::APP)?;
    build(request, request.param(0), git_build(form)?, progress)
}

/// Builds the app's source again, or the commit of another app in place of a promotion.
pub(super) fn rebuild(
    request: &Request<'_>,
    form: &Form,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    let given = |name| Some(form.text(name).to_owned()).filter(|text| !text.is_empty());
    let new = NewBuild { from: given("from"), commit: given("commit"), ..NewBuild::default() };
    build(request, request.param(0), new, progress)
}

/// Starts a build that continues by itself, and shows its output until it has a page.
fn build(
    request: &Request<'_>,
    app: &str,
    new: NewBuild,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    let latest = || Ok::<_, ApiError>(request.api.call(&endpoints::BUILDS, &[app], &())?.into_iter().next());
    let page = |id: &str| Outcome::Go("Building".to_owned(), format!("/apps/{app}/builds/{id:.8}"));
    let earlier = latest()?.map(|build| build.id);
    for event in request.api.lines(&endpoints::BUILD_CREATE, &[app], &[], &NewBuild { detach: true, ..new })? {
        match event? {
            BuildEvent::Output(text) if progress.write(&text) => {}
            BuildEvent::Output(_) => break,
            BuildEvent::Result(result) => return Ok(page(&result.build.id)),
        }
        let is_new = |id: &String| Some(id) != earlier.as_ref();
        if let Some(build) = latest()?.filter(|build| is_new(&build.id) && build.status == BuildStatus::Running) {
            return Ok(page(&build.id));
        }
    }
    Err(interrupted())
}

fn image_name(form: &Form) -> Result<Reference, ApiError> {
    Reference::parse(form.required("image")?).map_err(|error| ApiError::invalid("image", &error.to_string()))
}

pub(super) fn from_image(
    request: &Request<'_>,
    form: &Form,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    let name = image_name(form)?;
    create_with(request, form, |app| release_image(request, app, &name, progress))
}

pub(super) fn deploy_image(
    request: &Request<'_>,
    form: &Form,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    request.of_app(&endpoints::APP)?;
    release_image(request, request.param(0), &image_name(form)?, progress)
}

/// Has the cluster pull an image in a job of the app.
pub(super) fn pull(
    request: &Request<'_>,
    app: &str,
    name: &Reference,
    policy: PullPolicy,
    progress: &mut Progress<'_, '_>,
) -> Result<Artifact, ApiError> {
    for event in request.api.lines(&endpoints::IMAGE_PULL, &[app], &[], &NewPull { name: name.qualified(), policy })? {
        match event? {
            PullEvent::Output(text) => _ = progress.write(&text),
            PullEvent::Result(artifact) => return Ok(*artifact),
        }
    }
    Err(interrupted())
}

fn release_image(
    request: &Request<'_>,
    app: &str,
    name: &Reference,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    let artifact = pull(request, app, name, PullPolicy::Newer, progress)?;
    let mut new = config::next_release(request, app, &format!("deploy {name}"))?;
    let before = new.artifacts.first().map(|id| request.api.call(&endpoints::ARTIFACT, &[id], &())).transpose()?;
    let before = before.map(|artifact| artifact.kind);
    next_release::deploy_image(&mut new, before, &name.to_string(), &artifact, &Settings::default())?;
    config::deploy(request, &new)?;
    Ok(Outcome::Go(format!("Deploying {name}"), format!("/apps/{app}")))
}
