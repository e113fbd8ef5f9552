//! Garbage collection of old releases, deployments and events, unreferenced artifacts, slugs and images, and the remains of deleted
//! apps.
//!
//! Only blobs that an artifact once referred to, or that were announced for one, are removed from the blob store, so other users' blobs
//! are safe. A grace period protects pushes in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::controller::AuditEntry;
use api::indexes::ALL_EVENTS;
use api::objects::{APP_NAMES, APPS, AUDIT, DELETING, EVENTS, KEEP_SETTING, SETTINGS};
use os::clock::WallTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::{Instant, IntoTree as _};
use store_client::table::Table;
use store_client::{Repeat, StoreClient, Txn};
use types::app::App;
use types::{ApiError, AppId};

use super::periodic::{Periodic, Trigger};
use crate::changes::garbage::{self, blob_store};
use crate::changes::{apps, credentials, images, stack, traces};
use crate::limits::{AUDIT_AGE, AUDIT_MAX, EVENTS_SLACK, REPAIR_EVERY};
use crate::records::change;
use crate::records::cluster::{restore, retention};
use crate::records::events::large;
use crate::records::state::Controller;

/// Checks of the event count and of the remains of deleted apps between two collections.
const TRIMS_PER_SWEEP: u32 = 20;

/// Rows deleted in one transaction.
const ROWS_PER_TXN: usize = 60;

/// The state of the cluster at the start of the last trimming of histories.
#[derive(Clone, Copy)]
struct Trimmed {
    event: u64,
    /// The revision of the cluster's retention.
    retention: u64,
    /// The time of the next trimming of all apps.
    all_at: Instant,
}

pub(super) fn periodic(every: Duration) -> Periodic {
    let mut sweep_at = os::clock::now().after(every);
    let mut trimmed = None;
    let mut swept = Ok(());
    let pass = move |controller: &Controller, trigger| {
        let outcome = often(controller);
        let now = os::clock::now();
        if trigger == Trigger::Request || now >= sweep_at || swept.is_err() {
            sweep_at = now.after(every);
            swept = sweep(controller, &mut trimmed);
        }
        outcome.and(swept.clone())
    };
    Periodic {
        first: every / TRIMS_PER_SWEEP,
        interval: every / TRIMS_PER_SWEEP,
        work: "collect garbage",
        pass: Box::new(pass),
        subject: None,
    }
}

/// Keep the newest events.
pub(crate) fn trim_events(store: &StoreClient) -> Result<(), ApiError> {
    let kept = retention::of_cluster(store)?;
    let age = Duration::from_secs(u64::from(kept.event_days) * 24 * 3_600);
    trim_table(store, &EVENTS, kept.events as usize, age, |event| event.created_at.as_deref())?;
    Ok(large::trim(store, ALL_EVENTS)?)
}

/// Keep the newest rows of a table whose ids are numbers that grow, and none that is older than `age`. `at` tells when one was made.
/// Only the rows that go are read, and one more.
fn trim_table<T: Serialize + DeserializeOwned>(
    store: &StoreClient,
    table: &Table<T>,
    most: usize,
    age: Duration,
    at: impl Fn(&T) -> Option<&str>,
) -> Result<(), ApiError> {
    let millis = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    // As text, times of one form are in their order.
    let first = WallTime::from_unix_millis(os::clock::wall().unix_millis().saturating_sub(millis)).to_string();
    let count = table.count(store, &[])?;
    let excess = if count <= most + EVENTS_SLACK { 0 } else { count - most };
    let mut txn = Txn::new();
    for (place, row) in table.rows(store.scan(table.prefix()).expecting(excess + 1)).enumerate() {
        let row = row?;
        if place >= excess && at(&row.value).is_none_or(|at| at >= first.as_str()) {
            break;
        }
        txn = table.delete_in(txn, &[&row.id], &row.value);
        if txn.len() == ROWS_PER_TXN {
            store.txn(std::mem::take(&mut txn), Repeat::Harmless)?;
        }
    }
    if !txn.is_empty() {
        store.txn(txn, Repeat::Harmless)?;
    }
    Ok(())
}

/// The holder of a share of the audit log.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum AuditOwner {
    Cluster,
    /// An app with its previews.
    App(AppId),
    /// All deleted apps and ended previews, and the artifacts, whose entries name no app.
    Nobody,
}

