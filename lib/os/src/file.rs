//! Crash-safe file updates: the new content is written to a temporary file in the same directory, synced, then renamed over the old file.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A failed file operation.
#[derive(Debug, thiserror::Error)]
#[error("{action} {}", path.display())]
pub struct FileError {
    /// The operation, e.g. `write`.
    pub action: &'static str,
    /// The file's path.
    pub path: PathBuf,
    /// The kernel's error.
    pub source: io::Error,
}

/// Whether the content must be on the disk before the call returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Survives a power failure once the call has returned.
    Synced,
    /// Survives a crash of this process, and readers never see a partial write.
    Atomic,
}

/// Follows the target's name in the name of a temporary file.
const UNFINISHED: &str = ".new-";

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_path_buf();
    move |source| FileError { action, path, source }
}

/// Replace the file at `path`, with permission bits `mode`.
///
/// # Errors
/// If the file cannot be written. The old content stays intact.
pub fn replace(path: &Path, content: &[u8], mode: u32, durability: Durability) -> Result<(), FileError> {
    /// Two threads may replace one file at a time: the last rename wins, and both contents are whole.
    static SERIAL: AtomicU64 = AtomicU64::new(0);
    let mut new = path.as_os_str().to_owned();
    new.push(format!("{UNFINISHED}{}-{}", std::process::id(), SERIAL.fetch_add(1, Ordering::Relaxed)));
    let new = PathBuf::from(new);
    let placed = write_new(&new, content, mode, durability)
        .and_then(|()| fs::rename(&new, path).map_err(failed("rename over", path)));
    if placed.is_err() {
        // On a full disk it would occupy the remaining space.
        let _ = fs::remove_file(&new);
        return placed;
    }
    match path.parent() {
        Some(parent) if durability == Durability::Synced => sync_dir(parent),
        _ => Ok(()),
    }
}

/// Whether `name` is that of a temporary file with which [`replace`] writes the file named `target`. A crash can leave one behind.
#[must_use]
pub fn is_unfinished(name: &OsStr, target: &OsStr) -> bool {
    let rest = name.as_encoded_bytes().strip_prefix(target.as_encoded_bytes());
    rest.is_some_and(|rest| rest.starts_with(UNFINISHED.as_bytes()))
}

/// Remove the temporary files that interrupted replacements of `path` have left. The caller must be the file's only writer.
///
/// # Errors
/// If the directory cannot be listed, or a file cannot be removed.
pub fn remove_unfinished(path: &Path) -> Result<(), FileError> {
    let dir = parent(path);
    let target = path.file_name().unwrap_or_default();
    let entries = fs::read_dir(dir).map_err(failed("list", dir))?.flatten();
    entries
        .filter(|entry| is_unfinished(&entry.file_name(), target))
        .try_for_each(|entry| remove_if_exists(&entry.path()))
}

/// The directory that has `path` as an entry.
fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Make the creation, renaming or removal of `path` survive a power failure. Does nothing where a directory cannot be synced: if
/// the caller may write to it and not read it, or on some network file systems.
///
/// # Errors
/// If the sync fails.
pub fn sync_entry(path: &Path) -> Result<(), FileError> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match sync_dir(parent(path)) {
        Err(error) if matches!(error.source.kind(), PermissionDenied | InvalidInput | Unsupported) => Ok(()),
        synced => synced,
    }
}

/// Options to open a file for writing. A new file gets the permission bits `mode`, or on Windows the permissions of its directory.
#[must_use]
pub fn with_mode(mode: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    #[cfg(windows)]
    let _ = mode;
    options
}

/// Set permission bits. Windows has none.
///
/// # Errors
/// As `chmod(2)`.
pub fn set_mode(path: &Path, mode: u32) -> Result<(), FileError> {
    #[cfg(unix)]
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode))
        .map_err(failed("set the mode of", path))?;
    #[cfg(windows)]
    let _ = (path, mode);
    Ok(())
}

fn write_new(new: &Path, content: &[u8], mode: u32, durability: Durability) -> Result<(), FileError> {
    // A power cut may have left one with this name.
    let mut file = with_mode(mode).create(true).truncate(true).open(new).map_err(failed("create", new))?;
    file.write_all(content).map_err(failed("write", new))?;
    if durability == Durability::Synced {
        file.sync_all().map_err(failed("sync", new))?;
    }
    Ok(())
}

/// Sync a directory, so that its entries survive a power failure.
///
/// # Errors
/// When the directory cannot be opened or synced.
pub fn sync_dir(path: &Path) -> Result<(), FileError> {
    if cfg!(windows) {
        // A directory cannot be opened as a file there.
        return Ok(());
    }
    // The parent of a bare file name is empty.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    File::open(path).and_then(|dir| dir.sync_all()).map_err(failed("sync", path))
}

/// Read a whole file; `None` if it does not exist.
///
/// # Errors
/// Any I/O error other than a missing file.
pub fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path)(error)),
    }
}

/// Create a directory and its parents, with permission bits `mode` on the last one. An existing directory keeps its permissions: it may
/// belong to another program. New directories survive a power failure, as they must for a synced file in them to survive it.
///
/// # Errors
/// When it does not exist and cannot be created.
pub fn make_dir(path: &Path, mode: u32) -> Result<(), FileError> {
    let new: Vec<&Path> = path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    make_dir_unsynced(path, mode)?;
    new.into_iter().try_for_each(sync_entry)
}

/// Like [`make_dir`], for a directory that a power failure may remove.
///
/// # Errors
/// When it does not exist and cannot be created.
pub fn make_dir_unsynced(path: &Path, mode: u32) -> Result<(), FileError> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(failed("make directory", parent))?;
    }
    let builder = &mut fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, mode);
    match builder.create(path) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => return Ok(()),
        Err(error) => return Err(failed("make directory", path)(error)),
    }
    // Restore the bits that the umask cleared.
    set_mode(path, mode)
}

/// Remove a file. Succeeds if it does not exist.
///
/// # Errors
/// Any I/O error other than a missing file.
pub fn remove_if_exists(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(failed("remove", path)(error)),
    }
}

/// Whether an error means that the disk or the file system has lost what was stored.
#[must_use]
pub fn is_damage(error: &io::Error) -> bool {
    // Linux's EIO, and the EBADMSG and EUCLEAN by which its file systems report wrong checksums and structures.
    cfg!(target_os = "linux") && matches!(error.raw_os_error(), Some(5 | 74 | 117))
}

/// Raise the open file limit (by default 1,024) to the hard limit, and return it.
#[cfg(target_os = "linux")]
#[must_use]
pub fn allow_open() -> u64 {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return 1_024 };
    if soft >= hard {
        return soft;
    }
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(error) => {
            log::warn!(error:% = error; "cannot raise the limit of open files");
            soft
        }
    }
}

#[cfg(test)]
mod tests;
