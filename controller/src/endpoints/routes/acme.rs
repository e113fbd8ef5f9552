//! Enables and disables automatic certificates (ACME). The daemon of one host orders them.

use std::collections::BTreeMap;

use api::acme::{AcmeFailure, AcmeSettings, AcmeStatus, Binding, ORDERS, OWN, OWNER, SETTINGS, split_url};
use api::objects::ROUTES;
use os::clock::WallTime;
use rpc::tls::Connector;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::access::Role;
use types::route::{Route, RouteKind};
use types::{ApiError, Fault};

use crate::endpoints;
use crate::limits::{ACME_AUTHORITIES_BYTES_MAX, ACME_TEXT_BYTES_MAX};
use crate::records::change::{Change, now_text};
use crate::records::routes::{self, acme};
use crate::records::secrets::seal_texts;
use crate::records::state::Controller;

pub(crate) fn status(controller: &Controller, call: &Call) -> Result<AcmeStatus, ApiError> {
    let Some(mut settings) = SETTINGS.get(&controller.store, &[OWN])? else {
        return Ok(AcmeStatus { settings: None, failures: Vec::new() });
    };
    if call.by().grant.role != Role::ClusterAdmin {
        settings.value.email.clear();
        settings.value.binding = None;
    }
    settings.value.binding.iter_mut().for_each(|binding| binding.key.0.clear());
    let failed = ORDERS.select(&controller.store, |row| (row.value.failures > 0).then_some((row.id, row.value)))?;
    let mut failed: BTreeMap<_, _> = failed.into_iter().into_map();
    let is_ordered = |route: &Route| {
        route.owns_domain() && route.certificate.as_ref().is_none_or(|certificate| certificate.automatic)
    };
    let failure = |domain: String| {
        let order = failed.remove(&domain)?;
        let next_ms = if order.settings == settings.revision { order.next_ms } else { order.ended_ms };
        let retry_at = WallTime::from_unix_millis(next_ms.max(order.retry_after_ms)).to_string();
        Some(AcmeFailure { domain, error: order.error, retry_at })
    };
    let routed = endpoints::routes::all(controller, call)?.into_iter().filter(is_ordered).map(|route| route.domain);
    let failures =
        api::entry::EntrySettings::read(&controller.store)?.wildcards().chain(routed).filter_map(failure).collect();
    Ok(AcmeStatus { settings: Some(settings.value), failures })
}

/// Validate settings for automatic certificates.
///
/// # Errors
/// Names the field that is wrong.
pub fn check_acme(new: &AcmeSettings) -> Result<(), ApiError> {
    let AcmeSettings { directory, email, authorities, .. } = new;
    if directory.len() > ACME_TEXT_BYTES_MAX || split_url(directory).is_none() {
        return Err(ApiError::invalid("directory", "must be a URL like https://HOST/directory"));
    }
    let is_address = email.contains('@') && email.bytes().all(|byte| byte.is_ascii_graphic());
    if email.len() > ACME_TEXT_BYTES_MAX || !(email.is_empty() || is_address) {
        return Err(ApiError::invalid("email", "must be one address, or empty"));
    }
    // They are shown to everybody who may read an app.
    let is_public = || !authorities.contains("PRIVATE KEY") && Connector::public_from_pem(authorities).is_some();
    if authorities.len() > ACME_AUTHORITIES_BYTES_MAX || !(authorities.is_empty() || is_public()) {
        let rule = format!("must be certificates in PEM and no key, of {ACME_AUTHORITIES_BYTES_MAX} bytes at most");
        return Err(ApiError::invalid("authorities", &rule));
    }
    if !new.agree_terms {
        let error = ApiError::invalid("agree_terms", "must be true");
        return Err(error.hint(format!("read the terms of service that {directory} links to, then pass --agree-terms")));
    }
    Ok(())
}

pub(crate) fn enable(controller: &Controller, call: &Call, new: &AcmeSettings) -> Result<AcmeStatus, ApiError> {
    check_acme(new)?;
    if controller.https_port.is_none() {
        let error = Fault::Validation.error("the routers of this cluster have no port for HTTPS");
        return Err(error.hint("on each host: `slipway init --https-port 443`, then `slipway host restart`"));
    }
    let binding = new.binding.clone().map(|binding| sealed(controller, binding)).transpose()?;
    let new = AcmeSettings { binding, ..new.clone() };
    // Only when it is turned on, so that routes which opted out since then stay as they are. The settings are written together
    // with the last check, so a call that is cut short is completed by the next one.
    let turns_on = new.redirect && !acme::current(&controller.store)?.redirect;
    let step = || match turns_on.then(|| redirect_one(controller, &new)).transpose()?.flatten() {
        Some(change) => Ok((change, true)),
        None => Ok((Change::new().with(|txn| SETTINGS.put_in(txn, &[OWN], &new)), false)),
    };
    while controller.writer.commit(call, step)?.0 {}
    status(controller, call)
}

/// The change that makes one more route redirect, if any is left. A policy can be large, so a transaction has one.
fn redirect_one(controller: &Controller, settings: &AcmeSettings) -> Result<Option<Change>, ApiError> {
    let is_plain =
        |route: &Route| route.kind == RouteKind::Http && !route.policy.https_only && settings.redirects(&route.domain);
    Ok(ROUTES.select(&controller.store, |row| Some(row.value).filter(is_plain))?.into_iter().find_map(|mut route| {
        let app = routes::owner(controller, &route)?;
        route.policy.https_only = true;
        route.updated_at = Some(now_text());
        Some(routes::put(Change::new(), &app, &route))
    }))
}

fn sealed(controller: &Controller, mut binding: Binding) -> Result<Binding, ApiError> {
    let kept = SETTINGS.get(&controller.store, &[OWN])?.and_then(|row| row.value.binding);
    if let Some(kept) = kept.filter(|kept| kept.id == binding.id && binding.key.0.is_empty()) {
        return Ok(kept);
    }
    let key = data_encoding::BASE64URL_NOPAD.decode(binding.key.0.trim_end_matches('=').as_bytes()).unwrap_or_default();
    if ![binding.id.len(), key.len()].iter().all(|bytes| (1..=ACME_TEXT_BYTES_MAX).contains(bytes)) {
        let rule = format!("must have an id, and a key in base64url, of {ACME_TEXT_BYTES_MAX} bytes each at most");
        return Err(ApiError::invalid("binding", &rule));
    }
    seal_texts(controller, OWNER, std::iter::once(&mut binding.key.0))?;
    Ok(binding)
}

pub(crate) fn disable(controller: &Controller, call: &Call) -> Result<AcmeStatus, ApiError> {
    controller.writer.commit(call, || Ok((Change::new().with(|txn| txn.delete(&SETTINGS.key(&[OWN]))), ())))?;
    status(controller, call)
}
