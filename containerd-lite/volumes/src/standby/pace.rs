//! The decisions of a standby's source: when to freeze its jobs, and how long to rest.

use std::time::Duration;

use crate::limits::STANDBY_FREEZE_MAX;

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

/// The step after passes of these durations.
pub(super) fn next(passes: &[Duration]) -> Step {
    let (last, is_shrinking) = match passes {
        [] => return Step::Pass,
        [only] => (*only, true),
        [.., previous, last] => (*last, *last * 3 < *previous * 2),
    };
    if last > SHORT_PASS && is_shrinking && passes.len() < PASSES_MAX {
        Step::Pass
    } else if last < STANDBY_FREEZE_MAX {
        Step::Cut
    } else {
        Step::GiveUp
    }
}

/// The rest after a round that took `work` and froze the jobs for `frozen`. They are frozen for at most a tenth of the time.
pub(super) fn rest(work: Duration, frozen: Duration, misses: u32) -> Duration {
    let least = if misses >= MISSES_MAX { HOPELESS_REST } else { REST_MIN };
    (work * 20).min(THRIFTY_REST_MAX).max(frozen * 9).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_frozen_only_when_a_pass_has_fit_the_limit() {
        let step = |passes: &[u64]| next(&Vec::from_iter(passes.iter().copied().map(Duration::from_millis)));
        assert_eq!([step(&[]), step(&[9_000]), step(&[9_000, 800]), step(&[200])], [Step::Pass; 4]);
        assert_eq!([step(&[20]), step(&[300, 290]), step(&[9_000, 3_000, 900, 300])], [Step::Cut; 3]);
        assert_eq!([step(&[900, 880]), step(&[90_000, 9_000, 3_000, 900])], [Step::GiveUp; 2]);
    }

    #[test]
    fn rest_bounds_the_share_of_frozen_time() {
        for frozen in (0..=500).map(Duration::from_millis) {
            assert!(frozen * 10 <= frozen + rest(frozen, frozen, 0));
            assert!(rest(frozen * 10, frozen, 0) < Duration::from_secs(5));
        }
    }
}
