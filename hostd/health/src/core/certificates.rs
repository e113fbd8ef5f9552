//! Checks of the certificates of routes. A domain has one condition, from its first failed renewal to its expiry.

use types::Fault;
use types::condition::Severity::{Critical, Warning};

use super::observation::{Domain, Objects, Observation};
use super::report::{Found, Report};
use super::time;
use crate::limits::CERTIFICATE_NOTICE_MS;

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else { return report.skip("certificate/") };
    for found in objects.domains.iter().filter_map(|domain| of_domain(objects, domain, seen.now_ms)) {
        report.add(found);
    }
}

fn of_domain(objects: &Objects, domain: &Domain, now_ms: u64) -> Option<Found> {
    let name = &domain.name;
    let expires_ms = domain.validity_ms.map(|(_, expires_ms)| expires_ms);
    // An automatic one is renewed when a third of its life is left, however short that life is.
    let is_soon = domain.validity_ms.is_some_and(|(begins_ms, expires_ms)| {
        let notice_ms =
            if domain.is_automatic { expires_ms.saturating_sub(begins_ms) / 6 } else { CERTIFICATE_NOTICE_MS };
        now_ms + notice_ms > expires_ms
    });
    if !is_soon && domain.order_error.is_none() {
        return None;
    }
    let is_expired = expires_ms.is_some_and(|expires_ms| now_ms >= expires_ms);
    let state = match expires_ms {
        Some(at_ms) if is_expired => format!("the certificate of {name} expired at {}", time(at_ms)),
        Some(at_ms) => format!("the certificate of {name} expires at {}", time(at_ms)),
        None => format!("{name} has no certificate"),
    };
    let order =
        domain.order_error.as_ref().map(|error| format!(", and ordering one fails: {error}")).unwrap_or_default();
    let code = if is_soon { Fault::RouteCertificateExpiring } else { Fault::CertificateOrderFailed };
    let subject = objects.subject("certificate", name.clone(), domain.app.as_ref());
    let app = subject.app_name.as_ref().map(|app| format!(" --app {app}")).unwrap_or_default();
    let next = match domain.is_automatic || domain.order_error.is_some() {
        true => format!("fix the cause; orders are retried, and `slipway route{app}` shows their state"),
        false => format!("upload a new one: `slipway route update '{name}' -c cert.pem -k key.pem{app}`"),
    };
    let severity = if is_expired { Critical } else { Warning };
    Some(Found::new(format!("certificate/{name}"), code, subject, severity, &format!("{state}{order}")).next(next))
}
