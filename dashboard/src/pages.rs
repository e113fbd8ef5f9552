//! The table of pages.

mod app;
mod cluster;
pub(crate) mod data;
mod history;
mod overview;
mod people;
mod project;
mod releases;

use api::controller as endpoints;
use serde_json::{Value, json};
use types::ApiError;
use types::access::Role::{self, AppAdmin, AppDeploy, AppRead, ClusterAdmin};

use crate::request::Request;

/// Loads the data of a template, as an object.
type Load = fn(&Request<'_>) -> Result<Value, ApiError>;

pub(crate) struct Page {
    pub(crate) path: &'static str,
    pub(crate) template: &'static str,
    role: Role,
    load: Load,
}

const fn page(path: &'static str, template: &'static str, role: Role, load: Load) -> Page {
    Page { path, template, role, load }
}

pub(crate) const TABLE: &[Page] = &[
    page("/", "overview", AppRead, overview::load),
    page("/new", "new", AppAdmin, overview::new_from_source),
    page("/new/catalog", "catalog", AppAdmin, overview::catalog),
    page("/apps/:app", "app-overview", AppRead, app::overview),
    page("/apps/:app/project", "project", AppRead, project::load),
    page("/apps/:app/jobs/:job", "job", AppRead, app::job),
    page("/apps/:app/jobs/:job/terminal", "terminal", AppDeploy, app::job),
    page("/apps/:app/logs", "logs", AppRead, |request| Ok(json!({ "release": app::release(request)? }))),
    page("/apps/:app/requests", "requests", AppRead, app::requests),
    page("/apps/:app/releases", "history", AppRead, |request| history::load(request, None)),
    page("/apps/:app/releases/:release", "release", AppRead, releases::one),
    page("/apps/:app/builds", "history", AppRead, |request| history::load(request, Some("build"))),
    page("/apps/:app/builds/:build", "build", AppRead, releases::build),
    page("/apps/:app/deployments", "history", AppRead, |request| history::load(request, Some("deployment"))),
    page("/apps/:app/previews", "previews", AppRead, |request| request.of_app(&endpoints::PREVIEWS)),
    page("/apps/:app/repository", "repository", AppRead, releases::repository),
    page("/apps/:app/config", "config", AppRead, app::config),
    page("/apps/:app/domains", "domains", AppRead, app::domains),
    page("/apps/:app/databases", "databases", AppRead, data::list),
    page("/apps/:app/databases/:resource", "database", AppRead, data::one),
    page("/apps/:app/tasks", "tasks", AppRead, |request| list("tasks", request.of_app(&endpoints::TASKS))),
    page("/apps/:app/volumes", "volumes", AppRead, data::volumes),
    page("/apps/:app/run", "run", AppDeploy, |_| Ok(json!({}))),
    page("/apps/:app/settings", "settings", AppRead, |request| list("routes", request.of_app(&endpoints::ROUTES))),
    page("/hosts", "hosts", ClusterAdmin, cluster::hosts),
    page("/hosts/:host", "host", ClusterAdmin, cluster::host),
    page("/backups", "backups", ClusterAdmin, |request| list("backups", request.get(&endpoints::BACKUPS, &[], &[]))),
    page("/alerts", "alerts", AppAdmin, cluster::alerts),
    page("/people", "people", AppAdmin, |request| list("users", request.get(&endpoints::USERS, &[], &[]))),
    page("/people/:user", "person", ClusterAdmin, |request| {
        list("person", request.get(&endpoints::USER, &[request.param(0)], &[]))
    }),
    page("/access", "access", AppAdmin, people::access),
    page("/account", "account", AppRead, people::account),
    page("/device", "device", AppRead, |_| Ok(json!({}))),
    page("/confirm/:confirmation", "confirm", AppRead, |request| {
        list("request", request.get(&endpoints::CONFIRMATION, &[request.param(0)], &[]))
    }),
    page("/github", "github", ClusterAdmin, cluster::github),
    page("/audit", "audit", AppAdmin, cluster::audit),
    page("/sessions", "sessions", AppRead, |request| list("sessions", request.get(&endpoints::SESSIONS, &[], &[]))),
];

/// The data of a page that shows one response.
fn list(name: &str, response: Result<Value, ApiError>) -> Result<Value, ApiError> {
    Ok(json!({ name: response? }))
}

impl Page {
    pub(crate) fn render(&self, request: &Request<'_>) -> Result<String, ApiError> {
        // First, so that an app of somebody else is "not found" whatever the role.
        let app = request.enter_app()?.map(|app| json!(app));
        request.need_role(self.role)?;
        let mut data = (self.load)(request)?;
        if let Some(app) = app {
            let query = [("app", app["name"].as_str().unwrap_or_default())];
            data["summary"] = request.get(&endpoints::APP_SUMMARIES, &[], &query)?["apps"][0].clone();
            data["app"] = app;
        }
        request.render(self.template, data)
    }
}
