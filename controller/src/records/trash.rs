//! Records of deleted apps, resources and volumes.

use api::indexes::TRASH_BY_OBJECT;
use api::objects::{TRASH, TRASH_PARTS};
use controller_core::trash::expiry_ms;
use os::clock::WallTime;
use store_client::StoreClient;
use store_client::table::Row;
use types::AppId;
use types::app::App;
use types::trash::{TrashEntry, TrashRecord, TrashState};
use types::{ApiError, Code, ProviderId};

use crate::limits::TRASH_MAX;
use crate::records::change::{By, Change, json};
use crate::records::cluster::retention;
use crate::records::index;

/// A record without content, deleted now.
pub(crate) fn blank(id: String, name: String, by: By<'_>, owners: Vec<App>) -> TrashRecord {
    let deleted_by = by.principal().map(|principal| principal.name.clone()).unwrap_or_default();
    TrashRecord {
        id,
        name,
        deleted_by,
        deleted_ms: os::clock::wall().unix_millis(),
        state: TrashState::Kept,
        owners,
        volumes: Vec::new(),
        app: None,
        resource: None,
        follows_app: false,
    }
}

fn newest_first(mut rows: Vec<Row<TrashRecord>>) -> Vec<Row<TrashRecord>> {
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    rows
}

/// The wanted ones among all records, newest first.
pub(crate) fn select(
    store: &StoreClient,
    is_wanted: impl Fn(&TrashRecord) -> bool,
) -> Result<Vec<Row<TrashRecord>>, ApiError> {
    Ok(newest_first(TRASH.select(store, |row| is_wanted(&row.value).then_some(row))?))
}

/// The records of what belonged to an app, newest first.
pub(crate) fn of_owner(store: &StoreClient, app: &AppId) -> Result<Vec<Row<TrashRecord>>, ApiError> {
    let mut rows = index::rows(store, &TRASH, &TRASH_BY_OBJECT, app.as_str())?;
    rows.retain(|row| row.value.owners.iter().any(|owner| owner.id == *app));
    Ok(newest_first(rows))
}

/// The record of the app or the resource with this id.
pub(crate) fn of_object(store: &StoreClient, id: &str) -> Result<Option<Row<TrashRecord>>, ApiError> {
    let is_resource =
        |record: &TrashRecord| record.resource.as_ref().is_some_and(|resource| resource.id.as_str() == id);
    let mut rows = index::rows(store, &TRASH, &TRASH_BY_OBJECT, id)?;
    rows.retain(|row| is_resource(&row.value));
    rows.extend(TRASH.get(store, &[id])?);
    Ok(newest_first(rows).into_iter().next())
}

/// The records of a provider's resources.
pub(crate) fn of_provider(store: &StoreClient, provider: &ProviderId) -> Result<Vec<Row<TrashRecord>>, ApiError> {
    select(store, |record| record.resource.as_ref().is_some_and(|resource| resource.provider == *provider))
}

/// Refuse a new app or resource with the id of one in the trash, whose volumes and backups it would take over.
pub(crate) fn check_absent(store: &StoreClient, id: &str) -> Result<(), ApiError> {
    let Some(Row { value: record, .. }) = of_object(store, id)? else { return Ok(()) };
    let text = format!("{} {} has the id {id} and is in the trash", record.kind().as_str(), record.name);
    let hint =
        format!("`slipway undelete {0:.8}` brings it back; `slipway trash purge {0:.8}` frees its id", record.id);
    Err(ApiError::new(Code::ObjectExists, text).hint(hint))
}

/// Refuse a further entry of an app that has its share.
pub(crate) fn check_room(store: &StoreClient, app: &App) -> Result<(), ApiError> {
    if index::Lookup::new(store, &TRASH, &TRASH_BY_OBJECT)?.entries(&[app.id.as_str()])?.len() < TRASH_MAX {
        return Ok(());
    }
    let text = format!("app {} has {TRASH_MAX} entries in the trash, which is the limit", app.name);
    Err(ApiError::new(Code::OverLimit, text)
        .hint("`slipway trash` lists them, and `slipway trash purge ID` removes one"))
}

/// The error for an entry that does not exist or that the caller may not see.
pub(crate) fn missing(id: &str) -> ApiError {
    ApiError::not_found("trash entry", id).hint("`slipway trash` lists the objects that can be undeleted")
}

/// A record as the API shows it.
pub(crate) fn entry(record: &TrashRecord, trash_days: u32) -> TrashEntry {
    TrashEntry {
        id: record.id.clone(),
        kind: record.kind(),
        name: record.name.clone(),
        apps: record.owners.iter().map(|app| app.id.clone()).collect(),
        deleted_by: record.deleted_by.clone(),
        deleted_at: WallTime::from_unix_millis(record.deleted_ms).to_string(),
        expires_at: WallTime::from_unix_millis(expiry_ms(record.deleted_ms, trash_days)).to_string(),
        warnings: Vec::new(),
    }
}

/// Write a new record.
pub(crate) fn add(change: Change, record: &TrashRecord) -> Change {
    change.with(|txn| TRASH.put_in(txn.if_absent(&TRASH.key(&[&record.id])), &[&record.id], record))
}

/// Require that a record is unchanged. Hosts write evictions without the event counter, which orders all other changes.
pub(crate) fn guard(change: Change, row: &Row<TrashRecord>) -> Change {
    change.with(|txn| txn.if_unchanged(&TRASH.key(&[&row.id]), row.revision))
}

/// Change the state of a record.
pub(crate) fn enter(change: Change, row: &Row<TrashRecord>, state: TrashState) -> Change {
    guard(change, row).with(|txn| TRASH.put_in(txn, &[&row.id], &TrashRecord { state, ..row.value.clone() }))
}

/// Delete a record with its parts.
pub(crate) fn remove(change: Change, row: &Row<TrashRecord>) -> Change {
    guard(change, row)
        .with(|txn| TRASH.delete_in(txn, &[&row.id], &row.value).delete_prefix(&TRASH_PARTS.key(&[&row.id, ""])))
}

/// Add an event with the record's entry and a human-readable message.
pub(crate) fn announce(
    store: &StoreClient,
    change: Change,
    event: &str,
    record: &TrashRecord,
    message: &str,
) -> Result<Change, ApiError> {
    let mut data = serde_json::json!(entry(record, retention::of_cluster(store)?.trash_days));
    data["message"] = message.into();
    Ok(change.tell(record.owners.first().map(|app| &app.id), event, &record.id, json(&data)))
}
