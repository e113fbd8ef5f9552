//! A deployment as one level-triggered machine over all strategies; those with overlap may begin with a canary.

pub mod all_at_once;
pub mod canary;
mod conflict;
pub mod in_batches;
mod machine;
pub mod one_by_one;
pub mod one_down_one_up;
pub mod output;
mod phase;
mod reason;
mod rehearsal;
mod report;
mod roll;
mod target;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use types::app::Strategy;
use types::job::DownReason;
use types::rollout::Trial;
use types::{JobId, ProcessType};

use crate::barrier::Pace;

pub use machine::{Deployer, has_crashed_again, keeps_crashing, keeps_exiting};
pub use reason::{Reason, Waiting};
pub use rehearsal::{Stage, rehearse};
pub use report::{Report, Stray, stray_data, strays};
pub use roll::{Plan, plan, plan_back};
pub use target::{exclusive_types, target_counts};

/// Jobs per process type.
pub type Counts = BTreeMap<ProcessType, u32>;

/// The goal of a deployment, fixed when the deployment is created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Order {
    /// Strategy for replacing jobs.
    pub strategy: Strategy,
    /// The batch size in jobs, for `in-batches`.
    pub batch: u32,
    /// Timeout of one step.
    pub timeout: Duration,
    /// Timeout of the whole deployment, excluding pauses. Zero leaves only the step timeout.
    pub limit: Duration,
    /// Time that new jobs must stay up before old jobs are stopped.
    pub settle: Duration,
    /// Time that the new jobs of `warms_up` must run before old jobs are stopped, and before the deployment ends.
    pub warmup: Duration,
    /// Process types whose jobs are up as soon as they run.
    pub warms_up: BTreeSet<ProcessType>,
    /// Process types whose new jobs are left running if they do not come up in time.
    pub may_be_late: BTreeSet<ProcessType>,
    /// Canary steps: the shares of requests that the new release receives first.
    pub canary: Vec<Trial>,
    /// Process types whose requests can be split between the releases.
    pub shared: BTreeSet<ProcessType>,
    /// Process types whose outgoing jobs must have exited before any incoming job starts, whatever the strategy.
    pub exclusive: BTreeSet<ProcessType>,
    /// Whether the new release writes where the old one does not read. Process types that show that they work then start first, and
    /// once one of their jobs is up, the deployment is not rolled back.
    pub is_one_way: bool,
    /// Whether the old release is known to be broken. Its jobs then make room for new ones that no host can take.
    pub replaces_broken: bool,
    /// Timeout for a job's first successful health check.
    pub start_timeout: Duration,
    /// The old release's counts before the deployment, which a rollback restores.
    pub original: Counts,
    /// The new release's counts at the end of the deployment.
    pub target: Counts,
}

impl Order {
    /// The target counts of the process types that must be up before a one-way deployment starts the others.
    fn checked_first(&self) -> Counts {
        let mut counts = self.target.clone();
        counts.retain(|kind, count| self.is_one_way && *count > 0 && !self.warms_up.contains(kind));
        counts
    }

    /// Returns the step size and bounds of the strategy.
    #[must_use]
    pub fn pace(&self) -> Pace {
        match self.strategy {
            Strategy::AllAtOnce => all_at_once::pace(),
            Strategy::OneByOne => one_by_one::pace(),
            Strategy::OneDownOneUp | Strategy::LeaderLast => one_down_one_up::pace(),
            Strategy::InBatches => in_batches::pace(self.batch),
        }
    }
}

/// Jobs of one process type of one release, by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Placed or being placed, not healthy yet.
    pub starting: u32,
    /// Not placed, because no host can run them.
    pub blocked: u32,
    /// Whether those are blocked by a lack of memory, CPU or room for jobs, which stopping other jobs relieves.
    pub lacks_capacity: bool,
    /// Known to every router.
    pub up: u32,
    /// Draining or stopping.
    pub stopping: u32,
    /// Stopping jobs that a router may still send requests to.
    pub routed: u32,
}

impl Seen {
    /// Number of jobs that are starting or up.
    #[must_use]
    pub fn staying(&self) -> u32 {
        self.starting + self.up
    }

    /// Jobs that have not ended.
    #[must_use]
    pub fn present(&self) -> u32 {
        self.staying() + self.stopping
    }
}

/// Observed state of one release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Side {
    /// Desired counts in the release's formation.
    pub wanted: Counts,
    /// Existing jobs by process type.
    pub jobs: BTreeMap<ProcessType, Seen>,
    /// Number of eligible hosts for each process type that runs on every host. It can differ between releases.
    pub hosts: BTreeMap<ProcessType, u32>,
}

