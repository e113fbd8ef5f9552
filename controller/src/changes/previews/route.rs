//! The route of a preview: its host name, its certificate and its policy.

use api::certificates::CERTIFICATES;
use api::controller::NewRoute;
use api::objects::{PREVIEW_CERTIFICATES_SETTING, SETTINGS, Setting};
use controller_core::preview::{CERTIFICATES_PER_WEEK_MAX, take_certificate};
use types::access::Guarded as _;
use types::app::App;
use types::audience::{Admission, Audience};
use types::compose::{META_SERVICE, home_of};
use types::preview::{Preview, PreviewSettings};
use types::ranges::{RANGES_MAX, Ranges};
use types::route::{ANY_HOST, Policy, Route, RouteKind};
use types::{ApiError, Fault};

use crate::records::change::Change;
use crate::records::jobs::template::service_name;
use crate::records::lookup::find_app_by_id;
use crate::records::routes::{self, acme};
use crate::records::state::Controller;
use crate::records::{previews, protection};
use types::access::Principal;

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
    route.policy = Policy {
        weights: [].into(),
        maintenance: false,
        request_headers: [].into(),
        public: false,
        allow: Ranges::NONE,
        ..policy
    };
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
    let guards = access(controller, parent, settings)?;
    route.policy.password_sha256 = None;
    route.policy.login = false;
    add_guards(&mut route.policy, guards)?;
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
        add_guards(policy, access(controller, &model(controller, preview)?, &preview.settings)?)?;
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
    let (parent, policy) = (model(controller, preview)?, &route.policy);
    let mut required = Route { policy: Policy::default(), ..route.clone() };
    add_guards(&mut required.policy, access(controller, &parent, &preview.settings)?)?;
    let required = Admission::of(&required, &app.visitors).visitors;
    let wanted = Audience { login_exempt: Vec::new(), ..Admission::of(route, &app.visitors).visitors };
    let login = required.login;
    if policy.public
        || !required.lost_in(&wanted).is_empty()
        || (required.password_sha256.is_some() && wanted.password_sha256.is_none())
    {
        return refuse(
            "keeps its login and its password, and its lists of addresses",
            "an admin of the parent can change `slipway previews on`",
        );
    }
    // The preview's own routes count, since the parent may have dropped a path that they have inherited.
    let known = [routes::of_app(&controller.store, &parent)?, routes::of_app(&controller.store, app)?].concat();
    let is_new = |path: &&String| known.iter().all(|other| !other.policy.login_exempt.contains(path));
    match policy.login_exempt.iter().find(is_new).filter(|_| login) {
        Some(path) => refuse(&format!("cannot exempt {path} from its login"), "an admin can exempt it in the parent"),
        None => Ok(()),
    }
}

/// The app that a service's route and caches follow.
pub(crate) fn model(controller: &Controller, preview: &Preview) -> Result<App, ApiError> {
    let model = preview.model.as_ref().map(|id| find_app_by_id(&controller.store, id)).transpose()?.flatten();
    Ok(model.map_or_else(|| controller.app(preview.parent.as_str()), Ok)?.value)
}

/// Refuse the role `app-preview` a host name other than its preview's, which production may want later.
pub(crate) fn check_name(controller: &Controller, by: &Principal, app: &App, route: &Route) -> Result<(), ApiError> {
    let Some(Preview { host, is_restricted: true, .. }) = app.preview.as_deref() else { return Ok(()) };
    let is_own = route.domain == *host || route.domain.ends_with(&format!(".{host}"));
    if is_own || previews::may_deploy_parent(&by.grant, app) || !protection::is_strict(&controller.store)? {
        return Ok(());
    }
    let error = Fault::RoleTooSmall.error(format!("the role app-preview cannot take the domain {}", route.domain));
    Err(error.hint(format!("its preview can have paths of {host}, and names below that")))
}

/// The guards that a preview's routes have besides its app's: those of these settings, or else those of the parent's routes, and
/// the further ones of a private app whose data it may serve.
pub(crate) fn access(controller: &Controller, parent: &App, settings: &PreviewSettings) -> Result<Audience, ApiError> {
    let own =
        Audience { login: settings.login, password_sha256: settings.password_sha256.clone(), ..Audience::default() };
    let mut guards = with_routes(controller, parent, own)?;
    for app in originals(controller, parent, settings)? {
        if !crate::records::audience::is_private(&controller.store, &app)? {
            continue;
        }
        let theirs = with_routes(controller, &app, app.visitors.clone())?;
        guards.login |= theirs.login;
        if parent.visitors.password_sha256.is_none() && !settings.login {
            guards.password_sha256 = guards.password_sha256.or(theirs.password_sha256);
        }
        if parent.visitors.allow.is_empty() && guards.allow.is_empty() {
            guards.allow = theirs.allow;
        }
    }
    Ok(guards)
}

/// The other apps of which a preview of `model` may be a copy. A service that only its branch has can be any, under a new name.
pub(crate) fn originals(
    controller: &Controller,
    model: &App,
    settings: &PreviewSettings,
) -> Result<Vec<App>, ApiError> {
    let mut found = protection::find(&controller.store, settings.source.as_slice())?;
    for project in Vec::from_iter(found.iter().chain([model]).filter_map(home_of).cloned()) {
        let is_like =
            |app: &App| home_of(model).is_some() || app.meta.get(META_SERVICE) == model.meta.get(META_SERVICE);
        found.extend(crate::records::apps::of_project(&controller.store, &project)?.into_iter().filter(is_like));
    }
    found.retain(|app| app.id != model.id);
    Ok(found)
}

fn with_routes(controller: &Controller, parent: &App, mut guards: Audience) -> Result<Audience, ApiError> {
    for route in routes::of_app(&controller.store, parent)? {
        // An exception for a webhook or a partner says nothing about who may see a preview.
        if route.kind == RouteKind::Tcp || route.policy.public {
            continue;
        }
        guards.login |= route.policy.login;
        // A preview has no routes for paths, so what one path refuses, all of it does.
        guards.deny = guards.deny.with(&route.policy.deny);
        if parent.visitors.password_sha256.is_none() {
            guards.password_sha256 = guards.password_sha256.or(route.policy.password_sha256);
        }
        if parent.visitors.allow.is_empty() && guards.allow.is_empty() {
            guards.allow = route.policy.allow;
        }
    }
    Ok(guards)
}

/// Give a policy those of these guards that it lacks.
pub(crate) fn add_guards(policy: &mut Policy, guards: Audience) -> Result<(), ApiError> {
    policy.login |= guards.login;
    policy.password_sha256 = policy.password_sha256.take().or(guards.password_sha256);
    if policy.allow.is_empty() {
        policy.allow = guards.allow;
    }
    policy.deny = policy.deny.with(&guards.deny);
    // No longer list could be read back.
    let count = policy.deny.as_slice().len();
    if count > RANGES_MAX {
        let text =
            format!("a preview denies what all routes of its parent deny: {count} ranges, of at most {RANGES_MAX}");
        return Err(Fault::Validation
            .error(text)
            .hint("move the ranges to the app's own list, with `slipway route visitors`"));
    }
    Ok(())
}
