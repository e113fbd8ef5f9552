//! All limits, each with its reason.

use std::time::Duration;

/// The largest manifest, index or configuration, in bytes. Registries are not required to accept larger manifests.
pub const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// The maximum number of layers in an image. Docker's storage takes no more, so builders stay within it.
pub const LAYERS_MAX: usize = 128;

/// Largest archive that is decompressed into a temporary file.
pub(crate) const ARCHIVE_BYTES_MAX: u64 = 64 << 30;

/// Most links in a row that lead to a file of an archive, or to an image's `etc/passwd`.
pub(crate) const LINKS_MAX: usize = 8;

/// Most files of a layer that `etc/passwd` or `etc/group` may link to, and the size of each. They are held in memory.
pub(crate) const LINKED_ACCOUNTS_MAX: usize = 32;
pub(crate) const LINKED_ACCOUNTS_BYTES_MAX: u64 = 16 << 10;

/// Largest compressed layer: the blob store's limit.
pub const LAYER_BYTES_MAX: u64 = 4 << 30;

/// Most entries in one layer.
pub const ENTRIES_MAX: u64 = 1_000_000;

/// Most bytes in the files of one layer; the largest real layers have less than half of it.
pub const FILES_BYTES_MAX: u64 = 8 << 30;

/// Most bytes in the headers of one entry, including long names and extended headers. They are read into memory.
pub const HEADERS_BYTES_MAX: u64 = 1 << 20;

/// The overhead of a typical entry, used to bound the whole stream.
pub(crate) const ENTRY_OVERHEAD_BYTES: u64 = 4 << 10;

/// Most bytes after the end of a tar: tools pad it to a whole record.
pub(crate) const TAIL_BYTES_MAX: u64 = 16 << 20;

/// Largest `etc/passwd` and `etc/group` that are read.
pub(crate) const ACCOUNTS_BYTES_MAX: u64 = 1 << 20;

/// Largest window of a zstd frame, which the decoder holds in memory. Common encoders stay at 8 MiB.
pub(crate) const ZSTD_WINDOW_BYTES_MAX: u64 = 32 << 20;

/// Indexes within indexes: a layout's, the image's, and one to spare.
pub(crate) const INDEX_DEPTH_MAX: usize = 4;

/// Redirects of one request: a registry, its storage, the storage's mirror.
pub(crate) const REDIRECTS_MAX: usize = 5;

/// Consecutive connections without progress after which a download fails.
pub(crate) const STALLS_MAX: u32 = 4;

/// The wait before a download is resumed, multiplied by the number of stalls.
pub(crate) const RESUME_DELAY: Duration = Duration::from_millis(250);

/// Attempts of a request that is throttled with a `Retry-After`, and without one.
pub(crate) const THROTTLED_TRIES_MAX: u32 = 10;
pub(crate) const UNTIMED_TRIES_MAX: u32 = 4;

/// The total wait of one throttled request. Limits per second or minute pass within it; a quota for hours fails at once.
pub(crate) const THROTTLED_TIME_MAX: Duration = Duration::from_secs(120);

/// Attempts to store an image whose layers are deleted meanwhile.
pub(crate) const TRANSFER_TRIES_MAX: u32 = 4;

/// The interval between reports of a transfer's progress.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Largest line to or from a relay: it may hold a registry's login and CA certificates.
pub(crate) const RELAY_LINE_BYTES_MAX: u64 = 512 << 10;

/// Largest piece of a blob that a relay sends at once.
pub(crate) const RELAY_CHUNK_BYTES: usize = 128 << 10;

/// Largest error response or token that is read.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 64 << 10;

const _: () = assert!(HEADERS_BYTES_MAX > ENTRY_OVERHEAD_BYTES);
