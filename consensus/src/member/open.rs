//! Recovers a member from disk.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use consensus_core::codec::decode_command;
use consensus_core::raft::{Config, MemberId, Membership, Payload, Raft, SnapshotMeta};
use consensus_core::store::Store;
use consensus_core::store::lease::LeaseClock;
use consensus_core::store::watch::Watchers;
use nix::errno::Errno;
use stdx::{Instant, Rng};

use super::lead::LEADERLESS_ELECTIONS;
use super::maintenance::Compactor;
use super::snapshots::Snapshots;
use super::{Member, Settings};
use crate::disk::Disk;
use crate::snapshot::{self, SnapshotError};
use crate::wal::{self, Identity, Recovery, Wal, WalError};

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log cannot be used.
    #[error("open the log of the store")]
    Wal(#[source] WalError),
    /// The snapshot cannot be used.
    #[error("open the snapshot of the store")]
    Snapshot(#[source] SnapshotError),
}

impl OpenError {
    /// Whether synced data is damaged or missing, and must come from other members. Intact data that cannot be decoded
    /// is not damage: another version of this program wrote it and can still read it.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            OpenError::Wal(WalError::Corrupt { .. } | WalError::Missing { .. } | WalError::Hole { .. }) => true,
            OpenError::Snapshot(SnapshotError::Damaged { .. } | SnapshotError::Format { .. }) => true,
            OpenError::Wal(WalError::Io { source, .. }) | OpenError::Snapshot(SnapshotError::Io { source, .. }) => {
                source.raw_os_error().is_some_and(|code| [Errno::EIO, Errno::EUCLEAN].contains(&Errno::from_raw(code)))
            }
            _ => false,
        }
    }
}

impl Member {
    /// Resume from `disk`, or start as one of the `first` members if it is empty. `seed` must differ between members
    /// and runs.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        settings: Settings,
        identity: Identity,
        disk: Arc<dyn Disk>,
        first: &Membership,
        now: Instant,
        seed: u64,
    ) -> Result<Member, OpenError> {
        wal::remove_leftovers(&*disk).map_err(OpenError::Wal)?;
        let latest = snapshot::list(&*disk).map_err(OpenError::Snapshot)?.pop();
        let (meta, mut store) = match latest {
            Some(index) => snapshot::load(&*disk, index, identity.cluster_id).map_err(OpenError::Snapshot)?,
            None => (SnapshotMeta { index: 0, term: 0, membership: Arc::new(first.clone()) }, Store::new()),
        };
        let (snapshot_index, several) = (meta.index, meta.membership.members.len() > 1);
        let size = latest.and_then(|index| disk.open(&snapshot::name_of(index)).and_then(|file| file.size()).ok());
        let mut recovery = Recovery::new(
            meta,
            settings.tail_bytes,
            Box::new(|entry| {
                if let Payload::Command { command, .. } = &entry.payload {
                    store.apply(decode_command(command)?);
                }
                Ok(())
            }),
        );
        recovery.strict = several;
        let wal = Wal::open(&disk, identity, settings.segment_bytes, &mut recovery).map_err(OpenError::Wal)?;
        if recovery.torn_bytes > 0 {
            log::info!(bytes = recovery.torn_bytes; "truncated a torn write at the end of the store's log; it was never acknowledged");
        }
        #[cfg_attr(not(feature = "canary"), expect(unused_mut, reason = "a seeded bug changes it"))]
        let mut restored = recovery.into_restored();
        #[cfg(feature = "canary")]
        if settings.canary == Some(super::Canary::ApplyTwice) && restored.applied > restored.base.index {
            restored.applied -= 1;
        }
        log::info!(
            snapshot = snapshot_index, applied = restored.applied, last = restored.base.index + restored.entries.len() as u64,
            revision = store.revision();
            "store read from disk"
        );
        let config = config(&settings, identity);
        let mut rng = Rng::new(seed);
        let raft = Raft::new(config, restored, rng.next_u64(), now);
        Ok(Member {
            snapshots: Snapshots::new(&settings, snapshot_index, size.unwrap_or(0)),
            compactor: Compactor::new(&settings, now),
            identity,
            disk,
            raft,
            wal,
            store,
            watchers: Watchers::default(),
            lease_clock: LeaseClock::new(settings.election),
            waiting: BTreeMap::new(),
            give_up: VecDeque::new(),
            // A random 56-bit start does not guarantee unique ids, but suffices for the few requests pending at a time.
            next_request: rng.next_u64() >> 8,
            parked: Vec::new(),
            retry_at: now,
            effects: Vec::new(),
            prunes: true,
            deferred: VecDeque::new(),
            starved: false,
            unsaved: false,
            check_space_at: now,
            planned: None,
            check_voters_at: now,
            look_for_leader_at: now.after(settings.election * LEADERLESS_ELECTIONS),
            leaderless_since: Some(now),
            is_removed: false,
            reported_members: first.clone(),
            short: BTreeMap::new(),
            short_since: None,
            leader_changes: 0,
            outputs: Vec::new(),
            settings,
        })
    }
}

fn config(settings: &Settings, identity: Identity) -> Config {
    let mut config = Config::new(MemberId(identity.member_id), settings.election, settings.heartbeat);
    config.tail_bytes = settings.tail_bytes;
    config.catch_up_bytes_max = settings.tail_bytes.saturating_mul(64);
    #[cfg(feature = "canary")]
    if let Some(super::Canary::Raft(canary)) = settings.canary {
        config.canary = Some(canary);
    }
    config
}
