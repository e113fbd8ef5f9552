//! The step function shared by all strategies: computes the next desired counts from the observed state.
//!
//! Going forward, the new release is incoming and the old one is outgoing. A rollback swaps the sides.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use stdx::IntoTree as _;
use types::ProcessType;

use super::{Command, Counts, Observed, Order, Side, Waiting, canary};
use crate::barrier::{Overlap, Pace, Types, step_down, step_up};

/// The next action of a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Run the release command.
    Command,
    /// Send this percentage of new requests to the new release, or stop splitting traffic.
    Share(Option<u8>),
    /// Set these desired counts.
    Set {
        /// The old release's counts.
        old: Counts,
        /// The new release's counts.
        new: Counts,
    },
    /// Wait for this condition.
    Wait(Waiting),
    /// Hold the current canary share.
    Hold {
        /// Percentage of requests sent to the new release.
        percent: u8,
        /// Remaining hold time.
        left: Duration,
    },
    /// The counts are final, but requests may still reach outgoing jobs.
    LetGo(Waiting),
    /// The goal is reached.
    Done,
}

/// Returns the next forward step.
#[must_use]
pub fn plan(order: &Order, observed: &Observed) -> Plan {
    match &observed.command {
        Command::Wanted => return Plan::Command,
        Command::Running { blocked } => return Plan::Wait(Waiting::Command { blocked: blocked.clone() }),
        Command::Stopping => return Plan::Wait(Waiting::Command { blocked: None }),
        Command::Over | Command::Failed { .. } => {}
    }
    if let Some(next) = canary::plan(order, observed) {
        return next;
    }
    match vacate(&order.exclusive, &observed.old, &observed.new) {
        Next::Set { leaving, coming } => return Plan::Set { old: leaving, new: coming },
        Next::Wait(waiting) => return Plan::Wait(waiting),
        Next::Done => {}
    }
    let first = order.checked_first();
    if first.keys().any(|one| observed.new.wanted(one) == 0) {
        return Plan::Set { old: observed.old.wanted.clone(), new: first };
    }
    let move_ = Move {
        pace: order.pace(),
        exclusive: &order.exclusive,
        before: &order.original,
        after: &order.target,
        leaving: &observed.old,
        coming: &observed.new,
    };
    match move_.next() {
        Next::Set { leaving, coming } => Plan::Set { old: leaving, new: coming },
        Next::Wait(waiting) => Plan::Wait(waiting),
        Next::Done => ended(&observed.old),
    }
}

/// Returns the next step of a rollback to the old release.
#[must_use]
pub fn plan_back(order: &Order, observed: &Observed) -> Plan {
    let mut pace = order.pace();
    let exclusive = &order.exclusive;
    match vacate(exclusive, &observed.new, &observed.old) {
        Next::Set { leaving, coming } => return Plan::Set { old: coming, new: leaving },
        Next::Wait(waiting) => return Plan::Wait(waiting),
        Next::Done => {}
    }
    if pace.overlap == Overlap::Allowed {
        // A rollback is urgent: use the largest steps that the strategy's bounds allow.
        pace = Pace { batch: u32::MAX, types: Types::Together, ..pace };
        if is_back(order, observed) {
            return ended(&observed.new);
        }
        if observed.new.up() == 0 {
            // No traffic reaches the new jobs, so there is nothing to wait for before they go.
            return Plan::Set { old: order.original.clone(), new: Counts::new() };
        }
    }
    let move_ = Move {
        pace,
        exclusive,
        before: &order.target,
        after: &order.original,
        leaving: &observed.new,
        coming: &observed.old,
    };
    match move_.next() {
        Next::Set { leaving, coming } => Plan::Set { old: coming, new: leaving },
        Next::Wait(waiting) => Plan::Wait(waiting),
        Next::Done => ended(&observed.new),
    }
}

/// Whether the formations have exactly their original counts.
pub(super) fn is_back(order: &Order, observed: &Observed) -> bool {
    zero(&observed.new.wanted) && same(&observed.old.wanted, &order.original)
}

/// Returns a wait condition if any desired new job is not up.
pub(super) fn missing(observed: &Observed) -> Option<Waiting> {
    observed.new.wanted.keys().find_map(|one| {
        let (seen, wanted) = (observed.new.seen(one), observed.new.expected(one));
        let missing = || Waiting::Up { process_type: one.clone(), up: seen.up, wanted, blocked: seen.blocked };
        (seen.up < wanted).then(missing)
    })
}

/// Whether requests can still reach the side that has left.
fn ended(left: &Side) -> Plan {
    let reached = left.jobs.iter().map(|(one, seen)| (one, seen.staying() + seen.routed)).find(|(_, jobs)| *jobs > 0);
    reached.map_or(Plan::Done, |(one, left)| Plan::LetGo(Waiting::LetGo { process_type: one.clone(), left }))
}

