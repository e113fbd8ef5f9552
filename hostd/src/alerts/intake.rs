//! Queues alerts, each in one transaction with the consumption of its cause.

use anyhow::Result;
use api::alerts::{CURSOR, DeploymentStage, EventCursor};
use api::health::TRANSITIONS;
use api::objects::{APPS, LATEST, RELEASES, TRASH};
use store_client::{Record, Txn};

use super::records::{Entry, Records};
use crate::core::alerts::message::{self, DeploymentEvent, DeploymentNames, EndedUpdate, FailedBuild};
use crate::core::alerts::outbox::{Coverage, wants_deployment, wants_update};

/// Makes a transaction depend on this host's leadership.
pub(super) type Guard<'a> = &'a dyn Fn(Txn) -> Txn;

pub(super) fn waiting_transitions(records: &Records) -> Result<Vec<Record>> {
    Ok(records.store.scan(TRANSITIONS.prefix()).collect::<Result<_, _>>()?)
}

/// Consumes one transition.
pub(super) fn transition(records: &mut Records, guard: Guard<'_>, record: &Record) -> Result<()> {
    let txn = guard(Txn::new()).if_unchanged(&record.key, record.revision).delete(&record.key);
    let now_ms = os::clock::wall().unix_millis();
    let mut changed = Vec::new();
    match TRANSITIONS.decode(record) {
        Ok(row) => {
            for (key, entry) in &mut records.entries {
                if entry.outbox.is_affected(&entry.record, &row.value) {
                    let mut outbox = entry.outbox.clone();
                    if outbox.apply(&entry.record, &row.value, now_ms) == Coverage::Partial {
                        entry.coverage = Coverage::Partial;
                    }
                    changed.push((key.clone(), outbox));
                }
            }
        }
        // It would block all later alerts.
        Err(error) => log::error!(error:% = os::text::chain(&error); "an unreadable transition causes no alert"),
    }
    records.commit(txn, changed)
}

/// Processes one deployment event. The cursor is stored only with an alert: an event that caused none causes none when it is read again.
pub(super) fn deployment(records: &mut Records, guard: Guard<'_>, event: &DeploymentEvent) -> Result<()> {
    let mut cursor = records.cursor.clone();
    if let Some(stage) = message::advance(&mut cursor, event) {
        let app = &event.deployment.app;
        let preview = APPS.get(&records.store, &[app.as_str()])?.and_then(|row| row.value.preview);
        let is_target = |entry: &Entry| {
            entry.created < event.revision && wants_deployment(&entry.record, app, preview.as_deref(), stage)
        };
        if records.entries.values().any(is_target) {
            let names = names(records, event)?;
            let now_ms = os::clock::wall().unix_millis();
            let mut changed = Vec::new();
            for (key, entry) in records.entries.iter().filter(|(_, entry)| is_target(entry)) {
                let mut outbox = entry.outbox.clone();
                outbox.offer(&entry.record, message::deployment(&entry.record.id, stage, event, &names), now_ms);
                changed.push((key.clone(), outbox));
            }
            records.commit(CURSOR.put_in(guard(Txn::new()), &[LATEST], &cursor), changed)?;
        }
    }
    records.cursor = cursor;
    Ok(())
}

/// Processes a failed build in the same way. The destinations of failed deployments receive it.
pub(super) fn build(records: &mut Records, guard: Guard<'_>, event: &FailedBuild) -> Result<()> {
    if event.number <= records.cursor.event {
        return Ok(());
    }
    let cursor = EventCursor { event: event.number, ..records.cursor.clone() };
    if let Some(app) = APPS.get(&records.store, &[event.app.as_str()])?.map(|row| row.value) {
        let now_ms = os::clock::wall().unix_millis();
        let mut changed = Vec::new();
        for (key, entry) in records.entries.iter().filter(|(_, entry)| entry.created < event.revision) {
            if wants_deployment(&entry.record, &app.id, app.preview.as_deref(), DeploymentStage::Failed) {
                let mut outbox = entry.outbox.clone();
                outbox.offer(&entry.record, message::failed_build(&entry.record.id, event, app.name.as_str()), now_ms);
                changed.push((key.clone(), outbox));
            }
        }
        if !changed.is_empty() {
            records.commit(CURSOR.put_in(guard(Txn::new()), &[LATEST], &cursor), changed)?;
        }
    }
    records.cursor = cursor;
    Ok(())
}

/// Processes the end of a stack update in the same way.
pub(super) fn update(records: &mut Records, guard: Guard<'_>, event: &EndedUpdate) -> Result<()> {
    if event.number <= records.cursor.event {
        return Ok(());
    }
    let cursor = EventCursor { event: event.number, ..records.cursor.clone() };
    let now_ms = os::clock::wall().unix_millis();
    let mut changed = Vec::new();
    for (key, entry) in &records.entries {
        if entry.created < event.revision && wants_update(&entry.record) {
            let mut outbox = entry.outbox.clone();
            outbox.offer(&entry.record, message::ended_update(&entry.record.id, event), now_ms);
            changed.push((key.clone(), outbox));
        }
    }
    if !changed.is_empty() {
        records.commit(CURSOR.put_in(guard(Txn::new()), &[LATEST], &cursor), changed)?;
    }
    records.cursor = cursor;
    Ok(())
}

fn names(records: &Records, event: &DeploymentEvent) -> Result<DeploymentNames> {
    let deployment = &event.deployment;
    let id = [deployment.app.as_str()];
    let app = match APPS.get(&records.store, &id)? {
        Some(row) => Some(row.value),
        // Deleting an app fails its deployment.
        None => TRASH.get(&records.store, &id)?.and_then(|row| row.value.app).map(|deleted| deleted.app),
    };
    let release = RELEASES.get(&records.store, &[deployment.new_release.as_str()])?.map(|row| row.value);
    Ok(DeploymentNames {
        app: app.map_or_else(|| deployment.app.to_string(), |app| app.name.to_string()),
        version: release.as_ref().map(|release| release.version),
        description: release.map(|release| release.description).unwrap_or_default(),
    })
}

/// Queues the open conditions for the destinations that may lack some.
pub(super) fn catch_up(records: &mut Records, guard: Guard<'_>) -> Result<()> {
    let is_due = |entry: &Entry| entry.coverage == Coverage::Partial && entry.outbox.has_space(&entry.record);
    let keys: Vec<String> =
        records.entries.iter().filter(|(_, entry)| is_due(entry)).map(|(key, _)| key.clone()).collect();
    if keys.is_empty() {
        return Ok(());
    }
    let tracked = api::health::tracked(&records.store)?;
    // The conditions are ahead of the queues. The watch of the transitions causes another step.
    if !waiting_transitions(records)?.is_empty() {
        return Ok(());
    }
    for key in keys {
        while let Some(entry) = records.entries.get_mut(&key).filter(|entry| is_due(entry)) {
            let mut outbox = entry.outbox.clone();
            entry.coverage = outbox.catch_up(&entry.record, &tracked, os::clock::wall().unix_millis());
            records.commit(guard(Txn::new()), vec![(key.clone(), outbox)])?;
        }
    }
    Ok(())
}
