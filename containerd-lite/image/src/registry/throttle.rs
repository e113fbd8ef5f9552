//! Decides how long to wait after a registry has throttled a request.

use std::time::Duration;

use crate::limits::{THROTTLED_TIME_MAX, THROTTLED_TRIES_MAX, UNTIMED_TRIES_MAX};

/// The waits of one request.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    waits: u32,
    waited: Duration,
}

impl Throttle {
    /// The wait after a 429 or 503 with this `Retry-After`; `None` if the request fails instead.
    pub(super) fn next(&mut self, requested: Option<Duration>) -> Option<Duration> {
        let tries_max = if requested.is_some() { THROTTLED_TRIES_MAX } else { UNTIMED_TRIES_MAX };
        let wait = requested.unwrap_or(Duration::from_secs(1 << self.waits)).max(Duration::from_secs(1));
        if self.waits + 1 >= tries_max || wait > THROTTLED_TIME_MAX.saturating_sub(self.waited) {
            return None;
        }
        self.waits += 1;
        self.waited += wait;
        Some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sim_waits_are_as_long_as_requested_and_bounded() {
        for seed in 0..500 {
            let mut rng = stdx::Rng::new(seed);
            let mut throttle = Throttle::default();
            let mut waits = Vec::new();
            loop {
                let choices = [None, Some(0), Some(1), Some(1), Some(7), Some(45), Some(3_600), Some(u64::MAX)];
                let requested = choices[usize::try_from(rng.next_u64() % 8).unwrap()].map(Duration::from_secs);
                let Some(wait) = throttle.next(requested) else { break };
                assert!(wait >= requested.unwrap_or_default() && !wait.is_zero(), "seed {seed}");
                waits.push(wait);
            }
            assert!(waits.iter().sum::<Duration>() <= THROTTLED_TIME_MAX && waits.len() < 10, "seed {seed}");
        }
    }

    #[test]
    fn wait_doubles_without_a_header_and_a_long_one_fails_at_once() {
        let mut throttle = Throttle::default();
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| throttle.next(None)).map(|wait| wait.as_secs())), [1, 2, 4]);
        assert_eq!(Throttle::default().next(Some(Duration::from_secs(60))), Some(Duration::from_secs(60)));
        assert_eq!(Throttle::default().next(Some(Duration::from_secs(6 * 3_600))), None);
    }
}
