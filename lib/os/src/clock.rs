//! Clocks: the monotonic clock for decisions, and the wall clock for display and certificates.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "this file is the one reader of the clocks")]

use std::fmt;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use stdx::Instant;

static START: OnceLock<std::time::Instant> = OnceLock::new();

/// The step to which periods of less than a second are aligned: the interval of the store's heartbeats.
const SHORT_STEP: Duration = Duration::from_millis(200);

/// The monotonic clock, counted from the wall clock's last whole second before the first call in this process. So the whole seconds
/// of all processes coincide.
pub fn now() -> Instant {
    let start = START.get_or_init(|| {
        let past_second = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.subsec_nanos());
        let now = std::time::Instant::now();
        now.checked_sub(Duration::from_nanos(past_second.into())).unwrap_or(now)
    });
    Instant::START.after(start.elapsed())
}

/// The wait until the next turn of a loop that runs at rest. It is at most `period`, and ends together with those of other loops: a
/// thread that wakes an idle processor takes four times the CPU time of one that follows another.
#[must_use]
pub fn until_turn(period: Duration) -> Duration {
    aligned(now(), period)
}

fn aligned(now: Instant, period: Duration) -> Duration {
    let step = if period.subsec_nanos() == 0 { Duration::from_secs(1) } else { SHORT_STEP };
    if period < step {
        return period;
    }
    let excess = u128::from(now.after(period).nanos()) % step.as_nanos();
    period.saturating_sub(Duration::from_nanos_u128(excess))
}

/// The CPU time that this thread has used.
#[cfg(target_os = "linux")]
#[must_use]
pub fn thread_cpu() -> Duration {
    cpu(nix::sys::resource::UsageWho::RUSAGE_THREAD)
}

/// The CPU time that this process has used.
#[cfg(target_os = "linux")]
#[must_use]
pub fn process_cpu() -> Duration {
    cpu(nix::sys::resource::UsageWho::RUSAGE_SELF)
}

#[cfg(target_os = "linux")]
fn cpu(of: nix::sys::resource::UsageWho) -> Duration {
    use nix::sys::time::TimeValLike as _;
    let micros =
        nix::sys::resource::getrusage(of).map(|used| (used.user_time() + used.system_time()).num_microseconds());
    Duration::from_micros(micros.unwrap_or(0).unsigned_abs())
}

/// Sleep. Only for shells that poll a state for which the kernel has no notification.
pub fn pause(wait: Duration) {
    std::thread::sleep(wait);
}

/// Poll `ready` every few milliseconds until it returns a value or `limit` has passed.
pub fn wait_for<T>(limit: Duration, mut ready: impl FnMut() -> Option<T>) -> Option<T> {
    let end = now().after(limit);
    let mut step = Duration::from_millis(1);
    loop {
        if let Some(found) = ready() {
            return Some(found);
        }
        if now() >= end {
            return None;
        }
        pause(step);
        step = (step * 2).min(Duration::from_millis(20));
    }
}

/// The wall clock. For display, records and certificates only: it can jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallTime(SystemTime);

/// Wall clock skew in seconds, for tests: hosts with a wrong clock must not harm their cluster.
const CLOCK_OFF: &str = "SLIPWAY_TEST_CLOCK_OFF";

/// The current wall-clock time.
pub fn wall() -> WallTime {
    static OFF: OnceLock<i64> = OnceLock::new();
    let off = *OFF.get_or_init(|| std::env::var(CLOCK_OFF).ok().and_then(|text| text.parse().ok()).unwrap_or(0));
    let (now, by) = (SystemTime::now(), Duration::from_secs(off.unsigned_abs()));
    WallTime(if off < 0 { now - by } else { now + by })
}

impl WallTime {
    /// Milliseconds since the Unix epoch.
    #[must_use]
    pub fn unix_millis(self) -> u64 {
        let since = self.0.duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    /// The time `millis` milliseconds after the Unix epoch.
    #[must_use]
    pub fn from_unix_millis(millis: u64) -> WallTime {
        WallTime(UNIX_EPOCH + Duration::from_millis(millis))
    }

    /// Parse the output of [`fmt::Display`].
    #[must_use]
    pub fn parse(text: &str) -> Option<WallTime> {
        // After a fraction the library would skip an offset.
        let has_offset = text.get(19..).is_some_and(|end| end.contains(['+', '-']) && !end.ends_with("+00:00"));
        humantime::parse_rfc3339_weak(text).ok().filter(|_| !has_offset).map(WallTime)
    }

    /// The time elapsed since `earlier`; zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: WallTime) -> Duration {
        self.0.duration_since(earlier.0).unwrap_or_default()
    }
}

impl fmt::Display for WallTime {
    /// RFC 3339 in UTC with milliseconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", humantime::format_rfc3339_millis(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_keep_their_period_and_end_on_whole_steps() {
        let wait =
            |now_ms, period_ms| aligned(Instant::from_millis(now_ms), Duration::from_millis(period_ms)).as_millis();
        assert_eq!([wait(7_003, 1_000), wait(7_003, 10_000), wait(7_999, 2_000)], [997, 9_997, 1_001]);
        assert_eq!([wait(7_003, 800), wait(7_203, 750), wait(7_003, 100), wait(7_003, 0)], [797, 597, 100, 0]);
    }
}
