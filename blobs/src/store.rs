//! The blob directory: receiving, reading, listing and removing blobs.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use host_api::blobs::{Blob, Listing};
use host_types::{ApiError, Code, Digest};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use sha2::{Digest as _, Sha256};

use crate::limits::{BUFFER_BYTES, PAGE_MAX, SPACE_CHECK_BYTES, UPLOADS_MAX};

/// The blob directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("open the blob directory {}", dir.display())]
pub struct OpenStoreError {
    /// The directory.
    pub dir: PathBuf,
    /// The underlying error.
    pub source: io::Error,
}

/// A failure to store, read or remove a blob.
#[derive(Debug, thiserror::Error)]
pub enum StoreBlobError {
    /// The content does not match its digest.
    #[error("the content has digest {actual}, not {expected}")]
    Mismatch {
        /// The digest in the request.
        expected: Digest,
        /// The digest of the received content.
        actual: Digest,
    },
    /// The blob exceeds the size limit.
    #[error("the blob is over {max} bytes")]
    TooLarge {
        /// The limit in bytes.
        max: u64,
    },
    /// The disk has too little free space.
    #[error(
        "not enough disk space for the blob: {free} bytes are free and {reserve} are reserved for the rest of the \
     platform"
    )]
    NoSpace {
        /// Free bytes on the disk.
        free: u64,
        /// Bytes that must stay free.
        reserve: u64,
    },
    /// Too many uploads at once.
    #[error("{UPLOADS_MAX} uploads are already in progress")]
    Busy,
    /// The client aborted the upload.
    #[error("receive the blob")]
    Receive(#[source] io::Error),
    /// The disk failed.
    #[error("{action} {}", path.display())]
    Disk {
        /// The operation that failed.
        action: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl From<StoreBlobError> for ApiError {
    fn from(error: StoreBlobError) -> ApiError {
        let text = os::text::chain(&error);
        match error {
            StoreBlobError::Mismatch { .. } => ApiError::new(Code::Validation, text),
            StoreBlobError::TooLarge { .. } => ApiError::new(Code::OverLimit, text),
            StoreBlobError::NoSpace { .. } => {
                ApiError::new(Code::DiskFull, text).hint("free space on the disk under the data directory, or add some")
            }
            StoreBlobError::Busy => ApiError::retryable(Code::RateLimited, text),
            StoreBlobError::Receive(_) => ApiError::retryable(Code::Syntax, text),
            StoreBlobError::Disk { .. } => ApiError::new(Code::Internal, text),
        }
    }
}

/// The result of [`Store::verify`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Intact,
    /// The store does not have it, or has just set it aside.
    Absent,
    Interrupted,
}

/// A directory of blobs. A store and its successor share it while one replaces the other.
#[derive(Debug)]
pub struct Store {
    blobs: PathBuf,
    uploads: PathBuf,
    damaged: PathBuf,
    reserve_bytes: u64,
    blob_bytes_max: u64,
    /// Dropping this releases the directory lock.
    _lock: File,
    /// Held while a blob is renamed into place, touched or removed, so that a removal never deletes a blob that a PUT
    /// has just acknowledged.
    names: Mutex<File>,
    receiving: AtomicUsize,
}

/// The lock on names, against other threads and other processes.
struct Names<'a>(MutexGuard<'a, File>);

impl Drop for Names<'_> {
    fn drop(&mut self) {
        // Unlocking an open file does not fail.
        let _ = self.0.unlock();
    }
}

