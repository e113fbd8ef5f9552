//! Limits and their reasons.

use std::time::Duration;

/// Time for uploads and downloads to finish at shutdown. Shorter than the job's grace period.
pub(crate) const FINISH_WAIT: Duration = Duration::from_secs(600);

/// Time for which a copy to other hosts is retried while none accepts it: all blob stores are replaced at the same time.
pub(crate) const COPY_WAIT: Duration = Duration::from_secs(3);

/// Pause before a locked directory or a refused copy is tried again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Default maximum blob size. Slugs are under 1 GiB and stack layers under 2 GiB.
pub(crate) const BLOB_BYTES_MAX: u64 = 4 << 30;

/// Disk space that uploads leave free, because the store's log and the jobs' logs share the disk.
pub(crate) const RESERVE_BYTES: u64 = 512 << 20;

/// Replicas per blob, given enough hosts. One host can be lost, and then another before the next copy is made.
pub(crate) const COPIES: usize = 3;

/// Size of the buffer for reading and hashing.
pub(crate) const BUFFER_BYTES: usize = 256 * 1024;

/// Bytes of an upload between checks of the free disk space.
pub(crate) const SPACE_CHECK_BYTES: u64 = 8 << 20;

/// Maximum blobs per page of a listing.
pub(crate) const PAGE_MAX: usize = 1_000;

/// Maximum concurrent uploads. Each holds a file and a thread.
pub(crate) const UPLOADS_MAX: usize = 64;

const _: () = assert!(BUFFER_BYTES as u64 <= SPACE_CHECK_BYTES && SPACE_CHECK_BYTES <= BLOB_BYTES_MAX);
