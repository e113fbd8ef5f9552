//! A member's volume: its identity, and a copy that is either complete or known to be lost.
//!
//! ```text
//! name                  the member's number, and " filled" once it has had a copy
//! current/epoch         the copy's epoch
//! current/database/     the copy, with a marker file in its vital directory
//! next/                 a new copy under construction, in the same layout
//! lost/                 a damaged copy, kept until there is a new one
//! forks/                copies for previews; see `forks`
//! ```

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, PosixFadviseAdvice, RenameFlags, posix_fadvise, renameat2};
use os::file::Durability;

use crate::error::{Error, Result, Tried as _};
use crate::program::end_all_in;

const SEAL: &str = "slipway.seal";

#[derive(Debug)]
pub(crate) struct Volume {
    dir: PathBuf,
    vital: &'static str,
    /// See [`types::datastore::MemberId::copy`].
    pub(crate) copy: u32,
    pub(crate) epoch: Option<u64>,
    _lock: File,
}

fn keep(path: &Path, text: &str) -> Result<()> {
    Ok(os::file::replace(path, text.as_bytes(), 0o600, Durability::Synced)?)
}

/// Remove a directory, after killing the processes that run in it.
pub(crate) fn clear(dir: &Path) -> Result<()> {
    end_all_in(dir);
    if dir.exists() { fs::remove_dir_all(dir).tried("remove an old copy") } else { Ok(()) }
}

/// The epoch of the copy on a volume that another thread has open.
pub(crate) fn epoch_on(volume: &Path) -> Option<u64> {
    fs::read_to_string(volume.join("current/epoch")).ok()?.parse().ok()
}

/// Fail if a restore or an upgrade has replaced the copy of that epoch. The new copy's data must not be archived as the old one's.
pub(crate) fn check_epoch(volume: &Path, epoch: u64) -> Result<()> {
    if epoch_on(volume) == Some(epoch) { Ok(()) } else { Err(Error::Replaced) }
}

fn walk(path: &Path, visit: &mut dyn FnMut(&File) -> std::io::Result<()>) -> std::io::Result<()> {
    if path.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| walk(&entry?.path(), visit))?;
    }
    visit(&File::open(path)?)
}

/// The bytes of the copy on a volume. Files that a running database removes meanwhile are left out.
pub(crate) fn size(volume: &Path) -> u64 {
    let mut bytes = 0;
    visit_files(&volume.join("current"), &mut |_, len| bytes += len);
    bytes
}

/// Visit the path and the length of each file in a tree that may be changing.
fn visit_files(dir: &Path, visit: &mut dyn FnMut(&Path, u64)) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(about) if about.is_dir() => visit_files(&entry.path(), visit),
            Ok(about) => visit(&entry.path(), about.len()),
            Err(_) => {}
        }
    }
}

/// Start writeback of the large files that a program is writing into `dir`. Their dirty pages would otherwise fill the memory that the
/// job shares with the live database.
pub(crate) fn write_back_large(dir: &Path) {
    visit_files(dir, &mut |path, len| {
        if len >= 1 << 20 {
            let _ = File::open(path).and_then(|file| write_back(&file));
        }
    });
}

/// Start writeback of a file, without waiting for it.
pub(crate) fn write_back(file: &File) -> std::io::Result<()> {
    Ok(posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?)
}

impl Volume {
    /// Open the volume, waiting for an earlier job to release it.
    pub(crate) fn open(dir: &Path, vital: &'static str) -> Result<Volume> {
        let lock = File::open(dir).and_then(|lock| lock.lock().map(|()| lock)).tried("lock the volume")?;
        let mut volume = Volume { dir: dir.to_owned(), vital, copy: 0, epoch: None, _lock: lock };
        // An earlier job may have been killed between exchanging the copies and syncing the directory.
        os::file::sync_dir(dir)?;
        ["next", "sandbox"].iter().try_for_each(|name| clear(&dir.join(name)))?;
        let read = |name: &str| {
            os::file::read_if_exists(&dir.join(name))
                .map(|text| String::from_utf8_lossy(&text.unwrap_or_default()).into_owned())
        };
        let is_whole = volume.seal("current").try_exists().tried("inspect the volume")? && !volume.is_unfinished();
        volume.epoch = read("current/epoch")?.parse().ok().filter(|_| is_whole);
        let name = read("name")?;
        let known = if volume.epoch.is_some() { name.trim_end_matches(" filled") } else { &name }.parse().ok();
        volume.copy = known.unwrap_or_else(|| u32::try_from(os::entropy::seed() >> 32).expect("half of 64 bits"));
        if volume.name() != name {
            keep(&dir.join("name"), &volume.name())?;
        }
        if volume.epoch.is_none() && dir.join("current").exists() {
            log::warn!("the copy is damaged; moving it aside");
            volume.remove_lost_copy()?;
            fs::rename(dir.join("current"), dir.join("lost")).tried("move a damaged copy aside")?;
        }
        Ok(volume)
    }

