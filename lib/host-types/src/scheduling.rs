//! Custom schedulers of services: apps that choose the hosts of other apps' jobs.
//!
//! A custom scheduler only chooses hosts. The built-in one still decides how many jobs there are, writes their claims and stops them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host::Capacity;
use crate::id::{AppId, AppName, HostId, JobId, ProcessType, ReleaseId};

/// The word that names the built-in scheduler on the command line.
pub const BUILT_IN: &str = "default";

/// The most process types of a cluster that can have a custom scheduler.
pub const ASSIGNMENTS_MAX: usize = 1_000;

/// A process type whose hosts a custom scheduler chooses. It holds for every release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SchedulerAssignment")]
pub struct Assignment {
    /// The app's id.
    pub app: AppId,
    /// The process type.
    pub process_type: ProcessType,
    /// The id of the scheduler's app.
    pub scheduler: AppId,
    /// The name of that app at the time of the assignment.
    pub scheduler_name: AppName,
}

/// A custom scheduler's choice of a host for one job. The built-in scheduler deletes it, with the job's claim or without one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The app's id.
    pub app: AppId,
    /// The release.
    pub release: ReleaseId,
    /// The process type.
    pub process_type: ProcessType,
    /// The id of the scheduler's app.
    pub scheduler: AppId,
    /// The id of the new job, which names the chosen host.
    pub job: JobId,
    /// See [`Placement::replaces`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<JobId>,
    /// See [`Placement::revision`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// The state of a process type's custom scheduler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SchedulerCondition {
    /// The name of the scheduler's app.
    pub name: AppName,
    /// Whether that app has no job that is up.
    #[serde(default)]
    pub is_down: bool,
    /// The number of jobs that wait for it to choose a host.
    #[serde(default)]
    pub waiting: u32,
    /// The time since which they have waited without any being placed, in Unix milliseconds.
    #[serde(default)]
    pub since_ms: u64,
}

/// The part of the cluster that a custom scheduler sees. It has no command, variable or file of any job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedulerState {
    /// The store's revision that this shows.
    pub revision: u64,
    /// All hosts.
    pub hosts: Vec<SeenHost>,
    /// The process types that name this scheduler, once for each release that has or needs jobs.
    pub processes: Vec<SeenProcess>,
}

/// A host as a custom scheduler sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenHost {
    /// The host's id.
    pub id: HostId,
    /// `up`, `unfit`, `draining` or `down`.
    pub state: String,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// Its capacity.
    pub capacity: Capacity,
    /// The capacity that the jobs of all apps hold.
    pub held: Capacity,
}

/// One release of a process type, as its scheduler sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenProcess {
    /// The id for [`Placement::process`].
    pub id: String,
    /// The app's id.
    pub app: AppId,
    /// The app's name.
    pub app_name: AppName,
    /// The process type.
    #[serde(rename = "type")]
    pub process_type: ProcessType,
    /// The release's id.
    pub release: ReleaseId,
    /// The number of jobs that it should have now.
    pub count: u32,
    /// The number of jobs that wait for a host.
    pub waiting: u32,
    /// The capacity that each job holds.
    pub needs: Capacity,
    /// The hosts that can take another job.
    pub hosts: Vec<HostId>,
    /// Its jobs.
    pub jobs: Vec<SeenJob>,
}

/// A job as its scheduler sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenJob {
    /// The job's id.
    pub id: JobId,
    /// Its host.
    pub host: HostId,
    /// `starting`, `up`, `stopping`, or `lost` while its host is silent.
    pub state: String,
}

/// A custom scheduler's request to start one job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Placement {
    /// The [`SeenProcess::id`].
    pub process: String,
    /// The chosen host.
    pub host: HostId,
    /// A running job to move: it is stopped when the new one is up. Without this, a job must be waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<JobId>,
    /// The revision that the choice is based on. It is refused if the host or the process has gained a job since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// The response to a [`Placement`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placed {
    /// The new job. Its host has been told to start it.
    pub job: JobId,
}
