//! Keeps a release that is replaced during its watch from becoming the standard for the next one.
//!
//! A `restart` of a broken release is as broken, and no worse. So the next release is also compared with the one before. If it is
//! rolled back, the watch that it cut short begins again, and decides about that release.

use types::app::Deployment;
use types::outcomes::{PathCounts, ReleaseCounts};
use types::rollout::InterruptedWatch;
use types::verdict::Outcome;

use super::RouterCounts;

/// The time in its watch after which a good release has shown that it works.
const PROVEN_AFTER_MS: u64 = 60_000;

/// The requests of a path with which the old release's record can stand against the baseline's.
const RECORD_REQUESTS_MIN: u64 = 10;

/// The watch that a new release cuts short, if it replaces that of `watched` after `watched_ms`.
#[must_use]
pub fn interrupted(watched: &Deployment, watched_ms: u64) -> Option<InterruptedWatch> {
    let is_good = watched.progress.verdict.as_ref()?.outcome == Outcome::Good;
    if watched.rollout.accept_worse || (is_good && watched_ms >= PROVEN_AFTER_MS) {
        return None;
    }
    let inherited = watched.progress.interrupts.as_ref().map(|earlier| &earlier.baseline);
    let baseline = inherited.or(watched.old_release.as_ref())?.clone();
    Some(InterruptedWatch { deployment: watched.id.clone(), baseline })
}

/// Give the old release the baseline's record on each path where its own is worse or short. Its `latest` requests there are dropped.
/// With an outside database, a path that it has served may have failed through an outage, and keeps its record.
pub(super) fn prefer_baseline(total: &mut RouterCounts, latest: &mut ReleaseCounts, has_outside_database: bool) {
    for (name, baseline) in &total.baseline.paths {
        let stands = |old: &PathCounts| {
            let is_known = old.requests() >= RECORD_REQUESTS_MIN.min(baseline.requests());
            (is_known && missed_percent(old) <= missed_percent(baseline)) || (has_outside_database && old.served > 0)
        };
        if !total.old.paths.get(name).is_some_and(stands) {
            total.old.paths.insert(name.clone(), baseline.clone());
            latest.paths.remove(name);
        }
    }
}

/// The share of misses in all requests of a path or in its latest, whichever is higher.
fn missed_percent(path: &PathCounts) -> u64 {
    let ever = (path.failed.count() + path.rejected.count()) * 100 / path.requests().max(1);
    ever.max((path.failed.latest + path.rejected.latest) * 100 / path.latest.max(1))
}
