//! Endpoints that list, add, change and remove routes.

pub(crate) mod acme;
pub(crate) mod audience;
pub(crate) mod domain;
pub(crate) mod maintenance;
pub(crate) mod traffic;

use api::controller::{Deleted, NewRoute};
use api::indexes::ROUTES_BY_APP;
use api::objects::ROUTES;
use rpc_server::serve::Call;
use types::AppId;
use types::app::App;
use types::route::Route;
use types::{ApiError, Fault};

use crate::changes::routes::{self as changes, RouteRef, certificates};
use crate::endpoints::etag;
use crate::records::change::Caller;
use crate::records::index::Lookup;
use crate::records::permissions;
use crate::records::routes::{self};
use crate::records::state::Controller;

pub(crate) fn all(controller: &Controller, call: &Call) -> Result<Vec<Route>, ApiError> {
    let store = &controller.store;
    let mut routes = match permissions::visible_apps(controller, call.by())? {
        Some(apps) => {
            let rows =
                Lookup::new(store, &ROUTES, &ROUTES_BY_APP)?.rows(&Vec::from_iter(apps.iter().map(AppId::as_str)))?;
            rows.into_iter().map(|row| row.value).collect()
        }
        None => ROUTES.select(store, |row| Some(row.value))?,
    };
    routes::sort(&mut routes);
    certificates::show_all(&controller.store, routes)
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Route, ApiError> {
    certificates::show(&controller.store, find(controller, call)?.1)
}

/// An earlier client sends a policy back without the guards that it does not know.
pub(crate) fn check_client(controller: &Controller, call: &Call, new: &NewRoute) -> Result<(), ApiError> {
    let Some(new) = &new.policy else { return Ok(()) };
    let old = find(controller, call)?.1.policy;
    let (lost, query) = if old.needs_visitors_format() && !new.needs_visitors_format() && !call.flag("lists") {
        ("`allow`, `deny` or `public`", "lists=1")
    } else if old.login && !new.login && !call.flag("open") {
        ("login", "open=1")
    } else {
        return Ok(());
    };
    etag::check(call, || one(controller, call))?;
    let error = Fault::Validation.error(format!("this policy would remove the route's {lost}"));
    Err(error.hint(format!("use a client of the cluster's version, or send the query {query} to remove it")))
}

/// The route that the path names.
fn in_path(call: &Call) -> RouteRef<'_> {
    RouteRef { app: call.param(0), kind: call.param(1), id: call.param(2) }
}

pub(crate) fn find(controller: &Controller, call: &Call) -> Result<(App, Route), ApiError> {
    changes::find(controller, in_path(call))
}

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Route>, ApiError> {
    changes::list(controller, &controller.app(call.param(0))?.value)
}

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewRoute) -> Result<Route, ApiError> {
    changes::create(controller, &Caller::of(call), call.param(0), new)
}

/// The route as an update would leave it. Nothing is written.
pub(crate) fn draft_update(controller: &Controller, call: &Call, new: &NewRoute) -> Result<Route, ApiError> {
    etag::check(call, || one(controller, call))?;
    Ok(changes::draft_update(controller, &Caller::of(call), in_path(call), new)?.1)
}

pub(crate) fn update(controller: &Controller, call: &Call, new: &NewRoute) -> Result<Route, ApiError> {
    changes::update(controller, &Caller::of(call), in_path(call), new, || etag::check(call, || one(controller, call)))
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    changes::delete(controller, &Caller::of(call), in_path(call))
}
