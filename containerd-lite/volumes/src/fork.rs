//! Forks: new volumes that start as a point-in-time copy of another, without a snapshot in between.

use std::fs::{self, File};
use std::io;
use std::sync::PoisonError;

use data_dir::disk;
use host_types::{ApiError, VolumeName};

use super::Volumes;
use super::snapshots::{Frozen, Listener, SnapshotError, UNFINISHED, finish, kernel};

impl Volumes {
    /// Create `volume` as a copy of `source`, whose users `hold` freezes for the last pass. The copy gets its name only if
    /// `is_wanted` allows it; the volume cannot be removed in between.
    pub fn fork<H: Frozen>(
        &self,
        volume: &VolumeName,
        source: &VolumeName,
        hold: &dyn Fn() -> Result<H, ApiError>,
        is_wanted: &dyn Fn() -> Result<(), ApiError>,
        listener: &mut Listener<'_>,
    ) -> Result<std::time::Duration, SnapshotError> {
        let _turn = self.one_copy()?;
        let path = self.path(volume);
        if path.exists() {
            return Ok(std::time::Duration::ZERO);
        }
        if !self.path(source).is_dir() {
            return Err(SnapshotError::Missing { kind: "volume", name: source.to_string() });
        }
        let new = self.dir.join(format!("{UNFINISHED}{volume}"));
        finish(&new, || {
            let frozen = self.copy_a_moment(source, &self.path(source), &new, hold, listener)?;
            disk::sync_filesystem(&new).map_err(kernel("sync", &new))?;
            let _no_removal = self.still.lock().unwrap_or_else(PoisonError::into_inner);
            is_wanted().map_err(SnapshotError::Refused)?;
            fs::rename(&new, &path).map_err(kernel("name", &path))?;
            os::file::sync_dir(&self.dir)?;
            Ok(frozen)
        })
    }

    /// Whether the file system can share blocks between files.
    pub fn has_reflinks(&self) -> io::Result<bool> {
        let unnamed = || {
            let path = self.dir.join(format!(".probe-{}", os::entropy::uuid()));
            let file = File::options().read(true).write(true).create_new(true).open(&path)?;
            fs::remove_file(&path).and(Ok(file))
        };
        Ok(rustix::fs::ioctl_ficlone(unnamed()?, unnamed()?).is_ok())
    }
}
