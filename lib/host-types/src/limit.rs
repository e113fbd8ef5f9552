//! Reports of jobs that hit their resource limits.

use alloc::string::String;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A type of resource limit, named as in `slipway process list limits`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LimitKind {
    /// Bytes of memory.
    Memory,
    /// CPU time.
    Cpu,
    /// Processes and threads.
    Processes,
    /// Open files of each process.
    Files,
    /// Bytes written to the job's root file system.
    Disk,
}

/// A limit that a job has hit, and its usage at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AtLimit {
    /// The type of limit.
    pub kind: LimitKind,
    /// The limit, in bytes, thousandths of a core, processes and threads, or open files.
    pub limit: u64,
    /// The usage, in the same unit.
    pub usage: u64,
    /// The time the job first hit the limit, in Unix milliseconds.
    pub since_ms: u64,
    /// A human-readable description.
    pub message: String,
    /// A suggested fix, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl LimitKind {
    /// The limit's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            LimitKind::Memory => "memory",
            LimitKind::Cpu => "cpu",
            LimitKind::Processes => "processes",
            LimitKind::Files => "files",
            LimitKind::Disk => "disk",
        }
    }
}

impl fmt::Display for LimitKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}
