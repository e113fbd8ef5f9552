//! Images: named artifacts. They are retained while in use, and then until they are removed, exceed the age or count limit, or disk
//! space is low.
//!
//! A pull announces the layers that it stores, so that the layers of an unfinished pull are garbage-collected. The artifact is created only
//! when all layers exist. Creating it counts as storing them, so that a concurrent removal skips them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::blobs::BlobClient;
use api::cell::{CLAIMS, ONEOFFS};
use api::controller::{AppImages, KeptImage};
use api::objects::{APPS, ARTIFACTS, GARBAGE, IMAGE_USES, RELEASES};
use controller_core::validate;
use os::clock::WallTime;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, Txn};
use types::access::{Grant, Role};
use types::app::{App, Artifact, Image, ImageOrigin, ImageScope, Release};
use types::job::{JobSpec, LayerForm, Lifecycle};
use types::{ApiError, AppId, ArtifactId, Code, Digest, Fault};

use crate::changes::garbage::blob_store::remove_blobs;
use crate::limits::{IMAGE_AGE, IMAGE_GRACE, IMAGE_IN_USE, IMAGE_ROOM_PERCENT, IMAGES_MAX};
use crate::records::apps::system;
use crate::records::change::{By, Change, json};
use crate::records::permissions;
use crate::records::state::Controller;

/// The users of images.
pub(crate) struct Needs {
    /// The apps that are there.
    apps: BTreeMap<AppId, App>,
    releases: BTreeMap<ArtifactId, Vec<String>>,
    /// The apps of those releases.
    owners: BTreeMap<ArtifactId, BTreeSet<AppId>>,
    /// Jobs that run on an image which may be in no release.
    jobs: Vec<(Vec<Digest>, String)>,
}

