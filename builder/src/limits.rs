//! The pipeline's limits, with their reasons.

use std::time::Duration;

/// Jobs of one build: on the previous build's layers, on the layers that the source needs, on the Python that its pins suit,
/// with compilers, with a few missing programs, and without the layers that it can lack.
pub(crate) const ATTEMPTS_MAX: usize = 12;

/// Stack layers of a build or a slug. A build job's reply is untrusted.
pub(crate) const STACK_LAYERS_MAX: usize = 16;

/// Bounds of a build's memory limit: linkers and bundlers need more than most apps. The scheduler reserves the memory,
/// so a build gets only a share of a small host.
pub(crate) const BUILD_MEMORY_BYTES_MAX: u64 = 4 << 30;
pub(crate) const BUILD_MEMORY_BYTES_MIN: u64 = 256 << 20;

/// Free disk space below which no build starts: it needs space for its source, its slug and its layers.
pub(crate) const DISK_FREE_BYTES_MIN: u64 = 256 << 20;

/// Idle timeout while the host creates a stack layer: packages may come over slow links.
pub(crate) const LAYER_IDLE_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// Timeout for the app's build lock. It does not apply while the lock is held by a cancelled build.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for another deployment of the app to finish.
pub(crate) const DEPLOY_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Time for which an unreachable controller is retried. A crashed one restarts within seconds.
pub const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a host with capacity. Each build reserves a large share of one, so concurrent builds queue.
pub(crate) const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// Timeout for a datastore from `app.json` to accept writes.
pub(crate) const DATASTORE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Length of the source's subject line in a build record and a release.
pub(crate) const SUBJECT_CHARS_MAX: usize = 200;

/// Length of the error in a build record. The build job controls its text.
pub(crate) const ERROR_CHARS_MAX: usize = 300;

/// Size of a stored build log. The end of the output is kept.
pub(crate) const LOG_BYTES_MAX: usize = 1 << 20;

/// Entries of an app's layer cache. They are one row of the store, and a large Dockerfile has about 40 steps.
pub(crate) const CACHED_STEPS_MAX: usize = 300;

/// Memory of a job that only copies files.
pub(crate) const COPY_MEMORY_BYTES: u64 = 512 << 20;

/// Length of a step's reply.
pub(crate) const STEP_REPLY_BYTES_MAX: u64 = 64 << 10;

/// Length of an instruction in the build output, and in the list of phases.
pub(crate) const STEP_CHARS_MAX: usize = 160;
pub(crate) const PHASE_CHARS_MAX: usize = 50;

/// Size of all paths and link targets of a source. They are indexed in the receiver's memory.
pub(crate) const INDEX_BYTES_MAX: usize = 64 << 20;

/// Size of the tar of a commit, or of its submodules: the 4 GiB of files that a commit may have, with their headers.
pub(crate) const SOURCE_TAR_BYTES_MAX: u64 = 5 << 30;
