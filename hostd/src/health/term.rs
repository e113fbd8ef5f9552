//! The period in which this host evaluates conditions and delivers alerts.

use api::health::LEADER;
use api::objects::LATEST;
use os::signal::Shutdown;
use store_client::{StoreClient, StoreError, Txn};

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

    /// Whether the store still has this host's row. If not, the term ends.
    pub(crate) fn lasts(&self, store: &StoreClient) -> Result<bool, StoreError> {
        let lasts = store.get(&LEADER.key(&[LATEST]))?.is_some_and(|record| record.created == self.since);
        if !lasts {
            self.end.ask();
        }
        Ok(lasts)
    }

    /// Make a transaction fail unless the term lasts.
    pub(crate) fn guard(&self, txn: Txn) -> Txn {
        txn.if_created(&LEADER.key(&[LATEST]), self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn term_ends_when_another_host_has_taken_over() {
        let dir = testkit::TempDir::new("term");
        let replica = consensus::Replica::open(consensus::Options::new(&dir.path().join("store"), "one")).unwrap();
        let socket = dir.path().join("store.sock");
        let _name = replica.serve(&socket).unwrap();
        let store = StoreClient::new(&socket);
        let lead = |host: &str| LEADER.put(&store, &[LATEST], &host.parse().unwrap(), None).unwrap();
        let term = Term::new(Shutdown::new(), lead("one"));
        assert!(term.lasts(&store).unwrap() && !term.end.asked());
        LEADER.delete(&store, &[LATEST]).unwrap();
        lead("two");
        assert!(!term.lasts(&store).unwrap() && term.end.asked());
    }
}
