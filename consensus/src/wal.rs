//! The write-ahead log: durable records in order of arrival.
//!
//! Segments `wal-<number>.log` are preallocated, appended to, and synced with `fdatasync`. One sync writes one frame:
//!
//! ```text
//! length u32 | crc32c u32 | sequence varint | { tag u8 | length varint | payload } ...
//! ```
//!
//! The length and the checksum cover everything after them. A frame is written only after the previous one was synced,
//! so a damaged frame followed by a valid one means that the disk lost synced bytes, which is an error. A damaged frame
//! with nothing valid after it is a torn write: it was never acknowledged, and is truncated. Every segment starts with
//! the member's identity and the hard state, so that older segments can be removed once a snapshot covers them.

mod scan;
mod segment;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use consensus_core::codec::{DecodeError, Writer, encode_entry, encode_hard_state};
use consensus_core::raft::{Entry, HardState, SnapshotMeta};

pub use self::scan::Recovery;
use self::segment::Segment;
use crate::disk::{Disk, Filled, Filling};
use crate::limits::BATCH_BYTES_MAX;

const IDENTITY: u8 = 1;
const HARD_STATE: u8 = 2;
const ENTRY: u8 = 3;
/// The log restarts after a snapshot from the leader.
const BASE: u8 = 4;
/// Entries up to here were applied.
const APPLIED: u8 = 5;

/// The format's version, in the identity record.
const VERSION: u64 = 1;

/// Length, checksum and the longest sequence number.
const FRAME_OVERHEAD_BYTES_MAX: u64 = 18;

/// Where the log of a restored store begins: its first snapshot comes without one.
pub(crate) const RESTORED_INDEX: u64 = 1;

/// The member that owns a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: u64,
    /// The member.
    pub member_id: u64,
}

/// Why the log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// A file system operation failed.
    #[error("{action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Synced bytes are damaged. The member must rejoin; the others still have the data.
    #[error("WAL segment {} is corrupt at byte {offset}: synced data is damaged", path.display())]
    Corrupt {
        /// The path of the file.
        path: PathBuf,
        /// The byte offset in the file.
        offset: u64,
    },
    /// A frame is intact but cannot be decoded.
    #[error("decode WAL segment {} at byte {offset}", path.display())]
    Decode {
        /// The path of the file.
        path: PathBuf,
        /// The byte offset in the file.
        offset: u64,
        /// The underlying error.
        source: DecodeError,
    },
    /// The log does not continue from the end of the snapshot.
    #[error("WAL segment {} lacks entry {index}", path.display())]
    Hole {
        /// The segment in which the gap was found.
        path: PathBuf,
        /// The missing index.
        index: u64,
    },
    /// A segment in the middle of the log is missing.
    #[error("WAL segment {} is missing", path.display())]
    Missing {
        /// The path of the file.
        path: PathBuf,
    },
    /// Written by a later version.
    #[error("WAL segment {} has format version {version}, but this program supports {VERSION}", path.display())]
    Version {
        /// The path of the file.
        path: PathBuf,
        /// The format version that was found.
        version: u64,
    },
    /// The log belongs to another member.
    #[error("WAL belongs to member {:x} of cluster {:x}", found.member_id, found.cluster_id)]
    Foreign {
        /// The log's owner.
        found: Identity,
    },
}

/// Why records could not be written.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// No space is left, not even in the reserve.
    #[error("the disk of the store is full")]
    Full,
    /// The disk's content is unknown. The process must exit and read it again.
    #[error("write WAL segment {}", path.display())]
    Fatal {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// The state of the log's disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// Space is available.
    Ample,
    /// The active segment is the reserve, so only writes that free space should be accepted.
    Reserve,
}

/// The log, open for appending.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    identity: Identity,
    hard_state: HardState,
    /// The applied index, which a restart can replay to without waiting for a leader's commit index.
    applied: u64,
    /// Full segments with the last entry that each holds.
    sealed: Vec<(String, u64)>,
    active: Segment,
    last_index: u64,
    sequence: u64,
    /// Bytes written since the log was opened.
    written_bytes: u64,
    /// Records that wait for the next sync, by frames ...
    full: VecDeque<Vec<u8>>,
    /// ... and those of the last one.
    pending: Writer,
    /// The next segment, set aside also for when the disk is full.
    reserve: Filling,
    space: Space,
}

/// Replay the whole log into `recovery` as if every entry were committed. Nothing is written.
pub(crate) fn read_all(disk: &dyn Disk, recovery: &mut Recovery<'_>) -> Result<(), WalError> {
    let names = segment::list(disk)?;
    if names.is_empty() && recovery.last_index() != RESTORED_INDEX {
        return Err(WalError::Missing { path: disk.path(&segment::name_of(1)) });
    }
    for (place, (_, name)) in names.iter().enumerate() {
        scan::scan(disk, name, place + 1 == names.len(), recovery)?;
    }
    recovery.commit_all().map_err(|source| WalError::Decode { path: disk.path(""), offset: 0, source })
}

