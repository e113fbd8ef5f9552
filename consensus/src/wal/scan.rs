//! Recovery: reads the log back.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::Arc;

use consensus_core::codec::{DecodeError, Reader, decode_entry, decode_hard_state};
use consensus_core::raft::{Entry, HardState, Payload, Restored, SnapshotMeta};

use super::segment::FRAME_HEADER_BYTES;
use super::{APPLIED, BASE, ENTRY, HARD_STATE, IDENTITY, Identity, VERSION, WalError};
use crate::disk::Disk;
use crate::limits::FRAME_BYTES_MAX;

/// The unit that every disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// Replays the log after a snapshot. Entries that were applied before are applied as they are read, so only the last of
/// them are ever in memory.
pub struct Recovery<'a> {
    /// The log's owner, if a log exists.
    pub identity: Option<Identity>,
    /// The last hard state.
    pub hard_state: HardState,
    /// Bytes of a torn last write.
    pub torn_bytes: u64,
    /// Whether a damaged end that a power failure cannot explain is an error. It is for a member with peers, which may
    /// rely on the lost entries. A standalone member continues without its last write.
    pub strict: bool,
    pub(super) sequence: u64,
    /// The entry before the first in `entries`.
    base: SnapshotMeta,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The applied index that the log has recorded.
    committed: u64,
    applied: u64,
    tail_bytes: usize,
    apply: Apply<'a>,
}

/// Takes a committed entry.
type Apply<'a> = Box<dyn FnMut(&Entry) -> Result<(), DecodeError> + 'a>;

impl fmt::Debug for Recovery<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recovery({} entries after {})", self.entries.len(), self.base.index)
    }
}

