//! Decides when an idle process type sleeps and when it wakes.
//!
//! Load reports arrive late, duplicated and from several routers, so no decision depends on one message: a waiting request is
//! still waiting at the next poll, and idleness means that the counters have not changed for long enough.

use core::time::Duration;

use stdx::Instant;
use types::app::Wake;

/// State of a process type that may sleep, with the load of its service summed over all routers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Desired job count.
    pub count: u32,
    /// Requests waiting for the first job.
    pub waiting: u64,
    /// Requests and web sockets that are open.
    pub open: u64,
    /// Total requests. The total decreases when a router disappears.
    pub requests: u64,
}

/// A scaling action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Scale to this many jobs.
    Wake(u32),
    /// Find out whether the jobs are failing, or have data that would be lost, and tell [`Rest::inspected`] with this start of the idle period.
    Inspect(Instant),
    /// Scale to zero.
    Sleep,
}

/// Idle tracking of a process type between two polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rest {
    seen: Seen,
    /// Start of the current idle period, as far as known.
    since: Instant,
    inspection: Inspection,
}

/// The check that the jobs may stop, within one idle period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Inspection {
    NotBegun,
    /// It is repeated at this time, unless its answer comes.
    Awaited(Instant),
    Clear,
}

/// The wait for the answer of an inspection.
const INSPECTION_WAIT: Duration = Duration::from_mins(1);

impl Rest {
    /// Starts tracking at the first poll. Earlier activity is unknown.
    #[must_use]
    pub fn begin(now: Instant, seen: Seen) -> Rest {
        Rest { seen, since: now, inspection: Inspection::NotBegun }
    }

    /// Takes a new sample and returns the action that is due, if any, for jobs whose files may be lost.
    #[must_use]
    pub fn look_without_inspection(&mut self, now: Instant, wake: &Wake, seen: Seen) -> Option<Action> {
        if seen != self.seen || seen.open > 0 || seen.waiting > 0 {
            *self = Rest::begin(now, seen);
        }
        if seen.count == 0 {
            return (seen.waiting > 0).then(|| Action::Wake(wake.count.max(1)));
        }
        let is_idle = now.since(self.since) >= Duration::from_secs(u64::from(wake.idle_s));
        is_idle.then_some(Action::Sleep)
    }

    /// The same for jobs that sleep only after an inspection.
    #[must_use]
    pub fn look(&mut self, now: Instant, wake: &Wake, seen: Seen) -> Option<Action> {
        let action = self.look_without_inspection(now, wake, seen);
        if action != Some(Action::Sleep) {
            return action;
        }
        match self.inspection {
            Inspection::Clear => Some(Action::Sleep),
            Inspection::Awaited(until) if now < until => None,
            Inspection::NotBegun | Inspection::Awaited(_) => {
                self.inspection = Inspection::Awaited(now.after(INSPECTION_WAIT));
                Some(Action::Inspect(self.since))
            }
        }
    }

    /// Takes the answer for the idle period that began at `since`. Jobs that must stay begin another such period.
    pub fn inspected(&mut self, now: Instant, since: Instant, may_stop: bool) {
        if since != self.since {
            return;
        }
        if may_stop {
            self.inspection = Inspection::Clear;
        } else {
            *self = Rest::begin(now, self.seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAKE: Wake = Wake { count: 3, idle_s: 60 };

    fn at(seconds: u64) -> Instant {
        Instant::from_millis(seconds * 1_000)
    }

    #[test]
    fn rest_wakes_for_whoever_waits_and_for_nobody_else() {
        let asleep = Seen { requests: 9, ..Seen::default() };
        let mut rest = Rest::begin(at(0), asleep);
        assert_eq!(rest.look(at(10_000), &WAKE, asleep), None);
        let asked = Seen { waiting: 1, ..asleep };
        assert_eq!(rest.look(at(10_001), &WAKE, asked), Some(Action::Wake(3)));
        assert_eq!(rest.look(at(10_002), &WAKE, asked), Some(Action::Wake(3)), "as long as it is not done");
        let up = Seen { count: 3, ..asked };
        assert_eq!(rest.look(at(10_003), &WAKE, up), None);
        assert_eq!(
            rest.look(at(0), &Wake { count: 0, ..WAKE }, asked),
            Some(Action::Wake(1)),
            "none would answer nobody"
        );
    }

    #[test]
    fn rest_sleeps_after_a_whole_time_of_silence() {
        let quiet = Seen { count: 2, requests: 5, ..Seen::default() };
        let mut rest = Rest::begin(at(0), quiet);
        assert_eq!(rest.look(at(59), &WAKE, quiet), None);
        let asked = Seen { requests: 6, ..quiet };
        assert_eq!(rest.look(at(59), &WAKE, asked), None);
        assert_eq!(rest.look(at(118), &WAKE, asked), None, "one request is enough");
        let open = Seen { open: 1, ..asked };
        assert_eq!(rest.look(at(118), &WAKE, open), None);
        assert_eq!(rest.look(at(900), &WAKE, open), None, "a web socket without a word is somebody");
        assert_eq!(rest.look(at(901), &WAKE, asked), None);
        let fewer = Seen { requests: 1, ..asked };
        assert_eq!(rest.look(at(960), &WAKE, fewer), None, "a router went, and with it what it had counted");
        assert_eq!(rest.look(at(1_019), &WAKE, fewer), None);
        assert_eq!(rest.look(at(1_020), &WAKE, fewer), Some(Action::Inspect(at(960))));
        rest.inspected(at(1_021), at(960), true);
        assert_eq!(rest.look(at(1_021), &WAKE, fewer), Some(Action::Sleep));
    }

    #[test]
    fn rest_sleeps_only_after_a_clear_inspection_of_the_same_idle_period() {
        let quiet = Seen { count: 1, ..Seen::default() };
        let mut rest = Rest::begin(at(0), quiet);
        assert_eq!(rest.look(at(60), &WAKE, quiet), Some(Action::Inspect(at(0))));
        assert_eq!(rest.look(at(119), &WAKE, quiet), None);
        assert_eq!(rest.look(at(120), &WAKE, quiet), Some(Action::Inspect(at(0))), "the answer was lost");
        rest.inspected(at(121), at(0), false);
        assert_eq!(rest.look(at(180), &WAKE, quiet), None);
        assert_eq!(rest.look(at(181), &WAKE, quiet), Some(Action::Inspect(at(121))));
        let asked = Seen { requests: 1, ..quiet };
        assert_eq!(rest.look(at(182), &WAKE, asked), None);
        rest.inspected(at(183), at(121), true);
        assert_eq!(rest.look(at(242), &WAKE, asked), Some(Action::Inspect(at(182))), "the request may have written");
    }
}
