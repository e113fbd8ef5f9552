//! The end of a job (stopped, killed or exited) and the steps that follow.

use host_types::Fault;
use host_types::host::StopOrder;
use host_types::job::{DownReason, JobState, Lifecycle};
use stdx::Instant;

use super::{Effect, EndSignal, Job, Outcome, Phase};
use crate::limits;

impl Job {
    pub(super) fn stop(&mut self, now: Instant, order: StopOrder, effects: &mut Vec<Effect>) {
        if self.stop != Some(StopOrder::Kill) {
            self.stop = Some(order);
        }
        match self.phase {
            // A worker is busy with the job; the order is applied when it finishes.
            Phase::New | Phase::Preparing | Phase::Creating | Phase::Starting => {
                effects.push(Effect::Report(JobState::Stopping));
            }
            Phase::Waiting { .. } => {
                let reason = self.record.last_exit.clone().unwrap_or_else(never_started);
                self.down(reason, effects);
            }
            Phase::AwaitingClient { .. } => self.abandon(effects),
            Phase::Checking { .. } | Phase::Registering | Phase::Announcing { .. } | Phase::Up => {
                effects.push(Effect::StopHealth);
                effects.push(Effect::Report(JobState::Stopping));
                // A later daemon must not register the job again: it may have received SIGTERM by then.
                self.record.stopping = true;
                self.persist(effects);
                if order == StopOrder::Kill { self.kill(now, effects) } else { self.leave(now, effects) }
            }
            Phase::Paused => {
                // A frozen process cannot handle signals.
                self.let_go(effects);
                effects.push(Effect::Report(JobState::Stopping));
                if order == StopOrder::Kill { self.kill(now, effects) } else { self.end(now, effects) }
            }
            Phase::Draining { .. } | Phase::Ending { .. } if order == StopOrder::Kill => self.kill(now, effects),
            Phase::Draining { .. }
            | Phase::Ending { .. }
            | Phase::Killing { .. }
            | Phase::Cleaning { .. }
            | Phase::Down
            | Phase::Removed => {}
        }
    }

    /// Stop gracefully: drain requests first.
    fn leave(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        // A job that has just failed its check is deregistered, but may still have requests in flight.
        if self.registered || (self.facts.is_service && self.record.announced) {
            effects.push(Effect::MarkDraining { run: self.record.run });
            self.phase = Phase::Draining { until: now.after(self.facts.drain + limits::MARK_WAIT) };
        } else {
            self.end(now, effects);
        }
    }

    /// Continue a stop that the previous daemon began, from an unknown stage.
    pub(super) fn still_leaving(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.started = Some(now);
        self.stop.get_or_insert(StopOrder::Drain);
        self.registered = self.facts.is_service;
        effects.push(Effect::Report(JobState::Stopping));
        self.leave(now, effects);
    }

    pub(super) fn forget(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.forgotten = true;
        if self.phase == Phase::Down {
            self.remove(effects);
        } else if self.stop.is_none() {
            self.stop(now, StopOrder::Drain, effects);
        }
    }

    fn remove(&mut self, effects: &mut Vec<Effect>) {
        self.phase = Phase::Removed;
        effects.push(Effect::Remove);
    }

    /// Send SIGTERM and start the grace period.
    pub(super) fn end(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.deregister(effects);
        effects.push(Effect::Signal { run: self.record.run, signal: EndSignal::Term });
        self.phase = Phase::Ending { until: now.after(self.facts.grace) };
    }

    pub(super) fn kill(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.deregister(effects);
        effects.push(Effect::Signal { run: self.record.run, signal: EndSignal::Kill });
        self.phase = Phase::Killing { until: now.after(limits::KILL_AGAIN) };
    }

    /// End a job whose first health check never passed, or that stayed unhealthy. A slow start with a volume goes on: the next job
    /// would find half of the data, or begin the same recovery again.
    pub(super) fn never_healthy(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let limit = self.facts.check.unwrap_or_default();
        let why = if self.last_check.is_empty() { "no answer yet" } else { &self.last_check };
        let reason = format!("did not pass its health check within {} s: {why}", limit.as_secs());
        let reason = Fault::HealthCheckFailed.stamp(&reason);
        if !self.facts.keeps_data || self.record.announced {
            return self.doom(now, reason, effects);
        }
        self.phase = Phase::Checking { until: now.after(limit + limits::CHECK_SLACK) };
        self.requests = None;
        self.watch_health(effects);
        if self.overdue.replace(reason).is_none() {
            effects.push(Effect::Report(JobState::Starting));
        }
    }

