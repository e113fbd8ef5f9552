//! The deployment state machine: takes observed state and emits the next actions.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::time::Duration;

use stdx::{Instant, Machine};
use types::job::DownReason;
use types::{Fault, ProcessType};

use super::conflict::Conflict;
use super::{
    Command, Counts, Effect, Event, Failure, Observed, Order, Pause, Plan, Reason, Waiting, canary, plan, roll,
};
use crate::barrier::Overlap;
use crate::limits::{
    COMMAND_TIME_MAX, CRASHES_COUNTED_MAX, CRASHES_MAX, LET_GO_WAIT, ROLLBACK_STEP, START_SLACK, VERDICT_WAIT,
};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Forward,
    Back(Reason),
    /// A slow job is left running, and the other jobs are started without waiting for it.
    Leaving(Reason),
    Ended,
}

/// A deployment in progress.
///
/// Another controller can rebuild all of its state, except the times since which the new jobs have been up. Those timers
/// restart.
#[derive(Clone, Debug)]
pub struct Deployer {
    order: Order,
    phase: Phase,
    waiting: Option<Waiting>,
    /// Time since which all desired new jobs have been up without a failure.
    healthy_since: Option<Instant>,
    /// The number of new jobs that must warm up, and the time since which they have all been up without a failure.
    warm_since: Option<(u32, Instant)>,
    failures: usize,
    conflict: Conflict,
    /// Whether a job of a one-way deployment has been up, and so may have answered a request.
    has_served: bool,
    /// Whether this controller has observed the deployment before.
    has_looked: bool,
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
            warm_since: None,
            failures: 0,
            conflict: Conflict::default(),
            has_served: false,
            has_looked: false,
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

    /// Returns the process types whose old jobs were stopped early, because new ones failed beside them.
    pub fn gave_way(&self) -> impl Iterator<Item = &ProcessType> {
        self.conflict.gave_way.iter()
    }

