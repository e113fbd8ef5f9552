//! The revisions of a project: lists them, goes back to one, and applies changed variables.

use std::time::Duration;

use anyhow::Result;
use api::controller::{self as endpoints, Capability};
use appspec::next_release::META_COMMIT;
use rpc::{CallError, Client};
use types::Fault;
use types::app::{App, Release};
use types::compose::{ComposeAction, ComposePlan, ComposeProject, ComposeStatus, META_EXTERNAL, META_PROJECT, home_of};
use types::project::{Reuse, Revision, rollback_target};

use super::show;
use super::stored::Stored;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::input::confirm;
use crate::support::term::{self, Format};

/// Whether the cluster's version has revisions.
pub(super) fn are_known(controller: &Client) -> Result<bool> {
    Ok(controller.call(&endpoints::STATUS, &[], &())?.data.has(Capability::ProjectRevisions))
}

fn all(controller: &Client, project: &str) -> Result<Vec<Revision>> {
    if !are_known(controller)? {
        let error = Fault::VersionsDiffer.error("this cluster's version keeps no revisions of projects");
        return Err(error.hint("upgrade the cluster, or deploy the earlier files again").into());
    }
    Ok(controller.call(&endpoints::COMPOSE_REVISIONS, &[project], &())?)
}

/// The project whose own app this is, if that has revisions.
pub(crate) fn of_app<'a>(controller: &Client, app: &'a App) -> Result<Option<(&'a str, Vec<Revision>)>> {
    let Some(project) = home_of(app) else { return Ok(None) };
    let revisions = if are_known(controller)? { all(controller, project)? } else { Vec::new() };
    Ok(if revisions.is_empty() { None } else { Some((project, revisions)) })
}

pub(crate) fn list(context: &Context, project: &str, lines: usize) -> Result<()> {
    let revisions = all(&context.controller()?, project)?;
    if context.format == Format::Json {
        return term::json(&revisions);
    }
    if revisions.is_empty() {
        term::note(&format!("project {project} has no revision yet; its next deployment records one"));
        return Ok(());
    }
    let row = |(index, revision): (usize, &Revision)| {
        vec![
            format!("r{}", revision.number),
            term::age_of(Some(&revision.created_at)),
            revision.created_by.clone(),
            revision.commit.get(META_COMMIT).map(|commit| format!("{commit:.7}")).unwrap_or_default(),
            revision.description.clone(),
            Vec::from_iter(revision.changed(revisions.get(index + 1))).join(", "),
            if index == 0 { "current" } else { "" }.to_owned(),
        ]
    };
    let rows = Vec::from_iter(revisions.iter().enumerate().take(lines).map(row));
    term::table(&["REVISION", "AGE", "BY", "COMMIT", "WHAT", "CHANGED", ""], &rows);
    if revisions.len() > rows.len() {
        term::note(&format!("`-n {}` lists the older ones too", revisions.len()));
    }
    Ok(())
}

/// The revision with the commit of a release of the project's own app, as `rollback` takes it.
pub(crate) fn with_commit_of(controller: &Client, app: &App, release: &Release) -> Result<String> {
    let revisions = of_app(controller, app)?.map(|(_, revisions)| revisions).unwrap_or_default();
    let commit = release.meta.get(META_COMMIT);
    if let Some(found) =
        revisions.iter().find(|revision| commit.is_some() && revision.commit.get(META_COMMIT) == commit)
    {
        return Ok(format!("r{}", found.number));
    }
    let text = format!("v{} of {} has only variables, and is no revision of the project", release.version, app.name);
    let hint = match commit {
        Some(commit) => format!("`slipway rebuild {commit:.7} --app {}` deploys its commit", app.name),
        None => format!("`slipway releases --app {}` lists the revisions", app.name),
    };
    Err(Fault::ReleaseNotFound.error(text).hint(hint).into())
}

/// The number in `r3` or `3`.
pub(crate) fn number(text: &str) -> Option<u64> {
    text.strip_prefix('r').unwrap_or(text).parse().ok()
}

/// The revision that a rollback without a number goes to. After a deployment that has ended halfway, that is the latest.
fn previous(controller: &Client, project: &str, revisions: &[Revision]) -> Result<u64> {
    let mut others = controller.call(&endpoints::COMPOSE, &[project], &())?;
    others.retain(ComposeStatus::has_other_code);
    if let Some(latest) = revisions.first()
        && !others.is_empty()
    {
        let request = ComposeProject { reuses: Some(Reuse::Rollback(latest.number)), ..ComposeProject::default() };
        let mut changes = controller.call(&endpoints::COMPOSE_PLAN, &[project], &request)?.services;
        changes.retain(|change| change.action != ComposeAction::Unchanged);
        if changes.iter().any(|change| others.iter().any(|service| service.app == change.app)) {
            return Ok(latest.number);
        }
    }
    let Some(target) = rollback_target(revisions) else {
        let error = Fault::NoReleaseBefore.error(format!("project {project} has no revision to go back to"));
        let hint = "deploy the earlier files again, as `slipway rebuild COMMIT` does for a repository\n\
                    `slipway rollback --app APP` takes one service back to its previous release";
        return Err(error.hint(hint).into());
    };
    Ok(target.number)
}

