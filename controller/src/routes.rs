//! Routes: one owner per domain and path.

use api::controller::{Deleted, NewRoute};
use api::objects::{ROUTE_NAMES, ROUTES};
use api::serve::Call;
use api::store::StoreClient;
use controller_core::validate;
use types::app::App;
use types::route::Route;
use types::{ApiError, Code, Fault, RouteId, ServiceName};

use crate::persist::{Change, json, now_text};
use crate::state::Controller;
use crate::template::service_name;
use crate::{access, flynn, services};

/// What the reference to the app that owns a route begins with.
const PARENT: &str = "controller/apps/";

pub(crate) fn parent_of(app: &App) -> String {
    format!("{PARENT}{}", app.id)
}

pub(crate) fn of_app(store: &StoreClient, app: &App) -> Result<Vec<Route>, ApiError> {
    let parent = parent_of(app);
    let (rows, _) = ROUTES.list(store, &[])?;
    let mut routes: Vec<Route> = rows.into_iter().map(|row| row.value).filter(|r| r.parent_ref == parent).collect();
    routes.sort_by(|a, b| (&a.domain, &a.path).cmp(&(&b.domain, &b.path)));
    Ok(routes)
}

pub(crate) fn all(controller: &Controller, call: &Call) -> Result<Vec<Route>, ApiError> {
    let (rows, _) = ROUTES.list(&controller.store, &[])?;
    let mut routes: Vec<Route> = rows.into_iter().map(|row| row.value).collect();
    if let Some(apps) = access::visible_apps(controller, call.by())? {
        let parents: Vec<String> = apps.iter().map(|app| format!("{PARENT}{app}")).collect();
        routes.retain(|route| parents.contains(&route.parent_ref));
    }
    routes.sort_by(|a, b| (&a.domain, &a.path).cmp(&(&b.domain, &b.path)));
    Ok(routes)
}

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Route>, ApiError> {
    of_app(&controller.store, &controller.app(call.param(0))?.value)
}

pub(crate) fn name_key(domain: &str, path: &str) -> String {
    api::endpoint::percent_encode(&format!("{domain}{path}"))
}

/// Add `NAME.DOMAIN` to the change that makes an app. A domain that somebody else routes already is theirs.
pub(crate) fn add_default(controller: &Controller, change: Change, app: &App) -> Result<Change, ApiError> {
    let domain = format!("{}.{}", app.name, controller.domain()?);
    if ROUTE_NAMES.get(&controller.store, &[&name_key(&domain, "/")])?.is_some() {
        log::warn!(app:% = app.name, domain:% = domain; "default route is taken; the app gets none");
        return Ok(change);
    }
    let Some(service) = service_name(app, "web") else { return Ok(change) };
    Ok(add(change, app, &new_route(app, service, domain, String::from("/"))))
}

pub(crate) fn new_route(app: &App, service: ServiceName, domain: String, path: String) -> Route {
    let now = Some(now_text());
    let id = RouteId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    Route {
        parent_ref: parent_of(app),
        path,
        created_at: now.clone(),
        updated_at: now,
        ..Route::http(id, service, &domain)
    }
}

pub(crate) fn add(change: Change, app: &App, route: &Route) -> Change {
    change
        .with(|txn| ROUTES.put_in(txn, &[route.id.as_str()], route))
        .with(|txn| ROUTE_NAMES.put_in(txn, &[&name_key(&route.domain, &route.path)], &route.id))
        .tell(Some(&app.id), "route", route.id.as_str(), json(route))
}

/// The app that a route belongs to.
pub(crate) fn owner(controller: &Controller, route: &Route) -> Option<App> {
    let app = route.parent_ref.strip_prefix(PARENT)?;
    controller.app(app).ok().map(|row| row.value)
}

/// Remove a route as a part of a change.
pub(crate) fn remove(change: Change, app: &App, route: &Route) -> Change {
    change
        .with(|txn| txn.delete(&ROUTES.key(&[route.id.as_str()])))
        .with(|txn| txn.delete(&ROUTE_NAMES.key(&[&name_key(&route.domain, &route.path)])))
        .tell(Some(&app.id), "route_deletion", route.id.as_str(), json(route))
}

/// Refuse what the router cannot do, so that nobody relies on it.
fn check_wishes(app: &str, new: &NewRoute) -> Result<(), ApiError> {
    let more = &new.more;
    let wishes = [
        (
            new.kind == "tcp",
            "a route for tcp",
            format!("`slipway port set TYPE PORT --host-port PORT --app {app}` leads a port of hosts to a job"),
        ),
        (more.sticky, "a sticky route", "each request goes to the job that has least to do".to_owned()),
        (more.leader, "a route to the leader", "jobs find it by name: leader.SERVICE.internal".to_owned()),
        (more.disable_keep_alives, "a route without keep-alive", "clients may close their connections".to_owned()),
        (!more.tls_cert.is_empty(), "a route's own certificate", "apps answer to HTTP".to_owned()),
    ];
    if let Some((_, what, instead)) = wishes.iter().find(|(is_wished, ..)| *is_wished) {
        return Err(flynn::not_supported(what, instead));
    }
    if matches!(new.kind.as_str(), "" | "http") { Ok(()) } else { Err(ApiError::invalid("type", "must be http")) }
}

