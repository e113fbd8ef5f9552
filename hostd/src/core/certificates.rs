//! Decides which certificates a host issues, when it renews its own, and which one the API presents.

use std::ops::Range;
use std::time::Duration;

use trust::Subject;
use types::Fault;

const DAY_SECONDS: u64 = 24 * 3600;

/// Lifetime of a host certificate. A cluster that is powered off for longer does not recover. Removal does not rely on expiry: it
/// is enforced by the member list.
const HOST_LIFETIME: Duration = Duration::from_secs(365 * DAY_SECONDS);

/// Age at which a host certificate is renewed.
const RENEWAL_AGE_SECONDS: u64 = 10 * DAY_SECONDS;

/// A certificate dated this far in the future is replaced: it was issued while the clock ran ahead, and peers reject it until its date.
/// Less is covered by the CA's backdating of one day. With more, the clock may be behind instead, as after a reset to 1970, and the
/// replacement could be expired already.
const POSTDATED_SECONDS: Range<u64> = DAY_SECONDS / 2..HOST_LIFETIME.as_secs() / 2;

/// Lifetime of an API certificate. Clients pin its digest, so they would take a renewed one for another cluster.
const API_LIFETIME: Duration = Duration::from_secs(20 * 365 * DAY_SECONDS);

/// The subject, which determines the names, and the lifetime of a certificate to issue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) subject: Subject,
    pub(crate) lifetime: Duration,
}

impl Profile {
    /// The certificate that identifies a host to other hosts.
    pub(crate) fn host(id: &str) -> Profile {
        Profile { subject: Subject::Host(id.to_owned()), lifetime: HOST_LIFETIME }
    }

    /// The certificate that the API presents for `domain` and its subdomains.
    pub(crate) fn api(domain: &str) -> Profile {
        Profile { subject: Subject::Outside(domain.to_owned()), lifetime: API_LIFETIME }
    }
}

/// Whether the host certificate is due for renewal. Both times are Unix seconds on this host's clock.
pub(crate) fn needs_renewal(issued: u64, now: u64) -> bool {
    match now.checked_sub(issued) {
        Some(age) => age >= RENEWAL_AGE_SECONDS,
        None => POSTDATED_SECONDS.contains(&(issued - now)),
    }
}

/// The host's warning about a renewal that has failed, once it has been due for as long as its interval. A host that was switched
/// off for that long renews at its first attempt.
pub(crate) fn renewal_warning(issued: u64, now: u64) -> Option<String> {
    let age = now.checked_sub(issued).filter(|age| *age >= 2 * RENEWAL_AGE_SECONDS)?;
    let days = age / DAY_SECONDS;
    let lifetime = HOST_LIFETIME.as_secs() / DAY_SECONDS;
    let text =
        format!("this host's certificate cannot be renewed: it is {days} days old, and expires after {lifetime}");
    Some(Fault::CertificateExpired.stamp(&text))
}

/// Whether the API needs another certificate for `domain`, given the names of the pinned one and the domains already served.
pub(crate) fn needs_api_certificate<'a>(domain: &str, mut covered: impl Iterator<Item = &'a String>) -> bool {
    !covered.any(|name| name == domain)
}

/// The domains whose certificate would serve a client, best first; empty for a client that pins.
///
/// Our CLI sends the server name `host`. Flynn's sends `controller.DOMAIN` and, unlike curl, browsers and common HTTP libraries,
/// offers no ALPN.
pub(crate) fn candidate_domains(server_name: Option<&str>, has_alpn: bool) -> Vec<&str> {
    match server_name.and_then(|name| Some((name, name.split_once('.')?))) {
        Some((_, ("controller", _))) if !has_alpn => Vec::new(),
        Some((name, (_, parent))) => vec![name, parent],
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
