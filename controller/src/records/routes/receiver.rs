//! The route of the git receiver, which serves git over HTTP and the webhooks of repositories.

use api::objects::{APP_NAMES, APPS};
use api::receiver::{HOST, SERVICE};
use store_client::StoreClient;
use types::app::App;
use types::route::Route;
use types::{ApiError, ServiceName};

use super::acme;
use crate::records::change::Change;

fn app(store: &StoreClient) -> Result<Option<App>, ApiError> {
    let Some(id) = APP_NAMES.get(store, &[SERVICE])? else { return Ok(None) };
    Ok(APPS.get(store, &[id.value.as_str()])?.map(|row| row.value).filter(App::is_system))
}

/// The app's newest route for a whole host name. One of the form `git.DOMAIN` is preferred.
fn newest(store: &StoreClient, app: &App) -> Result<Option<Route>, ApiError> {
    let all = super::of_app(store, app)?.into_iter().filter(|route| route.owns_domain() && !route.domain.contains('*'));
    Ok(all.max_by_key(|route| (route.domain.split('.').next() == Some(HOST), route.created_at.clone())))
}

/// The change that gives the receiver this host name, unless an app has it. The route takes over the policy of the
/// receiver's previous one, so that a restriction of its clients stays in force.
pub(crate) fn add(store: &StoreClient, host: &str) -> Result<Option<Change>, ApiError> {
    let Some(app) = app(store)? else { return Ok(None) };
    if !super::of_domain(store, host)?.is_empty() {
        return Ok(None);
    }
    let acme = acme::current(store)?;
    let mut route = super::new_route(&app, ServiceName::parse(SERVICE).expect("a literal that obeys the rule"), host);
    let previous = newest(store, &app)?;
    // A route that could have redirected and does not has opted out.
    let redirects = acme.redirects(host) && previous.as_ref().is_none_or(|old| !acme.can_certify(&old.domain));
    match previous {
        Some(previous) => route.policy = previous.policy,
        // The responses are specific to each client.
        None => drop(route.policy.response_headers.insert("Cache-Control".to_owned(), "no-store".to_owned())),
    }
    route.policy.https_only |= redirects;
    Ok(Some(super::put(Change::new(), &app, &route)))
}

/// The route at which webhooks reach the receiver: that of `host`, unless another app had the name first.
pub(crate) fn for_webhooks(store: &StoreClient, host: &str) -> Result<Option<Route>, ApiError> {
    let Some(app) = app(store)? else { return Ok(None) };
    let is_own = |route: &Route| route.owns_domain() && route.app().as_ref() == Some(&app.id);
    match super::of_domain(store, host)?.into_iter().find(is_own) {
        Some(route) => Ok(Some(route)),
        None => newest(store, &app),
    }
}
