//! Decides which changes in the log of another PostgreSQL server are applied to a copy of its tables.
//!
//! Each table is copied under a [`Snapshot`] of its own, after the replication slot was created. The copy as a whole has a *position* in
//! the log. A table has a transaction's changes if the transaction ends before the position, or if the table's snapshot sees it.
//!
//! A transaction is in the log before other sessions see it, and a wait for a synchronous standby can make that gap long. The position
//! therefore passes only transactions that a snapshot has seen. Every later snapshot sees them too, so a table can be copied again at any time.
//!
//! A [`Round`] reads the log from the position. With [`Goal::Level`] it brings all tables to exactly one snapshot, under which both servers
//! can be compared while the source takes writes.
//!
//! Tested by `tests/it/move_in.rs`: a seeded simulation of commits that become visible out of order, and a fuzzer of the log's format.

mod change;
mod snapshot;
mod statement;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use host_types::datastore::Lsn;

pub use self::change::{Change, Fields, Malformed, Value};
pub use self::snapshot::Snapshot;
pub use self::statement::{Column, Table, identifier, literal};

/// The snapshots of the tables that have a copy, by their quoted names. Every other table must be copied.
pub type Copies = BTreeMap<String, Snapshot>;

/// The purpose of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Apply transactions in their order, up to the first that the round's snapshot does not see.
    Advance,
    /// Apply all transactions that the round's snapshot sees. The round must read the log to its end.
    Level,
}

/// One reading of the log. Its statements must be committed together with its [`Outcome`].
#[derive(Debug)]
pub struct Round<'a> {
    tables: &'a BTreeMap<String, Table>,
    snapshot: &'a Snapshot,
    goal: Goal,
    outcome: Outcome,
    /// The transaction that is being read, if it is applied.
    transaction: Option<u64>,
    /// Whether the position has reached a transaction that the snapshot does not see.
    is_held: bool,
}

/// The state after a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The position from which the next round reads.
    pub position: Lsn,
    /// The tables that still have a copy. One loses it by a change that names no row.
    pub copies: Copies,
    /// The tables that the round has changed.
    pub changed: BTreeSet<String>,
    /// The tables with changes in the log that the round's snapshot does not see.
    pub unseen: BTreeSet<String>,
}

impl<'a> Round<'a> {
    /// Begin a round at `position`. `snapshot` must not be older than any in `copies`.
    #[must_use]
    pub fn new(
        tables: &'a BTreeMap<String, Table>,
        copies: Copies,
        position: Lsn,
        snapshot: &'a Snapshot,
        goal: Goal,
    ) -> Round<'a> {
        let outcome = Outcome { position, copies, changed: BTreeSet::new(), unseen: BTreeSet::new() };
        Round { tables, snapshot, goal, outcome, transaction: None, is_held: false }
    }

    /// Take the next row of `test_decoding`, and return the changes to apply, each with its table.
    ///
    /// # Errors
    /// If the row has another format.
    pub fn read(&mut self, lsn: Lsn, xid: u32, text: &str) -> Result<Vec<(&'a Table, Change)>, Malformed> {
        if text.starts_with("BEGIN") {
            let transaction = self.snapshot.widen(xid);
            let is_seen = self.snapshot.sees(transaction);
            self.is_held |= !is_seen;
            let is_applied = if self.goal == Goal::Level { is_seen } else { !self.is_held };
            self.transaction = is_applied.then_some(transaction);
            return Ok(Vec::new());
        }
        if text.starts_with("COMMIT") {
            if !self.is_held {
                self.outcome.position = self.outcome.position.max(lsn);
            }
            return Ok(Vec::new());
        }
        let (names, change) = change::parse(text)?;
        let mut changes = Vec::new();
        // The others are left out of the copy, or are new, which the comparison of the schemas finds.
        for table in names.iter().filter_map(|name| self.tables.get(name)) {
            let Some(transaction) = self.transaction else {
                self.outcome.unseen.insert(table.name.clone());
                continue;
            };
            if self.outcome.copies.get(&table.name).is_none_or(|copy| copy.sees(transaction)) {
                continue;
            }
            if table.can_apply(&change) {
                changes.push((table, change.clone()));
            } else {
                self.outcome.copies.remove(&table.name);
            }
            self.outcome.changed.insert(table.name.clone());
        }
        Ok(changes)
    }

    /// End the round. `end` is the position up to which the log was read, unless a limit of rows has cut the reading short.
    #[must_use]
    pub fn end(mut self, end: Option<Lsn>) -> Outcome {
        assert!(self.goal == Goal::Advance || end.is_some(), "a level needs every transaction of its snapshot");
        if let (Some(end), false) = (end, self.is_held) {
            self.outcome.position = self.outcome.position.max(end);
        }
        if self.goal == Goal::Level {
            self.outcome.copies.values_mut().for_each(|copy| copy.clone_from(self.snapshot));
        }
        self.outcome
    }
}
