//! The page of an app's Compose project: its services, revisions, pending changes, environments and previews.

use api::controller as endpoints;
use serde_json::{Value, json};
use types::ApiError;
use types::compose::{
    ComposeAction, ComposeChange, ComposeProject, HOME, META_ENVIRONMENT, META_PROJECT, META_SERVICE, base_name,
};
use types::project::{Reuse, Revision};

use super::app::items;
use crate::request::{Request, optional};

/// The revisions on the page.
const REVISIONS_SHOWN: usize = 20;

pub(super) fn load(request: &Request<'_>) -> Result<Value, ApiError> {
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?;
    let Some(name) = app.meta.get(META_PROJECT) else { return Ok(json!({})) };
    let mut services = items(request.get(&endpoints::COMPOSE, &[name], &[])?);
    for service in &mut services {
        let own = optional(request.get(&endpoints::APP, &[service["app"].as_str().unwrap_or_default()], &[]))?
            .unwrap_or_default();
        let names = |key: &str| json!(Vec::from_iter(own["meta"][key].as_str().unwrap_or_default().split_whitespace()));
        if service["state"] == "managed" {
            let summary =
                request.get(&endpoints::APP_SUMMARIES, &[], &[("app", own["name"].as_str().unwrap_or_default())])?;
            service["database"] = summary["apps"][0]["state"].clone();
        }
        (service["needs"], service["refers_to"]) = (names("compose.depends_on"), names("compose.references"));
    }
    let mut home = None;
    for candidate in [name.clone(), format!("{name}-project")] {
        let found = optional(request.api.call(&endpoints::APP, &[&candidate], &()))?;
        home = home.or(found.filter(|app| types::compose::home_of(app) == Some(name)));
    }
    let previews = home
        .as_ref()
        .filter(|home| home.preview.is_none())
        .map(|home| request.get(&endpoints::PREVIEWS, &[home.id.as_str()], &[]));
    let builds = home.as_ref().map(|home| request.get(&endpoints::BUILDS, &[home.id.as_str()], &[])).transpose()?;
    let build = builds.unwrap_or_default()[0].clone();
    let own = base_name(name, app.meta.get(META_ENVIRONMENT).map(String::as_str));
    let mut environments =
        request.api.call_query(&endpoints::APP_SUMMARIES, &[], &[("search", own), ("count", "100")], &())?.apps;
    environments.retain(|one| {
        one.project.as_ref().is_some_and(|project| base_name(project, one.environment.as_deref()) == own)
    });
    environments.dedup_by(|one, other| one.project == other.project);
    environments.sort_by(|one, other| one.project.cmp(&other.project));
    let revisions = optional(request.api.call(&endpoints::COMPOSE_REVISIONS, &[name], &()))?.unwrap_or_default();
    // A plan would wake a preview, and would start a project that was taken down.
    let has_plan =
        !revisions.is_empty() && app.preview.is_none() && services.iter().any(|service| service["desired"] != 0);
    Ok(json!({
        "build": build,
        "has_others": services.iter().any(|one| one["desired"] != 0 && one["revision"].is_null() && one["is_held"] != true),
        "revisions": rows(&revisions),
        "pending": if has_plan { pending(request, name) } else { Vec::new() },
        "project": name,
        "is_home": app.meta.get(META_SERVICE).is_some_and(|service| service == HOME),
        "services": services,
        "home": home.map(|home| home.name),
        "previews": previews.transpose()?.unwrap_or_default()["previews"],
        "environments": environments,
    }))
}

fn rows(revisions: &[Revision]) -> Vec<Value> {
    let row = |(index, revision): (usize, &Revision)| {
        let mut row = json!(revision);
        row["changed"] = json!(revision.changed(revisions.get(index + 1)));
        row["commit_id"] = json!(revision.commit.get(appspec::next_release::META_COMMIT));
        row
    };
    revisions.iter().enumerate().take(REVISIONS_SHOWN).map(row).collect()
}

/// The services that the stored file and the present variables would deploy. A user who may not deploy sees none.
fn pending(request: &Request<'_>, project: &str) -> Vec<ComposeChange> {
    if request.user.grant.role < types::access::Role::AppDeploy {
        return Vec::new();
    }
    let body = ComposeProject { reuses: Some(Reuse::Variables), ..ComposeProject::default() };
    let mut services = request.api.call(&endpoints::COMPOSE_PLAN, &[project], &body).unwrap_or_default().services;
    services.retain(|change| change.action == ComposeAction::Deploy);
    services
}
