//! The directories of volumes that move between hosts.
//!
//! ```text
//! DATA_DIR/volumes/.incoming/<app>/<volume>/     the copy of a volume, until it is installed
//!                                  <volume>@/    the copy of its snapshots
//! ```
//!
//! An incoming directory outlasts the daemon, so that a transfer can resume. One thread at a time uses it.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs;
use std::io;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use data_dir::{disk, tree};
use host_types::{ApiError, AppId, Code, VolumeName};
use stdx::IntoTree as _;

use super::Volumes;
use super::snapshots::SNAPSHOTS;
use super::transfer::{Roots, Sender, TransferError};
use crate::limits::MOVE_LOCK_WAIT;

/// The directory of incoming copies, among the volumes.
pub(super) const INCOMING: &str = ".incoming";

/// The apps whose incoming directory is in use, each with the connection of its transfer if it has one.
pub(super) type InUse = Arc<Mutex<BTreeMap<AppId, Option<UnixStream>>>>;

/// The trees of a volume: the name of each in an incoming directory, and its path among the volumes.
fn trees(volume: &VolumeName) -> [(String, String); 2] {
    [(volume.to_string(), volume.to_string()), (format!("{volume}@"), format!("{SNAPSHOTS}/{volume}"))]
}

pub(super) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ApiError {
    let what = format!("{action} {}", path.display());
    move |error| {
        let code = if error.kind() == io::ErrorKind::StorageFull { Code::DiskFull } else { Code::Internal };
        ApiError::retryable(code, format!("{what}: {error}"))
    }
}

pub(super) fn make_dir(path: &Path) -> Result<(), ApiError> {
    os::file::make_dir(path, 0o700).map_err(|error| failed("create", path)(error.source))
}

pub(super) fn sync_dir(path: &Path) -> Result<(), ApiError> {
    os::file::sync_dir(path).map_err(|error| failed("sync", path)(error.source))
}

impl Volumes {
    /// The disk usage of volumes and their snapshots.
    pub fn size_with_snapshots(&self, volumes: &[VolumeName]) -> Result<u64, TransferError> {
        let mut bytes = 0;
        for volume in volumes {
            let path = self.path(volume);
            if path.exists() {
                bytes += tree::size(&path)?;
            }
            // A snapshot lies deeper than its volume, and may be too deep to measure.
            bytes += tree::size(&self.dir.join(SNAPSHOTS).join(volume.as_str())).unwrap_or(0);
        }
        Ok(bytes)
    }

    /// Whether a snapshot of the volume is being taken.
    pub fn has_unfinished_snapshot(&self, volume: &VolumeName) -> bool {
        let entries = fs::read_dir(self.dir.join(SNAPSHOTS).join(volume.as_str()));
        entries.into_iter().flatten().flatten().any(|entry| entry.file_name().as_encoded_bytes().starts_with(b"."))
    }

    /// Sync the disk, and return a time, in nanoseconds, before which all changes show in the change times of files. A write
    /// through a memory mapping sets a file's times only if it is the first after a sync.
    pub fn settle(&self) -> Result<i64, ApiError> {
        let settled = self.settled()?;
        disk::sync_filesystem(&self.dir).map_err(failed("sync", &self.dir))?;
        Ok(settled)
    }

    pub(super) fn settled(&self) -> Result<i64, ApiError> {
        crate::transfer::settled(&self.dir).map_err(failed("inspect", &self.dir))
    }

    /// Run one pass of a transfer over volumes and their snapshots. Of the volumes `on_standby`, it has only the snapshots.
    pub fn send(
        &self,
        sender: Sender,
        (volumes, on_standby): (&[VolumeName], &[VolumeName]),
        settled: i64,
        progress: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Sender, TransferError> {
        let text = |text: String| CString::new(text).expect("the name of a volume has no NUL");
        let is_sent = |(name, _): &(String, String)| on_standby.iter().all(|volume| volume.as_str() != name);
        let roots: Roots =
            volumes.iter().flat_map(trees).filter(is_sent).map(|(name, path)| (text(name), text(path))).into_map();
        sender.pass((&self.dir, &roots), settled, progress)
    }

    /// The apps that have an incoming directory.
    pub(crate) fn incoming_apps(&self) -> Vec<AppId> {
        let entries = fs::read_dir(self.dir.join(INCOMING)).into_iter().flatten().flatten();
        entries.filter_map(|entry| AppId::parse(entry.file_name().to_str()?).ok()).collect()
    }

    /// Lock an app's incoming directory, unless it is in use.
    pub(crate) fn try_incoming(&self, app: &AppId) -> Option<Incoming<'_>> {
        let mut in_use = self.incoming.lock().unwrap_or_else(PoisonError::into_inner);
        if in_use.contains_key(app) {
            return None;
        }
        in_use.insert(app.clone(), None);
        Some(Incoming { volumes: self, app: app.clone(), dir: self.dir.join(INCOMING).join(app.as_str()) })
    }

