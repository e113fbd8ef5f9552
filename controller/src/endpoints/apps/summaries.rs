//! One page of apps with their state. Only the apps of the page cost reads of their own.

use std::collections::BTreeMap;
use std::time::Duration;

use api::cell::PRESENCE;
use api::controller::{AppState, AppSummaries, AppSummary, DeploymentSummary};
use api::indexes::ROUTES_BY_APP;
use api::metrics::{HOST_HISTORIES, HistoryQuery};
use api::objects::APP_NAMES;
use api::objects::{ACTIVE_DEPLOYMENTS, APPS, FORMATIONS, RELEASES, ROUTES};
use api::overview::ask_all;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::access::Role;
use types::app::App;
use types::compose::{META_ENVIRONMENT, META_PROJECT, META_SERVICE};
use types::route::{Route, RouteKind};
use types::{ApiError, AppId, ProcessType};

use crate::changes::routes::certificates;
use crate::records::index::Lookup;
use crate::records::permissions;
use crate::records::state::Controller;
use controller_core::compose::META_MANAGED;

const COUNT_DEFAULT: u64 = 25;
const COUNT_MAX: u64 = 100;

/// The steps of the traffic of an app: one hour.
const STEP_S: u64 = 120;
const STEPS: u32 = 30;

/// The traffic of a host that takes longer is left out. The states of the apps matter more.
const TRAFFIC_TIMEOUT: Duration = Duration::from_millis(500);

/// `GET /app-summaries`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<AppSummaries, ApiError> {
    let count = call.number("count")?.unwrap_or(COUNT_DEFAULT);
    if count > COUNT_MAX {
        return Err(ApiError::invalid("count", &format!("must be at most {COUNT_MAX}")));
    }
    let [offset, count] = [call.number("offset")?.unwrap_or(0), count].map(|n| n.try_into().unwrap_or(usize::MAX));
    let mut all = matching(controller, call)?;
    let total = all.len();
    // A project is as urgent as the most urgent of its apps.
    let group = |app: &AppSummary| (app.project.clone().unwrap_or_else(|| app.name.to_string()), app.project.is_some());
    let mut states = BTreeMap::new();
    for (app, _) in &all {
        let state = states.entry(group(app)).or_insert(AppState::Up);
        *state = app.state.min(*state);
    }
    all.sort_by_cached_key(|(app, _)| (states[&group(app)], group(app), app.name.clone()));
    let page = all.into_iter().skip(offset).take(count);
    let mut apps =
        page.map(|(summary, release)| complete(controller, summary, release)).collect::<Result<Vec<_>, _>>()?;
    add_urls(controller, &mut apps)?;
    if call.flag("traffic") {
        add_traffic(controller, &mut apps)?;
    }
    Ok(AppSummaries { total, apps })
}

/// The apps that the request selects, each with its state and the id of its release.
fn matching(controller: &Controller, call: &Call) -> Result<Vec<(AppSummary, Option<types::ReleaseId>)>, ApiError> {
    let store = &controller.store;
    let search = call.query("search").unwrap_or("").trim().to_lowercase();
    let is_selected = |app: &App| match call.query("app") {
        Some(name) => app.name.as_str() == name,
        None => {
            // Previews are listed with their parent, unless they are searched for.
            let is_listed = app.preview.is_none() || !search.is_empty();
            is_listed
                && app.is_system() == call.flag("system")
                && app.datastore().is_none()
                && app.name.as_str().contains(&search)
        }
    };
    // Metadata can be large.
    let slim = |mut app: App| {
        let is_selected = is_selected(&app);
        app.meta.retain(|key, _| [META_PROJECT, META_SERVICE, META_ENVIRONMENT, META_MANAGED].contains(&key.as_str()));
        is_selected.then_some(app)
    };
    let (apps, deploying, formations) = match call.query("app") {
        Some(name) => {
            let id = APP_NAMES.get(store, &[name])?.map(|row| row.value);
            let id = [id.as_ref().map_or(name, AppId::as_str)];
            let app =
                APPS.get(store, &id)?.map(|row| row.value).filter(|app| call.by().grant.allows(Role::AppRead, app));
            let deploying = ACTIVE_DEPLOYMENTS.get(store, &id)?.map(|row| row.id);
            (Vec::from_iter(app.and_then(slim)), Vec::from_iter(deploying), FORMATIONS.list(store, &id)?.0)
        }
        None => (
            permissions::apps_of(store, &call.by().grant, slim)?,
            ACTIVE_DEPLOYMENTS.select(store, |row| Some(row.id))?,
            FORMATIONS.select(store, Some)?,
        ),
    };
    let deploying = deploying.into_iter().into_set();
    let formations = formations.into_iter().map(|row| (row.id, row.value)).into_map();
    let up = controller.view.up_counts(store, apps.iter().map(|app| &app.id))?;
    let summarize = |(app, up): (&App, BTreeMap<ProcessType, u32>)| {
        let formation = app.release.as_ref().and_then(|release| formations.get(&format!("{}/{release}", app.id)));
        let counts = || formation.iter().flat_map(|formation| &formation.processes);
        let desired = counts().map(|(_, count)| count).sum();
        let up = counts().map(|(kind, count)| up.get(kind).map_or(0, |up| *up.min(count))).sum();
        let state = match (up, desired) {
            _ if deploying.contains(app.id.as_str()) => AppState::Deploying,
            (_, 0) if app.wake.is_empty() && !app.is_sleeping_preview() => AppState::Stopped,
            (_, 0) => AppState::Sleeping,
            (0, _) => AppState::Down,
            _ if up < desired => AppState::Degraded,
            _ => AppState::Up,
        };
        let summary = AppSummary {
            id: app.id.clone(),
            name: app.name.clone(),
            state,
            up,
            desired,
            url: None,
            version: None,
            deployment: None,
            traffic: Vec::new(),
            project: app.meta.get(META_PROJECT).cloned(),
            service: app.meta.get(META_SERVICE).cloned(),
            environment: app.meta.get(META_ENVIRONMENT).cloned(),
            managed: app.meta.get(META_MANAGED).cloned(),
        };
        (summary, app.release.clone())
    };
    Ok(apps.iter().zip(up).map(summarize).collect())
}

