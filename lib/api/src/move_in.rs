//! The messages between the controller and the job that moves a database in, and the controller's own record of the move.
//!
//! The job's spec has no secret. The controller starts `slipway move-in-job order` in it, with an [`Order`] in [`ORDER_VARIABLE`], and reads
//! a [`Report`] from its output. It repeats that for as long as it wants reports. The job keeps to its last order meanwhile.

use serde::{Deserialize, Serialize};
use types::app::Map;
use types::datastore::Kind;
use types::move_in::Method;
use types::{DeploymentId, TaskName};

use crate::keyring::Confidential;
pub use types::move_in::url::{DatabaseUrl, names_server, other_logins, second_addresses, with_resource};

/// The job's process type.
pub const PROCESS_TYPE: &str = "move-in";

/// The command line of the job. With `order` it passes an order on, and with `upload` a dump.
///
/// An upload consists of chunks, each after its length as four big-endian bytes. An empty chunk ends it.
pub const JOB_ARGS: [&str; 2] = ["/usr/local/bin/slipway", "move-in-job"];

/// The variable that has the JSON of an order.
pub const ORDER_VARIABLE: &str = "MOVE_IN_ORDER";

/// The work that the job is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// Examine the source.
    Check,
    /// Copy the data and follow it, rehearse the copy, or load the dump.
    Copy,
    /// Do all of finishing that needs no pause.
    Prepare,
    /// Bring the new database to the state of the source, which has no writers.
    Finish,
    /// Remove the slot from the source. With a target, also report late changes, and remove the move's records there.
    Clean,
}

/// An order to the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// A number that increases with each new task.
    pub serial: u64,
    /// The work.
    pub task: Task,
    /// The id of the operation.
    pub operation: String,
    /// The database engine.
    pub kind: Kind,
    /// The method, once the source has been examined.
    pub method: Option<Method>,
    /// The URL of the source.
    pub source: Option<Confidential>,
    /// The user as which the app logs in to the source. It may differ from that of the URL.
    pub app_user: String,
    /// The URL of the new datastore.
    pub target: Option<Confidential>,
}

/// The state of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It is under way.
    #[default]
    Working,
    /// It has succeeded. A copy that follows its source returns to `Working` when it must start over.
    Done,
    /// It has failed for this reason, and is not tried again.
    Failed(String),
}

/// The findings of [`Task::Check`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Whether the source's log can be followed.
    pub can_follow: bool,
    /// The size of its data.
    pub bytes: u64,
    /// The major version of PostgreSQL.
    pub major: Option<u32>,
    /// The locale of PostgreSQL.
    pub locale: Option<String>,
    /// Whether it has the extension `postgis`.
    pub has_postgis: bool,
    /// The values that it has for settings of the datastore.
    pub settings: Map,
}

/// The job's state. The job is a tenant's, so none of this is trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The serial of the order that `outcome` is about.
    pub serial: u64,
    /// The state of that order's task.
    pub outcome: Outcome,
    /// The current work, in words.
    pub activity: String,
    /// The error after which it is trying again.
    pub error: Option<String>,
    /// Findings for the user, oldest first.
    pub notes: Vec<String>,
    /// The findings of the check.
    pub facts: Facts,
    /// The bytes of log that the source keeps for the slot.
    pub retained_bytes: Option<u64>,
    /// The time that the rehearsal took, in milliseconds.
    pub rehearsal_ms: Option<u64>,
}

/// The controller's own state of a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveInRecord {
    /// The name of the variable that gets the new URL.
    pub variable: String,
    /// The URL of the source, sealed with the operation's ID as the owner.
    pub source: Option<Confidential>,
    /// The findings of the check.
    pub facts: Facts,
    /// The number of jobs that were requested. The last one's UUID follows from it.
    pub jobs: u32,
    /// Whether the last job must be replaced, because its work was called off.
    pub dismisses_job: bool,
    /// The serial of the current order.
    pub serial: u64,
    /// The beginning of the current stage, in Unix milliseconds.
    pub stage_ms: u64,
    /// The time at which the app's jobs were ordered to stop, in Unix milliseconds.
    pub stopped_ms: u64,
    /// The deployment of the current attempt to finish.
    pub deployment: Option<DeploymentId>,
    /// The tasks whose schedules the move has suspended.
    pub paused_tasks: Vec<TaskName>,
    /// Whether a user has ended the wait for a source that cannot be cleaned.
    pub skips_cleaning: bool,
}
