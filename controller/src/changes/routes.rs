//! Adds, changes and removes routes: one owner per domain and path, or per port.

pub(crate) mod certificates;
pub(crate) mod domain;
mod names;
mod ports;
pub(crate) mod quota;

use api::controller::{Deleted, NewRoute};
use api::objects::ROUTES;
use controller_core::validate;
use types::app::App;
use types::audience::Audience;
use types::route::{ANY_HOST, Policy, Route, RouteKind};
use types::{ApiError, Code, ServiceName};

use crate::limits::{POLICY_BYTES_MAX, WEIGHTS_MAX};
use crate::records::apps::services;
use crate::records::change::Caller;
use crate::records::change::{Change, json, now_text};
use crate::records::cluster::hosts;
use crate::records::jobs::template::service_name;
use crate::records::routes::{self};
use crate::records::state::Controller;
use crate::records::users::sign_in;
use crate::records::{flynn, permissions};

pub(crate) fn list(controller: &Controller, app: &App) -> Result<Vec<Route>, ApiError> {
    let routes = routes::of_app(&controller.store, app)?;
    routes.into_iter().map(|route| certificates::show(&controller.store, route)).collect()
}

fn service_of(app: &App, field: &str, text: &str) -> Result<ServiceName, ApiError> {
    // The dashboard's service has no suffix.
    let text = if text.is_empty() && app.id.as_str() == api::dashboard::APP_ID { api::dashboard::APP } else { text };
    if text.is_empty() {
        return service_name(app, "web").ok_or_else(|| ApiError::invalid(field, "is required"));
    }
    let service = ServiceName::parse(text).map_err(|error| ApiError::invalid(field, &error.to_string()))?;
    if !services::may_claim(app, &service) {
        let error = ApiError::invalid(
            field,
            &format!(
                "{text} is not a service of app {}, whose services are named like {}-web",
                app.name,
                app.service_prefix()
            ),
        );
        return Err(error.hint("add the route to the app that offers the service"));
    }
    Ok(service)
}

/// The route for all hosts gets the mistyped requests of every app, and its certificate is shown for them.
pub(crate) fn check_any_host(caller: &Caller, route: &Route) -> Result<(), ApiError> {
    if route.domain == ANY_HOST {
        permissions::need_cluster_admin(&caller.principal, "the route for all hosts")
    } else {
        Ok(())
    }
}

fn check_login(controller: &Controller, app: &App, route: &Route) -> Result<(), ApiError> {
    if app.is_system() || app.datastore().is_some() {
        return Err(ApiError::invalid("policy.login", "does not apply to the platform's own apps"));
    }
    // The dashboard would sign a cookie for any host name, also for one that leads to a stranger's server.
    if route.domain == ANY_HOST {
        return Err(ApiError::invalid("policy.login", "needs a route with a domain"));
    }
    crate::records::logins::check_hosts(&controller.store)
}

/// Give a route all that can be changed of it, and write it.
fn settle(
    controller: &Controller,
    caller: &Caller,
    (change, app): (Change, &App),
    route: Route,
    new: &NewRoute,
) -> Result<(Change, Route), ApiError> {
    let route = Route {
        service: service_of(app, "service", &new.service)?,
        sticky: new.sticky,
        leader: new.leader,
        disable_keep_alives: new.disable_keep_alives,
        drain_backends: new.drain_backends.unwrap_or(route.drain_backends),
        policy: new.policy.clone().unwrap_or(route.policy),
        ..route
    };
    let of_http = [
        ("domain", !new.domain.is_empty()),
        ("path", !matches!(new.path.as_str(), "" | "/")),
        ("sticky", new.sticky),
        ("disable_keep_alives", new.disable_keep_alives),
    ];
    if let Some((field, _)) = of_http.iter().find(|(_, is_set)| *is_set && route.kind == RouteKind::Tcp) {
        return Err(ApiError::invalid(field, "applies only to HTTP routes"));
    }
    let is_usual = [0, controller.http_port].contains(&new.port) || controller.https_port == Some(new.port);
    if route.kind == RouteKind::Http && !is_usual {
        return Err(flynn::not_supported("an HTTP route on another port", "a TCP route has a port of its own"));
    }
    route.policy.check(route.kind)?;
    if route.policy.login {
        check_login(controller, app, &route)?;
    }
    if route.policy.needs_visitors_format() {
        hosts::need_visitors(controller, "lists of addresses")?;
    }
    crate::changes::previews::route::check_closed(controller, app, &route)?;
    if route.policy.weights.len() > WEIGHTS_MAX {
        return Err(ApiError::invalid("policy.weights", &format!("may name at most {WEIGHTS_MAX} services")));
    }
    if json(&route.policy).len() > POLICY_BYTES_MAX {
        return Err(ApiError::invalid("policy", &format!("may have at most {POLICY_BYTES_MAX} bytes as JSON")));
    }
    quota::check(controller, caller, app, &route, new)?;
    let mut names = vec![route.service.clone()];
    for name in route.policy.weights.keys() {
        names.push(service_of(app, "policy.weights", name.as_str())?);
    }
    let change = services::claim(&controller.store, change, app, names)?;
    let (change, route) = certificates::settle(controller, change, route, new)?;
    Ok((routes::put(change, app, &route), route))
}

