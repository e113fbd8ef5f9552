//! The period in which this host evaluates conditions and delivers alerts.

use api::health::LEADER;
use api::objects::LATEST;
use os::signal::Shutdown;
use store_client::Txn;

/// This host's hold on the leader's row.
#[derive(Clone, Debug)]
pub(crate) struct Term {
    /// Requested when the term ends.
    pub(crate) end: Shutdown,
    /// The revision at which this host created the row.
    since: u64,
}

impl Term {
    pub(super) fn new(end: Shutdown, since: u64) -> Term {
        Term { end, since }
    }

    /// Make a transaction fail unless the term lasts.
    pub(crate) fn guard(&self, txn: Txn) -> Txn {
        txn.if_created(&LEADER.key(&[LATEST]), self.since)
    }
}
