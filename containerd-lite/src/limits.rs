//! Every bound of this crate, with its reason.

use std::time::Duration;

/// Memory of a tenant's job that names no limit: what small web apps need, and few enough to fill a small host.
pub const TENANT_MEMORY_BYTES: u64 = 1 << 30;

/// Memory of a job of the platform that names no limit; its own tests hold it far below.
pub const PLATFORM_MEMORY_BYTES: u64 = 512 << 20;

/// Processes and threads of a job that names no limit: room for a forking server, an end to a fork bomb.
pub const PIDS: u32 = 1_024;

/// Open files of each process of a job that names no limit.
pub const OPEN_FILES: u64 = 16_384;

/// What a tenant's job that names no limit may write into its own root: more than the largest builds need, and less than
/// the disk of a small host.
pub const SCRATCH_BYTES: u64 = 16 << 30;

/// Share of the CPU of a job that names none; the middle of what can be asked for.
pub const CPU_WEIGHT: u32 = 100;

/// The longest a client may take to attach to a job that waits for one; its claim was made for that client.
pub const ATTACH_WAIT: Duration = Duration::from_secs(60);

/// How long observers may take to see a new instance before the job counts as up without them: a dead router must
/// not hold up a deployment, and its presence runs out within this time.
pub const SEEN_WAIT: Duration = Duration::from_secs(10);

/// How much longer a job goes on serving when the store does not take that it drains: until then routers send it requests.
pub const MARK_WAIT: Duration = Duration::from_secs(60);

/// How long layers and scratch space may fail to be had, for reasons that may pass, before the job has failed.
pub const PREPARE_WAIT: Duration = Duration::from_secs(60);

/// How much later than the check itself the job gives up on a first pass: the check knows why it failed, and tells.
pub const CHECK_SLACK: Duration = Duration::from_secs(5);

/// How often it is looked where jobs listen that are being checked.
pub const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// How long a job may be idle and listen only where nobody asks it, before it has failed. Most waits of a program that
/// starts, such as for a database that is there, are shorter; somebody who deploys looks on.
pub const ASTRAY_WAIT: Duration = Duration::from_secs(10);

/// What a job may work in [`ASTRAY_WAIT`] and still count as idle: 1 % of one CPU. Timers and the collectors of garbage
/// of idle servers need less; one that loads needs far more, also on a busy host.
pub const ASTRAY_CPU: Duration = Duration::from_millis(100);

/// How often all jobs are asked what they have used of their limits. What is found is in the log, the status and the
/// events a few milliseconds later, and all of it is to be within a second.
pub const GAUGE_PERIOD: Duration = Duration::from_millis(800);

/// CPU time without which nothing happened: a timer that ran out, a check that was answered. What goes over a limit (a
/// fork, a gigabyte of zeros) takes more. It adds up over the looks, so nothing is missed for long.
pub const ASLEEP_CPU: Duration = Duration::from_micros(200);

/// Part of the time that a job must have waited for CPU time, in percent, to be told of; and the time itself. Bursts
/// of a few milliseconds are what a limit is for.
pub const THROTTLED_PERCENT: u64 = 20;
/// See [`THROTTLED_PERCENT`].
pub const THROTTLED_MIN: Duration = Duration::from_millis(100);

/// How long a limit must have been kept before a job's status says nothing of it any more.
pub const CALM: Duration = Duration::from_secs(30);

/// How often a job's log says that it still runs into the same limit.
pub const TELL_AGAIN: Duration = Duration::from_secs(600);

/// The most bytes that one CPU can write in a second: to memory. Less CPU time than that says how much a job can have
/// written at most.
pub const WRITE_BYTES_PER_CPU_SECOND: u64 = 8 << 30;

/// How often scratch space is counted again although the disk says that nothing was written: something else may have
/// been removed at the same time.
pub const COUNT_AGAIN: Duration = Duration::from_secs(60);

/// Counting takes one part in so many of one CPU at most, however many files there are.
pub const COUNT_SHARE: u32 = 20;

/// Files that the daemon may have open: two for each job, and those of its clients.
pub const DAEMON_FILES: u64 = 8_192;
const _: () = assert!(DAEMON_FILES > (JOBS_MAX * 3 + STREAMS_MAX * 4 + FOLLOWERS_MAX * 2) as u64);

