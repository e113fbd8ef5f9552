//! Limits on the controller's input, each with its reason.

use core::time::Duration;

pub use types::app::DESCRIPTION_BYTES_MAX;
use types::host::ENDED_PER_APP_MAX;
use types::retention::EffectiveRetention;
pub use types::retention::KEPT_MAX;

/// Longest environment variable name; a longer one is assumed to be a mistake.
pub const ENV_NAME_BYTES_MAX: usize = 256;

/// Longest environment value. The kernel refuses `NAME=value` over 128 KiB (`MAX_ARG_STRLEN`).
pub const ENV_VALUE_BYTES_MAX: usize = 64 * 1024;

/// Largest total size of an environment, so that it and the arguments fit in a quarter of the smallest common stack (8 MiB / 4), and a
/// release fits in one store value.
pub const ENV_BYTES_MAX: usize = 256 * 1024;

/// Most environment variables of a release.
pub const ENV_COUNT_MAX: usize = 1_000;

/// Longest metadata key and value: metadata is for labels, not for content.
pub const META_KEY_BYTES_MAX: usize = 256;
/// See [`META_KEY_BYTES_MAX`].
pub const META_VALUE_BYTES_MAX: usize = 16 * 1024;
/// Most metadata entries of one object.
pub const META_COUNT_MAX: usize = 100;

/// Most process types of a release: a Procfile has a handful.
pub const PROCESS_TYPES_MAX: usize = 64;

/// Maximum jobs of one process type: a larger count is more likely a typo than intended.
pub const PROCESS_COUNT_MAX: u32 = 1_000;

/// Most arguments of a command.
pub const ARGS_COUNT_MAX: usize = 512;

/// Most bytes of a command's arguments together; half of the kernel's limit for one string.
pub const ARGS_BYTES_MAX: usize = 64 * 1024;

/// Most ports of a process type.
pub const PORTS_MAX: usize = 16;

/// Most volumes of a process type.
pub const VOLUMES_MAX: usize = 16;

/// Longest name of a volume within its app. The app's id is prepended.
pub const VOLUME_NAME_BYTES_MAX: usize = 40;

/// Maximum number of files placed in a job's root. Their number and total size are limited because they pass through the store.
pub const FILES_MAX: usize = 32;
/// See [`FILES_MAX`].
pub const FILES_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of layers under an artifact. Docker's images have at most 128; overlayfs allows 500, and a host may add one for each.
pub const LAYERS_MAX: usize = 128;

/// Longest name of an image: a host, a repository, a tag and a digest.
pub const IMAGE_NAME_BYTES_MAX: usize = 768;

/// Most ports that an image offers.
pub const IMAGE_PORTS_MAX: usize = 256;

/// Highest user or group id: a job has 65,536 of them.
pub const USER_MAX: u32 = 65_535;

/// Most artifacts of a release.
pub const ARTIFACTS_MAX: usize = 4;

/// Longest path of a route, a volume or a health check.
pub const PATH_BYTES_MAX: usize = 1_024;

/// Longest host name (RFC 1035).
pub const DOMAIN_BYTES_MAX: usize = 253;

/// Minimum memory of a job: with less, not even a shell starts.
pub const MEMORY_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// Minimum scratch space of a job: programs write a few files at startup.
pub const SCRATCH_BYTES_MIN: u64 = 1024 * 1024;

/// Bounds of the time one deployment step may take, in seconds.
pub const DEPLOY_TIMEOUT_SECS_MIN: u32 = 1;
/// See [`DEPLOY_TIMEOUT_SECS_MIN`].
pub const DEPLOY_TIMEOUT_SECS_MAX: u32 = 86_400;

/// Maximum settle time in seconds. Both old and new jobs use resources during it.
pub const SETTLE_SECS_MAX: u32 = 3_600;

/// Maximum deployment timeout, and maximum hold time of a canary step, in seconds: a week.
pub const DEPLOY_LIMIT_SECS_MAX: u32 = 604_800;

/// Maximum number of canary steps.
pub const TRIALS_MAX: usize = 10;

/// Timeout of the release command, such as a migration.
pub const COMMAND_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// Maximum queued deployments per app: more suggest a runaway script.
pub const QUEUE_MAX: usize = 10;

/// Number of unexpected job exits that rolls a deployment back. Each desired job beyond the first adds one.
pub const CRASHES_MAX: u32 = 3;

