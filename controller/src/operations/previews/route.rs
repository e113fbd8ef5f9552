//! The route of a preview: its host name, its certificate and its policy.

use api::certificates::CERTIFICATES;
use api::objects::{PREVIEW_CERTIFICATES_SETTING, SETTINGS, Setting};
use controller_core::preview::{CERTIFICATES_PER_WEEK_MAX, take_certificate};
use types::ApiError;
use types::app::App;
use types::preview::{Preview, PreviewSettings};
use types::route::{ANY_HOST, Policy, Route};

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
    mut change: Change,
    parent: &App,
    app: &App,
    preview: &mut Preview,
) -> Result<Change, ApiError> {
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
    route.policy.response_headers.retain(|name, _| !name.eq_ignore_ascii_case("x-robots-tag"));
    route.policy.response_headers.insert("X-Robots-Tag".to_owned(), "noindex, nofollow".to_owned());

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
    Ok(routes::put(change, app, &with_password(route, &preview.settings)))
}

/// The route with the password of these settings. With a certificate, the password is never asked for over plain HTTP.
pub(crate) fn with_password(mut route: Route, settings: &PreviewSettings) -> Route {
    route.policy.password_sha256.clone_from(&settings.password_sha256);
    let has_certificate = route.certificate_of.is_some() || !route.skips_acme;
    route.policy.https_only |= settings.password_sha256.is_some() && has_certificate;
    route
}