/// Time between two SIGKILLs for something that does not die (it sleeps in the kernel).
pub const KILL_AGAIN: Duration = Duration::from_secs(10);

/// First and longest wait before a job of the platform is restarted in place. The longest is below the 30 s in
/// which everything must answer again after a power cut.
pub const RESTART_FIRST: Duration = Duration::from_millis(200);
/// See [`RESTART_FIRST`].
pub const RESTART_LONGEST: Duration = Duration::from_secs(8);

/// A run that lasted this long was no crash loop: the next restart is quick again.
pub const STABLE_AFTER: Duration = Duration::from_secs(30);

/// Claims of one host; each is a directory, a shim and some kernel memory.
pub const JOBS_MAX: usize = 2_000;

/// Wires to one bridge: Linux has 1,023 (`BR_MAX_PORTS`), and some are for what is ending.
pub const BRIDGE_PORTS_MAX: usize = 1_000;

/// Threads for slow effects (extraction, creation, clean-up): more only wait for the same disk and kernel locks.
pub const WORKERS: usize = 6;

/// Threads for effects that are one exchange with a shim: they must not wait behind slow ones.
pub const QUICK_WORKERS: usize = 2;

/// Effects that wait for a worker. Each job has at most a few, so this never fills before [`JOBS_MAX`] is reached.
pub const WORK_QUEUE: usize = JOBS_MAX * 4;

/// How often observers are asked how far they are, while a job waits for them.
pub const OBSERVERS_PAUSE: Duration = Duration::from_millis(20);

/// How long a status that the store does not take waits before it is tried again.
pub const REPORT_AGAIN: Duration = Duration::from_millis(500);

/// How long the clean-up waits for a shim that says that its job ended, before another run takes its place.
pub const SHIM_LEAVES: Duration = Duration::from_secs(1);

/// Size of the root of a job without layers, and of its `/tmp`: the platform's own roles keep data in volumes.
pub const EMPTY_ROOT_BYTES: u64 = 64 << 20;

/// Time that each tier of jobs has to end during `slipway host stop`, before SIGKILL.
pub const STOP_ALL_WAIT: Duration = Duration::from_secs(90);

/// How often layers, logs, ranges of user ids and volumes that nobody needs are looked for.
pub const COLLECT_PERIOD: Duration = Duration::from_secs(60);

/// When that is done first: what is claimed has begun to start by then.
pub const COLLECT_FIRST: Duration = Duration::from_secs(10);

/// Messages that wait for the supervisor, and orders for the registrar: a few per job, so that neither ever waits for
/// the other while the other waits for it.
pub const INBOX: usize = JOBS_MAX * 8;

/// One file of a job's log; the oldest of [`LOG_SEGMENTS`] is removed when another begins.
pub const LOG_SEGMENT_BYTES: u64 = 1 << 20;

/// Files of a job's log.
pub const LOG_SEGMENTS: u64 = 8;

/// The longest line of a log; a longer one goes on in the next record.
pub const LOG_LINE_BYTES: usize = 16 * 1024;

/// What a job may write to its log per second for ever. More is counted and dropped, so that neither the disk nor
/// the job waits.
pub const LOG_BYTES_PER_SECOND: u64 = 1 << 20;

/// What a job may write at once after a quiet time: a stack dump or the output of a migration fits.
pub const LOG_BURST_BYTES: u64 = 4 << 20;

/// Bytes that wait for one attached client before the job's output waits (attached jobs) or the client is dropped
/// (watchers of a log).
pub const CLIENT_BUFFER_BYTES: usize = 256 * 1024;

/// Clients that are attached to the programs of one job at a time. Who asks something short is always heard.
pub const CLIENTS_MAX: usize = 64;

/// Programs that run in one job by `exec` at a time.
pub const EXECS_MAX: usize = 32;

/// How long what an ended program has said is kept for clients that do not take it: somebody reads it page by page.
pub const STALL_MAX: Duration = Duration::from_secs(600);

/// How long the daemon waits for an answer of a shim. It is a poll loop without slow work but for `create`.
pub const SHIM_ANSWER: Duration = Duration::from_secs(20);