pub(super) fn zero(counts: &Counts) -> bool {
    counts.values().all(|count| *count == 0)
}

pub(super) fn same(a: &Counts, b: &Counts) -> bool {
    a.keys().chain(b.keys()).all(|key| count(a, key) == count(b, key))
}

pub(super) fn count(counts: &Counts, process_type: &ProcessType) -> u32 {
    counts.get(process_type).copied().unwrap_or(0)
}

enum Next {
    Set { leaving: Counts, coming: Counts },
    Wait(Waiting),
    Done,
}

/// Stops the outgoing jobs of the exclusive process types, and waits until they have exited.
fn vacate(exclusive: &BTreeSet<ProcessType>, leaving: &Side, coming: &Side) -> Next {
    if exclusive.iter().any(|one| leaving.wanted(one) > 0) {
        let others = leaving.wanted.iter().filter(|(one, _)| !exclusive.contains(*one));
        let leaving = others.map(|(one, count)| (one.clone(), *count)).into_map();
        return Next::Set { leaving, coming: coming.wanted.clone() };
    }
    for one in exclusive {
        // After an abort, a job of the incoming side may still be stopping.
        let surplus = coming.seen(one).present().saturating_sub(coming.expected(one));
        let left = leaving.seen(one).present() + surplus;
        if left > 0 {
            return Next::Wait(Waiting::Down { process_type: one.clone(), left, wanted: 0 });
        }
    }
    Next::Done
}

/// A move of jobs from a side that leaves to a side that comes.
struct Move<'a> {
    pace: Pace,
    exclusive: &'a BTreeSet<ProcessType>,
    before: &'a Counts,
    after: &'a Counts,
    leaving: &'a Side,
    coming: &'a Side,
}

impl Move<'_> {
    fn next(&self) -> Next {
        let sides = [self.before, self.after, &self.leaving.wanted, &self.coming.wanted];
        let all: BTreeSet<&ProcessType> = sides.iter().flat_map(|counts| counts.keys()).into_set();
        let mut all = Vec::from_iter(all);
        // The exclusive types are down, and the others may need them to start.
        all.sort_by_key(|one| !self.exclusive.contains(*one));
        let groups: Vec<Vec<&ProcessType>> = match self.pace.types {
            Types::Together => [all].into(),
            Types::OneAfterAnother => all.into_iter().map(|one| [one].into()).collect(),
        };
        for group in groups {
            match self.next_of(&group) {
                Next::Done => {}
                next => return next,
            }
        }
        Next::Done
    }

    fn next_of(&self, group: &[&ProcessType]) -> Next {
        if let Some(waiting) = group.iter().find_map(|one| self.unsettled(one)) {
            return Next::Wait(waiting);
        }
        let mut coming = self.coming.wanted.clone();
        for one in group {
            let now = count(&coming, one);
            let next = match count(self.after, one) {
                // The formation exceeds the target, through manual scaling or an earlier deployment.
                after if now > after => after,
                after => step_up(&self.pace, count(self.before, one), after, self.leaving.wanted(one), now),
            };
            put(&mut coming, one, next);
        }
        if !same(&coming, &self.coming.wanted) {
            return Next::Set { leaving: self.leaving.wanted.clone(), coming };
        }
        let mut leaving = self.leaving.wanted.clone();
        for one in group {
            let (before, after) = (count(self.before, one), count(self.after, one));
            let next = step_down(&self.pace, before, after, count(&leaving, one), count(&coming, one));
            put(&mut leaving, one, next);
        }
        if same(&leaving, &self.leaving.wanted) {
            return Next::Done;
        }
        Next::Set { leaving, coming }
    }

    /// Returns the unmet condition of the current step, if any.
    fn unsettled(&self, one: &ProcessType) -> Option<Waiting> {
        let (seen, asked) = (self.coming.seen(one), self.coming.wanted(one));
        let wanted = self.coming.expected(one);
        if seen.up < wanted && asked <= count(self.after, one) {
            let blocked = seen.blocked;
            return Some(Waiting::Up { process_type: one.clone(), up: seen.up, wanted, blocked });
        }
        if self.pace.overlap == Overlap::Forbidden && seen.present() > wanted {
            return Some(Waiting::Down { process_type: one.clone(), left: seen.present(), wanted });
        }
        let wanted = self.leaving.expected(one);
        let left = match self.pace.overlap {
            Overlap::Allowed => self.leaving.seen(one).staying(),
            Overlap::Forbidden => self.leaving.seen(one).present(),
        };
        // Only while more jobs are to come does it matter whether the old ones have left.
        let more = count(self.after, one) > self.coming.wanted(one);
        (left > wanted && more).then(|| Waiting::Down { process_type: one.clone(), left, wanted })
    }
}

fn put(counts: &mut Counts, process_type: &ProcessType, count: u32) {
    if count == 0 {
        counts.remove(process_type);
    } else {
        counts.insert(process_type.clone(), count);
    }
}
