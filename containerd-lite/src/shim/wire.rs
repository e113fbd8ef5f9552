//! The protocol of a shim's socket. A request is one JSON line. The response is JSON lines, or `flynn-attach/0` frames
//! for an attached client.

use data_dir::stored::StoredProcess;
use host_types::job::DownReason;
use serde::{Deserialize, Serialize};

/// A request: the first and only JSON line of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Subscribe to the job's state. The shim sends a [`State`] immediately, and one on each change until the job has ended.
    Watch,
    /// Start the program. Answered with a [`Reply`].
    Start,
    /// Send a signal to the program. The response is a [`Reply`].
    Signal(i32),
    /// Write a system message to the job's log. The response is a [`Reply`].
    Note(String),
    /// Attach to the job's program. Answered with frames.
    Attach(AttachRequest),
    /// Run an additional program. The response is a stream of attach frames.
    Exec(Box<ExecRequest>),
}

/// The streams that a client attaches to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// Forward the client's standard input to the job.
    pub stdin: bool,
    /// Send standard output to the client.
    pub stdout: bool,
    /// Send standard error to the client.
    pub stderr: bool,
}

/// A request to run an additional program in the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecRequest {
    /// The program to run.
    pub program: runtime::Program,
    /// The terminal size in rows and columns, if a terminal is requested.
    #[serde(default)]
    pub terminal: Option<(u16, u16)>,
}

/// The response to a request that only succeeds or fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The request succeeded.
    Done,
    /// The request failed for this reason.
    Failed(String),
}

/// The state of a shim's job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The run number.
    pub run: u32,
    /// The job's first process.
    pub job: StoredProcess,
    /// The lifecycle phase.
    pub phase: ShimPhase,
    /// Clients attached to the job now.
    pub clients: u32,
}

/// The lifecycle phase of a shim's job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ShimPhase {
    /// Created and waiting to be started.
    Created,
    /// Its program runs.
    Running,
    /// It ended.
    Ended(DownReason),
}

/// Startup messages on a shim's standard output, one per line: the pid of the job's first process, then the result of
/// creating the container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ready {
    /// The first process and its network namespace exist; setup continues.
    Born(i32),
    /// The container is created.
    Created(StoredProcess),
    /// Creation failed for this reason.
    Failed(String),
}
