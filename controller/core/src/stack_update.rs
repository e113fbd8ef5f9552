//! Decides the next action of a stack update from its record and the state of its current step.
//!
//! Invariants: one step runs at a time. None begins after a failure, behind a closed health gate, or without the consent that it
//! needs. A host is told to reboot only while the gate is open. Every wait for the cluster has a limit.

mod plan;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

pub use plan::{APPS_MAX, Candidate, checked, is_check_due, leave_out_layers, plan, postpone, stage, windows_after};
use types::stack_update::{REBOOT_MS_MAX, StackUpdate, StepKind, StepState, UpdateStep};

const MINUTE_MS: u64 = 60_000;

/// The wait for a closed health gate, as in `slipway upgrade`, and for an object that is busy.
pub const WAIT_MS_MAX: u64 = 5 * MINUTE_MS;

/// The wait for the jobs of a host to leave it, including one-off jobs.
pub const DRAIN_MS_MAX: u64 = 15 * MINUTE_MS;

/// The time after its start from which a scheduled update interrupts nothing any more.
pub const WINDOW_MS: u64 = 4 * 60 * MINUTE_MS;

/// The state of a step's object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The step can begin. For a host whose step has begun: it is drained, and can be told to reboot.
    Ready {
        /// The things with a single copy that this interrupts.
        interrupts: Option<String>,
    },
    /// It cannot begin yet. For a host whose step has begun: these jobs have not left it.
    Busy(String),
    /// There is nothing to do any more.
    Unneeded(String),
    /// It cannot be done.
    Impossible(String),
    /// Work with time limits of its own is in progress.
    Working(String),
    /// The work is over, and the object is not yet as it was before.
    Recovering(String),
    /// It has succeeded.
    Succeeded {
        /// Whether a verdict can still undo it.
        is_watched: bool,
    },
    /// It has failed.
    Failed(String),
    /// A step that has failed has left its release running.
    NeedsRollback,
    /// Nothing more happens to a step that has failed. The text says what runs now.
    Settled(String),
}

/// The observations for one decision.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    /// The watched steps whose verdict is final: the index of each, and its failure.
    pub verdicts: Vec<(usize, Option<String>)>,
    /// The state of the [`current`] step.
    pub progress: Option<Progress>,
    /// The problem that closes the health gate. It is read if [`is_gated`].
    pub obstacle: Option<String>,
}

/// The next thing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing, for a moment.
    Wait,
    /// Store this record.
    Record(Box<StackUpdate>),
    /// Start the step with this index, and store this record in the same transaction.
    Begin(usize, Box<StackUpdate>),
    /// Tell the host of this step to reboot.
    Reboot(usize),
    /// Deploy the release that this step has replaced.
    RollBack(usize),
    /// Store this record with the time of the end.
    End(Box<StackUpdate>),
}

/// The reason why a step is left out for lack of consent.
fn refusal(interrupts: &str) -> String {
    format!(
        "it would interrupt {interrupts}; --allow-downtime consents to that once, and `slipway stack set downtime=allow` always"
    )
}

/// The watched step whose verdict the step at `index` waits for.
fn awaited(update: &StackUpdate, index: usize) -> Option<&UpdateStep> {
    let next = &update.steps[index];
    let goes_first = |step: &UpdateStep| step.is_first || (step.kind, step.stage) < (next.kind, next.stage);
    update.steps.iter().find(|step| step.state == StepState::Watched && goes_first(step))
}

/// The index of the step that the next decision is about.
#[must_use]
pub fn current(update: &StackUpdate) -> Option<usize> {
    let first = |states: &[StepState]| update.steps.iter().position(|step| states.contains(&step.state));
    if let Some(index) = first(&[StepState::Undoing]).or(first(&[StepState::Running, StepState::Rebooting])) {
        return Some(index);
    }
    first(&[StepState::Pending]).filter(|index| update.error.is_none() && awaited(update, *index).is_none())
}

/// Whether the decision about a step depends on the health gate.
#[must_use]
pub fn is_gated(step: &UpdateStep) -> bool {
    step.state == StepState::Pending || step.kind == StepKind::Host
}

/// The record after a step has entered a state. A failure stops the update.
#[must_use]
pub fn with_state(
    update: &StackUpdate,
    index: usize,
    (state, detail): (StepState, String),
    now_ms: u64,
) -> StackUpdate {
    let mut new = StackUpdate { waiting: None, waiting_since_ms: None, ..update.clone() };
    let step = &mut new.steps[index];
    (step.state, step.detail, step.since_ms) = (state, detail, now_ms);
    if matches!(state, StepState::Failed | StepState::Undoing) && new.error.is_none() {
        new.error = Some(format!("the step \"{}\" has failed", step.title()));
    }
    // Another app has to try those layers.
    if step.is_first && matches!(state, StepState::Unneeded | StepState::LeftOut) {
        let layer_set = step.layer_set;
        if let Some(next) =
            new.steps.iter_mut().find(|one| one.state == StepState::Pending && one.layer_set == layer_set)
        {
            next.is_first = true;
        }
    }
    new
}

