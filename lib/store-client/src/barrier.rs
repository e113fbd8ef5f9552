//! Lets a process wait until its watches have applied a revision.
//!
//! A watch gets no event for a write under another prefix, so its silence cannot tell "up to date" from "behind". On request, one
//! read compares the keys of every [acknowledged](crate::Watch::acknowledged) watch with the state that it has delivered. That
//! needs no traffic at rest, and works with etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::wire::{Int, RangeReply, RangeRequest, RequestOp, TxnRequest};
use super::{Repeat, StoreClient, StoreError, endpoints, prefix_end, unsigned};

mod cursor;

use cursor::{Comparison, Cursor};
pub(crate) use cursor::{Effect, Position};

/// The pause after a comparison has failed.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The acknowledged watches of a client and its clones.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<u64, Entry>,
    last_id: u64,
    /// The revision of the last row that a consumer derived from its events.
    derived: u64,
}

#[derive(Debug)]
struct Entry {
    /// The consumer's name in messages.
    name: &'static str,
    prefix: String,
    cursor: Cursor,
}

impl Watches {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Change a cursor, unless its watch has ended.
    fn update<T>(&self, id: u64, change: impl FnOnce(&mut Cursor) -> T) -> Option<T> {
        let result = self.state().entries.get_mut(&id).map(|entry| change(&mut entry.cursor));
        self.changed.notify_all();
        result
    }
}

/// Reports the deliveries of one watch.
#[derive(Debug)]
pub(crate) struct Tracker {
    watches: Arc<Watches>,
    id: u64,
}

impl Tracker {
    pub(crate) fn new(watches: &Arc<Watches>, name: &'static str, prefix: &str) -> Tracker {
        let mut state = watches.state();
        state.last_id += 1;
        let id = state.last_id;
        state.entries.insert(id, Entry { name, prefix: prefix.to_owned(), cursor: Cursor::default() });
        Tracker { watches: Arc::clone(watches), id }
    }

    pub(crate) fn lose(&self) {
        self.watches.update(self.id, Cursor::lose);
    }

    pub(crate) fn list(&self, position: Position) -> Pending {
        self.deliver_with(|cursor| cursor.list(position)).0
    }

    /// Also returns the revision up to which the changes must be left out.
    pub(crate) fn deliver(&self, changes: impl Iterator<Item = (u64, Effect)>) -> (Pending, u64) {
        self.deliver_with(|cursor| cursor.deliver(changes))
    }

    fn deliver_with(&self, deliver: impl FnOnce(&mut Cursor) -> u64) -> (Pending, u64) {
        let ticket = self.watches.update(self.id, deliver).expect("the entry lasts as long as its tracker");
        (Pending(vec![Delivery { watches: Arc::clone(&self.watches), id: self.id, ticket }]), ticket)
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.watches.state().entries.remove(&self.id);
        self.watches.changed.notify_all();
    }
}

/// Events whose effect is not there yet. [`StoreClient::await_applied`] waits until this is dropped or cleared.
#[derive(Debug, Default)]
pub struct Pending(Vec<Delivery>);

#[derive(Debug)]
struct Delivery {
    watches: Arc<Watches>,
    id: u64,
    ticket: u64,
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.watches.update(self.id, |cursor| cursor.apply(self.ticket));
    }
}

impl Pending {
    /// Add later events. The earliest of each watch stands for all of them, which bounds the size.
    pub fn merge(&mut self, later: Pending) {
        for delivery in later.0 {
            if self.0.iter().all(|earlier| earlier.id != delivery.id) {
                self.0.push(delivery);
            }
        }
    }

    /// Report that the effect is there.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// The state of some tables at one time, for [`StoreClient::compare`].
#[derive(Clone, Debug, Default)]
pub struct Fingerprint(Vec<Position>);

impl Fingerprint {
    /// The store's revision at that time; 0 for the default.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.first().map_or(0, |position| position.revision)
    }

    /// The number of keys.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.0.iter().map(|position| position.keys).sum()
    }
}

