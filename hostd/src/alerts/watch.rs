//! The watches that wake the dispatcher.

use std::io;
use std::sync::mpsc::SyncSender;

use api::alerts::{DESTINATIONS, PREFIX, STATES, TESTS};
use api::controller::Build;
use api::health::TRANSITIONS;
use api::objects::EVENTS;
use os::clock::WallTime;
use os::signal::Shutdown;
use store_client::{Change, Record, StoreClient, WatchEvent};
use types::app::Deployment;
use types::stack_update::StackUpdate;

use super::send::Attempt;
use crate::core::alerts::message::{DeploymentEvent, EndedUpdate, FailedBuild, is_failed_build};
use crate::core::alerts::outbox::Outcome;

/// A reason for the dispatcher to take a step.
pub(super) enum Wake {
    /// A destination, a test or a transition has changed, or the term has ended.
    Changed,
    /// A destination's state was written.
    Written {
        key: String,
        revision: u64,
    },
    /// Changes of the alert tables may have been missed.
    Missed,
    Event(Event),
    /// An attempt has ended; without an outcome if nothing was sent.
    Finished(Box<Attempt>, Option<Outcome>),
}

/// An event of the controller that may cause alerts.
pub(super) enum Event {
    Deployment(Box<DeploymentEvent>),
    Build(Box<FailedBuild>),
    Update(Box<EndedUpdate>),
}

/// Starts the threads. They end with the term or with the receiver.
pub(super) fn start(store: &StoreClient, end: &Shutdown, wake: &SyncSender<Wake>) -> io::Result<()> {
    let follow = |prefix: &str, translate: fn(WatchEvent) -> Vec<Wake>| {
        let watch = store.watch(prefix, end);
        let wake = wake.clone();
        let forward = move || {
            let _ = watch.flat_map(translate).chain([Wake::Changed]).all(|one| wake.send(one).is_ok());
        };
        os::thread::spawn("alerts-watch", forward).map(drop)
    };
    follow(PREFIX, of_alerts)?;
    follow(TRANSITIONS.prefix(), of_transitions)?;
    let (events, wake) = (store.watch(EVENTS.prefix(), end).keeping(|record| of_event(&record)), wake.clone());
    let forward = move || {
        let _ = events.flat_map(written).map(Wake::Event).chain([Wake::Changed]).all(|one| wake.send(one).is_ok());
    };
    os::thread::spawn("alerts-watch", forward).map(drop)
}

fn of_alerts(event: WatchEvent) -> Vec<Wake> {
    let WatchEvent::Changes { changes, .. } = event else { return vec![Wake::Missed] };
    let translate = |change: &Change| {
        let (Change::Put(Record { key, .. }) | Change::Deleted { key, .. }) = change;
        match key.strip_prefix(STATES.prefix()) {
            Some(key) => Some(Wake::Written { key: key.to_owned(), revision: change.revision() }),
            None => {
                (key.starts_with(DESTINATIONS.prefix()) || key.starts_with(TESTS.prefix())).then_some(Wake::Changed)
            }
        }
    };
    changes.iter().filter_map(translate).collect()
}

/// The records that an event shows to exist, in the order of their keys or writes.
fn written<R>(event: WatchEvent<R>) -> Vec<R> {
    match event {
        WatchEvent::Reset { records, .. } => records,
        WatchEvent::Changes { changes, .. } => changes
            .into_iter()
            .filter_map(|change| if let Change::Put(record) = change { Some(record) } else { None })
            .collect(),
    }
}

fn of_transitions(event: WatchEvent) -> Vec<Wake> {
    if written(event).is_empty() { Vec::new() } else { vec![Wake::Changed] }
}

fn of_event(record: &Record) -> Option<Event> {
    let found = decode(record).inspect_err(|error| {
        log::error!(key:% = record.key, error:% = format!("{error:#}"); "an unreadable event causes no alert");
    });
    found.ok().flatten()
}

fn decode(record: &Record) -> anyhow::Result<Option<Event>> {
    let event = EVENTS.decode(record)?.value;
    let millis = |text: Option<&str>| text.and_then(WallTime::parse).map(WallTime::unix_millis);
    let (number, revision) = (event.id, record.created);
    let at_ms = millis(event.created_at.as_deref()).unwrap_or_else(|| os::clock::wall().unix_millis());
    Ok(match (event.object_type.as_str(), event.app) {
        ("deployment", _) => {
            let deployment: Deployment = serde_json::from_slice(event.data.as_bytes())?;
            let finished_ms = millis(deployment.finished_at.as_deref());
            Some(Event::Deployment(Box::new(DeploymentEvent { number, revision, at_ms, finished_ms, deployment })))
        }
        ("build", Some(app)) => {
            let build: Build = serde_json::from_slice(event.data.as_bytes())?;
            is_failed_build(&build).then(|| Event::Build(Box::new(FailedBuild { number, revision, at_ms, app, build })))
        }
        (StackUpdate::EVENT, None) => {
            let summary = serde_json::from_slice(event.data.as_bytes())?;
            Some(Event::Update(Box::new(EndedUpdate { number, revision, at_ms, summary })))
        }
        _ => None,
    })
}
