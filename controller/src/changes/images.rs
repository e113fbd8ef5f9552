//! Images: named artifacts. They are retained while in use, and then until they are removed, exceed the age or count limit, or disk
//! space is low.
//!
//! A pull announces the layers that it stores, so that the layers of an unfinished pull are garbage-collected. The artifact is created only
//! when all layers exist. Creating it counts as storing them, so that a concurrent removal skips them.

pub(crate) mod artifacts;
pub(crate) mod proof;
pub(crate) mod registries;

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::Duration;

use api::blobs::BlobClient;
use api::controller::{AppImages, KeptImage};
use api::indexes::{ALL_IMAGES, ARTIFACTS_BY_LAYER, IMAGES, OPEN_IMAGES, RELEASES_BY_ARTIFACT, images_key};
use api::objects::{ARTIFACTS, GARBAGE, IMAGE_USES};
use api::releases::RELEASE_ROWS;
use controller_core::validate;
use os::clock::WallTime;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, Txn};
use types::access::{Grant, Role};
use types::app::{App, Artifact, Image, ImageOrigin, ImageScope, Release};
use types::{ApiError, AppId, ArtifactId, Code, Digest, Fault};

use crate::changes::garbage;
use crate::changes::garbage::blob_store::remove_blobs;
use crate::limits::{IMAGE_AGE, IMAGE_GRACE, IMAGE_IN_USE, IMAGE_ROOM_PERCENT, IMAGES_MAX};
use crate::records::apps::system;
use crate::records::change::{By, Change, json};
use crate::records::index::Lookup;
use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::releases;
use crate::records::state::Controller;
use types::access::Principal;

/// The users of some artifacts.
pub(crate) struct Needs {
    /// Those of their apps that are there.
    apps: BTreeMap<AppId, App>,
    /// The apps and numbers of their releases.
    releases: BTreeMap<ArtifactId, Vec<(AppId, u64)>>,
    /// Jobs that run on an image which may be in no release.
    jobs: Vec<(Vec<Digest>, String)>,
}

impl Needs {
    pub(crate) fn read(controller: &Controller, artifacts: &[Artifact]) -> Result<Needs, ApiError> {
        let store = &controller.store;
        let ids = Vec::from_iter(artifacts.iter().map(|artifact| artifact.id.as_str()));
        let mut releases: BTreeMap<ArtifactId, Vec<(AppId, u64)>> = BTreeMap::new();
        for entry in Lookup::new(store, &RELEASE_ROWS, &RELEASES_BY_ARTIFACT)?.entries(&ids)? {
            if let [artifact, app, version] = Vec::from_iter(entry.key.split('/'))[..]
                && let (Ok(artifact), Ok(app), Ok(version)) = (artifact.parse(), app.parse(), version.parse())
            {
                releases.entry(artifact).or_default().push((app, version));
            }
        }
        let owners = artifacts.iter().flat_map(|artifact| &artifact.apps);
        let mut apps = BTreeMap::new();
        for id in owners.chain(releases.values().flatten().map(|(app, _)| app)).into_set() {
            apps.extend(find_app_by_id(store, id)?.map(|row| (id.clone(), row.value)));
        }
        let jobs =
            controller.view.on_images(store)?.into_iter().map(|(app, layers)| (layers, format!("a job of {app}")));
        Ok(Needs { apps, releases, jobs: jobs.collect() })
    }

    /// Whether the caller may see and use it, since an image contains its app's code. An image of no existing app is only for callers
    /// with access to all apps.
    pub(crate) fn lets(&self, grant: &Grant, artifact: &Artifact) -> bool {
        match Vec::from_iter(self.owners_of(artifact)).as_slice() {
            _ if scope_of(artifact) == ImageScope::Shared => true,
            [] => grant.apps.is_empty(),
            owners => permissions::may(grant, Role::AppRead, permissions::Owner::Apps(owners)),
        }
    }

    fn owners_of<'a>(&'a self, artifact: &'a Artifact) -> impl Iterator<Item = &'a App> {
        let of_releases = self.releases.get(&artifact.id).into_iter().flatten().map(|(app, _)| app);
        artifact.apps.iter().chain(of_releases).filter_map(|app| self.apps.get(app))
    }

    /// Refuse somebody who does not administer every app that has the image.
    fn check_removal(&self, grant: &Grant, artifact: &Artifact) -> Result<(), ApiError> {
        if !self.lets(grant, artifact) {
            return Err(ApiError::not_found("image", artifact.id.as_str()));
        }
        if scope_of(artifact) == ImageScope::Shared {
            return Err(Fault::RoleTooSmall.error("removing a shared image needs the role cluster-admin"));
        }
        match permissions::may(
            grant,
            Role::AppAdmin,
            permissions::Owner::Apps(&Vec::from_iter(self.owners_of(artifact))),
        ) {
            true => Ok(()),
            false => {
                Err(Fault::RoleTooSmall.error("removing an image needs the role app-admin for every app that has it"))
            }
        }
    }

