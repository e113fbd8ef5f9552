//! Hosts and the jobs assigned to them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AppId, AppName, HostId, JobId, ProcessType, ReleaseId};
use crate::job::{DownReason, JobSpec};

/// The newest format of store rows that this version reads. Format 2 lets releases share their unchanged values,
/// format 3 is [`VISITORS_FORMAT`], format 4 [`REVISIONS_FORMAT`], and format 5 [`PLACEMENT_FORMAT`].
pub const STORE_FORMAT: u32 = 5;

/// The first format with custom schedulers of services and with reserved hosts.
pub const PLACEMENT_FORMAT: u32 = 5;

/// The first format with the revisions of projects.
pub const REVISIONS_FORMAT: u32 = 4;

/// The first format with the visitors of apps, lists of addresses, trusted proxies, and operations that attach and detach.
pub const VISITORS_FORMAT: u32 = 3;

/// A host of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Host {
    /// The host's id.
    pub id: HostId,
    /// Whether the host accepts jobs.
    pub state: HostState,
    /// The total capacity available to jobs.
    pub capacity: Capacity,
    /// The failure zone; empty if not configured.
    #[serde(default)]
    pub zone: String,
    /// Tags for placement constraints.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// The address that other hosts connect to.
    #[serde(default)]
    pub address: String,
    /// All of the host's addresses. Jobs are blocked from connecting to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The addresses at which visitors reach it: at most one of each IP version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub public_addresses: Vec<String>,
    /// The port for connections from other hosts; absent if the host accepts none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The subnet of the host's jobs; empty if other hosts cannot reach them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subnet: String,
    /// The Slipway version.
    #[serde(default)]
    pub version: String,
    /// The newest format of store rows that the daemon reads, [`STORE_FORMAT`]; 0 for a daemon that reads only the first.
    #[serde(default)]
    pub store_format: u32,
    /// Start time of the daemon, in Unix milliseconds.
    #[serde(default)]
    pub started_ms: u64,
    /// Whether the host is draining only for a shutdown. Datastores keep their data on it, and it accepts jobs again
    /// when it starts.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub restarting: bool,
}

/// Hosts with less memory get smaller defaults, so that 1 GB holds the system apps, a database and a build.
pub const SMALL_HOST_BYTES: u64 = 3 << 29;

/// Whether a host accepts jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HostState {
    /// Accepts jobs.
    Up,
    /// Accepts no new jobs, and runs its current jobs until they have moved.
    Draining,
    /// Unreachable: its lease has expired.
    Down,
}

/// An amount of host capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Capacity {
    /// Memory, in bytes.
    pub memory_bytes: u64,
    /// CPU, in thousandths of a core.
    pub cpu_milli: u64,
    /// Number of jobs.
    pub jobs: u64,
}

/// The reservations on one host. Each scheduler commit is conditional on the revision of this record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ledger {
    /// The total capacity reserved by the host's claims.
    pub held: Capacity,
}

/// The assignment of a job to a host, which must run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Claim {
    /// The job's id.
    pub job: JobId,
    /// The host's id.
    pub host: HostId,
    /// The job specification.
    pub spec: JobSpec,
    /// Set once to stop the job; never cleared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopOrder>,
    /// Commit time, in Unix milliseconds.
    #[serde(default)]
    pub created_ms: u64,
    /// The scheduling decisions about the job.
    #[serde(default)]
    pub history: History,
}

/// The reasons a job was placed and stopped, linked to the job that it replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct History {
    /// A human-readable reason for the placement.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub placed: String,
    /// The job that this one replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<JobId>,
    /// Whether it replaces that job because its custom scheduler chose another host.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_move: bool,
    /// The reason the job was stopped; empty if it was not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stopped: String,
    /// The crashed job that this one was started for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_of: Option<JobId>,
    /// The number of crashes in the chain of jobs that led to this one.
    #[serde(skip_serializing_if = "is_zero")]
    pub restarts: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Seconds without a heartbeat after which a host's lease expires, and routers stop sending requests to its jobs.
pub const LEASE_S: u32 = 3;

/// The default and shortest host timeout, in seconds. The second after the lease covers a daemon that is reconnecting.
pub const HOST_TIMEOUT_S: u32 = LEASE_S + 1;

/// The longest host timeout, in seconds. Members of datastores are recreated elsewhere after this time.
pub const HOST_TIMEOUT_S_MAX: u32 = 600;

/// The times for which a host may be silent before its jobs are replaced, as set for the cluster, an app or a datastore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostTimeouts {
    /// The timeout in seconds. Default: the cluster's, or 4 for the cluster itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<u32>,
    /// Overrides by process type, in seconds. The cluster has none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub processes: BTreeMap<ProcessType, u32>,
}

impl HostTimeouts {
    /// The timeout of a process type in seconds, unless the cluster's applies.
    #[must_use]
    pub fn of(&self, process_type: &ProcessType) -> Option<u32> {
        self.processes.get(process_type).copied().or(self.timeout_s)
    }
}

/// The method of stopping a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StopOrder {
    /// Deregister, finish in-flight requests, send SIGTERM, and send SIGKILL after the grace period.
    Drain,
    /// Send SIGKILL immediately.
    Kill,
}

/// The number of ended jobs retained per app. The oldest are deleted first.
pub const ENDED_PER_APP_MAX: u32 = 100;

/// The record of an ended job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedJob {
    /// The job's id.
    pub job: JobId,
    /// The app's id.
    pub app: AppId,
    /// The app's name at the time.
    pub app_name: AppName,
    /// The release's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// The process type.
    pub process_type: ProcessType,
    /// The reason the job ended.
    pub reason: DownReason,
    /// Whether the stop was requested.
    pub cause: EndCause,
    /// Start time, in Unix milliseconds.
    #[serde(default)]
    pub started_ms: u64,
    /// End time, in Unix milliseconds.
    pub ended_ms: u64,
    /// Placement time, in Unix milliseconds; 0 if the job was never placed.
    #[serde(default)]
    pub created_ms: u64,
    /// The scheduling decisions about the job.
    #[serde(default)]
    pub history: History,
}

/// Whether a job was stopped on request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EndCause {
    /// The scheduler or an operator stopped the job.
    Asked,
    /// The job ended on its own.
    Unasked,
}
