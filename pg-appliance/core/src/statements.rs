//! Derives the statements' work in a recent period from counters that only grow, by subtracting an earlier snapshot.
//!
//! Snapshots are thinned as they age, so a period is longer than requested by at most a quarter, or by a minute.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The interval between snapshots, in seconds.
pub const SNAPSHOT_INTERVAL_S: u64 = 60;

/// The longest period, in seconds.
pub const PERIOD_S_MAX: u64 = 24 * 3_600;

/// The counters of one statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of executions.
    pub calls: u64,
    /// Their total time in microseconds.
    pub micros: u64,
    /// The rows that they returned or changed.
    pub rows: u64,
}

/// The counters of all statements, by query ID.
pub type Snapshot = BTreeMap<i64, Counters>;

/// The statements that ran between two snapshots, those with the most time first.
#[must_use]
pub fn between(earlier: &Snapshot, later: &Snapshot) -> Vec<(i64, Counters)> {
    let mut found = Vec::new();
    for (id, now) in later {
        let before = earlier.get(id).copied().unwrap_or_default();
        let difference = match (now.calls.checked_sub(before.calls), now.micros.checked_sub(before.micros)) {
            (Some(calls), Some(micros)) => Counters { calls, micros, rows: now.rows.saturating_sub(before.rows) },
            // The server has evicted the statement, and has counted from zero since.
            _ => *now,
        };
        if difference.calls > 0 {
            found.push((*id, difference));
        }
    }
    found.sort_by_key(|(_, counters)| core::cmp::Reverse(counters.micros));
    found
}

/// The snapshot for a period that begins at `start_s`: the last one until then, or else the first. `times_s` ascends.
#[must_use]
pub fn baseline(times_s: &[u64], start_s: u64) -> Option<u64> {
    times_s.iter().rfind(|time_s| **time_s <= start_s).or(times_s.first()).copied()
}

/// The snapshots that no period needs. `times_s` ascends.
#[must_use]
pub fn expired(times_s: &[u64], now_s: u64) -> Vec<u64> {
    let mut expired = Vec::new();
    let mut kept_s = None;
    for pair in times_s.windows(2) {
        let next_age_s = now_s.saturating_sub(pair[1]);
        let is_dense = kept_s.is_some_and(|kept_s| pair[1] - kept_s <= next_age_s / 4);
        if is_dense || next_age_s >= PERIOD_S_MAX {
            expired.push(pair[0]);
        } else {
            kept_s = Some(pair[0]);
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_has_only_the_work_since_its_snapshot_also_after_an_eviction() {
        let counters = |calls, micros| Counters { calls, micros, rows: calls };
        let earlier = Snapshot::from([(1, counters(9, 9_000)), (2, counters(5, 500)), (3, counters(50, 800))]);
        let later = Snapshot::from([
            (1, counters(9, 9_000)),
            (2, counters(7, 600)),
            (3, counters(2, 40)),
            (4, counters(1, 300)),
        ]);
        assert_eq!(between(&earlier, &later), [(4, counters(1, 300)), (2, counters(2, 100)), (3, counters(2, 40))]);
    }

    #[test]
    fn few_snapshots_cover_every_period_closely() {
        let mut times_s = Vec::new();
        for now_s in (1..=3 * 24 * 60).map(|minute| minute * SNAPSHOT_INTERVAL_S) {
            times_s.push(now_s);
            let expired = expired(&times_s, now_s);
            times_s.retain(|time_s| !expired.contains(time_s));
            assert!(times_s.len() <= 50, "{}", times_s.len());
            for period_s in [1, 300, 3_600, 20_000, PERIOD_S_MAX] {
                let covered_s = now_s - baseline(&times_s, now_s.saturating_sub(period_s)).unwrap();
                assert!(covered_s >= period_s.min(now_s - SNAPSHOT_INTERVAL_S), "{period_s} at {now_s}");
                assert!(covered_s <= period_s + (period_s / 4).max(SNAPSHOT_INTERVAL_S), "{period_s} at {now_s}");
            }
        }
    }
}
