//! The latest events, mirrored in memory for streams.

pub(crate) mod large;

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use api::controller::Event;
use api::objects::EVENTS;
use os::signal::Shutdown;
use store_client::StoreClient;
use store_client::table::{RowChange, TableEvent};

use crate::limits::{RING_BYTES_MAX, RING_MAX};
use crate::records::change;

pub(crate) const LOOK: Duration = Duration::from_millis(500);

/// The latest events in arrival order. Each stream follows them with its own cursor.
#[derive(Debug, Default)]
pub(crate) struct EventBus {
    buffer: Mutex<Buffer>,
    changed: Condvar,
}

/// An event with its JSON, which all streams share.
#[derive(Debug)]
pub(crate) struct EncodedEvent {
    pub(crate) event: Event,
    pub(crate) json: String,
    /// Whether the store has it, too.
    pub(crate) is_kept: bool,
}

#[derive(Debug, Default)]
struct Buffer {
    events: VecDeque<Arc<EncodedEvent>>,
    /// The size of their JSON.
    bytes: usize,
    /// How many were dropped in front, or never loaded.
    dropped: u64,
    /// The highest stored event number in the buffer.
    last: u64,
    /// Whether the store's events have been read.
    ready: bool,
}

/// A stream's position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    /// Events that it has seen or skipped, of all that were ever in the buffer.
    at: u64,
    /// The highest number that it has sent or does not need.
    pub(crate) last: u64,
}

impl EventBus {
    /// Publish an event that is not stored. It has the number of the last stored event, so that numbers never decrease and a resumed
    /// stream misses no stored event.
    pub(crate) fn push(&self, event: Event) {
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        let id = buffer.last;
        buffer.push(Event { id, ..event }, false);
        self.changed.notify_all();
    }

    /// The events from `cursor` on, which is advanced past them; waits briefly if there are none. A stream resumed from a controller
    /// that was ahead of this one gets no duplicates. Also returns the bounds of the event numbers that left the buffer before this
    /// stream read them, and that the store may still have.
    pub(crate) fn after(&self, cursor: &mut Cursor, wait: Duration) -> (Vec<Arc<EncodedEvent>>, Option<(u64, u64)>) {
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        if buffer.end() <= cursor.at {
            let waited = self.changed.wait_timeout(buffer, wait);
            buffer = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let first =
            buffer.events.iter().find(|encoded| encoded.is_kept).map_or(buffer.last + 1, |encoded| encoded.event.id);
        let missed = (buffer.dropped > 0 && cursor.last + 1 < first).then_some((cursor.last, first));
        let skip = usize::try_from(cursor.at.saturating_sub(buffer.dropped)).unwrap_or(usize::MAX);
        let known = std::mem::replace(cursor, Cursor { at: buffer.end(), last: buffer.last.max(cursor.last) }).last;
        let is_new = |encoded: &&Arc<EncodedEvent>| !encoded.is_kept || encoded.event.id > known;
        (buffer.events.iter().skip(skip).filter(is_new).cloned().collect(), missed)
    }

    pub(crate) fn has(&self, id: u64) -> bool {
        let buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        buffer.events.iter().any(|encoded| encoded.is_kept && encoded.event.id == id)
    }

    /// The cursor of a new stream: after `since`, or at the next event. Waits until the store's events are loaded.
    pub(crate) fn cursor(&self, since: Option<u64>, shutdown: &Shutdown) -> Cursor {
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        while !buffer.ready && !shutdown.asked() {
            buffer = self.changed.wait_timeout(buffer, LOOK).unwrap_or_else(PoisonError::into_inner).0;
        }
        let Some(since) = since else { return Cursor { at: buffer.end(), last: buffer.last } };
        let later = buffer.events.iter().position(|encoded| encoded.event.id > since);
        Cursor { at: later.map_or(buffer.end(), |at| buffer.dropped + at as u64), last: since }
    }

    /// Keep the buffer in sync with the store until the shutdown.
    pub(crate) fn follow(&self, store: &StoreClient, shutdown: &Shutdown) {
        for seen in EVENTS.watch(store, &[], shutdown).without_state() {
            let (mut fresh, is_cut) = match seen {
                TableEvent::Reset { .. } => loop {
                    match latest(store) {
                        Ok(latest) => break latest,
                        Err(_) if shutdown.wait_for(LOOK) => return self.changed.notify_all(),
                        Err(error) => log::debug!(error:% = error; "failed to read the events; retrying"),
                    }
                },
                TableEvent::Changes { changes, .. } => {
                    let written = changes.into_iter().filter_map(|change| match change {
                        RowChange::Put(row) => Some(row.value.into()),
                        RowChange::Deleted { .. } => None,
                    });
                    (written.collect(), false)
                }
            };
            fresh.sort_by_key(|event| event.id);
            let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
            buffer.dropped += u64::from(is_cut && !buffer.ready);
            for event in fresh {
                if event.id > buffer.last {
                    buffer.push(event, true);
                }
            }
            buffer.ready = true;
            self.changed.notify_all();
        }
        self.changed.notify_all();
    }
}

/// The newest stored events that fit the buffer, and whether there are older ones.
fn latest(store: &StoreClient) -> Result<(Vec<Event>, bool), types::ApiError> {
    let (mut events, mut bytes) = (Vec::new(), 0);
    for record in store.scan(EVENTS.prefix()).backwards() {
        let record = record?;
        if events.len() == RING_MAX || bytes >= RING_BYTES_MAX {
            return Ok((events, true));
        }
        bytes += record.value.len();
        events.extend(EVENTS.readable(&record).map(|row| row.value.into()));
    }
    Ok((events, false))
}

impl Buffer {
    fn end(&self) -> u64 {
        self.dropped + self.events.len() as u64
    }

