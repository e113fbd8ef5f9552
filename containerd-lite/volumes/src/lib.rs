//! Named volumes: directories that outlive the jobs that use them.
//!
//! Files are stored with the ids that jobs see. A job accesses its volume through an idmapped mount, so a volume works with any id range
//! allocated to its app.
//!
//! Entry point: [`Volumes`]. `copy` copies a tree within this host, for `snapshots`, `staging`, forks and seeds. `transfer` sends one to
//! another host, for `moves` and for a `standby`, and `homes` records in the store where each volume is. The caller freezes the jobs; this crate knows none.
#![deny(unsafe_code)]
#![warn(missing_docs)]

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use data_dir::disk;
use host_types::{ApiError, Code, VolumeName};
use nix::unistd::{Gid, Uid, chown};

mod attributes;
pub mod copy;
mod fork;
mod from_job;
pub mod homes;
pub mod limits;
pub mod maintenance;
pub mod moves;
mod rename;
mod seed;
pub mod snapshots;
pub mod staging;
pub mod standby;
mod subpath;
#[expect(unsafe_code, reason = "no crate that we use wraps this system call")]
mod sys;
pub mod transfer;
mod upgrade;

/// Failure of a volume operation.
#[derive(Debug, thiserror::Error)]
#[error("{action} volume {name}")]
pub struct VolumeError {
    /// The operation that failed.
    pub action: &'static str,
    /// The volume's name.
    pub name: String,
    /// The OS error.
    pub source: io::Error,
}

/// The volumes of this host.
#[derive(Clone, Debug)]
pub struct Volumes {
    dir: PathBuf,
    /// One copy at a time.
    copying: Arc<Mutex<()>>,
    /// Held while no new job may begin to use a volume.
    still: Arc<Mutex<()>>,
    incoming: moves::InUse,
    /// Whether the directory had no volume when it was opened, before any job could create one.
    was_empty: bool,
}

impl Volumes {
    /// Open the volumes in `dir`, creating it if needed.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn open(dir: &Path) -> Result<Volumes, VolumeError> {
        os::file::make_dir(dir, 0o700).map_err(|error| VolumeError {
            action: "create the directory of",
            name: "every".to_owned(),
            source: error.source,
        })?;
        let mut volumes = Volumes {
            dir: dir.to_path_buf(),
            copying: Arc::default(),
            still: Arc::default(),
            incoming: Arc::default(),
            was_empty: true,
        };
        volumes.remove_unfinished();
        volumes.was_empty = volumes.list().unwrap_or_default().is_empty();
        Ok(volumes)
    }

    /// Where a volume is, or would be.
    pub fn path(&self, name: &VolumeName) -> PathBuf {
        self.dir.join(name.as_str())
    }

    /// Create the volume if missing. A new or never used volume becomes owned by the job's user.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn ensure(&self, name: &VolumeName, uid: u32, gid: u32) -> Result<PathBuf, VolumeError> {
        let _nobody_copies = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.path(name);
        let failed = |action| move |source| VolumeError { action, name: name.to_string(), source };
        if path.is_dir() {
            if uid != 0 && is_untouched(&path) {
                chown(&path, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))
                    .map_err(|error| failed("own")(error.into()))?;
            }
            return Ok(path);
        }
        // Owned before it has its name, so that a power cut leaves no volume that its job cannot write.
        let new = self.dir.join(format!(".new-{name}"));
        os::file::make_dir(&new, 0o755).map_err(|error| failed("make")(error.source))?;
        chown(&new, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid))).map_err(|error| failed("own")(error.into()))?;
        match fs::rename(&new, &path) {
            Ok(()) => {}
            // Another job of the same claim round made it first.
            Err(_) if path.is_dir() => return Ok(path),
            Err(error) => return Err(failed("name")(error)),
        }
        os::file::sync_dir(&self.dir).map_err(|error| failed("keep")(error.source))?;
        Ok(path)
    }

    /// The names of all volumes, in order.
    ///
    /// # Errors
    /// When they cannot be listed.
    pub fn list(&self) -> Result<Vec<VolumeName>, VolumeError> {
        let entries = fs::read_dir(&self.dir);
        let entries = entries.map_err(|source| VolumeError { action: "list", name: "every".to_owned(), source })?;
        let mut names: Vec<VolumeName> =
            entries.flatten().filter_map(|entry| VolumeName::parse(entry.file_name().to_str()?).ok()).collect();
        names.sort();
        Ok(names)
    }

    /// Remove a volume and its contents if `may_remove` allows it; no job can start using the volume in between.
    /// Returns whether it existed.
    ///
    /// # Errors
    /// The error of `may_remove`, or a failure to remove the volume.
    pub fn remove(&self, name: &VolumeName, may_remove: &dyn Fn() -> Result<(), ApiError>) -> Result<bool, ApiError> {
        let failed = |source| {
            let error = VolumeError { action: "remove", name: name.to_string(), source };
            ApiError::new(Code::Internal, os::text::chain(&error))
        };
        let gone = self.dir.join(format!(".gone-{}", os::entropy::uuid()));
        let nobody_new = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        may_remove()?;
        match fs::rename(self.path(name), &gone) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(failed(error)),
        }
        os::file::sync_dir(&self.dir).map_err(|error| failed(error.source))?;
        drop(nobody_new);
        // The next start finishes a removal that a power failure interrupted.
        disk::remove_tree(&gone).map(|()| true).map_err(failed)
    }
}

/// Whether the volume was created by hand and never used: it is empty and owned by root.
fn is_untouched(path: &Path) -> bool {
    let of_root = fs::metadata(path).is_ok_and(|meta| meta.uid() == 0);
    of_root && fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests;