impl Needs {
    pub(crate) fn read(controller: &Controller) -> Result<Needs, ApiError> {
        let store = &controller.store;
        let apps: BTreeMap<AppId, App> =
            APPS.list(store, &[])?.0.into_iter().map(|row| (row.value.id.clone(), row.value)).into_map();
        let mut releases: BTreeMap<ArtifactId, Vec<String>> = BTreeMap::new();
        let mut owners: BTreeMap<ArtifactId, BTreeSet<AppId>> = BTreeMap::new();
        for release in RELEASES.list(store, &[])?.0.into_iter().map(|row| row.value) {
            let app = apps.get(&release.app_id).map_or("a deleted app", |app| app.name.as_str());
            for artifact in release.artifacts {
                owners.entry(artifact.clone()).or_default().insert(release.app_id.clone());
                releases.entry(artifact).or_default().push(format!("{app} v{}", release.version));
            }
        }
        let mut jobs = Vec::new();
        let mut add = |spec: JobSpec| {
            if spec.layer_form == LayerForm::Image && (spec.release.is_none() || spec.lifecycle == Lifecycle::Batch) {
                jobs.push((spec.layers, format!("a job of {}", spec.app_name)));
            }
        };
        CLAIMS.list(store, &[])?.0.into_iter().for_each(|row| add(row.value.spec));
        ONEOFFS.list(store, &[])?.0.into_iter().for_each(|row| add(row.value.spec));
        Ok(Needs { apps, releases, owners, jobs })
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
        let of_releases = self.owners.get(&artifact.id).into_iter().flatten();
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

    fn of(&self, artifact: &Artifact) -> Vec<String> {
        let jobs = self.jobs.iter().filter(|(layers, _)| *layers == artifact.layers).map(|(_, job)| job.clone());
        let mut all: Vec<String> = self.releases.get(&artifact.id).into_iter().flatten().cloned().chain(jobs).collect();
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
pub(crate) fn check_use(controller: &Controller, call: &Call, artifacts: &[ArtifactId]) -> Result<(), ApiError> {
    let grant = &call.by().grant;
    if grant.role == Role::ClusterAdmin {
        return Ok(());
    }
    let mut needs = None;
    for id in artifacts {
        let missing = || ApiError::not_found("artifact", id.as_str());
        let artifact = ARTIFACTS.get(&controller.store, &[id.as_str()])?.ok_or_else(missing)?.value;
        if is_for(grant, &artifact) {
            continue;
        }
        // One of a time before artifacts had apps is known by the releases that have it. To read them all takes its time.
        let needs = match &mut needs {
            Some(needs) => needs,
            none => none.insert(Needs::read(controller)?),
        };
        if !needs.lets(grant, &artifact) {
            return Err(missing());
        }
    }
    Ok(())
}

/// The artifacts that somebody may use and that have one of these layers.
pub(crate) fn usable(controller: &Controller, grant: &Grant, layers: &[Digest]) -> Result<Vec<Artifact>, ApiError> {
    let all = ARTIFACTS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value);
    let mut found: Vec<Artifact> = all.filter(|one| one.layers.iter().any(|layer| layers.contains(layer))).collect();
    if !found.iter().all(|one| is_for(grant, one)) {
        let needs = Needs::read(controller)?;
        found.retain(|one| is_for(grant, one) || needs.lets(grant, one));
    }
    Ok(found)
}

/// Have an artifact be for these apps as well. It stays so when their releases are gone.
pub(crate) fn give(change: Change, artifact: &Artifact, apps: &BTreeSet<AppId>) -> Change {
    if apps.is_subset(&artifact.apps) {
        return change;
    }
    let given = Artifact { apps: &artifact.apps | apps, ..artifact.clone() };
    change.with(|txn| ARTIFACTS.put_in(txn, &[given.id.as_str()], &given))
}

pub(crate) fn all(controller: &Controller, needs: &Needs) -> Result<Vec<KeptImage>, ApiError> {
    let mut rows = ARTIFACTS.list(&controller.store, &[])?.0;
    rows.retain(is_image);
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    Ok(rows.into_iter().map(|row| KeptImage { used_by: needs.of(&row.value), artifact: row.value }).collect())
}

/// The images that names refer to in an app. An image that was stored for other apps is not among them, whoever calls.
pub(crate) fn of_app(controller: &Controller, grant: &Grant, app: &App) -> Result<AppImages, ApiError> {
    let needs = Needs::read(controller)?;
    let mut found = AppImages::default();
    let is_own = |owner: &App| owner.id == app.id || Some(&owner.id) == app.trusting_parent();
    for artifact in all(controller, &needs)?.into_iter().map(|kept| scoped(kept.artifact)) {
        let is_usable = grant.role == Role::ClusterAdmin || needs.lets(grant, &artifact);
        let list = match scope_of(&artifact) {
            _ if needs.owners_of(&artifact).any(is_own) => &mut found.images,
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
    let now = os::clock::wall().unix_millis();
    controller.writer.commit(call, || {
        let artifacts = ARTIFACTS.list(&controller.store, &[])?.0;
        let needed: BTreeSet<&Digest> = artifacts.iter().flat_map(|row| &row.value.layers).into_set();
        let new = layers.iter().filter(|layer| !needed.contains(layer)).into_set();
        Ok((Change::new().with(|txn| txn.for_each(new, |txn, layer| GARBAGE.put_in(txn, &[layer.as_str()], &now))), ()))
    })?;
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
    let now = os::clock::wall().unix_millis();
    let (layers, _) = controller.writer.commit(by, || {
        let artifacts = ARTIFACTS.list(&controller.store, &[])?.0;
        let found = artifacts.iter().find(|row| row.id == id.as_str()).filter(|row| is_image(row));
        let row = found.ok_or_else(|| ApiError::not_found("image", id.as_str()))?;
        let mut needs = Needs::read(controller)?;
        if let By::Call(call) = by
            && call.by().grant.role < Role::ClusterAdmin
        {
            needs.check_removal(&call.by().grant, &row.value)?;
            // Jobs are matched by their layers, so they may be of apps that the caller does not see.
            needs.jobs.iter_mut().for_each(|(_, job)| "a job".clone_into(job));
        }
        if let Some(user) = needs.of(&row.value).first() {
            let name = row.value.image.as_ref().map_or(id.as_str(), |image: &Image| &image.name);
            return Err(Fault::ImageInUse.error(format!("image {name} is used by {user}")));
        }
        let others = artifacts.iter().filter(|other| other.id != row.id);
        let needed: BTreeSet<&Digest> = others.flat_map(|other| &other.value.layers).into_set();
        let unneeded: BTreeSet<Digest> =
            row.value.layers.iter().filter(|one| !needed.contains(one)).cloned().into_set();
        let mut change = Change::new().with(|txn| txn.delete(&ARTIFACTS.key(&[id.as_str()])));
        change = change.with(|txn| txn.delete(&IMAGE_USES.key(&[id.as_str()])));
        // In case the controller dies before they are removed.
        change = change.with(|txn| txn.for_each(&unneeded, |txn, layer| GARBAGE.put_in(txn, &[layer.as_str()], &now)));
        Ok((change.tell(None, "artifact_deletion", id.as_str(), json(&row.value)), unneeded))
    })?;
    let rows: Result<Vec<_>, _> =
        layers.iter().map(|layer| GARBAGE.get(&controller.store, &[layer.as_str()])).collect();
    remove_blobs(controller, rows?.into_iter().flatten(), now)
}

/// Remove images that nothing needs: the old, those that are too many, and while space is short the oldest. The age of an image
/// counts from its last use, and one in regular use is never among those that are too many.
pub(crate) fn collect(controller: &Controller) -> Result<(), ApiError> {
    let now = os::clock::wall();
    let uses = IMAGE_USES.list(&controller.store, &[])?.0.into_iter();
    let uses: BTreeMap<String, u64> = uses.map(|row| (row.id, row.value)).into_map();
    let unused_for = |image: &KeptImage| {
        uses.get(image.artifact.id.as_str()).map(|at| Duration::from_millis(now.unix_millis().saturating_sub(*at)))
    };
    let is_in_use = |image: &KeptImage| unused_for(image).is_some_and(|time| time < IMAGE_IN_USE);
    let age = |image: &KeptImage| {
        let made = image.artifact.created_at.as_deref().and_then(WallTime::parse);
        unused_for(image).unwrap_or_else(|| made.map_or(IMAGE_AGE, |made| now.since(made)))
    };
    let mut idle = all(controller, &Needs::read(controller)?)?;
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
