//! Decides when a volume's standby is promoted, and when its copy gets another host.
//!
//! Invariant: a promotion begins only when no job can be running on the source: its lease on volumes has expired, or it reports that
//! it has lost their directory.

use core::time::Duration;

use crate::datastore::REPLACE_AFTER;

/// The time for which a copy stays on an unfit host, and volumes on a full one. A build can fill a disk for a moment.
const LEAVE_UNFIT_AFTER: Duration = Duration::from_secs(15);

/// The time for which the source is awaited after a failure of both hosts. Machines that get their power back together boot at different speeds.
const COMMON_START_WAIT: Duration = Duration::from_mins(1);

/// The state of the host that has the volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// It is present.
    Up,
    /// It is absent, and may still run their jobs.
    Silent,
    /// It cannot be running their jobs.
    Fenced {
        /// The time since this controller first saw that.
        since: Duration,
    },
}

/// The state of the host that has the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// There is none, or it is draining or was removed.
    None,
    /// It has been absent for this time.
    Absent(Duration),
    /// It has been unfit for this time, as with a full disk, and another host is fit.
    Unfit(Duration),
    /// It is present.
    Up,
}

/// The state of a standby and of its surroundings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The host of the volumes.
    pub source: Source,
    /// The host of the copy.
    pub target: Target,
    /// Whether a move or a promotion has its volumes.
    pub is_moving: bool,
    /// Whether a loss was accepted.
    pub is_automatic: bool,
    /// The time for which a fenced source is still waited for, as the rest of its host timeout.
    pub grace: Duration,
}

/// The next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Wait,
    /// Choose a host for the copy.
    Place,
    /// Promote the copy, if its [`loss`] was accepted.
    Promote,
}

/// Choose the next step.
#[must_use]
pub fn next(observed: &Observed) -> Step {
    match (observed.source, observed.target) {
        (Source::Fenced { since }, Target::Up) if observed.is_automatic && since >= observed.grace => Step::Promote,
        // Without its source, a copy on an absent host may be the last one.
        (Source::Up, Target::None) if !observed.is_moving => Step::Place,
        (Source::Up, Target::Absent(time)) if !observed.is_moving && time >= REPLACE_AFTER => Step::Place,
        (Source::Up, Target::Unfit(time)) if !observed.is_moving && time >= LEAVE_UNFIT_AFTER => Step::Place,
        _ => Step::Wait,
    }
}

/// The longest stretch of writes that a copy of this age can lack. Jobs may have run until the source was fenced.
#[must_use]
pub fn loss(age: Duration, fenced_since: Duration) -> Duration {
    age.saturating_sub(fenced_since)
}

/// Whether an automatic promotion waits, because the copy's host has just started and has not heard from the source since. Both
/// have failed then, and the source probably returns with all of its writes.
#[must_use]
pub fn awaits_source(age: Duration, target_uptime: Duration) -> bool {
    target_uptime < age && target_uptime < COMMON_START_WAIT
}

/// Whether volumes move to their copy, because their jobs have been down for this time on a host whose disk is full. Jobs that still
/// run are left alone: if the move failed, they could not start again.
#[must_use]
pub fn leaves_full_disk(observed: &Observed, stranded_for: Duration) -> bool {
    let is_possible = observed.source == Source::Up && observed.target == Target::Up && !observed.is_moving;
    is_possible && observed.is_automatic && stranded_for >= LEAVE_UNFIT_AFTER
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_a_fenced_source_is_replaced_and_only_a_live_one_gets_a_new_copy() {
        for source in
            [Source::Up, Source::Silent, Source::Fenced { since: SECOND }, Source::Fenced { since: 60 * SECOND }]
        {
            let left = [Target::None, Target::Absent(REPLACE_AFTER), Target::Unfit(LEAVE_UNFIT_AFTER)];
            for target in left.into_iter().chain([Target::Absent(SECOND), Target::Unfit(SECOND), Target::Up]) {
                for flags in 0..4 {
                    let observed = Observed {
                        source,
                        target,
                        is_moving: flags & 1 == 1,
                        is_automatic: flags & 2 == 2,
                        grace: 30 * SECOND,
                    };
                    let promotes = source == Source::Fenced { since: 60 * SECOND }
                        && target == Target::Up
                        && observed.is_automatic;
                    let places = source == Source::Up && !observed.is_moving && left.contains(&target);
                    assert_eq!(
                        [Step::Promote, Step::Place].map(|step| next(&observed) == step),
                        [promotes, places],
                        "{observed:?}"
                    );
                    let leaves = source == Source::Up && target == Target::Up && flags == 2;
                    assert_eq!(
                        [SECOND, LEAVE_UNFIT_AFTER].map(|time| leaves_full_disk(&observed, time)),
                        [false, leaves]
                    );
                }
            }
        }
    }

    #[test]
    fn source_is_awaited_only_just_after_a_failure_of_both_hosts() {
        let awaits = |(age, uptime): (u32, u32)| awaits_source(age * SECOND, uptime * SECOND);
        assert_eq!([(28, 8), (12, 20), (90, 70)].map(awaits), [true, false, false]);
    }

    #[test]
    fn waiting_for_a_fenced_source_adds_no_loss() {
        assert_eq!([0, 300].map(|waited| loss((14 + waited) * SECOND, waited * SECOND)), [14 * SECOND; 2]);
    }
}