/// Give a new route its domain and path or its port, if they can be had, and all else.
pub(crate) fn establish(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    mut route: Route,
    new: &NewRoute,
) -> Result<(Change, Route), ApiError> {
    match new.kind.as_str() {
        "" | "http" => {
            route.domain = if new.domain == ANY_HOST { new.domain.clone() } else { validate::domain(&new.domain)? };
            route.path = validate::path(&new.path)?;
            check_any_host(caller, &route)?;
            crate::changes::previews::route::check_name(controller, &caller.principal, app, &route)?;
            names::check(controller, caller, app, &route)?;
        }
        "tcp" => (route.kind, route.port) = (RouteKind::Tcp, ports::choose(controller, caller, app, new.port)?),
        _ => return Err(ApiError::invalid("type", "must be http or tcp")),
    }
    settle(controller, caller, (Change::new(), app), route, new)
}

/// The change that adds a route. Nothing is written.
pub(crate) fn draft_new(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    new: &NewRoute,
) -> Result<(Change, Route), ApiError> {
    let app = controller.app(app)?.value;
    let mut route = routes::new_route(&app, service_of(&app, "service", &new.service)?, "");
    route.drain_backends = new.created_at.is_none();
    let (mut change, route) =
        establish(controller, caller, &app, route, &crate::changes::previews::route::protect(controller, &app, new)?)?;
    if app.id.as_str() == api::dashboard::APP_ID {
        change = sign_in::keep_host(controller, change, &route.domain)?;
    }
    Ok((
        change.compared(&Policy::default(), &route.policy).authored("route", route.id.to_string(), Some(&app.id)),
        route,
    ))
}

fn guard_previews(controller: &Controller, app: &str, route: &Route, before: &Audience) -> Result<(), ApiError> {
    if Audience::of_policy(&route.policy).is_default() {
        return Ok(());
    }
    crate::changes::audience::pass_on(controller, &controller.app(app)?.value, before)
}

pub(crate) fn create(controller: &Controller, caller: &Caller, app: &str, new: &NewRoute) -> Result<Route, ApiError> {
    let (route, _) = controller.writer.commit(caller, || draft_new(controller, caller, app, new))?;
    guard_previews(controller, app, &route, &Audience::default())?;
    log::info!(route:% = route, service:% = route.service; "route added");
    Ok(route)
}

/// An existing route, as a request names it.
#[derive(Clone, Copy)]
pub(crate) struct RouteRef<'a> {
    /// The name or id of its app.
    pub(crate) app: &'a str,
    pub(crate) kind: &'a str,
    pub(crate) id: &'a str,
}

impl<'a> RouteRef<'a> {
    pub(crate) fn of(app: &'a App, route: &'a Route) -> RouteRef<'a> {
        RouteRef { app: app.id.as_str(), kind: route.kind.as_str(), id: route.id.as_str() }
    }
}

pub(crate) fn find(controller: &Controller, at: RouteRef<'_>) -> Result<(App, Route), ApiError> {
    let app = controller.app(at.app)?.value;
    let missing = || ApiError::not_found("route", at.id);
    let row = match at.id.contains('/') {
        true => None,
        false => ROUTES.get(&controller.store, &[at.id])?,
    };
    let route = row.ok_or_else(missing)?.value;
    let here = route.parent_ref == routes::parent_of(&app) && route.kind.as_str() == at.kind;
    if here { Ok((app, route)) } else { Err(missing()) }
}

