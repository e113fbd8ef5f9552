//! The limits of this crate, each with its reason.

use std::time::Duration;

pub use data_dir::limits::{DISK_RESERVE_BYTES_MAX, USER_RANGE};
pub use logs::limits::LOG_LINES_MAX;
pub use volumes::limits::FREEZE_MAX;

/// Default memory limit of a tenant's job.
pub const TENANT_MEMORY_BYTES: u64 = host_types::job::DEFAULT_MEMORY_BYTES;

/// Default memory limit of a system job; tests keep actual use far below it.
pub const PLATFORM_MEMORY_BYTES: u64 = 512 << 20;

/// Default limit on a job's processes and threads: allows a forking server and stops a fork bomb.
pub const PIDS: u32 = 1_024;

/// Default limit on open files per process.
pub const OPEN_FILES: u64 = 16_384;

/// Default limit on a tenant job's writes to its root file system: more than the largest builds need, and less than the
/// disk of a small host.
pub const SCRATCH_BYTES: u64 = 16 << 30;

/// Default CPU weight of a job; the middle of the allowed range.
pub const CPU_WEIGHT: u32 = 100;

/// Timeout for a client to attach to a job that waits for one; the job was claimed for that client.
pub const ATTACH_WAIT: Duration = Duration::from_secs(60);

/// Timeout for observers to see a new instance, after which the job counts as up anyway. A dead router must not block a
/// deployment, and its lease expires within this time.
pub const SEEN_WAIT: Duration = Duration::from_secs(10);

/// Extra time that a job keeps serving while its draining mark cannot be written; until then routers send it requests.
pub const MARK_WAIT: Duration = Duration::from_secs(60);

/// Time for which transient failures to prepare layers and scratch space are retried before the job fails.
pub const PREPARE_WAIT: Duration = Duration::from_secs(60);

/// Added to the health check's start timeout, so that the check expires first and reports its own reason.
pub const CHECK_SLACK: Duration = Duration::from_secs(5);

/// Interval between polls of the listening sockets of jobs that have not passed their health check.
pub const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Time that a job may idle while listening only on the wrong port before it fails. Most startup waits, such as for a
/// reachable database, are shorter, and a user is waiting for the deployment.
pub const WRONG_PORT_WAIT: Duration = Duration::from_secs(10);

/// CPU time that a job may use within [`WRONG_PORT_WAIT`] and still count as idle: 1 % of one CPU. Timers and garbage
/// collectors of idle servers use less; a loading program uses far more, even on a busy host.
pub const WRONG_PORT_CPU: Duration = Duration::from_millis(100);

/// Interval between samples of every job's resource usage. Findings reach the log, status and events a few milliseconds
/// later, for a total delay below one second.
pub const MONITOR_PERIOD: Duration = Duration::from_millis(800);

/// CPU time below which a job counts as idle; it covers a timer or a health check response. Exceeding a limit (a fork,
/// a gigabyte of zeros) takes more. CPU time accumulates across polls, so nothing is missed for long.
pub const ASLEEP_CPU: Duration = Duration::from_micros(200);

/// The same for a system job. At rest it renews a lease in nearly every period, which takes more than [`ASLEEP_CPU`].
pub const ASLEEP_CPU_OF_SYSTEM: Duration = Duration::from_millis(10);

/// Minimum percentage of time spent throttled for a report; [`THROTTLED_MIN`] must be reached too. Throttling of short
/// bursts is the limit working as intended.
pub const THROTTLED_PERCENT: u64 = 20;
/// Minimum throttled time for a report. See [`THROTTLED_PERCENT`].
pub const THROTTLED_MIN: Duration = Duration::from_millis(100);
/// Minimum time over which CPU use and throttling are measured. The kernel grants CPU time and adds throttled time once
/// in 100 ms, so a shorter span can show many times the limit.
pub const CPU_WINDOW: Duration = Duration::from_millis(500);

