//! Finds out whether a release command has broken the old release, which a rollback would bring back.

use alloc::string::String;

use types::outcomes::{PathCounts, ReleaseCounts};

use super::RouterCounts;

/// The last requests of a path that must have failed to show that the old release had stopped working.
const LAST_FAILURES_MIN: u64 = 2;

/// The same for a path that has failed for a while, as after an earlier rollback.
const LASTING_FAILURES_MIN: u64 = 8;

/// The paths that the old release served before the release command, and failed last. Each has its record from `before`.
pub(super) fn broken_paths(before: &ReleaseCounts, old: &ReleaseCounts) -> ReleaseCounts {
    let mut broken = ReleaseCounts::default();
    for (name, path) in &before.paths {
        let has_worked = path.failed.count() * 10 < path.served && path.failed_last < LAST_FAILURES_MIN;
        if has_worked && old.paths.get(name).is_some_and(|old| old.failed_last >= LAST_FAILURES_MIN) {
            broken.paths.insert(name.clone(), path.clone());
        }
    }
    broken
}

/// A path that the old release once served and failed last, and that the new one serves. It needs no earlier record.
pub(super) fn mended_path(total: &RouterCounts) -> Option<&String> {
    let is_mended = |name: &String, old: &PathCounts| {
        let earlier_failures = old.failed.count().saturating_sub(old.failed_last);
        let broke = old.failed_last >= LAST_FAILURES_MIN && earlier_failures * 10 < old.served;
        let stays_broken = old.failed_last >= LASTING_FAILURES_MIN.max(old.latest) && old.served > 0;
        (broke || stays_broken) && total.new.paths.get(name).is_some_and(|new| new.served > new.failed.count())
    };
    total.old.paths.iter().find(|(name, old)| is_mended(name, old)).map(|(name, _)| name)
}
