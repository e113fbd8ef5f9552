//! The settings that size a server's shared memory, and so change only with a restart.
//!
//! A standby cannot replay the log of a primary that has more connections or locks. Its control file records the
//! primary's values, so it takes the greater of those and its own. After a change, every member restarts whenever that
//! rule gives a new result, and all of them reach the desired values in any order.

use std::path::Path;

use types::datastore::Datastore;

use super::server::command;
use crate::error::Result;
use crate::program::Program;
use crate::site::Site;

/// The connections of a datastore from before they followed its memory.
const CONNECTIONS_DEFAULT: u32 = 500;

/// Minimum size of the lock table, which PostgreSQL derives from the connections. A dump locks every table at once.
const LOCKS_MIN: u32 = 16_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Capacity {
    pub(super) connections: u32,
    pub(super) locks_per_transaction: u32,
    pub(super) buffer_megabytes: u64,
}

impl Capacity {
    pub(super) fn desired(wanted: &Datastore, memory_bytes: u64) -> Capacity {
        let connections = wanted.postgres.max_connections.unwrap_or(CONNECTIONS_DEFAULT).max(1);
        let chosen = wanted.settings.get("shared_buffers").and_then(|text| types::units::bytes(text).ok());
        // During a rolling restart, the setting may be for more memory than this member has yet.
        let buffer_bytes = chosen.map_or(memory_bytes / 4, |bytes| bytes.min(memory_bytes * 2 / 5));
        Capacity {
            connections,
            locks_per_transaction: (LOCKS_MIN / connections).max(64),
            buffer_megabytes: buffer_bytes >> 20,
        }
    }

    /// The capacity with which the database in `dir` can run.
    pub(super) fn for_database(self, site: &Site, dir: &Path) -> Result<Capacity> {
        if !dir.join("standby.signal").exists() {
            return Ok(self);
        }
        let mut control = Vec::new();
        Program::read(site, &mut command(site, dir, "pg_controldata"), &mut control)?;
        Ok(self.at_least(&String::from_utf8_lossy(&control)))
    }

    /// Raise it to the values in the output of `pg_controldata`.
    fn at_least(self, control: &str) -> Capacity {
        let value =
            |name: &str| control.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0);
        Capacity {
            connections: self.connections.max(value("max_connections setting:")),
            locks_per_transaction: self.locks_per_transaction.max(value("max_locks_per_xact setting:")),
            ..self
        }
    }

    pub(super) fn settings(self) -> [(&'static str, String); 3] {
        [
            ("max_connections", self.connections.to_string()),
            ("max_locks_per_transaction", self.locks_per_transaction.to_string()),
            ("shared_buffers", format!("{}MB", self.buffer_megabytes)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use types::datastore::Kind;

    use super::*;

    #[test]
    fn standby_has_no_less_than_its_primary_and_old_datastores_keep_their_size() {
        let mut wanted = Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), Kind::Postgres);
        let old = Capacity::desired(&wanted, 512 << 20);
        assert_eq!(old, Capacity { connections: 500, locks_per_transaction: 64, buffer_megabytes: 128 });
        wanted.postgres.max_connections = Some(50);
        let control = "max_connections setting:              500\nmax_locks_per_xact setting:           64\n";
        let standby = Capacity::desired(&wanted, 512 << 20).at_least(control);
        assert_eq!(standby, Capacity { locks_per_transaction: 320, ..old });
    }
}
