//! The receiver's limits, with their reasons.

use std::time::Duration;

use crate::core::admit::Quota;

/// The default and maximum quota for one app's packs. They must fit into one blob.
pub const REPOSITORY_BYTES_MAX: u64 = 3 << 30;

/// Packs of one app before they are merged: git searches each for every object.
pub(crate) const PACKS_MAX: usize = 24;

/// Total size of the pack cache, and the time for which an unused pack stays in it.
pub(crate) const CACHED_BYTES_MAX: u64 = 8 << 30;
pub(crate) const CACHED_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Resource limits of one git process. A few bytes of deltas can expand to any size.
pub(crate) const GIT_MEMORY_BYTES_MAX: u64 = 512 << 20;
pub(crate) const GIT_CPU_SECONDS_MAX: u64 = 300;

/// Timeout for transferring a pack or an upload over a slow link.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

/// Idle timeout for a client, which may be running its hooks or not reading.
pub(crate) const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// All connections, by address. HTTP connections come from routers, which carry the requests of many users.
pub(crate) const CONNECTIONS: Quota = Quota { all: 1_024, each: 256, each_minute: 6_000 };

/// SSH connections, by address. Each has two processes and costs a key exchange.
pub(crate) const SSH_CONNECTIONS: Quota = Quota { all: 128, each: 32, each_minute: 300 };

/// Sessions, by app. Each runs git.
pub(crate) const SESSIONS: Quota = Quota { all: 96, each: 32, each_minute: 2_000 };

/// Polls of connected repositories, by app. Each is a job.
pub(crate) const POLLS: Quota = Quota { all: 8, each: 1, each_minute: 600 };

/// Size of `app.json`, and of git's output for a query.
pub(crate) const TEXT_BYTES_MAX: u64 = 256 << 10;

/// Length of an upload's description.
pub(crate) const SUBJECT_CHARS_MAX: usize = 200;

/// The JSON of the config variables that come with an upload. A release holds less.
pub(crate) const VARIABLES_BYTES_MAX: usize = 1 << 20;

/// Time for pushes and builds to finish at shutdown: the job's grace period.
pub(crate) const FINISH_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Time without any session after which a stopping receiver closes its idle connections. It is longer than a login may take.
pub(crate) const FINISH_IDLE_TIMEOUT: Duration = Duration::from_secs(25);
