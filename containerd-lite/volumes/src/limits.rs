//! The limits of this crate, each with its reason.

use std::time::Duration;

/// Bytes of a file copied between checks of free space.
pub const COPY_STEP_BYTES: u64 = 64 << 20;

/// Maximum time that jobs are frozen for a snapshot: less than a health check takes to fail.
pub const FREEZE_MAX: Duration = Duration::from_secs(2);

/// Time that a copy of a volume waits for jobs that are starting or stopping.
pub const SETTLE_MAX: Duration = Duration::from_secs(30);

/// Poll interval of that wait.
pub const SETTLE_POLL: Duration = Duration::from_millis(100);

/// Maximum copy passes over a volume that its jobs keep changing.
pub const COPY_ROUNDS: u32 = 8;

/// The range of the block size in which a move compares files. A small block keeps the last pass short under
/// scattered writes.
pub const MOVE_BLOCK_BYTES: std::ops::RangeInclusive<u64> = (32 << 10)..=(4 << 20);

/// The number of blocks above which a move uses larger ones; the source keeps a hash of each in memory.
pub const MOVE_BLOCKS_WANTED: u64 = 1 << 20;

/// The source's model of a moving volume takes at most 1/N of the host's memory, since tenants choose the number of files.
pub const MOVE_MEMORY_SHARE: u64 = 8;

/// Bytes that a move hashes in one batch, and sends between checks of the target's free space.
pub const MOVE_STEP_BYTES: u64 = 32 << 20;

/// Maximum threads that hash one file; more would wait for memory or the disk.
pub const MOVE_HASH_THREADS_MAX: usize = 8;

/// Maximum changed entries that the target of a move syncs one by one, each with an open descriptor.
pub const MOVE_SYNCED_FILES_MAX: usize = 64;

/// Maximum size of one file's extended attributes in a move; ext4 allows 4 KB.
pub const MOVE_XATTR_BYTES_MAX: usize = 1 << 20;

/// Maximum size of a message of a move: the extended attributes of a file, at four characters a byte.
pub const MOVE_LINE_BYTES_MAX: u64 = 8 << 20;

/// Idle timeout of the connections of a move. They are idle while its jobs drain and stop, which may take an hour each.
pub const MOVE_SILENCE_MAX: Duration = Duration::from_secs(3 * 3_600);

/// Timeout for an earlier transfer to release its directory; it may be syncing.
pub const MOVE_LOCK_WAIT: Duration = Duration::from_secs(30);

/// Interval between checks for missing directories that are back, and for copies that no move needs.
pub const VOLUME_CHECK_PERIOD: Duration = Duration::from_secs(2);

/// Maximum time that jobs are frozen for a standby's copy, which happens every few seconds. It grows to [`FREEZE_MAX`] as the lag
/// nears the accepted loss.
pub const STANDBY_FREEZE_MAX: Duration = Duration::from_millis(500);

/// The age, in nanoseconds, from which a file's change time stands for its content.
pub const SETTLING_NS: i64 = 1_000_000_000;

/// The size from which a file lengthens a pause so much that a round first waits for its last change to settle.
pub const STANDBY_LARGE_BYTES: u64 = 16 << 20;

/// The time for which a round may wait for that.
pub const STANDBY_PATIENCE: Duration = Duration::from_millis(1_250);

/// Maximum changes that are kept in memory while jobs are frozen, so that they never wait for the network.
pub const STANDBY_SPOOL_BYTES_MAX: usize = 32 << 20;

/// The size from which a file is cloned while its jobs are frozen, and compared afterwards.
pub const STANDBY_CLONE_BYTES_MIN: u64 = 1 << 20;

/// The least bytes that a standby's target writes between two syncs. A sync of more holds up those of the other jobs on its disk.
pub const STANDBY_SYNC_BYTES_MIN: u64 = 1 << 20;

/// Maximum clones of one copy, each with an open descriptor.
pub const STANDBY_CLONES_MAX: usize = 256;

/// Idle timeout of a standby's connection. The target is silent while it applies a journal.
pub const STANDBY_SILENCE_MAX: Duration = Duration::from_mins(10);

/// Bytes a second that the periodic comparison of a standby reads on each of its hosts.
pub const COMPARE_BYTES_PER_S: u64 = 4 << 20;

/// The bytes that a comparison counts for opening a file.
pub const COMPARE_FILE_BYTES: u64 = 16 << 10;