impl Side {
    /// Returns the formation's desired count for a process type.
    #[must_use]
    pub fn wanted(&self, process_type: &ProcessType) -> u32 {
        self.wanted.get(process_type).copied().unwrap_or(0)
    }

    /// Returns the expected number of jobs. A process type that runs on every host counts at least one host.
    #[must_use]
    pub fn expected(&self, process_type: &ProcessType) -> u32 {
        let hosts = self.hosts.get(process_type).map_or(1, |hosts| (*hosts).max(1));
        self.wanted(process_type).saturating_mul(hosts)
    }

    /// The jobs of one process type.
    #[must_use]
    pub fn seen(&self, process_type: &ProcessType) -> Seen {
        self.jobs.get(process_type).copied().unwrap_or_default()
    }

    /// Jobs that carry traffic, of all process types.
    #[must_use]
    pub fn up(&self) -> u32 {
        self.jobs.values().map(|seen| seen.up).sum()
    }
}

/// A job of the new release that ended unexpectedly since the deployment began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The failed job.
    pub job: JobId,
    /// The job's process type.
    pub process_type: ProcessType,
    /// Reason the job ended.
    pub reason: DownReason,
    /// Run time of the job.
    pub lived: Duration,
    /// Whether its restart policy forbids a replacement.
    pub is_final: bool,
}

/// State of the cell, as input to a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The outgoing release.
    pub old: Side,
    /// The incoming release.
    pub new: Side,
    /// The failures, oldest first.
    pub failures: Vec<Failure>,
    /// New jobs that still run, but have not started properly within their start timeout.
    pub late: Vec<Failure>,
    /// Whether the output of a failed job [suggests](output::suggests_conflict) that it cannot run beside an old one.
    pub suspects_conflict: bool,
    /// State of the release command, which runs before any job of the new release serves.
    pub command: Command,
    /// Percentage of new requests sent to the new release; `None` when traffic is not split.
    pub share: Option<u8>,
    /// Whether the deployment is paused.
    pub pause: Pause,
    /// Elapsed time of the current step across controller restarts, excluding pauses.
    pub step: Duration,
    /// Elapsed time of the whole deployment, measured in the same way.
    pub all: Duration,
}

/// State of the new release's release command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Command {
    /// The release has no command, or the command succeeded.
    #[default]
    Over,
    /// The command has yet to be started.
    Wanted,
    /// The command's job was requested and has not ended.
    Running {
        /// Reason the job cannot be placed, if it is blocked.
        blocked: Option<String>,
    },
    /// The command's job is being stopped.
    Stopping,
    /// The command failed.
    Failed {
        /// The command's job.
        job: JobId,
        /// Reason the job ended.
        reason: DownReason,
    },
}

/// Pause state of a deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pause {
    /// The deployment proceeds automatically.
    #[default]
    None,
    /// The deployment does not advance until it is resumed. Failures of new jobs still roll it back.
    Paused,
}

/// Input events of the deployer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Current state of the cell. Sent after every change and after every executed effect.
    Observed(Observed),
    /// A request to abort the deployment and restore the old release.
    Abort {
        /// The requester, for the deployment's record.
        by: String,
    },
    /// The verdict that the new release is broken.
    Withdraw(Reason),
    /// A timer tick.
    Tick,
}

/// Actions for the shell. Each is a log line, or one store transaction guarded by the deployment's revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Set the desired counts of both formations.
    SetFormations {
        /// The old release's counts.
        old: Counts,
        /// The new release's counts.
        new: Counts,
    },
    /// Send this percentage of new requests to the new release, or stop splitting traffic.
    SetShare(Option<u8>),
    /// Start the job that runs the release command.
    RunCommand,
    /// Stop the release command's job.
    StopCommand,
    /// Wait for this condition. Emitted when the condition changes.
    Wait(Waiting),
    /// The condition timed out and the deployment continues without it. Reported as a warning.
    GiveUp(Waiting),
    /// Record the rollback and its reason before anything is undone.
    Rollback(Reason),
    /// The new release has taken over: make it the app's current release, remove the old formation, and record completion.
    Finish,
    /// As `Finish`, but record a failure: a job is not up yet, and must not be interrupted.
    LeaveRunning(Reason),
    /// The old formation is restored: remove the new one and record the failure.
    Fail(Reason),
}

impl Effect {
    /// Whether executing the effect changes the observed state.
    #[must_use]
    pub fn acts(&self) -> bool {
        !matches!(self, Effect::Wait(_) | Effect::GiveUp(_))
    }
}
