//! The blobs that repositories refer to.

use std::collections::BTreeSet;

use api::objects::{BUILDS, REPOSITORIES};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::{ApiError, Digest};

/// The blobs that are no layers and are needed all the same.
pub(crate) fn held(store: &StoreClient) -> Result<BTreeSet<Digest>, ApiError> {
    let mut held: BTreeSet<Digest> = BUILDS.list(store, &[])?.0.into_iter().filter_map(|row| row.value.log).into_set();
    for repository in REPOSITORIES.list(store, &[])?.0.into_iter().map(|row| row.value) {
        held.extend(repository.blobs().cloned());
    }
    Ok(held)
}
