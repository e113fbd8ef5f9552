//! Removes the artifacts that no release has, and remembers their layers as garbage.

use std::collections::BTreeSet;
use std::time::Duration;

use api::indexes::{ARTIFACTS_BY_LAYER, RELEASES_BY_ARTIFACT};
use api::objects::{ARTIFACTS, GARBAGE};
use api::releases::RELEASE_ROWS;
use os::clock::WallTime;
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::app::{Artifact, META_DOCKERFILE};
use types::{ApiError, ArtifactId, Digest};

use crate::records::change::{By, Change};
use crate::records::index::{self, Lookup};
use crate::records::state::Controller;

/// An artifact without a release is kept this long: its release may be about to be made.
pub(crate) const ARTIFACT_GRACE: Duration = Duration::from_secs(3600);

/// The same for a built image. A Compose project builds all of its images before it makes the first release.
const BUILT_IMAGE_GRACE: Duration = Duration::from_secs(6 * 3600);

/// Images are pulled for releases to come.
fn may_go(artifact: &Artifact) -> bool {
    let made = artifact.created_at.as_deref().and_then(WallTime::parse);
    let grace = if artifact.meta.contains_key(META_DOCKERFILE) { BUILT_IMAGE_GRACE } else { ARTIFACT_GRACE };
    !artifact.is_named_image() && made.is_none_or(|made| os::clock::wall().since(made) >= grace)
}

/// Remove all artifacts that no release has.
pub(crate) fn mark_all(controller: &Controller) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut unused = ARTIFACTS.select(store, |row| may_go(&row.value).then_some(row.id))?.into_iter().into_set();
    for record in store.scan(RELEASES_BY_ARTIFACT.prefix()).keys_only() {
        let key = record?.key;
        unused.remove(key[RELEASES_BY_ARTIFACT.prefix().len()..].split('/').next().unwrap_or_default());
    }
    mark(controller, &Vec::from_iter(unused.iter().filter_map(|id| id.parse().ok())))
}

/// Remove those of some artifacts that no release has. While the indexes are incomplete, that is left to a later collection.
pub(crate) fn mark<'a>(controller: &Controller, ids: impl IntoIterator<Item = &'a ArtifactId>) -> Result<(), ApiError> {
    let store = &controller.store;
    for id in ids {
        controller.writer.commit(By::Platform, || {
            let row = ARTIFACTS.get(store, &[id.as_str()])?.filter(|row| may_go(&row.value));
            let Some(row) = row.filter(|_| index::is_complete(store).unwrap_or(false)) else {
                return Ok((Change::new(), ()));
            };
            match Lookup::new(store, &RELEASE_ROWS, &RELEASES_BY_ARTIFACT)?.find(id.as_str(), |_| Ok(true))? {
                Some(_) => Ok((Change::new(), ())),
                None => Ok((remove(store, &row.value)?.0, ())),
            }
        })?;
    }
    Ok(())
}

/// The change that removes an artifact, and its layers that no other has. They are listed as garbage.
pub(crate) fn remove(store: &StoreClient, artifact: &Artifact) -> Result<(Change, BTreeSet<Digest>), ApiError> {
    let unneeded = unneeded(store, artifact.own_layers(), Some(&artifact.id))?;
    let change = Change::new().with(|txn| ARTIFACTS.delete_in(txn, &[artifact.id.as_str()], artifact));
    Ok((add_garbage(change, &unneeded), unneeded))
}

/// Those of some layers that no artifact has, other than `except`.
pub(crate) fn unneeded(
    store: &StoreClient,
    layers: &[Digest],
    except: Option<&ArtifactId>,
) -> Result<BTreeSet<Digest>, ApiError> {
    let (by_layer, mut unneeded) = (Lookup::new(store, &ARTIFACTS, &ARTIFACTS_BY_LAYER)?, BTreeSet::new());
    for layer in layers {
        if by_layer.find(layer.as_str(), |row| Ok(Some(&row.value.id) != except))?.is_none() {
            unneeded.insert(layer.clone());
        }
    }
    Ok(unneeded)
}

/// List layers as garbage from now on.
pub(crate) fn add_garbage(change: Change, layers: &BTreeSet<Digest>) -> Change {
    let now = os::clock::wall().unix_millis();
    change.with(|txn| txn.for_each(layers, |txn, layer| GARBAGE.put_in(txn, &[layer.as_str()], &now)))
}