/// Cap on the crash threshold. Crashes are counted from the retained records of ended jobs, which the app's other jobs, such as
/// one-off jobs, share.
pub const CRASHES_COUNTED_MAX: u32 = ENDED_PER_APP_MAX / 5 * 4;

/// Minimum time after which a host declares that a running job will never respond.
pub const VERDICT_WAIT: Duration = Duration::from_secs(10);

/// Allowance for the delay between a job's recorded start and the start of its host's start timeout.
pub const START_SLACK: Duration = Duration::from_secs(2);

/// Minimum time a rollback waits for the old jobs before it ends regardless; the scheduler keeps starting them. Jobs with a
/// longer start timeout get that time.
pub const ROLLBACK_STEP: Duration = Duration::from_secs(30);

/// Time an otherwise finished deployment waits for routers to drain the replaced jobs. A dead router's lease expires within this
/// time, and a stuck router must not block deployments.
pub const LET_GO_WAIT: Duration = Duration::from_secs(10);

/// Default retention. A release holds a whole environment, and each build has a slug, which is the main use of disk. An event
/// stream that was disconnected for longer restarts.
pub const KEPT: EffectiveRetention =
    EffectiveRetention { releases: 50, builds: 10, events: 2_000, event_days: 30, trash_days: 7 };

/// Number of most recent deployments retained per app.
pub const DEPLOYMENTS_MAX: usize = 50;

/// Bytes that sealing adds to a value, besides a third of its length: key id, nonce, tag, and the JSON-escaped marker.
pub const SEAL_BYTES: usize = 56;

/// Maximum size of a release, both as stored and as passed to the scheduler. A deployment writes two in one transaction, and the
/// store accepts 1.5 MiB.
pub const RELEASE_BYTES_MAX: usize = 740 * 1024;

const _: () = assert!(KEPT.builds < KEPT.releases);
const _: () = assert!(2 * RELEASE_BYTES_MAX < 1536 * 1024, "the store's largest request");
const _: () = assert!(ENV_BYTES_MAX / 3 * 4 + 1_000 * SEAL_BYTES < RELEASE_BYTES_MAX, "the largest environment fits");
const _: () = assert!(ENV_NAME_BYTES_MAX + ENV_VALUE_BYTES_MAX + 1 < 128 * 1024);
const _: () = assert!(ENV_VALUE_BYTES_MAX <= ENV_BYTES_MAX);

/// Lowest host port that may be forwarded to a job. Lower ports are for the host's own services.
pub const HOST_PORT_MIN: u16 = 1024;

/// Maximum drain timeout and maximum grace period of a job, in milliseconds. An upload of an hour can be restarted, and a host
/// cannot wait forever.
pub const STOP_MS_MAX: u64 = 3_600_000;

/// Allowed idle time in seconds before a process type sleeps. Routers report requests every 15 s and a start should not cost more
/// than it saves; the maximum is the longest useful wait.
pub const IDLE_SECS: core::ops::RangeInclusive<u32> = 30..=30 * 24 * 3_600;

/// Longest name of a provider.
pub const PROVIDER_NAME_BYTES_MAX: usize = 60;

/// Longest name that a provider gives to a resource.
pub const EXTERNAL_ID_BYTES_MAX: usize = 1_024;

/// Maximum number of host tags that a process type may require.
pub const TAGS_MAX: usize = 16;

/// Time the load must stay low before scaling down, so that a brief lull removes no jobs.
pub const AUTOSCALE_CALM: Duration = Duration::from_secs(300);

/// Minimum interval between two changes of one count, so that the load reflects the previous change.
pub const AUTOSCALE_PAUSE: Duration = Duration::from_secs(15);

/// Maximum growth factor of one scaling step: measurements of a few jobs predict little about many.
pub const AUTOSCALE_GROWTH_MAX: u32 = 2;

/// Tolerance around the target, in percent, within which the count is unchanged.
pub const AUTOSCALE_SLACK_PERCENT: u32 = 10;

/// Entries in each list of the cluster's network policy: each is a firewall rule.
pub const NETWORK_ENTRIES_MAX: usize = 128;

/// Entries in each list of an app's network access: each is a firewall rule for each of its jobs.
pub const APP_NETWORK_ENTRIES_MAX: usize = 16;

/// The time for which a new datastore may make no progress before it is deleted again. It covers a slow download of its layers.
pub const DATASTORE_STALL_MAX: Duration = Duration::from_secs(600);

/// The time for which a failing step of a resource operation is retried. It covers a host's reboot and a datastore's failover.
pub const OPERATION_RETRY_MAX: Duration = Duration::from_secs(300);
