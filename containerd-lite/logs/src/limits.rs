//! The limits of this crate, each with its reason.

/// Size of one log file. Logs are deleted in these steps.
pub const LOG_SEGMENT_BYTES: u64 = 1 << 20;

/// The number of log files that a job or an app may keep even on a nearly full disk.
pub const LOG_SEGMENTS: u64 = 8;

/// Maximum text per log record; a longer line continues in the next record.
pub const LOG_LINE_BYTES: usize = 16 * 1024;

/// Sustained log rate limit of a job. Excess output is counted and dropped, so that it blocks neither the disk nor the job.
pub const LOG_BYTES_PER_SECOND: u64 = 1 << 20;

/// Burst size of the log rate limit: enough for a stack dump or the output of a migration.
pub const LOG_BURST_BYTES: u64 = 4 << 20;

/// Maximum log lines in one response.
pub const LOG_LINES_MAX: usize = 100_000;