/// Time without hitting a limit after which it is cleared from the job's status.
pub const CALM: Duration = Duration::from_secs(30);

/// Interval between repeated log lines about a limit that the job keeps hitting.
pub const REPORT_LIMIT_AGAIN: Duration = Duration::from_secs(600);

/// The most bytes that one CPU second can write (to memory). It bounds a job's writes by its CPU time.
pub const WRITE_BYTES_PER_CPU_SECOND: u64 = 8 << 30;

/// Interval between scratch space measurements while free space is unchanged, since deletions elsewhere can hide writes.
pub const COUNT_AGAIN: Duration = Duration::from_secs(60);

/// Measuring disk usage takes at most 1/N of one CPU, however many files there are.
pub const COUNT_SHARE: u32 = 20;

/// The daemon's open file limit: two for each job, plus those of its clients.
pub const DAEMON_FILES: u64 = 8_192;
const _: () = assert!(DAEMON_FILES > (JOBS_MAX * 3 + STREAMS_MAX * 4 + FOLLOWERS_MAX * 2) as u64);

/// Interval between SIGKILLs for a process in uninterruptible sleep.
pub const KILL_AGAIN: Duration = Duration::from_secs(10);

/// Initial backoff before a system job is restarted in place.
pub const RESTART_FIRST: Duration = Duration::from_millis(200);
/// Maximum restart backoff; below the 30 s in which the platform must respond again after a power failure.
pub const RESTART_LONGEST: Duration = Duration::from_secs(8);

/// A run that lasted this long is no part of a crash loop.
pub const CRASH_LOOP_RUN: Duration = Duration::from_secs(60);
/// Run time after which the restart backoff is reset.
pub const STABLE_AFTER: Duration = Duration::from_secs(30);

/// The maximum number of claims on one host; each costs a directory, a shim and some kernel memory.
pub const JOBS_MAX: usize = 2_000;

/// Ports used on one bridge: Linux allows 1,023 (`BR_MAX_PORTS`), and some are reserved for stopping jobs.
pub const BRIDGE_PORTS_MAX: usize = 1_000;

/// The number of threads for slow effects (extraction, creation, clean-up). More would only contend for the same disk and kernel locks.
pub const WORKERS: usize = 6;

/// The number of threads for effects that are a single request to a shim, which must not queue behind slow effects.
pub const QUICK_WORKERS: usize = 2;

/// The capacity of the workers' queue. Each job has at most a few queued effects, so it never fills before [`JOBS_MAX`] is reached.
pub const WORK_QUEUE: usize = JOBS_MAX * 4;

/// Interval between polls of observers' progress while a job waits for them.
pub const OBSERVERS_PAUSE: Duration = Duration::from_millis(20);

/// Interval at which an idle thread checks for a shutdown. Nothing waits for such a thread to end.
pub(crate) const SHUTDOWN_CHECK: Duration = Duration::from_secs(2);

/// Delay before retrying a failed status write.
pub const REPORT_AGAIN: Duration = Duration::from_millis(500);

/// Time that clean-up waits for the shim of an ended job to exit before the next run.
pub const SHIM_LEAVES: Duration = Duration::from_secs(1);

/// Size of the root of a job without layers, and of its `/tmp`: the platform's own roles keep data in volumes.
pub const EMPTY_ROOT_BYTES: u64 = 64 << 20;

/// Time that each tier of jobs has to end during `slipway host stop`, before SIGKILL.
pub const STOP_ALL_WAIT: Duration = Duration::from_secs(90);

/// Interval between garbage collections of layers, logs, user id ranges and volumes.
pub const COLLECT_PERIOD: Duration = Duration::from_secs(60);

/// Delay before the first garbage collection; claimed jobs are starting by then.
pub const COLLECT_FIRST: Duration = Duration::from_secs(10);

/// Queue capacity of the supervisor and of the registrar: several entries per job, so that the two cannot deadlock.
pub const INBOX: usize = JOBS_MAX * 8;

