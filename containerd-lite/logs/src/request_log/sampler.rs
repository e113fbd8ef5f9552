//! The rate limit of a request log. It samples a flood instead of cutting it off, so that sums over the log stay right.

use stdx::{Instant, Rng};

use crate::limits::{LOG_BURST_BYTES, LOG_BYTES_PER_SECOND};

/// The tokens beyond the burst, during whose use the sample shrinks.
const RESERVE_BYTES: u64 = 1 << 20;

/// The number of times that the sample is halved. One line in 4,096 fits the limit at any rate that a router can reach.
const HALVINGS_MAX: u64 = 12;

/// A token bucket. The emptier it is, the smaller the share of lines that it admits.
#[derive(Debug)]
pub(super) struct Sampler {
    tokens: u64,
    refilled: Instant,
}

impl Sampler {
    pub(super) fn new(now: Instant) -> Sampler {
        Sampler { tokens: LOG_BURST_BYTES + RESERVE_BYTES, refilled: now }
    }

    /// Decide whether a line of this size is kept. Returns its weight: the inverse of the chance that it had.
    pub(super) fn admit(&mut self, now: Instant, bytes: u64, rng: &mut Rng) -> Option<u64> {
        self.refill(now);
        let halvings = (RESERVE_BYTES.saturating_sub(self.tokens) * HALVINGS_MAX).div_ceil(RESERVE_BYTES);
        let weight = 1 << halvings;
        if weight > 1 && !rng.chance(1, weight) {
            return None;
        }
        self.tokens = self.tokens.checked_sub(bytes)?;
        Some(weight)
    }

    fn refill(&mut self, now: Instant) {
        if now <= self.refilled {
            return;
        }
        let micros = u64::try_from(now.since(self.refilled).as_micros()).unwrap_or(u64::MAX);
        let earned = micros.saturating_mul(LOG_BYTES_PER_SECOND) / 1_000_000;
        self.tokens = self.tokens.saturating_add(earned).min(LOG_BURST_BYTES + RESERVE_BYTES);
        self.refilled = now;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const LINE_BYTES: u64 = 250;

    /// The number and the total weight of the lines that are kept in 20 seconds.
    fn offer(lines_per_second: u64) -> (u64, u64) {
        let mut sampler = Sampler::new(Instant::START);
        let mut rng = Rng::new(1);
        let mut kept = Vec::new();
        for line in 0..20 * lines_per_second {
            let now = Instant::START.after(Duration::from_micros(line * 1_000_000 / lines_per_second));
            kept.extend(sampler.admit(now, LINE_BYTES, &mut rng));
        }
        (kept.len() as u64, kept.iter().sum())
    }

    #[test]
    fn every_line_below_the_limit_is_kept() {
        assert_eq!(offer(4_000), (80_000, 80_000));
    }

    #[test]
    fn flood_stays_within_the_limit_and_keeps_its_count() {
        let (lines, weight) = offer(100_000);
        assert!(lines * LINE_BYTES <= 20 * LOG_BYTES_PER_SECOND + LOG_BURST_BYTES + RESERVE_BYTES, "{lines}");
        assert!(weight.abs_diff(2_000_000) < 40_000, "{weight}");
    }
}
