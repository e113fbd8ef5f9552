//! Estimates the time that a standby needs to apply the log that it has received. A takeover waits for that long.

use core::time::Duration;

use host_types::datastore::Lsn;
use stdx::Instant;

/// The time without progress after which a standby is taken to be within one long transaction.
const STALL: Duration = Duration::from_secs(1);

/// The speed of a standby is measured over one to two of these periods.
const PERIOD: Duration = Duration::from_secs(5);

/// A standby's position at one time.
#[derive(Clone, Copy, Debug)]
struct Mark {
    at: Instant,
    applied: Lsn,
}

/// The recent progress of a standby since it was last up to date.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// The starts of the previous and the current period, and the last advance.
    marks: Option<[Mark; 3]>,
}

impl Backlog {
    /// Take a sample, and return the estimate. `age` is the time since the primary began the transaction that is being applied, or
    /// zero if the engine does not tell.
    pub fn observe(&mut self, now: Instant, received: Lsn, applied: Lsn, age: Duration) -> Duration {
        if applied >= received {
            self.marks = None;
            return Duration::ZERO;
        }
        let sample = Mark { at: now, applied };
        let [previous, current, advance] = self.marks.get_or_insert([sample; 3]);
        if applied != advance.applied {
            *advance = sample;
        }
        if now.since(current.at) >= PERIOD {
            *previous = core::mem::replace(current, sample);
        }
        let stalled = now.since(advance.at);
        if stalled >= STALL {
            // It repeats work that took the primary as long.
            return stalled.max(age);
        }
        let measured = now.since(previous.at);
        if measured < STALL {
            return Duration::ZERO;
        }
        let done = u128::from(previous.applied.behind(applied).max(1));
        let millis = u128::from(applied.behind(received)) * measured.as_millis() / done;
        Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::START.after(Duration::from_millis(millis))
    }

    #[test]
    fn sim_estimate_is_within_a_factor_of_two_at_an_uneven_speed() {
        for seed in 0..200 {
            let mut rng = stdx::Rng::new(seed);
            let speed = 10 + rng.below(100_000);
            let received = speed * (100 + rng.below(400));
            let mut backlog = Backlog::default();
            let mut applied = 0;
            let mut estimates = alloc::vec::Vec::new();
            while applied < received {
                let now = at(250 * estimates.len() as u64);
                estimates.push(backlog.observe(now, Lsn(received), Lsn(applied), Duration::ZERO));
                applied += speed / 2 + rng.below(speed);
            }
            for step in 8..estimates.len() - 8 {
                let left = Duration::from_millis(250 * (estimates.len() - step) as u64);
                assert!((left / 2..=left * 2).contains(&estimates[step]), "seed {seed}, step {step}");
            }
        }
    }

    #[test]
    fn steady_writes_are_no_backlog_and_a_long_transaction_counts_with_its_age() {
        let mut backlog = Backlog::default();
        for step in 0..100 {
            let estimate = backlog.observe(at(250 * step), Lsn(100 * step + 3), Lsn(100 * step), Duration::ZERO);
            assert!(estimate < Duration::from_millis(20), "{step}");
        }
        let age = Duration::from_secs(40);
        assert_eq!(backlog.observe(at(26_000), Lsn(9_901), Lsn(9_900), age), age);
        assert_eq!(backlog.observe(at(27_000), Lsn(9_901), Lsn(9_901), age), Duration::ZERO);
    }
}
