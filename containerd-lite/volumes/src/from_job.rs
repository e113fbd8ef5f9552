//! Creates a volume with the files that a replaced job had in a directory.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use data_dir::disk;
use data_dir::overlay::{Directory, LastLink, View};
use host_api::cell::VOLUMES;
use host_types::cell::JobPath;
use host_types::host::Claim;
use host_types::{ApiError, Code, VolumeName};
use store_client::StoreClient;

use super::copy::{Rounds, copy_file};
use super::seed::{copy_layers, within_reserve};
use super::{Volumes, homes};

/// The endings of the names of a database's file, and of those that SQLite keeps beside it.
const COMPANIONS: [&str; 3] = ["", "-wal", "-journal"];

impl Volumes {
    /// The files with which a volume without a directory is to start.
    pub fn pending_copy(&self, store: &StoreClient, name: &VolumeName) -> Result<Option<JobPath>, ApiError> {
        if self.path(name).is_dir() || name.as_str().starts_with("build-cache-") {
            return Ok(None);
        }
        Ok(VOLUMES.get(store, &[name.as_str()])?.filter(|row| row.value.blank).and_then(|row| row.value.copy_of))
    }

    /// Create the volume from `path` in the layers of an ended job. The last layer is the job's own, whose owners are shifted by
    /// `user_base`.
    pub fn create_from_job(
        &self,
        store: &StoreClient,
        claim: &Claim,
        name: &VolumeName,
        (layers, user_base): (&[PathBuf], u32),
        path: &str,
    ) -> Result<(), ApiError> {
        let failed = |error: io::Error| {
            let code = if error.kind() == io::ErrorKind::StorageFull { Code::DiskFull } else { Code::StartFailed };
            ApiError::new(code, format!("copy the previous job's {path} into the new volume: {error}"))
        };
        let staged = self.stage(0)?;
        let tree = staged.tree();
        // An app may not have created its directory yet. Any other path that is missing was mistyped.
        let is_required = !claim.spec.volumes.iter().any(|mount| Path::new(&mount.path) == Path::new(path));
        copy_path(layers, (Path::new(path), is_required), &tree, user_base)
            .and_then(|()| lchown(&tree, Some(claim.spec.uid), Some(claim.spec.gid)))
            .and_then(|()| disk::sync_filesystem(staged.path()))
            .map_err(failed)?;
        let nobody_new = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        // Another job may have been faster.
        if !self.path(name).is_dir() {
            fs::rename(&tree, self.path(name)).and_then(|()| fs::File::open(&self.dir)?.sync_all()).map_err(failed)?;
        }
        drop(nobody_new);
        homes::update(store, &claim.host, name, homes::set_present).map(drop)
    }
}

/// Copy a directory to `tree`, or a file into it. A path that the job did not have gives an empty tree, unless it is required.
fn copy_path(layers: &[PathBuf], (path, is_required): (&Path, bool), tree: &Path, user_base: u32) -> io::Result<()> {
    let (view, root) = (View::new(), Directory::root(layers));
    let (path, node) = view.resolve(&root, path, LastLink::Follow)?;
    if node.is_none() && is_required {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the job has no such file outside its volumes"));
    }
    if let Some(directory) = node.and_then(|node| node.directory) {
        return copy_layers(&directory, tree, user_base);
    }
    fs::create_dir(tree)?;
    for ending in COMPANIONS {
        let name = format!("{}{ending}", path.file_name().unwrap_or_default().to_string_lossy());
        let (_, node) = view.resolve(&root, &path.with_file_name(&name), LastLink::Keep)?;
        if let Some(node) = node.filter(|node| node.metadata.is_file()) {
            let name = CString::new(node.path.file_name().unwrap_or_default().as_bytes())?;
            within_reserve(tree, |to, watch| {
                let from = data_dir::tree::open(node.path.parent().unwrap_or(&node.path))?;
                copy_file((&from, &name), to, &mut Rounds::of_layers(user_base), watch)
            })?;
        }
    }
    Ok(())
}
