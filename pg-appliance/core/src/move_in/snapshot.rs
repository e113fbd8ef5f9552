//! The transactions that a query on the source sees.

use alloc::collections::BTreeSet;
use core::fmt;

/// A value of `txid_current_snapshot()`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The first transaction that had not ended.
    oldest: u64,
    /// The first transaction from which on none had ended.
    next: u64,
    /// Those in between that had not ended.
    running: BTreeSet<u64>,
}

impl Snapshot {
    /// Parse `10:20:10,14,15`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Snapshot> {
        let (oldest, rest) = text.split_once(':')?;
        let (next, list) = rest.split_once(':')?;
        let mut running = BTreeSet::new();
        for id in list.split_terminator(',') {
            running.insert(id.parse().ok()?);
        }
        Some(Snapshot { oldest: oldest.parse().ok()?, next: next.parse().ok()?, running })
    }

    /// Whether it sees the changes of a committed transaction.
    #[must_use]
    pub fn sees(&self, transaction: u64) -> bool {
        transaction < self.next && !self.running.contains(&transaction)
    }

    /// The full id of a transaction of which the log has the lower half. The server keeps those in use within 2^31 of each other.
    #[must_use]
    pub fn widen(&self, xid: u32) -> u64 {
        let lower = u32::try_from(self.next & u64::from(u32::MAX)).expect("the mask leaves 32 bits");
        self.next.saturating_add_signed(xid.wrapping_sub(lower).cast_signed().into())
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:", self.oldest, self.next)?;
        for (index, id) in self.running.iter().enumerate() {
            write!(f, "{}{id}", if index == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}