/// How long a shim may take to create its job: mounts and control groups, on a disk that is busy.
pub const SHIM_CREATES: Duration = Duration::from_secs(60);

/// Names of what a layer hides, together; they are kept until everything else of it is unpacked. Who removes a directory
/// needs one name for all of it.
pub const WHITEOUT_BYTES_MAX: usize = 32 << 20;

/// Directories below one another in a tree that is counted or copied; each is open meanwhile.
pub const TREE_DEPTH_MAX: usize = 200;

/// Of a file so much is copied at a time, and the room on the disk looked at after each of it.
pub const COPY_STEP_BYTES: u64 = 64 << 20;

/// How long jobs may stand still for a snapshot: less than it takes a health check to give up.
pub const STILL_MAX: Duration = Duration::from_secs(2);

/// How often a volume is copied again because its jobs changed it meanwhile.
pub const COPY_ROUNDS: u32 = 8;

/// Free space below which no new layer is unpacked and no job is started, as a part of the disk...
pub const DISK_RESERVE_PERCENT: u64 = 3;
/// ... and at most this much: the store and the logs must be able to go on.
pub const DISK_RESERVE_BYTES_MAX: u64 = 1 << 30;

/// Room above that reserve in which the app that fills the disk is stopped, as a part of the disk...
pub const DISK_MARGIN_PERCENT: u64 = 10;
/// ... at least this much: pushes of others need half a gigabyte...
pub const DISK_MARGIN_BYTES_MIN: u64 = 1 << 30;
/// ... and at most this much: a fast disk takes it in a few seconds, and it takes one to find out who writes.
pub const DISK_MARGIN_BYTES_MAX: u64 = 4 << 30;

/// What an app has on a disk with little room is compared with what it had so long before. Who grows slower than the
/// room lasts for this time leaves people time to see it.
pub const GROWTH_PERIOD: Duration = Duration::from_secs(3_600);

/// How often it is looked whether an app that was stopped for filling the disk has made room.
pub const COUNT_STOPPED: Duration = Duration::from_secs(10);

/// So many times more than [`COUNT_SHARE`] may counting take while the disk has little room.
pub const COUNT_HASTE: u32 = 10;

/// Apps whose files are counted at a time: the other workers start jobs.
pub const COUNTS_AT_ONCE: usize = WORKERS / 2;

/// The part of the disk that layers may take which no job uses: kept for the next deployment or a rollback, they must not
/// be what fills it.
pub const SPARE_LAYERS_PERCENT: u64 = 20;

/// Ended jobs per app whose logs stay readable.
pub const ENDED_PER_APP: usize = 10;

/// How long the log of an ended job is kept at most.
pub const ENDED_AGE: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Ended jobs in all whose logs stay readable.
pub const ENDED_MAX: usize = 500;

/// The presence lease: how long after its last sign of life a host counts as down.
pub const PRESENCE_TTL: Duration = Duration::from_secs(10);

/// The same where other hosts wait to take over its jobs.
pub const PRESENCE_TTL_AMONG_OTHERS: Duration = Duration::from_secs(3);

/// Lines of a log answered at most.
pub const LOG_LINES_MAX: usize = 100_000;

/// Requests that hold a connection of the host API (attach, exec, calls to services) at a time, but for followed logs.
pub const STREAMS_MAX: usize = 256;

/// Logs that are followed on one host at a time: each looks for news ten times a second.
pub const FOLLOWERS_MAX: usize = 256;

/// How long a job may take to accept a connection to its service.
pub const SERVICE_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long nothing may be said on such a connection: a provider that makes a database answers when it is done.
pub const SERVICE_SILENCE_MAX: Duration = Duration::from_secs(600);

/// Ids of a user namespace: what any distribution's accounts fit into.
pub const USER_RANGE: u32 = 65_536;
/// The first id handed out: above what accounts of the host and its own sub-ids (from 100000) usually take.
pub const USER_RANGE_FIRST: u32 = 0x4000_0000;
/// Ranges that can be handed out; ids stay below 2^31, which some tools read as signed.
pub const USER_RANGES: u32 = (0x7fff_0000 - USER_RANGE_FIRST) / USER_RANGE;

/// Room of an empty folder that hides one of the platform: none but for the folders in it.
pub(crate) const HIDDEN_BYTES: u64 = 4_096;
