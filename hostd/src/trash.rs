//! The trash in the store, for the agent of a host whose disk is nearly full.

use api::objects::TRASH;
use containerd_lite::{Trash, TrashEntry};
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn};
use types::trash::{TrashRecord, TrashState};
use types::{ApiError, HostId};

#[derive(Debug)]
pub(crate) struct StoredTrash;

impl Trash for StoredTrash {
    fn entries(&self, store: &StoreClient) -> Result<Vec<TrashEntry>, ApiError> {
        let rows = TRASH.select(store, Some)?.into_iter();
        Ok(rows.filter(|row| matches!(row.value.state, TrashState::Kept | TrashState::Deleting)).map(entry).collect())
    }

    fn evict(&self, store: &StoreClient, entry: &TrashEntry, host: &HostId) -> Result<bool, ApiError> {
        let id = [entry.id.as_str()];
        let Some(row) = TRASH.get(store, &id)? else { return Ok(false) };
        let record = TrashRecord { state: TrashState::Evicted { host: host.clone() }, ..row.value };
        let txn = Txn::new().if_unchanged(&TRASH.key(&id), entry.revision);
        Ok(store.txn(TRASH.put_in(txn, &id, &record), Repeat::Harmless)?.succeeded)
    }
}

fn entry(row: Row<TrashRecord>) -> TrashEntry {
    let record = row.value;
    TrashEntry {
        id: row.id,
        revision: row.revision,
        name: format!("{} {}", record.kind().as_str(), record.name),
        deleted_ms: record.deleted_ms,
        has_blobs: record.app.is_some_and(|deleted| deleted.app.release.is_some()),
        volumes: record.volumes,
    }
}
