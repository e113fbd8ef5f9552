//! Garbage collection of old releases, deployments and events, unreferenced artifacts, slugs and images, and the remains of deleted
//! apps.
//!
//! Only blobs that an artifact once referred to, or that were announced for one, are removed from the blob store, so other users' blobs
//! are safe. A grace period protects pushes in progress.

use std::time::Duration;

use api::objects::{AUDIT, DELETING, EVENTS};
use os::clock::WallTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::StoreClient;
use store_client::table::Table;
use types::ApiError;

use crate::changes::garbage::{self, blob_store};
use crate::changes::{apps, images, stack};
use crate::limits::{AUDIT_AGE, AUDIT_MAX, EVENTS_SLACK, GARBAGE_EVERY};
use crate::records::cluster::{restore, retention};
use crate::records::state::Controller;

/// Interval between checks of the event count and of the remains of deleted apps.
const TRIM_EVERY: Duration = Duration::from_secs(30);

/// Collect until the term ends.
pub(crate) fn run(controller: &Controller) {
    let mut sweep_at = os::clock::now().after(GARBAGE_EVERY);
    while !controller.shutdown.wait_for(TRIM_EVERY) {
        told(often(controller));
        let now = os::clock::now();
        if now >= sweep_at {
            sweep_at = now.after(GARBAGE_EVERY);
            told(sweep(controller));
        }
    }
}

fn told(result: Result<(), ApiError>) {
    if let Err(error) = result {
        log::warn!(error:% = error; "garbage collection failed; retrying later");
    }
}

/// Keep the newest events.
pub(crate) fn trim_events(store: &StoreClient) -> Result<(), ApiError> {
    let kept = retention::of_cluster(store)?;
    let age = Duration::from_secs(u64::from(kept.event_days) * 24 * 3_600);
    trim_table(store, &EVENTS, kept.events as usize, age, |event| event.created_at.as_deref())
}

/// Keep the newest rows of a table whose ids are numbers that grow, and none that is older than `age`. `at` tells when one was made.
fn trim_table<T: Serialize + DeserializeOwned>(
    store: &StoreClient,
    table: &Table<T>,
    most: usize,
    age: Duration,
    at: impl Fn(&T) -> Option<&str>,
) -> Result<(), ApiError> {
    let (rows, _) = table.list(store, &[])?;
    let millis = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    // As text, times of one form are in their order.
    let first = WallTime::from_unix_millis(os::clock::wall().unix_millis().saturating_sub(millis)).to_string();
    let aged = rows.iter().take_while(|row| at(&row.value).is_some_and(|at| at < first.as_str())).count();
    let old = if rows.len() <= most + EVENTS_SLACK { aged } else { aged.max(rows.len() - most) };
    if old == 0 {
        return Ok(());
    }
    let keys: Vec<String> = rows.iter().take(old).map(|row| table.key(&[&row.id])).collect();
    garbage::delete_keys(store, &keys)
}

fn often(controller: &Controller) -> Result<(), ApiError> {
    trim_events(&controller.store)?;
    end_removals(controller)
}

fn sweep(controller: &Controller) -> Result<(), ApiError> {
    trim_table(&controller.store, &AUDIT, AUDIT_MAX, AUDIT_AGE, |entry| Some(&entry.at))?;
    if restore::is_unfinished(controller)? {
        return Ok(());
    }
    garbage::trim(controller)?;
    garbage::mark(controller)?;
    blob_store::remove_slugs(controller)?;
    images::collect(controller)?;
    stack::prune(controller, 0)
}

/// A controller may have died between the parts of an app's removal.
pub(crate) fn end_removals(controller: &Controller) -> Result<(), ApiError> {
    let (rows, _) = DELETING.list(&controller.store, &[])?;
    rows.iter().try_for_each(|row| apps::remove_rest(controller, &row.value))
}

#[cfg(test)]
pub(crate) mod tests;
