//! The blob store: files addressed by the SHA-256 of their content.
//!
//! It does not know about slugs, layers or references; the controller decides which blobs are garbage. Entry points:
//! [`run`] (the role) and [`Store`] (its directory).
//!
//! ```text
//! DIR/sha256/ab/abcd...   complete blobs, read-only and immutable
//! DIR/uploads/UUID        uploads in progress, each locked by its store; the others are removed at startup
//! DIR/damaged/abcd...     blobs that no longer match their digests, until a good copy replaces them or they are deleted
//! ```
//!
//! Invariants: a file under `sha256/` is complete, matches its digest and is synced before its PUT is acknowledged. No
//! request can name a path. A blob that a read or the `scrub` finds damaged is set aside, and is never served again.
//!
//! Failure model: if the process is killed, acknowledged blobs survive and unacknowledged uploads are removed at the
//! next start. On a full disk, uploads fail with an error code, a reserve stays free for the disk's other users, and
//! reads and removals still work.
//!
//! Tested by `tests/it`: hostile requests, a full disk, and SIGKILL during uploads.
#![forbid(unsafe_code)]

mod copies;
mod limits;
mod scrub;
mod serve;
mod store;

pub use copies::Copies;
pub use serve::{Limits, Options, RunError, run, run_within};
pub use store::{OpenStoreError, Store, StoreBlobError};