/// Output buffered per attached client. When it is full, an interactive client blocks the job's output and a watcher is dropped.
pub const CLIENT_BUFFER_BYTES: usize = 256 * 1024;

/// Maximum clients attached to one job's programs at a time. Short requests are always served.
pub const CLIENTS_MAX: usize = 64;

/// The maximum number of concurrent `exec` programs in one job.
pub const EXECS_MAX: usize = 32;

/// Time that an ended program's output is kept for a client that is not reading, such as a pager.
pub const STALL_MAX: Duration = Duration::from_secs(600);

/// Timeout for a shim's response. A shim is a poll loop with no slow work except `create`.
pub const SHIM_ANSWER: Duration = Duration::from_secs(20);

/// The timeout for a shim to create its job. It allows for setting up mounts and cgroups on a busy disk.
pub const SHIM_CREATES: Duration = Duration::from_secs(60);

/// Maximum total size of a layer's whiteout names, which are buffered until the rest is unpacked. A removed directory
/// needs only one.
pub const WHITEOUT_BYTES_MAX: usize = 32 << 20;

/// Replaces [`MONITOR_PERIOD`] while inodes are low and falling fast.
pub const INODE_MONITOR_PERIOD: Duration = Duration::from_millis(100);

/// Interval between samples of the host's disk and memory.
pub const HEALTH_PERIOD: Duration = Duration::from_secs(1);
/// Time for which a resource must have recovered before its warning ends, so that a value near a threshold does not flap.
pub const HEALTH_RECOVERY: Duration = Duration::from_secs(10);
/// Time for which memory must be short before the host warns. A peak of a build is no reason to act.
pub const MEMORY_SHORT_AFTER: Duration = Duration::from_secs(15);
/// Interval between repetitions of a self-test that has failed.
pub const SELF_TEST_AGAIN: Duration = Duration::from_secs(3);

/// The window over which an app's disk growth is measured. Growth too slow to fill the disk in this time leaves
/// operators time to react.
pub const GROWTH_PERIOD: Duration = Duration::from_secs(3_600);

/// Interval between checks of whether an evicted app has freed space.
pub const COUNT_STOPPED: Duration = Duration::from_secs(10);

/// Factor by which measuring may exceed [`COUNT_SHARE`] while free space is low.
pub const COUNT_HASTE: u32 = 10;

/// Apps measured concurrently; the other workers stay available to start jobs.
pub const COUNTS_AT_ONCE: usize = WORKERS / 2;

/// Percentage of the disk that unused layers may occupy. They speed up deployments and rollbacks, but must not fill the disk.
pub const SPARE_LAYERS_PERCENT: u64 = 20;

/// The number of ended jobs per app that keep their directories. The logs of older ones are archived.
pub const ENDED_PER_APP: usize = 10;

/// The maximum retention time for the directory of an ended job.
pub const ENDED_AGE: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The total number of ended jobs that keep their directories.
pub const ENDED_MAX: usize = 500;

/// TTL of the presence lease: the time after its last renewal at which a host counts as down.
pub const PRESENCE_TTL: Duration = Duration::from_secs(10);

/// The presence TTL when other hosts can take over the jobs.
pub const PRESENCE_TTL_AMONG_OTHERS: Duration = Duration::from_secs(host_types::host::LEASE_S as u64);

/// Maximum concurrent long-lived requests to the host API (attach, exec, service connections), excluding followed logs.
pub const STREAMS_MAX: usize = 256;

/// Maximum logs followed on one host at a time; each is polled ten times a second.
pub const FOLLOWERS_MAX: usize = 256;

/// The timeout for connecting to a job's service.
pub const SERVICE_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Idle timeout of a service connection. It is long because a provider responds only once its database is created.
pub const SERVICE_SILENCE_MAX: Duration = Duration::from_secs(600);

