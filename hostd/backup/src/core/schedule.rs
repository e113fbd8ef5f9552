//! Decides when a backup or a drill is due, and records their results.

use api::controller::{BackupResults, BackupSchedule, BackupWork};

/// Minimum time between attempts. It limits the backups that changes cause, and doubles after each failure.
const PAUSE_MS: u64 = 30_000;

/// Maximum time between attempts while they fail.
const PAUSE_MS_MAX: u64 = 120_000;

/// Minimum time between the backups that changes cause, for each app. Each reads only the histories that have changed, but writes all
/// objects, in about a third of this time if the apps have a full history.
const PAUSE_MS_PER_APP: u64 = 30;

/// Maximum time before a failed drill is repeated.
const DRILL_RETRY_MS: u64 = 3_600_000;

/// The time since `then_ms`. A time in the future counts as long ago, so that a clock that was wrong cannot stop backups.
fn since(then_ms: u64, now_ms: u64) -> u64 {
    now_ms.checked_sub(then_ms).unwrap_or(if then_ms - now_ms.min(then_ms) > PAUSE_MS_MAX { u64::MAX } else { 0 })
}

/// The backup that is due. Within an interval, it covers only the objects and the data that has no backup in that interval.
pub(crate) fn backup(
    schedule: &BackupSchedule,
    results: &BackupResults,
    fingerprint: &str,
    now_ms: u64,
) -> Option<BackupWork> {
    let pause_ms = (PAUSE_MS << results.failures.saturating_sub(1).min(8)).min(PAUSE_MS_MAX);
    if since(results.attempt_ms, now_ms) < pause_ms {
        return None;
    }
    if since(results.interval_ms, now_ms) >= schedule.every_s * 1_000 {
        return Some(BackupWork::Backup(now_ms));
    }
    let is_changed =
        results.fingerprint != fingerprint && since(results.attempt_ms, now_ms) >= change_pause_ms(results);
    (results.failures > 0 || is_changed).then_some(BackupWork::Backup(results.interval_ms))
}

/// The time from one backup of the objects to the next that a change causes.
pub(crate) fn change_pause_ms(results: &BackupResults) -> u64 {
    results.latest.as_ref().map_or(0, |latest| u64::from(latest.apps) * PAUSE_MS_PER_APP).max(PAUSE_MS)
}

/// The drill that is due. The first follows the first scheduled interval, when there is likely to be data.
pub(crate) fn drill(schedule: &BackupSchedule, results: &BackupResults, now_ms: u64) -> Option<BackupWork> {
    let every_ms = schedule.drill_every_s * 1_000;
    let is_due = match (results.drill_ms, &results.drill_error) {
        (0, _) => since(results.first_ms, now_ms) >= every_ms.min(schedule.every_s * 1_000),
        (last_ms, Some(_)) => since(last_ms, now_ms) >= every_ms.min(DRILL_RETRY_MS),
        (last_ms, None) => since(last_ms, now_ms) >= every_ms,
    };
    (every_ms > 0 && results.first_ms > 0 && is_due).then_some(BackupWork::Drill)
}

/// Record the end of an attempt to back up everything that has no backup since `since_ms`.
pub(crate) fn record(results: &mut BackupResults, since_ms: u64, error: Option<String>, now_ms: u64) {
    results.attempt_ms = now_ms;
    results.interval_ms = since_ms;
    results.failures = if error.is_some() { results.failures.saturating_add(1) } else { 0 };
    if error.is_none() {
        results.complete_ms = since_ms;
    }
    if results.first_ms == 0 && results.latest.is_some() {
        results.first_ms = now_ms;
    }
    results.error = error;
}

#[cfg(test)]
mod tests {
    use stdx::Rng;

    use super::*;

    #[test]
    fn changes_cause_backups_less_often_among_many_apps() {
        let schedule = BackupSchedule { every_s: 3_600, drill_every_s: 0, keep_days: 7 };
        for (apps, pause_ms) in [(20, 30_000), (1_000, 30_000), (5_000, 150_000)] {
            let latest = Some(api::controller::BackupEntry { apps, ..Default::default() });
            let results = BackupResults { latest, ..BackupResults::default() };
            let is_due = |now_ms| backup(&schedule, &results, "changed", now_ms).is_some();
            assert_eq!((is_due(pause_ms - 1), is_due(pause_ms)), (false, true));
        }
    }

    #[test]
    fn backups_catch_up_after_outages_and_clock_steps_and_are_never_hasty() {
        const TICK: u64 = 15_000;
        let schedule = BackupSchedule { every_s: 3_600, drill_every_s: 7_200, keep_days: 7 };
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut results = BackupResults::default();
            let mut now_ms = 1 << 40;
            let mut objects = 0;
            let mut outage = 0;
            let mut calm_ms = 0;
            let mut drills = 0;
            for _ in 0..2_000 {
                now_ms += TICK;
                calm_ms += TICK;
                match rng.below(300) {
                    0 => (outage, calm_ms) = (rng.below(80), 0),
                    1 => (now_ms, calm_ms) = (now_ms - 86_400_000, 0),
                    2..9 => (objects, calm_ms) = (objects + 1, 0),
                    _ if outage > 0 => (outage, calm_ms) = (outage - 1, 0),
                    _ => {}
                }
                if let Some(BackupWork::Backup(since_ms)) = backup(&schedule, &results, &objects.to_string(), now_ms) {
                    assert!(now_ms.abs_diff(results.attempt_ms) >= PAUSE_MS, "seed {seed}");
                    if outage == 0 {
                        results.fingerprint = objects.to_string();
                        results.latest = Some(Default::default());
                    }
                    record(&mut results, since_ms, (outage > 0).then(|| "unreachable".to_owned()), now_ms);
                }
                if drill(&schedule, &results, now_ms).is_some() {
                    results.drill_ms = now_ms;
                    drills += 1;
                }
                if calm_ms > PAUSE_MS_MAX + TICK {
                    assert_eq!((&results.error, &results.fingerprint), (&None, &objects.to_string()), "seed {seed}");
                    assert!(now_ms - results.complete_ms <= schedule.every_s * 1_000 + PAUSE_MS, "seed {seed}");
                }
            }
            assert!((3..30).contains(&drills), "seed {seed}: {drills}");
        }
    }
}
