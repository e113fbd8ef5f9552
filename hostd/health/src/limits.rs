//! Thresholds of the checks, with their reasons. Times are milliseconds.

pub(crate) const SECOND: u64 = 1_000;
pub(crate) const MINUTE: u64 = 60 * SECOND;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;

/// The time for which a problem must last before its alert fires. A daemon's restart and a failover take less.
pub(crate) const HOLD_MS: u64 = 15 * SECOND;

/// The same for states that routine work causes for longer, such as a database's restart or one failed delivery.
pub(crate) const LONG_HOLD_MS: u64 = 35 * SECOND;

/// The same for a problem whose cause has just ended. It covers the minute of responses that an error rate is taken from, the
/// interval of the network probes, and the start of a replica.
pub(crate) const AFTER_CAUSE_HOLD_MS: u64 = 75 * SECOND;

/// The time for which a problem must be absent before its alert resolves. It doubles each time that the problem returns.
pub(crate) const RESOLVE_MS: u64 = 15 * SECOND;
pub(crate) const RESOLVE_MS_MAX: u64 = 16 * MINUTE;

/// A problem that returns within this time is flapping.
pub(crate) const FLAP_MEMORY_MS: u64 = 20 * MINUTE;

/// A problem that has returned this often within this time fires even if it never lasts for its hold time.
pub(crate) const FLAPS_TO_FIRE: usize = 4;
pub(crate) const FLAP_WINDOW_MS: u64 = 5 * MINUTE;

/// The time for which a router may be behind the store at every observation.
pub(crate) const ROUTER_BEHIND_MS: u64 = MINUTE;

/// The time for which a process type may have too few jobs up. It allows for fetching layers and for a slow start.
pub(crate) const JOBS_MISSING_MS: u64 = 5 * MINUTE;

/// Evidence quotes errors of other programs, and goes into every alert.
pub(crate) const EVIDENCE_CHARS_MAX: usize = 2_000;

/// Clocks that differ by less harm nobody.
pub(crate) const SKEW_MS_MAX: u64 = 2 * SECOND;

/// A store that takes longer to be read holds everything up.
pub(crate) const READ_MS_MAX: u64 = 500;

/// This many rounds of crashes are a crash loop, if each is within [`CRASH_GAP_MS_MAX`] of the one before and of its job's start. A
/// round is one crash for each desired job.
pub(crate) const CRASHES_MIN: usize = 3;
pub(crate) const CRASH_GAP_MS_MAX: u64 = 10 * MINUTE;

/// A crash loop is over after twice its last gap without a crash, and at least this: twice the longest restart delay.
pub(crate) const CRASH_QUIET_MS_MIN: u64 = MINUTE;

/// The time for which one kill for memory is reported.
pub(crate) const OOM_MS: u64 = 5 * MINUTE;

/// The time for which a failed deployment is reported, unless another one follows. The old release still serves.
pub(crate) const FAILED_DEPLOYMENT_MS: u64 = HOUR;

/// A deployment is stuck when it has not changed for this long beyond its own timeout, which should have ended it.
pub(crate) const STUCK_MS: u64 = 30 * SECOND;

/// A scheduled run is missed when it has not started for this long.
pub(crate) const TASK_LATE_MS: u64 = 30 * SECOND;

/// Consecutive runs that were skipped or replaced because the one before was still active.
pub(crate) const TASK_OVERLAPS_MIN: usize = 3;

/// The interval of a schedule from which one skipped or replaced run is reported.
pub(crate) const TASK_RARE_MS: u64 = HOUR;

/// The time for which a run may wait for a host.
pub(crate) const TASK_BLOCKED_MS: u64 = MINUTE;

/// 5xx responses in a minute, and their share of all responses, from which an app's error rate is reported, and the share
/// from which it is critical.
pub(crate) const ERRORS_MIN: u64 = 10;
pub(crate) const ERROR_PERCENT_MIN: u64 = 5;
pub(crate) const ERROR_PERCENT_CRITICAL: u64 = 50;

/// The share of abandoned and failed requests from which the abandoned ones count as errors.
pub(crate) const ABANDONED_PERCENT_MIN: u64 = 80;

/// The notice before an uploaded certificate expires: enough to buy another one.
pub(crate) const CERTIFICATE_NOTICE_MS: u64 = 14 * DAY;

/// Duration of a change of the encryption between hosts after which it is stalled. It includes several retries of a handshake.
pub(crate) const ENCRYPTION_CHANGE_MS_MAX: u64 = 30 * SECOND;

/// The share of its memory that the store or a system app may use without a warning.
pub(crate) const MEMORY_PERCENT_MAX: u64 = 80;

/// The backlog of a datastore's standby, in seconds, above which a failover takes more than twice as long as usual.
pub(crate) const BACKLOG_S_MAX: u32 = 10;

/// The used share of a key's values or of a Redis's memory from which it is critical.
pub(crate) const FULL_PERCENT_CRITICAL: u8 = 95;

/// The same for transaction IDs. PostgreSQL's own emergency vacuum begins there.
pub(crate) const WRAPAROUND_PERCENT_CRITICAL: u8 = 75;

/// The time, in seconds, for which a lock or a transaction during a deployment is taken for a migration.
pub(crate) const RELEASE_COMMAND_S_MAX: u32 = 3_600;
