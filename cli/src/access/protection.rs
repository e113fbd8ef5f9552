//! `apps protect`, and the wait for a person's confirmation.

use std::io::IsTerminal as _;

use anyhow::Result;
use api::controller::{self as endpoints, Confirmation, Protection};
use types::ApiError;
use types::compose::META_PROJECT;

use crate::access::browser;
use crate::apps::open;
use crate::support::context::Context;
use crate::support::failure;
use crate::support::term::{self, Format};

/// The name of an app that a scope stands for: itself, or one of `project:NAME[/ENVIRONMENT]`.
fn app_of(context: &Context, scope: Option<String>) -> Result<String> {
    let scope = scope.map_or_else(|| context.app_name(), Ok)?;
    let Some(api::users::Scope::Project { name, environment }) = api::users::Scope::of_project(&scope) else {
        return Ok(scope);
    };
    let project = environment.filter(|own| own != "production").map_or(name.clone(), |own| format!("{name}-{own}"));
    let apps = context.controller()?.call(&endpoints::APPS, &[], &())?;
    let member = apps.into_iter().find(|app| app.meta.get(META_PROJECT) == Some(&project));
    Ok(member.ok_or_else(|| ApiError::not_found("project", &project))?.name.to_string())
}

pub(crate) fn set(context: &Context, scope: Option<String>, protection: &Protection) -> Result<()> {
    let controller = context.controller()?;
    let apps = controller.call(&endpoints::PROTECTION_SET, &[&app_of(context, scope)?], protection)?;
    if context.format == Format::Json {
        return term::json(&apps);
    }
    let names = Vec::from_iter(apps.iter().map(|app| app.name.as_str())).join(", ");
    if !protection.protected {
        term::out(&format!("Lifted the protection of {names}"));
        return Ok(());
    }
    term::out(&format!("Protected {names}"));
    term::note(
        "deleting, purging, restoring over data and ending backups now need a person's confirmation in the browser",
    );
    match controller.call(&endpoints::STRICTNESS, &[], &()) {
        Ok(rules) if rules.strict => term::note("so do erasing its history and making it less private"),
        Ok(_) => term::note(
            "warning: a token can still erase its history and make it less private, until a cluster-admin runs `slipway user strict on`",
        ),
        Err(_) => {}
    }
    term::note(
        "code and commands that run in the app can still change its data; `slipway backups` shows whether that can be undone",
    );
    if !controller.call(&endpoints::SIGN_IN_OPTIONS, &[], &())?.has_users {
        term::note(
            "warning: this cluster has no users, so only root on a host can confirm; `slipway user invite NAME` there adds one",
        );
    }
    Ok(())
}

/// If a command has failed for lack of a confirmation and a person is at the terminal, wait for one. Returns whether the command
/// can be repeated.
pub(crate) fn await_confirmation(context: &Context, error: &anyhow::Error) -> Result<bool> {
    let refusal = failure::refusal(error).filter(|_| std::io::stdin().is_terminal() && std::io::stderr().is_terminal());
    let Some((refusal, (url, id))) = refusal.and_then(|refusal| Some((refusal, Confirmation::link_in(refusal)?)))
    else {
        return Ok(false);
    };
    term::note(&format!(
        "{}\nOpen this in a browser; the command continues when an admin has confirmed:\n  {url}",
        refusal.message
    ));
    open::launch(url);
    let controller = context.controller()?;
    let person = browser::wait(|| Ok(controller.call(&endpoints::CONFIRMATION, &[id], &())?.confirmed_by))?;
    term::note(&format!("confirmed by {person}"));
    Ok(true)
}