    fn push(&mut self, event: Event, is_kept: bool) {
        if self.last > 0 && event.id > self.last + 1 {
            // The store was away for so long that some are no longer kept: each stream is to find out that it has missed them.
            self.dropped = self.end();
            self.events.clear();
            self.bytes = 0;
        }
        self.last = self.last.max(event.id);
        let json = change::json(&event);
        self.bytes += json.len();
        self.events.push_back(Arc::new(EncodedEvent { event, json, is_kept }));
        while self.events.len() > RING_MAX || self.bytes > RING_BYTES_MAX {
            self.bytes -= self.events.pop_front().map_or(0, |oldest| oldest.json.len());
            self.dropped += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(id: u64) -> Event {
        let (object_type, data) = ("app".to_owned(), "{}".to_owned());
        Event { id, app: None, object_type, object_id: String::new(), data, by: String::new(), created_at: None }
    }

    #[test]
    fn stream_that_reads_slowly_is_told_what_the_ring_has_let_go() {
        let event_bus = EventBus::default();
        let add = |from: u64, to: u64| {
            let mut buffer = event_bus.buffer.lock().unwrap();
            buffer.ready = true;
            (from..=to).for_each(|id| buffer.push(event(id), true));
        };
        add(1, 3);
        let mut cursor = event_bus.cursor(None, &Shutdown::new());
        add(4, 5);
        let (seen, missed) = event_bus.after(&mut cursor, Duration::ZERO);
        assert_eq!((seen.iter().map(|encoded| encoded.event.id).collect::<Vec<_>>(), missed), (vec![4, 5], None));
        let most = RING_MAX as u64;
        add(6, 5 + most + 7);
        let (seen, missed) = event_bus.after(&mut cursor, Duration::ZERO);
        assert_eq!((seen.len(), seen[0].event.id, missed), (RING_MAX, 13, Some((5, 13))));
        let (seen, missed) = event_bus.after(&mut cursor, Duration::ZERO);
        assert_eq!((seen.len(), missed), (0, None));
        let last = 5 + most + 7;
        add(last + 1, last + 1);
        add(last + 9, last + 9);
        let (seen, missed) = event_bus.after(&mut cursor, Duration::ZERO);
        assert_eq!((seen.len(), missed), (1, Some((last, last + 9))), "the store has one of these, or none");
    }

    #[test]
    fn stream_from_a_controller_that_was_ahead_is_told_nothing_again() {
        let event_bus = EventBus::default();
        let add = |from: u64, to: u64| {
            let mut buffer = event_bus.buffer.lock().unwrap();
            buffer.ready = true;
            (from..=to).for_each(|id| buffer.push(event(id), true));
        };
        add(1, 3);
        let mut cursor = event_bus.cursor(Some(5), &Shutdown::new());
        let mut ids = || {
            event_bus.after(&mut cursor, Duration::ZERO).0.iter().map(|encoded| encoded.event.id).collect::<Vec<_>>()
        };
        add(4, 4);
        event_bus.push(event(0));
        assert_eq!(ids(), [4], "the state of a job, which is kept nowhere");
        add(5, 7);
        assert_eq!(ids(), [6, 7]);
    }
}
