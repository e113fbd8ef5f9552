//! The order in which a host stops its jobs: each tier can use the later ones until its last job has ended.

use host_types::job::{Isolation, JobSpec, PlatformAccess};
use stdx::Instant;

use crate::limits::STOP_ALL_WAIT;

/// Jobs that stop together, in stop order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Apps, builds and one-off jobs.
    Apps,
    /// Members of datastores.
    Datastores,
    /// System apps.
    Platform,
}

impl Tier {
    /// The tier of a job.
    #[must_use]
    pub fn of(spec: &JobSpec) -> Tier {
        match (spec.isolation, spec.platform) {
            (Isolation::Platform, _) => Tier::Platform,
            (Isolation::Tenant, PlatformAccess::MemberApi) => Tier::Datastores,
            (Isolation::Tenant, _) => Tier::Apps,
        }
    }
}

/// A shutdown action for the jobs of one tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Drain them, then send SIGTERM.
    Stop(Tier),
    /// Send SIGKILL: the tier's grace period has expired.
    Kill(Tier),
}

/// Progress of one host shutdown.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sequence {
    /// The tier being stopped, with its deadline until that has passed.
    current: Option<(Tier, Option<Instant>)>,
}

impl Sequence {
    /// The next action, given the earliest tier that still has a job.
    pub fn next(&mut self, now: Instant, first: Tier) -> Option<Action> {
        match self.current {
            Some((tier, deadline)) if tier == first => deadline.filter(|at| now >= *at).map(|_| {
                self.current = Some((tier, None));
                Action::Kill(tier)
            }),
            _ => {
                self.current = Some((first, Some(now.after(STOP_ALL_WAIT))));
                Some(Action::Stop(first))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_that_uses_up_its_time_leaves_datastores_all_of_theirs() {
        let at = |share: u32| Instant::START.after(STOP_ALL_WAIT / 2 * share);
        let mut sequence = Sequence::default();
        let steps = [
            (0, Tier::Apps, Some(Action::Stop(Tier::Apps))),
            (1, Tier::Apps, None),
            (2, Tier::Apps, Some(Action::Kill(Tier::Apps))),
            (3, Tier::Apps, None),
            (3, Tier::Datastores, Some(Action::Stop(Tier::Datastores))),
            (4, Tier::Datastores, None),
            (4, Tier::Platform, Some(Action::Stop(Tier::Platform))),
            (6, Tier::Platform, Some(Action::Kill(Tier::Platform))),
        ];
        for (time, first, action) in steps {
            assert_eq!(sequence.next(at(time), first), action, "at {time} with {first:?}");
        }
    }
}