    /// Whether the deployment has ended.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    fn observe(&mut self, now: Instant, observed: Observed, effects: &mut Vec<Effect>) {
        let known = effects.len();
        self.due = None;
        self.track_writers(&observed);
        self.track_health(now, &observed);
        match self.phase.clone() {
            Phase::Forward => self.forward(now, &observed, effects),
            Phase::Back(reason) => self.back(now, &observed, reason, effects),
            Phase::Leaving(reason) => self.leave_running(&observed, reason, effects),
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

    /// Tracks whether a job of a one-way deployment may have written.
    fn track_writers(&mut self, observed: &Observed) {
        let (first, new) = (self.order.checked_first(), &observed.new);
        let is_first_look = !core::mem::replace(&mut self.has_looked, true);
        // A job that has failed under an earlier controller may have been up. One without a check writes as soon as it runs.
        let may_have_been_up = !observed.failures.is_empty() && (is_first_look || first.is_empty());
        let has_others =
            !first.is_empty() && new.wanted.iter().any(|(one, count)| *count > 0 && !first.contains_key(one));
        self.has_served |= self.order.is_one_way && (new.up() > 0 || may_have_been_up || has_others);
    }

    /// Tracks how long the new jobs have been healthy.
    fn track_health(&mut self, now: Instant, observed: &Observed) {
        self.conflict.observe(now, observed, self.failures);
        let failed = observed.failures.len() != self.failures;
        self.failures = observed.failures.len();
        if failed || roll::missing(observed).is_some() {
            self.healthy_since = None;
        }
        if roll::missing(observed).is_none() {
            self.healthy_since.get_or_insert(now);
        }
        let (new, mut types) = (&observed.new, self.order.warms_up.iter());
        let wanted = types.clone().map(|one| new.expected(one)).sum();
        let is_up = types.all(|one| new.seen(one).up >= new.expected(one));
        let unbroken = self.warm_since.filter(|(before, _)| *before == wanted && !failed);
        self.warm_since = is_up.then(|| unbroken.unwrap_or((wanted, now)));
    }

    fn forward(&mut self, now: Instant, observed: &Observed, effects: &mut Vec<Effect>) {
        match self.broken(observed) {
            Some(Reason::Crashed { .. }) if self.conflict.excuses(&self.order, observed) => {
                if let Some(old) = self.conflict.give_way(observed) {
                    return effects.push(Effect::SetFormations { old, new: observed.new.wanted.clone() });
                }
            }
            Some(reason) => return self.give_up(observed, reason, effects),
            None => {}
        }
        if let Some(Failure { job, process_type, reason, .. }) = observed.late.first() {
            let why = match reason {
                DownReason::Failed { reason } => {
                    reason.rsplit_once(" (").map_or(reason.as_str(), |(text, _)| text).into()
                }
                other => other.to_string(),
            };
            let reason = Reason::StillStarting { process_type: process_type.clone(), job: Some(job.clone()), why };
            return self.leave_running(observed, reason, effects);
        }
        if observed.pause == Pause::Paused {
            self.wait(Waiting::Resume, effects);
            return;
        }
        let next = plan(&self.order, observed);
        let ends = matches!(next, Plan::Done | Plan::LetGo(_));
        if !self.order.limit.is_zero() && !ends {
            if observed.all >= self.order.limit {
                self.time_out(
                    observed,
                    Reason::Limit { waiting: self.waiting.clone(), after: self.order.limit },
                    effects,
                );
                return;
            }
            self.due_in(now, self.order.limit - observed.all);
        }
        if let Some(left) = self.unsettled(now, observed, &next) {
            self.due_in(now, left);
            self.wait(Waiting::Settle { after: self.order.settle }, effects);
            return;
        }
        if let Some(left) = self.cold(now, observed, &next) {
            self.due_in(now, left);
            self.wait(Waiting::Settle { after: self.order.warmup }, effects);
            return;
        }
        match next {
            Plan::Command => effects.push(Effect::RunCommand),
            Plan::Share(percent) => effects.push(Effect::SetShare(percent)),
            Plan::Set { old, new } => {
                self.assert_one_writer(observed, &old, &new);
                effects.push(Effect::SetFormations { old, new });
            }
            Plan::Hold { percent, left } => {
                self.due_in(now, left);
                self.wait(Waiting::Hold { percent }, effects);
            }
            Plan::Wait(_) if let Some(old) = self.make_room(observed) => {
                effects.push(Effect::SetFormations { old, new: observed.new.wanted.clone() });
            }
            Plan::Wait(waiting) => self.wait_at_most(now, observed, waiting, effects),
            Plan::LetGo(waiting) if self.waits_for_routers(now, observed, &waiting, effects) => {}
            Plan::LetGo(_) | Plan::Done => {
                let is_whole = roll::same(&observed.new.wanted, &self.order.target);
                assert!(is_whole, "invariant: a deployment succeeds only with all of its jobs");
                let has_old = observed.old.wanted.values().any(|count| *count > 0);
                assert!(!has_old, "invariant: a deployment succeeds only without the old release's jobs");
                self.phase = Phase::Ended;
                effects.push(Effect::Finish);
            }
        }
    }

    /// Lower counts for a broken old release, if new jobs have no host. A process type keeps one old job until a new one is up.
    fn make_room(&self, observed: &Observed) -> Option<Counts> {
        if !self.order.replaces_broken {
            return None;
        }
        let mut old = observed.old.wanted.clone();
        for (kind, count) in &mut old {
            let new = observed.new.seen(kind);
            let has_settled = observed.old.seen(kind).present() <= *count;
            let kept = if new.up > 0 { 0 } else { (*count).min(1) };
            if has_settled && new.lacks_capacity {
                *count = count.saturating_sub(new.blocked).max(kept);
            }
        }
        (old != observed.old.wanted).then_some(old)
    }

    /// The only job of an image's volume starts only after the old one has gone.
    fn assert_one_writer(&self, observed: &Observed, old: &Counts, new: &Counts) {
        let count = |counts: &Counts, kind| counts.get(kind).copied().unwrap_or(0);
        for kind in &self.order.exclusive {
            let is_started = count(new, kind) > count(&observed.new.wanted, kind);
            assert!(!is_started || count(old, kind) == 0, "invariant: the only writer of a volume has no twin");
        }
    }

    fn wait_at_most(&mut self, now: Instant, observed: &Observed, waiting: Waiting, effects: &mut Vec<Effect>) {
        let after = match waiting {
            Waiting::Command { .. } => COMMAND_TIME_MAX,
            _ => self.order.timeout + canary::held(&self.order, observed),
        };
        if observed.step >= after {
            let last = observed.failures.last().map(|failure| (failure.job.clone(), failure.reason.clone()));
            self.time_out(observed, Reason::StepTimeout { waiting, after, last }, effects);
        } else {
            self.due_in(now, after - observed.step);
            self.wait(waiting, effects);
        }
    }

    /// Roll back after a timeout, unless a job that may be late is still starting.
    fn time_out(&mut self, observed: &Observed, reason: Reason, effects: &mut Vec<Effect>) {
        let is_starting = |one: &&ProcessType| observed.new.seen(one).starting > 0 && observed.failures.is_empty();
        match (self.order.may_be_late.iter().find(is_starting).cloned(), &reason) {
            (Some(process_type), Reason::StepTimeout { after, .. } | Reason::Limit { after, .. }) => {
                let why = format!("did not come up within {} s", after.as_secs());
                self.leave_running(observed, Reason::StillStarting { process_type, job: None, why }, effects);
            }
            _ => self.give_up(observed, reason, effects),
        }
    }

    /// Roll back, unless that would lose the writes of new jobs.
    fn give_up(&mut self, observed: &Observed, reason: Reason, effects: &mut Vec<Effect>) {
        if self.has_served {
            self.leave_running(observed, Reason::HasServed { why: reason.to_string() }, effects);
        } else {
            self.go_back(reason, effects);
        }
    }

    fn leave_running(&mut self, observed: &Observed, reason: Reason, effects: &mut Vec<Effect>) {
        if roll::same(&observed.new.wanted, &self.order.target) {
            self.phase = Phase::Ended;
            effects.push(Effect::LeaveRunning(reason));
        } else {
            self.phase = Phase::Leaving(reason);
            effects.push(Effect::SetFormations { old: observed.old.wanted.clone(), new: self.order.target.clone() });
        }
    }

    /// Remaining warm-up time before `next`, if `next` stops old jobs or ends the deployment.
    fn cold(&self, now: Instant, observed: &Observed, next: &Plan) -> Option<Duration> {
        let (_, since) = self.warm_since.filter(|(jobs, _)| *jobs > 0)?;
        let matters = matches!(next, Plan::Done | Plan::LetGo(_)) || stops_old_jobs(observed, next);
        // A program that does its work and exits relies on being started again.
        let exits_cleanly = observed.failures.iter().any(|failure| failure.reason == DownReason::Exited { code: 0 });
        let left = self.order.warmup.saturating_sub(now.since(since));
        (matters && !exits_cleanly && !left.is_zero()).then_some(left)
    }

    /// Remaining settle time before `next`, if `next` stops old jobs or ends the deployment.
    fn unsettled(&self, now: Instant, observed: &Observed, next: &Plan) -> Option<Duration> {
        let retires = match next {
            // The last new job came after the last old one went.
            Plan::Done | Plan::LetGo(_) => {
                self.order.pace().overlap == Overlap::Forbidden || !self.order.exclusive.is_empty()
            }
            _ => stops_old_jobs(observed, next),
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
        assert!(!self.has_served, "invariant: a one-way deployment whose jobs may have written is not rolled back");
        self.phase = Phase::Back(reason.clone());
        (self.due, self.waiting, self.last) = (None, None, None);
        effects.push(Effect::Rollback(reason));
    }

    /// Returns the reason to roll back if the new release has failed.
    fn broken(&self, observed: &Observed) -> Option<Reason> {
        if let Command::Failed { job, reason } = &observed.command {
            return Some(Reason::Command { job: job.clone(), reason: reason.clone() });
        }
        // A job that used its whole start timeout without responding will not respond next time either. The same holds for a job
        // that its host failed early, for its port or its response.
        let enough = self.order.start_timeout.min(VERDICT_WAIT);
        let is_hopeless = |failure: &&Failure| {
            let has_waited =
                matches!(failure.reason, DownReason::Failed { .. }) && failure.lived + START_SLACK >= enough;
            has_waited || failure.is_final || failure.reason.fault() == Some(Fault::BadResponse)
        };
        let late = observed.late.iter().find(|late| !self.order.may_be_late.contains(&late.process_type));
        match observed.failures.iter().find(is_hopeless).or(late) {
            Some(failure) => Some(crashed(failure, observed.failures.len().max(1))),
            None => too_many(&observed.new.wanted, &Vec::from_iter(&observed.failures)),
        }
    }
}

fn stops_old_jobs(observed: &Observed, next: &Plan) -> bool {
    matches!(next, Plan::Set { old, .. } if observed.old.wanted.iter().any(|(one, count)| old.get(one) < Some(count)))
}

fn crashed(failure: &Failure, count: usize) -> Reason {
    let Failure { job, process_type, reason, .. } = failure.clone();
    Reason::Crashed { process_type, job, count: u32::try_from(count).unwrap_or(u32::MAX), reason }
}

fn too_many(wanted: &Counts, failures: &[&Failure]) -> Option<Reason> {
    // Each job may fail once, for example while a dependency is starting: ten simultaneous failures are one incident.
    // The many jobs of a healthy process type do not excuse the only job of another.
    let failing = wanted.iter().filter(|(kind, _)| failures.iter().any(|failure| failure.process_type == **kind));
    let others = failing.map(|(_, count)| count).sum::<u32>().saturating_sub(1);
    let most = CRASHES_MAX.saturating_add(others).min(CRASHES_COUNTED_MAX);
    failures.last().filter(|_| failures.len() >= most as usize).map(|last| crashed(last, failures.len()))
}

/// Returns the reason to undo a complete deployment, given the jobs that have ended unexpectedly since. Those that exited cleanly, or
/// through a fault of their host, say nothing about the release.
#[must_use]
pub fn keeps_crashing(wanted: &Counts, failures: &[Failure]) -> Option<Reason> {
    too_many(wanted, &crashes(failures))
}

/// Returns the crashes of a process type as a reason, if it has had more than it has jobs. They may be too few to undo the deployment.
#[must_use]
pub fn has_crashed_again(wanted: &Counts, failures: &[Failure]) -> Option<Reason> {
    wanted.iter().find_map(|(kind, jobs)| {
        let mut own = crashes(failures);
        own.retain(|crash| crash.process_type == *kind);
        // A process type that is asleep has had a job.
        if own.len() <= (*jobs).max(1) as usize {
            return None;
        }
        Some(crashed(own.last()?, own.len()))
    })
}

fn crashes(failures: &[Failure]) -> Vec<&Failure> {
    let is_crash = |failure: &&Failure| {
        let is_hosts_fault = matches!(failure.reason.fault(), Some(Fault::HostLost | Fault::HostOutOfMemory));
        failure.reason.fault().is_some() && !is_hosts_fault && !failure.lived.is_zero()
    };
    failures.iter().filter(is_crash).collect()
}

/// Returns the jobs' exits with 0 as a reason, if so many come at once that their process type does not run. A worker may be meant to
/// exit after a while.
#[must_use]
pub fn keeps_exiting(wanted: &Counts, failures: &[Failure]) -> Option<Reason> {
    let is_early = |failure: &&Failure| failure.reason.fault().is_none() && failure.lived < Duration::from_secs(10);
    too_many(wanted, &Vec::from_iter(failures.iter().filter(is_early)))
}

impl Machine for Deployer {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Observed(observed) => self.observe(now, observed, effects),
            // A rollback would lose the writes of the new jobs.
            Event::Abort { .. } | Event::Withdraw(_) if self.has_served => {}
            Event::Abort { by } if self.phase == Phase::Forward => self.go_back(Reason::Aborted { by }, effects),
            Event::Withdraw(reason) if self.phase == Phase::Forward => self.go_back(reason, effects),
            Event::Abort { .. } | Event::Withdraw(_) => {}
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_crash_of_a_process_type_that_sleeps_is_not_too_many() {
        let crash = Failure {
            job: "h-1".parse().unwrap(),
            process_type: "web".parse().unwrap(),
            reason: DownReason::Failed { reason: Fault::StartFailed.stamp("it has ended") },
            lived: Duration::from_secs(1),
            is_final: false,
        };
        let asleep = Counts::from([(crash.process_type.clone(), 0)]);
        let crashes = [crash.clone(), crash];
        assert!(has_crashed_again(&asleep, &crashes[..1]).is_none());
        assert!(has_crashed_again(&asleep, &crashes).is_some());

        let three = [crashes[0].clone(), crashes[0].clone(), crashes[0].clone()];
        let counts = |web, worker| Counts::from([("web".parse().unwrap(), web), ("worker".parse().unwrap(), worker)]);
        assert!(keeps_crashing(&counts(1, 10), &three).is_some() && keeps_crashing(&counts(10, 1), &three).is_none());
    }

    #[test]
    fn jobs_of_a_broken_release_make_room_for_those_of_its_rollback() {
        use crate::deployment::{Seen, Side};
        let web = |count| Counts::from([("web".parse().unwrap(), count)]);
        let side = |wanted, seen| Side {
            wanted: web(wanted),
            jobs: [("web".parse().unwrap(), seen)].into(),
            ..Side::default()
        };
        let step = |replaces_broken, old, new| {
            let timeout = Duration::from_secs(120);
            let order = Order { replaces_broken, timeout, original: web(3), target: web(3), ..Order::default() };
            let (observed, mut effects) = (Observed { old, new, ..Observed::default() }, Vec::new());
            Deployer::new(order).observe(Instant::START, observed, &mut effects);
            effects.into_iter().find(Effect::acts)
        };
        let seen = |up, blocked, stopping| Seen { up, blocked, stopping, lacks_capacity: true, ..Seen::default() };
        let (full, short) = (side(3, seen(3, 0, 0)), side(3, seen(1, 2, 0)));
        assert_eq!(step(true, full.clone(), short.clone()), Some(Effect::SetFormations { old: web(1), new: web(3) }));
        assert_eq!(step(false, full.clone(), short.clone()), None);
        assert_eq!(step(true, side(1, seen(1, 0, 2)), short), None, "the first two are still stopping");
        let untagged = side(3, Seen { lacks_capacity: false, ..seen(1, 2, 0) });
        assert_eq!(step(true, full.clone(), untagged), None, "no host would have the tag then either");
        let none = side(3, seen(0, 3, 0));
        assert_eq!(step(true, full, none.clone()), Some(Effect::SetFormations { old: web(1), new: web(3) }));
        assert_eq!(step(true, side(1, seen(1, 0, 0)), none), None, "nothing else would answer");
    }
}
