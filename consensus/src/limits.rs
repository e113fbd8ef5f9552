//! Limits and timeouts, with their reasons.

use std::time::Duration;

/// Maximum queued requests from other threads. Senders block while the queue is full.
pub const QUEUE_MAX: usize = 4096;

/// The largest request, as in etcd (1.5 MiB), since one entry is one message to a peer.
pub const REQUEST_BYTES_MAX: usize = 1536 * 1024;

/// The largest frame in the log: one batch of the largest requests is split before it gets here.
pub const FRAME_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The size in bytes at which a batch is written and synced.
pub const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Timeout for a request to reach a quorum: etcd's 5 s plus two election timeouts.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// Revisions that a recovered cluster skips: more than the lost members can have issued since they last reached the
/// survivor.
pub const RECOVERY_REVISION_GAP: u64 = 1_000_000_000;

/// Retry interval for requests that wait for a leader. They are also retried as soon as one is known.
pub const RETRY: Duration = Duration::from_millis(10);

/// Time to wait for the directory lock, which a killed member holds until its last disk write completes.
pub const LAST_WRITES: Duration = Duration::from_secs(1);

/// Retry interval of a member that cannot write because its disk is full.
pub const TICK_LATE: Duration = Duration::from_millis(5);

/// When the store is full, the bytes by which a removal's writes may exceed its removed data. Covers one event and one
/// audit log entry for each of a few objects.
pub const EVENT_BYTES_MAX: u64 = 16 * 1024;

/// When the store is full, the bytes by which one change may grow an existing key. Covers a job's stop order or its
/// exit status.
pub const GROWTH_BYTES_MAX: u64 = 1024;

/// The reserve above the quota for writes that accompany removals, as a divisor of the quota.
pub const QUOTA_RESERVE_PART: u64 = 8;

/// Maximum leases revoked in one step, so that a mass expiry does not block other work.
pub const EXPIRE_BATCH_MAX: usize = 64;

/// Compacted changes freed in one step.
pub const PRUNE_BATCH: usize = 1000;

/// Maximum snapshot chunks queued for the writer.
pub const SNAPSHOT_QUEUE_MAX: usize = 4;

/// Snapshot chunks per message to a peer.
pub const SNAPSHOT_PIECES_SENT: usize = 8;

/// Bytes of a snapshot between syncs, so that the log's syncs do not wait for the whole file.
pub const SNAPSHOT_SYNC_BYTES: u64 = 1024 * 1024;

/// The pause after each step of writing or sending a snapshot, as a multiple of the step's duration. It leaves disk and
/// CPU time for requests.
pub const BACKGROUND_REST: u32 = 1;

/// Maximum concurrent snapshot downloads.
pub const DOWNLOADS_MAX: usize = 4;

/// Timeout for a client that stops reading its snapshot download.
pub const DOWNLOAD_SILENCE: Duration = Duration::from_secs(60);

/// Delay before a failed snapshot is retried.
pub const SNAPSHOT_RETRY: Duration = Duration::from_secs(10);

/// Maximum frame size between members: one message's entries or one snapshot chunk, plus overhead.
pub const PEER_FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum unsent bytes for a peer. Beyond this the connection is closed, and Raft retransmits.
pub const PEER_BACKLOG_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum concurrent client connections.
pub const CLIENTS_MAX: usize = 10_000;

/// Unsent bytes at which a watcher gets no new events until it catches up.
pub const WATCH_BACKLOG_BYTES: usize = 1024 * 1024;

const _: () = assert!(BATCH_BYTES_MAX + 2 * REQUEST_BYTES_MAX < FRAME_BYTES_MAX, "a batch fits a frame");
