//! Graceful stop of the whole host. Claims remain, so their jobs restart with the host.

use std::sync::mpsc::SyncSender;

use host_types::JobId;
use host_types::host::StopOrder;
use stdx::Instant;

use super::Supervisor;
use crate::core::job::Event;
use crate::core::shutdown::{Action, Sequence, Tier};
use crate::shim::names;

/// Progress of a host stop.
#[derive(Debug)]
pub(crate) struct Suspension {
    progress: SyncSender<String>,
    sequence: Sequence,
    /// Set once the store was found unreachable: no router can learn of a drain then.
    skips_drains: bool,
    told: usize,
}

impl Supervisor {
    pub(super) fn suspend(&mut self, progress: SyncSender<String>) {
        let sequence = Sequence::default();
        self.suspension = Some(Suspension { progress, sequence, skips_drains: false, told: usize::MAX });
    }

    pub(super) fn skip_drains(&mut self) {
        if let Some(suspension) = &mut self.suspension {
            suspension.skips_drains = true;
        }
    }

    fn running(&self) -> impl Iterator<Item = (&JobId, Tier, u32)> {
        let entries = self.entries.iter().filter(|(_, entry)| !entry.job.is_down());
        entries.map(|(id, entry)| (id, Tier::of(&entry.claim.spec), entry.job.run()))
    }

    fn feed_tier(&mut self, tier: Tier, event: impl Fn(u32) -> Event) {
        let of_tier = self.running().filter(|(_, own, _)| *own == tier);
        let jobs: Vec<(JobId, u32)> = of_tier.map(|(id, _, run)| (id.clone(), run)).collect();
        for (job, run) in jobs {
            self.feed(&job, event(run));
        }
    }

    pub(super) fn go_on_suspending(&mut self, now: Instant) {
        if self.suspension.is_none() {
            return;
        }
        let Some(first) = self.running().map(|(_, tier, _)| tier).min() else { return self.suspended() };
        self.tell(self.running().count());
        let Some(suspension) = &mut self.suspension else { return };
        // The last tier has this host's router: nobody is left to report a drain.
        let skips_drains = suspension.skips_drains || first == Tier::Platform;
        match suspension.sequence.next(now, first) {
            Some(Action::Stop(tier)) => self.feed_tier(tier, |_| Event::Stop(StopOrder::Drain)),
            Some(Action::Kill(tier)) => self.feed_tier(tier, |_| Event::Stop(StopOrder::Kill)),
            None => {}
        }
        if skips_drains {
            self.feed_tier(first, |run| Event::Drained { run });
        }
    }

    fn tell(&mut self, left: usize) {
        if let Some(suspension) = &mut self.suspension
            && suspension.told != left
        {
            suspension.told = left;
            // The requester may be gone; the stop continues.
            let _ = suspension.progress.try_send(format!("{left} jobs to stop"));
        }
    }

    /// All are down: forget how they ended, so that the next start finds them as after a power cut.
    fn suspended(&mut self) {
        for (job, entry) in &self.entries {
            if entry.job.record().ended.is_some() && entry.state.is_down() {
                continue;
            }
            if let Err(error) = self.tools.dir(job).remove(names::EXIT) {
                log::warn!(job:% = job, error:% = os::text::chain(&error); "cannot clear the exit record of a job");
            }
        }
        self.tools.empty_trash();
        self.entries.clear();
        if let Some(suspension) = &mut self.suspension {
            // The other end sees the sender go when all is done.
            let (closed, _) = std::sync::mpsc::sync_channel(1);
            let _ = suspension.progress.try_send("all jobs are stopped".to_owned());
            suspension.progress = closed;
        }
    }
}
