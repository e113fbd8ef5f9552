//! Decides how often the checks of pull requests are read, so that waiting for them does not use up GitHub's rate limit.

use std::collections::BTreeMap;
use std::time::Duration;

use stdx::Instant;

use super::messages::{BRANCH, Checks, Snapshot, Target};

/// The time between two readings of checks that are running, and of those that change only when somebody runs them again.
pub(super) const RUNNING_INTERVAL: Duration = Duration::from_secs(30);
const IDLE_INTERVAL: Duration = Duration::from_mins(5);

/// The time after a new commit in which its first check is expected, and that in which all are.
const START_MAX: Duration = Duration::from_mins(5);
const RUN_MAX: Duration = Duration::from_hours(2);

/// The longest period of a rate limit.
const PERIOD_MAX: Duration = Duration::from_hours(1);

#[derive(Clone, Debug)]
struct Reading {
    commit: String,
    first_at: Instant,
    next_at: Instant,
}

/// The readings of one connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    readings: BTreeMap<Target, Reading>,
    /// The time until which the rest of the rate limit is kept for branches.
    reserved_until: Instant,
}

impl Pace {
    pub(super) fn observe(&mut self, now: Instant, snapshot: &Snapshot) {
        if let Some(seconds) = snapshot.reserve_s {
            self.reserved_until = now.after(Duration::from_secs(seconds).min(PERIOD_MAX));
        }
        self.readings
            .retain(|target, reading| snapshot.open.get(target).is_some_and(|tip| tip.commit == reading.commit));
        for (target, tip) in snapshot.open.iter().filter(|(target, _)| **target != BRANCH) {
            let Some(checks) = &tip.checks else { continue };
            let first_at = self.readings.get(target).map_or(now, |reading| reading.first_at);
            let interval = match checks {
                Checks::Passed => Duration::ZERO,
                Checks::Pending(_) if now.since(first_at) < RUN_MAX => RUNNING_INTERVAL,
                Checks::Absent if now.since(first_at) < START_MAX => RUNNING_INTERVAL,
                _ => IDLE_INTERVAL,
            };
            self.readings
                .insert(*target, Reading { commit: tip.commit.clone(), first_at, next_at: now.after(interval) });
        }
    }

    /// The pull requests whose checks are not read now, with their commits.
    pub(super) fn postponed(&self, now: Instant) -> impl Iterator<Item = (Target, String)> {
        let early = self.readings.iter().filter(move |(_, reading)| now < reading.next_at);
        early.map(|(target, reading)| (*target, reading.commit.clone()))
    }

    /// The earliest time at which the checks of a target are read again.
    pub(super) fn next_at(&self, target: Target) -> Instant {
        if target == BRANCH {
            return Instant::START;
        }
        self.readings.get(&target).map_or(Instant::START, |reading| reading.next_at).max(self.reserved_until)
    }

    /// Whether pull requests must wait until the rate limit is renewed.
    pub(super) fn is_reserved(&self, now: Instant) -> bool {
        now < self.reserved_until
    }

    /// Read all checks with the next poll.
    pub(super) fn hurry(&mut self) {
        self.readings.values_mut().for_each(|reading| reading.next_at = Instant::START);
    }
}
