//! The services on which a command acts when it is given a project's own app, which runs nothing.

use anyhow::Result;
use api::controller as endpoints;
use rpc::Client;
use types::app::App;
use types::compose::{ComposeStatus, home_of};

use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term;

/// The services of the project whose own app this is. Empty for any other app.
pub(crate) fn of(controller: &Client, app: &App) -> Result<Vec<ComposeStatus>> {
    match home_of(app) {
        Some(project) => Ok(controller.call(&endpoints::COMPOSE, &[project], &())?),
        None => Ok(Vec::new()),
    }
}

/// Print a project's revision and services, for `info`.
pub(crate) fn describe(context: &Context, controller: &Client, app: &App) -> Result<()> {
    let Some(project) = home_of(app) else { return Ok(()) };
    let latest = super::revisions::of_app(controller, app)?.and_then(|(_, revisions)| revisions.into_iter().next());
    let revision = latest.map(|one| format!(", revision r{}: {} by {}", one.number, one.description, one.created_by));
    term::out(&format!("\nProject  {project}{}", revision.unwrap_or_default()));
    super::show::services(context, project, &of(controller, app)?)
}

/// Refuse a command that acts on one service, if it is given a project's own app.
pub(crate) fn need_service(controller: &Client, app: &App) -> Result<()> {
    let Some(project) = home_of(app) else { return Ok(()) };
    let apps = Vec::from_iter(of(controller, app)?.into_iter().map(|service| service.app.to_string()));
    if apps.is_empty() {
        return Ok(());
    }
    let text = format!("{} is the own app of project {project}, and runs nothing", app.name);
    Err(invalid(text).hint(format!("name one of its services with --app: {}", apps.join(", "))).into())
}

/// Name the services that do not run the project's latest files, because they were rolled back.
pub(crate) fn note_held(controller: &Client, app: &App) {
    // Only a note depends on this.
    for service in of(controller, app).unwrap_or_default().iter().filter(|service| service.is_held) {
        term::note(&format!(
            "service {} was rolled back, and keeps v{} until its files or settings change, or `slipway repo resume --app {}`",
            service.service, service.version, app.name
        ));
    }
}