impl<'a> Recovery<'a> {
    /// Start after `base`. About `tail_bytes` of applied entries are kept for slightly lagging members.
    #[must_use]
    pub fn new(base: SnapshotMeta, tail_bytes: usize, apply: Apply<'a>) -> Recovery<'a> {
        Recovery {
            identity: None,
            hard_state: HardState::default(),
            torn_bytes: 0,
            strict: false,
            sequence: 0,
            committed: base.index,
            applied: base.index,
            base,
            entries: VecDeque::new(),
            bytes: 0,
            tail_bytes,
            apply,
        }
    }

    /// The state from which Raft resumes.
    #[must_use]
    pub fn into_restored(self) -> Restored {
        Restored { hard_state: self.hard_state, base: self.base, entries: self.entries.into(), applied: self.applied }
    }

    pub(super) fn last_index(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    /// Apply the remaining entries, although they are not known to be committed.
    pub(super) fn commit_all(&mut self) -> Result<(), DecodeError> {
        self.committed = self.last_index();
        self.settle()
    }

    /// Add an entry. Fails with the missing index if there is a gap.
    fn push(&mut self, entry: Entry) -> Result<(), u64> {
        // After a leader's snapshot, the log may still hold entries that the leader never had.
        if entry.index <= self.base.index || entry.term < self.base.term {
            return Ok(());
        }
        if entry.index > self.last_index() + 1 {
            return Err(self.last_index() + 1);
        }
        while self.last_index() >= entry.index {
            let gone = self.entries.pop_back();
            self.bytes -= gone.map_or(0, |entry| entry.payload.size());
        }
        if let Payload::Membership { membership, .. } = &entry.payload {
            self.strict = membership.members.len() > 1;
        }
        self.bytes += entry.payload.size();
        self.entries.push_back(entry);
        Ok(())
    }

    /// Apply the entries known to be committed, and drop those beyond the tail.
    fn settle(&mut self) -> Result<(), DecodeError> {
        while self.applied < self.committed.min(self.last_index()) {
            let place = usize::try_from(self.applied - self.base.index).unwrap_or(usize::MAX);
            (self.apply)(&self.entries[place])?;
            self.applied += 1;
        }
        while self.bytes > self.tail_bytes && self.base.index < self.applied {
            let Some(entry) = self.entries.pop_front() else { break };
            self.bytes -= entry.payload.size();
            (self.base.index, self.base.term) = (entry.index, entry.term);
            if let Payload::Membership { membership, .. } = entry.payload {
                self.base.membership = Arc::clone(&membership);
            }
        }
        Ok(())
    }

    /// Check a restart of the log after a leader's snapshot: recovery must have started from that snapshot or a later
    /// one.
    fn rebase(&self, index: u64, term: u64) -> Result<(), u64> {
        let held =
            index <= self.base.index || self.entries.iter().any(|entry| (entry.index, entry.term) == (index, term));
        if held { Ok(()) } else { Err(self.last_index() + 1) }
    }
}

/// Read one segment; gives where its last whole frame ends. Only the last segment may end in a torn write.
pub(super) fn scan(disk: &dyn Disk, name: &str, last: bool, recovery: &mut Recovery<'_>) -> Result<u64, WalError> {
    let bytes = read(disk, name).map_err(|source| WalError::Io { action: "read", path: disk.path(name), source })?;
    let mut offset = 0;
    while let Some((sequence, records)) = frame_at(&bytes, offset, recovery.sequence) {
        take(records, recovery).map_err(|error| error.at(disk, name, offset))?;
        recovery.sequence = sequence;
        offset += FRAME_HEADER_BYTES + frame_length(&bytes, offset).unwrap_or(0);
    }
    let rest = &bytes[offset..];
    let is_end = if last { rest.iter().all(|byte| *byte == 0) } else { rest.is_empty() };
    if !is_end {
        let synced_behind = || {
            (offset + 1..bytes.len())
                .any(|at| may_begin(&bytes, at, recovery.sequence) && frame_at(&bytes, at, recovery.sequence).is_some())
        };
        if !last || synced_behind() || (recovery.strict && !is_torn(&bytes, offset)) {
            return Err(WalError::Corrupt { path: disk.path(name), offset: offset as u64 });
        }
        let torn = rest.iter().rposition(|byte| *byte != 0).map_or(0, |place| place + 1);
        recovery.torn_bytes += torn as u64;
    }
    Ok(offset as u64)
}

/// Whether a damaged last frame can be a write that the power cut off. Disks write sectors whole or not at all, over zeros:
/// so at least one of its sectors has nothing of it.
fn is_torn(bytes: &[u8], offset: usize) -> bool {
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |place| place + 1);
    let said = frame_length(bytes, offset).map_or(0, |length| offset + FRAME_HEADER_BYTES + length);
    let end = written.max(said).min(bytes.len());
    let first = offset - offset % SECTOR_BYTES;
    let sectors = (first..end).step_by(SECTOR_BYTES);
    let part = |start: usize| &bytes[start.max(offset)..(start + SECTOR_BYTES).min(end)];
    sectors.map(part).any(|part| part.iter().all(|byte| *byte == 0))
}

fn read(disk: &dyn Disk, name: &str) -> io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn frame_length(bytes: &[u8], offset: usize) -> Option<usize> {
    let header = bytes.get(offset..offset + 4)?;
    let length = u32::from_le_bytes(header.try_into().ok()?) as usize;
    (length > 0 && length <= FRAME_BYTES_MAX).then_some(length)
}

/// The sequence number and the records of a whole frame that comes after frame `after`.
fn frame_at(bytes: &[u8], offset: usize, after: u64) -> Option<(u64, &[u8])> {
    let length = frame_length(bytes, offset)?;
    let start = offset + FRAME_HEADER_BYTES;
    let body = bytes.get(start..start.checked_add(length)?)?;
    let crc = u32::from_le_bytes(bytes.get(offset + 4..start)?.try_into().ok()?);
    if crc32c::crc32c(body) != crc {
        return None;
    }
    let mut reader = Reader::new(body);
    let sequence = reader.number().ok()?;
    (sequence > after).then(|| (sequence, reader.rest()))
}

/// A cheap check for whether a frame later than `after` could start here. It runs for every byte after a damaged frame,
/// and most apparent lengths are false.
fn may_begin(bytes: &[u8], offset: usize, after: u64) -> bool {
    let Some(length) = frame_length(bytes, offset) else { return false };
    let start = offset + FRAME_HEADER_BYTES;
    let Some(body) = bytes.get(start..).filter(|rest| rest.len() >= length) else { return false };
    let mut reader = Reader::new(&body[..length]);
    let Ok(sequence) = reader.number() else { return false };
    // Each frame in between takes at least its header.
    let follows = sequence > after && (after == 0 || sequence - after <= (bytes.len() / FRAME_HEADER_BYTES) as u64);
    while follows && !reader.is_empty() {
        if !reader.tag().is_ok_and(|tag| (IDENTITY..=APPLIED).contains(&tag)) || reader.bytes().is_err() {
            return false;
        }
    }
    follows
}

enum RecordError {
    Decode(DecodeError),
    Version(u64),
    Hole(u64),
}

impl From<DecodeError> for RecordError {
    fn from(error: DecodeError) -> RecordError {
        RecordError::Decode(error)
    }
}

impl RecordError {
    fn at(self, disk: &dyn Disk, name: &str, offset: usize) -> WalError {
        let path = disk.path(name);
        match self {
            RecordError::Decode(source) => WalError::Decode { path, offset: offset as u64, source },
            RecordError::Version(version) => WalError::Version { path, version },
            RecordError::Hole(index) => WalError::Hole { path, index },
        }
    }
}

fn take(records: &[u8], recovery: &mut Recovery<'_>) -> Result<(), RecordError> {
    let mut reader = Reader::new(records);
    while !reader.is_empty() {
        let tag = reader.tag()?;
        let payload = reader.bytes()?;
        let mut fields = Reader::new(payload);
        match tag {
            IDENTITY => {
                let version = fields.number()?;
                if version != VERSION {
                    return Err(RecordError::Version(version));
                }
                let identity = Identity { cluster_id: fields.number()?, member_id: fields.number()? };
                recovery.identity = Some(identity);
            }
            HARD_STATE => recovery.hard_state = decode_hard_state(payload)?,
            ENTRY => recovery.push(decode_entry(payload)?).map_err(RecordError::Hole)?,
            BASE => {
                let (index, term) = (fields.number()?, fields.number()?);
                recovery.rebase(index, term).map_err(RecordError::Hole)?;
            }
            APPLIED => recovery.committed = recovery.committed.max(fields.number()?),
            tag => return Err(DecodeError::Tag(tag).into()),
        }
    }
    recovery.settle()?;
    Ok(())
}
