//! The deployment state machine: takes observed state and emits the next actions.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use stdx::{Instant, Machine};
use types::job::DownReason;

use super::{Command, Counts, Effect, Event, Observed, Order, Pause, Plan, Reason, Waiting, canary, plan, roll};
use crate::barrier::Overlap;
use crate::limits::{
    COMMAND_TIME_MAX, CRASHES_COUNTED_MAX, CRASHES_MAX, LET_GO_WAIT, ROLLBACK_STEP, START_SLACK, VERDICT_WAIT,
};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Forward,
    Back(Reason),
    Ended,
}

/// A deployment in progress.
///
/// Another controller can rebuild all of its state, except the time since which the new jobs have been healthy. That timer
/// restarts.
#[derive(Clone, Debug)]
pub struct Deployer {
    order: Order,
    phase: Phase,
    waiting: Option<Waiting>,
    /// Time since which all desired new jobs have been up without a failure.
    healthy_since: Option<Instant>,
    failures: usize,
    /// The last observation and its time, if no action was taken since.
    last: Option<(Instant, Observed)>,
    /// The next deadline.
    due: Option<Instant>,
}

impl Deployer {
    /// Starts a deployment, or resumes one begun by another controller. Progress is derived from the formations.
    #[must_use]
    pub fn new(order: Order) -> Deployer {
        Deployer {
            order,
            phase: Phase::Forward,
            waiting: None,
            healthy_since: None,
            failures: 0,
            last: None,
            due: None,
        }
    }

    /// Resumes a deployment that was already rolling back for the recorded reason.
    #[must_use]
    pub fn going_back(order: Order, why: String) -> Deployer {
        Deployer { phase: Phase::Back(Reason::Recorded { text: why }), ..Deployer::new(order) }
    }

    /// Returns the goal of the deployment.
    #[must_use]
    pub fn order(&self) -> &Order {
        &self.order
    }

    pub(super) fn goes_back(&self) -> bool {
        matches!(self.phase, Phase::Back(_))
    }

    /// Returns the condition that the deployment is waiting for.
    #[must_use]
    pub fn waiting(&self) -> Option<&Waiting> {
        self.waiting.as_ref()
    }

