//! Per-app blob store quotas. A layer counts in equal parts against its uploader's apps for as long as it is stored, whether referenced
//! or awaiting collection. Callers with access to all apps share one quota.
//!
//! Space is reserved before usage is summed, so of two concurrent uploads at least one sees the other.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

use api::blobs::BlobClient;
use api::indexes::{NO_APP, UPLOADS_BY_APP};
use api::objects::{APP_NAMES, PUSHED, PushedLayer};
use store_client::StoreClient;
use types::{ApiError, AppId, Code, Digest};

use crate::limits::{GARBAGE_GRACE, PUSHED_BYTES_MAX, PUSHED_LAYERS_MAX, PUSHED_STEP_BYTES};
use crate::records::change::json;
use crate::records::ids::uuid_of;
use crate::records::index::Lookup;

/// How many layers and bytes count against these apps. Rows of abandoned uploads are removed.
fn held(store: &StoreClient, apps: &BTreeSet<AppId>) -> Result<(usize, u64), ApiError> {
    let now = os::clock::wall().unix_millis();
    let keys = Vec::from_iter(apps.iter().map(AppId::as_str).chain([NO_APP]));
    let rows = Lookup::new(store, &PUSHED, &UPLOADS_BY_APP)?.rows(&keys)?;
    let mut layers: BTreeMap<&str, u64> = BTreeMap::new();
    for row in &rows {
        let pushed = &row.value;
        if pushed.until_ms.is_some_and(|end| end < now) {
            PUSHED.delete(store, &[&row.id])?;
            continue;
        }
        let bytes = match pushed.apps.intersection(apps).count() as u64 {
            _ if pushed.apps == *apps => pushed.bytes,
            0 => continue,
            shared => pushed.bytes / pushed.apps.len() as u64 * shared,
        };
        // A layer is stored once, but each upload of it has a file of its own.
        let stored = row.id.split('/').next().filter(|_| pushed.until_ms.is_none());
        let counted = layers.entry(stored.unwrap_or(&row.id)).or_default();
        *counted = bytes.max(*counted);
    }
    Ok((layers.len(), layers.into_values().fold(0, u64::saturating_add)))
}

/// Quota reserved for one layer. Dropping it releases the quota, unless it was kept.
pub(super) struct Reservation<'a> {
    store: &'a StoreClient,
    layer: &'a Digest,
    upload: String,
    row: PushedLayer,
    /// The quota for all layers of these apps.
    most: u64,
    taken: u64,
}

impl<'a> Reservation<'a> {
    pub(super) fn new(
        (store, blobs): (&'a StoreClient, &BlobClient),
        (by, apps): (&str, &BTreeSet<AppId>),
        layer: &'a Digest,
    ) -> Result<Reservation<'a>, ApiError> {
        let shares = match apps.len() {
            0 => APP_NAMES.count(store, &[])?.max(1),
            some => some,
        };
        let (layers, bytes) = held(store, apps)?;
        if layers >= PUSHED_LAYERS_MAX * shares {
            return Err(used_up(&format!("{} layers", PUSHED_LAYERS_MAX * shares)));
        }
        // Half of what is free and of what they have already: the other half is for everybody else.
        let half = blobs.status()?.free_bytes.saturating_add(bytes) / 2;
        let most = half.min(PUSHED_BYTES_MAX.saturating_mul(shares as u64));
        let row = PushedLayer { by: by.to_owned(), apps: apps.clone(), bytes: 0, proved: false, until_ms: None };
        Ok(Reservation { store, layer, upload: os::entropy::uuid(), row, most, taken: 0 })
    }

    pub(super) fn take(&mut self, bytes: u64) -> Result<(), ApiError> {
        self.taken = self.taken.saturating_add(bytes);
        if self.taken <= self.row.bytes {
            return Ok(());
        }
        self.row.bytes = self.taken.saturating_add(PUSHED_STEP_BYTES);
        self.row.until_ms = Some(os::clock::wall().unix_millis() + GARBAGE_GRACE.as_secs() * 1_000);
        PUSHED.put(self.store, &[self.layer.as_str(), &self.upload], &self.row, None)?;
        // What is written ahead is no reason to refuse the last bytes that fit.
        match held(self.store, &self.row.apps)?.1 <= self.most + PUSHED_STEP_BYTES {
            true => Ok(()),
            false => Err(used_up(&format!("{} MB", self.most >> 20))),
        }
    }

    /// Charge the reserved bytes until the blob is removed. The uploader has proved possession of the content.
    pub(super) fn keep(self) -> Result<(), ApiError> {
        let row = PushedLayer { bytes: self.taken, proved: true, until_ms: None, ..self.row.clone() };
        PUSHED.put(self.store, &[self.layer.as_str(), &uuid_of(&json(&row.apps))], &row, None)?;
        Ok(())
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if let Err(error) = PUSHED.delete(self.store, &[self.layer.as_str(), &self.upload]) {
            log::warn!(layer:% = self.layer, error:% = os::text::chain(&error); "upload counts until it expires");
        }
    }
}

fn used_up(share: &str) -> ApiError {
    ApiError::new(Code::OverLimit, format!("the app's share of the blob store is used up: it may hold {share}")).hint(
        "`slipway image remove` frees space at once; builds of deleted releases and unreferenced layers are removed after a day",
    )
}

/// A reader of a layer's content that fails when the quota is exhausted.
pub(super) struct Metered<'a, R> {
    pub(super) reservation: Reservation<'a>,
    pub(super) content: R,
    pub(super) refusal: Option<ApiError>,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(out)?;
        self.reservation.take(count as u64).map_err(|refusal| {
            self.refusal = Some(refusal);
            io::Error::from(io::ErrorKind::QuotaExceeded)
        })?;
        Ok(count)
    }
}
