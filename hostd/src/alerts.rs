//! Delivers alerts, on the host that evaluates conditions.
//!
//! ```text
//! transitions, deployment events -> intake -> records (queues in the store) -> Dispatcher -> send (a thread for each attempt)
//! ```
//!
//! One thread owns all state and sleeps until a watch, an attempt or a timer wakes it. An alert is queued in the transaction that
//! consumes its cause, and leaves the queue when its delivery is recorded. A host that fails between the destination's response and
//! that record leaves the alert to be sent again, with the same id.

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::alerts::{Alert, AlertKind, HEARTBEAT_INTERVAL_S, TESTS};
use stdx::{Instant, Rng};
use store_client::{StoreClient, Term, Txn};

use self::records::{Entry, Records};
use self::send::{Attempt, Purpose, Sender};
use self::watch::{Event, Wake};
use crate::config::Config;
use crate::core::alerts::message;
use crate::core::alerts::outbox::Outcome;
use crate::network::tenant::TenantNetwork;

mod intake;
mod records;
mod send;
mod watch;

/// Wake-ups that wait for the dispatcher. Their senders block beyond that.
const WAKES_MAX: usize = 64;
/// Deployment events that wait while the store refuses writes. The store itself keeps about as many events.
const EVENTS_MAX: usize = 4_000;
/// Attempts for apps' destinations that run at once. Those of the cluster never wait for them.
const APP_ATTEMPTS_MAX: usize = 16;
/// An attempt that takes longer stops counting against that limit, so that slow receivers cannot hold up other apps.
const SLOW_AFTER: Duration = Duration::from_secs(5);
/// The delay after a failure of the store, and after an attempt that could not begin.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The wait for running attempts at the end of a term. An unrecorded delivery would be repeated by the next leader.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const IDLE_WAIT: Duration = Duration::from_secs(3_600);

/// Delivers alerts until the term ends.
pub(crate) fn run(config: &Config, store: &StoreClient, network: &TenantNetwork, term: &Term) {
    while !term.end().asked() {
        let (wake, wakes) = sync_channel(WAKES_MAX);
        if let Err(error) = watch::start(store, term.end(), &wake) {
            log::warn!(error:% = error; "cannot start the threads for alerts");
            term.end().wait_for(RETRY_DELAY);
            continue;
        }
        let dispatcher = Dispatcher {
            term,
            sender: Sender {
                config: config.clone(),
                store: store.clone(),
                network: network.clone(),
                term: term.clone(),
            },
            records: Records::new(store),
            wake,
            has_changes: true,
            events: VecDeque::new(),
            running: BTreeMap::new(),
            finished: VecDeque::new(),
            not_before: BTreeMap::new(),
            rng: Rng::new(os::entropy::seed()),
        };
        dispatcher.run(&wakes);
    }
}

struct Dispatcher<'a> {
    term: &'a Term,
    sender: Sender,
    records: Records,
    wake: SyncSender<Wake>,
    /// Whether destinations, tests or transitions may have changed.
    has_changes: bool,
    events: VecDeque<Event>,
    /// The start of each destination's attempt, until its outcome is recorded.
    running: BTreeMap<String, Instant>,
    /// Outcomes that are not recorded yet; `None` if nothing was sent.
    finished: VecDeque<(Attempt, Option<Outcome>)>,
    /// The time of each destination's next heartbeat, or of the repetition of an attempt that sent nothing.
    not_before: BTreeMap<String, Instant>,
    rng: Rng,
}

