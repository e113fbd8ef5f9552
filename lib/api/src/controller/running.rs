//! What is told of jobs that run: what they use, and why they are where they are.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::traffic::Tally;
use types::{AppId, AppName, HostId, JobId, ProcessType, RouteId};

use crate::host::HostJob;

/// What jobs use now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Usage {
    /// Those that are on a host.
    pub jobs: Vec<JobUsage>,
    /// Hosts that did not answer: their jobs are not in the list.
    pub missing: Vec<HostId>,
}

/// What the routes of an app have carried since each router began. Two looks tell how busy they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    /// By the id of the route, of those that have carried something.
    pub routes: BTreeMap<RouteId, Tally>,
    /// How many routers have answered.
    pub routers: u32,
}

/// What a job uses of what it may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobUsage {
    /// Which job.
    pub id: JobId,
    /// Where it runs.
    pub host_id: HostId,
    /// Of which app.
    pub app: AppId,
    /// The app's name.
    pub app_name: AppName,
    /// Its process type.
    #[serde(rename = "type")]
    pub process_type: ProcessType,
    /// As of a job; or `paused`.
    pub state: String,
    /// CPU time it has had, in microseconds: two looks tell how busy it is. None while it does not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_us: Option<u64>,
    /// Thousandths of a core that it may have; none when that is not limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_limit_milli: Option<u32>,
    /// Bytes of memory that it has; none while it does not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Bytes of memory that it may have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit_bytes: Option<u64>,
    /// How often it was restarted in place.
    #[serde(default)]
    pub restarts: u32,
    /// Milliseconds since 1970 when it was started; 0 before that.
    #[serde(default)]
    pub started_ms: u64,
}

impl From<HostJob> for JobUsage {
    fn from(job: HostJob) -> JobUsage {
        JobUsage {
            state: if job.status.paused { "paused" } else { job.status.state.word() }.to_owned(),
            id: job.id,
            host_id: job.host,
            app: job.spec.app,
            app_name: job.spec.app_name,
            process_type: job.spec.process_type,
            cpu_us: job.cpu_us,
            cpu_limit_milli: job.spec.resources.cpu_milli,
            memory_bytes: job.memory_bytes,
            memory_limit_bytes: job.memory_limit_bytes,
            restarts: job.status.restarts,
            started_ms: job.status.started_ms,
        }
    }
}

/// One thing that happened to a job, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Decision {
    /// Milliseconds since 1970; 0 when nobody noted it.
    pub at_ms: u64,
    /// The job, as `TYPE.ID`.
    pub job: String,
    /// What happened, and why, for people.
    pub what: String,
}
