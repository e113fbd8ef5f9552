//! Cleanup: turns ended and lost claims into records, and deletes statuses without a claim.

use alloc::vec::Vec;

use host_types::job::Lifecycle;

use crate::cell::{Availability, ClaimEntry, Phase};
use crate::draft::Draft;
use crate::plan::{Action, Ending, Step, Why};

pub(crate) fn sweep(draft: &mut Draft<'_>) {
    for (job, host) in draft.cell.strays() {
        let action = Action::Sweep { host: host.clone(), job: job.clone() };
        draft.propose(alloc::vec![Step { action, why: Why::Stray }]);
    }
}

/// Whether a claim's job has ended for good. A system job that went down is for its host to start again.
pub(crate) fn is_over(claim: &ClaimEntry) -> bool {
    claim.phase == Phase::Down && (claim.lifecycle != Lifecycle::System || claim.stop.is_some())
}

/// The steps that end a claim on a lost host, or `None` while its host may still be there.
pub(crate) fn end_lost(draft: &mut Draft<'_>, claim: &ClaimEntry) -> Option<Vec<Step>> {
    let host = draft.cell.host(claim.host);
    match draft.availability(claim) {
        Availability::Lost => {
            let why = Why::HostLost(host.id.clone());
            Some(draft.end_steps(claim, Ending::HostLost, why))
        }
        Availability::Doubtful { until } => {
            let app = draft.cell.group(claim.group).key.app.clone();
            draft.wake_at(until, &app);
            None
        }
        Availability::Open | Availability::Draining => None,
    }
}
