//! The dispatcher's copy of the alert tables, and its writes to them.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use api::alerts::{AlertDelivery, CURSOR, DESTINATIONS, DestinationRecord, EventCursor, QUEUE, STATES, TESTS};
use api::objects::{LATEST, chosen_domain};
use stdx::IntoTree as _;
use store_client::{Repeat, StoreClient, Txn};

use crate::core::alerts::outbox::{Coverage, Outbox};

/// A destination with its queue.
pub(super) struct Entry {
    /// Its secrets are sealed.
    pub(super) record: DestinationRecord,
    /// The revision that created it.
    pub(super) created: u64,
    pub(super) outbox: Outbox,
    /// The revision of its state; 0 if none is stored.
    revision: u64,
    pub(super) test: Option<AlertDelivery>,
    pub(super) coverage: Coverage,
}

pub(super) struct Records {
    pub(super) store: StoreClient,
    /// By [`DestinationRecord::key`].
    pub(super) entries: BTreeMap<String, Entry>,
    /// It can be ahead of the stored one, by events that caused no alert.
    pub(super) cursor: EventCursor,
    /// The cluster's domain, if it has been changed.
    pub(super) domain: Option<String>,
    is_stale: bool,
}

/// The key of a queued alert.
pub(super) fn queue_key(destination: &str, position: u64) -> String {
    QUEUE.key(&[destination, &format!("{position:020}")])
}

impl Records {
    pub(super) fn new(store: &StoreClient) -> Records {
        Records {
            store: store.clone(),
            entries: BTreeMap::new(),
            cursor: EventCursor::default(),
            domain: None,
            is_stale: true,
        }
    }

    /// Whether the copy must be refreshed before it is used.
    pub(super) fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(super) fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Takes note that a destination's state was written, perhaps by an earlier leader or by a transaction that had timed out.
    pub(super) fn notice(&mut self, key: &str, revision: u64) {
        self.is_stale |= self.entries.get(key).is_some_and(|entry| entry.revision < revision);
    }

    /// Reads the destinations and tests, and the queues that are new or stale.
    pub(super) fn refresh(&mut self) -> Result<()> {
        let revision = self.store.revision(DESTINATIONS.prefix())?;
        let store = self.store.clone().at(revision);
        let rows = DESTINATIONS.select(&store, Some)?;
        let mut tests: BTreeMap<_, _> = TESTS.select(&store, |row| Some((row.id, row.value)))?.into_iter().into_map();
        let mut known = std::mem::take(&mut self.entries);
        // After an error below, the copy is incomplete.
        if std::mem::replace(&mut self.is_stale, true) {
            known.clear();
            let stored = CURSOR.get(&store, &[LATEST])?.map(|row| row.value);
            if let Some(stored) = stored.filter(|stored| stored.event > self.cursor.event) {
                self.cursor = stored;
            }
        }
        for row in rows {
            let (outbox, revision, coverage) = match known.remove(&row.id).filter(|entry| entry.created == row.created)
            {
                Some(entry) => (entry.outbox, entry.revision, entry.coverage),
                None => {
                    let (outbox, revision) = read_outbox(&store, &row.id)?;
                    (outbox, revision, Coverage::Partial)
                }
            };
            let test = tests.remove(&row.id);
            self.entries
                .insert(row.id, Entry { record: row.value, created: row.created, outbox, revision, test, coverage });
        }
        self.domain = chosen_domain(&store)?;
        self.is_stale = false;
        Ok(())
    }

    /// Commits `txn` together with the new state of these outboxes, unless one was changed or its destination removed.
    pub(super) fn commit(&mut self, mut txn: Txn, mut changed: Vec<(String, Outbox)>) -> Result<()> {
        changed.retain(|(key, after)| self.entries.get(key).is_some_and(|entry| entry.outbox != *after));
        for (key, after) in &changed {
            let Entry { created, revision, outbox: before, .. } = &self.entries[key];
            txn = txn.if_created(&DESTINATIONS.key(&[key]), *created).if_unchanged(&STATES.key(&[key]), *revision);
            txn = STATES.put_in(txn, &[key], &after.state);
            for position in before.queue.keys().filter(|position| !after.queue.contains_key(*position)) {
                txn = txn.delete(&queue_key(key, *position));
            }
            for (position, alert) in
                after.queue.iter().filter(|(position, alert)| before.queue.get(*position) != Some(*alert))
            {
                txn = txn.put(&queue_key(key, *position), QUEUE.encode(alert));
            }
        }
        if txn.is_empty() {
            return Ok(());
        }
        // A repeated transaction fails its comparisons, and the caller then starts again from the stored state.
        let outcome = self.store.txn(txn, Repeat::Harmless)?;
        ensure!(outcome.succeeded, "a destination or the leader has changed");
        for (key, after) in changed {
            if let Some(entry) = self.entries.get_mut(&key) {
                if after.state.dropped > entry.outbox.state.dropped {
                    log::warn!(destination:% = entry.record.id, total = after.state.dropped; "alerts were given up");
                }
                entry.outbox = after;
                entry.revision = outcome.revision;
            }
        }
        Ok(())
    }
}

fn read_outbox(store: &StoreClient, key: &str) -> Result<(Outbox, u64)> {
    let Some(state) = STATES.get(store, &[key])? else { return Ok((Outbox::default(), 0)) };
    let mut queue = BTreeMap::new();
    if state.value.queued > 0 {
        for row in QUEUE.list(store, &[key])?.0 {
            queue.insert(row.id.rsplit('/').next().unwrap_or_default().parse::<u64>()?, row.value);
        }
    }
    Ok((Outbox { state: state.value, queue }, state.revision))
}
