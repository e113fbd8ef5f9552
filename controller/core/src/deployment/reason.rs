//! Wait conditions and rollback reasons of a deployment, with their messages.

use alloc::string::String;
use core::fmt;
use core::time::Duration;

use types::job::DownReason;
use types::{Fault, JobId, ProcessType};

/// A condition that must hold before the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// Jobs must come up.
    Up {
        /// The process type.
        process_type: ProcessType,
        /// Number of jobs that are up.
        up: u32,
        /// Number of jobs that must be up.
        wanted: u32,
        /// Number of jobs that cannot be placed.
        blocked: u32,
    },
    /// Jobs must stop.
    Down {
        /// The process type.
        process_type: ProcessType,
        /// Number of remaining jobs.
        left: u32,
        /// Number of jobs allowed to remain.
        wanted: u32,
    },
    /// Routers must stop sending requests to outgoing jobs.
    LetGo {
        /// The process type.
        process_type: ProcessType,
        /// Number of jobs that may still receive requests.
        left: u32,
    },
    /// Waiting for the release command to finish.
    Command {
        /// Reason the command's job cannot be placed, if it is blocked.
        blocked: Option<String>,
    },
    /// New jobs must stay up for some time.
    Settle {
        /// Total settle time.
        after: Duration,
    },
    /// A canary step is holding its share of the requests.
    Hold {
        /// Percentage of requests sent to the new release.
        percent: u8,
    },
    /// The deployment is paused and must be resumed.
    Resume,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Waiting::Up { process_type, up, wanted, blocked: 0 } => write!(f, "{process_type}: {up} of {wanted} up"),
            Waiting::Up { process_type, up, wanted, blocked } => {
                write!(f, "{process_type}: {up} of {wanted} up, {blocked} without a host")
            }
            Waiting::Down { process_type, left, wanted } => {
                write!(f, "{process_type}: {left} jobs still running, {wanted} expected")
            }
            Waiting::LetGo { process_type, left } => {
                write!(f, "{process_type}: requests may still reach {left} outgoing jobs")
            }
            Waiting::Command { blocked: None } => f.write_str("the release command has not ended"),
            Waiting::Command { blocked: Some(why) } => write!(f, "no host can run the release command: {why}"),
            Waiting::Settle { after } => write!(f, "new jobs have to stay up for {} s", after.as_secs()),
            Waiting::Hold { percent } => write!(f, "the new release has {percent} % of the requests for a while"),
            Waiting::Resume => f.write_str("the deployment is paused"),
        }
    }
}

/// Reason for a rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Jobs of the new release crashed.
    Crashed {
        /// The process type.
        process_type: ProcessType,
        /// A failed job to inspect.
        job: JobId,
        /// Number of jobs that ended unexpectedly.
        count: u32,
        /// How that job ended.
        reason: DownReason,
    },
    /// The new release serves requests worse than the old one.
    Worse {
        /// The evidence.
        summary: String,
        /// A job to inspect.
        job: Option<JobId>,
    },
    /// A job with a volume is not up yet, and is left running.
    StillStarting {
        /// The process type.
        process_type: ProcessType,
        /// The job, if its host has reported it.
        job: Option<JobId>,
        /// Its last health check or request, or the timeout that has passed.
        why: String,
    },
    /// A one-way deployment has failed after a new job was up, and is left running.
    HasServed {
        /// The failure.
        why: String,
    },
    /// A step timed out.
    StepTimeout {
        /// The unmet condition.
        waiting: Waiting,
        /// The step timeout.
        after: Duration,
        /// The last job that failed, if one did, and how it ended.
        last: Option<(JobId, DownReason)>,
    },
    /// The whole deployment timed out.
    Limit {
        /// The unmet condition.
        waiting: Option<Waiting>,
        /// The deployment timeout.
        after: Duration,
    },
    /// The release command failed.
    Command {
        /// The command's job.
        job: JobId,
        /// Reason the job ended.
        reason: DownReason,
    },
    /// A user aborted the deployment.
    Aborted {
        /// The requester.
        by: String,
    },
    /// The reason that an earlier controller recorded.
    Recorded {
        /// The recorded message.
        text: String,
    },
}

impl Reason {
    /// Returns the catalogue fault. For crashes it prefers the more specific fault of the job's exit.
    #[must_use]
    pub fn fault(&self) -> Fault {
        match self {
            Reason::Crashed { reason, .. } => reason.fault().unwrap_or(Fault::DeployFailed),
            Reason::StepTimeout { .. } | Reason::Limit { .. } => Fault::DeployTimeout,
            Reason::Worse { .. } => Fault::ReleaseWorse,
            Reason::StillStarting { .. } | Reason::HasServed { .. } => Fault::StillStarting,
            Reason::Command { .. } => Fault::ReleaseCommandFailed,
            Reason::Aborted { .. } => Fault::DeployAborted,
            Reason::Recorded { text } => Fault::stamped(text).unwrap_or(Fault::DeployFailed),
        }
    }

    /// Returns the job whose log explains the failure, if any.
    #[must_use]
    pub fn job(&self) -> Option<&JobId> {
        match self {
            Reason::Crashed { job, .. } | Reason::Command { job, .. } => Some(job),
            Reason::StillStarting { job, .. } | Reason::Worse { job, .. } => job.as_ref(),
            // The job that has replaced it may have printed nothing yet.
            Reason::StepTimeout { last, .. } => last.as_ref().map(|(job, _)| job),
            Reason::Limit { .. } | Reason::Aborted { .. } | Reason::Recorded { .. } | Reason::HasServed { .. } => None,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Crashed { process_type, count: 1, reason, .. } => {
                write!(f, "{process_type} did not start: {reason}")
            }
            Reason::Crashed { process_type, count, reason, .. } => {
                write!(f, "{process_type} ended {count} times, the last time: {reason}")
            }
            Reason::StillStarting { process_type, why, .. } => {
                // The code comes last, where it is looked for.
                write!(f, "{process_type} {why}; it writes to a volume, so it is left running ({})", self.fault())
            }
            Reason::HasServed { why } => {
                write!(f, "{why}; the new database may already have writes, so the release stays ({})", self.fault())
            }
            Reason::StepTimeout { waiting, after, last } => {
                write!(f, "{waiting} after {} s", after.as_secs())?;
                last.as_ref().map_or(Ok(()), |(_, last)| write!(f, "; the last job to fail: {last}"))
            }
            Reason::Limit { waiting, after } => {
                write!(f, "the deployment timed out after {} s", after.as_secs())?;
                waiting.as_ref().map_or(Ok(()), |waiting| write!(f, ": {waiting}"))
            }
            Reason::Command { reason, .. } => write!(f, "the release command failed: {reason}"),
            Reason::Aborted { by } => write!(f, "aborted by {by}"),
            Reason::Worse { summary: text, .. } | Reason::Recorded { text } => f.write_str(text),
        }
    }
}