/// The first id allocated: above the host's accounts and its typical subordinate ids (from 100000).
pub const USER_RANGE_FIRST: u32 = 0x4000_0000;
/// The number of id ranges that can be allocated. Ids stay below 2^31, because some tools treat them as signed.
pub const USER_RANGES: u32 = (0x7fff_0000 - USER_RANGE_FIRST) / USER_RANGE;

/// Size of the empty mount that hides a platform directory: only enough for its subdirectories.
pub(crate) const HIDDEN_BYTES: u64 = 4_096;

/// Timeout for a build step that has exited to be cleaned up, after which its changes can be read.
pub(crate) const STEP_END_WAIT: Duration = Duration::from_secs(60);

/// Time after which the changes of a build step are removed if its builder has not asked for them.
pub(crate) const STEP_CHANGES_AGE: Duration = Duration::from_secs(10 * 60);

/// Hard limit on the open files of an image's process, unless its process type sets a limit: systemd's and Docker's default.
pub(crate) const IMAGE_OPEN_FILES_HARD: u64 = 524_288;

/// Maximum total size of the names of a layer's implied directories and of its hard links into lower layers, which are held in memory.
pub(crate) const NEEDS_BYTES_MAX: usize = 32 << 20;

/// Maximum number of files in the patches of one job. Each is created at every start.
pub(crate) const PATCH_ENTRIES_MAX: u64 = 500_000;

/// Maximum bytes that the patches of one job copy. Files are copied only where they cannot be linked.
pub(crate) const PATCH_BYTES_MAX: u64 = 4 << 30;

/// The first and the longest pause between scans of a starting job's ports.
pub(crate) const PORT_SCAN_FIRST: Duration = Duration::from_millis(50);
pub(crate) const PORT_SCAN_LONGEST: Duration = Duration::from_millis(500);

/// Time for which a job must be idle before a port is chosen that its image does not prefer.
pub(crate) const PORT_SETTLE: Duration = Duration::from_secs(2);

/// Maximum number of ports that one scan connects to, and the timeout of each step of a connection.
pub(crate) const PORT_PROBES_MAX: usize = 8;
pub(crate) const PORT_PROBE_WAIT: Duration = Duration::from_secs(1);

/// Timeout of a web job's first request, which doubles with each one that expires. A job that is silent and idle for as long is taken
/// to speak another protocol.
pub(crate) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The first and the longest pause between the first requests to a job.
pub(crate) const FIRST_REQUEST_PAUSE_FIRST: Duration = Duration::from_millis(20);
pub(crate) const FIRST_REQUEST_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Bytes of the response to a first request that are read.
pub(crate) const FIRST_RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Time for which a new job may answer with a server error. Its first requests may fail while it connects to its database.
pub(crate) const ERROR_GRACE: Duration = Duration::from_secs(3);

/// Time for which a host remembers the last answer of a job that was stopped before its replacement started.
pub(crate) const LAST_ANSWER_KEPT: Duration = Duration::from_mins(30);

/// Timeout of the request for that answer, which delays the stop.
pub(crate) const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Names that a search for stray data looks at, and the paths that it reports.
pub(crate) const STRAY_NAMES_MAX: usize = 20_000;
pub(crate) const STRAY_PATHS_MAX: usize = 8;

/// Time for which the files of any replaced job are kept, so that its replacement can copy them into a new volume.
pub(crate) const REPLACED_FILES_KEPT: Duration = Duration::from_mins(10);

/// The layers of system packages that one app may have a host build while unused ones are kept, and their size: a day of trial and
/// error, or five of the largest.
pub const PACKAGE_LAYERS_MAX: usize = 50;

/// See [`PACKAGE_LAYERS_MAX`].
pub const PACKAGE_LAYERS_BYTES_MAX: u64 = 15 << 30;

/// The longest silence while a stack layer is built. Callers give up after five minutes, and one step may take longer on a slow host.
pub(crate) const LAYER_QUIET_MAX: Duration = Duration::from_secs(60);
