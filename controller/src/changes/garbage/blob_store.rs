//! Deletes blobs that nothing refers to.

use api::blobs::BlobClient;
use api::objects::{GARBAGE, PUSHED};
use store_client::table::Row;
use store_client::{Repeat, Txn};
use types::{ApiError, Digest};

use crate::limits::GARBAGE_GRACE;
use crate::records::releases::builds;
use crate::records::state::Controller;

pub(crate) fn remove_slugs(controller: &Controller) -> Result<(), ApiError> {
    let grace = u64::try_from(GARBAGE_GRACE.as_millis()).unwrap_or(u64::MAX);
    let limit = os::clock::wall().unix_millis().saturating_sub(grace);
    let old = GARBAGE.select(&controller.store, |row| (row.value <= limit).then_some(row))?;
    remove_blobs(controller, old, limit)
}

/// Remove blobs of the list of garbage, except those that repositories and builds hold.
pub(crate) fn remove_blobs(
    controller: &Controller,
    rows: impl IntoIterator<Item = Row<u64>>,
    limit: u64,
) -> Result<(), ApiError> {
    let mut rows = rows.into_iter().peekable();
    if rows.peek().is_none() {
        return Ok(());
    }
    let (blobs, held) = (BlobClient::service(&controller.run_dir), builds::held(&controller.store)?);
    let mut unheld = rows.filter(|row| !Digest::parse(&row.id).is_ok_and(|blob| held.contains(&blob)));
    unheld.try_for_each(|row| remove_blob(controller, &blobs, &row, limit))
}

/// Remove a blob of the list of garbage, unless it was stored after `limit`: then it stays on the list for another time.
fn remove_blob(controller: &Controller, blobs: &BlobClient, row: &Row<u64>, limit: u64) -> Result<(), ApiError> {
    let Ok(digest) = Digest::parse(&row.id) else { return Ok(()) };
    let is_gone = blobs.delete(&digest, Some(limit))?;
    if is_gone {
        log::info!(blob:% = digest; "unused blob removed");
    }
    let key = GARBAGE.key(&[&row.id]);
    let unchanged = Txn::new().if_unchanged(&key, row.revision);
    let change = if is_gone || blobs.stat(&digest)?.is_none() {
        let uploads = PUSHED.list(&controller.store, &[&row.id])?.0;
        let txn = uploads.iter().fold(unchanged, |txn, upload| PUSHED.unindex(txn, &[&upload.id], &upload.value));
        txn.delete(&key).delete_prefix(&PUSHED.key(&[&row.id]))
    } else {
        // Whoever stored it again takes it off the list with an artifact, or has given up.
        GARBAGE.put_in(unchanged, &[&row.id], &os::clock::wall().unix_millis())
    };
    controller.store.txn(change, Repeat::Harmless)?;
    Ok(())
}
