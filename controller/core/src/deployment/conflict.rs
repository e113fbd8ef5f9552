//! Gives a worker that allows only one instance its chance without the old job.
//!
//! Such a worker ends while the old job holds its lock, and would never survive its warm-up. The old jobs are stopped only when the
//! release would otherwise be refused, and only if the output points that way, so a typo does not interrupt them.

use alloc::collections::BTreeSet;

use stdx::Instant;
use types::ProcessType;

use super::roll::count;
use super::{Counts, Observed, Order, Pause};

/// Failures of new jobs so far, with and without old ones.
#[derive(Clone, Debug, Default)]
pub(super) struct Conflict {
    /// The time since which the process types that fail have no old jobs.
    alone_since: Option<Instant>,
    has_failed_alone: bool,
    /// The process types whose old jobs were stopped for this reason.
    pub(super) gave_way: BTreeSet<ProcessType>,
}

impl Conflict {
    /// Take note of an observation. The first `known` failures were in an earlier one.
    pub(super) fn observe(&mut self, now: Instant, observed: &Observed, known: usize) {
        let mut fresh = observed.failures.iter().skip(known);
        self.has_failed_alone |= self.alone_since.is_some_and(|since| fresh.any(|one| one.lived <= now.since(since)));
        let is_alone = |kind| observed.old.wanted(kind) == 0 && observed.old.seen(kind).present() == 0;
        if !observed.failures.is_empty() && observed.failures.iter().all(|one| is_alone(&one.process_type)) {
            self.alone_since.get_or_insert(now);
        }
    }

    /// Whether old jobs may be the cause of all failures.
    pub(super) fn excuses(&self, order: &Order, observed: &Observed) -> bool {
        let had_rival = |kind| order.warms_up.contains(kind) && count(&order.original, kind) > 0;
        let is_open = observed.suspects_conflict && !self.has_failed_alone && observed.pause == Pause::None;
        is_open && observed.late.is_empty() && observed.failures.iter().all(|one| had_rival(&one.process_type))
    }

    /// The old counts without the process types that fail, if those are still wanted.
    pub(super) fn give_way(&mut self, observed: &Observed) -> Option<Counts> {
        let mut old = observed.old.wanted.clone();
        for kind in observed.failures.iter().map(|one| &one.process_type) {
            if old.get_mut(kind).is_some_and(|count| core::mem::take(count) > 0) {
                self.gave_way.insert(kind.clone());
            }
        }
        (old != observed.old.wanted).then_some(old)
    }
}