    /// Lock an app's incoming directory, ending the transfer that has it.
    pub fn take_incoming(&self, app: &AppId) -> Result<Incoming<'_>, ApiError> {
        let taken = os::clock::wait_for(MOVE_LOCK_WAIT, || {
            if let Some(Some(stream)) = self.incoming.lock().unwrap_or_else(PoisonError::into_inner).get(app) {
                // It may be closed already.
                let _ = stream.shutdown(Shutdown::Both);
            }
            self.try_incoming(app)
        });
        taken.ok_or_else(|| ApiError::retryable(Code::Conflict, "the target is still busy with an earlier copy"))
    }

    /// Move a stale copy to an incoming directory of its own, where no job can mistake it for the volume.
    pub(crate) fn set_aside(&self, volume: &VolumeName) -> Result<(), ApiError> {
        let id = AppId::parse(&os::entropy::uuid()).expect("a UUID is an id");
        let incoming = self.take_incoming(&id)?;
        let dir = incoming.create()?;
        incoming.reuse(volume)?;
        [dir, &self.dir].into_iter().try_for_each(sync_dir)
    }

    /// Remove a volume and its snapshots if `may_remove` allows it; no job can start using the volume in between.
    pub(crate) fn remove_stale_copy(
        &self,
        volume: &VolumeName,
        may_remove: &dyn Fn() -> Result<bool, ApiError>,
    ) -> Result<bool, ApiError> {
        let nobody_new = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        if !may_remove()? {
            return Ok(false);
        }
        let mut gone = Vec::new();
        for path in trees(volume).map(|(_, path)| self.dir.join(path)).iter().filter(|path| path.exists()) {
            let aside = self.dir.join(format!(".gone-{}", os::entropy::uuid()));
            fs::rename(path, &aside).map_err(failed("remove", path))?;
            path.parent().map_or(Ok(()), sync_dir)?;
            gone.push(aside);
        }
        drop(nobody_new);
        gone.iter().try_for_each(|path| disk::remove_tree(path).map_err(failed("remove", path)))?;
        Ok(true)
    }
}

/// The locked incoming directory of an app.
#[derive(Debug)]
pub struct Incoming<'a> {
    volumes: &'a Volumes,
    app: AppId,
    dir: PathBuf,
}

impl Incoming<'_> {
    /// Create the directory, and return its path.
    pub fn create(&self) -> Result<&Path, ApiError> {
        make_dir(&self.dir)?;
        Ok(&self.dir)
    }

    /// The volumes that have a copy in the directory, each with the path of its copy.
    pub(crate) fn copies(&self) -> Result<Vec<(VolumeName, PathBuf)>, ApiError> {
        let entries = fs::read_dir(&self.dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let copy = |entry: fs::DirEntry| Some((VolumeName::parse(entry.file_name().to_str()?).ok()?, entry.path()));
        Ok(entries.map_err(failed("list", &self.dir))?.into_iter().filter_map(copy).collect())
    }

    /// Let [`Volumes::take_incoming`] end the transfer on `stream`.
    pub fn attach(&self, stream: &UnixStream) {
        let mut in_use = self.volumes.incoming.lock().unwrap_or_else(PoisonError::into_inner);
        in_use.insert(self.app.clone(), stream.try_clone().ok());
    }

    /// A directory with content that is in the way of the volume or its snapshots, if there is one.
    pub fn obstacle(&self, volume: &VolumeName) -> Option<PathBuf> {
        let paths = trees(volume).map(|(_, path)| self.volumes.dir.join(path));
        paths.into_iter().find(|path| fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()))
    }

    /// Use this host's stale copy of a volume as the start of the new one.
    pub fn reuse(&self, volume: &VolumeName) -> Result<(), ApiError> {
        for (name, path) in trees(volume) {
            let stale = self.volumes.dir.join(path);
            let copy = self.dir.join(name);
            if stale.exists() {
                disk::remove_tree(&copy).and_then(|()| fs::rename(&stale, &copy)).map_err(failed("reuse", &stale))?;
            }
        }
        Ok(())
    }

    /// Give the copies of volumes their final names. Those that have them already are skipped.
    pub fn install(&self, volumes: &[VolumeName]) -> Result<(), ApiError> {
        let snapshots = self.volumes.dir.join(SNAPSHOTS);
        make_dir(&snapshots)?;
        for (name, path) in volumes.iter().flat_map(trees) {
            let copy = self.dir.join(name);
            if copy.exists() {
                fs::rename(&copy, self.volumes.dir.join(path)).map_err(failed("install", &copy))?;
            }
        }
        [&snapshots, &self.volumes.dir].into_iter().try_for_each(|dir| sync_dir(dir))
    }

    /// Remove the directory with its contents.
    pub fn remove(&self) -> Result<(), ApiError> {
        disk::remove_tree(&self.dir).map_err(failed("remove", &self.dir))
    }
}

impl Drop for Incoming<'_> {
    fn drop(&mut self) {
        self.volumes.incoming.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.app);
    }
}
