//! Decides the steps of a move of volumes to another host.
//!
//! ```text
//!  Copying --Hold--> Stopping --Seal--> Installing --Switch--> Starting --> Complete
//!   ^    |              |                   |
//!   +----|----Retry-----+-------------------+
//!        +----Fail------+-------------------+--> Failed
//! ```
//!
//! The source has the volumes until [`Step::Switch`], which is one transaction. Every earlier failure releases the hold,
//! so the jobs run again where they were. A transfer belongs to one controller and is not stored: its successor
//! retries, and the hosts resume from the data that the target has.
//!
//! Invariant: a switch follows a final pass that ran without jobs, under a hold that has not been released since.
//!
//! The promotion of a standby whose source has failed is the second half of a move. It begins with the hold, and has no pass.

pub mod placement;

use core::time::Duration;

use types::cell::MovePhase;

/// A live pass this short leaves few enough changes for the final one.
const SHORT_PASS: Duration = Duration::from_millis(500);

/// Live passes after which the jobs are stopped, however fast they write.
const PASSES_MAX: u32 = 10;

/// The age up to which a pass is recent enough to stop the jobs after it.
const FRESH_PASS: Duration = Duration::from_secs(5);

/// Timeouts for a pass without progress. A live pass begins and ends with a sync of a whole disk.
const LIVE_SILENCE_MAX: Duration = Duration::from_mins(15);
const FINAL_SILENCE_MAX: Duration = Duration::from_mins(1);

/// Timeout for the scheduler to order the jobs to stop.
const STOP_ORDER_WAIT: Duration = Duration::from_secs(30);

/// Timeout for the jobs to be up on the target, after which the move ends without them.
const START_WAIT: Duration = Duration::from_mins(2);

/// The number of times that one move may stop the jobs; each is an outage.
pub const STOPS_MAX: u32 = 10;

/// Consecutive failures after which a drain's move fails, so that the drain can choose another target.
const DRAIN_FAILURES_MAX: u32 = 8;

/// The state of a move and of its surroundings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The stored phase.
    pub phase: MovePhase,
    /// The time since this controller first saw the phase.
    pub in_phase: Duration,
    /// The most serious obstacle, if there is one.
    pub obstacle: Option<Obstacle>,
    /// Whether this move holds all of its volumes.
    pub is_held: bool,
    /// The jobs that mount the volumes on the source.
    pub users: Users,
    /// This controller's transfer for the stored attempt.
    pub transfer: Transfer,
    /// Whether the backoff after the last failure is over.
    pub may_retry: bool,
    /// The failures since the last complete pass.
    pub failures: u32,
    /// The number of times that the jobs were stopped.
    pub stops: u32,
    /// Whether a drain started the move.
    pub for_drain: bool,
    /// Whether the stopped jobs have successors that are up on the target.
    pub jobs_are_up: bool,
}

/// A condition that keeps a move from advancing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The jobs should not be stopped yet, as during a deployment. Copying continues.
    Busy,
    /// A failure that may pass, such as an unreachable host or a full disk.
    Transient,
    /// A failure that a retry would not cure, or a cancellation.
    Permanent,
}

/// The jobs that mount the volumes. The first variant that applies to any of them counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Users {
    /// A job was ordered to stop, and has not ended.
    Stopping,
    /// A one-off job, which a hold does not stop.
    OneOff,
    /// Service jobs.
    Running,
    /// No job.
    None,
}

/// The state of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// There is none.
    Closed,
    /// A pass is running.
    Busy {
        /// The time since its last progress.
        silent: Duration,
    },
    /// No pass is running, and the final one has not begun.
    Idle(Passes),
    /// The final pass is complete.
    Sealed,
}

/// The complete live passes of a transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Passes {
    /// Their number.
    pub count: u32,
    /// The duration of the last one.
    pub last: Duration,
    /// The duration of the one before it.
    pub previous: Duration,
    /// The time since the last one ended.
    pub idle: Duration,
}

impl Passes {
    /// Whether another live pass would not make the final one much shorter.
    fn have_converged(self) -> bool {
        let has_stalled = self.last * 5 >= self.previous * 4;
        self.count >= PASSES_MAX || (self.count >= 2 && (self.last <= SHORT_PASS || has_stalled))
    }
}

/// The next action. Each change of the store is guarded by the records that were observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Observe again soon.
    Wait,
    /// Begin a new attempt, and open its transfer.
    Connect,
    /// Start a pass while the jobs run.
    LivePass,
    /// Hold the volumes, which stops their jobs.
    Hold,
    /// Start the final pass.
    FinalPass,
    /// Record that the target's copy is complete.
    Seal,
    /// Have the target install its copy. Then make it the volumes' host, and release the hold.
    Switch,
    /// End the move with success.
    Complete,
    /// End the attempt, release the hold, and copy again after a backoff.
    Retry(Cause),
    /// Release the hold, and end the move.
    Fail(Cause),
}