pub(crate) fn service_of(app: &App, text: &str) -> Result<ServiceName, ApiError> {
    let default = || service_name(app, "web").ok_or_else(|| ApiError::invalid("service", "is needed"));
    if text.is_empty() {
        return default();
    }
    let service = ServiceName::parse(text).map_err(|error| ApiError::invalid("service", &error.to_string()))?;
    if !services::may_claim(app, &service) {
        let error = ApiError::invalid("service", &format!("{text} is none of app {}: they begin with {0}-", app.name));
        return Err(error.hint("add the route to the app that offers the service"));
    }
    Ok(service)
}

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewRoute) -> Result<Route, ApiError> {
    check_wishes(call.param(0), new)?;
    let (domain, path) = (validate::domain(&new.domain)?, validate::path(&new.path)?);
    let (route, _) = controller.writer.commit(call, || {
        let app = controller.app(call.param(0))?.value;
        if let Some(taken) = ROUTE_NAMES.get(&controller.store, &[&name_key(&domain, &path)])? {
            return Err(duplicate(controller, &domain, &path, &taken.value)?);
        }
        if path != "/" && ROUTE_NAMES.get(&controller.store, &[&name_key(&domain, "/")])?.is_none() {
            let error = ApiError::invalid("path", &format!("{path} needs a route for {domain} itself"));
            return Err(error.hint(format!("slipway route add {domain} --app {}", app.name)));
        }
        let service = service_of(&app, &new.service)?;
        let change = services::claim(&controller.store, Change::new(), &app, [service.clone()])?;
        let route = new_route(&app, service, domain.clone(), path.clone());
        Ok((add(change, &app, &route), route))
    })?;
    log::info!(domain:% = route.domain, path:% = route.path, service:% = route.service; "route added");
    Ok(route)
}

fn duplicate(controller: &Controller, domain: &str, path: &str, id: &RouteId) -> Result<ApiError, ApiError> {
    let route = ROUTES.get(&controller.store, &[id.as_str()])?;
    let owner = route.and_then(|row| owner(controller, &row.value));
    let owner = owner.map(|app| format!(" by app {}", app.name)).unwrap_or_default();
    Ok(Fault::RouteTaken.error(format!("Duplicate route: {domain}{path} is used{owner}")))
}

fn find(controller: &Controller, call: &Call) -> Result<(App, Route), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let missing = || ApiError::not_found("route", call.param(2));
    let row = match call.param(2).contains('/') {
        true => None,
        false => ROUTES.get(&controller.store, &[call.param(2)])?,
    };
    let route = row.ok_or_else(missing)?.value;
    let here = route.parent_ref == parent_of(&app) && route.kind.as_str() == call.param(1);
    if here { Ok((app, route)) } else { Err(missing()) }
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Route, ApiError> {
    Ok(find(controller, call)?.1)
}

pub(crate) fn update(controller: &Controller, call: &Call, new: &NewRoute) -> Result<Route, ApiError> {
    check_wishes(call.param(0), new)?;
    let (route, _) = controller.writer.commit(call, || {
        let (app, mut route) = find(controller, call)?;
        let other = |text: &str, now: &str| !text.is_empty() && text != now;
        if other(&new.domain, &route.domain) || other(&new.path, &route.path) {
            return Err(ApiError::invalid("domain", "and path cannot be changed: add another route"));
        }
        route.service = service_of(&app, &new.service)?;
        route.updated_at = Some(now_text());
        let change = services::claim(&controller.store, Change::new(), &app, [route.service.clone()])?;
        let change = change.with(|txn| ROUTES.put_in(txn, &[route.id.as_str()], &route));
        Ok((change.tell(Some(&app.id), "route", route.id.as_str(), json(&route)), route))
    })?;
    Ok(route)
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let (id, _) = controller.writer.commit(call, || {
        let (app, route) = find(controller, call)?;
        if route.path == "/" {
            let (rows, _) = ROUTES.list(&controller.store, &[])?;
            let below = rows.iter().any(|row| row.value.domain == route.domain && row.value.path != "/");
            if below {
                let error = ApiError::new(Code::Conflict, format!("route {} has routes below it", route.domain));
                return Err(error.hint("remove the path routes of the domain first"));
            }
        }
        Ok((remove(Change::new(), &app, &route), route.id))
    })?;
    Ok(Deleted { id: id.to_string(), routes: 1, ..Deleted::default() })
}