    pub(crate) fn of(&self, artifact: &Artifact) -> Vec<String> {
        let jobs = self.jobs.iter().filter(|(layers, _)| *layers == artifact.layers).map(|(_, job)| job.clone());
        let releases = self.releases.get(&artifact.id).into_iter().flatten().map(|(app, version)| {
            format!("{} v{version}", self.apps.get(app).map_or("a deleted app", |app| app.name.as_str()))
        });
        let mut all: Vec<String> = releases.chain(jobs).collect();
        all.dedup();
        all
    }
}

/// An artifact that is no image has no name, and is never shared.
fn scope_of(artifact: &Artifact) -> ImageScope {
    artifact.image.as_ref().map_or(ImageScope::Apps, |image| image.scope)
}

/// An artifact with the scope in which its name is resolved. Earlier versions stored no scope, so any of their images that has apps
/// may come from a caller that was limited to them. If it claims to be from a registry, other apps pull their own.
pub(crate) fn scoped(mut artifact: Artifact) -> Artifact {
    let is_unscoped = |image: &&mut Image| image.scope == ImageScope::Operator && image.account_layers.is_none();
    if let Some(image) = artifact.image.as_mut().filter(is_unscoped)
        && !artifact.apps.is_empty()
    {
        image.scope = match image.origin {
            ImageOrigin::File => ImageScope::OperatorForApps,
            ImageOrigin::Registry => ImageScope::Apps,
        };
    }
    artifact
}

fn is_image(row: &Row<Artifact>) -> bool {
    row.value.is_named_image()
}

/// Whether it says itself that it is for an app of somebody's.
fn is_for(grant: &Grant, artifact: &Artifact) -> bool {
    match grant.apps.is_empty() {
        true => artifact.apps.iter().any(|app| !system::is_system_id(app)),
        false => !artifact.apps.is_disjoint(&grant.apps),
    }
}

/// Refuse an artifact of apps that the caller does not see, as if it were not there.
pub(crate) fn check_use(controller: &Controller, by: &Principal, artifacts: &[ArtifactId]) -> Result<(), ApiError> {
    let grant = &by.grant;
    if grant.role == Role::ClusterAdmin {
        return Ok(());
    }
    for id in artifacts {
        let missing = || ApiError::not_found("artifact", id.as_str());
        if !may_use(controller, grant, &ARTIFACTS.get(&controller.store, &[id.as_str()])?.ok_or_else(missing)?.value)? {
            return Err(missing());
        }
    }
    Ok(())
}

/// An artifact from before artifacts had apps is known by the releases that have it.
fn may_use(controller: &Controller, grant: &Grant, artifact: &Artifact) -> Result<bool, ApiError> {
    Ok(is_for(grant, artifact) || Needs::read(controller, slice::from_ref(artifact))?.lets(grant, artifact))
}

/// An artifact that somebody may use and that has `layer` among those that `layers` returns.
pub(crate) fn usable(
    controller: &Controller,
    grant: &Grant,
    layer: &Digest,
    layers: fn(&Artifact) -> &[Digest],
) -> Result<Option<Artifact>, ApiError> {
    let by_layer = Lookup::new(&controller.store, &ARTIFACTS, &ARTIFACTS_BY_LAYER)?;
    let has_it = |row: &Row<Artifact>| layers(&row.value).contains(layer);
    let found = match by_layer.find(layer.as_str(), |row| Ok(has_it(row) && is_for(grant, &row.value)))? {
        None => by_layer.find(layer.as_str(), |row| Ok(has_it(row) && may_use(controller, grant, &row.value)?))?,
        own => own,
    };
    Ok(found.map(|row| row.value))
}

/// Have an artifact be for these apps as well. It stays so when their releases are gone.
pub(crate) fn give(change: Change, artifact: &Artifact, apps: &BTreeSet<AppId>) -> Change {
    if apps.is_subset(&artifact.apps) {
        return change;
    }
    let given = Artifact { apps: &artifact.apps | apps, ..artifact.clone() };
    change.with(|txn| ARTIFACTS.put_in(txn, &[given.id.as_str()], &given))
}

/// The images under some keys of their index, newest first.
fn indexed(controller: &Controller, keys: &[String]) -> Result<Vec<Row<Artifact>>, ApiError> {
    let mut rows = Lookup::new(&controller.store, &ARTIFACTS, &IMAGES)?.rows(keys)?;
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    Ok(rows)
}

