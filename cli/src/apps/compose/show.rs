//! Prints the plan and the state of a project.

use anyhow::Result;
use types::compose::{ComposeAction, ComposePlan, ComposeStatus};

use crate::support::context::Context;
use crate::support::term::{self, Format};

fn word(action: ComposeAction) -> &'static str {
    match action {
        ComposeAction::Create => "create",
        ComposeAction::Deploy => "deploy",
        ComposeAction::Update => "update",
        ComposeAction::Unchanged => "unchanged",
        ComposeAction::Orphan => "orphan",
        ComposeAction::Stop => "stop",
        ComposeAction::Remove => "remove",
    }
}

/// One line for each service. The notes of an unchanged one were shown when it was deployed.
pub(super) fn plan(plan: &ComposePlan, print: fn(&str)) {
    let width = plan.services.iter().map(|change| change.service.len()).max().unwrap_or(0);
    print(&format!("Project {}", plan.project));
    for change in &plan.services {
        let changes =
            if change.changes.is_empty() { String::new() } else { format!(": {}", change.changes.join(", ")) };
        print(&format!("  {:width$}  {} {}{changes}", change.service, word(change.action), change.app));
        for note in change.notes.iter().filter(|_| change.action != ComposeAction::Unchanged) {
            print(&format!("  {:width$}    {note}", ""));
        }
    }
}

pub(super) fn preview(context: &Context, changes: &ComposePlan) -> Result<()> {
    if context.format == Format::Json {
        return term::json(changes);
    }
    plan(changes, term::out);
    term::note("this was a dry run: nothing was changed");
    Ok(())
}

pub(super) fn down(context: &Context, changes: &ComposePlan, is_dry_run: bool) -> Result<()> {
    if is_dry_run || context.format == Format::Json {
        return preview(context, changes);
    }
    for change in &changes.services {
        let done = match change.action {
            ComposeAction::Remove => "Deleted",
            _ if change.managed => "Left",
            _ => "Stopped",
        };
        let notes = if change.notes.is_empty() { String::new() } else { format!(": {}", change.notes.join("; ")) };
        term::out(&format!("{done} {}{notes}", change.app));
    }
    if changes.services.iter().any(|change| change.action == ComposeAction::Remove) {
        term::note("`slipway trash` lists the deleted apps, and `slipway undelete APP` brings one back");
    }
    if changes.services.iter().any(|change| change.action != ComposeAction::Remove) {
        term::note(&format!(
            "the apps keep their domains, variables and data; to delete them: slipway compose down --volumes --project-name {}",
            changes.project
        ));
    }
    Ok(())
}

pub(super) fn services(context: &Context, project: &str, services: &[ComposeStatus]) -> Result<()> {
    if context.format == Format::Json {
        return term::json(&services);
    }
    if services.is_empty() {
        term::note(&format!("project {project} has no services; next: slipway compose up"));
        return Ok(());
    }
    let row = |service: &ComposeStatus| {
        let addresses = service.addresses.iter().map(|address| format!("{} -> {}", address.url, address.target));
        vec![
            service.service.clone(),
            service.app.to_string(),
            service.state.clone(),
            if service.desired == 0 { String::new() } else { format!("{}/{}", service.up, service.desired) },
            if service.version == 0 { String::new() } else { format!("v{}", service.version) },
            service.image.clone(),
            Vec::from_iter(addresses).join(", "),
        ]
    };
    term::table(
        &["SERVICE", "APP", "STATE", "JOBS", "RELEASE", "IMAGE", "ADDRESSES"],
        &Vec::from_iter(services.iter().map(row)),
    );
    Ok(())
}
