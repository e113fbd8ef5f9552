//! The plan that the daemon passes to a new shim.

use host_types::JobId;
use serde::{Deserialize, Serialize};

use crate::secrets::Secrets;

/// `run.json` of a job's directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShimPlan {
    /// The format version.
    pub version: u32,
    /// The job.
    pub job: JobId,
    /// The run number.
    pub run: u32,
    /// The container to create.
    pub spec: runtime::Spec,
    /// How its streams are wired.
    pub wiring: Wiring,
    /// Whether standard output is logged.
    pub logs_output: bool,
    /// Whether standard error is logged.
    pub logs_error: bool,
    /// Whether the job is a router, whose standard error has the requests of all apps.
    #[serde(default)]
    pub is_router: bool,
    /// Its memory limit, for messages.
    #[serde(default)]
    pub memory_bytes: Option<u64>,
    /// The hint for raising the memory limit.
    #[serde(default)]
    pub memory_hint: Option<String>,
    /// The parts of the spec that are decrypted in memory.
    #[serde(default)]
    pub secrets: Option<Secrets>,
    /// The lease files of its volumes, which exist once a volume has a standby.
    #[serde(default)]
    pub leases: Vec<std::path::PathBuf>,
}

/// How a job's streams are wired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wiring {
    /// No input.
    Output,
    /// Input comes from attached clients.
    Pipes,
    /// A terminal of this size.
    Terminal {
        /// Rows.
        rows: u16,
        /// Columns.
        columns: u16,
    },
}
