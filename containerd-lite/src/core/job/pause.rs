//! Pausing and resuming a job by freezing its processes.

use host_types::job::JobState;
use stdx::Instant;

use super::{Effect, Hold, Job, Phase};

impl Job {
    /// Whether the job is frozen or being frozen.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.phase == Phase::Paused
    }

    pub(super) fn hold(&mut self, now: Instant, hold: Hold, effects: &mut Vec<Effect>) {
        let serves =
            matches!(self.phase, Phase::Checking { .. } | Phase::Registering | Phase::Announcing { .. } | Phase::Up);
        match hold {
            Hold::Pause if serves => {
                // A frozen job would accept requests and never respond, so it gets none. That is not a health failure.
                effects.push(Effect::StopHealth);
                self.deregister(effects);
                self.phase = Phase::Paused;
                self.record.paused = true;
                self.persist(effects);
                effects.push(Effect::Freeze { run: self.record.run });
                effects.push(Effect::Report(JobState::Starting));
            }
            Hold::Resume if self.phase == Phase::Paused => {
                self.let_go(effects);
                self.persist(effects);
                if self.record.announced {
                    self.watch_health(effects);
                    self.healthy(now, effects);
                } else {
                    self.started(now, effects);
                }
            }
            // Already in the requested state, or unable to enter it; the caller checks which.
            Hold::Pause | Hold::Resume => {}
        }
    }

    /// The previous daemon paused the job, and may have died before freezing the cgroup.
    pub(super) fn still_paused(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.started = Some(now);
        self.phase = Phase::Paused;
        // It may also have died before deregistering the job.
        effects.push(Effect::Deregister);
        effects.push(Effect::Freeze { run: self.record.run });
        effects.push(Effect::Report(JobState::Starting));
    }

    /// Thaw the job if it is paused.
    pub(super) fn let_go(&mut self, effects: &mut Vec<Effect>) {
        if std::mem::take(&mut self.record.paused) {
            effects.push(Effect::Thaw { run: self.record.run });
        }
    }
}
