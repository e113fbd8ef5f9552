//! Decides when work that prints nothing shows a sign of life.

use std::time::Duration;

use stdx::Instant;

/// The silence before the first reminder. Most steps end sooner.
const FIRST: Duration = Duration::from_secs(15);

/// Later reminders come at multiples of this time.
const INTERVAL: Duration = Duration::from_secs(30);

/// The time since the last output.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    since: Instant,
    /// The length at which the next reminder is due.
    due: Duration,
}

impl Silence {
    /// The silence after output at this time.
    #[must_use]
    pub fn since(now: Instant) -> Silence {
        Silence { since: now, due: FIRST }
    }

    /// The line to print, if one is due.
    pub fn reminder(&mut self, now: Instant) -> Option<String> {
        let length = now.since(self.since);
        if length < self.due {
            return None;
        }
        self.due = Duration::from_secs((length.as_secs() + 1).next_multiple_of(INTERVAL.as_secs()));
        Some(format!("still working; no output for {} s", length.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reminded_at(seconds: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut silence = Silence::since(Instant::from_millis(0));
        seconds.into_iter().filter(|second| silence.reminder(Instant::from_millis(second * 1_000)).is_some()).collect()
    }

    #[test]
    fn reminders_begin_late_and_do_not_catch_up() {
        assert_eq!(reminded_at(0..100), [15, 30, 60, 90]);
        assert_eq!(reminded_at([100, 101, 102, 120]), [100, 120]);
    }
}
