//! Every bound of the shell, with its reason.

use std::time::Duration;

/// How often the lease is renewed: five beats may be lost.
pub(crate) const BEAT_EVERY: Duration = Duration::from_millis(500);

/// How long the desk may take over a beat or a proposal before the next is tried.
pub(crate) const DESK_WAIT: Duration = Duration::from_secs(2);

/// The rest after something has failed that is simply tried again.
pub(crate) const AGAIN: Duration = Duration::from_millis(100);

/// How often a database is looked at.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The same for [`HURRY_FOR`] after a change, when clients may be waiting for what is seen.
pub(crate) const HURRY_EVERY: Duration = Duration::from_millis(10);
/// See [`HURRY_EVERY`].
pub(crate) const HURRY_FOR: Duration = Duration::from_secs(2);

/// How often settings, slots and logins are brought up to date when nothing has changed.
pub(crate) const TEND_EVERY: Duration = Duration::from_secs(5);

/// A database that takes so long over a trivial question, or a new connection, hangs.
pub(crate) const WATCHDOG: Duration = Duration::from_secs(10);

/// How long processes have to end by themselves when they are fenced: within the margin of the lease.
pub(crate) const FENCE_WAIT: Duration = Duration::from_millis(100);

/// How long commits wait for a new copy that has replayed everything, and does not start.
pub(crate) const COPY_START_WAIT: Duration = Duration::from_secs(4);

/// How often new log is archived: with the upload, this is what is lost with all members.
pub(crate) const SHIP_EVERY: Duration = Duration::from_secs(3);

/// How often a base backup is made: a restore replays a day of log at most.
pub(crate) const BACKUP_EVERY: Duration = Duration::from_hours(24);

/// How often it is looked whether one is due, or is tried again.
pub(crate) const BACKUP_LOOK: Duration = Duration::from_mins(1);

/// Bytes of a part of a backup.
pub(crate) const PART_BYTES: usize = 16 << 20;

/// With less room a disk counts as full, until there is half as much more: enough is left for the log of deletes.
pub(crate) const RESERVE_BYTES: u64 = 256 << 20;

/// How long a member's certificate is valid. It gets a new one each day.
pub(crate) const CERTIFICATE_LASTS: Duration = Duration::from_hours(90 * 24);

/// What a member may write into the store at once.
pub(crate) const RECORD_BYTES_MAX: usize = 8 << 10;

/// What is told of the words of a program that failed.
pub(crate) const SAID_BYTES_MAX: usize = 800;

/// Events that wait for the machine; who has more waits with them.
pub(crate) const EVENTS_MAX: usize = 64;

const _: () = assert!(FENCE_WAIT.as_millis() < pg_appliance_core::limits::LEASE_MARGIN.as_millis());
const _: () = assert!((PART_BYTES as u64) < api::datastore::OBJECT_BYTES_MAX);
