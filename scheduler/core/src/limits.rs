//! Limits and timeouts, with their reasons.

use core::time::Duration;

use host_types::host::{HOST_TIMEOUT_S, LEASE_S};

/// The maximum number of writes or guards in one transaction: etcd rejects more than 128 of either.
pub const OPS_PER_TRANSACTION_MAX: usize = 120;

/// The maximum size of the job specs in one transaction: etcd accepts 1.5 MiB, which must also cover the rest of the request.
pub const BYTES_PER_TRANSACTION_MAX: usize = 768 * 1024;

/// The maximum number of atomic proposals in one plan. The rest wait for the next plan, so that a plan takes less than a second.
pub const PROPOSALS_PER_PLAN_MAX: usize = 4_000;

/// The default time for which a previously seen host must be absent before its jobs are replaced. It starts after the lease has expired.
pub const LOST_AFTER: Duration = Duration::from_secs((HOST_TIMEOUT_S - LEASE_S) as u64);

/// The least such time for a host that this scheduler has never seen present: after a power failure, hosts boot at different speeds.
pub const LOST_AFTER_BOOT: Duration = Duration::from_secs(15);

/// Minimum time that a host must be present before jobs are rebalanced to it. A flapping host is not worth the move.
pub const REBALANCE_AFTER: Duration = Duration::from_secs(30);

/// Maximum time after a host's recovery for which its outdated router waits for the current one.
pub const SUCCESSOR_WAIT: Duration = Duration::from_mins(1);

/// The time without a placement after which the jobs that wait for a custom scheduler count as blocked.
pub const CHOICE_WAIT: Duration = Duration::from_secs(10);

/// The time after a crash in which a custom scheduler's job restarts on the same host. It covers the longest backoff.
pub const IN_PLACE_MAX: Duration = Duration::from_mins(1);

/// Crashes per desired job that are restarted without backoff.
pub const FREE_RESTARTS: u32 = 5;

/// The longest wait between a crash and the next start.
pub const RESTART_WAIT_MAX: Duration = Duration::from_secs(30);

/// The longest wait after a failure that the job's host has caused. The job is due as soon as the disk is freed, or its volume has moved.
pub const HOST_FAULT_WAIT_MAX: Duration = Duration::from_secs(4);

/// Time without a crash after which the crash count resets.
pub const STABLE_AFTER: Duration = Duration::from_mins(5);

/// The timeout for a client to attach to a job that waits for one.
pub const ATTACH_WAIT: Duration = Duration::from_mins(2);

/// The largest zone, in hosts, in which placement considers every host.
pub const CANDIDATES_MAX: usize = 24;

/// The number of random hosts considered in a larger zone. The least loaded of a few is close to the least loaded of
/// all.
pub const CANDIDATES: usize = 6;

/// Maximum concurrent runs of a task.
pub const LIVE_ROUNDS_MAX: usize = 10;

/// The number of finished runs retained per task.
pub const ENDED_ROUNDS_MAX: usize = 20;

/// Maximum failed shards recorded per run.
pub const FAILED_PARTS_KEPT: usize = 100;

/// Maximum shards started, counted or stopped in one transaction.
pub const PARTS_PER_STEP_MAX: usize = 50;

/// How long a shard waits for capacity. It is long, because the run was already awaited and an operator may be adding
/// hosts.
pub const PART_WAIT: Duration = Duration::from_hours(24);

/// Maximum age of a missed run that is still caught up.
pub const MAKE_UP_MAX: Duration = Duration::from_hours(24);

const _: () = assert!(PARTS_PER_STEP_MAX + 3 <= OPS_PER_TRANSACTION_MAX, "a step is one transaction");
const _: () = assert!(OPS_PER_TRANSACTION_MAX <= 128, "etcd's default limit");
const _: () = assert!(LOST_AFTER.as_secs() < LOST_AFTER_BOOT.as_secs(), "a boot takes longer than a reconnect");
