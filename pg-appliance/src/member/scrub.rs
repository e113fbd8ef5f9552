//! On a standby: reads all data daily, before a planned switchover and after a checksum failure, so that a damaged copy is
//! replaced before it takes over. The primary's data is read by its backups.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use stdx::Instant;
use types::datastore::{Status, View};

use super::{FailureLog, Latest, SharedState};
use crate::appliance::{Appliance, Scrubbed};
use crate::error::Result;
use crate::limits::{SCRUB_AGAIN, SCRUB_BYTES_PER_S, SCRUB_EVERY, SCRUB_FIRST};
use crate::site::Site;

/// Interval between looks at whether a scrub is due and possible.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The failures of the reading program after which a switchover goes on without it.
const ATTEMPTS: u32 = 3;

fn is_steady_standby(latest: &Latest) -> bool {
    let is_following =
        latest.report.as_ref().is_some_and(|report| report.status == Status::Following && report.backlog_s.is_none());
    is_following && !latest.is_damaged && latest.view.as_ref().is_some_and(|view| view.serving().is_some())
}

/// Whether a switchover to this member waits for a scrub.
fn is_awaited(shared: &SharedState, latest: &Latest) -> bool {
    let waits = |view: &View| view.awaited_check() == Some(shared.me) && latest.checked_revision < view.wanted_revision;
    latest.view.as_deref().is_some_and(waits)
}

/// Discards bytes, at a bounded rate unless a switchover waits. It fails once the member has a new order, which the reading
/// program must not delay, and when a switchover needs a new scrub.
struct Paced<'a> {
    shared: &'a SharedState,
    site: &'a Site,
    order: u64,
    is_awaited: bool,
    is_interrupted: bool,
    began: Instant,
    bytes: u64,
}

impl Write for Paced<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len() as u64;
        let due = self.began.after(Duration::from_millis(self.bytes / (SCRUB_BYTES_PER_S / 1_000)));
        let rest = if self.is_awaited { Duration::ZERO } else { due.since(os::clock::now()) };
        let ends =
            |latest: &Latest| latest.order.0 != self.order || (!self.is_awaited && is_awaited(self.shared, latest));
        // MariaDB's reader holds locks that the replication can be waiting for.
        let is_behind = |latest: &Latest| latest.report.as_ref().is_some_and(|report| report.backlog_s.is_some());
        if ends(&self.shared.take(self.site, rest, |latest| ends(latest) || is_behind(latest))) {
            self.is_interrupted = true;
            return Err(io::Error::other("the scrub was interrupted"));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn run<A: Appliance>(shared: &Arc<SharedState>, site: &Site) -> Result<()> {
    let mut due = os::clock::now().after(SCRUB_FIRST);
    let mut failures = FailureLog::default();
    let mut failed_in_a_row = 0;
    let mut may_suspect_at = Instant::START;
    loop {
        let is_suspect = |latest: &Latest| {
            is_steady_standby(latest)
                && latest.findings.checksum_failed == Some(true)
                && os::clock::now() >= may_suspect_at
        };
        let is_urgent = |latest: &Latest| is_steady_standby(latest) && is_awaited(shared, latest);
        let latest = shared.take(site, due.since(os::clock::now()).max(CHECK_INTERVAL), |latest| {
            is_urgent(latest) || is_suspect(latest)
        });
        if !is_steady_standby(&latest) {
            continue;
        }
        let Some(view) = &latest.view else { continue };
        let mut sink = Paced {
            shared,
            site,
            order: latest.order.0,
            is_awaited: is_urgent(&latest),
            is_interrupted: false,
            began: os::clock::now(),
            bytes: 0,
        };
        let scrubbed = A::new(site.clone()).scrub(&mut sink);
        if sink.is_interrupted {
            continue;
        }
        if is_suspect(&latest) {
            may_suspect_at = os::clock::now().after(SCRUB_AGAIN);
        }
        let error = scrubbed.as_ref().err().map(|error| os::text::chain(error));
        failed_in_a_row = if error.is_some() { failed_in_a_row + 1 } else { 0 };
        due = os::clock::now().after(if error.is_some() { SCRUB_AGAIN } else { SCRUB_EVERY });
        if let Some(Scrubbed::Damaged(why)) = failures.note("the scrub", scrubbed) {
            log::warn!(error:% = why; "this standby's data is damaged, and needs a new copy");
            shared.post(|latest| latest.is_damaged = true);
        } else if !sink.is_awaited || !(1..ATTEMPTS).contains(&failed_in_a_row) {
            // A program that cannot run says nothing about the data, and must not hold up a drain for ever.
            shared.post(|latest| (latest.checked_revision, latest.check_error) = (view.wanted_revision, error));
        }
    }
}
