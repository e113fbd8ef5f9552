//! The route of a preview: its host name, its certificate and its policy.

use api::certificates::CERTIFICATES;
use api::controller::NewRoute;
use api::objects::{PREVIEW_CERTIFICATES_SETTING, SETTINGS, Setting};
use controller_core::preview::{CERTIFICATES_PER_WEEK_MAX, take_certificate};
use types::access::Guarded as _;
use types::app::App;
use types::preview::{Preview, PreviewSettings};
use types::route::{ANY_HOST, Policy, Route, RouteKind};
use types::{ApiError, Fault};

use crate::records::change::Change;
use crate::records::jobs::template::service_name;
use crate::records::routes::{self, acme};
use crate::records::state::Controller;

/// The domain below which an app's previews are.
pub(crate) fn zone(controller: &Controller, parent: &App, settings: &PreviewSettings) -> Result<String, ApiError> {
    if settings.domain.is_empty() {
        return controller.domain();
    }
    let wildcard = format!("*.{}", settings.domain);
    let own = routes::parent_of(parent);
    if routes::of_domain(&controller.store, &wildcard)?
        .iter()
        .any(|route| route.owns_domain() && route.parent_ref == own)
    {
        return Ok(settings.domain.clone());
    }
    let error = ApiError::invalid("domain", &format!("needs the route {wildcard} of app {}", parent.name));
    Err(error.hint(format!("`slipway route add '{wildcard}'` adds it")))
}

/// Add a new preview's route to a change.
pub(super) fn add(
    controller: &Controller,
    change: Change,
    parent: &App,
    app: &App,
    preview: &mut Preview,
) -> Result<Change, ApiError> {
    let (change, route) = draft(controller, change, parent, app, preview)?;
    Ok(routes::put(change, app, &route))
}

/// A new preview's route. The change takes its certificate from those of the week.
pub(super) fn draft(
    controller: &Controller,
    mut change: Change,
    parent: &App,
    app: &App,
    preview: &mut Preview,
) -> Result<(Change, Route), ApiError> {
    let store = &controller.store;
    let host = &preview.host;
    let mut parents = routes::of_app(store, parent)?;
    parents.retain(Route::owns_domain);
    let service = service_name(app, "web").expect("an app's name and a word are a service's name");
    let mut route = routes::new_route(app, service, host);
    let model = parents.iter().find(|route| Some(&route.service) == service_name(parent, "web").as_ref());
    let policy = model.map(|route| route.policy.clone()).unwrap_or_default();
    // Request headers may hold secrets.
    route.policy = Policy { weights: [].into(), maintenance: false, request_headers: [].into(), ..policy };
    hide_from_robots(&mut route.policy);

    let now = os::clock::wall();
    let wildcard = host.split_once('.').map(|(_, zone)| format!("*.{zone}")).unwrap_or_default();
    let mut has_parent_certificate = false;
    for domain in [wildcard.as_str(), ANY_HOST].into_iter().chain(parents.iter().map(|route| route.domain.as_str())) {
        let Some(certificate) = CERTIFICATES.get(store, &[domain])? else { continue };
        has_parent_certificate |= parents.iter().any(|route| route.domain == domain);
        if route.certificate_of.is_none() && certificate.value.covers(host, now) {
            route.certificate_of = Some(domain.to_owned());
        }
    }
    let acme = acme::current(store)?;
    let can_order = route.certificate_of.is_none() && !acme.directory.is_empty() && acme.can_certify(host);
    let ledger = SETTINGS.get(store, &[PREVIEW_CERTIFICATES_SETTING])?.map(|row| row.value.value).unwrap_or_default();
    let ledger = take_certificate(&ledger, now.unix_millis()).filter(|_| can_order);
    route.skips_acme = ledger.is_none();
    if let Some(value) = ledger {
        change = change.with(|txn| SETTINGS.put_in(txn, &[PREVIEW_CERTIFICATES_SETTING], &Setting { value }));
    } else if route.certificate_of.is_none() && (can_order || has_parent_certificate) {
        // A parent without a certificate redirects only behind a proxy that has one.
        route.policy.https_only = false;
        let cause = match can_order {
            true => format!("previews got {CERTIFICATES_PER_WEEK_MAX} automatic ones within a week"),
            false => "none of the parent's covers it".to_owned(),
        };
        preview.notes.push(format!("{host} has no certificate: {cause}; one for {wildcard} covers all later previews"));
    }
    Ok((change, with_access(controller, route, parent, &preview.settings)?))
}