/// The next action of an update that has its steps.
#[must_use]
pub fn next(update: &StackUpdate, seen: &Seen) -> Action {
    assert!(update.planned_ms.is_some() && update.ended_ms.is_none(), "only a running update has a next action");
    if !seen.verdicts.is_empty() {
        let mut new = update.clone();
        for (index, failure) in &seen.verdicts {
            let state = failure.clone().map_or((StepState::Done, String::new()), |why| (StepState::Undoing, why));
            new = with_state(&new, *index, state, seen.now_ms);
        }
        return Action::Record(Box::new(new));
    }
    let Some(index) = current(update) else { return between_steps(update) };
    let progress = seen.progress.clone().expect("the current step was observed");
    let decision = Decision { update, seen, index, step: &update.steps[index] };
    match (decision.step.state, decision.step.kind) {
        (StepState::Pending, _) => decision.before(progress),
        (StepState::Undoing, _) => decision.undoing(progress),
        (StepState::Running, StepKind::Host) => decision.draining(progress),
        (StepState::Rebooting, _) => decision.rebooting(progress),
        _ => decision.running(progress),
    }
}

fn between_steps(update: &StackUpdate) -> Action {
    let watched = Vec::from_iter(update.steps.iter().filter(|step| step.state == StepState::Watched));
    if let Some(last) = watched.last().filter(|_| !update.is_cancelled) {
        return wait(update, format!("the verdict on the new release of {}", last.name), None);
    }
    let mut new = StackUpdate { waiting: None, waiting_since_ms: None, ..update.clone() };
    for step in &mut new.steps {
        match step.state {
            StepState::Pending => step.state = StepState::Unfinished,
            StepState::Watched => (step.state, step.detail) = (StepState::Done, "its watch continues".to_string()),
            _ => {}
        }
    }
    Action::End(Box::new(new))
}

fn wait(update: &StackUpdate, text: String, waiting_since_ms: Option<u64>) -> Action {
    if update.waiting.as_ref() == Some(&text) && update.waiting_since_ms == waiting_since_ms {
        return Action::Wait;
    }
    Action::Record(Box::new(StackUpdate { waiting: Some(text), waiting_since_ms, ..update.clone() }))
}

/// One decision about the current step.
struct Decision<'a> {
    update: &'a StackUpdate,
    seen: &'a Seen,
    index: usize,
    step: &'a UpdateStep,
}