    fn name(&self) -> String {
        format!("{}{}", self.copy, if self.epoch.is_some() { " filled" } else { "" })
    }

    fn seal(&self, copy: &str) -> PathBuf {
        self.dir.join(copy).join("database").join(self.vital).join(SEAL)
    }

    /// Fail if the volume's content has disappeared.
    pub(crate) fn check(&self) -> Result<()> {
        let proof = if self.epoch.is_some() { self.seal("current") } else { self.dir.join("name") };
        if matches!(proof.try_exists(), Ok(false)) { Err(Error::CopyLost) } else { Ok(()) }
    }

    /// From now on the copy counts as lost, unless [`Volume::finish`] is called.
    pub(crate) fn unfinish(&self) -> Result<()> {
        keep(&self.dir.join("current/unfinished"), "")
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        self.dir.join("current/unfinished").exists()
    }

    pub(crate) fn finish(&self) -> Result<()> {
        os::file::remove_if_exists(&self.dir.join("current/unfinished"))?;
        Ok(os::file::sync_dir(&self.dir.join("current"))?)
    }

    /// Bytes of the copy.
    pub(crate) fn size(&self) -> u64 {
        size(&self.dir)
    }

    pub(crate) fn remove_lost_copy(&self) -> Result<()> {
        clear(&self.dir.join("lost"))
    }

    /// Assign the copy to this epoch.
    pub(crate) fn relabel(&mut self, epoch: u64) -> Result<()> {
        keep(&self.dir.join("current/epoch"), &epoch.to_string()).map(|()| self.epoch = Some(epoch))
    }

    /// Build a new copy with `fill`, then replace the old one with it.
    pub(crate) fn replace(&mut self, epoch: u64, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let (next, current) = (self.dir.join("next"), self.dir.join("current"));
        let make = || {
            clear(&next)?;
            os::file::make_dir(&next.join("database"), 0o700)?;
            fill(&next.join("database"))?;
            fs::write(self.seal("next"), "")
                .and_then(|()| fs::write(next.join("epoch"), epoch.to_string()))
                .tried("seal the copy")?;
            walk(&next, &mut write_back).and_then(|()| walk(&next, &mut File::sync_all)).tried("sync the copy")?;
            let how = if current.exists() { RenameFlags::RENAME_EXCHANGE } else { RenameFlags::empty() };
            renameat2(AT_FDCWD, &next, AT_FDCWD, &current, how).tried("put the copy in place")
        };
        let made = make().and_then(|()| {
            self.epoch = Some(epoch);
            // This syncs the directory, too.
            keep(&self.dir.join("name"), &self.name()).and_then(|()| self.remove_lost_copy())
        });
        made.and(clear(&next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_keeps_its_name_exactly_as_long_as_its_copy() {
        let dir = testkit::TempDir::new("volume");
        let open = || Volume::open(dir.path(), "log").unwrap();
        let fill = |dir: &Path| fs::create_dir(dir.join("log")).tried("fill");
        let damages: [&dyn Fn(&Volume); 3] = [
            &|volume| volume.unfinish().unwrap(),
            &|_| clear(&dir.path().join("current/database/log")).unwrap(),
            &|_| clear(&dir.path().join("current")).unwrap(),
        ];
        for damage in damages {
            let name = open().copy;
            open().replace(7, fill).unwrap();
            open().replace(8, |_| Err(Error::NoBackup)).unwrap_err();
            let volume = open();
            assert_eq!((volume.copy, volume.epoch), (name, Some(7)));
            damage(&volume);
            drop(volume);
            let volume = open();
            assert!(volume.copy != name && volume.epoch.is_none());
        }
    }
}
