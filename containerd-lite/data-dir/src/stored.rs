//! This crate's on-disk formats. Each carries its version; fields are only added.

use host_types::host::Claim;
use host_types::job::DownReason;
use serde::{Deserialize, Serialize};

/// The version of every format in this module.
pub const VERSION: u32 = 1;

/// The run history of a job: enough for a restarted daemon to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The number of the run, from 1; 0 before the first.
    pub run: u32,
    /// The number of in-place restarts.
    #[serde(default)]
    pub restarts: u32,
    /// Whether this run's program was started.
    #[serde(default)]
    pub begun: bool,
    /// Whether this run was up.
    #[serde(default)]
    pub announced: bool,
    /// Whether this run is paused.
    #[serde(default)]
    pub paused: bool,
    /// Whether this run is draining or was ordered to stop.
    #[serde(default)]
    pub stopping: bool,
    /// The port that was chosen for this run's service, if its job runs an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The exit reason of the previous run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_exit: Option<DownReason>,
    /// The job's final exit reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<DownReason>,
}

/// `state.json` of a job's directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredState {
    /// The [`VERSION`] of the program that wrote the file.
    pub version: u32,
    /// The state machine's record.
    pub record: Record,
    /// Start of the run, as Unix time in milliseconds.
    #[serde(default)]
    pub started_ms: u64,
    /// End of the run, as Unix time in milliseconds.
    #[serde(default)]
    pub ended_ms: u64,
    /// Its address, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Whether the claim was removed and only the log remains.
    #[serde(default)]
    pub forgotten: bool,
}

/// `limits.json` of a job's directory: the limit counters already reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCounts {
    /// The [`VERSION`] of the program that wrote the file.
    pub version: u32,
    /// The run number.
    pub run: u32,
    /// The reported counts.
    pub counts: Counts,
}

/// The number of times that a run hit limits that kill a process or deny a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Processes killed by the OOM killer.
    #[serde(default)]
    pub oom_kills: u64,
    /// Forks and thread creations denied by the process limit.
    #[serde(default)]
    pub refused: u64,
}

/// `about.json` of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSnapshot {
    /// The [`VERSION`] of the program that wrote the file.
    pub version: u32,
    /// Unix time in milliseconds.
    pub created_ms: u64,
    /// Disk usage in bytes.
    pub bytes: u64,
    /// Milliseconds for which the volume's jobs were frozen.
    #[serde(default)]
    pub still_ms: u64,
}

/// `spec.json` of a job's directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredClaim {
    /// The [`VERSION`] of the program that wrote the file.
    pub version: u32,
    /// The claim as it was when the job was first seen.
    pub claim: Claim,
}

/// `exit.json` of a job's directory, written by the shim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredExit {
    /// The [`VERSION`] of the program that wrote the file.
    pub version: u32,
    /// The run number.
    pub run: u32,
    /// The exit reason.
    pub reason: DownReason,
    /// Unix time in milliseconds.
    pub ended_ms: u64,
}

/// `shim.json` of a job's directory, written by the shim when the job is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredShim {
    /// The [`VERSION`] of the program that wrote the file.
    pub version: u32,
    /// The run number.
    pub run: u32,
    /// The shim.
    pub shim: StoredProcess,
    /// The job's first process.
    pub job: StoredProcess,
    /// Whether the shim kills the job when the lease of one of its volumes ends.
    #[serde(default)]
    pub watches_leases: bool,
}

/// A process identity that is safe against pid reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredProcess {
    /// The pid.
    pub pid: i32,
    /// The start time in clock ticks since boot.
    pub started: u64,
}
