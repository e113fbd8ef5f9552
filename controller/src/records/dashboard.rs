//! The routes of the dashboard's system app.

use api::dashboard::{APP, APP_ID, HOST, SESSIONS, is_localhost};
use api::objects::{APP_NAMES, APPS};
use store_client::StoreClient;
use types::app::App;
use types::route::Route;
use types::{ApiError, Code, ServiceName};

use crate::records::change::Change;
use crate::records::routes::{self, acme};
use crate::records::state::Controller;

pub(crate) fn app(store: &StoreClient) -> Result<App, ApiError> {
    let missing = || {
        ApiError::new(Code::NotFound, "this cluster has no dashboard").hint(
            "it is installed when all hosts run the same version, unless `no_dashboard` is set in their host.json",
        )
    };
    Ok(APPS.get(store, &[APP_ID])?.ok_or_else(missing)?.value)
}

/// The first of its host names below `domain` that no app has, and under which no other route would share its cookies.
fn free_name(store: &StoreClient, domain: &str, labels: &[&str]) -> Result<Option<String>, ApiError> {
    for label in labels {
        let name = format!("{label}.{domain}");
        let is_routed = !routes::within(store, &name)?.is_empty();
        if !is_routed && APP_NAMES.get(store, &[label])?.is_none_or(|row| row.value.as_str() == APP_ID) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn add_route(store: &StoreClient, change: Change, app: &App, name: Option<String>) -> Result<Change, ApiError> {
    let Some(name) = name else { return Ok(change) };
    let mut route = routes::new_route(app, ServiceName::parse(APP).expect("an app's name is a service's"), &name);
    route.policy.https_only = acme::current(store)?.redirects(&name);
    Ok(routes::put(change, app, &route))
}

/// The change that gives the dashboard a route, if it has none.
pub(crate) fn first_route(store: &StoreClient, domain: &str) -> Result<Change, ApiError> {
    let app = app(store)?;
    if !routes::of_app(store, &app)?.is_empty() {
        return Ok(Change::new());
    }
    add_route(store, Change::new(), &app, free_name(store, domain, &[HOST, APP])?)
}

/// The change that moves the dashboard away from a host name that a restored app has.
pub(crate) fn vacate(controller: &Controller, name: &str) -> Result<Change, ApiError> {
    let store = &controller.store;
    let is_own = |route: &Route| route.app().is_some_and(|app| app.as_str() == APP_ID);
    let found = routes::of_domain(store, name)?.into_iter().find(is_own);
    let Some((route, domain)) = found.zip(name.strip_prefix(HOST).and_then(|rest| rest.strip_prefix('.'))) else {
        return Ok(Change::new());
    };
    let app = app(store)?;
    // Browsers would send their cookies to the app.
    let change = Change::new().with(|txn| txn.delete_prefix(&SESSIONS.key(&[""])));
    add_route(store, routes::remove(change, &app, &route), &app, free_name(store, domain, &[APP])?)
}

/// Whether an app listens on another port of the dashboard's host name. Cookies do not distinguish ports.
pub(crate) fn has_tcp_routes(store: &StoreClient) -> Result<bool, ApiError> {
    Ok(!routes::within(store, "")?.is_empty())
}

/// An address of the dashboard.
pub(crate) struct Address {
    pub(crate) domain: String,
    /// The scheme, host and port.
    pub(crate) origin: String,
    /// Whether it has HTTPS only if a proxy in front of the routers provides it.
    pub(crate) lacks_certificate: bool,
}

/// Its addresses, the best first. Only one on localhost has plain HTTP.
pub(crate) fn addresses(controller: &Controller) -> Result<Vec<Address>, ApiError> {
    let store = &controller.store;
    let current = format!(".{}", controller.domain()?);
    let mut all = Vec::new();
    for mut route in routes::of_app(store, &app(store)?)? {
        if !route.owns_domain() || route.domain.starts_with('*') {
            continue;
        }
        let has_certificate =
            controller.https_port.is_some() && api::certificates::covering(store, &route.domain)?.is_some();
        let lacks_certificate = !has_certificate && !is_localhost(&route.domain);
        route.policy.https_only = has_certificate;
        let origin = match lacks_certificate {
            true => format!("https://{}", route.domain),
            false => route.url(controller.http_port, controller.https_port),
        };
        let rank = (!has_certificate, lacks_certificate, !route.domain.ends_with(&current));
        all.push((rank, Address { domain: route.domain, origin, lacks_certificate }));
    }
    all.sort_by_key(|(rank, _)| *rank);
    Ok(all.into_iter().map(|(_, address)| address).collect())
}
