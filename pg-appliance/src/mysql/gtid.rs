//! Positions in the binary log.

use std::fmt;

use types::datastore::{Lsn, Position};

/// A global transaction id. Every primary writes in domain 0, with its generation as its server id, so an id names one
/// transaction of one history. The default is the position before the first transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gtid {
    pub(super) sequence: u64,
    pub(super) server: u32,
}

impl Gtid {
    /// The ids in a list that the server prints.
    fn list(text: &str) -> impl Iterator<Item = Gtid> {
        text.split(',').filter_map(|one| {
            let (server, sequence) = one.trim().strip_prefix("0-")?.split_once('-')?;
            Some(Gtid { sequence: sequence.parse().ok()?, server: server.parse().ok()? })
        })
    }

    /// The latest id in such a list.
    pub(super) fn latest(text: &str) -> Gtid {
        Gtid::list(text).max().unwrap_or_default()
    }

    /// Whether this is a position of the history whose last id of each server is in the list `state`.
    pub(super) fn is_in(self, state: &str) -> bool {
        self.sequence == 0 || Gtid::list(state).any(|last| last.server == self.server && last.sequence >= self.sequence)
    }

    pub(super) fn position(self) -> Position {
        Position { epoch: 0, timeline: self.server, lsn: Lsn(self.sequence) }
    }
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.sequence == 0 { Ok(()) } else { write!(f, "0-{}-{}", self.server, self.sequence) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_of_a_deposed_primary_are_not_in_the_new_history() {
        let state = "0-1-100,0-2-120";
        assert_eq!(Gtid::latest(state).to_string(), "0-2-120");
        let found =
            ["", "0-1-100", "0-1-101", "0-2-101", "0-2-121", "0-3-1"].map(|text| Gtid::latest(text).is_in(state));
        assert_eq!(found, [true, true, false, true, false, false]);
    }
}
