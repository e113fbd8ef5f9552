//! Turns the data of one member into a new cluster, after the permanent loss of a majority.

use std::path::Path;
use std::sync::Arc;

use consensus_core::codec::decode_command;
use consensus_core::raft::{Entry, Membership, Payload, SnapshotMeta};
use consensus_core::store::Store;
use consensus_core::store::command::{Command, Delete, KeyRange, Put, RangeQuery};
use consensus_core::store::lease::NO_LEASE;

use crate::disk::Directory;
use crate::member::OpenError;
use crate::replica::{StartError, read_identity};
use crate::restore::{RestoreError, create};
use crate::wal::{self, Recovery, WalError};
use crate::{limits, snapshot};

/// A member's keys with its whole log applied, in memory.
///
/// The log includes the entries that the member does not know to be committed. The leader acknowledges a write before
/// its followers learn of the commit, so dropping them could lose an acknowledged write. Keeping them is safe, because
/// no client was told that they had failed.
#[derive(Debug)]
pub struct MemberCopy {
    /// The cluster that the member belongs to.
    pub cluster_id: u64,
    /// The term of the last log entry.
    pub last_term: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The names of the voters in the latest membership.
    pub voters: Vec<String>,
    store: Store,
}

/// The id of the cluster that the member in `data_dir` belongs to; `None` if it has not joined one.
#[must_use]
pub fn cluster_id(data_dir: &Path) -> Option<u64> {
    read_identity(data_dir).ok().flatten().map(|identity| identity.cluster_id).filter(|id| *id != 0)
}

impl MemberCopy {
    /// Read a data directory without changing it. The result is final only if the member is stopped.
    ///
    /// # Errors
    /// If the directory holds no member's data, or damaged data.
    pub fn read(data_dir: &Path) -> Result<MemberCopy, StartError> {
        let missing = || OpenError::Wal(WalError::Missing { path: data_dir.to_path_buf() });
        let cluster_id = cluster_id(data_dir).ok_or_else(missing)?;
        let disk = Directory::new(data_dir);
        let (meta, mut store) = match snapshot::list(&disk).map_err(OpenError::Snapshot)?.pop() {
            Some(index) => snapshot::load(&disk, index, cluster_id).map_err(OpenError::Snapshot)?,
            None => (SnapshotMeta { index: 0, term: 0, membership: Arc::new(Membership::default()) }, Store::new()),
        };
        let mut apply = |entry: &Entry| {
            if let Payload::Command { command, .. } = &entry.payload {
                store.apply(decode_command(command)?);
            }
            Ok(())
        };
        let mut recovery = Recovery::new(meta, 0, Box::new(&mut apply));
        wal::read_all(&disk, &mut recovery).map_err(OpenError::Wal)?;
        let log = recovery.into_restored();
        let (last_term, last_index) =
            log.entries.last().map_or((log.base.term, log.base.index), |entry| (entry.term, entry.index));
        let changed = log.entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Membership { membership, .. } => Some(membership),
            _ => None,
        });
        let members = changed.unwrap_or(&log.base.membership);
        let voters = members.members.iter().filter(|(id, _)| members.is_voter(**id));
        let voters = voters.map(|(_, member)| member.name.clone()).collect();
        Ok(MemberCopy { cluster_id, last_term, last_index, voters, store })
    }

    /// The keys that begin with `prefix`, in order, with their values.
    #[must_use]
    pub fn list(&self, prefix: &str) -> Vec<(String, Vec<u8>)> {
        let query = RangeQuery::all(KeyRange::prefix(prefix.as_bytes()));
        let found = self.store.range(&query).expect("the current revision is never compacted").kvs;
        found.into_iter().map(|kv| (String::from_utf8_lossy(&kv.key).into_owned(), kv.value.to_vec())).collect()
    }

    /// Write the copy to the empty directory `data_dir`, as the only member of the cluster `cluster_id`. `changes` are
    /// applied first; a key without a value is deleted.
    ///
    /// Revisions jump ahead, because the lost members may have issued some that this one never received. History and
    /// leases are kept, so the watches and leases of this member's clients continue.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn write(
        mut self,
        data_dir: &Path,
        name: &str,
        cluster_id: u64,
        changes: Vec<(String, Option<Vec<u8>>)>,
    ) -> Result<(), RestoreError> {
        self.store.skip_revisions(limits::RECOVERY_REVISION_GAP);
        for (key, value) in changes {
            self.store.apply(match value {
                Some(value) => Command::Put(Put {
                    key: key.as_bytes().into(),
                    value: value.into(),
                    lease: NO_LEASE,
                    prev_kv: false,
                    ignore_value: false,
                    ignore_lease: false,
                }),
                None => Command::Delete(Delete { range: KeyRange::single(key.as_bytes()), prev_kv: false }),
            });
        }
        create(&self.store, data_dir, name, cluster_id)
    }
}