fn disk(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreBlobError {
    let path = path.to_path_buf();
    move |source| StoreBlobError::Disk { action, path, source }
}

/// Take a shared lock on the directory. Earlier versions take an exclusive one, because they clear all uploads and do not lock names.
fn lock(dir: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(dir.join("lock"))?;
    file.try_lock_shared().map_err(|error| match error {
        fs::TryLockError::WouldBlock => {
            io::Error::new(io::ErrorKind::ResourceBusy, "a blob store of an earlier version uses this directory")
        }
        fs::TryLockError::Error(error) => error,
    })?;
    Ok(file)
}

/// Remove the uploads that no running store holds a lock on.
fn remove_abandoned(uploads: &Path) -> io::Result<()> {
    for entry in fs::read_dir(uploads)? {
        let path = entry?.path();
        if !File::open(&path).is_ok_and(|file| file.try_lock().is_err()) {
            log::info!(path:% = path.display(); "unfinished upload removed");
            // The other store removes a failed upload without the lock.
            fs::remove_file(&path).or_else(|error| if path.exists() { Err(error) } else { Ok(()) })?;
        }
    }
    Ok(())
}

/// Whether a file has this digest. `None` if `pace`, which is that of [`Store::verify`], has ended the reading.
fn has_digest(
    file: &mut File,
    digest: &Digest,
    mut pace: Option<&mut dyn FnMut(usize) -> bool>,
) -> io::Result<Option<bool>> {
    if pace.is_some() {
        // Without this advice, the cache only hides the disk for longer.
        let _ = posix_fadvise(&*file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
    let mut hash = Sha256::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(Some(data_encoding::HEXLOWER.encode(&hash.finalize()) == digest.as_str())),
            Ok(got) => {
                hash.update(&buffer[..got]);
                if pace.as_mut().is_some_and(|pace| !pace(got)) {
                    return Ok(None);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if os::file::is_damage(&error) => return Ok(Some(false)),
            Err(error) => return Err(error),
        }
    }
}

impl Store {
    /// Open or create the directory, and remove unfinished uploads.
    ///
    /// # Errors
    /// If it cannot be created or read, or a store of an earlier version has locked it.
    pub fn open(dir: &Path, reserve_bytes: u64, blob_bytes_max: u64) -> Result<Store, OpenStoreError> {
        let failed = |source| OpenStoreError { dir: dir.to_path_buf(), source };
        let (blobs, uploads) = (dir.join("sha256"), dir.join("uploads"));
        fs::create_dir_all(&blobs).map_err(failed)?;
        let lock = lock(dir).map_err(failed)?;
        fs::create_dir_all(&uploads).map_err(failed)?;
        let names = File::open(&blobs).map_err(failed)?;
        names.lock().and_then(|()| remove_abandoned(&uploads)).and_then(|()| names.unlock()).map_err(failed)?;
        // An earlier store may have been killed between creating a directory and syncing it.
        for dir in [blobs.as_path(), dir] {
            File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)?;
        }
        Ok(Store {
            blobs,
            uploads,
            damaged: dir.join("damaged"),
            reserve_bytes,
            blob_bytes_max,
            _lock: lock,
            names: Mutex::new(names),
            receiving: AtomicUsize::new(0),
        })
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        let text = digest.as_str();
        self.blobs.join(text.get(..2).unwrap_or("00")).join(text)
    }

    fn names(&self) -> Result<Names<'_>, StoreBlobError> {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.lock().map_err(disk("lock", &self.blobs))?;
        Ok(Names(names))
    }

    /// Free bytes on the disk.
    ///
    /// # Errors
    /// If `statvfs` fails.
    pub fn free_bytes(&self) -> Result<u64, StoreBlobError> {
        Ok(self.disk_space()?.0)
    }

    /// Free and total bytes of the disk.
    ///
    /// # Errors
    /// If `statvfs` fails.
    pub fn disk_space(&self) -> Result<(u64, u64), StoreBlobError> {
        let stat = nix::sys::statvfs::statvfs(&self.blobs)
            .map_err(|errno| disk("read the free space of", &self.blobs)(io::Error::from(errno)))?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
        Ok((bytes(stat.blocks_available()), bytes(stat.blocks())))
    }

    fn check_space(&self, more: u64) -> Result<(), StoreBlobError> {
        let free = self.free_bytes()?;
        if free.saturating_sub(more) < self.reserve_bytes {
            return Err(StoreBlobError::NoSpace { free, reserve: self.reserve_bytes });
        }
        Ok(())
    }

    /// Store the bytes of `content`. `announced` is the length, if the client sent one. If the blob is here and intact,
    /// `content` is not read and the blob's age is reset.
    ///
    /// # Errors
    /// See [`StoreBlobError`]. A failed upload leaves no file behind.
    pub fn put(&self, digest: &Digest, announced: Option<u64>, content: &mut dyn Read) -> Result<Blob, StoreBlobError> {
        if self.verify(digest, None)? == Verdict::Intact
            && let Some(blob) = self.touch(digest)?
        {
            return Ok(blob);
        }
        if announced.is_some_and(|length| length > self.blob_bytes_max) {
            return Err(StoreBlobError::TooLarge { max: self.blob_bytes_max });
        }
        self.check_space(announced.unwrap_or(0))?;
        if self.receiving.fetch_add(1, Ordering::SeqCst) >= UPLOADS_MAX {
            self.receiving.fetch_sub(1, Ordering::SeqCst);
            return Err(StoreBlobError::Busy);
        }
        let upload = self.uploads.join(os::entropy::uuid());
        let stored = self.receive(digest, &upload, content);
        self.receiving.fetch_sub(1, Ordering::SeqCst);
        if stored.is_err() {
            // If this fails, the file is removed at the next start.
            let _ = fs::remove_file(&upload);
        }
        stored
    }

    fn touch(&self, digest: &Digest) -> Result<Option<Blob>, StoreBlobError> {
        let path = self.path(digest);
        let names = self.names()?;
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(disk("open", &path)(error)),
        };
        let now = os::clock::wall().unix_millis();
        let times = fs::FileTimes::new().set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_millis(now));
        file.set_times(times).map_err(disk("touch", &path))?;
        drop(names);
        // The upload that named the blob may have failed or been killed before it synced the name.
        sync(path.parent().unwrap_or(&self.blobs))?;
        let size = file.metadata().map_err(disk("stat", &path))?.len();
        Ok(Some(Blob { digest: digest.clone(), size, stored_ms: now }))
    }

    fn receive(&self, digest: &Digest, upload: &Path, content: &mut dyn Read) -> Result<Blob, StoreBlobError> {
        // A store that starts meanwhile must not find the file without its lock.
        let names = self.names()?;
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o400)
            .open(upload)
            .map_err(|error| self.write_failed("create", upload, error))?;
        file.lock().map_err(disk("lock", upload))?;
        drop(names);
        let mut hash = Sha256::new();
        let mut buffer = vec![0; BUFFER_BYTES];
        let (mut size, mut checked) = (0u64, 0u64);
        loop {
            let got = match content.read(&mut buffer) {
                Ok(0) => break,
                Ok(got) => got,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(StoreBlobError::Receive(error)),
            };
            size += got as u64;
            if size > self.blob_bytes_max {
                return Err(StoreBlobError::TooLarge { max: self.blob_bytes_max });
            }
            if size - checked >= SPACE_CHECK_BYTES {
                checked = size;
                self.check_space(0)?;
            }
            hash.update(&buffer[..got]);
            file.write_all(&buffer[..got]).map_err(|error| self.write_failed("write", upload, error))?;
        }
        let actual = data_encoding::HEXLOWER.encode(&hash.finalize());
        let actual = Digest::parse(&actual).expect("a SHA-256 in lower-case hexadecimal is a digest");
        if actual != *digest {
            return Err(StoreBlobError::Mismatch { expected: digest.clone(), actual });
        }
        file.sync_all().map_err(|error| self.write_failed("sync", upload, error))?;
        self.name(digest, upload)?;
        Ok(Blob { digest: digest.clone(), size, stored_ms: os::clock::wall().unix_millis() })
    }

    /// Durably rename a complete, synced upload to its final path.
    fn name(&self, digest: &Digest, upload: &Path) -> Result<(), StoreBlobError> {
        let path = self.path(digest);
        let bucket = path.parent().unwrap_or(&self.blobs);
        let _names = self.names()?;
        if !bucket.is_dir() {
            fs::create_dir_all(bucket).map_err(|error| self.write_failed("make", bucket, error))?;
            sync(&self.blobs)?;
        }
        fs::rename(upload, &path).map_err(|error| self.write_failed("rename to", &path, error))?;
        sync(bucket)?;
        self.remove_damaged(digest);
        Ok(())
    }

    fn remove_damaged(&self, digest: &Digest) {
        // There is usually none. One that stays is removed by the next repair.
        let _ = fs::remove_file(self.damaged.join(digest.as_str()));
    }

    /// Read a blob, and set it aside unless it matches its digest. With `pace`, it is read from the disk and not from the cache;
    /// that function gets the length of each piece, and returns whether to continue.
    pub(crate) fn verify(
        &self,
        digest: &Digest,
        pace: Option<&mut dyn FnMut(usize) -> bool>,
    ) -> Result<Verdict, StoreBlobError> {
        let Some((mut file, _)) = self.open_blob(digest)? else { return Ok(Verdict::Absent) };
        match has_digest(&mut file, digest, pace).map_err(disk("read", &self.path(digest)))? {
            Some(true) => Ok(Verdict::Intact),
            Some(false) => self.set_aside(digest, &file).map(|()| Verdict::Absent),
            None => Ok(Verdict::Interrupted),
        }
    }

    /// Take back a blob that was set aside if the disk has it intact, because only its cache or one read was wrong.
    pub(crate) fn take_back(&self, digest: &Digest) -> bool {
        let path = self.damaged.join(digest.as_str());
        let is_intact = File::open(&path).and_then(|mut file| has_digest(&mut file, digest, Some(&mut |_| true)));
        matches!(is_intact, Ok(Some(true))) && self.name(digest, &path).is_ok()
    }

    /// Move a damaged file out of the way, unless another reader has, and a good copy may have taken its name.
    fn set_aside(&self, digest: &Digest, file: &File) -> Result<(), StoreBlobError> {
        let path = self.path(digest);
        let _names = self.names()?;
        let inode = file.metadata().map_err(disk("stat", &path))?.ino();
        if !fs::metadata(&path).is_ok_and(|named| named.ino() == inode) {
            return Ok(());
        }
        log::warn!(blob:% = digest; "this host's copy of a blob is damaged, and is set aside");
        fs::create_dir_all(&self.damaged).map_err(disk("make", &self.damaged))?;
        fs::rename(&path, self.damaged.join(digest.as_str())).map_err(disk("set aside", &path))
    }

    /// The blobs that were set aside, and have not been replaced.
    pub(crate) fn damaged(&self) -> Vec<Digest> {
        let names = sorted_names(&self.damaged).unwrap_or_default();
        let mut digests = Vec::from_iter(names.iter().filter_map(|name| Digest::parse(name).ok()));
        // The store was killed after it had named a good copy.
        for digest in digests.extract_if(.., |digest| self.path(digest).exists()) {
            self.remove_damaged(&digest);
        }
        digests
    }

    /// Convert a write error. A full disk has its own variant.
    fn write_failed(&self, action: &'static str, path: &Path, error: io::Error) -> StoreBlobError {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                StoreBlobError::NoSpace { free: self.free_bytes().unwrap_or(0), reserve: self.reserve_bytes }
            }
            _ => disk(action, path)(error),
        }
    }

    /// The blob's file and length; `None` if it does not exist.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn open_blob(&self, digest: &Digest) -> Result<Option<(File, Blob)>, StoreBlobError> {
        let path = self.path(digest);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(disk("open", &path)(error)),
        };
        let found = file.metadata().map_err(disk("stat", &path))?;
        Ok(Some((file, describe(digest.clone(), &found))))
    }

    /// Remove a blob, unless it was stored or touched after `older_than_ms`. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn remove(&self, digest: &Digest, older_than_ms: Option<u64>) -> Result<Option<bool>, StoreBlobError> {
        let path = self.path(digest);
        let _names = self.names()?;
        self.remove_damaged(digest);
        let found = match fs::metadata(&path) {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(disk("stat", &path)(error)),
        };
        if older_than_ms.is_some_and(|limit| describe(digest.clone(), &found).stored_ms > limit) {
            return Ok(Some(false));
        }
        fs::remove_file(&path).map_err(disk("remove", &path))?;
        sync(path.parent().unwrap_or(&self.blobs))?;
        Ok(Some(true))
    }

    /// The blobs after `after`, in the order of their digests, at most `limit`.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn list(&self, after: Option<&Digest>, limit: usize) -> Result<Listing, StoreBlobError> {
        let limit = limit.clamp(1, PAGE_MAX);
        let first = after.and_then(|digest| digest.as_str().get(..2)).unwrap_or("");
        let mut blobs = Vec::new();
        for bucket in sorted_names(&self.blobs)?.iter().filter(|name| name.as_str() >= first) {
            for name in sorted_names(&self.blobs.join(bucket))? {
                let Ok(digest) = Digest::parse(&name) else { continue };
                if after.is_some_and(|after| digest <= *after) {
                    continue;
                }
                // Skip a blob that was removed in the meantime.
                let Ok(found) = fs::metadata(self.path(&digest)) else { continue };
                blobs.push(describe(digest, &found));
                if blobs.len() > limit {
                    blobs.truncate(limit);
                    let next = blobs.last().map(|blob| blob.digest.clone());
                    return Ok(Listing { blobs, next });
                }
            }
        }
        Ok(Listing { blobs, next: None })
    }
}

fn describe(digest: Digest, found: &fs::Metadata) -> Blob {
    let stored = found.modified().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let stored_ms = stored.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
    Blob { digest, size: found.len(), stored_ms }
}

fn sorted_names(dir: &Path) -> Result<Vec<String>, StoreBlobError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(disk("list", dir)(error)),
    };
    let mut names: Vec<String> =
        entries.filter_map(|entry| entry.ok().and_then(|entry| entry.file_name().into_string().ok())).collect();
    names.sort();
    Ok(names)
}

fn sync(dir: &Path) -> Result<(), StoreBlobError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(disk("sync", dir))
}
