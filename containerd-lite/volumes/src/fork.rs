//! Forks: new volumes that start as a point-in-time copy of another, without a snapshot in between.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::sync::PoisonError;

use data_dir::{disk, tree};
use host_api::host::PREPARED_FORKS;
use host_types::{ApiError, VolumeName};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, renameat};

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

    /// Create `volume` from the synced copy that a job of `source` has prepared for it. Its condition is that of [`Volumes::fork`].
    pub fn split(
        &self,
        volume: &VolumeName,
        source: &VolumeName,
        is_wanted: &dyn Fn() -> Result<(), ApiError>,
    ) -> Result<(), SnapshotError> {
        let path = self.path(volume);
        let _no_removal = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        if path.exists() {
            return Ok(());
        }
        is_wanted().map_err(SnapshotError::Refused)?;
        let missing = || SnapshotError::Missing { kind: "prepared copy", name: volume.to_string() };
        let name = CString::new(PREPARED_FORKS).expect("it has no NUL");
        let forks = tree::enter(&tree::open(&self.path(source))?, &name, 1)?.ok_or_else(missing)?;
        let new = self.dir.join(format!("{UNFINISHED}{volume}"));
        finish(&new, || {
            match renameat(&forks, volume.as_str(), AT_FDCWD, &new) {
                Err(Errno::ENOENT) => return Err(missing()),
                moved => moved.map_err(io::Error::from).map_err(kernel("take", &new))?,
            }
            // Only now is the entry beyond the job's reach. A symlink would become a volume that leads anywhere.
            if !fs::symlink_metadata(&new).map_err(kernel("inspect", &new))?.is_dir() {
                fs::remove_file(&new).map_err(kernel("remove", &new))?;
                return Err(missing());
            }
            fs::rename(&new, &path).map_err(kernel("name", &path))?;
            Ok(os::file::sync_dir(&self.dir)?)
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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn split_takes_only_a_real_directory_and_only_for_a_wanted_volume() {
        let dir = testkit::TempDir::new("split");
        let volumes = Volumes::open(&dir.path().join("volumes")).unwrap();
        let [source, fork] = ["source", "fork"].map(|name| VolumeName::parse(name).unwrap());
        let forks = volumes.path(&source).join(PREPARED_FORKS);
        let outside = dir.path().join("outside");
        fs::create_dir_all(outside.join("fork")).unwrap();
        fs::create_dir(volumes.path(&source)).unwrap();
        let split = || volumes.split(&fork, &source, &|| Ok(()));

        symlink(&outside, &forks).unwrap();
        assert!(matches!(split(), Err(SnapshotError::Missing { .. })));
        fs::remove_file(&forks).unwrap();
        fs::create_dir(&forks).unwrap();
        symlink(&outside, forks.join("fork")).unwrap();
        assert!(matches!(split(), Err(SnapshotError::Missing { .. })));
        assert!(outside.join("fork").is_dir() && volumes.path(&fork).symlink_metadata().is_err());

        fs::create_dir(forks.join("fork")).unwrap();
        fs::write(forks.join("fork/data"), "rows").unwrap();
        volumes.split(&fork, &source, &|| Err(ApiError::not_found("volume", "fork"))).unwrap_err();
        assert!(!volumes.path(&fork).exists());
        for _ in 0..2 {
            split().unwrap();
            assert_eq!(fs::read_to_string(volumes.path(&fork).join("data")).unwrap(), "rows");
        }
        assert!(!forks.join("fork").exists());
    }
}