    /// Whether the deployment has ended.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    fn observe(&mut self, now: Instant, observed: Observed, effects: &mut Vec<Effect>) {
        let known = effects.len();
        self.due = None;
        self.track_health(now, &observed);
        match self.phase.clone() {
            Phase::Forward => self.forward(now, &observed, effects),
            Phase::Back(reason) => self.back(now, &observed, reason, effects),
            Phase::Ended => {}
        }
        let acted = effects[known..].iter().any(Effect::acts);
        if acted {
            // The result of the action must be observed first.
            (self.due, self.waiting, self.last) = (None, None, None);
        } else {
            self.last = Some((now, observed));
        }
    }

    /// Tracks how long the new jobs have been healthy.
    fn track_health(&mut self, now: Instant, observed: &Observed) {
        let failed = observed.failures.len() != self.failures;
        self.failures = observed.failures.len();
        if failed || roll::missing(observed).is_some() {
            self.healthy_since = None;
        }
        if roll::missing(observed).is_none() {
            self.healthy_since.get_or_insert(now);
        }
    }

    fn forward(&mut self, now: Instant, observed: &Observed, effects: &mut Vec<Effect>) {
        if let Some(reason) = self.broken(observed) {
            self.go_back(reason, effects);
            return;
        }
        if observed.pause == Pause::Paused {
            self.wait(Waiting::Resume, effects);
            return;
        }
        let next = plan(&self.order, observed);
        let ends = matches!(next, Plan::Done | Plan::LetGo(_));
        if !self.order.limit.is_zero() && !ends {
            if observed.all >= self.order.limit {
                self.go_back(Reason::Limit { waiting: self.waiting.clone(), after: self.order.limit }, effects);
                return;
            }
            self.due_in(now, self.order.limit - observed.all);
        }
        if let Some(left) = self.unsettled(now, observed, &next) {
            self.due_in(now, left);
            self.wait(Waiting::Settle { after: self.order.settle }, effects);
            return;
        }
        match next {
            Plan::Command => effects.push(Effect::RunCommand),
            Plan::Share(percent) => effects.push(Effect::SetShare(percent)),
            Plan::Set { old, new } => effects.push(Effect::SetFormations { old, new }),
            Plan::Hold { percent, left } => {
                self.due_in(now, left);
                self.wait(Waiting::Hold { percent }, effects);
            }
            Plan::Wait(waiting) => self.wait_at_most(now, observed, waiting, effects),
            Plan::LetGo(waiting) if self.waits_for_routers(now, observed, &waiting, effects) => {}
            Plan::LetGo(_) | Plan::Done => {
                self.phase = Phase::Ended;
                effects.push(Effect::Finish);
            }
        }
    }

    fn wait_at_most(&mut self, now: Instant, observed: &Observed, waiting: Waiting, effects: &mut Vec<Effect>) {
        let after = match waiting {
            Waiting::Command { .. } => COMMAND_TIME_MAX,
            _ => self.order.timeout + canary::held(&self.order, observed),
        };
        if observed.step >= after {
            let last = observed.failures.last().map(|failure| failure.reason.clone());
            self.go_back(Reason::StepTimeout { waiting, after, last }, effects);
        } else {
            self.due_in(now, after - observed.step);
            self.wait(waiting, effects);
        }
    }

    /// Remaining settle time before `next`, if `next` stops old jobs or ends the deployment.
    fn unsettled(&self, now: Instant, observed: &Observed, next: &Plan) -> Option<Duration> {
        let retires = match next {
            Plan::Set { old, .. } => observed.old.wanted.iter().any(|(one, count)| old.get(one) < Some(count)),
            // The last new job came after the last old one went.
            Plan::Done | Plan::LetGo(_) => {
                self.order.pace().overlap == Overlap::Forbidden || !self.order.exclusive.is_empty()
            }
            _ => false,
        };
        let comes = observed.new.wanted.values().any(|count| *count > 0);
        let healthy_since = self.healthy_since.map_or(Duration::ZERO, |since| now.since(since));
        (retires && comes && healthy_since < self.order.settle).then(|| self.order.settle - healthy_since)
    }

    fn back(&mut self, now: Instant, observed: &Observed, reason: Reason, effects: &mut Vec<Effect>) {
        if observed.share.is_some_and(|percent| percent > 0) {
            effects.push(Effect::SetShare(Some(0)));
            return;
        }
        let next = match &observed.command {
            Command::Running { .. } => {
                effects.push(Effect::StopCommand);
                return;
            }
            Command::Stopping => Plan::Wait(Waiting::Command { blocked: None }),
            Command::Over | Command::Wanted | Command::Failed { .. } => super::plan_back(&self.order, observed),
        };
        let timeout = ROLLBACK_STEP.max(self.order.start_timeout).min(self.order.timeout);
        match next {
            Plan::Set { old, new } => effects.push(Effect::SetFormations { old, new }),
            Plan::LetGo(waiting) if self.waits_for_routers(now, observed, &waiting, effects) => {}
            // Old and new jobs must never overlap, however long the last one takes to exit: its host kills it after the grace
            // period.
            Plan::Wait(waiting) if self.prevents_overlap(&waiting) => {
                self.wait(waiting, effects);
            }
            Plan::Wait(waiting) if observed.step < timeout => {
                self.due_in(now, timeout - observed.step);
                self.wait(waiting, effects);
            }
            Plan::Wait(waiting) => {
                effects.push(Effect::GiveUp(waiting));
                if roll::is_back(&self.order, observed) {
                    // The old formation is restored; the scheduler keeps starting its jobs after this deployment has ended.
                    self.phase = Phase::Ended;
                    effects.push(Effect::Fail(reason));
                } else {
                    effects.push(Effect::SetFormations { old: self.order.original.clone(), new: Counts::new() });
                }
            }
            Plan::LetGo(_) | Plan::Done | Plan::Command | Plan::Share(_) | Plan::Hold { .. } => {
                self.phase = Phase::Ended;
                effects.push(Effect::Fail(reason));
            }
        }
    }

    fn prevents_overlap(&self, waiting: &Waiting) -> bool {
        let Waiting::Down { process_type, .. } = waiting else { return false };
        self.order.pace().overlap == Overlap::Forbidden || self.order.exclusive.contains(process_type)
    }

    /// Whether to keep waiting for routers to drain jobs. A stuck router must not block the deployment.
    fn waits_for_routers(
        &mut self,
        now: Instant,
        seen: &Observed,
        waiting: &Waiting,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let keeps_waiting = seen.step < LET_GO_WAIT;
        if keeps_waiting {
            self.due_in(now, LET_GO_WAIT - seen.step);
            self.wait(waiting.clone(), effects);
        } else {
            effects.push(Effect::GiveUp(waiting.clone()));
        }
        keeps_waiting
    }

    fn due_in(&mut self, now: Instant, wait: Duration) {
        let at = now.after(wait);
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    fn wait(&mut self, waiting: Waiting, effects: &mut Vec<Effect>) {
        if self.waiting.as_ref() != Some(&waiting) {
            self.waiting = Some(waiting.clone());
            effects.push(Effect::Wait(waiting));
        }
    }

    fn go_back(&mut self, reason: Reason, effects: &mut Vec<Effect>) {
        self.phase = Phase::Back(reason.clone());
        (self.due, self.waiting, self.last) = (None, None, None);
        effects.push(Effect::Rollback(reason));
    }

    /// Returns the reason to roll back if the new release has failed.
    fn broken(&self, observed: &Observed) -> Option<Reason> {
        if let Command::Failed { job, reason } = &observed.command {
            return Some(Reason::Command { job: job.clone(), reason: reason.clone() });
        }
        let failures = &observed.failures;
        // Each job may fail once, for example while a dependency is starting: ten simultaneous failures are one incident.
        let others = observed.new.wanted.values().sum::<u32>().saturating_sub(1);
        let most = CRASHES_MAX.saturating_add(others).min(CRASHES_COUNTED_MAX);
        let last = failures.last()?;
        // A job that used its whole start timeout without responding will not respond next time either. The same holds for a job
        // that its host failed early because it was idle on the wrong port.
        let enough = self.order.start_timeout.min(VERDICT_WAIT);
        let hopeless =
            failures.iter().find(|f| matches!(f.reason, DownReason::Failed { .. }) && f.lived + START_SLACK >= enough);
        let count = u32::try_from(failures.len()).unwrap_or(u32::MAX);
        let failure = match hopeless {
            Some(failure) => failure,
            None if count >= most => last,
            None => return None,
        };
        Some(Reason::Crashed {
            process_type: failure.process_type.clone(),
            job: failure.job.clone(),
            count,
            reason: failure.reason.clone(),
        })
    }
}

impl Machine for Deployer {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Observed(observed) => self.observe(now, observed, effects),
            Event::Abort { by } if self.phase == Phase::Forward => self.go_back(Reason::Aborted { by }, effects),
            Event::Abort { .. } => {}
            Event::Tick => {
                if let Some((at, mut observed)) = self.last.take() {
                    if observed.pause == Pause::None {
                        observed.step += now.since(at);
                        observed.all += now.since(at);
                    }
                    self.observe(now, observed, effects);
                }
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.due
    }
}