/// Adds the current release and the latest deployment.
fn complete(
    controller: &Controller,
    mut summary: AppSummary,
    release: Option<types::ReleaseId>,
) -> Result<AppSummary, ApiError> {
    let store = &controller.store;
    let release = release.map(|id| RELEASES.get(store, &[id.as_str()])).transpose()?.flatten().map(|row| row.value);
    if summary.state == AppState::Stopped && release.as_ref().is_none_or(|release| release.artifacts.is_empty()) {
        summary.state = AppState::New;
    }
    summary.version = release.map(|release| release.version);
    if summary.managed.is_some() {
        add_datastore(controller, &mut summary)?;
    }
    summary.deployment = crate::records::deployments::latest(store, &summary.id)?.map(|latest| DeploymentSummary {
        status: latest.status,
        created_by: latest.created_by,
        created_at: latest.created_at,
    });
    Ok(summary)
}

/// Gives a managed service the state of its datastore.
fn add_datastore(controller: &Controller, summary: &mut AppSummary) -> Result<(), ApiError> {
    let resources = crate::records::resources::of_app(&controller.store, &summary.id)?;
    let own = resources.iter().find(|row| row.value.apps.first() == Some(&summary.id));
    let Some(view) = own.map(|row| api::datastore::view(&controller.store, &row.id)).transpose()?.flatten() else {
        summary.managed = None;
        return Ok(());
    };
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    (summary.up, summary.desired, summary.version) = (count(view.members.len()), count(view.wanted.seats.len()), None);
    summary.state = match view.serving() {
        None if view.wanted.asleep => AppState::Sleeping,
        None => AppState::Down,
        Some(_) if summary.up < summary.desired => AppState::Degraded,
        Some(_) => AppState::Up,
    };
    Ok(())
}

fn add_urls(controller: &Controller, apps: &mut [AppSummary]) -> Result<(), ApiError> {
    let ids = Vec::from_iter(apps.iter().map(|app| app.id.as_str()));
    let all = Lookup::new(&controller.store, &ROUTES, &ROUTES_BY_APP)?.rows(&ids)?.into_iter().map(|row| row.value);
    let mut found = Vec::from_iter(all.filter(|route| route.kind == RouteKind::Http && !route.domain.starts_with('*')));
    // A custom domain is the address that people know.
    let default = format!(".{}", controller.domain()?);
    let rank =
        |route: &Route| (route.domain.ends_with(".localhost"), route.domain.ends_with(&default), route.to_string());
    found.sort_by_cached_key(rank);
    for app in apps {
        if let Some(route) = found.iter().find(|route| route.app().as_ref() == Some(&app.id)) {
            let route = certificates::show(&controller.store, route.clone())?;
            app.url = Some(route.url(controller.http_port, controller.https_port));
        }
    }
    Ok(())
}

fn add_traffic(controller: &Controller, apps: &mut [AppSummary]) -> Result<(), ApiError> {
    let steps = u64::from(STEPS);
    let from_s = (os::clock::wall().unix_millis() / 1_000 / STEP_S + 1 - steps) * STEP_S;
    let query = |app: &AppId| HistoryQuery { app: Some(app.clone()), from_s, step_s: STEP_S, steps };
    let queries = Vec::from_iter(apps.iter().map(|app| query(&app.id)));
    for app in &mut *apps {
        app.traffic = vec![(0, 0); STEPS as usize];
    }
    let hosts = PRESENCE.list(&controller.store, &[])?.0.into_iter().map(|row| row.value.host);
    let responses =
        ask_all(&controller.run_dir, hosts, TRAFFIC_TIMEOUT, |host| host.call(&HOST_HISTORIES, &[], &queries));
    for histories in responses.into_iter().filter_map(|(_, response)| response.ok()) {
        for (app, points) in apps.iter_mut().zip(histories) {
            for point in points {
                let step = usize::try_from((point.time_ms / 1_000).saturating_sub(from_s) / STEP_S).ok();
                if let Some((requests, errors)) = step.and_then(|step| app.traffic.get_mut(step)) {
                    *requests += point.requests;
                    *errors += point.errors;
                }
            }
        }
    }
    Ok(())
}
