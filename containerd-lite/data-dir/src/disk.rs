//! Free space checks and file tree helpers.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use host_types::{ApiError, Code, Fault};
use nix::fcntl::AT_FDCWD;

use crate::inodes::{Disk, Inodes};
use crate::space::DiskSpace;
use crate::tree;

/// The disk has too little left.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// Too few bytes are free.
    #[error(
        "the disk of {} is full: {} MB are free and {} MB are kept for the platform",
        path.display(), free_bytes >> 20, reserve_bytes >> 20
    )]
    Space {
        /// A directory on the disk.
        path: PathBuf,
        /// Free bytes.
        free_bytes: u64,
        /// Bytes that must stay free.
        reserve_bytes: u64,
    },
    /// Too few inodes are free.
    #[error("the disk of {} is out of inodes: {free} are free and {reserve} are kept for the platform", path.display())]
    Inodes {
        /// A directory on the disk.
        path: PathBuf,
        /// Free inodes.
        free: u64,
        /// Inodes that must stay free.
        reserve: u64,
    },
}

impl DiskError {
    /// Its error code.
    #[must_use]
    pub fn fault(&self) -> Fault {
        match self {
            DiskError::Space { .. } => Fault::DiskFull,
            DiskError::Inodes { .. } => Fault::InodesExhausted,
        }
    }
}

impl From<DiskError> for ApiError {
    fn from(error: DiskError) -> ApiError {
        match error {
            DiskError::Space { .. } => ApiError::new(Code::DiskFull, error.to_string())
                .hint("free some space on that disk, or move the data directory to a larger one"),
            DiskError::Inodes { .. } => error.fault().error(error.to_string()),
        }
    }
}

/// The bytes and inodes of the disk that holds `path`.
///
/// # Errors
/// If the path does not exist.
pub fn sample(path: &Path) -> io::Result<Disk> {
    let stat = nix::sys::statvfs::statvfs(path)?;
    let block = stat.fragment_size();
    Ok(Disk {
        space: DiskSpace {
            free: stat.blocks_available().saturating_mul(block),
            all: stat.blocks().saturating_mul(block),
        },
        inodes: Inodes { free: stat.files_available(), all: stat.files() },
    })
}

/// Free and total space of the disk that holds `path`.
pub fn space(path: &Path) -> io::Result<DiskSpace> {
    sample(path).map(|disk| disk.space)
}

/// Free and total inodes of the disk that holds `path`.
pub fn inodes(path: &Path) -> io::Result<Inodes> {
    sample(path).map(|disk| disk.inodes)
}

/// Whether both paths exist and are on the same file system.
pub fn is_same(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    let device = |path: &Path| path.metadata().ok().map(|meta| meta.dev());
    device(one).is_some_and(|one| Some(one) == device(other))
}

/// Check that free space and inodes are above the platform's reserve before starting something new.
///
/// # Errors
/// With the free and the required space.
pub fn check_space(path: &Path) -> Result<(), DiskError> {
    must_be_free(path, DiskSpace::reserve, Inodes::reserve)
}

/// Check the higher threshold for tenants' volume copies, which must leave space for other apps.
///
/// # Errors
/// With the free and the required space.
pub fn check_tenant_reserve(path: &Path) -> Result<(), DiskError> {
    must_be_free(path, DiskSpace::tenant_reserve, Inodes::tenant_reserve)
}

fn must_be_free(path: &Path, bytes: fn(DiskSpace) -> u64, files: fn(Inodes) -> u64) -> Result<(), DiskError> {
    // If the free space cannot be read, the write itself will fail.
    let Ok(Disk { space, inodes }) = sample(path) else { return Ok(()) };
    if space.free < bytes(space) {
        return Err(DiskError::Space { path: path.to_path_buf(), free_bytes: space.free, reserve_bytes: bytes(space) });
    }
    if inodes.free < files(inodes) {
        return Err(DiskError::Inodes { path: path.to_path_buf(), free: inodes.free, reserve: files(inodes) });
    }
    Ok(())
}

/// Set the modification time to mark the path as recently used.
pub fn touch(path: &Path) {
    use nix::sys::stat::{UtimensatFlags, utimensat};
    use nix::sys::time::TimeSpec;
    // Only the order in which unnamed layers go depends on it.
    let _ = utimensat(AT_FDCWD, path, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW, UtimensatFlags::NoFollowSymlink);
}

/// Sync the file system that holds `path`: one call instead of one per file.
///
/// # Errors
/// The OS error.
pub fn sync_filesystem(path: &Path) -> io::Result<()> {
    let dir = File::open(path)?;
    nix::unistd::syncfs(dir.as_fd()).map_err(io::Error::from)
}

/// Remove a file or a tree, even one built by a hostile tenant. Succeeds if the path does not exist.
///
/// # Errors
/// The OS error.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    tree::remove(&AT_FDCWD, &CString::new(path.as_os_str().as_bytes())?)
}
