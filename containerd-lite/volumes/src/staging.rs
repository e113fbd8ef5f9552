//! Volumes on their way to and from backups: temporary trees beside the volumes, and the exchange of a volume for one.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use data_dir::stored::{StoredSnapshot, VERSION};
use data_dir::{disk, tree};
use host_types::{ApiError, Fault, SnapshotName, VolumeName};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use os::file::Durability;

use super::Volumes;
use super::snapshots::{Frozen, SnapshotError, kernel};

/// A temporary directory on the volumes' file system. It is removed when this is dropped, or else at the next start.
#[derive(Debug)]
pub struct Staged(PathBuf);

impl Staged {
    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The root of a volume's copy in it.
    #[must_use]
    pub fn tree(&self) -> PathBuf {
        self.0.join("tree")
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if let Err(error) = disk::remove_tree(&self.0) {
            log::warn!(dir:% = self.0.display(), error:% = error; "cannot remove a temporary copy of a volume");
        }
    }
}

/// The size and the age of a volume's files.
#[derive(Debug)]
pub struct Survey {
    /// The volume's directory.
    pub path: PathBuf,
    /// The sum of its files' lengths, including holes.
    pub bytes: u64,
    /// The size of its disk.
    pub disk_bytes: u64,
    /// The latest change of any file, in Unix milliseconds.
    pub changed_ms: u64,
}

impl Volumes {
    /// An empty directory for about `bytes` of files.
    pub fn stage(&self, bytes: u64) -> Result<Staged, ApiError> {
        disk::check_tenant_reserve(&self.dir)?;
        let free = disk::space(&self.dir).map_err(kernel("inspect", &self.dir))?.free;
        if free < bytes + bytes / 16 {
            let [needed, free] = [bytes, free].map(host_types::units::format_size);
            return Err(Fault::DiskFull.error(format!("the files need {needed}, and the disk has {free} free")));
        }
        let staged = Staged(self.dir.join(format!(".staged-{}", os::entropy::uuid())));
        os::file::make_dir_unsynced(&staged.0, 0o700).map_err(SnapshotError::from)?;
        Ok(staged)
    }

    /// Measure a volume. Any later write, also through a memory mapping, gives a later [`Survey::changed_ms`].
    pub fn survey(&self, volume: &VolumeName) -> Result<Survey, SnapshotError> {
        let path = self.path(volume);
        let root = fs::symlink_metadata(&path)
            .map_err(|_| SnapshotError::Missing { kind: "volume", name: volume.to_string() })?;
        disk::sync_filesystem(&path).map_err(kernel("sync", &path))?;
        let changed_ms =
            |about: &fs::Metadata| u64::try_from(about.ctime() * 1_000 + about.ctime_nsec() / 1_000_000).unwrap_or(0);
        let disk_bytes = disk::space(&path).map_err(kernel("inspect", &path))?.all;
        let mut survey = Survey { path: path.clone(), bytes: 0, disk_bytes, changed_ms: changed_ms(&root) };
        let mut dirs = vec![path];
        while let Some(dir) = dirs.pop() {
            // An entry that vanishes meanwhile has changed its directory. One that a job swaps for a link is only measured.
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let Some(about) = entry.metadata().ok().filter(|about| about.dev() == root.dev()) else { continue };
                survey.changed_ms = survey.changed_ms.max(changed_ms(&about));
                if about.is_dir() {
                    dirs.push(entry.path());
                } else {
                    survey.bytes = survey.bytes.saturating_add(about.len() / about.nlink().max(1));
                }
            }
        }
        Ok(survey)
    }

    /// A crash-consistent copy of a volume, as for a snapshot.
    pub fn stage_copy<H: Frozen>(
        &self,
        volume: &VolumeName,
        hold: &dyn Fn() -> Result<H, ApiError>,
    ) -> Result<Staged, ApiError> {
        let _turn = self.one_copy()?;
        let staged = self.stage(0)?;
        self.copy_a_moment(volume, &self.path(volume), &staged.tree(), hold, &mut |_| true)?;
        Ok(staged)
    }

    /// Make a staged tree the volume, if `may_replace` allows it. Returns the snapshot that has the previous contents, if any,
    /// whose name is `prefix` and a number.
    pub fn exchange(
        &self,
        volume: &VolumeName,
        tree: &Path,
        prefix: &str,
        may_replace: &dyn Fn() -> Result<(), ApiError>,
    ) -> Result<Option<SnapshotName>, SnapshotError> {
        may_replace().map_err(SnapshotError::Refused)?;
        disk::sync_filesystem(tree).map_err(kernel("sync", tree))?;
        let path = self.path(volume);
        let has_contents = fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some());
        let bytes = if has_contents { tree::size(&path)? } else { 0 };
        let _nobody_new = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        may_replace().map_err(SnapshotError::Refused)?;
        let created_ms = os::clock::wall().unix_millis();
        if !has_contents {
            fs::rename(tree, &path).map_err(kernel("name", &path))?;
            return Ok(os::file::sync_dir(&self.dir).map(|()| None)?);
        }
        let place_of = |name: &str| self.snapshots_of(volume).join(name);
        let mut names = (created_ms / 1_000..).map(|number| format!("{prefix}{number}"));
        let name = names.find(|name| !place_of(name).exists()).expect("numbers do not run out");
        let (place, kept) = (place_of(&name), place_of(&name).join("tree"));
        let about = serde_json::json!(StoredSnapshot { version: VERSION, created_ms, bytes, still_ms: 0 }).to_string();
        os::file::make_dir(&place, 0o700)?;
        os::file::replace(&place.join("about.json"), about.as_bytes(), 0o600, Durability::Synced)?;
        // The two trees change places in one step, so a power cut leaves the volume with one and the snapshot with the other.
        fs::rename(tree, &kept).map_err(kernel("move", tree))?;
        os::file::sync_dir(&place)?;
        if let Err(error) = renameat2(AT_FDCWD, &kept, AT_FDCWD, &path, RenameFlags::RENAME_EXCHANGE) {
            // It has the new contents, and must not pass for the previous ones.
            let _ = disk::remove_tree(&place);
            return Err(kernel("replace", &path)(error.into()));
        }
        os::file::sync_dir(&self.dir)?;
        Ok(SnapshotName::parse(&name).ok())
    }
}
