//! On a standby: reads all data daily, so that a damaged copy is replaced before it takes over. The primary's is read by its backups.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use stdx::Instant;
use types::datastore::Status;

use super::{FailureLog, Latest, SharedState};
use crate::appliance::{Appliance, Scrubbed};
use crate::error::Result;
use crate::limits::{SCRUB_AGAIN, SCRUB_BYTES_PER_S, SCRUB_EVERY, SCRUB_FIRST};
use crate::site::Site;

/// Interval between looks at whether a scrub is due and possible.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

fn is_steady_standby(latest: &Latest) -> bool {
    let is_following =
        latest.report.as_ref().is_some_and(|report| report.status == Status::Following && report.backlog_s.is_none());
    is_following && latest.view.as_ref().is_some_and(|view| view.serving().is_some())
}

/// Discards bytes at a bounded rate. It fails once the member has a new order, which the reading program must not delay.
struct Paced<'a> {
    shared: &'a SharedState,
    site: &'a Site,
    order: u64,
    began: Instant,
    bytes: u64,
}

impl Write for Paced<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len() as u64;
        let due = self.began.after(Duration::from_millis(self.bytes / (SCRUB_BYTES_PER_S / 1_000)));
        let latest = self.shared.take(self.site, due.since(os::clock::now()), |latest| latest.order.0 != self.order);
        if latest.order.0 != self.order {
            return Err(io::Error::other("the member has changed its role"));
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
    loop {
        let latest = shared.take(site, due.since(os::clock::now()).max(CHECK_INTERVAL), |_| false);
        if !is_steady_standby(&latest) {
            continue;
        }
        let mut sink = Paced { shared, site, order: latest.order.0, began: os::clock::now(), bytes: 0 };
        let scrubbed = failures.note("the scrub", A::new(site.clone()).scrub(&mut sink));
        due = os::clock::now().after(if scrubbed.is_some() { SCRUB_EVERY } else { SCRUB_AGAIN });
        if let Some(Scrubbed::Damaged(why)) = scrubbed {
            log::warn!(error:% = why; "this standby's data is damaged, and is copied again");
            shared.post(|latest| latest.is_damaged = true);
        }
    }
}
