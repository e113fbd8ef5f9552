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

/// The largest blob that is verified before it is served. A client would time out during that for a larger one, which is verified
/// afterwards: its reader notices the damage too, and gets another copy when it tries again.
pub(crate) const VERIFIED_FIRST_BYTES_MAX: u64 = 512 << 20;

/// The interval at which every blob is read, unless that takes longer at [`SCRUB_BYTES_PER_S`].
pub(crate) const SCRUB_EVERY: Duration = Duration::from_hours(24);

/// The rate of the scrub, which reads 675 GiB a day.
pub(crate) const SCRUB_BYTES_PER_S: u64 = 8 << 20;

/// Maximum damaged blobs in the status.
pub(crate) const DAMAGED_LISTED_MAX: usize = 100;

/// Size of the buffer for reading and hashing.
pub(crate) const BUFFER_BYTES: usize = 256 * 1024;

/// Bytes of an upload between checks of the free disk space.
pub(crate) const SPACE_CHECK_BYTES: u64 = 8 << 20;

/// Maximum blobs per page of a listing.
pub(crate) const PAGE_MAX: usize = 1_000;

/// Maximum concurrent uploads. Each holds a file and a thread.
pub(crate) const UPLOADS_MAX: usize = 64;

const _: () = assert!(BUFFER_BYTES as u64 <= SPACE_CHECK_BYTES && SPACE_CHECK_BYTES <= BLOB_BYTES_MAX);
