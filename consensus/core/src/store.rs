//! The key-value store: etcd v3's semantics as a state machine without clock or randomness.
//!
//! Each member has one [`Store`]. [`Store::apply`] takes committed commands in log order, and [`Store::range`] and
//! [`Store::read_txn`] read. [`watch::Watchers`] matches changes to watchers. [`lease::LeaseClock`] runs only on the
//! leader and finds the expired leases to revoke.
//!
//! Revisions: the empty store is at revision 1, and a command that changes keys uses the next revision for all its
//! changes. Old values stay readable down to the compacted revision. Compaction takes logical effect at once, but
//! [`Store::prune`] frees the memory incrementally, so that a snapshot can be read in chunks meanwhile.

pub mod check;
pub mod command;
mod kv;
pub mod lease;
pub mod snapshot;
pub mod space_delta;
mod txn;
pub mod watch;

use alloc::vec::Vec;

use self::command::{Command, DeleteReply, Failure, Outcome, PutReply, RangeQuery, RangeReply, Txn, TxnReply};
use self::kv::Keys;
use self::lease::{LeaseId, Leases};

/// The whole replicated state.
#[derive(Debug, Default)]
pub struct Store {
    keys: Keys,
    leases: Leases,
}

/// Statistics for status output and compaction decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    /// The current revision.
    pub revision: u64,
    /// Revisions below this one have been compacted.
    pub compacted: u64,
    /// Keys that exist now.
    pub keys: u64,
    /// Bytes of keys and values, old versions included.
    pub bytes: u64,
    /// Changes that can still be replayed to watchers.
    pub history: u64,
    /// Leases that exist now.
    pub leases: u64,
}

impl Store {
    /// An empty store, at revision 1.
    #[must_use]
    pub fn new() -> Store {
        Store::default()
    }

    /// The current revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.keys.revision()
    }

    /// The current statistics.
    #[must_use]
    pub fn status(&self) -> StoreStatus {
        StoreStatus {
            revision: self.keys.revision(),
            compacted: self.keys.compacted(),
            keys: self.keys.live(),
            bytes: self.keys.bytes(),
            history: self.keys.history_len(),
            leases: self.leases.len(),
        }
    }

    /// Apply one committed command. The same commands in the same order give the same outcomes everywhere.
    pub fn apply(&mut self, command: Command) -> Outcome {
        match command {
            Command::Put(put) => {
                if let Err(failure) = self.check_put(&put) {
                    return Outcome::Failed(failure);
                }
                let revision = self.keys.begin();
                let previous = self.put(revision, &put);
                self.keys.commit(revision);
                Outcome::Put(PutReply { revision, previous: previous.filter(|_| put.prev_kv) })
            }
            Command::Delete(delete) => {
                let revision = self.keys.begin();
                let deleted = self.delete(revision, &delete.range);
                self.keys.commit_if(revision, !deleted.is_empty());
                Outcome::Delete(DeleteReply {
                    revision: self.keys.revision(),
                    deleted: deleted.len() as u64,
                    previous: if delete.prev_kv { deleted } else { Vec::new() },
                })
            }
            Command::Txn(txn) => match self.write_txn(&txn) {
                Ok(reply) => Outcome::Txn(reply),
                Err(failure) => Outcome::Failed(failure),
            },
            Command::Compact { revision } => match self.keys.compact(revision) {
                Ok(()) => Outcome::Compacted { revision: self.keys.revision() },
                Err(failure) => Outcome::Failed(failure),
            },
            Command::Grant { id, ttl } => match self.leases.grant(id, ttl) {
                Ok(()) => Outcome::Granted { revision: self.keys.revision(), id, ttl },
                Err(failure) => Outcome::Failed(failure),
            },
            Command::Revoke { id } => self.revoke(id),
        }
    }

    /// Keys in a range, now or at an earlier revision.
    ///
    /// # Errors
    /// If the revision is in the future or was compacted.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeReply, Failure> {
        self.check_revision(query)?;
        Ok(self.keys.range(query, self.keys.revision()))
    }

    /// Run a read-only transaction, without using the log.
    ///
    /// # Errors
    /// As [`Store::range`].
    ///
    /// # Panics
    /// If it writes; see [`Txn::writes`].
    pub fn read_txn(&self, txn: &Txn) -> Result<TxnReply, Failure> {
        assert!(!txn.writes(), "a transaction that writes goes through the log");
        self.plain_txn(txn)
    }

    /// Advance the revision by `count` without a change. Only for a store that no other member shares.
    pub fn skip_revisions(&mut self, count: u64) {
        self.keys.commit(self.keys.revision() + count);
    }

    /// Free the memory of about `budget` compacted changes. Returns false when none remain.
    pub fn prune(&mut self, budget: usize) -> bool {
        self.keys.prune(budget)
    }

    /// The lease's granted time to live in seconds.
    #[must_use]
    pub fn lease_ttl(&self, id: LeaseId) -> Option<u64> {
        self.leases.ttl(id)
    }

    /// The keys attached to a lease.
    #[must_use]
    pub fn lease_keys(&self, id: LeaseId) -> Vec<command::Key> {
        self.leases.keys(id)
    }

    /// All leases with their time to live in seconds.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, u64)> + '_ {
        self.leases.iter()
    }

    /// The oldest revision to retain in order to keep about `changes` changes of history.
    #[must_use]
    pub fn revision_keeping(&self, changes: u64) -> Option<u64> {
        let skip = self.keys.history_len().checked_sub(changes)?;
        self.keys.history.get(usize::try_from(skip).ok()?).map(|change| change.revision)
    }

    /// The revision to compact to so that half of the history remains, if its values have more than `bytes_max`. None while an
    /// earlier compaction is still being freed.
    #[must_use]
    pub fn revision_within(&self, bytes_max: u64) -> Option<u64> {
        let is_freed = self.keys.history.front()?.revision >= self.keys.compacted();
        (is_freed && self.keys.old_bytes() > bytes_max).then(|| self.revision_keeping(self.keys.history_len() / 2))?
    }

    fn revoke(&mut self, id: LeaseId) -> Outcome {
        let Some(keys) = self.leases.revoke(id) else { return Outcome::Failed(Failure::LeaseNotFound) };
        let revision = self.keys.begin();
        let mut changed = false;
        for key in keys {
            changed |= self.keys.delete(revision, &key).is_some();
        }
        self.keys.commit_if(revision, changed);
        Outcome::Revoked { revision: self.keys.revision() }
    }
}
