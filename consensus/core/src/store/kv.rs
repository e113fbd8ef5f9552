//! The multi-version key-value map: all versions of all keys, and the order of their changes.

use alloc::boxed::Box;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::command::{Failure, Key, KeyRange, KeyValue, RangeQuery, RangeReply, SortOrder, SortTarget, Value};
use super::lease::{LeaseId, NO_LEASE};

/// One version of a key: a value, or a tombstone.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot<'s> {
    pub(super) modified: u64,
    pub(super) created: u64,
    pub(super) version: u64,
    pub(super) lease: LeaseId,
    /// `None` is a tombstone.
    pub(super) value: Option<&'s Value>,
}

/// A version on its own.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) modified: u64,
    pub(super) created: u64,
    pub(super) version: u64,
    pub(super) lease: LeaseId,
    pub(super) value: Option<Value>,
}

impl Version {
    fn slot(&self) -> Slot<'_> {
        let Version { modified, created, version, lease, value } = self;
        Slot { modified: *modified, created: *created, version: *version, lease: *lease, value: value.as_ref() }
    }

    /// Whether the modification revision and the value fully describe this version.
    fn is_plain(&self) -> bool {
        let usual = if self.value.is_some() { (self.modified, 1) } else { (0, 0) };
        (self.created, self.version) == usual && self.lease == NO_LEASE
    }
}

/// The versions of a key. Most keys are written only once, and need no extra allocation.
#[derive(Debug)]
pub(super) struct Record {
    modified: u64,
    value: Option<Value>,
    more: Option<Box<More>>,
}

/// The fields that a key written once does not need.
#[derive(Debug, Default)]
struct More {
    created: u64,
    version: u64,
    lease: LeaseId,
    /// Oldest first.
    older: Vec<Version>,
}

impl Record {
    fn new(version: Version) -> Record {
        let more = (!version.is_plain()).then(|| {
            let Version { created, version, lease, .. } = version;
            Box::new(More { created, version, lease, older: Vec::new() })
        });
        Record { modified: version.modified, value: version.value, more }
    }

    /// From its versions, oldest first.
    pub(super) fn from_versions(versions: Vec<Version>) -> Option<Record> {
        let mut versions = versions.into_iter();
        let mut record = Record::new(versions.next()?);
        versions.for_each(|version| record.push(version));
        Some(record)
    }

    /// The current version.
    pub(super) fn current(&self) -> Slot<'_> {
        let (created, version, lease) = match &self.more {
            Some(more) => (more.created, more.version, more.lease),
            None if self.value.is_some() => (self.modified, 1, NO_LEASE),
            None => (0, 0, NO_LEASE),
        };
        Slot { modified: self.modified, created, version, lease, value: self.value.as_ref() }
    }

    /// Oldest first.
    pub(super) fn slots(&self) -> impl DoubleEndedIterator<Item = Slot<'_>> {
        let older = self.more.iter().flat_map(|more| more.older.iter().map(Version::slot));
        older.chain(core::iter::once(self.current()))
    }

    /// Put `version` on top. A second change at one revision replaces the first.
    pub(super) fn push(&mut self, version: Version) {
        let Slot { modified, created, version: number, lease, .. } = self.current();
        let value = core::mem::replace(&mut self.value, version.value);
        self.modified = version.modified;
        let more = self.more.get_or_insert_default();
        (more.created, more.version, more.lease) = (version.created, version.version, version.lease);
        if modified != version.modified {
            more.older.push(Version { modified, created, version: number, lease, value });
        }
    }

    fn at(&self, revision: u64) -> Option<Slot<'_>> {
        self.slots().rev().find(|slot| slot.modified <= revision).filter(|slot| slot.value.is_some())
    }

    /// The version that was made at `revision`, and the one before it.
    fn made_at(&self, revision: u64) -> Option<(Slot<'_>, Option<Slot<'_>>)> {
        let older = self.more.as_ref().map_or(&[][..], |more| &more.older);
        if self.modified == revision {
            return Some((self.current(), older.last().map(Version::slot)));
        }
        let place = older.partition_point(|version| version.modified < revision);
        let made = older.get(place).filter(|version| version.modified == revision)?;
        Some((made.slot(), place.checked_sub(1).map(|before| older[before].slot())))
    }

    /// Drop versions that are unreadable at `compacted` or later. Returns the bytes freed and whether the record is
    /// empty.
    fn prune(&mut self, compacted: u64) -> (usize, bool) {
        let Some(more) = &mut self.more else { return (0, self.value.is_none() && self.modified < compacted) };
        // The newest version at or before the compacted revision stays readable, unless it is an older tombstone.
        let mut first = more.older.partition_point(|version| version.modified <= compacted);
        let keeps = |version: &Version| version.value.is_some() || version.modified == compacted;
        if self.modified > compacted && first > 0 && keeps(&more.older[first - 1]) {
            first -= 1;
        }
        let freed = more.older.drain(..first).map(|version| version.value.map_or(0, |value| value.len())).sum();
        more.older.shrink_to_fit();
        let gone = more.older.is_empty() && self.value.is_none() && self.modified < compacted;
        (freed, gone)
    }
}