/// The reason for a retry or a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The observed obstacle.
    Obstacle,
    /// A pass made no progress.
    Stalled,
    /// The transfer or the hold was lost, as when the controller restarts.
    Interrupted,
    /// A job that mounts a volume did not stop.
    JobsRun,
}

/// Choose the next step.
#[must_use]
pub fn next(observed: &Observed) -> Step {
    let step = match (observed.phase, observed.obstacle) {
        (MovePhase::Complete | MovePhase::Failed, _) => Step::Wait,
        (MovePhase::Starting, _) if observed.jobs_are_up || observed.in_phase >= START_WAIT => Step::Complete,
        (MovePhase::Starting, _) => Step::Wait,
        (_, Some(Obstacle::Permanent)) => Step::Fail(Cause::Obstacle),
        (MovePhase::Copying, _) if observed.transfer == Transfer::Closed && !observed.may_retry => Step::Wait,
        (_, Some(Obstacle::Transient)) => Step::Retry(Cause::Obstacle),
        (MovePhase::Copying, _) => copying(observed),
        (MovePhase::Stopping | MovePhase::Installing, _) => held(observed),
    };
    let is_exhausted = observed.stops >= STOPS_MAX || (observed.for_drain && observed.failures >= DRAIN_FAILURES_MAX);
    match step {
        // A release would start the successors of jobs that still have the volumes open.
        Step::Retry(_) | Step::Fail(_) if observed.is_held && observed.users == Users::Stopping => Step::Wait,
        Step::Retry(cause) if is_exhausted => Step::Fail(cause),
        step => step,
    }
}

/// Choose the next step of a promotion. It has no source to fall back on, so it retries in place.
#[must_use]
pub fn next_of_promotion(observed: &Observed) -> Step {
    match (observed.phase, observed.obstacle) {
        (MovePhase::Complete | MovePhase::Failed | MovePhase::Starting, _) => next(observed),
        (_, Some(Obstacle::Permanent)) => Step::Fail(Cause::Obstacle),
        _ if !observed.is_held => Step::Fail(Cause::Interrupted),
        (MovePhase::Stopping, None) if observed.users == Users::None => Step::Seal,
        (MovePhase::Installing, None) if observed.may_retry => Step::Switch,
        _ => Step::Wait,
    }
}

fn copying(observed: &Observed) -> Step {
    match observed.transfer {
        Transfer::Closed => Step::Connect,
        Transfer::Busy { silent } if silent >= LIVE_SILENCE_MAX => Step::Retry(Cause::Stalled),
        Transfer::Busy { .. } => Step::Wait,
        Transfer::Idle(passes) if !passes.have_converged() || passes.idle >= FRESH_PASS => Step::LivePass,
        Transfer::Idle(_) if observed.obstacle.is_some() || observed.users == Users::OneOff => Step::Wait,
        Transfer::Idle(_) => Step::Hold,
        Transfer::Sealed => Step::Retry(Cause::Interrupted),
    }
}

fn held(observed: &Observed) -> Step {
    if !observed.is_held {
        return Step::Retry(Cause::Interrupted);
    }
    match (observed.phase, observed.transfer, observed.users) {
        (MovePhase::Installing, _, Users::None) => Step::Switch,
        (MovePhase::Installing, ..) => Step::Retry(Cause::JobsRun),
        (_, Transfer::Closed, _) => Step::Retry(Cause::Interrupted),
        (_, Transfer::Idle(_), Users::None) => Step::FinalPass,
        (_, Transfer::Idle(_), Users::Stopping) => Step::Wait,
        (_, Transfer::Idle(_), Users::Running) if observed.in_phase < STOP_ORDER_WAIT => Step::Wait,
        (_, Transfer::Busy { silent }, Users::None) if silent >= FINAL_SILENCE_MAX => Step::Retry(Cause::Stalled),
        (_, Transfer::Busy { .. }, Users::None) => Step::Wait,
        (_, Transfer::Sealed, Users::None) => Step::Seal,
        _ => Step::Retry(Cause::JobsRun),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promotion_waits_for_the_old_jobs_and_never_falls_back_to_the_source() {
        let stopped = Observed {
            phase: MovePhase::Stopping,
            in_phase: Duration::from_secs(3_600),
            obstacle: None,
            is_held: true,
            users: Users::None,
            transfer: Transfer::Closed,
            may_retry: true,
            failures: 99,
            stops: 99,
            for_drain: false,
            jobs_are_up: false,
        };
        for (observed, expected) in [
            (stopped, Step::Seal),
            (Observed { users: Users::Running, ..stopped }, Step::Wait),
            (Observed { phase: MovePhase::Installing, ..stopped }, Step::Switch),
            (Observed { phase: MovePhase::Installing, may_retry: false, ..stopped }, Step::Wait),
            (Observed { is_held: false, ..stopped }, Step::Fail(Cause::Interrupted)),
            (Observed { obstacle: Some(Obstacle::Permanent), ..stopped }, Step::Fail(Cause::Obstacle)),
        ] {
            assert_eq!(next_of_promotion(&observed), expected, "{observed:?}");
        }
    }
}