impl Dispatcher<'_> {
    fn run(mut self, wakes: &Receiver<Wake>) {
        let mut last_error = String::new();
        while !self.term.end().asked() {
            let wait = match self.step() {
                Ok(wait) => {
                    last_error.clear();
                    wait
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    if error != last_error {
                        log::warn!(error:% = error; "alerts are delayed");
                        last_error = error;
                    }
                    self.records.invalidate();
                    self.term.end().wait_for(RETRY_DELAY);
                    Duration::ZERO
                }
            };
            let first = wakes.recv_timeout(wait).ok();
            first.into_iter().chain(wakes.try_iter().take(WAKES_MAX)).for_each(|wake| self.receive(wake));
        }
        let start = os::clock::now();
        while self.record().is_ok() && !self.running.is_empty() {
            let left = DRAIN_TIMEOUT.saturating_sub(os::clock::now().since(start));
            let Ok(wake) = wakes.recv_timeout(left) else { break };
            self.receive(wake);
        }
    }

    fn receive(&mut self, wake: Wake) {
        match wake {
            Wake::Changed => self.has_changes = true,
            Wake::Written { key, revision } => self.records.notice(&key, revision),
            Wake::Missed => self.records.invalidate(),
            Wake::Event(event) => {
                if self.events.len() >= EVENTS_MAX {
                    log::warn!("too many deployment events wait; the oldest causes no alert");
                    self.events.pop_front();
                }
                self.events.push_back(event);
            }
            Wake::Finished(attempt, outcome) => self.finished.push_back((*attempt, outcome)),
        }
    }

    /// Does all work that is due, and returns the time until there is more.
    fn step(&mut self) -> Result<Duration> {
        let term = self.term;
        let guard = |txn| term.guard(txn);
        let has_changes = std::mem::take(&mut self.has_changes) || self.records.is_stale();
        // Destinations are read after the events and transitions, so that one that is older than they are receives them.
        let transitions = if has_changes { intake::waiting_transitions(&self.records)? } else { Vec::new() };
        if has_changes || !self.events.is_empty() {
            self.records.refresh().context("read the alert destinations")?;
            self.not_before.retain(|key, _| self.records.entries.contains_key(key));
        }
        self.record().context("record a delivery")?;
        for record in &transitions {
            intake::transition(&mut self.records, &guard, record).context("queue the alerts of a condition")?;
        }
        while let Some(event) = self.events.front() {
            let queued = match event {
                Event::Deployment(event) => intake::deployment(&mut self.records, &guard, event),
                Event::Build(event) => intake::build(&mut self.records, &guard, event),
                Event::Update(event) => intake::update(&mut self.records, &guard, event),
            };
            queued.context("queue the alerts of a deployment")?;
            self.events.pop_front();
        }
        intake::catch_up(&mut self.records, &guard).context("queue the open conditions")?;
        self.start_attempts()
    }

    /// Stores the outcomes. The write does not depend on the term: a delivery has happened whichever host leads now.
    fn record(&mut self) -> Result<()> {
        while let Some((attempt, outcome)) = self.finished.front() {
            if self.records.is_stale() {
                self.records.refresh()?;
            }
            let key = attempt.destination.key();
            let entry = self.records.entries.get(&key).filter(|entry| entry.created == attempt.created);
            let mut delay = RETRY_DELAY;
            if let (Some(entry), Some(outcome)) = (entry, outcome) {
                let now_ms = os::clock::wall().unix_millis();
                let mut outbox = entry.outbox.clone();
                let mut txn = Txn::new();
                delay = Duration::ZERO;
                match attempt.purpose {
                    Purpose::Queued { .. } => outbox.record(&attempt.alert.id, outcome, now_ms, &mut self.rng),
                    Purpose::Test if entry.test.as_ref().is_some_and(|test| test.id == attempt.alert.id) => {
                        outbox.record_test(&attempt.alert, outcome, now_ms);
                        txn = txn.delete(&TESTS.key(&[&key]));
                    }
                    Purpose::Test => {}
                    Purpose::Heartbeat => {
                        outbox.record_heartbeat(&attempt.alert, outcome, now_ms);
                        let interval_s = attempt.destination.settings.interval_s.unwrap_or(HEARTBEAT_INTERVAL_S);
                        delay = Duration::from_secs(interval_s.into()).max(outcome.retry_after());
                    }
                }
                let is_tested = !txn.is_empty();
                self.records.commit(txn, vec![(key.clone(), outbox)])?;
                if let Some(entry) = self.records.entries.get_mut(&key).filter(|_| is_tested) {
                    entry.test = None;
                }
            }
            if !delay.is_zero() {
                self.not_before.insert(key.clone(), os::clock::now().after(delay));
            }
            self.running.remove(&key);
            self.finished.pop_front();
        }
        Ok(())
    }

    /// Starts the attempts that are due, and returns the time until the next one is.
    fn start_attempts(&mut self) -> Result<Duration> {
        let now = os::clock::now();
        let is_of_app = |key: &str| self.records.entries.get(key).is_some_and(|entry| entry.record.app.is_some());
        let recent = self.running.iter().filter(|(key, start)| now.since(**start) < SLOW_AFTER && is_of_app(key));
        let mut free = APP_ATTEMPTS_MAX.saturating_sub(recent.count());
        let mut wait = IDLE_WAIT;
        let mut entries: Vec<_> =
            self.records.entries.iter().filter(|(key, _)| !self.running.contains_key(*key)).collect();
        entries.sort_by_key(|(_, entry)| entry.outbox.state.failure.is_some());
        for (key, entry) in entries {
            let held = self.not_before.get(key).map_or(Duration::ZERO, |time| time.since(now));
            let (purpose, alert) = match due(entry, held) {
                Ok(due) => due,
                Err(until) => {
                    wait = wait.min(until);
                    continue;
                }
            };
            if entry.record.app.is_some() {
                if free == 0 {
                    wait = wait.min(RETRY_DELAY);
                    continue;
                }
                free -= 1;
            }
            let cluster = self.records.domain.clone().unwrap_or_else(|| self.sender.config.domain.clone());
            let attempt =
                Attempt { destination: entry.record.clone(), created: entry.created, purpose, alert, cluster };
            let sender = self.sender.clone();
            let wake = self.wake.clone();
            let work = move || {
                let outcome = sender.send(&attempt);
                let _ = wake.send(Wake::Finished(Box::new(attempt), outcome));
            };
            os::thread::spawn("alert", work).context("start a thread")?;
            self.running.insert(key.clone(), now);
        }
        Ok(wait)
    }
}

/// The attempt that is due for a destination, or the time until one is. A test does not wait for the queue.
fn due(entry: &Entry, held: Duration) -> Result<(Purpose, Alert), Duration> {
    let now_ms = os::clock::wall().unix_millis();
    if let Some(test) = &entry.test {
        return Ok((Purpose::Test, message::test(test)));
    }
    if !held.is_zero() {
        return Err(held);
    }
    if entry.record.settings.kind == AlertKind::Heartbeat {
        return Ok((Purpose::Heartbeat, message::heartbeat(&entry.record.id, now_ms)));
    }
    match entry.outbox.next(now_ms) {
        Some((position, alert, wait)) if wait.is_zero() => Ok((Purpose::Queued { position }, alert.clone())),
        Some((.., wait)) => Err(wait),
        None => Err(IDLE_WAIT),
    }
}
