//! Every maximum and every wait, with its reason.

use std::time::Duration;

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The wait after an attempt, doubled with each further failure: four in the first hour, and Let's Encrypt allows five.
pub(crate) const BACKOFF_MS: u64 = 5 * MINUTE_MS;

/// A name that was mended gets its certificate within a day.
pub(crate) const BACKOFF_MS_MAX: u64 = 24 * HOUR_MS;

/// The longest `Retry-After` that is believed. The longest limits of Let's Encrypt last a week.
pub(crate) const RETRY_AFTER_MS_MAX: u64 = 8 * 24 * HOUR_MS;

/// Domains of one app that are tried in an hour, beside renewals: all tenants share the limits of one account.
pub(crate) const APP_ORDERS_MAX: usize = 20;

/// How often a host that does not lead looks whether it should.
pub(crate) const LOOK: Duration = Duration::from_secs(3);

/// Changes are planned for together, this often at most.
pub(crate) const PLAN_GAP: Duration = Duration::from_millis(500);

/// A leader that died is replaced after so long.
pub(crate) const LEASE_TTL: Duration = Duration::from_secs(15);

/// Routers hear of a challenge within milliseconds. This leaves room for a busy one.
pub(crate) const SPREAD: Duration = Duration::from_secs(1);

/// Between two questions whether the server is done, unless it asks for more.
pub(crate) const POLL_GAP: Duration = Duration::from_millis(500);

/// How long other domains wait for one validation or issuance. The order stays open for the next attempt.
pub(crate) const POLL_MAX: Duration = Duration::from_secs(90);

/// For the server's answer to one request.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(30);

/// The largest answer is a chain of a few certificates.
pub(crate) const ANSWER_BYTES_MAX: u64 = 256 * 1024;

/// A server may refuse any nonce, and then gives a new one (RFC 8555, 6.5).
pub(crate) const NONCE_TRIES_MAX: u32 = 10;

/// A token has 43 characters in practice; every router keeps it.
pub(crate) const TOKEN_BYTES_MAX: usize = 256;

/// The hook waits until all name servers have its record, which takes some providers minutes.
pub(crate) const HOOK_WAIT: Duration = Duration::from_secs(600);

/// What it has at a shutdown, to take its record away.
pub(crate) const HOOK_GRACE: Duration = Duration::from_secs(2);

/// What is kept of the server's words.
pub(crate) const ERROR_CHARS_MAX: usize = 400;
