//! The two APIs for custom schedulers.
//!
//! An app that schedules services uses [`STATE`] and [`PLACE`] on its host's [`crate::paths::placement_socket`]. Root can also read
//! the whole cell and commit claims, on the scheduler role's socket. A claim's specification contains its app's environment.

use host_types::host::StopOrder;
use host_types::job::JobSpec;
use host_types::scheduling::{Placed, Placement, SchedulerState};
use host_types::{HostId, JobId};
use rpc::endpoint::{Endpoint, Lines};
use serde::{Deserialize, Serialize};

/// The name of the service whose sockets offer this.
pub const SERVICE: &str = "scheduler";

/// The hosts, and the processes of the calling app's assignments. With `after=REVISION`, it waits for a change.
pub const STATE: Endpoint<(), SchedulerState> = Endpoint::get("/state");
/// Start one job of such a process.
pub const PLACE: Endpoint<Placement, Placed> = Endpoint::post("/place");

/// The whole cell at one revision.
pub const CELL: Endpoint<(), CellUpdate> = Endpoint::get("/cell");
/// The whole cell, then every change of it.
pub const WATCH: Endpoint<(), Lines<CellUpdate>> = Endpoint::get("/cell/watch");
/// Commit claims and stop orders.
pub const COMMIT: Endpoint<CommitRequest, CommitReply> = Endpoint::post("/cell/commit");

/// A snapshot of the cell, or a set of changes to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CellUpdate {
    /// The store's revision that this shows.
    pub revision: u64,
    /// Whether `rows` is a full snapshot that replaces all earlier state.
    pub reset: bool,
    /// The rows, in order.
    pub rows: Vec<CellRow>,
}

/// A row of the cell.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CellRow {
    /// `hosts`, `presence`, `ledger`, `claims`, `status`, `formations`, `oneoffs`, `ended`, `volumes`, `trouble` or `leaders`.
    pub table: String,
    /// The row's id: host, `HOST/JOB`, `APP/RELEASE`, ...
    pub id: String,
    /// The revision of the row's last change. A commit passes a ledger's revision as `ledger_revision`.
    pub revision: u64,
    /// The row's value; absent if it was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<serde_json::Value>,
}

/// Claims and stop orders to commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommitRequest {
    /// Whether one conflict refuses everything.
    pub mode: CommitMode,
    /// Jobs to run.
    #[serde(default)]
    pub claims: Vec<ClaimRequest>,
    /// Jobs to stop.
    #[serde(default)]
    pub stops: Vec<StopRequest>,
}

/// The effect of a conflict on the rest of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommitMode {
    /// Everything or nothing.
    AllOrNothing,
    /// As much as is not in conflict.
    Incremental,
}

/// A job to run on a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClaimRequest {
    /// The host.
    pub host: HostId,
    /// The revision of the host's ledger that the decision was based on; 0 if the host had none.
    pub ledger_revision: u64,
    /// The job specification.
    pub spec: JobSpec,
}

/// A job to stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRequest {
    /// The job's host.
    pub host: HostId,
    /// The job's id.
    pub job: JobId,
    /// The method of stopping it.
    pub order: StopOrder,
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitReply {
    /// The revision that shows all of it; 0 when nothing was committed.
    pub revision: u64,
    /// The jobs of the claims, in their order; none for one in conflict.
    pub jobs: Vec<Option<JobId>>,
    /// The parts that were not committed, with reasons.
    #[serde(default)]
    pub conflicts: Vec<Conflict>,
}

/// A part of a commit that was not done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The host's id.
    pub host: HostId,
    /// A human-readable reason.
    pub reason: String,
}
