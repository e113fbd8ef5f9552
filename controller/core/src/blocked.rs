//! Decides whether the requests for a service without a job wait for one, or fail at once.

use core::time::Duration;

use types::Fault;

/// The time that other apps' jobs get to make room, as after a preemption.
const CAPACITY_WAIT: Duration = Duration::from_secs(5);

/// The jobs of a service, over all releases.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waiting {
    /// The number that it should have.
    pub wanted: u32,
    /// The number that no host can take.
    pub blocked: u32,
    /// The reason for those. A volume that is being moved or restored has none.
    pub reason: Option<Fault>,
    /// Whether any has a host, also one that is stopping and so makes room.
    pub has_jobs: bool,
    /// Whether the app has a standby volume that takes over by itself.
    pub is_promoted: bool,
}

/// The time for which the state must last until requests fail at once; `None` if a job may start without an operator.
#[must_use]
pub fn fails_after(waiting: &Waiting) -> Option<Duration> {
    match waiting.reason.filter(|_| waiting.blocked >= waiting.wanted)? {
        Fault::VolumeElsewhere if waiting.is_promoted => None,
        Fault::VolumeElsewhere | Fault::VolumeMissing => Some(Duration::ZERO),
        Fault::NoMemoryLeft
        | Fault::NoCpuLeft
        | Fault::NoCapacity
        | Fault::NoHostFitsTags
        | Fault::NoHostOpen
        | Fault::PortInUse => (!waiting.has_jobs).then_some(CAPACITY_WAIT),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_while_a_job_may_start_by_itself() {
        let dead = Waiting { wanted: 2, blocked: 2, reason: Some(Fault::VolumeElsewhere), ..Waiting::default() };
        let full = Waiting { reason: Some(Fault::NoMemoryLeft), ..dead };
        for (waiting, expected) in [
            (dead, Some(Duration::ZERO)),
            (Waiting { is_promoted: true, ..dead }, None),
            (Waiting { blocked: 1, ..dead }, None),
            (Waiting { reason: None, ..dead }, None),
            (full, Some(CAPACITY_WAIT)),
            (Waiting { has_jobs: true, ..full }, None),
        ] {
            assert_eq!(fails_after(&waiting), expected, "{waiting:?}");
        }
    }
}
