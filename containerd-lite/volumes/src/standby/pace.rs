//! The decisions of a standby's source: when to freeze its jobs, and how long to rest.

use std::time::Duration;

use crate::limits::{FREEZE_MAX, STANDBY_FREEZE_MAX};

/// A pass this short leaves so little that another would not shorten the freeze.
const SHORT_PASS: Duration = Duration::from_millis(50);

/// Maximum passes before a cut.
const PASSES_MAX: usize = 4;

/// The shortest rest between two rounds, and the longest that only saves work.
const REST_MIN: Duration = Duration::from_secs(2);
const THRIFTY_REST_MAX: Duration = Duration::from_secs(3);

/// Rounds without a cut after which the source tries only rarely.
pub(super) const MISSES_MAX: u32 = 4;
const HOPELESS_REST: Duration = Duration::from_secs(20);

/// The next step of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Pass,
    Cut,
    /// End the round, because a cut would freeze the jobs for too long.
    GiveUp,
}

/// The age of a copy, and the age at which it can no longer be promoted automatically.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    /// The present age.
    pub now: Duration,
    /// `None` if the user has accepted no loss.
    pub max: Option<Duration>,
}

/// The longest pause of the jobs. It grows from a tenth of the tolerated lag, and has its limit at half of it.
pub(super) fn pause(lag: Lag) -> Duration {
    let Some(max) = lag.max else { return STANDBY_FREEZE_MAX };
    let share = lag.now.saturating_sub(max / 10).div_duration_f64((max * 2 / 5).max(SHORT_PASS));
    STANDBY_FREEZE_MAX + FREEZE_MAX.saturating_sub(STANDBY_FREEZE_MAX).mul_f64(share.min(1.0))
}

/// The step after passes of these durations, if the jobs may be frozen for `pause`.
pub(super) fn next(passes: &[Duration], pause: Duration) -> Step {
    let (last, is_shrinking) = match passes {
        [] => return Step::Pass,
        [only] => (*only, true),
        [.., previous, last] => (*last, *last * 3 < *previous * 2),
    };
    if last > SHORT_PASS && is_shrinking && passes.len() < PASSES_MAX {
        Step::Pass
    } else if last < pause {
        Step::Cut
    } else {
        Step::GiveUp
    }
}

/// The rest after a round that took `work` and froze the jobs for `frozen`. They are frozen for at most a tenth of the time, or a
/// quarter if that keeps the copy within the tolerated lag. `lag` is that after the round.
pub(super) fn rest(work: Duration, frozen: Duration, misses: u32, lag: Lag) -> Duration {
    let least = if misses >= MISSES_MAX { HOPELESS_REST } else { REST_MIN };
    let usual = (work * 20).min(THRIFTY_REST_MAX).max(frozen * 9).max(least);
    match lag.max {
        Some(max) if lag.now < max => usual.min((max - lag.now) / 4).max(frozen * 3).max(REST_MIN),
        _ => usual,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANUAL: Lag = Lag { now: Duration::from_secs(3), max: None };

    /// The longest lag and the share of frozen time in an hour, on a host whose passes take a random time in this range.
    fn busy_hour(seed: u64, pass_ms: std::ops::Range<u64>, max: Option<Duration>) -> (Duration, f64) {
        let mut rng = stdx::Rng::new(seed);
        let mut draw = || Duration::from_millis(pass_ms.start + rng.below(pass_ms.end - pass_ms.start));
        let [mut now, mut cut_at, mut longest, mut all_frozen] = [Duration::ZERO; 4];
        let mut misses = 0;
        while now < Duration::from_hours(1) {
            let began = now;
            let pause = pause(Lag { now: now.saturating_sub(cut_at), max });
            let mut passes = Vec::new();
            while next(&passes, pause) == Step::Pass {
                passes.push(draw());
            }
            now += passes.iter().sum();
            let mut frozen = Duration::ZERO;
            misses += 1;
            if next(&passes, pause) == Step::Cut {
                let took = draw();
                frozen = took.min(pause);
                longest = longest.max((now + took).saturating_sub(cut_at));
                if took < pause {
                    (cut_at, misses) = (now, 0);
                }
                now += took;
            }
            all_frozen += frozen;
            now += rest(now.saturating_sub(began), frozen, misses, Lag { now: now.saturating_sub(cut_at), max });
            longest = longest.max(now.saturating_sub(cut_at));
        }
        (longest, all_frozen.div_duration_f64(now))
    }

    #[test]
    fn sim_copy_of_a_busy_host_stays_within_the_accepted_loss() {
        let max = Duration::from_secs(50);
        for seed in 0..50 {
            let (longest, frozen) = busy_hour(seed, 600..1_900, Some(max));
            assert!(longest < max && frozen < 0.1, "seed {seed}: {longest:?} {frozen}");
            assert!(busy_hour(seed, 600..1_900, None).0 > max, "the short pause alone is enough");
            assert!(busy_hour(seed, 100..2_500, Some(Duration::from_secs(10))).1 <= 0.25, "seed {seed}");
        }
    }

    #[test]
    fn jobs_are_frozen_only_when_a_pass_has_fit_the_limit() {
        let step = |passes: &[u64]| {
            next(&Vec::from_iter(passes.iter().copied().map(Duration::from_millis)), STANDBY_FREEZE_MAX)
        };
        assert_eq!([step(&[]), step(&[9_000]), step(&[9_000, 800]), step(&[200])], [Step::Pass; 4]);
        assert_eq!([step(&[20]), step(&[300, 290]), step(&[9_000, 3_000, 900, 300])], [Step::Cut; 3]);
        assert_eq!([step(&[900, 880]), step(&[90_000, 9_000, 3_000, 900])], [Step::GiveUp; 2]);
    }

    #[test]
    fn rest_bounds_the_share_of_frozen_time() {
        for frozen in (0..=500).map(Duration::from_millis) {
            assert!(frozen * 10 <= frozen + rest(frozen, frozen, 0, MANUAL));
            assert!(rest(frozen * 10, frozen, 0, MANUAL) < Duration::from_secs(5));
        }
    }
}
