//! Decides the next step of an `add` that moves a database in.
//!
//! ```text
//! Checking -> Creating -> Copying <-> Ready -> Preparing -> Stopping -> Finishing -> Deploying -> Cleaning -> Complete
//!                            ^          ^          '-----------'------------'------------'
//!                            '----------'-------------------- Resuming <---'      (finishing has failed)
//! any stage before Deploying -> Cleaning -> the undo of an `add`                  (the move has failed, or was cancelled)
//! ```
//!
//! A job of the app does the work on the data, and reports on one task for each stage. From `Stopping` on, a paused deployment holds the
//! app: its old jobs are stopped, and no other change of the app can begin.
//!
//! Invariants: the app gets the new variables only after a final copy that began and ended while it had no job. From then on the new
//! database is never deleted, unless that deployment was rolled back. Tested with faults at every step by `tests/it/move_in.rs`.

use core::time::Duration;

use types::move_in::{Method, Stage};

use crate::limits::DATASTORE_STALL_MAX;
use crate::resource_operation::Readiness;

/// The time for which a job that runs may be silent before it is replaced.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The same while the app is stopped. It covers the restart of a host's daemon.
const PAUSE_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The time within which the source must have been examined. A host may have to build the job's layers first.
const CHECK_MAX: Duration = Duration::from_mins(20);

/// The time for which finishing waits out errors or a busy app. After that the pause would come when nobody expects it.
const DELAY_MAX: Duration = Duration::from_mins(5);

/// The time for which the app's jobs may take to stop, and the final copy beyond three times its rehearsal.
const PAUSE_SLACK: Duration = Duration::from_mins(10);

/// The jobs after which a rehearsal is given up. Each reads all of the source again.
const REHEARSAL_JOBS_MAX: u32 = 10;

/// The time for which the removal of the slot is tried.
const CLEANING_MAX: Duration = Duration::from_mins(10);

/// The state of the move's job, with regard to the task of the current stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// None was requested, or its work was called off.
    Absent,
    /// It has ended, or its host is lost.
    Lost,
    /// It does not run yet.
    Starting,
    /// It runs, and has not reported on this task for this long.
    Silent(Duration),
    /// The task is under way.
    Working,
    /// The task has succeeded.
    Done,
    /// The task has failed.
    Failed,
}

/// The state of the deployment that gives the app the new variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    /// There is none. An app without jobs gets it only after the final copy.
    None,
    /// It is paused, with the old jobs ordered to stop.
    Held,
    /// It is going forward or back.
    Running,
    /// Its release is the app's.
    TookEffect,
    /// The old release is the app's.
    RolledBack,
}

/// The observations from which the next step follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
pub struct Observed {
    /// The stored stage.
    pub stage: Stage,
    /// The time since it began.
    pub in_stage: Duration,
    /// The method, unless the source has not been examined.
    pub method: Option<Method>,
    /// Whether the user has asked to finish.
    pub finish: bool,
    /// Whether the user has ended the wait for the removal of the slot.
    pub skips_cleaning: bool,
    /// The time that the rehearsal took.
    pub rehearsal: Duration,
    /// The health of the new datastore, if it is there and the app has it.
    pub datastore: Option<Readiness>,
    /// The job.
    pub job: Job,
    /// The number of jobs that the move has had.
    pub jobs: u32,
    /// The time for which the job has had errors, or for which the app was busy when the job was done.
    pub delayed: Duration,
    /// Whether the app has another deployment or a one-off job, which a pause would cut short.
    pub is_busy: bool,
    /// Whether any job with the app's variables has not ended.
    pub has_writers: bool,
    /// The deployment.
    pub switch: Switch,
}

/// The reason why a move, or an attempt to finish it, does not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The job has reported it.
    Reported,
    /// The job has ended, or does not respond.
    JobLost,
    /// The job keeps meeting errors.
    Unwell,
    /// The new datastore was deleted or detached.
    ResourceGone,
    /// The new datastore did not start.
    NoDatastore,
    /// The app has stayed busy.
    Busy,
    /// A job of the app has not stopped, or has started since.
    Writers,
    /// The final copy takes far longer than it should.
    Slow,
    /// The deployment was rolled back.
    NotDeployed,
}

/// One step of a move. Each is one transaction, after any calls that can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Observe again later.
    Wait,
    /// End the earlier job's login, and request a new job.
    StartJob,
    /// Create the datastore, attach it without its variables, and enter `Creating`.
    Provision,
    /// Enter this stage.
    Enter(Stage),
    /// Create the paused deployment that stops the app's jobs, and enter `Stopping`.
    Stop,
    /// Let the deployment go on, or create it, and enter `Deploying`.
    Release,
    /// Turn the deployment back, withdraw the request to finish, and enter `Resuming`.
    Retreat(Cause),
    /// Turn the deployment back, record the failure, and enter `Cleaning`.
    GiveUp(Cause),
    /// Complete the operation if the deployment took effect, and otherwise delete the datastore.
    End,
}

/// Whether the move has work for a job in this stage.
#[must_use]
pub fn needs_job(stage: Stage, method: Option<Method>) -> bool {
    match stage {
        Stage::Copying => true,
        Stage::Creating | Stage::Deploying | Stage::Resuming => false,
        Stage::Ready | Stage::Cleaning => method == Some(Method::Follow),
        Stage::Checking | Stage::Preparing | Stage::Stopping | Stage::Finishing => method != Some(Method::Dump),
    }
}

