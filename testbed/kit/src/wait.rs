//! Waits for a condition, never for a time to pass.

use std::time::Duration;

/// Poll until `condition` gives a value.
///
/// # Panics
/// With `what`, when the limit has passed.
pub fn wait_until<T>(what: &str, limit: Duration, condition: impl FnMut() -> Option<T>) -> T {
    wait_for(limit, condition).unwrap_or_else(|| panic!("waited {limit:?} in vain for: {what}"))
}

/// Poll until `condition` gives a value; none when the limit has passed.
#[expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "the one place where tests wait")]
pub fn wait_for<T>(limit: Duration, mut condition: impl FnMut() -> Option<T>) -> Option<T> {
    let start = std::time::Instant::now();
    loop {
        let before = start.elapsed();
        if let Some(value) = condition() {
            return Some(value);
        }
        let waited = start.elapsed();
        if waited >= limit {
            return None;
        }
        std::thread::sleep(pause(waited, waited.saturating_sub(before)));
    }
}

/// The time until the next poll. A condition that runs a command would otherwise keep a core busy, so it gets a tenth of the
/// time, as long as that lengthens the wait by an eighth at most.
fn pause(waited: Duration, poll: Duration) -> Duration {
    let cheap = waited.clamp(Duration::from_micros(200), Duration::from_millis(20));
    cheap.max((poll * 9).min(waited / 8).min(Duration::from_millis(500)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expensive_condition_is_polled_less_often_in_a_long_wait() {
        let millis = |waited, poll| pause(Duration::from_millis(waited), Duration::from_millis(poll)).as_millis();
        assert_eq!([millis(2, 0), millis(60_000, 1)], [2, 20]);
        assert_eq!([millis(40, 40), millis(800, 40), millis(60_000, 40), millis(60_000, 900)], [20, 100, 360, 500]);
    }
}