impl Wal {
    /// Open or create the log on `disk`, and replay it into `recovery`. Segments hold about `segment_bytes`.
    ///
    /// # Errors
    /// See [`WalError`].
    pub fn open(
        disk: &Arc<dyn Disk>,
        identity: Identity,
        segment_bytes: u64,
        recovery: &mut Recovery<'_>,
    ) -> Result<Wal, WalError> {
        let names = segment::list(&**disk)?;
        if names.is_empty() && recovery.last_index() > RESTORED_INDEX {
            // A vote, and the entries after the snapshot, may be lost.
            return Err(WalError::Missing { path: disk.path(&segment::name_of(1)) });
        }
        let mut sealed = Vec::new();
        let mut active = None;
        for (place, (number, name)) in names.iter().enumerate() {
            let last = place + 1 == names.len();
            let end = scan::scan(&**disk, name, last, recovery)?;
            if let Some(found) = recovery.identity.filter(|found| *found != identity) {
                return Err(WalError::Foreign { found });
            }
            if last {
                active = Some(Segment::reopen(&**disk, name, *number, end, recovery.torn_bytes)?);
            } else {
                sealed.push((name.clone(), recovery.last_index()));
            }
        }
        let active = match active {
            Some(active) => active,
            None => Segment::create(&**disk, 1, segment_bytes)?,
        };
        // One that was begun and never synced has nothing that was acknowledged.
        let fresh = active.end() == 0;
        let has_reserve = disk.list().is_ok_and(|names| names.iter().any(|name| name == segment::RESERVE));
        let mut wal = Wal {
            disk: Arc::clone(disk),
            segment_bytes,
            identity,
            hard_state: recovery.hard_state,
            applied: recovery.applied(),
            sealed,
            active,
            last_index: recovery.last_index(),
            sequence: recovery.sequence,
            written_bytes: 0,
            full: VecDeque::new(),
            pending: Writer::new(),
            reserve: if has_reserve { Filling::new(Filled::Done) } else { disk.fill(segment::RESERVE, segment_bytes) },
            space: Space::Ample,
        };
        if fresh {
            wal.write_head().map_err(|error| match error {
                AppendError::Full => {
                    WalError::Io { action: "write", path: disk.path(""), source: io::ErrorKind::StorageFull.into() }
                }
                AppendError::Fatal { path, source } => WalError::Io { action: "sync", path, source },
            })?;
        }
        Ok(wal)
    }

    /// Record the hard state. Durable after [`Wal::sync`].
    pub fn save_state(&mut self, state: HardState) {
        self.hard_state = state;
        let mut record = Writer::new();
        encode_hard_state(&state, &mut record);
        self.record(HARD_STATE, &record.into_bytes());
    }

