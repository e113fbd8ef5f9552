//! Prints the plan and the state of a project.

use anyhow::Result;
use types::compose::{ComposeAction, ComposePlan, ComposeStatus};

use crate::support::context::Context;
use crate::support::term::{self, Format};

pub(super) fn plan(plan: &ComposePlan, print: fn(&str)) {
    compose::client::describe(plan).iter().for_each(|line| print(line));
}

/// Whether a plan changes anything.
pub(super) fn has_changes(plan: &ComposePlan) -> bool {
    plan.services.iter().any(|change| !matches!(change.action, ComposeAction::Unchanged | ComposeAction::Orphan))
}

pub(super) fn preview(context: &Context, changes: &ComposePlan) -> Result<()> {
    if context.format == Format::Json {
        return term::json(changes);
    }
    plan(changes, term::out);
    term::note("this was a dry run: nothing was changed");
    if !changes.id.is_empty() && has_changes(changes) {
        term::note(&format!(
            "to apply this plan and no other, repeat the command with --expect {} in place of --dry-run",
            changes.id
        ));
    }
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
            "the apps keep their domains, variables and data; to delete them: slipway project down --volumes --project-name {}",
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
        term::note(&format!("project {project} has no services; next: slipway project up"));
        return Ok(());
    }
    let row = |service: &ComposeStatus| {
        let addresses = service.addresses.iter().map(|address| {
            format!("{} -> {}{}", address.url, address.target, if address.maintenance { " (maintenance)" } else { "" })
        });
        vec![
            service.service.clone(),
            service.app.to_string(),
            if service.is_held { format!("{}, held", service.state) } else { service.state.clone() },
            if service.desired == 0 { String::new() } else { format!("{}/{}", service.up, service.desired) },
            if service.version == 0 { String::new() } else { format!("v{}", service.version) },
            service.revision.map(|number| format!("r{number}")).unwrap_or_default(),
            service.image.clone(),
            Vec::from_iter(addresses).join(", "),
        ]
    };
    term::table(
        &["SERVICE", "APP", "STATE", "JOBS", "RELEASE", "REVISION", "IMAGE", "ADDRESSES"],
        &Vec::from_iter(services.iter().map(row)),
    );
    Ok(())
}
