//! Lookups of previews, and changes of their state.

use std::collections::BTreeMap;

use api::cell::LINKS;
use api::indexes::PREVIEWS;
use api::objects::{APPS, CONNECTIONS};
use store_client::StoreClient;
use types::access::{Grant, Guarded as _, Role};
use types::app::App;
use types::compose::{META_ENVIRONMENT, base_name, home_of};
use types::datastore::View;
use types::preview::Preview;
use types::{ApiError, AppId};

use crate::limits::RESTRICTED_JOBS_MAX;
use crate::records::apps;
use crate::records::change::{Change, json};
use crate::records::index;
use crate::records::lookup::{find_app_by_id, no_such_app};

/// The previews of an app, by branch and pull request. That of a project is listed once.
pub(crate) fn of_app(store: &StoreClient, parent: &AppId) -> Result<Vec<(App, Preview)>, ApiError> {
    Ok(with_services(store, parent)?.into_iter().filter(|(_, preview)| preview.group.is_none()).collect())
}

/// The services of a project's preview, and none for any other app.
pub(crate) fn services(store: &StoreClient, group: &AppId) -> Result<Vec<App>, ApiError> {
    let all = index::rows(store, &APPS, &PREVIEWS, group.as_str())?.into_iter().map(|row| row.value);
    Ok(all.filter(|app| group_of(app) == Some(group)).collect())
}

/// The preview of a project that an app is a service of.
pub(crate) fn group_of(app: &App) -> Option<&AppId> {
    app.preview.as_ref()?.group.as_ref()
}

/// The previews of an app, and the services of those of a project.
pub(crate) fn with_services(store: &StoreClient, parent: &AppId) -> Result<Vec<(App, Preview)>, ApiError> {
    let with_preview = |app: App| Some((*app.preview.clone().filter(|preview| preview.parent == *parent)?, app));
    let mut found = Vec::from_iter(
        index::rows(store, &APPS, &PREVIEWS, parent.as_str())?.into_iter().filter_map(|row| with_preview(row.value)),
    );
    found.sort_by_key(|(preview, _)| (preview.pull_request, preview.branch.clone()));
    Ok(found.into_iter().map(|(preview, app)| (app, preview)).collect())
}

/// The other previews of a preview's parent, and none for any other app. Together they have the size limits of one app, so that an
/// admin cannot multiply those by the number of previews.
pub(crate) fn siblings(store: &StoreClient, app: &App) -> Result<Vec<App>, ApiError> {
    let Some(preview) = &app.preview else { return Ok(Vec::new()) };
    Ok(with_services(store, &preview.parent)?
        .into_iter()
        .map(|(other, _)| other)
        .filter(|other| other.id != app.id)
        .collect())
}

/// The ids of an app and its [`siblings`].
pub(crate) fn with_siblings(store: &StoreClient, id: &AppId) -> Result<Vec<AppId>, ApiError> {
    let others = find_app_by_id(store, id)?.map(|app| siblings(store, &app.value)).transpose()?;
    Ok(others.into_iter().flatten().map(|other| other.id).chain([id.clone()]).collect())
}

/// The words that a refusal adds to an app's name if other previews count against the limit.
pub(crate) fn and_siblings(has_some: bool) -> &'static str {
    if has_some { " and the other previews" } else { "" }
}

/// The preview with this id.
pub(crate) fn get(store: &StoreClient, id: &AppId) -> Result<(App, Preview), ApiError> {
    let app = find_app_by_id(store, id)?.map(|row| row.value);
    app.and_then(|app| Some((*app.preview.clone()?, app)))
        .map(|(preview, app)| (app, preview))
        .ok_or_else(|| no_such_app(id.as_str()))
}

/// The app with a new state of its preview.
pub(crate) fn with(app: App, preview: Preview) -> App {
    App { preview: Some(Box::new(preview)), ..app }
}

/// Add a preview's record and an event to a change.
pub(crate) fn put(change: Change, app: &App) -> Change {
    change.with(|txn| apps::put(txn, app)).tell(Some(&app.id), "app", app.id.as_str(), json(app))
}

/// The datastores of a preview, with those of its services.
pub(crate) fn datastores(store: &StoreClient, app: &AppId) -> Result<Vec<View>, ApiError> {
    let mut links = std::collections::BTreeSet::new();
    for id in services(store, app)?.iter().map(|service| &service.id).chain([app]) {
        links.extend(LINKS.get(store, &[id.as_str()])?.map(|row| row.value).unwrap_or_default());
    }
    let views = links.iter().filter_map(|id| api::datastore::view(store, id.as_str()).transpose());
    Ok(views.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|view| view.wanted.temporary).collect())
}

/// Refuse more jobs of one kind than a preview of the role `app-preview` may have.
pub(crate) fn check_jobs(store: &StoreClient, app: &App, count: usize, kind: &str) -> Result<(), ApiError> {
    if count > RESTRICTED_JOBS_MAX && app.is_restricted() && super::protection::is_strict(store)? {
        let text = format!(
            "{} is a preview of the role app-preview, which can have {RESTRICTED_JOBS_MAX} {kind}, not {count}",
            app.name
        );
        return Err(types::Fault::OverLimit
            .error(text)
            .hint("a preview that the role app-deploy has created has no such limit"));
    }
    Ok(())
}

/// Whether a grant may deploy the app that a preview is a copy of, and so may see that app's data. It holds for any other app.
pub(crate) fn may_deploy_parent(grant: &Grant, app: &App) -> bool {
    app.preview.as_ref().is_none_or(|preview| grant.role_for_id(&preview.parent) >= Some(Role::AppDeploy))
}

/// The environment that gets the pull requests of a project's repository, if that is not this app's. Of those that follow the repository
/// and have previews on, it is production, or else the first by name.
pub(crate) fn other_environment(store: &StoreClient, home: &App) -> Result<Option<String>, ApiError> {
    let Some((own, base)) = project_names(home).filter(|(own, base)| own != base) else { return Ok(None) };
    let Some(url) = CONNECTIONS.get(store, &[home.id.as_str()])?.map(|row| row.value.settings.url) else {
        return Ok(None);
    };
    let is_same = |other: &str| other.trim_end_matches(".git") == url.trim_end_matches(".git");
    let mut others = BTreeMap::new();
    for id in CONNECTIONS
        .select(store, |row| (row.value.has_api() && is_same(&row.value.settings.url)).then_some(row.value.app))?
    {
        let Some(app) = APPS.get(store, &[id.as_str()])?.map(|row| row.value) else { continue };
        // Production's name is the start of all others.
        if let Some((project, _)) = project_names(&app).filter(|(project, other)| *other == base && *project < own) {
            let environment = app.meta.get(META_ENVIRONMENT).map_or("production", String::as_str);
            others.insert(project.to_owned(), environment.to_owned());
        }
    }
    Ok(others.into_values().next())
}

/// The name of an app's project with and without its environment, if it is that project's own app and has previews on.
fn project_names(app: &App) -> Option<(&str, &str)> {
    app.previews.as_ref()?;
    let project = home_of(app)?;
    Some((project, base_name(project, app.meta.get(META_ENVIRONMENT).map(String::as_str))))
}
