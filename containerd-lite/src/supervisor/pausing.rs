//! Pausing and resuming jobs on request.

use std::sync::mpsc::SyncSender;

use host_types::JobId;

use super::{Event, Supervisor};
use crate::core::job::Hold;

/// A request to pause or resume a job.
#[derive(Debug)]
pub(crate) struct HoldOrder {
    pub(crate) job: JobId,
    pub(crate) hold: Hold,
    /// Receives whether the job is in the requested state; the kernel may take a moment longer.
    pub(crate) reply: SyncSender<bool>,
}

impl Supervisor {
    pub(super) fn hold(&mut self, order: &HoldOrder) {
        if self.suspension.is_none() {
            self.feed(&order.job, Event::Hold(order.hold));
        }
        let is_paused = self.entries.get(&order.job).is_some_and(|entry| entry.job.is_paused());
        // The requester may be gone.
        let _ = order.reply.send(is_paused == (order.hold == Hold::Pause));
    }

    /// Runs inline: it takes microseconds, and a job must be thawed before it is signaled.
    pub(super) fn set_still(&self, job: &JobId, hold: Hold) {
        if let Some(entry) = self.entries.get(job) {
            self.tools.hold(&entry.claim, hold);
        }
    }
}