/// Whether the move can be cancelled in this stage. In `Cleaning`, that ends the wait for the source.
#[must_use]
pub fn can_cancel(stage: Stage) -> bool {
    stage != Stage::Deploying
}

/// The next step.
#[must_use]
pub fn next(observed: &Observed) -> Step {
    let Observed { stage, method, switch, .. } = *observed;
    let is_paused = matches!(stage, Stage::Stopping | Stage::Finishing);
    let job = match observed.job {
        _ if !needs_job(stage, method) => Job::Done,
        Job::Silent(time) if time > if is_paused { PAUSE_SILENCE_MAX } else { SILENCE_MAX } => Job::Lost,
        job => job,
    };
    let needs_datastore = !matches!(stage, Stage::Checking | Stage::Deploying | Stage::Cleaning);
    let step = match stage {
        _ if needs_datastore && observed.datastore.is_none() => Step::GiveUp(Cause::ResourceGone),
        Stage::Checking | Stage::Creating | Stage::Copying | Stage::Ready => copy(observed, job),
        Stage::Preparing | Stage::Stopping | Stage::Finishing | Stage::Deploying => finish(observed, job),
        Stage::Resuming | Stage::Cleaning if matches!(switch, Switch::Held | Switch::Running) => Step::Wait,
        Stage::Resuming if method == Some(Method::Follow) => Step::Enter(Stage::Copying),
        Stage::Resuming => Step::Enter(Stage::Ready),
        Stage::Cleaning => match job {
            Job::Done | Job::Failed => Step::End,
            _ if observed.skips_cleaning || observed.in_stage > CLEANING_MAX => Step::End,
            Job::Absent | Job::Lost => Step::StartJob,
            Job::Starting | Job::Silent(_) | Job::Working => Step::Wait,
        },
    };
    match step {
        // A dump is older with each attempt.
        Step::Retreat(cause) if method == Some(Method::Dump) => Step::GiveUp(cause),
        step => step,
    }
}

/// The stages before the request to finish.
fn copy(observed: &Observed, job: Job) -> Step {
    match (observed.stage, job) {
        (Stage::Creating, _) => match observed.datastore {
            Some(Readiness::Ready) => Step::Enter(Stage::Copying),
            Some(Readiness::Starting { stalled }) if stalled <= DATASTORE_STALL_MAX => Step::Wait,
            _ => Step::GiveUp(Cause::NoDatastore),
        },
        (_, Job::Failed) => Step::GiveUp(Cause::Reported),
        (Stage::Checking, Job::Done) => Step::Provision,
        (Stage::Checking, _) if observed.in_stage > CHECK_MAX => Step::GiveUp(Cause::JobLost),
        // The client does not upload it again.
        (_, Job::Lost) if observed.method == Some(Method::Dump) => Step::GiveUp(Cause::JobLost),
        (_, Job::Lost) if observed.method == Some(Method::Copy) && observed.jobs >= REHEARSAL_JOBS_MAX => {
            Step::GiveUp(Cause::JobLost)
        }
        (_, Job::Absent | Job::Lost) => Step::StartJob,
        (Stage::Copying, Job::Done) => Step::Enter(Stage::Ready),
        (Stage::Ready, Job::Working) => Step::Enter(Stage::Copying),
        (Stage::Ready, Job::Done) if observed.finish => Step::Enter(Stage::Preparing),
        _ => Step::Wait,
    }
}

/// The stages from the request to finish to the end of the deployment.
fn finish(observed: &Observed, job: Job) -> Step {
    let Observed { in_stage, is_busy, has_writers, switch, .. } = *observed;
    let is_late = observed.delayed > DELAY_MAX;
    match (observed.stage, job) {
        (Stage::Deploying, _) => match switch {
            Switch::Held | Switch::Running => Step::Wait,
            Switch::TookEffect => Step::Enter(Stage::Cleaning),
            Switch::RolledBack | Switch::None => Step::Retreat(Cause::NotDeployed),
        },
        (_, Job::Failed) => Step::Retreat(Cause::Reported),
        (Stage::Preparing, Job::Done) if !is_busy => Step::Stop,
        (Stage::Preparing, Job::Done) if is_late => Step::Retreat(Cause::Busy),
        (Stage::Preparing, _) if is_late => Step::Retreat(Cause::Unwell),
        (Stage::Preparing, Job::Absent | Job::Lost) => Step::StartJob,
        (Stage::Preparing, _) => Step::Wait,
        _ if !matches!(switch, Switch::Held | Switch::None) => Step::Retreat(Cause::NotDeployed),
        // Its successor would first compare all tables again.
        (_, Job::Absent | Job::Lost | Job::Starting) | (Stage::Stopping, Job::Working) => Step::Retreat(Cause::JobLost),
        (Stage::Stopping, Job::Done) if !has_writers => Step::Enter(Stage::Finishing),
        (Stage::Stopping, _) if in_stage > PAUSE_SLACK => Step::Retreat(Cause::Writers),
        (Stage::Stopping, _) => Step::Wait,
        _ if has_writers || is_busy => Step::Retreat(Cause::Writers),
        (_, Job::Done) => Step::Release,
        _ if in_stage > 3 * observed.rehearsal + PAUSE_SLACK => Step::Retreat(Cause::Slow),
        _ => Step::Wait,
    }
}
