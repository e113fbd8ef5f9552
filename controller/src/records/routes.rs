//! Route records, and the index of their domains and ports.

pub(crate) mod acme;
mod domain;
pub(crate) mod ports;
pub(crate) mod receiver;

use api::certificates::CERTIFICATES;
use api::indexes::{ROUTES_BY_APP, ROUTES_BY_ZONE, zone_key};
use api::objects::{ROUTE_NAMES, ROUTES};
use api::paths;
use api::router::SERVICE;
use rpc::endpoint::percent_encode;
use store_client::StoreClient;
use store_client::table::Row;
use types::app::App;
use types::route::{Policy, Route};
use types::{ApiError, RouteId, ServiceName};

use crate::records::change::{Change, json, now_text};
use crate::records::jobs::template::service_name;
use crate::records::state::Controller;
use crate::records::{index, logins};

/// The prefix of the reference to a route's app.
pub(crate) const PARENT: &str = types::route::APP_PARENT;

pub(crate) fn parent_of(app: &App) -> String {
    format!("{PARENT}{}", app.id)
}

pub(crate) fn of_app(store: &StoreClient, app: &App) -> Result<Vec<Route>, ApiError> {
    let rows = index::rows(store, &ROUTES, &ROUTES_BY_APP, app.id.as_str())?;
    let mut routes: Vec<Route> = rows.into_iter().map(|row| row.value).collect();
    sort(&mut routes);
    Ok(routes)
}

/// The API sockets of the routers of all hosts.
pub(crate) fn router_sockets(controller: &Controller) -> Vec<std::path::PathBuf> {
    let elsewhere = paths::services_at(&controller.run_dir, SERVICE).into_iter().map(|(_, socket)| socket);
    // A router can write to its directory, and a symlink there could redirect the request.
    let here = paths::sockets_here(&controller.run_dir, SERVICE).into_iter().filter(|socket| !socket.is_symlink());
    here.chain(elsewhere).collect()
}

/// Those of HTTP first: clients take the first route for the app's address.
pub(crate) fn sort(routes: &mut [Route]) {
    routes.sort_by(|a, b| (a.port, &a.domain, &a.path).cmp(&(b.port, &b.domain, &b.path)));
}

pub(crate) fn name_key(route: &Route) -> String {
    percent_encode(&route.to_string())
}

/// The routes whose names begin so.
pub(crate) fn named(store: &StoreClient, prefix: &str) -> Result<Vec<Route>, ApiError> {
    Ok(rows_named(store, prefix)?.into_iter().map(|row| row.value).collect())
}

pub(crate) fn rows_named(store: &StoreClient, prefix: &str) -> Result<Vec<Row<Route>>, ApiError> {
    let mut rows = Vec::new();
    for name in ROUTE_NAMES.rows(store.scan(&ROUTE_NAMES.key(&[&percent_encode(prefix)]))) {
        rows.extend(ROUTES.get(store, &[name?.value.as_str()])?);
    }
    Ok(rows)
}

/// The routes for a name and for the names below it; the TCP routes for an empty name.
pub(crate) fn within(store: &StoreClient, zone: &str) -> Result<Vec<Row<Route>>, ApiError> {
    index::rows(store, &ROUTES, &ROUTES_BY_ZONE, &zone_key(zone))
}

pub(crate) fn of_domain(store: &StoreClient, domain: &str) -> Result<Vec<Route>, ApiError> {
    named(store, &format!("{domain}/"))
}

/// Add `NAME.DOMAIN` to the change that makes an app. A domain that somebody else routes already is theirs.
pub(crate) fn add_default(controller: &Controller, change: Change, app: &App) -> Result<Change, ApiError> {
    let domain = format!("{}.{}", app.name, controller.domain()?);
    if !of_domain(&controller.store, &domain)?.is_empty() {
        log::warn!(app:% = app.name, domain:% = domain; "default route is taken; the app gets none");
        return Ok(change);
    }
    let Some(service) = service_name(app, "web") else { return Ok(change) };
    let mut route = new_route(app, service, &domain);
    route.policy.https_only = acme::current(&controller.store)?.redirects(&domain);
    route.policy.maintenance = starts_closed(&controller.store, app)?;
    Ok(put(change, app, &route))
}

/// Whether a new route of a project's service starts in maintenance mode: all its other routes are in it, or it has none and all of
/// the project's are.
pub(crate) fn starts_closed(store: &StoreClient, app: &App) -> Result<bool, ApiError> {
    let Some(project) = app.meta.get(types::compose::META_PROJECT) else { return Ok(false) };
    let mut others = of_app(store, app)?;
    if others.is_empty() {
        for member in super::apps::of_project(store, project)? {
            others.extend(of_app(store, &member)?);
        }
    }
    Ok(!others.is_empty() && others.iter().all(|route| route.policy.maintenance))
}

fn new_id() -> RouteId {
    RouteId::parse(&os::entropy::uuid()).expect("a UUID is an id")
}

pub(crate) fn new_route(app: &App, service: ServiceName, domain: &str) -> Route {
    let now = Some(now_text());
    Route {
        parent_ref: parent_of(app),
        created_at: now.clone(),
        updated_at: now,
        ..Route::http(new_id(), service, domain)
    }
}

/// A new route with the same settings for another domain.
pub(crate) fn twin(route: &Route, domain: String) -> Route {
    let now = Some(now_text());
    Route { id: new_id(), domain, certificate_of: None, created_at: now.clone(), updated_at: now, ..route.clone() }
}

/// Write a route as a part of a change.
pub(crate) fn put(change: Change, app: &App, route: &Route) -> Change {
    let change = change
        .with(|txn| {
            ROUTES.put_in(
                txn,
                &[route.id.as_str()],
                &Route { certificate: None, awaits_visitors: !app.visitors.is_default(), ..route.clone() },
            )
        })
        .with(|txn| ROUTE_NAMES.put_in(txn, &[&name_key(route)], &route.id));
    let change = if route.policy.login { logins::put_app(change, app) } else { change };
    announce(change, app, route)
}

/// Add the event for a changed route.
pub(crate) fn announce(change: Change, app: &App, route: &Route) -> Change {
    // Thousands of events are kept in memory, and error pages are large.
    let mut told = Route { awaits_visitors: false, ..route.clone() };
    told.policy.pages.clear();
    change.tell(Some(&app.id), "route", route.id.as_str(), json(&told))
}

/// The app that a route belongs to.
pub(crate) fn owner(controller: &Controller, route: &Route) -> Option<App> {
    let app = route.parent_ref.strip_prefix(PARENT)?;
    controller.app(app).ok().map(|row| row.value)
}

/// A route as it is told of when it is gone: many of them must fit into one transaction.
pub(crate) fn without_policy(route: &Route) -> Route {
    Route { policy: Policy::default(), awaits_visitors: false, ..route.clone() }
}

/// Remove a route as a part of a change.
pub(crate) fn remove(change: Change, app: &App, route: &Route) -> Change {
    change
        .with(|txn| ROUTES.delete_in(txn, &[route.id.as_str()], route))
        .with(|txn| txn.delete(&ROUTE_NAMES.key(&[&name_key(route)])))
        .with(|txn| if route.owns_domain() { txn.delete(&CERTIFICATES.key(&[&route.domain])) } else { txn })
        .tell(Some(&app.id), "route_deletion", route.id.as_str(), json(&without_policy(route)))
}