impl Decision<'_> {
    fn after(&self, state: StepState, detail: String) -> StackUpdate {
        with_state(self.update, self.index, (state, detail), self.seen.now_ms)
    }

    fn enter(&self, state: StepState, detail: String) -> Action {
        Action::Record(Box::new(self.after(state, detail)))
    }

    /// Wait, unless that has lasted for the limit.
    fn wait_for(&self, text: &str, limit_ms: u64) -> Option<Action> {
        let since_ms = self.update.waiting_since_ms.unwrap_or(self.seen.now_ms);
        if self.seen.now_ms.abs_diff(since_ms) >= limit_ms {
            return None;
        }
        Some(wait(self.update, text.to_string(), Some(since_ms)))
    }

    fn plan_age_ms(&self) -> u64 {
        self.seen.now_ms.saturating_sub(self.update.planned_ms.unwrap_or_default())
    }

    fn step_age_ms(&self) -> u64 {
        self.seen.now_ms.abs_diff(self.step.since_ms)
    }

    /// Wait while the health gate is closed, and stop the update if that lasts.
    fn at_gate(&self) -> Option<Action> {
        let obstacle = self.seen.obstacle.as_ref()?;
        Some(self.wait_for(&format!("a healthy cluster: {obstacle}"), WAIT_MS_MAX).unwrap_or_else(|| {
            let error = self.update.error.clone().or(Some(format!("the cluster is not healthy: {obstacle}")));
            Action::Record(Box::new(StackUpdate { error, ..self.after(StepState::Unfinished, String::new()) }))
        }))
    }

    /// The reason why these things may not be interrupted now.
    fn objection(&self, interrupts: Option<&str>) -> Option<String> {
        let what = interrupts?;
        if !self.update.allows_downtime {
            return Some(refusal(what));
        }
        let is_late = self.update.is_scheduled && self.seen.now_ms.saturating_sub(self.update.began_ms) > WINDOW_MS;
        is_late.then(|| format!("it would interrupt {what}, more than four hours after the start of the window"))
    }

    fn before(&self, progress: Progress) -> Action {
        if let Some(action) = self.at_gate() {
            return action;
        }
        match progress {
            Progress::Ready { interrupts } => match self.objection(interrupts.as_deref()) {
                Some(objection) => {
                    let mut new = self.after(StepState::LeftOut, objection);
                    new.steps[self.index].interrupts = interrupts;
                    Action::Record(Box::new(new))
                }
                None => {
                    let mut new = self.after(StepState::Running, String::new());
                    new.steps[self.index].interrupts = interrupts;
                    Action::Begin(self.index, Box::new(new))
                }
            },
            // It was so at the time of the plan too. Many such apps would use up the window.
            Progress::Busy(why) if why == self.step.detail && self.plan_age_ms() >= WAIT_MS_MAX => {
                self.enter(StepState::LeftOut, why)
            }
            Progress::Busy(why) => self
                .wait_for(&format!("{}: {why}", self.step.name), WAIT_MS_MAX)
                .unwrap_or_else(|| self.enter(StepState::LeftOut, why)),
            other => self.outcome(other),
        }
    }

    fn running(&self, progress: Progress) -> Action {
        match progress {
            // A deployment ends by itself.
            Progress::Working(text) | Progress::Recovering(text) if self.update.is_cancelled => {
                self.enter(StepState::Unfinished, format!("it was waiting for {text}"))
            }
            other => self.outcome(other),
        }
    }

    fn draining(&self, progress: Progress) -> Action {
        let interrupts = match progress {
            Progress::Ready { .. } | Progress::Busy(_) if self.update.error.is_some() => {
                return self.enter(StepState::Unfinished, String::new());
            }
            Progress::Busy(jobs) if self.step_age_ms() < DRAIN_MS_MAX => {
                return wait(self.update, format!("the jobs on {}: {jobs}", self.step.name), None);
            }
            Progress::Busy(jobs) => Some(format!("the jobs that have not left it: {jobs}")),
            Progress::Ready { interrupts } => interrupts,
            other => return self.outcome(other),
        };
        if let Some(objection) = self.objection(interrupts.as_deref()) {
            return self.enter(StepState::LeftOut, objection);
        }
        self.at_gate().unwrap_or_else(|| {
            let mut new = self.after(StepState::Rebooting, String::new());
            new.steps[self.index].interrupts = interrupts;
            Action::Record(Box::new(new))
        })
    }

    fn rebooting(&self, progress: Progress) -> Action {
        let missing = match (progress, &self.seen.obstacle) {
            (Progress::Ready { .. }, _) if self.update.error.is_some() => {
                return self.enter(StepState::Unfinished, String::new());
            }
            (Progress::Ready { .. }, None) if self.step_age_ms() < REBOOT_MS_MAX => return Action::Reboot(self.index),
            (Progress::Ready { .. }, None) => "the host to accept the request".to_string(),
            (Progress::Ready { .. } | Progress::Succeeded { .. }, Some(obstacle)) => {
                format!("a healthy cluster: {obstacle}")
            }
            (Progress::Recovering(text), _) => text,
            (other, _) => return self.outcome(other),
        };
        if self.step_age_ms() < REBOOT_MS_MAX {
            return wait(self.update, missing, None);
        }
        self.enter(StepState::Failed, format!("it has waited {} minutes for {missing}", REBOOT_MS_MAX / MINUTE_MS))
    }

    fn undoing(&self, progress: Progress) -> Action {
        let failed = |text: &str| self.enter(StepState::Failed, format!("{}; {text}", self.step.detail));
        match progress {
            Progress::NeedsRollback => Action::RollBack(self.index),
            Progress::Settled(text) => failed(&text),
            _ if self.step_age_ms() >= REBOOT_MS_MAX => failed("its rollback has not ended yet"),
            _ => wait(self.update, format!("the rollback of {}", self.step.name), None),
        }
    }

    /// The action for the kinds of progress that mean the same in every state.
    fn outcome(&self, progress: Progress) -> Action {
        match progress {
            Progress::Unneeded(why) => self.enter(StepState::Unneeded, why),
            Progress::Impossible(why) => self.enter(StepState::LeftOut, why),
            Progress::Working(text) => wait(self.update, text, None),
            Progress::Recovering(text) => self.wait_for(&text, REBOOT_MS_MAX).unwrap_or_else(|| {
                self.enter(StepState::Failed, format!("it has waited {} minutes for {text}", REBOOT_MS_MAX / MINUTE_MS))
            }),
            Progress::Succeeded { is_watched: true } => self.enter(StepState::Watched, String::new()),
            Progress::Succeeded { is_watched: false } => self.enter(StepState::Done, String::new()),
            Progress::Failed(why) if matches!(self.step.kind, StepKind::App | StepKind::Datastore) => {
                self.enter(StepState::Undoing, why)
            }
            Progress::Failed(why) => self.enter(StepState::Failed, why),
            Progress::Ready { .. } | Progress::Busy(_) | Progress::NeedsRollback | Progress::Settled(_) => {
                unreachable!("{progress:?} does not fit the state {:?}", self.step.state)
            }
        }
    }
}
