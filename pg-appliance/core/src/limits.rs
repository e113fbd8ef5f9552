//! Limits and timeouts, with their reasons.

use core::time::Duration;

/// How much earlier than the store a member considers its lease expired, to allow for clock drift and for fencing.
pub const LEASE_MARGIN: Duration = Duration::from_millis(250);

/// Timeout after which an unanswered proposal is resent.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// The time for which the synchronous standby still counts as attached after the database last listed it: it may be reconnecting.
pub const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an async standby may receive nothing before it leaves the chain and follows the primary directly.
pub const ASYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a streaming standby that is given another upstream still counts as streaming. Every new datastore has such a move, and
/// commands that need all members would be refused during it.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a single member holds commits for a first sync that is no longer attached. Holding them makes MariaDB's standbys reconnect.
pub const REATTACH_TIMEOUT: Duration = Duration::from_secs(5);

/// The least backlog that a standby reports, and at which a primary does not hand over to it.
pub const BACKLOG_MIN: Duration = Duration::from_secs(2);

/// How long a sync may receive nothing before it takes over. A primary that could reach any member has replaced it by
/// then.
pub const STRANDED_AFTER: Duration = Duration::from_secs(15);

/// How long a standby may neither receive nor replay before it is copied again, because the log that it needs is gone.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Timeout for pooled transactions to finish before the primary stops.
pub const PAUSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for a switchover to find a successor, whether an operator requested it or the job is stopping.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(45);

/// Timeout for the successor that an operator has requested, while it copies the data or applies a backlog.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(10);

/// Delay before the first retry of a failed order, during which the sync can take over. It doubles [`DOUBLINGS_MAX`]
/// times.
pub const RETRY_FIRST: Duration = Duration::from_millis(500);
/// See [`RETRY_FIRST`].
pub const DOUBLINGS_MAX: u32 = 4;

/// Delay before a failed rewind or copy is retried. The member runs as a standby meanwhile.
pub const REPAIR_AGAIN: Duration = Duration::from_secs(3);

/// The number of consecutive failures after which a database counts as broken.
pub const FAILURES_MAX: u32 = 3;

/// Maximum lag at which a member counts as caught up. Commits wait while a new sync receives the remainder.
pub const NEAR_BYTES: u64 = 16 << 20;

/// Minimum interval between reports of a changed position, because each is a write to the store.
pub const POSITION_EVERY: Duration = Duration::from_secs(5);

/// Interval between checks of the timeouts above.
pub const TICK: Duration = Duration::from_millis(250);

const _: () =
    assert!(ASYNC_TIMEOUT.as_secs() < STRANDED_AFTER.as_secs() && STRANDED_AFTER.as_secs() < STUCK_AFTER.as_secs());
