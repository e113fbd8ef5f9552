//! The disk interface of the log and snapshots: a directory of files that can be written, synced and renamed.
//!
//! [`Directory`] is the real implementation. The simulation has another, which drops unsynced data.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use nix::fcntl::{FallocateFlags, fallocate};

/// A directory. Names are durable after [`Disk::sync`], and a file's content after the file's own sync.
pub trait Disk: Debug + Send + Sync {
    /// List the file names.
    ///
    /// # Errors
    /// On a file system error.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Create or replace an empty file, with `bytes` preallocated.
    ///
    /// # Errors
    /// On a file system error, which leaves no file.
    fn create(&self, name: &str, bytes: u64) -> io::Result<Box<dyn DiskFile>>;
    /// Open an existing file.
    ///
    /// # Errors
    /// On a file system error.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Rename a file, replacing any file named `to`.
    ///
    /// # Errors
    /// On a file system error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Remove a file.
    ///
    /// # Errors
    /// On a file system error.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Make the file names durable.
    ///
    /// # Errors
    /// On a file system error.
    fn sync(&self) -> io::Result<()>;
    /// Create a durable file of `bytes` zeros, possibly in the background.
    fn fill(&self, name: &str, bytes: u64) -> Filling;
    /// A file's path, for messages.
    fn path(&self, name: &str) -> PathBuf;
}

/// An open file.
pub trait DiskFile: Debug + Send {
    /// The length in bytes.
    ///
    /// # Errors
    /// On a file system error.
    fn size(&self) -> io::Result<u64>;
    /// Fill `bytes` from `offset` on.
    ///
    /// # Errors
    /// On a file system error, or if the file is too short.
    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;
    /// Write `bytes` at `offset`.
    ///
    /// # Errors
    /// On a file system error. [`io::ErrorKind::StorageFull`] leaves the earlier content intact.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Truncate the file, or extend it with zeros.
    ///
    /// # Errors
    /// On a file system error.
    fn resize(&self, bytes: u64) -> io::Result<()>;
    /// Make all writes durable.
    ///
    /// # Errors
    /// After an error, the state of all writes since the last sync is unknown.
    fn sync(&self) -> io::Result<()>;
}

/// A handle to a file that [`Disk::fill`] is creating.
#[derive(Clone, Debug)]
pub struct Filling(Arc<AtomicU8>);

/// The progress of a [`Filling`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filled {
    /// In progress.
    Busy,
    /// Complete.
    Done,
    /// There was no space.
    Failed,
}

impl Filling {
    /// A handle in the given state.
    #[must_use]
    pub fn new(state: Filled) -> Filling {
        Filling(Arc::new(AtomicU8::new(state as u8)))
    }

    /// The current progress.
    #[must_use]
    pub fn state(&self) -> Filled {
        match self.0.load(Ordering::SeqCst) {
            0 => Filled::Busy,
            1 => Filled::Done,
            _ => Filled::Failed,
        }
    }

    fn end(&self, made: io::Result<()>, path: &Path) {
        let state = match made {
            Ok(()) => Filled::Done,
            Err(error) => {
                log::debug!(path:% = path.display(), error:% = error; "failed to reserve space for the log");
                Filled::Failed
            }
        };
        self.0.store(state as u8, Ordering::SeqCst);
    }
}

/// A directory of the real file system.
#[derive(Clone, Debug)]
pub struct Directory {
    path: PathBuf,
}

/// Zeros are written and synced in pieces, so that they do not hold up the log's own syncs for long.
const FILL_BYTES: usize = 512 * 1024;

impl Directory {
    /// The existing directory at `path`.
    #[must_use]
    pub fn new(path: &Path) -> Directory {
        Directory { path: path.to_path_buf() }
    }

    /// Write zeros to `file`, which is called `new`, and rename it to `name`.
    fn fill_now(&self, file: &dyn DiskFile, new: &str, name: &str, bytes: u64) -> io::Result<()> {
        let made = || {
            let zeros = vec![0; FILL_BYTES];
            let mut offset = 0;
            // Once the blocks are written, a later sync needs no file system metadata update.
            while offset < bytes {
                let piece = zeros.len().min(usize::try_from(bytes - offset).unwrap_or(usize::MAX));
                file.write_all_at(&zeros[..piece], offset)?;
                file.sync()?;
                offset += piece as u64;
            }
            self.rename(new, name)?;
            self.sync()
        };
        made().inspect_err(|_| {
            let _ = self.remove(new);
        })
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            names.extend(entry?.file_name().into_string());
        }
        names.sort();
        Ok(names)
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        let path = self.path(name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        let length = i64::try_from(bytes).map_err(io::Error::other)?;
        let allocated = match fallocate(&file, FallocateFlags::empty(), 0, length) {
            _ if bytes == 0 => Ok(()),
            // Some file systems cannot; then writing allocates, and the length is set all the same.
            Err(nix::Error::EOPNOTSUPP) => file.set_len(bytes),
            other => other.map_err(io::Error::from),
        };
        if let Err(error) = allocated {
            let _ = fs::remove_file(&path);
            return Err(error);
        }
        Ok(Box::new(Opened(Some(file))))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path(name))?;
        Ok(Box::new(Opened(Some(file))))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        // Hold the file open, so that the thread that closes it frees its space.
        let held = self.open(name);
        fs::remove_file(self.path(name))?;
        drop(held);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    fn fill(&self, name: &str, bytes: u64) -> Filling {
        let filling = Filling::new(Filled::Busy);
        let (directory, name, told) = (self.clone(), name.to_owned(), filling.clone());
        let new = format!("{name}.new");
        // The allocation is not left to the thread: until a full disk is known, any write may use up the reserve.
        let started = self.create(&new, bytes).and_then(|file| {
            os::thread::spawn("store-space", move || {
                told.end(directory.fill_now(&*file, &new, &name, bytes), &directory.path(&name));
            })
        });
        if let Err(error) = started {
            filling.end(Err(error), &self.path);
        }
        filling
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// A file of a [`Directory`].
///
/// Freeing a large file takes the file system a quarter of a second, and blocks the last close after the unlink. A
/// background thread does that close.
#[derive(Debug)]
struct Opened(Option<File>);

/// Smaller files are closed inline.
const LARGE_BYTES: u64 = 1 << 20;

impl Opened {
    fn file(&self) -> io::Result<&File> {
        self.0.as_ref().ok_or_else(|| io::Error::other("closed"))
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        let Some(file) = self.0.take() else { return };
        let frees = file.metadata().is_ok_and(|metadata| metadata.nlink() == 0 && metadata.len() >= LARGE_BYTES);
        if frees {
            // Without a thread it is closed here.
            let _ = os::thread::spawn("store-space", move || drop(file));
        }
    }
}

impl DiskFile for Opened {
    fn size(&self) -> io::Result<u64> {
        self.file()?.metadata().map(|metadata| metadata.len())
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.file()?.read_exact_at(bytes, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file()?.write_all_at(bytes, offset)
    }

    fn resize(&self, bytes: u64) -> io::Result<()> {
        self.file()?.set_len(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.file()?.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fill_reports_a_lack_of_space_before_it_returns() {
        let dir = testkit::TempDir::new("fill");
        let disk = Directory::new(dir.path());
        for _ in 0..100 {
            assert_eq!(disk.fill("reserve", 1 << 62).state(), Filled::Failed);
        }
        assert_eq!(disk.list().unwrap(), Vec::<String>::new());
    }
}