/// All images, newest first, with their users.
pub(crate) fn all(controller: &Controller) -> Result<(Vec<KeptImage>, Needs), ApiError> {
    let images = Vec::from_iter(indexed(controller, &[ALL_IMAGES.to_owned()])?.into_iter().map(|row| row.value));
    let needs = Needs::read(controller, &images)?;
    Ok((images.into_iter().map(|artifact| KeptImage { used_by: needs.of(&artifact), artifact }).collect(), needs))
}

/// The images that names refer to in an app. An image that was stored for other apps is not among them, whoever calls.
pub(crate) fn of_app(controller: &Controller, grant: &Grant, app: &App) -> Result<AppImages, ApiError> {
    let store = &controller.store;
    let owners = Vec::from_iter([&app.id].into_iter().chain(app.trusting_parent()));
    let mut rows =
        indexed(controller, &Vec::from_iter(owners.iter().map(|id| images_key(id)).chain([OPEN_IMAGES.to_owned()])))?;
    let mut released = BTreeSet::new();
    for owner in &owners {
        released.extend(releases::artifacts(store, owner)?);
    }
    for id in &released {
        if rows.iter().all(|row| row.value.id != *id) {
            rows.extend(ARTIFACTS.get(store, &[id.as_str()])?.filter(is_image));
        }
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    let images = Vec::from_iter(rows.into_iter().map(|row| scoped(row.value)));
    let needs = (grant.role < Role::ClusterAdmin).then(|| Needs::read(controller, &images)).transpose()?;
    let mut found = AppImages::default();
    for artifact in images {
        let is_usable = needs.as_ref().is_none_or(|needs| needs.lets(grant, &artifact));
        let is_own = released.contains(&artifact.id) || owners.iter().any(|owner| artifact.apps.contains(*owner));
        let list = match scope_of(&artifact) {
            _ if is_own => &mut found.images,
            ImageScope::Operator | ImageScope::Shared if is_usable => &mut found.images,
            ImageScope::OperatorForApps if is_usable => &mut found.others,
            _ => continue,
        };
        list.push(Artifact { apps: BTreeSet::new(), ..artifact });
    }
    Ok(found)
}

/// Record that an image was used just now.
pub(crate) fn note_use(controller: &Controller, id: &ArtifactId) -> Result<(), ApiError> {
    let missing = || ApiError::not_found("image", id.as_str());
    ARTIFACTS.get(&controller.store, &[id.as_str()])?.filter(is_image).ok_or_else(missing)?;
    let txn = Txn::new().if_present(&ARTIFACTS.key(&[id.as_str()]));
    let txn = IMAGE_USES.put_in(txn, &[id.as_str()], &os::clock::wall().unix_millis());
    controller.store.txn(txn, Repeat::Harmless)?.succeeded.then_some(()).ok_or_else(missing)
}

/// Announce layers that are about to be stored. Layers that an artifact needs are not garbage.
pub(crate) fn announce(controller: &Controller, call: &Call, layers: &[Digest]) -> Result<(), ApiError> {
    validate::layers(layers.len())?;
    let new = || {
        Ok((
            garbage::artifacts::add_garbage(
                Change::new(),
                &garbage::artifacts::unneeded(&controller.store, layers, None)?,
            ),
            (),
        ))
    };
    controller.writer.commit(call, new)?;
    Ok(())
}

/// The layers of a new image must be there, and count as stored now.
pub(crate) fn check_layers(controller: &Controller, artifact: &Artifact) -> Result<(), ApiError> {
    let blobs = BlobClient::service(&controller.run_dir);
    for layer in &artifact.layers {
        if !blobs.touch(layer)? {
            let text = format!("layer {} of the image is not in the blob store", layer.short());
            return Err(ApiError::new(Code::PreconditionFailed, text).hint("upload it, then create the artifact again"));
        }
    }
    Ok(())
}

/// An image is a whole root, and a process type needs a command of its own or the image's.
pub(crate) fn check_release(release: &Release, artifacts: &[Artifact]) -> Result<(), ApiError> {
    let Some(image) = artifacts.iter().find_map(|artifact| artifact.image.as_ref()) else { return Ok(()) };
    let has_files = artifacts.len() == 2 && artifacts[1].meta.contains_key(types::container::META_FILES);
    if artifacts.len() > 1 && !has_files && !artifacts[0].meta.contains_key(types::datastore::META_DATASTORE) {
        return Err(ApiError::invalid("artifacts", "has an image and more: an image is all that a release can run"));
    }
    let silent = release.processes.iter().find(|(_, spec)| spec.command_line(Some(image)).is_empty());
    match silent {
        Some((one, _)) => {
            let field = format!("processes.{one}.args");
            Err(ApiError::invalid(&field, &format!("is empty, and image {} has no command of its own", image.name))
                .hint(format!("give one: `slipway deploy {} --type {one} -- COMMAND`", image.name)))
        }
        None => Ok(()),
    }
}

/// Remove an image, and at once the layers that nothing else has.
pub(crate) fn remove(controller: &Controller, by: By<'_>, id: &ArtifactId) -> Result<(), ApiError> {
    let started_ms = os::clock::wall().unix_millis();
    let (layers, _) = controller.writer.commit(by, || {
        let found = ARTIFACTS.get(&controller.store, &[id.as_str()])?.filter(is_image);
        let row = found.ok_or_else(|| ApiError::not_found("image", id.as_str()))?;
        let mut needs = Needs::read(controller, slice::from_ref(&row.value))?;
        if let Some(principal) = by.principal()
            && principal.grant.role < Role::ClusterAdmin
        {
            needs.check_removal(&principal.grant, &row.value)?;
            // Jobs are matched by their layers, so they may be of apps that the caller does not see.
            needs.jobs.iter_mut().for_each(|(_, job)| "a job".clone_into(job));
        }
        if let Some(user) = needs.of(&row.value).first() {
            let name = row.value.image.as_ref().map_or(id.as_str(), |image: &Image| &image.name);
            return Err(Fault::ImageInUse.error(format!("image {name} is used by {user}")));
        }
        // The layers are listed as garbage in case the controller dies before they are removed.
        let (change, unneeded) = garbage::artifacts::remove(&controller.store, &row.value)?;
        let change = change.with(|txn| txn.delete(&IMAGE_USES.key(&[id.as_str()])));
        Ok((change.tell(None, "artifact_deletion", id.as_str(), json(&row.value)), unneeded))
    })?;
    let rows: Result<Vec<_>, _> =
        layers.iter().map(|layer| GARBAGE.get(&controller.store, &[layer.as_str()])).collect();
    remove_blobs(controller, rows?.into_iter().flatten(), started_ms)
}

/// Remove images that nothing needs: the old, those that are too many, and while space is short the oldest. The age of an image
/// counts from its last use, and one in regular use is never among those that are too many.
pub(crate) fn collect(controller: &Controller) -> Result<(), ApiError> {
    let now = os::clock::wall();
    let uses = IMAGE_USES.select(&controller.store, Some)?.into_iter();
    let uses: BTreeMap<String, u64> = uses.map(|row| (row.id, row.value)).into_map();
    let unused_for = |image: &KeptImage| {
        uses.get(image.artifact.id.as_str()).map(|at| Duration::from_millis(now.unix_millis().saturating_sub(*at)))
    };
    let is_in_use = |image: &KeptImage| unused_for(image).is_some_and(|time| time < IMAGE_IN_USE);
    let age = |image: &KeptImage| {
        let made = image.artifact.created_at.as_deref().and_then(WallTime::parse);
        unused_for(image).unwrap_or_else(|| made.map_or(IMAGE_AGE, |made| now.since(made)))
    };
    let mut idle = all(controller)?.0;
    // An imported image may be the only copy, so it stays until a newer import takes its name in all of its apps.
    let mut newer: BTreeMap<String, BTreeSet<AppId>> = BTreeMap::new();
    idle.retain(|kept| {
        let is_replaceable = kept.artifact.image.as_ref().is_none_or(|image| {
            if image.origin == ImageOrigin::Registry {
                return true;
            }
            let taken = newer.entry(image.name.clone()).or_default();
            let is_superseded = !kept.artifact.apps.is_empty() && kept.artifact.apps.is_subset(taken);
            taken.extend(kept.artifact.apps.iter().cloned());
            is_superseded && matches!(image.scope, ImageScope::Apps | ImageScope::OperatorForApps)
        });
        is_replaceable && kept.used_by.is_empty() && age(kept) >= IMAGE_GRACE
    });
    idle.sort_by_key(|image| (!is_in_use(image), age(image).as_secs() / 60));
    let in_use = idle.iter().filter(|image| is_in_use(image)).count();
    let blobs = BlobClient::service(&controller.run_dir);
    while let Some(oldest) = idle.pop() {
        let surplus = idle.len() >= in_use + IMAGES_MAX || age(&oldest) >= IMAGE_AGE;
        if !surplus {
            let room = blobs.status()?;
            if room.free_bytes >= room.all_bytes / 100 * IMAGE_ROOM_PERCENT {
                return Ok(());
            }
        }
        match remove(controller, By::Platform, &oldest.artifact.id) {
            Ok(()) => log::info!(image:% = oldest.artifact.id; "unused image removed"),
            // A release has it by now, or somebody else has removed it.
            Err(error) if matches!(error.code, Code::Conflict | Code::NotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
