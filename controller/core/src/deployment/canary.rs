//! Canary steps: the new release receives growing shares of the requests before the strategy's own steps run.
//!
//! Progress is derived from the current share and the desired job counts. With no share and no job of the new release, the canary
//! has not begun; with no share and some jobs, it has finished. Each step runs as many new jobs as its share needs, alongside all
//! the old jobs.

use core::time::Duration;

use stdx::IntoTree as _;
use types::ProcessType;
use types::rollout::Trial;

use super::roll::{count, missing, same, zero};
use super::{Counts, Observed, Order, Plan};
use crate::barrier::Overlap;

/// Returns the new jobs needed to serve `percent` of the requests.
#[must_use]
pub fn jobs(order: &Order, percent: u8) -> Counts {
    let is_shared = |one: &ProcessType| {
        order.shared.contains(one) && !order.exclusive.contains(one) && count(&order.original, one) > 0
    };
    let part = |count: u32| u32::try_from((u64::from(count) * u64::from(percent)).div_ceil(100)).unwrap_or(count);
    let shared = order.target.iter().filter(|(one, count)| **count > 0 && is_shared(one));
    shared.map(|(one, count)| (one.clone(), part(*count).max(1))).into_map()
}

/// Returns the canary steps. There are none for process types that serve no requests, did not run before, or must not run twice.
fn trials(order: &Order) -> &[Trial] {
    let can = order.pace().overlap == Overlap::Allowed && !jobs(order, 1).is_empty();
    if can { &order.canary } else { &[] }
}

/// Number of steps that have begun at this share.
fn begun(order: &Order, share: u8) -> usize {
    trials(order).iter().take_while(|trial| trial.percent <= share).count()
}

/// Hold time of the current canary step, which extends the step timeout.
pub(super) fn held(order: &Order, observed: &Observed) -> Duration {
    let under_way = observed.share.and_then(|share| trials(order).get(begun(order, share).checked_sub(1)?));
    under_way.map_or(Duration::ZERO, |trial| Duration::from_secs(trial.hold_s.into()))
}

/// Returns the next canary action, or `None` when the strategy's own steps are due.
pub(super) fn plan(order: &Order, observed: &Observed) -> Option<Plan> {
    let trials = trials(order);
    if trials.is_empty() {
        // A canary begun under a different order must not last forever.
        return observed.share.map(|_| Plan::Share(None));
    }
    let asked = &observed.new.wanted;
    let Some(share) = observed.share else { return zero(asked).then_some(Plan::Share(Some(0))) };
    let begun = begun(order, share);
    let hold = held(order, observed);
    // More jobs than this step needs are requested only after its hold time.
    let holds = begun > 0 && same(asked, &jobs(order, trials[begun - 1].percent));
    if holds && observed.step < hold {
        return Some(Plan::Hold { percent: share, left: hold - observed.step });
    }
    if let Some(waiting) = missing(observed) {
        return Some(Plan::Wait(waiting));
    }
    let Some(next) = trials.get(begun) else { return Some(Plan::Share(None)) };
    let jobs = jobs(order, next.percent);
    if same(asked, &jobs) {
        return Some(Plan::Share(Some(next.percent)));
    }
    Some(Plan::Set { old: observed.old.wanted.clone(), new: jobs })
}