pub(crate) fn rollback(context: &Context, project: &str, wanted: Option<&str>, dry_run: bool) -> Result<()> {
    let controller = context.controller()?;
    let revisions = all(&controller, project)?;
    let target = match wanted {
        Some(text) => number(text).ok_or_else(|| {
            invalid(format!("{text} is not the number of a revision, such as r3"))
                .hint(format!("`slipway project releases --project-name {project}` lists them"))
        })?,
        None => previous(&controller, project, &revisions)?,
    };
    let title = revisions.first().map(|current| match current.number == target {
        true => format!("Taking the services of {project} back to r{target}"),
        false => format!("Rolling back {project} from r{} to r{target}", current.number),
    });
    if deploy(context, controller, project, (Reuse::Rollback(target), title), dry_run)? {
        term::note("data is not rolled back; each service that went back is held until its files or settings change");
    }
    Ok(())
}

/// After the rollback of one service, say whether it is held, and whether it has earlier values of the project's variables.
pub(crate) fn note_service_rollback(controller: &Client, app: &App) {
    let Some(project) = app.meta.get(META_PROJECT) else { return };
    if app.meta.contains_key(META_EXTERNAL) {
        return;
    }
    // Only notes depend on these.
    let services = controller.call(&endpoints::COMPOSE, &[project], &()).unwrap_or_default();
    if services.iter().any(|service| service.app == app.name && service.is_held) {
        term::note(&format!("deployments of project {project} hold this service until its files or settings change"));
    }
    let request = ComposeProject { reuses: Some(Reuse::Variables), ..ComposeProject::default() };
    let plan = controller.call(&endpoints::COMPOSE_PLAN, &[project], &request).unwrap_or_default();
    if let Some(own) = plan.services.iter().find(|own| own.app == app.name && own.action == ComposeAction::Deploy) {
        term::note(&format!(
            "warning: it differs from the project's present variables in: {}; `slipway env set` of the project's own app applies them",
            own.changes.join(", ")
        ));
    }
}

/// Give the running services the new values of the variables `names` of a project's own app. Returns whether they have them.
pub(crate) fn apply_variables(context: &Context, controller: &Client, app: &App, names: &[&str]) -> Result<bool> {
    let Some((project, revisions)) = of_app(controller, app)? else { return Ok(false) };
    let is_used = names.iter().any(|name| revisions[0].variables.contains(*name));
    if !is_used || controller.call(&endpoints::COMPOSE, &[project], &())?.iter().all(|service| service.desired == 0) {
        return Ok(false);
    }
    await_run(controller, project);
    let title = Some(format!("Applying the variables to the services of {project}"));
    deploy(context, controller.clone(), project, (Reuse::Variables, title), false)?;
    Ok(true)
}

/// Wait while the project is being deployed. Each step of a run has a deadline.
fn await_run(controller: &Client, project: &str) {
    let request = ComposeProject { reuses: Some(Reuse::Variables), ..ComposeProject::default() };
    let is_open = || match controller.call(&endpoints::COMPOSE_PLAN, &[project], &request) {
        Err(CallError::Refused(error)) => error.fault() == Fault::DeploymentUnderWay,
        _ => false,
    };
    if is_open() {
        term::note(&format!("the variables are stored; waiting for the deployment of {project} that is in progress"));
        while is_open() {
            os::clock::pause(Duration::from_secs(1));
        }
    }
}

/// Give the services of one project the code of another's. Each project keeps its file and its variables.
pub(crate) fn promote(
    context: &Context,
    (source, project): (&str, &str),
    is_confirmed: bool,
    dry_run: bool,
) -> Result<()> {
    let controller = context.controller()?;
    all(&controller, project)?;
    let mut request = ComposeProject {
        reuses: Some(Reuse::Variables),
        promotes: Some(source.to_owned()),
        ..ComposeProject::default()
    };
    let plan = controller.call(&endpoints::COMPOSE_PLAN, &[project], &request)?;
    if dry_run {
        return show::preview(context, &ComposePlan { id: String::new(), ..plan });
    }
    show::plan(&plan, term::note);
    term::note(&format!("{project} keeps its file and its variables; `slipway project promote` applies the files too"));
    if !is_confirmed && show::has_changes(&plan) {
        confirm(&format!("promoting {source} to {project}"), project)?;
    }
    request.expects = Some(plan.id.clone());
    let services = compose::client::reuse(&Stored(controller), &request, &plan)?;
    match context.format {
        Format::Json => term::json(&serde_json::json!({ "plan": plan, "services": services })),
        _ => show::services(context, project, &services),
    }
}

/// Returns whether anything was changed.
fn deploy(
    context: &Context,
    controller: Client,
    project: &str,
    (how, title): (Reuse, Option<String>),
    dry_run: bool,
) -> Result<bool> {
    let request = ComposeProject { reuses: Some(how), ..ComposeProject::default() };
    let plan = controller.call(&endpoints::COMPOSE_PLAN, &[project], &request)?;
    if dry_run {
        show::preview(context, &ComposePlan { id: String::new(), ..plan })?;
        return Ok(false);
    }
    title.inspect(|title| term::step(title));
    show::plan(&plan, term::note);
    let services = compose::client::reuse(&Stored(controller), &request, &plan)?;
    match (how, context.format) {
        // The command has printed its own result.
        (Reuse::Variables, Format::Json) => {}
        (_, Format::Json) => term::json(&serde_json::json!({ "plan": plan, "services": services }))?,
        _ => show::services(context, project, &services)?,
    }
    Ok(show::has_changes(&plan))
}