    /// End the job and record `reason`.
    pub(super) fn doom(&mut self, now: Instant, reason: String, effects: &mut Vec<Effect>) {
        self.doomed = Some(DownReason::Failed { reason });
        effects.push(Effect::StopHealth);
        self.end(now, effects);
    }

    /// Kill without a grace period, in which the job would use even more.
    pub(super) fn too_much(&mut self, now: Instant, reason: String, effects: &mut Vec<Effect>) {
        let runs = matches!(
            self.phase,
            Phase::Checking { .. }
                | Phase::Registering
                | Phase::Announcing { .. }
                | Phase::Up
                | Phase::Paused
                | Phase::Draining { .. }
                | Phase::Ending { .. }
        );
        if runs {
            self.let_go(effects);
            self.doomed = Some(DownReason::Failed { reason: Fault::ScratchFull.stamp(&reason) });
            effects.push(Effect::StopHealth);
            self.kill(now, effects);
        }
    }

    /// A stop order came before the program ran.
    pub(super) fn abandon(&mut self, effects: &mut Vec<Effect>) {
        effects.push(Effect::Report(JobState::Stopping));
        self.clean(Outcome::Ended(never_started()), effects);
    }

    pub(super) fn ended(&mut self, now: Instant, reason: DownReason, effects: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Cleaning { .. } | Phase::Waiting { .. } | Phase::Down | Phase::Removed) {
            return;
        }
        if self.started.is_some_and(|at| now.since(at) >= limits::STABLE_AFTER) {
            self.backoff.reset();
        }
        if self.started.is_some_and(|at| now.since(at) >= limits::CRASH_LOOP_RUN) {
            self.recent_restarts = 0;
        }
        effects.push(Effect::StopHealth);
        let reason = self.doomed.take().unwrap_or(reason);
        self.clean(Outcome::Ended(reason), effects);
    }

    pub(super) fn clean(&mut self, outcome: Outcome, effects: &mut Vec<Effect>) {
        // Deregister first: until then routers send requests to a dead backend.
        self.deregister(effects);
        self.phase = Phase::Cleaning { outcome };
        effects.push(Effect::Clean { run: self.record.run });
    }

    pub(super) fn cleaned(&mut self, now: Instant, outcome: Outcome, effects: &mut Vec<Effect>) {
        match outcome {
            Outcome::Ended(reason) if self.stop.is_some() || self.facts.lifecycle != Lifecycle::System => {
                self.down(reason, effects);
            }
            Outcome::Retry(reason) if self.stop.is_some() => self.down(reason, effects),
            Outcome::Again if self.stop.is_some() => self.down(DownReason::Lost, effects),
            Outcome::Again => self.begin(now, effects),
            Outcome::Ended(reason) | Outcome::Retry(reason) => {
                if self.record.begun {
                    self.record.restarts = self.record.restarts.saturating_add(1);
                    self.recent_restarts = self.recent_restarts.saturating_add(1);
                }
                self.record.last_exit = Some(reason);
                self.phase = Phase::Waiting { until: now.after(self.backoff.next(&mut self.rng)) };
                self.persist(effects);
                effects.push(Effect::Report(JobState::Starting));
            }
        }
    }

    /// The number of restarts in place since the job last ran for a while.
    #[must_use]
    pub fn recent_restarts(&self) -> u32 {
        self.recent_restarts
    }

    fn down(&mut self, reason: DownReason, effects: &mut Vec<Effect>) {
        self.record.ended = Some(reason.clone());
        self.phase = Phase::Down;
        self.persist(effects);
        effects.push(Effect::Report(JobState::Down(reason)));
        if self.forgotten {
            self.remove(effects);
        }
    }
}

fn never_started() -> DownReason {
    DownReason::Failed { reason: "stopped before it started".to_owned() }
}
