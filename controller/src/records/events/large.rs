//! Limits the bytes of stored events.
//!
//! An event carries its whole object. When the large events of one app, or those of all apps, exceed their share, the oldest keep
//! only the object's id. None is deleted, so the numbers have no gaps, and one app's changes do not displace another's events.

use std::collections::{BTreeMap, BTreeSet};

use api::indexes::{ALL_EVENTS, LARGE_EVENT_BYTES, LARGE_EVENTS, app_key};
use api::objects::EVENTS;
use stdx::IntoTree as _;
use store_client::index::Entry;
use store_client::{Repeat, StoreClient, StoreError, Txn};
use types::AppId;
use types::app::Event;

use crate::limits::{APP_EVENT_BYTES_MAX, EVENT_BYTES_MAX};

/// The apps that some of these events are large for.
pub(crate) fn owners(events: &[Event]) -> BTreeSet<Option<AppId>> {
    events.iter().filter(|event| event.data.len() >= LARGE_EVENT_BYTES).map(|event| event.app.clone()).into_set()
}

/// Shorten an app's excess. A failure is left to the periodic trimming.
pub(crate) fn keep_within_share(store: &StoreClient, app: Option<&AppId>) {
    if let Err(error) = trim(store, &format!("{ALL_EVENTS}/{}", app_key(app))) {
        log::debug!(error:% = os::text::chain(&error); "failed to shorten events");
    }
}

/// Shorten the excess among the events under a key of the index.
pub(crate) fn trim(store: &StoreClient, key: &str) -> Result<(), StoreError> {
    let entries = LARGE_EVENTS.entries(store, key, usize::MAX).collect::<Result<_, _>>()?;
    for row in EVENTS.fetch(store, &LARGE_EVENTS, excess(entries)) {
        let row = row?;
        let unchanged = Txn::new().if_unchanged(&EVENTS.key(&[&row.id]), row.revision);
        let txn = EVENTS.unindex(unchanged, &[&row.id], &row.value);
        let data = serde_json::json!({ "id": row.value.object_id, "truncated": true }).to_string();
        store.txn(EVENTS.put_in(txn, &[&row.id], &Event { data, ..row.value }), Repeat::Harmless)?;
    }
    Ok(())
}

/// The entries that do not fit when the newest are kept.
fn excess(mut entries: Vec<Entry>) -> Vec<Entry> {
    entries.sort_by(|one, other| other.id.cmp(&one.id));
    let (mut of_apps, mut of_all) = (BTreeMap::<String, usize>::new(), 0);
    entries.retain(|entry| {
        let of_app = of_apps.entry(entry.key.clone()).or_default();
        *of_app += entry.bytes;
        of_all += if *of_app <= APP_EVENT_BYTES_MAX { entry.bytes } else { 0 };
        *of_app > APP_EVENT_BYTES_MAX || of_all > EVENT_BYTES_MAX
    });
    entries
}