/// The change that updates a route. Nothing is written.
pub(crate) fn draft_update(
    controller: &Controller,
    caller: &Caller,
    at: RouteRef<'_>,
    new: &NewRoute,
) -> Result<(Change, Route), ApiError> {
    let (app, route) = find(controller, at)?;
    check_any_host(caller, &route)?;
    let other = |text: &str, now: &str| !text.is_empty() && text != now;
    let fixed = [
        ("type", other(&new.kind, route.kind.as_str())),
        ("domain", other(&new.domain, &route.domain)),
        ("path", other(&new.path, &route.path)),
        ("port", route.kind == RouteKind::Tcp && ![0, route.port].contains(&new.port)),
    ];
    if let Some((field, _)) = fixed.iter().find(|(_, differs)| *differs) {
        return Err(ApiError::invalid(field, "cannot be changed: add another route"));
    }
    let old = certificates::show(&controller.store, route.clone())?;
    let (change, route) =
        settle(controller, caller, (Change::new(), &app), Route { updated_at: Some(now_text()), ..route }, new)?;
    let change =
        change.with_password(&app.id, old.policy.password_sha256.as_ref(), route.policy.password_sha256.as_ref());
    Ok((change.compared(&old, &route), route))
}

pub(crate) fn update(
    controller: &Controller,
    caller: &Caller,
    at: RouteRef<'_>,
    new: &NewRoute,
    precondition: impl Fn() -> Result<(), ApiError>,
) -> Result<Route, ApiError> {
    let before = Audience::of_policy(&find(controller, at)?.1.policy);
    let (route, _) = controller.writer.commit(caller, || {
        precondition()?;
        draft_update(controller, caller, at, new)
    })?;
    guard_previews(controller, at.app, &route, &before)?;
    Ok(route)
}

/// Give a route to another app, with new settings. Its name is never without a route.
pub(crate) fn hand_over(
    controller: &Controller,
    caller: &Caller,
    at: RouteRef<'_>,
    to: &App,
    new: &NewRoute,
) -> Result<(), ApiError> {
    let (route, _) = controller.writer.commit(caller, || {
        let old = find(controller, at)?.1;
        check_any_host(caller, &old)?;
        let to = &controller.app(to.id.as_str())?.value;
        let route = Route { parent_ref: routes::parent_of(to), updated_at: Some(now_text()), ..old.clone() };
        let change = Change::new().with(|txn| ROUTES.unindex(txn, &[old.id.as_str()], &old));
        let (change, route) = settle(controller, caller, (change, to), route, new)?;
        Ok((change.authored("route", route.id.to_string(), Some(&to.id)), route))
    })?;
    guard_previews(controller, to.id.as_str(), &route, &Audience::default())
}

/// A warning for each path that another app has of a domain of `app`. The domain's certificate goes when `app` is deleted.
pub(crate) fn paths_of_others(controller: &Controller, app: &App) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    for route in routes::of_app(&controller.store, app)?.iter().filter(|route| route.owns_domain()) {
        for other in
            routes::of_domain(&controller.store, &route.domain)?.iter().filter(|other| other.app() != route.app())
        {
            let Route { domain, path, .. } = other;
            warnings.push(format!(
                "warning: another app still has the route {domain}{path}, which has no certificate until an app has {domain} itself; \
                 `slipway route add {domain} --app APP` does that"
            ));
        }
    }
    Ok(warnings)
}

pub(crate) fn delete(controller: &Controller, caller: &Caller, at: RouteRef<'_>) -> Result<Deleted, ApiError> {
    let (id, _) = controller.writer.commit(caller, || {
        let (app, route) = find(controller, at)?;
        check_any_host(caller, &route)?;
        if route.owns_domain() && routes::of_domain(&controller.store, &route.domain)?.len() > 1 {
            let error = ApiError::new(Code::Conflict, format!("route {} has routes below it", route.domain));
            return Err(error.hint("remove the path routes of the domain first"));
        }
        Ok((routes::remove(Change::new(), &app, &route), route.id))
    })?;
    Ok(Deleted { id: id.to_string(), routes: 1, ..Deleted::default() })
}
