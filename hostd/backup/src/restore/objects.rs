//! Sends the objects of a backup to the controller, each after its blobs and stack layers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use api::blobs::BlobClient;
use api::controller::{self as endpoints, BackupObject};
use api::host::StackProgress;
use api::objects::{ARTIFACTS, GARBAGE};
use pg_appliance::member_api::folder_of;
use pg_appliance_core::archive::{BACKUPS, Backup, Piece, gap};
use pg_appliance_core::lineage;
use stdx::IntoTree as _;
use types::app::Artifact;
use types::datastore::{Datastore, Origin};
use types::stack::{Distribution, META_LAYERS};
use types::{ApiError, Digest};

use crate::context::{Result, failed, now_ms, time, transient};
use crate::core::selection;
use crate::format::Manifest;
use crate::restic::Repository;
use crate::task::Task;

/// The cluster that a backup is restored into.
pub(super) struct Target<'a> {
    pub(super) task: &'a Task<'a>,
    pub(super) repository: &'a Repository,
    pub(super) manifest: &'a Manifest,
    /// The time to which datastores are restored.
    pub(super) at_ms: Option<u64>,
    /// Whether the cluster has other apps.
    pub(super) is_partial: bool,
}

impl Target<'_> {
    /// Restore one object, unless it exists.
    pub(super) fn send(&self, object: &BackupObject) -> Result<()> {
        let query: &[_] = if self.is_partial { &[("partial", "1")] } else { &[] };
        let controller = self.task.controller().repeating();
        let restored = controller.call_query(&endpoints::RESTORE_OBJECT, &[&self.manifest.head.id], query, object)?;
        restored.warning.map_or(Ok(()), |warning| self.task.warn(&warning))
    }

    /// Restore all objects except those that start an app's jobs. Datastores come as early as they can, since they take longest.
    pub(super) fn restore(&self, objects: &[BackupObject]) -> Result<()> {
        self.task.step("Restoring slugs, images and repositories")?;
        let lost = self.load_blobs(objects)?;
        let present = self.load_layers(objects)?;
        self.task.step("Restoring releases, routes and datastores")?;
        let stores =
            selection::apps(objects).filter(|app| app.datastore().is_some()).map(|app| app.id.to_string()).into_set();
        let early = selection::of(objects.to_vec(), &stores, &BTreeSet::new());
        let is_early = |object: &&BackupObject| {
            matches!(object, BackupObject::Artifact(_) | BackupObject::Release(_) | BackupObject::Datastore(..))
        };
        let mut layers = BTreeMap::new();
        for object in early.iter().filter(is_early).chain(objects).filter(|object| selection::starts(object).is_none())
        {
            self.task.check()?;
            match object {
                BackupObject::Repository { app, .. }
                    if selection::blobs(object).iter().any(|pack| lost.contains(*pack)) =>
                {
                    self.task.warn(&format!(
                        "the git repository of app {app} is incomplete in the backup; the next push replaces it"
                    ))?;
                }
                BackupObject::Artifact(artifact)
                    if ARTIFACTS.get(&self.task.options.store, &[artifact.id.as_str()])?.is_none() =>
                {
                    self.send(&BackupObject::Artifact(Box::new(self.rebased(
                        artifact,
                        &mut layers,
                        (&present, &lost),
                    )?)))?;
                }
                BackupObject::Datastore(wanted, release) => match self.history(wanted)? {
                    Some(history) => {
                        self.announce(wanted, history)?;
                        let datastore = Box::new(Datastore {
                            origin: Some(Origin { history, chosen: true }),
                            ..(**wanted).clone()
                        });
                        self.send(&BackupObject::ArchivedDatastore {
                            datastore,
                            release: release.clone(),
                            at_ms: self.at_ms,
                        })?;
                    }
                    None => self.send(object)?,
                },
                _ => self.send(object)?,
            }
        }
        Ok(())
    }

    /// The history from which a datastore is restored; none if it has never had a backup.
    pub(super) fn history(&self, wanted: &Datastore) -> Result<Option<u64>> {
        if let Some(history) = self.manifest.buckets.get(&wanted.app) {
            return Ok(Some(*history));
        }
        // A copy that was lost before its first backup is restored from its origin again.
        let origin = wanted.origin.filter(|_| wanted.history > 0).map(|origin| origin.history);
        for history in [wanted.history].into_iter().chain(origin) {
            let prefix = folder_of(wanted.app.as_str()) + &lineage::folder(history) + BACKUPS;
            if !self.repository.bucket.list(&prefix).map_err(failed("list an archive"))?.is_empty() {
                return Ok(Some(history));
            }
        }
        Ok(None)
    }

    /// Report the time that a new datastore is restored to, and any gap in its log. Its member restores everything before a gap.
    fn announce(&self, wanted: &Datastore, history: u64) -> Result<()> {
        if api::datastore::view(&self.task.options.store, wanted.app.as_str())?.is_some() {
            return Ok(());
        }
        let foreign = self.manifest.stack.as_ref().and_then(crate::layers::SavedLayers::foreign_architecture);
        if let Some(other) = foreign.filter(|_| wanted.kind == types::datastore::Kind::Postgres) {
            // C's `char` is signed on x86-64 and unsigned on arm64, and those indexes are sorted by it.
            let name = &wanted.name;
            self.task.warn(&format!(
                "datastore {name} was saved on {other}: run REINDEX on its indexes of pg_trgm and ltree"
            ))?;
        }
        let folder = folder_of(wanted.app.as_str()) + &lineage::folder(history);
        let objects = self.repository.bucket.list(&folder).map_err(failed("list an archive"))?;
        let names = Vec::from_iter(objects.iter().map(|object| object.name[folder.len()..].to_owned()));
        let Some(backup) = Backup::before(&Backup::all(&names), self.at_ms) else { return Ok(()) };
        let logs =
            objects.iter().filter(|object| object.name[folder.len()..].starts_with(&Piece::prefix(backup.epoch, "")));
        let logged_ms = logs.map(|object| object.written_ms).max().unwrap_or(0).min(self.at_ms.unwrap_or(u64::MAX));
        let Some(segment) = gap(&names, &backup) else {
            let reached = time(logged_ms.max(backup.ended_ms));
            return self.task.step(&format!("Restoring datastore {} as of {reached}", wanted.name));
        };
        self.task.warn(&format!(
            "the archived log of datastore {} lacks segment {segment:X}: no commit after that is restored",
            wanted.name
        ))
    }

    /// Put the blobs of these objects into the blob store. Returns those that the backup lacks.
    fn load_blobs(&self, objects: &[BackupObject]) -> Result<BTreeSet<Digest>> {
        let options = self.task.options;
        let blobs = BlobClient::service(&options.run_dir);
        let mut batches = BTreeMap::<&str, Vec<&Digest>>::new();
        let mut lost = BTreeSet::new();
        for digest in objects.iter().flat_map(selection::blobs).into_set() {
            match self.manifest.blobs.get(digest) {
                _ if blobs.touch(digest)? => {}
                Some(snapshot) => batches.entry(snapshot).or_default().push(digest),
                None => drop(lost.insert(digest.clone())),
            }
        }
        for (snapshot, digests) in batches {
            let scratch = self.repository.scratch()?;
            let tree = self.repository.load(snapshot, scratch.path(), &|| self.task.check())?;
            for digest in digests {
                // If the restore is cancelled, the blob is collected.
                GARBAGE.put(&options.store, &[digest.as_str()], &now_ms(), None)?;
                blobs.put(
                    digest,
                    &mut File::open(tree.join(digest.as_str())).map_err(failed("read a restored blob"))?,
                )?;
            }
        }
        Ok(lost)
    }

    /// Get the stack layers of these objects from the backup. Returns those that this host then has.
    fn load_layers(&self, objects: &[BackupObject]) -> Result<BTreeSet<Digest>> {
        let stack = crate::layers::of_cluster(self.task.options);
        let Some(saved) = &self.manifest.stack else { return Ok(BTreeSet::new()) };
        let is_used = |layer: &Digest, _: &str| {
            objects
                .iter()
                .any(|object| matches!(object, BackupObject::Artifact(one) if one.stack_layers().contains(layer)))
        };
        if let Err(error) = crate::layers::load(&stack, self.repository, (saved, is_used), &|| self.task.check()) {
            self.task
                .warn(&format!("stack layers are built again, because those of the backup are unusable: {error}"))?;
        }
        Ok(crate::layers::present(&stack))
    }

    /// An artifact on its own stack layers if they are `present`, and otherwise on this cluster's, which are built if they are missing.
    fn rebased(
        &self,
        artifact: &Artifact,
        built: &mut BTreeMap<String, Digest>,
        (present, lost): (&BTreeSet<Digest>, &BTreeSet<Digest>),
    ) -> Result<Artifact> {
        if artifact.own_layers().iter().any(|layer| lost.contains(layer)) {
            self.task.warn(&format!(
                "artifact {} lacked a layer when it was saved, and its releases cannot start",
                artifact.id
            ))?;
        }
        let lacks_layers = !artifact.stack_layers().iter().all(|layer| present.contains(layer));
        let Some(names) = artifact.meta.get(META_LAYERS).filter(|_| lacks_layers) else {
            return Ok(artifact.clone());
        };
        let distribution = Distribution::of(&artifact.meta).as_str();
        let mut layers = Vec::new();
        for name in names.split(',').filter(|name| !name.is_empty()) {
            let key = format!("{distribution}/{name}");
            match built.get(&key).cloned().map_or_else(|| self.layer(name, distribution), Ok) {
                Ok(digest) => layers.push(built.entry(key).or_insert(digest).clone()),
                // Its app's deployers may have written any names, and must not keep the other apps from being restored.
                Err(error) if !error.retryable && error.code.status() < 500 => {
                    self.task.warn(&format!("artifact {} may not start here: {error}", artifact.id))?;
                    return Ok(artifact.clone());
                }
                Err(error) => return Err(ApiError { retryable: true, ..error }),
            }
        }
        layers.extend(artifact.own_layers().iter().cloned());
        Ok(Artifact { layers, ..artifact.clone() })
    }

    fn layer(&self, name: &str, distribution: &str) -> Result<Digest> {
        for progress in
            self.task.controller().lines(&endpoints::STACK_LAYER, &[name], &[("distribution", distribution)], &())?
        {
            match progress? {
                StackProgress::Step(_) => self.task.step(&format!("Building the stack layer {name}"))?,
                StackProgress::Ready(layer) => return layer.digest_as(name),
            }
        }
        Err(transient(format!("the stack layer {name} was not built")))
    }
}
