//! The page of an app's Compose project: its services, environments and previews.

use api::controller as endpoints;
use serde_json::{Value, json};
use types::ApiError;
use types::compose::{HOME, META_ENVIRONMENT, META_PROJECT, META_SERVICE, base_name};

use super::app::items;
use crate::request::{Request, optional};

pub(super) fn load(request: &Request<'_>) -> Result<Value, ApiError> {
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?;
    let Some(name) = app.meta.get(META_PROJECT) else { return Ok(json!({})) };
    let mut services = items(request.get(&endpoints::COMPOSE, &[name], &[])?);
    for service in &mut services {
        let own = optional(request.get(&endpoints::APP, &[service["app"].as_str().unwrap_or_default()], &[]))?
            .unwrap_or_default();
        let names = |key: &str| json!(Vec::from_iter(own["meta"][key].as_str().unwrap_or_default().split_whitespace()));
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
    let own = base_name(name, app.meta.get(META_ENVIRONMENT).map(String::as_str));
    let mut environments =
        request.api.call_query(&endpoints::APP_SUMMARIES, &[], &[("search", own), ("count", "100")], &())?.apps;
    environments.retain(|one| {
        one.project.as_ref().is_some_and(|project| base_name(project, one.environment.as_deref()) == own)
    });
    environments.dedup_by(|one, other| one.project == other.project);
    environments.sort_by(|one, other| one.project.cmp(&other.project));
    Ok(json!({
        "project": name,
        "is_home": app.meta.get(META_SERVICE).is_some_and(|service| service == HOME),
        "services": services,
        "home": home.map(|home| home.name),
        "previews": previews.transpose()?.unwrap_or_default()["previews"],
        "environments": environments,
    }))
}