    /// Record entries. The first replaces its own index and all later ones. Durable after [`Wal::sync`].
    pub fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            let mut record = Writer::new();
            encode_entry(entry, &mut record);
            self.record(ENTRY, &record.into_bytes());
            self.last_index = entry.index;
        }
    }

    /// Restart the log after a snapshot from the leader. Durable after [`Wal::sync`].
    pub fn rebase(&mut self, meta: &SnapshotMeta) {
        let mut record = Writer::new();
        record.number(meta.index);
        record.number(meta.term);
        self.record(BASE, &record.into_bytes());
        self.last_index = self.last_index.max(meta.index);
    }

    /// Record that entries up to `index` are applied. The record is persisted with the next write.
    pub fn note_applied(&mut self, index: u64) {
        if index > self.applied && self.pending_bytes() > 0 {
            self.applied = index;
            self.write_applied();
        }
    }

    fn write_applied(&mut self) {
        let mut record = Writer::new();
        record.number(self.applied);
        self.record(APPLIED, &record.into_bytes());
    }

    /// The number of bytes waiting for the next sync.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.full.iter().map(Vec::len).sum::<usize>() + self.pending.len()
    }

    /// Write and sync the pending records.
    ///
    /// # Errors
    /// After [`AppendError::Full`] the records stay pending. [`AppendError::Fatal`] is unrecoverable: after a failed
    /// sync the kernel may have dropped the bytes, and may report success the next time.
    pub fn sync(&mut self) -> Result<(), AppendError> {
        self.close_frame();
        while let Some(records) = self.full.pop_front() {
            if let Err(error) = self.write_frame(&records) {
                self.full.push_front(records);
                return Err(error);
            }
        }
        Ok(())
    }

    fn close_frame(&mut self) {
        if !self.pending.is_empty() {
            self.full.push_back(std::mem::take(&mut self.pending).into_bytes());
        }
    }

    fn write_frame(&mut self, records: &[u8]) -> Result<(), AppendError> {
        let room = records.len() as u64 + FRAME_OVERHEAD_BYTES_MAX;
        if !self.active.has_capacity(room, self.segment_bytes) {
            self.rotate()?;
        }
        if self.active.end() == 0 {
            self.write_head()?;
        }
        self.write_here(records)
    }

    fn write_here(&mut self, records: &[u8]) -> Result<(), AppendError> {
        let mut sequence = Writer::new();
        sequence.number(self.sequence + 1);
        let frame = segment::frame(&sequence.into_bytes(), records);
        match self.active.append(&frame) {
            Ok(()) => {
                self.sequence += 1;
                self.written_bytes += frame.len() as u64;
                Ok(())
            }
            // Nothing was synced, and the next try begins at the same place.
            Err(source) if source.kind() == io::ErrorKind::StorageFull => Err(AppendError::Full),
            Err(source) => Err(self.fatal(source)),
        }
    }

    fn fatal(&self, source: io::Error) -> AppendError {
        AppendError::Fatal { path: self.disk.path(self.active.name()), source }
    }

    /// Remove the segments that hold nothing after `index`.
    pub fn remove_through(&mut self, index: u64) {
        while let Some((name, _)) = self.sealed.first().filter(|(_, last)| *last <= index) {
            // A leftover segment only costs space, as long as no later one is removed.
            if let Err(error) = segment::remove(&*self.disk, name) {
                log::warn!(error:% = os::text::chain(&error); "failed to remove an old WAL segment");
                break;
            }
            self.sealed.remove(0);
        }
        self.refill_reserve();
    }

    /// The state of the log's disk space.
    #[must_use]
    pub fn space(&self) -> Space {
        match self.reserve.state() {
            Filled::Done => Space::Ample,
            // Keep the previous state until the outcome is known.
            Filled::Busy => self.space,
            Filled::Failed => Space::Reserve,
        }
    }

    /// Bytes on disk, without the reserve.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.sealed.len() as u64 * self.segment_bytes + self.active.end()
    }

    /// The size of the active segment in bytes.
    #[must_use]
    pub fn active_bytes(&self) -> u64 {
        self.active.end()
    }

    /// Bytes written since the log was opened.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Retry a failed preallocation of the reserve. Returns true if space is available.
    pub fn refill_reserve(&mut self) -> bool {
        self.space = self.space();
        if self.reserve.state() == Filled::Failed {
            self.reserve = self.disk.fill(segment::RESERVE, self.segment_bytes);
        }
        self.space() == Space::Ample
    }

    fn record(&mut self, tag: u8, payload: &[u8]) {
        // After an election everything that waited for it comes at once.
        if self.pending.len() + payload.len() > BATCH_BYTES_MAX {
            self.close_frame();
        }
        self.pending.tag(tag);
        self.pending.bytes(payload);
    }

    /// Close the active segment and go on in the reserve; without one, in a new file.
    fn rotate(&mut self) -> Result<(), AppendError> {
        let number = self.active.number() + 1;
        let aside = if self.reserve.state() == Filled::Done {
            Ok(segment::RESERVE.to_owned())
        } else {
            segment::set_aside(&*self.disk, number, self.segment_bytes)
        };
        let aside = aside.map_err(|error| match error {
            WalError::Io { source, .. } if source.kind() != io::ErrorKind::StorageFull => self.fatal(source),
            _ => AppendError::Full,
        })?;
        // Before the next one has its name: only the last segment may have zeros at its end.
        self.active.seal().map_err(|source| self.fatal(source))?;
        let next = Segment::begin(&*self.disk, &aside, number).map_err(|error| match error {
            WalError::Io { source, .. } => self.fatal(source),
            _ => AppendError::Full,
        })?;
        let old = std::mem::replace(&mut self.active, next);
        self.sealed.push((old.name().to_owned(), self.last_index));
        self.space = self.space();
        if self.reserve.state() != Filled::Busy {
            self.reserve = self.disk.fill(segment::RESERVE, self.segment_bytes);
        }
        Ok(())
    }

    /// Write the head of a segment. Called while no frame is open.
    fn write_head(&mut self) -> Result<(), AppendError> {
        let mut record = Writer::new();
        record.number(VERSION);
        record.number(self.identity.cluster_id);
        record.number(self.identity.member_id);
        self.record(IDENTITY, &record.into_bytes());
        self.save_state(self.hard_state);
        self.write_applied();
        let head = std::mem::take(&mut self.pending).into_bytes();
        self.write_here(&head)
    }
}

/// Remove the temporary files of an interrupted snapshot or reserve.
pub(crate) fn remove_leftovers(disk: &dyn Disk) -> Result<(), WalError> {
    let failed = |source| WalError::Io { action: "list", path: disk.path(""), source };
    for name in disk.list().map_err(failed)?.iter().filter(|name| name.ends_with(".new")) {
        segment::remove(disk, name)?;
    }
    Ok(())
}
