//! The stack layers that a cluster's apps run on. With them in the backup, a restore needs no package mirror, and gets the same files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use containerd_lite::stack::{self, StackLayer, StackOptions, share};
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use types::Digest;
use types::stack::LayerName;

use crate::context::{Options, Result, failed, transient};
use crate::core::catalog::STACK;
use crate::restic::{Alive, Repository};

/// A snapshot of layers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SavedLayers {
    pub(crate) snapshot: String,
    /// The architecture that they are for.
    arch: String,
    /// The directory of each.
    folders: BTreeMap<Digest, String>,
}

impl SavedLayers {
    /// The architecture of the backup's cluster, if it is not this host's.
    pub(crate) fn foreign_architecture(&self) -> Option<&str> {
        Some(self.arch.as_str()).filter(|arch| *arch != std::env::consts::ARCH)
    }
}

/// The layers of this host, and through it those of the others.
pub(crate) fn of_cluster(options: &Options) -> StackOptions {
    StackOptions { run_dir: Some(options.run_dir.clone()), ..of_host(&options.data_dir) }
}

pub(crate) fn of_host(data_dir: &Path) -> StackOptions {
    StackOptions::of_host(data_dir.join("stack"))
}

/// The layers of the git receiver, which no artifact of a backup need have.
fn of_receiver(options: &Options) -> Result<Vec<Digest>> {
    let controller = options.controller();
    let release = match controller.call(&api::controller::APP_RELEASE, &[api::receiver::SERVICE], &()) {
        Err(error) if error.code() == Some(types::Code::NotFound) => return Ok(Vec::new()),
        release => release?,
    };
    let Some(id) = release.artifacts.first() else { return Ok(Vec::new()) };
    Ok(controller.call(&api::controller::ARTIFACT, &[id.as_str()], &())?.layers)
}

/// Save these layers, unless `previous` has the same. Returns the snapshot and the bytes added. A layer that no host has is left out.
pub(crate) fn save(
    options: &Options,
    repository: &Repository,
    (used, previous): (&BTreeSet<Digest>, Option<SavedLayers>),
    tags: &[String],
    alive: Alive<'_>,
) -> Result<(Option<SavedLayers>, u64)> {
    let stack = of_cluster(options);
    let folder = |layer: &StackLayer| Some(layer.dir.parent()?.file_name()?.to_str()?.to_owned());
    let mut folders = BTreeMap::new();
    for digest in used.iter().chain(&of_receiver(options)?) {
        let found = share::fetch(&stack, digest).map_err(failed("fetch a stack layer"))?;
        folders.extend(found.as_ref().and_then(folder).map(|folder| (digest.clone(), folder)));
    }
    if folders.is_empty() || previous.as_ref().is_some_and(|previous| previous.folders.keys().eq(folders.keys())) {
        return Ok((previous, 0));
    }
    let (parts, tags) = (Vec::from_iter(folders.values().cloned()), [tags, &[format!("kind={STACK}")]].concat());
    let saved = repository.save_parts(&stack.dir, STACK, &parts, &tags, alive)?;
    saved.unread.map_or(Ok(()), |why| Err(transient(why)))?;
    let arch = std::env::consts::ARCH.to_owned();
    Ok((Some(SavedLayers { snapshot: saved.id, arch, folders }), saved.added_bytes))
}

/// Put the `wanted` layers that the backup has, and that no host has, onto this host.
pub(crate) fn load(
    stack: &StackOptions,
    repository: &Repository,
    (saved, wanted): (&SavedLayers, impl Fn(&Digest, &str) -> bool),
    alive: Alive<'_>,
) -> Result<()> {
    let is_missing = |digest: &Digest| !matches!(share::fetch(stack, digest), Ok(Some(_)));
    let usable = saved.folders.iter().filter(|_| saved.foreign_architecture().is_none());
    let missing = usable.filter(|(digest, folder)| wanted(digest, folder) && is_missing(digest));
    let parts = Vec::from_iter(missing.map(|(_, folder)| format!("/{STACK}/{folder}")));
    if parts.is_empty() {
        return Ok(());
    }
    let scratch = repository.scratch()?;
    let tree = repository.load_parts(&saved.snapshot, &parts, scratch.path(), alive)?;
    let mut folders = std::fs::read_dir(tree).map_err(failed("read the restored layers"))?.flatten();
    folders
        .try_for_each(|folder| share::adopt(stack, &folder.path()).map(drop))
        .map_err(failed("restore a stack layer"))
}

/// Whether this is the directory of a layer that a new cluster needs before it can restore anything.
pub(crate) fn is_of_receiver(folder: &str) -> bool {
    [LayerName::Run, LayerName::Git].iter().any(|name| folder.starts_with(&format!("{name}-")))
}

/// The digests of this host's layers.
pub(crate) fn present(stack: &StackOptions) -> BTreeSet<Digest> {
    stack::all(stack).into_iter().map(|layer| layer.digest).into_set()
}