/// One change, in the order of changes.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) revision: u64,
    pub(super) key: Key,
}

#[derive(Debug)]
pub(super) struct Keys {
    pub(super) index: BTreeMap<Key, Record>,
    pub(super) history: VecDeque<Change>,
    revision: u64,
    compacted: u64,
    live: u64,
    bytes: u64,
    /// The part of `bytes` in values that have been replaced or deleted.
    old_bytes: u64,
}

impl Default for Keys {
    fn default() -> Keys {
        Keys {
            index: BTreeMap::new(),
            history: VecDeque::new(),
            revision: 1,
            compacted: 0,
            live: 0,
            bytes: 0,
            old_bytes: 0,
        }
    }
}

impl Keys {
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn compacted(&self) -> u64 {
        self.compacted
    }

    pub(super) fn live(&self) -> u64 {
        self.live
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn old_bytes(&self) -> u64 {
        self.old_bytes
    }

    pub(super) fn history_len(&self) -> u64 {
        self.history.len() as u64
    }

    /// The revision that the changes of a command will have.
    pub(super) fn begin(&self) -> u64 {
        self.revision + 1
    }

    pub(super) fn commit(&mut self, revision: u64) {
        self.revision = revision;
    }

    pub(super) fn commit_if(&mut self, revision: u64, changed: bool) {
        if changed {
            self.revision = revision;
        }
    }

    /// The current version of a key.
    pub(super) fn get(&self, key: &[u8]) -> Option<(&Key, Slot<'_>)> {
        let (key, record) = self.index.get_key_value(key)?;
        record.value.is_some().then(|| (key, record.current()))
    }

    /// Write one key and return its previous value.
    pub(super) fn put(&mut self, revision: u64, key: &Key, value: Value, lease: LeaseId) -> Option<KeyValue> {
        self.bytes += value.len() as u64;
        let fresh = Version { modified: revision, created: revision, version: 1, lease, value: Some(value) };
        let mut occupied = match self.index.entry(Arc::clone(key)) {
            Entry::Vacant(vacant) => {
                self.bytes += key.len() as u64;
                self.live += 1;
                vacant.insert(Record::new(fresh));
                self.history.push_back(Change { revision, key: Arc::clone(key) });
                return None;
            }
            Entry::Occupied(occupied) => occupied,
        };
        let shared = Arc::clone(occupied.key());
        let record = occupied.get_mut();
        let previous = record.value.is_some().then(|| key_value(&shared, record.current()));
        let version = match &previous {
            Some(old) => Version { created: old.create_revision, version: old.version + 1, ..fresh },
            None => fresh,
        };
        record.push(version);
        self.live += u64::from(previous.is_none());
        self.old_bytes += previous.as_ref().map_or(0, |old| old.value.len() as u64);
        self.history.push_back(Change { revision, key: shared });
        previous
    }

    /// Remove one key and return its previous value.
    pub(super) fn delete(&mut self, revision: u64, key: &[u8]) -> Option<KeyValue> {
        let shared = Arc::clone(self.get(key)?.0);
        let record = self.index.get_mut(key)?;
        let previous = key_value(&shared, record.current());
        record.push(Version { modified: revision, created: 0, version: 0, lease: NO_LEASE, value: None });
        self.live -= 1;
        self.old_bytes += previous.value.len() as u64;
        self.history.push_back(Change { revision, key: shared });
        Some(previous)
    }

    /// The keys in a range that exist now.
    pub(super) fn existing(&self, range: &KeyRange) -> impl Iterator<Item = (&Key, Slot<'_>)> {
        self.records(range).filter(|(_, record)| record.value.is_some()).map(|(key, record)| (key, record.current()))
    }

    fn records(&self, range: &KeyRange) -> impl Iterator<Item = (&Key, &Record)> {
        range.bounds().into_iter().flat_map(|bounds| self.index.range::<[u8], _>(bounds))
    }

    /// Read a range. The caller has checked the revision; `current` goes into the reply.
    pub(super) fn range(&self, query: &RangeQuery, current: u64) -> RangeReply {
        let at = if query.revision == 0 { u64::MAX } else { query.revision };
        let limit = usize::try_from(query.limit).unwrap_or(usize::MAX);
        let sorts = query.order == SortOrder::Descend || query.target != SortTarget::Key;
        let filters = query.mod_revisions != (0, 0) || query.create_revisions != (0, 0);
        // Without sorting and filtering nothing past the limit is needed but the count.
        let room = if limit == 0 || sorts || filters { usize::MAX } else { limit };
        let mut found: Vec<(&Key, Slot<'_>)> = Vec::new();
        let mut count = 0;
        for (key, record) in self.records(&query.range) {
            let Some(slot) = record.at(at) else { continue };
            count += 1;
            if !query.count_only && found.len() < room && passes(slot, query) {
                found.push((key, slot));
            }
        }
        let mut more = !query.count_only && room != usize::MAX && count > limit as u64;
        if sorts {
            sort(&mut found, query.order, query.target);
        }
        if limit != 0 && found.len() > limit {
            found.truncate(limit);
            more = true;
        }
        let empty: Value = Arc::from(&[][..]);
        let kvs = found.into_iter().map(|(key, slot)| {
            let full = key_value(key, slot);
            if query.keys_only { KeyValue { value: Arc::clone(&empty), ..full } } else { full }
        });
        RangeReply { revision: current, kvs: kvs.collect(), more, count }
    }

    pub(super) fn compact(&mut self, revision: u64) -> Result<(), Failure> {
        if revision <= self.compacted {
            return Err(Failure::Compacted);
        }
        if revision > self.revision {
            return Err(Failure::FutureRevision);
        }
        self.compacted = revision;
        Ok(())
    }

    pub(super) fn prune(&mut self, budget: usize) -> bool {
        for _ in 0..budget {
            let Some(change) = self.history.front().filter(|change| change.revision < self.compacted) else {
                return false;
            };
            if let Some(record) = self.index.get_mut(&*change.key) {
                let (freed, gone) = record.prune(self.compacted);
                self.bytes -= freed as u64;
                self.old_bytes = self.old_bytes.saturating_sub(freed as u64);
                if gone {
                    self.bytes -= change.key.len() as u64;
                    self.index.remove(&*change.key);
                }
            }
            self.history.pop_front();
        }
        true
    }

    /// The version that a change made, and the one before it if it is still held.
    pub(super) fn version_at(&self, key: &[u8], revision: u64) -> Option<(Slot<'_>, Option<Slot<'_>>)> {
        let (slot, before) = self.index.get(key)?.made_at(revision)?;
        Some((slot, before.filter(|slot| slot.value.is_some())))
    }

    /// Fill an empty store from a snapshot.
    pub(super) fn load(&mut self, revision: u64, compacted: u64) {
        self.revision = revision;
        self.compacted = compacted;
    }

    /// Bulk-load sorted keys with all their versions, which is much faster than inserting them one by one.
    pub(super) fn load_records(&mut self, records: Vec<(Key, Record)>) {
        for (key, record) in &records {
            let values = record.slots().filter_map(|slot| slot.value).map(|value| value.len()).sum::<usize>();
            self.bytes += (key.len() + values) as u64;
            self.old_bytes += (values - record.value.as_ref().map_or(0, |value| value.len())) as u64;
            self.live += u64::from(record.value.is_some());
        }
        self.index.append(&mut records.into_iter().collect());
    }
}

pub(super) fn key_value(key: &Key, slot: Slot<'_>) -> KeyValue {
    KeyValue {
        key: Arc::clone(key),
        value: slot.value.cloned().unwrap_or_default(),
        create_revision: slot.created,
        mod_revision: slot.modified,
        version: slot.version,
        lease: slot.lease,
    }
}

fn passes(slot: Slot<'_>, query: &RangeQuery) -> bool {
    let within = |value: u64, (min, max): (u64, u64)| value >= min && (max == 0 || value <= max);
    within(slot.modified, query.mod_revisions) && within(slot.created, query.create_revisions)
}

fn sort(found: &mut [(&Key, Slot<'_>)], order: SortOrder, target: SortTarget) {
    match target {
        SortTarget::Key => {}
        SortTarget::Version => found.sort_by_key(|(_, slot)| slot.version),
        SortTarget::Create => found.sort_by_key(|(_, slot)| slot.created),
        SortTarget::Mod => found.sort_by_key(|(_, slot)| slot.modified),
        SortTarget::Value => found.sort_by(|(_, a), (_, b)| a.value.cmp(&b.value)),
    }
    if order == SortOrder::Descend {
        found.reverse();
    }
}
