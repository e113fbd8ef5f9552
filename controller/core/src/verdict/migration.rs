//! Finds out whether a release command has broken the old release, which a rollback would bring back.

use alloc::string::String;

use types::outcomes::{PathCounts, ReleaseCounts};

use super::RouterCounts;

/// The last requests of a path that must have failed to show that the old release had stopped working.
const LAST_FAILURES_MIN: u64 = 2;

/// The same for a path that has failed for a while, as after an earlier rollback.
const LASTING_FAILURES_MIN: u64 = 8;

/// The requests without any failure after which a single one shows it.
const FLAWLESS_REQUESTS_MIN: u64 = 100;

/// Whether the last requests of a path have failed more than its usual failures explain. Each router's worker has a last one.
fn has_stopped(path: &PathCounts, usual_failures: u64, usual_served: u64) -> bool {
    let by_chance = if usual_failures == 0 { 0 } else { 2 + path.latest * usual_failures / usual_served.max(1) / 2 };
    usual_failures * 10 < usual_served && path.failed_last >= LAST_FAILURES_MIN + by_chance
}

/// The paths that the old release served before the release command, and failed last. Each has its record from `before`.
pub(super) fn broken_paths(before: &ReleaseCounts, old: &ReleaseCounts) -> ReleaseCounts {
    let mut broken = ReleaseCounts::default();
    let was_flawless =
        before.total(|path| path.failed.count()) == 0 && before.total(|path| path.served) >= FLAWLESS_REQUESTS_MIN;
    for (name, path) in before.paths.iter().filter(|(_, path)| path.failed_last < LAST_FAILURES_MIN) {
        let is_broken = |old: &PathCounts| {
            let is_first_error = was_flawless && path.served > 0 && old.failed_last > 0 && old.timeouts == 0;
            is_first_error || has_stopped(old, path.failed.count(), path.served)
        };
        if old.paths.get(name).is_some_and(is_broken) {
            broken.paths.insert(name.clone(), path.clone());
        }
    }
    broken
}

/// A path that the old release once served and failed last, and that the new one serves. It needs no earlier record. A lasting
/// failure counts only if the new release `has_run_before`.
pub(super) fn mended_path(total: &RouterCounts, has_run_before: bool) -> Option<&String> {
    let is_mended = |name: &String, old: &PathCounts| {
        let broke = has_stopped(old, old.failed.count().saturating_sub(old.failed_last), old.served);
        let stays_broken = has_run_before && old.failed_last >= LASTING_FAILURES_MIN.max(old.latest) && old.served > 0;
        (broke || stays_broken) && total.new.paths.get(name).is_some_and(|new| new.served > new.failed.count())
    };
    total.old.paths.iter().find(|(name, old)| is_mended(name, old)).map(|(name, _)| name)
}
