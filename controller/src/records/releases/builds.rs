//! The blobs that repositories refer to.

use std::collections::BTreeSet;

use api::objects::{BUILDS, REPOSITORIES};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::{ApiError, Digest};

/// The blobs that are no layers and are needed all the same.
pub(crate) fn held(store: &StoreClient) -> Result<BTreeSet<Digest>, ApiError> {
    let mut held: BTreeSet<Digest> = BUILDS.select(store, |row| row.value.log)?.into_iter().into_set();
    for repository in REPOSITORIES.scan(store) {
        held.extend(repository?.value.blobs().cloned());
    }
    Ok(held)
}
