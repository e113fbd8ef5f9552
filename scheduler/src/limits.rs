//! Limits and timeouts, with their reasons.

use std::time::Duration;

/// Time to live of the leadership. A crashed scheduler is missed for at most this long when another takes over.
pub(crate) const LEASE: Duration = Duration::from_secs(3);

/// Maximum queued watch events. When the queue is full the watch blocks, and the store resets it if needed.
pub(crate) const EVENTS_MAX: usize = 256;

/// Initial and maximum backoff after a store error.
pub(crate) const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// Maximum delay before a refused commit is planned again. A change of the view ends it early.
pub(crate) const REFUSED_RETRY: Duration = Duration::from_millis(500);

/// Maximum attempts of [`place`](crate::place) when other commits on the same host conflict.
pub(crate) const PLACE_ATTEMPTS: u32 = 16;

/// Claims and stops in one commit of the framework's API; the store takes 128 operations.
pub(crate) const COMMIT_ITEMS_MAX: usize = 50;

/// Time for which a scheduler on an unfit host leaves the leadership to others. After it, no other scheduler seems to run.
pub(crate) const YIELD: Duration = Duration::from_secs(10);

/// The longest wait for a change in a custom scheduler's request for the state. It is below the usual timeouts of HTTP clients.
pub(crate) const STATE_WAIT: Duration = Duration::from_secs(20);

/// The pause between two looks at the state during that wait, so that a busy cell does not keep the daemon busy.
pub(crate) const STATE_PACE: Duration = Duration::from_millis(20);

/// The longest wait for the answer to a choice. It covers the election of another built-in scheduler.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(10);