/// Shorten the audit log to `most` entries at the cost of the apps that have the most, so that no app can erase the record of another.
fn trim_busiest(store: &StoreClient, most: usize) -> Result<(), ApiError> {
    if AUDIT.count(store, &[])? <= most + EVENTS_SLACK {
        return Ok(());
    }
    let family = |app: App| (app.id.clone(), app.preview.map_or(app.id, |preview| preview.parent));
    let families: BTreeMap<AppId, AppId> = APPS.select(store, |row| Some(family(row.value)))?.into_iter().into_map();
    let owner = |entry: AuditEntry| match entry.app {
        Some(app) => [&app]
            .into_iter()
            .chain(&entry.other_apps)
            .find_map(|app| families.get(app))
            .map_or(AuditOwner::Nobody, |app| AuditOwner::App(app.clone())),
        None if entry.changed.iter().any(|object| object.starts_with("artifact ")) => AuditOwner::Nobody,
        None => AuditOwner::Cluster,
    };
    let mut entries = AUDIT.select(store, |row| Some((row.id, owner(row.value))))?;
    // Among many apps a fair share is small, and recent entries are the ones that people look for.
    let recent = most / 4;
    entries.truncate(entries.len().saturating_sub(recent));
    let surplus = controller_core::retention::beyond_fair_share(&entries, most - recent);
    garbage::delete_keys(store, &Vec::from_iter(surplus.into_iter().map(|id| AUDIT.key(&[id]))))
}

fn often(controller: &Controller) -> Result<(), ApiError> {
    trim_events(&controller.store)?;
    trim_busiest(&controller.store, AUDIT_MAX)?;
    trim_table(&controller.store, &AUDIT, AUDIT_MAX, AUDIT_AGE, |entry| Some(&entry.at))?;
    end_removals(controller)
}

fn sweep(controller: &Controller, trimmed: &mut Option<Trimmed>) -> Result<(), ApiError> {
    if restore::is_unfinished(controller)? {
        return Ok(());
    }
    credentials::remove_expired(controller, os::clock::wall())?;
    crate::records::harms::expire(&controller.store)?;
    if trimmed.is_none_or(|last| os::clock::now() >= last.all_at) {
        traces::repair(&controller.store)?;
    }
    traces::remove_of_ended_jobs(&controller.store)?;
    trim_histories(controller, trimmed)?;
    garbage::artifacts::mark_all(controller)?;
    blob_store::remove_slugs(controller)?;
    images::collect(controller)?;
    stack::prune(controller, 0)
}

/// Trim the histories of the apps that have changed since the last time. Reading all of them takes two reads for each release.
fn trim_histories(controller: &Controller, trimmed: &mut Option<Trimmed>) -> Result<(), ApiError> {
    let (store, now) = (&controller.store, os::clock::now());
    let retention = SETTINGS.get(store, &[KEEP_SETTING])?.map_or(0, |row| row.revision);
    let event = change::last_event(store)?;
    let last = trimmed.filter(|last| last.retention == retention && now < last.all_at);
    let changed = last.map(|last| changed_apps(store, last.event, event)).transpose()?.flatten();
    let all_at = last.filter(|_| changed.is_some()).map_or(now.after(REPAIR_EVERY), |last| last.all_at);
    let all = || Ok::<_, ApiError>(APP_NAMES.select(store, |row| Some(row.value))?.into_iter().into_set());
    garbage::trim(controller, &changed.map_or_else(all, Ok)?)?;
    *trimmed = Some(Trimmed { event, retention, all_at });
    Ok(())
}

/// The apps of the events after `since`, up to `last`; none if some of those are gone.
fn changed_apps(store: &StoreClient, since: u64, last: u64) -> Result<Option<BTreeSet<AppId>>, ApiError> {
    let (mut apps, mut count) = (BTreeSet::new(), 0);
    for event in change::newest(store, &EVENTS, (Some(since), Some(last + 1)), usize::MAX) {
        apps.extend(event?.app);
        count += 1;
    }
    Ok((since + count == last).then_some(apps))
}

/// A controller may have died between the parts of an app's removal.
pub(crate) fn end_removals(controller: &Controller) -> Result<(), ApiError> {
    DELETING.scan(&controller.store).try_for_each(|row| apps::remove_rest(controller, &row?.value))
}

#[cfg(test)]
pub(crate) mod tests;
