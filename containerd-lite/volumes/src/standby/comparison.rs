//! The schedule of a standby's comparisons, and their findings.

use std::time::Duration;

use os::clock::WallTime;
use stdx::Instant;

use crate::limits::{COMPARE_BYTES_PER_S, MOVE_STEP_BYTES};
use crate::transfer::{CompareCursor, Compared};

/// The range of the rest between two comparisons. Within it, they take a twentieth of the time.
const REST_MIN: Duration = Duration::from_mins(5);
const REST_MAX: Duration = Duration::from_hours(24);

/// The results of a complete comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Findings {
    /// Its start.
    pub began: WallTime,
    /// The number of files that were damaged in the copy, and are sent again.
    pub repaired_files: u64,
}

/// A comparison in progress.
#[derive(Debug)]
struct Running {
    cursor: CompareCursor,
    began: Instant,
    findings: Findings,
    last_repaired: Option<String>,
}

/// The comparisons of one connection.
#[derive(Debug)]
pub(super) struct Comparison {
    running: Option<Running>,
    /// The time of the last step, or the time at which the next comparison is due.
    since: Instant,
}

impl Comparison {
    /// A connection begins with a listing of the whole copy, so the first comparison can wait.
    pub(super) fn new(now: Instant) -> Comparison {
        Comparison { running: None, since: now.after(REST_MIN) }
    }

    /// Begin again at the first file.
    pub(super) fn restart(&mut self) {
        self.running = None;
    }

    /// The bytes that its rate allows now.
    pub(super) fn allowance(&self, now: Instant) -> u64 {
        let millis = u64::try_from(now.since(self.since).as_millis()).unwrap_or(u64::MAX);
        (millis.saturating_mul(COMPARE_BYTES_PER_S) / 1_000).min(MOVE_STEP_BYTES)
    }

    /// The place of the running comparison. One is started if necessary.
    pub(super) fn cursor(&mut self, now: Instant) -> &mut CompareCursor {
        let start = || Running {
            cursor: CompareCursor::new(),
            began: now,
            findings: Findings { began: os::clock::wall(), repaired_files: 0 },
            last_repaired: None,
        };
        &mut self.running.get_or_insert_with(start).cursor
    }

    /// Record a step. Returns the findings if it was the last.
    pub(super) fn record(&mut self, now: Instant, compared: Compared) -> Option<Findings> {
        let running = self.running.as_mut()?;
        self.since = now;
        for file in compared.repaired {
            // A large file has several parts.
            if running.last_repaired.as_ref() != Some(&file) {
                log::warn!(file:% = file; "a file is damaged in the standby's copy, and is sent again");
                running.findings.repaired_files += 1;
                running.last_repaired = Some(file);
            }
        }
        if !compared.is_complete {
            return None;
        }
        self.since = now.after((now.since(running.began) * 20).clamp(REST_MIN, REST_MAX));
        self.running.take().map(|running| running.findings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparisons_keep_their_rate_and_rest_in_between() {
        const VOLUME_BYTES: u64 = 1 << 30;
        let at = |seconds: u64| Instant::START.after(Duration::from_secs(seconds));
        let mut comparison = Comparison::new(at(0));
        let mut read = 0;
        let mut ends = Vec::new();
        for second in (0..7_000).step_by(3) {
            let bytes = comparison.allowance(at(second));
            assert!(bytes <= 3 * COMPARE_BYTES_PER_S, "{second}");
            if bytes > 0 {
                comparison.cursor(at(second));
                read += bytes;
                let compared = Compared { is_complete: read >= VOLUME_BYTES, ..Compared::default() };
                if comparison.record(at(second), compared).is_some() {
                    ends.push(second);
                    read = 0;
                }
            }
        }
        assert_eq!(ends, [558, 5_916]);
    }
}
