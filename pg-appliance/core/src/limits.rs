//! Every bound of a cluster, with its reason.

use core::time::Duration;

/// How much sooner than the store a member takes its lease for ended: for clocks that run apart, and for the fence itself.
pub const LEASE_MARGIN: Duration = Duration::from_millis(250);

/// How long a proposal may go unanswered before it is sent again.
pub const PROPOSAL_PATIENCE: Duration = Duration::from_millis(500);

/// How long a sync still counts as attached after the database last listed it: it may be connecting again.
pub const SYNC_PATIENCE: Duration = Duration::from_secs(1);

/// How long an async may receive nothing before it loses its place, and follows the primary itself.
pub const ASYNC_PATIENCE: Duration = Duration::from_secs(5);

/// How long a sync may receive nothing before it takes over: a primary that could reach anybody has replaced it by then.
pub const STRANDED_AFTER: Duration = Duration::from_secs(15);

/// How long a standby may neither receive nor replay before it is copied anew: the log that it needs is gone.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);

/// How long transactions in pools may take to end before the primary stops all the same.
pub const PAUSE_PATIENCE: Duration = Duration::from_secs(3);

/// How long a switchover waits for a successor, be it asked for or because the job ends.
pub const HANDOVER_PATIENCE: Duration = Duration::from_secs(45);

/// The wait before a failed order is first given again, in which the sync can take over. It doubles [`DOUBLINGS_MAX`] times.
pub const RETRY_FIRST: Duration = Duration::from_millis(500);
/// See [`RETRY_FIRST`].
pub const DOUBLINGS_MAX: u32 = 4;

/// How long a member is a standby again after a rewind or a copy has failed.
pub const REPAIR_AGAIN: Duration = Duration::from_secs(3);

/// Failures in a row after which a database counts as broken.
pub const FAILURES_MAX: u32 = 3;

/// How far behind a member may be to count as caught up: commits wait while a new sync takes the rest.
pub const NEAR_BYTES: u64 = 16 << 20;

/// How often a position that has changed is told: each time is a write to the store.
pub const POSITION_EVERY: Duration = Duration::from_secs(5);

/// How often the times above are looked at.
pub const TICK: Duration = Duration::from_millis(250);

const _: () =
    assert!(ASYNC_PATIENCE.as_secs() < STRANDED_AFTER.as_secs() && STRANDED_AFTER.as_secs() < STUCK_AFTER.as_secs());
