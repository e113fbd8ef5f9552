//! All limits and timeouts, each with its reason.

use std::time::Duration;

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The wait after an attempt, doubled with each further failure: four in the first hour, and Let's Encrypt allows five.
pub(crate) const BACKOFF_MS: u64 = 5 * MINUTE_MS;

/// The longest backoff: a repaired domain gets its certificate within a day.
pub(crate) const BACKOFF_MS_MAX: u64 = 24 * HOUR_MS;

/// The longest `Retry-After` that is honoured. The longest limits of Let's Encrypt last a week.
pub(crate) const RETRY_AFTER_MS_MAX: u64 = 8 * 24 * HOUR_MS;

/// Domains of one app that are tried in an hour, beside renewals: all tenants share the limits of one account.
pub(crate) const APP_ORDERS_MAX: usize = 20;

/// The interval between requests for a certificate's renewal information without a `Retry-After`, and the limits of that
/// header (RFC 9773, 4.3).
pub(crate) const CHECK_GAP_MS: u64 = 6 * HOUR_MS;
pub(crate) const CHECK_GAP_MS_MIN: u64 = MINUTE_MS;
pub(crate) const CHECK_GAP_MS_MAX: u64 = 24 * HOUR_MS;

/// Quick retries of such a request after temporary errors.
pub(crate) const CHECK_RETRIES_MAX: u32 = 4;

/// Such requests between two plans. Their results are written in one transaction, and no order runs meanwhile.
pub(crate) const CHECKS_MAX: usize = 25;

/// Consecutive failed attempts after which an order no longer names the certificate that it replaces.
pub(crate) const REPLACES_FAILURES_MAX: u32 = 3;

/// The interval at which a follower checks for a leader.
pub(crate) const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The shortest time between plans, so that changes are batched.
pub(crate) const PLAN_GAP: Duration = Duration::from_millis(500);

/// The time until a dead leader is replaced.
pub(crate) const LEASE_TTL: Duration = Duration::from_secs(15);

/// The time that a host gets to learn a challenge if it cannot confirm it, as one of an earlier version cannot.
pub(crate) const UNCONFIRMED_WAIT: Duration = Duration::from_secs(1);

/// The shortest interval between polls of an order.
pub(crate) const POLL_GAP: Duration = Duration::from_millis(500);

/// How long other domains wait for one validation or issuance. The order stays open for the next attempt.
pub(crate) const POLL_MAX: Duration = Duration::from_secs(90);

/// The timeout for one response.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest response is a chain of a few certificates.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 256 * 1024;

/// A server may refuse any nonce, and then gives a new one (RFC 8555, 6.5).
pub(crate) const NONCE_TRIES_MAX: u32 = 10;

/// A token has 43 characters in practice; every router keeps it.
pub(crate) const TOKEN_BYTES_MAX: usize = 256;

/// The hook waits until all name servers have its record, which takes some providers minutes.
pub(crate) const HOOK_WAIT: Duration = Duration::from_secs(600);

/// The hook's time at shutdown to remove its record.
pub(crate) const HOOK_GRACE: Duration = Duration::from_secs(2);

/// The longest error message that is stored.
pub(crate) const ERROR_CHARS_MAX: usize = 400;

/// The certificates that one domain gets without a wait, if it loses each with its route, as a preview that is created again does.
/// Let's Encrypt issues five a week for the same name.
pub(crate) const ISSUED_MAX: u32 = 3;
