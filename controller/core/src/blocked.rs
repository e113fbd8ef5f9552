//! Decides whether the requests for a service without a job wait for one, or fail at once.

use core::time::Duration;

/// The time that other apps' jobs get to make room, as after a preemption.
const CAPACITY_WAIT: Duration = Duration::from_secs(5);

/// The state of a service's volumes. Of several, the last one here counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volumes {
    /// It has none, or they can be mounted.
    #[default]
    Usable,
    /// One is being moved or restored, or has a standby that takes over by itself.
    Pending,
    /// One has lost its directory, or its host is silent.
    Lost,
}

/// The jobs of a service, over all releases.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waiting {
    /// The number that it should have.
    pub wanted: u32,
    /// The number that no host can take.
    pub blocked: u32,
    /// Whether any has a host, also one that is stopping and so makes room.
    pub has_jobs: bool,
    /// Its volumes.
    pub volumes: Volumes,
}

/// The time for which the state must last until requests fail at once; `None` if a job may start without an operator.
#[must_use]
pub fn fails_after(waiting: &Waiting) -> Option<Duration> {
    match waiting.volumes {
        _ if waiting.blocked < waiting.wanted.max(1) => None,
        Volumes::Usable => (!waiting.has_jobs).then_some(CAPACITY_WAIT),
        Volumes::Pending => None,
        Volumes::Lost => Some(Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_while_a_job_may_start_by_itself() {
        let full = Waiting { wanted: 2, blocked: 2, ..Waiting::default() };
        let dead = Waiting { volumes: Volumes::Lost, has_jobs: true, ..full };
        for (waiting, expected) in [
            (dead, Some(Duration::ZERO)),
            (Waiting { volumes: Volumes::Pending, ..full }, None),
            (Waiting { blocked: 1, ..dead }, None),
            (Waiting { wanted: 0, blocked: 0, ..dead }, None),
            (full, Some(CAPACITY_WAIT)),
            (Waiting { has_jobs: true, ..full }, None),
        ] {
            assert_eq!(fails_after(&waiting), expected, "{waiting:?}");
        }
    }
}
