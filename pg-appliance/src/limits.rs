//! Limits and timeouts, with their reasons.

use std::time::Duration;

/// Interval between lease renewals. Five heartbeats may be lost.
pub(crate) const BEAT_EVERY: Duration = Duration::from_millis(500);

/// Timeout for a heartbeat or proposal to the member API.
pub(crate) const MEMBER_API_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before a failed call is retried.
pub(crate) const AGAIN: Duration = Duration::from_millis(100);

/// Interval between health checks of the database.
pub(crate) const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The health check interval for [`HURRY_FOR`] after a change, when clients may be waiting for the result.
pub(crate) const HURRY_EVERY: Duration = Duration::from_millis(10);
/// See [`HURRY_EVERY`].
pub(crate) const HURRY_FOR: Duration = Duration::from_secs(2);

/// Interval between updates of settings, slots and logins while nothing has changed.
pub(crate) const TEND_EVERY: Duration = Duration::from_secs(5);

/// Timeout for a trivial query or a new connection, after which the database counts as hung.
pub(crate) const WATCHDOG: Duration = Duration::from_secs(10);

/// How long processes have to end by themselves when they are fenced: within the margin of the lease.
pub(crate) const FENCE_WAIT: Duration = Duration::from_millis(100);

/// How long commits wait for a new copy that has replayed everything, and does not start.
pub(crate) const COPY_START_WAIT: Duration = Duration::from_secs(4);

/// Timeout for a connection between members, and for a short message on it.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The time after its last confirmation for which a standby still counts as a follower.
pub(crate) const FOLLOWER_SILENCE_MAX: Duration = Duration::from_millis(1_600);

/// The time without a byte from its upstream after which a standby no longer counts as streaming. Heartbeats come every second.
pub(crate) const UPSTREAM_SILENCE_MAX: Duration = Duration::from_secs(3);

/// Interval between log shipments. Together with the upload time, it bounds the data lost if all members are.
pub(crate) const SHIP_EVERY: Duration = Duration::from_secs(3);

/// How often a base backup is made: a restore replays a day of log at most.
pub(crate) const BACKUP_EVERY: Duration = Duration::from_hours(24);

/// Interval between checks for whether a backup is due or must be retried.
pub(crate) const BACKUP_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// Interval between comparisons of the archived log with the member's own, which find objects that the archive has lost.
pub(crate) const ARCHIVE_CHECK_INTERVAL: Duration = Duration::from_hours(1);

/// The time from a member's start to its first scrub, the interval between scrubs, and the delay after one that has failed.
pub(crate) const SCRUB_FIRST: Duration = Duration::from_mins(2);
/// See [`SCRUB_FIRST`].
pub(crate) const SCRUB_EVERY: Duration = Duration::from_hours(24);
/// See [`SCRUB_FIRST`].
pub(crate) const SCRUB_AGAIN: Duration = Duration::from_hours(1);

/// The rate at which a scrub reads.
pub(crate) const SCRUB_BYTES_PER_S: u64 = 32 << 20;

/// Interval between measurements of sessions, memory and checksum failures.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Shortest interval between searches for integer keys that are running out.
pub(crate) const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Bytes of a part of a backup.
pub(crate) const PART_BYTES: usize = 16 << 20;

/// Free space below which a disk counts as full, until it has 50 % more. It leaves space for the log of deletes.
pub(crate) const RESERVE_BYTES: u64 = 256 << 20;

/// How long a member's certificate is valid. It gets a new one each day.
pub(crate) const CERTIFICATE_LASTS: Duration = Duration::from_hours(90 * 24);

/// Maximum size of a record that a member writes to the store.
pub(crate) const RECORD_BYTES_MAX: usize = 8 << 10;

/// Maximum bytes of a failed program's output in the error message.
pub(crate) const OUTPUT_BYTES_MAX: usize = 800;

/// Maximum queued events for the state machine. Senders block while the queue is full.
pub(crate) const EVENTS_MAX: usize = 64;

const _: () = assert!(FENCE_WAIT.as_millis() < pg_appliance_core::limits::LEASE_MARGIN.as_millis());
const _: () = assert!((PART_BYTES as u64) < api::datastore::OBJECT_BYTES_MAX);
const _: () = assert!(api::controller::Tool::PERIOD_S_MAX as u64 == pg_appliance_core::statements::PERIOD_S_MAX);
