//! The delivery status of this host's sinks, and the thread that publishes it. Deliveries never wait for the store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::controller::SinkState;
use api::objects::{SINK_STATES, SINKS};
use os::clock::WallTime;
use os::signal::Shutdown;
use store_client::{Repeat, StoreClient, StoreError, Txn};
use types::HostId;

/// Interval between comparisons with the store.
const INTERVAL: Duration = Duration::from_secs(1);

/// The least interval between reports that change only details, and the longest between reports of an error, in milliseconds.
const DETAILS_MS: u64 = 5_000;
const REPEAT_MS: u64 = 60_000;

/// The outcome of a sink's deliveries since the daemon started.
#[derive(Clone, Debug, Default)]
pub(super) struct Outcome {
    /// The revision at which the sink was created.
    created: u64,
    /// The result of the last attempt; `None` before the first.
    delivery: Option<Result<(), String>>,
    lost_bytes: u64,
    /// The time and cause of the last drop.
    dropped: Option<(u64, String)>,
}

impl Outcome {
    pub(super) fn delivered(&mut self, result: Result<(), String>) {
        self.delivery = Some(result);
    }

    pub(super) fn lost(&mut self, now_ms: u64, bytes: u64, cause: &str) {
        self.lost_bytes += bytes;
        self.dropped = Some((now_ms, format!("{}{cause}", SinkState::DROPPED)));
    }
}

/// A sink's row in the store.
struct Published {
    created: u64,
    /// The lost bytes that earlier daemons counted.
    earlier_bytes: u64,
    row: Option<SinkState>,
}

impl Published {
    /// The row to write now, if any.
    fn due(&self, host: &HostId, outcome: &Outcome, now_ms: u64) -> Option<SinkState> {
        let failure = outcome.delivery.clone()?.err();
        let row = self.row.as_ref();
        let old_error = row.and_then(|row| row.error.as_ref());
        let is_drop = |error: &String| error.starts_with(SinkState::DROPPED);
        let (dropped_ms, cause) = match &outcome.dropped {
            Some((at, cause)) => (*at, Some(cause)),
            None => (row.map_or(0, |row| row.dropped_ms), old_error.filter(|error| is_drop(error))),
        };
        let is_recent = now_ms.saturating_sub(dropped_ms) < SinkState::DROPPED_WINDOW_MS;
        let error = failure.or_else(|| cause.filter(|_| is_recent).cloned());
        let lost_bytes = self.earlier_bytes + outcome.lost_bytes;
        let is_same_kind = error.as_ref().map(is_drop) == old_error.map(is_drop);
        let is_due = row.map_or(error.is_some() || lost_bytes > 0, |row| {
            let age = now_ms.abs_diff(row.updated_ms);
            let is_changed = (&error, lost_bytes, dropped_ms) != (&row.error, row.lost_bytes, row.dropped_ms);
            !is_same_kind || (is_changed && age >= DETAILS_MS) || (error.is_some() && age >= REPEAT_MS)
        });
        let since = row.filter(|_| is_same_kind).map(|row| row.since.clone());
        is_due.then(|| SinkState {
            host: host.clone(),
            error,
            lost_bytes,
            since: since.unwrap_or_else(|| WallTime::from_unix_millis(now_ms).to_string()),
            dropped_ms,
            updated_ms: now_ms,
        })
    }
}

/// The outcomes by sink id. Clones share them.
#[derive(Clone, Default)]
pub(super) struct States(Arc<Mutex<BTreeMap<String, Outcome>>>);

impl States {
    pub(super) fn start(host: &HostId, store: &StoreClient, shutdown: &Shutdown) -> std::io::Result<States> {
        let states = States::default();
        let own = states.clone();
        let host = host.clone();
        let store = store.clone();
        let shutdown = shutdown.clone();
        os::thread::spawn("sink-states", move || {
            let mut published = BTreeMap::new();
            while !shutdown.wait_for(os::clock::until_turn(INTERVAL)) {
                if let Err(error) = own.publish(&host, &store, &mut published) {
                    log::debug!(error:% = os::text::chain(&error); "cannot publish the state of sinks; retrying");
                }
            }
        })?;
        Ok(states)
    }

    fn outcomes(&self) -> MutexGuard<'_, BTreeMap<String, Outcome>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, id: &str, created: u64) {
        self.outcomes().entry(id.to_owned()).or_insert(Outcome { created, ..Outcome::default() });
    }

    /// Forget the sinks that were removed. `stays` gets the id and the revision of the creation.
    pub(super) fn retain(&self, stays: impl Fn(&str, u64) -> bool) {
        self.outcomes().retain(|id, outcome| stays(id, outcome.created));
    }

    pub(super) fn update(&self, id: &str, change: impl FnOnce(&mut Outcome)) {
        if let Some(outcome) = self.outcomes().get_mut(id) {
            change(outcome);
        }
    }

    fn publish(
        &self,
        host: &HostId,
        store: &StoreClient,
        published: &mut BTreeMap<String, Published>,
    ) -> Result<(), StoreError> {
        let outcomes = self.outcomes().clone();
        published.retain(|id, known| outcomes.get(id).is_some_and(|outcome| outcome.created == known.created));
        for (id, outcome) in outcomes {
            let key = [id.as_str(), host.as_str()];
            if !published.contains_key(&id) {
                let row = SINK_STATES.get(store, &key)?.map(|row| row.value);
                let earlier_bytes = row.as_ref().map_or(0, |row| row.lost_bytes);
                published.insert(id.clone(), Published { created: outcome.created, earlier_bytes, row });
            }
            let Some(known) = published.get_mut(&id) else { continue };
            if let Some(row) = known.due(host, &outcome, os::clock::wall().unix_millis()) {
                // Not for a sink that was removed in the meantime.
                let txn = Txn::new().if_created(&SINKS.key(&[&id]), outcome.created);
                store.txn(SINK_STATES.put_in(txn, &key, &row), Repeat::Harmless)?;
                known.row = Some(row);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_published_at_once_repeated_and_withdrawn() {
        let host = HostId::parse("h1").unwrap();
        let mut published = Published { created: 1, earlier_bytes: 0, row: None };
        let mut outcome = Outcome::default();
        let mut step = |outcome: &Outcome, second: u64| {
            let row = published.due(&host, outcome, second * 1_000)?;
            published.row = Some(row.clone());
            Some((row.problem(second * 1_000).unwrap_or_default(), row.lost_bytes))
        };
        let says = |text: &str, bytes| Some((text.to_owned(), bytes));
        outcome.delivered(Ok(()));
        assert_eq!(step(&outcome, 100), None);
        outcome.delivered(Err("down".into()));
        assert_eq!(step(&outcome, 101), says("h1 cannot deliver logs: down", 0));
        assert_eq!(step(&outcome, 160), None);
        assert_eq!(step(&outcome, 161), says("h1 cannot deliver logs: down", 0));
        // A restarted daemon leaves the row until it knows better.
        assert_eq!(step(&Outcome::default(), 162), None);
        outcome.delivered(Ok(()));
        outcome.lost(163_000, 7, "refused");
        assert_eq!(step(&outcome, 163), says("h1 dropped log lines: refused", 7));
        outcome.lost(164_000, 1, "refused");
        assert_eq!(step(&outcome, 164), None);
        assert_eq!(step(&outcome, 168), says("h1 dropped log lines: refused", 8));
        assert_eq!(step(&outcome, 223), None);
        assert_eq!(step(&outcome, 224), says("", 8));
        assert_eq!(step(&outcome, 999), None);
    }
}
