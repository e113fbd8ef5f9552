//! A deployment as one level-triggered machine over all strategies; those with overlap may begin with a canary.

pub mod all_at_once;
pub mod canary;
pub mod in_batches;
mod machine;
pub mod one_by_one;
pub mod one_down_one_up;
mod phase;
mod reason;
mod rehearsal;
mod roll;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use types::app::Strategy;
use types::job::DownReason;
use types::rollout::Trial;
use types::{JobId, ProcessType};

use crate::barrier::Pace;

pub use machine::Deployer;
pub use reason::{Reason, Waiting};
pub use rehearsal::{Stage, rehearse};
pub use roll::{Plan, plan, plan_back};

/// Jobs per process type.
pub type Counts = BTreeMap<ProcessType, u32>;

/// What a deployment is to reach; fixed when it is made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Order {
    /// How jobs are replaced.
    pub strategy: Strategy,
    /// Jobs at a time, for `in-batches`.
    pub batch: u32,
    /// How long one step may take.
    pub timeout: Duration,
    /// How long all of it may take, without pauses; zero for as long as its steps do.
    pub limit: Duration,
    /// How long new jobs must stay up before old ones go.
    pub settle: Duration,
    /// The parts of the requests on which the new release is tried first.
    pub canary: Vec<Trial>,
    /// The process types whose requests can be shared between the releases.
    pub shared: BTreeSet<ProcessType>,
    /// How long a job may take to pass its first health check.
    pub start_timeout: Duration,
    /// The old release's counts before the deployment: what going back restores.
    pub original: Counts,
    /// The new release's counts after it.
    pub target: Counts,
}

impl Order {
    /// How far and how fast the strategy goes.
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
    /// No host can take them.
    pub blocked: u32,
    /// Known to every router.
    pub up: u32,
    /// Draining or asked to end.
    pub stopping: u32,
    /// Those of the stopping ones that some router may still send requests to.
    pub routed: u32,
}

impl Seen {
    /// Jobs that nobody has asked to end.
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

/// One release's part of what is observed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Side {
    /// What its formation asks for.
    pub wanted: Counts,
    /// What there is.
    pub jobs: BTreeMap<ProcessType, Seen>,
    /// Of the process types that run on every host: how many hosts take their jobs. Another release may run them on others.
    pub hosts: BTreeMap<ProcessType, u32>,
}

impl Side {
    /// What the formation asks for of one process type.
    #[must_use]
    pub fn wanted(&self, process_type: &ProcessType) -> u32 {
        self.wanted.get(process_type).copied().unwrap_or(0)
    }

    /// How many jobs that makes. What runs on every host is to be on one at least.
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

/// A job of the new release that ended unasked since the deployment began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Which job.
    pub job: JobId,
    /// Of which process type.
    pub process_type: ProcessType,
    /// How it ended.
    pub reason: DownReason,
    /// How long it lived.
    pub lived: Duration,
}

/// What the cell looks like to a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The release that is to go.
    pub old: Side,
    /// The release that is to come.
    pub new: Side,
    /// The failures, oldest first.
    pub failures: Vec<Failure>,
    /// The command that the new release runs before anything of it serves.
    pub command: Command,
    /// Percent of the new requests that go to the new release; none when all jobs are alike.
    pub share: Option<u8>,
    /// Whether somebody has paused it.
    pub pause: Pause,
    /// How long the step under way has lasted, whoever looked after it. Pauses do not count.
    pub step: Duration,
    /// How long all of it has lasted, likewise.
    pub all: Duration,
}

/// How far the command of the new release is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Command {
    /// It has none, or it has run.
    #[default]
    Over,
    /// It is to be run.
    Wanted,
    /// Its job was asked for and has not ended.
    Running {
        /// Why no host takes it, if none does.
        blocked: Option<String>,
    },
    /// The same, and it was told to end.
    Stopping,
    /// It has not ended well.
    Failed {
        /// Its job.
        job: JobId,
        /// How it ended.
        reason: DownReason,
    },
}

/// Whether a deployment goes on by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pause {
    /// It does.
    #[default]
    None,
    /// It takes no step forward until somebody says so. That new jobs fail still turns it back.
    Paused,
}

/// What the deployer hears.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "there is one at a time, and nearly always the large one")]
pub enum Event {
    /// The cell as it is now. Sent after every change and after every executed effect.
    Observed(Observed),
    /// Somebody wants it to end and the old release back.
    Abort {
        /// Who, for the record.
        by: String,
    },
    /// Time has passed.
    Tick,
}

/// What the shell must do. Each is one store transaction guarded by the deployment's revision, or a line of log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Make the two formations ask for this.
    SetFormations {
        /// The old release's counts.
        old: Counts,
        /// The new release's counts.
        new: Counts,
    },
    /// Have this part of the new requests go to the new release, or let all jobs be alike.
    SetShare(Option<u8>),
    /// Ask for the job that runs the release's command.
    RunCommand,
    /// Tell that job to end.
    StopCommand,
    /// Nothing to do until this has happened; told when it changes.
    Wait(Waiting),
    /// This did not happen in its time, and is no longer waited for. Told as a warning.
    GiveUp(Waiting),
    /// Record that it goes back, and why, before anything is undone.
    Rollback(Reason),
    /// The new release has taken over: make it the app's, remove the old formation, record the end.
    Finish,
    /// The old formation is as it was: remove the new one, record the end.
    Fail(Reason),
}

impl Effect {
    /// Whether there is something else to see once it is executed.
    #[must_use]
    pub fn acts(&self) -> bool {
        !matches!(self, Effect::Wait(_) | Effect::GiveUp(_))
    }
}
