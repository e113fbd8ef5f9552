//! Hosts and the commitments made on them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AppId, AppName, HostId, JobId, ProcessType, ReleaseId};
use crate::job::{DownReason, JobSpec};

/// A host of the cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Host {
    /// Which host.
    pub id: HostId,
    /// Whether it takes jobs.
    pub state: HostState,
    /// What it has to give.
    pub capacity: Capacity,
    /// The failure zone it stands in; empty when not told.
    #[serde(default)]
    pub zone: String,
    /// What placement may ask for.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Where other hosts reach it.
    #[serde(default)]
    pub address: String,
    /// All addresses of its own: jobs of the cluster are kept away from them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The port at which other hosts are let in; none when they are not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Where its jobs get their addresses; empty when other hosts cannot reach them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subnet: String,
    /// The version it runs.
    #[serde(default)]
    pub version: String,
    /// Milliseconds since 1970 when its daemon started.
    #[serde(default)]
    pub started_ms: u64,
    /// Set while it drains only for a shutdown: datastores keep their data on it, and it takes jobs again when it starts.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub restarting: bool,
}

/// Hosts with less memory get smaller defaults, so that 1 GB holds the system apps, a database and a build.
pub const SMALL_HOST_BYTES: u64 = 3 << 29;

/// Whether a host takes jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HostState {
    /// It does.
    Up,
    /// It keeps what it has until that moved, and takes nothing new.
    Draining,
    /// Its presence ran out.
    Down,
}

/// An amount of what hosts have and jobs hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Capacity {
    /// Bytes.
    pub memory_bytes: u64,
    /// Thousandths of a core.
    pub cpu_milli: u64,
    /// Number of jobs.
    pub jobs: u64,
}

/// The summary that guards commits on one host: a commit compares the revision at which it was last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ledger {
    /// What the claims hold together.
    pub held: Capacity,
}

/// A job that a host must run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Claim {
    /// Which job.
    pub job: JobId,
    /// On which host.
    pub host: HostId,
    /// What to run.
    pub spec: JobSpec,
    /// Set once when the job is to end; never taken back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopOrder>,
    /// Milliseconds since 1970 when it was committed.
    #[serde(default)]
    pub created_ms: u64,
    /// Why it is here.
    #[serde(default)]
    pub history: History,
}

/// Why a job came to be where it is, and why it was told to end: one decision leads to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct History {
    /// Why it was placed, for people.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub placed: String,
    /// The job whose place it took.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<JobId>,
    /// Why it was told to end; empty when it was not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stopped: String,
}

/// How a job is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StopOrder {
    /// Out of discovery, in-flight requests finished, SIGTERM, grace, SIGKILL.
    Drain,
    /// SIGKILL at once.
    Kill,
}

/// Records of ended jobs that are kept for one app; the oldest go first.
pub const ENDED_PER_APP_MAX: u32 = 100;

/// What was left of a job that ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedJob {
    /// Which job.
    pub job: JobId,
    /// Of which app.
    pub app: AppId,
    /// The app's name then.
    pub app_name: AppName,
    /// Of which release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// Its process type.
    pub process_type: ProcessType,
    /// How it ended.
    pub reason: DownReason,
    /// Whether the scheduler had asked for it.
    pub cause: EndCause,
    /// Milliseconds since 1970 when it was started.
    #[serde(default)]
    pub started_ms: u64,
    /// Milliseconds since 1970 when it ended.
    pub ended_ms: u64,
    /// Milliseconds since 1970 when it was placed; 0 when it never was.
    #[serde(default)]
    pub created_ms: u64,
    /// Why it was where it was, and why it was told to end.
    #[serde(default)]
    pub history: History,
}

/// Whether a job's end was wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EndCause {
    /// The scheduler or an operator asked for it.
    Asked,
    /// It ended by itself.
    Unasked,
}