impl StoreClient {
    /// Wait for at most `limit` until every acknowledged watch of this client and its clones has applied `revision`. Returns the
    /// revision of the last [derived](StoreClient::note_derived) row.
    ///
    /// # Errors
    /// The names of the consumers that have not confirmed it.
    pub fn await_applied(&self, revision: u64, limit: Duration) -> Result<u64, BTreeSet<&'static str>> {
        let deadline = os::clock::now().after(limit);
        // The position of each watch after its last comparison. Another is of use only once the watch has moved on.
        let mut compared = BTreeMap::new();
        let mut state = self.watches.state();
        loop {
            let behind = Vec::from_iter(state.entries.iter().filter(|(_, entry)| !entry.cursor.has_applied(revision)));
            let left = deadline.since(os::clock::now());
            if behind.is_empty() {
                return Ok(state.derived);
            } else if left.is_zero() {
                return Err(behind.iter().map(|(_, entry)| entry.name).collect());
            }
            let mut questions = Vec::new();
            for (id, entry) in behind {
                if let Some(position) = entry.cursor.position()
                    && position.revision < revision
                    && compared.get(id) != Some(&position)
                {
                    questions.push((*id, entry.prefix.clone(), position));
                }
            }
            if questions.is_empty() {
                state = self.watches.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
                continue;
            }
            drop(state);
            let client = self.client.clone().timeout(Some(left));
            let once = StoreClient { client, retry_timeout: Duration::ZERO, ..self.clone() };
            match once.compare_each(questions.iter().map(|(_, prefix, position)| (prefix.as_str(), position.revision)))
            {
                Ok(comparisons) => {
                    for ((id, _, asked), comparison) in questions.into_iter().zip(comparisons) {
                        self.watches.update(id, |cursor| cursor.confirm(asked, comparison));
                        compared.insert(id, if comparison.is_same_as(asked) { comparison.now } else { asked });
                    }
                }
                Err(error) => {
                    log::debug!(error:% = os::text::chain(&error); "watches not compared with the store; trying again");
                    os::clock::pause(RETRY_DELAY);
                }
            }
            state = self.watches.state();
        }
    }

    /// Record a write that follows from a watch's events, before their [`Pending`] is dropped. Other processes may watch that row.
    pub fn note_derived(&self, revision: u64) {
        let mut state = self.watches.state();
        state.derived = state.derived.max(revision);
    }

    /// The fingerprint of the keys under `prefixes`, if they differ from an `earlier` one of the same prefixes. They always differ
    /// from the default. No record is transferred. For one prefix, the read has this client's freshness.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn compare(&self, prefixes: &[&str], earlier: &Fingerprint) -> Result<Option<Fingerprint>, StoreError> {
        let revision = earlier.revision();
        let comparisons = if let [prefix] = prefixes {
            let request = RangeRequest { serializable: self.is_stale, ..question(prefix, revision) };
            let reply = self.call(&endpoints::RANGE, &request, Repeat::Harmless)?;
            vec![comparison(unsigned(reply.header.revision), &reply)]
        } else {
            self.compare_each(prefixes.iter().map(|prefix| (*prefix, revision)))?
        };
        let is_same = comparisons.len() == earlier.0.len()
            && comparisons.iter().zip(&earlier.0).all(|(comparison, earlier)| comparison.is_same_as(*earlier));
        if is_same {
            return Ok(None);
        }
        Ok(Some(Fingerprint(comparisons.iter().map(|comparison| comparison.now).collect())))
    }

    /// Compare the keys under each prefix with a revision, in one linearizable read.
    fn compare_each<'a>(&self, earlier: impl Iterator<Item = (&'a str, u64)>) -> Result<Vec<Comparison>, StoreError> {
        let read =
            |(prefix, revision)| RequestOp { request_range: Some(question(prefix, revision)), ..RequestOp::default() };
        let request = TxnRequest { success: earlier.map(read).collect(), ..TxnRequest::default() };
        let reply = self.call(&endpoints::TXN, &request, Repeat::Harmless)?;
        let ranges = reply.responses.iter().filter_map(|response| response.response_range.as_ref());
        Ok(ranges.map(|range| comparison(unsigned(reply.header.revision), range)).collect())
    }
}

/// The request for the number of keys under `prefix`, and for one that is newer than `revision`. A count disregards the filters.
fn question(prefix: &str, revision: u64) -> RangeRequest {
    RangeRequest {
        key: prefix.into(),
        range_end: prefix_end(prefix).into(),
        min_mod_revision: Int(i64::try_from(revision + 1).unwrap_or(i64::MAX)),
        limit: Int(1),
        keys_only: true,
        ..RangeRequest::default()
    }
}

fn comparison(revision: u64, range: &RangeReply) -> Comparison {
    Comparison { now: Position { revision, keys: unsigned(range.count) }, has_newer_key: !range.kvs.is_empty() }
}