/// The route with its password and login. With a certificate, the password is never asked for over plain HTTP.
pub(crate) fn with_access(
    controller: &Controller,
    mut route: Route,
    parent: &App,
    settings: &PreviewSettings,
) -> Result<Route, ApiError> {
    (route.policy.password_sha256, route.policy.login) = access(controller, parent, settings)?;
    if !route.policy.login {
        route.policy.login_exempt.clear();
    }
    let is_ordered = !route.skips_acme && acme::current(&controller.store)?.redirects(&route.domain);
    route.policy.https_only |= route.policy.password_sha256.is_some() && (route.certificate_of.is_some() || is_ordered);
    Ok(route)
}

fn hide_from_robots(policy: &mut Policy) {
    policy.response_headers.retain(|name, _| !name.eq_ignore_ascii_case("x-robots-tag"));
    policy.response_headers.insert("X-Robots-Tag".to_owned(), "noindex, nofollow".to_owned());
}

/// A request for a further HTTP route of an app. That of a preview is protected as its first one.
pub(crate) fn protect(controller: &Controller, app: &App, new: &NewRoute) -> Result<NewRoute, ApiError> {
    let mut new = new.clone();
    if let Some(preview) = app.preview.as_ref().filter(|_| new.kind != "tcp") {
        let policy = new.policy.get_or_insert_default();
        hide_from_robots(policy);
        let parent = controller.app(preview.parent.as_str())?.value;
        let (password, login) = access(controller, &parent, &preview.settings)?;
        policy.password_sha256 = policy.password_sha256.take().or(password);
        policy.login |= login;
    }
    Ok(new)
}

/// Refuse a route that would open a preview of the role `app-preview` further than the admins of its parent have.
pub(crate) fn check_closed(controller: &Controller, app: &App, route: &Route) -> Result<(), ApiError> {
    let Some(preview) = app.preview.as_ref().filter(|_| app.is_restricted()) else { return Ok(()) };
    let refuse = |rule: &str, hint: &str| {
        let text = format!("{} is a preview of the role app-preview, which {rule}", app.name);
        Err(Fault::RoleTooSmall.error(text).hint(hint.to_owned()))
    };
    if route.kind == RouteKind::Tcp {
        return refuse("cannot have a TCP route", "its URL reaches it over HTTP");
    }
    let (parent, policy) = (controller.app(preview.parent.as_str())?.value, &route.policy);
    let (password, login) = access(controller, &parent, &preview.settings)?;
    if (login && !policy.login) || (password.is_some() && policy.password_sha256.is_none()) {
        return refuse("keeps its login and its password", "an admin of the parent can change `slipway previews on`");
    }
    // The preview's own routes count, since the parent may have dropped a path that they have inherited.
    let known = [routes::of_app(&controller.store, &parent)?, routes::of_app(&controller.store, app)?].concat();
    let is_new = |path: &&String| known.iter().all(|other| !other.policy.login_exempt.contains(path));
    match policy.login_exempt.iter().find(is_new).filter(|_| login) {
        Some(path) => refuse(&format!("cannot exempt {path} from its login"), "an admin can exempt it in the parent"),
        None => Ok(()),
    }
}

/// The password and the login of these settings, or else those that the parent requires.
fn access(
    controller: &Controller,
    parent: &App,
    settings: &PreviewSettings,
) -> Result<(Option<String>, bool), ApiError> {
    let routes = routes::of_app(&controller.store, parent)?;
    let password = routes.iter().find_map(|route| route.policy.password_sha256.clone());
    Ok((settings.password_sha256.clone().or(password), settings.login || routes.iter().any(|route| route.policy.login)))
}
