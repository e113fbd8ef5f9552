//! Restores a snapshot as a new cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus_core::raft::{Member as Description, MemberId, MemberRole, Membership, SnapshotMeta};
use consensus_core::store::Store;

use crate::disk::{Directory, Disk};
use crate::replica::{StartError, write_identity, write_whole};
use crate::snapshot::{SnapshotError, load_file};
use crate::wal::{Identity, RESTORED_INDEX};

/// A failed restore.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot cannot be used.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// The directory is not empty, and might hold the last copy of the data.
    #[error("{} is not empty", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
}

fn directory_of(file: &Path) -> (Directory, String) {
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    (Directory::new(dir), file.file_name().unwrap_or_default().to_string_lossy().into_owned())
}

/// Read a whole snapshot and compare every checksum.
///
/// # Errors
/// See [`SnapshotError`].
pub fn check(file: &Path) -> Result<(), SnapshotError> {
    let (directory, name) = directory_of(file);
    load_file(&directory, &name, None).map(drop)
}

/// Restore a snapshot into `data_dir` as the only member of a new cluster, and return the revision. The cluster id is
/// new, so that no member of the old cluster mistakes it for its own.
///
/// # Errors
/// See [`RestoreError`].
pub fn restore(file: &Path, data_dir: &Path, name: &str) -> Result<u64, RestoreError> {
    let (directory, file) = directory_of(file);
    let (_, store) = load_file(&directory, &file, None)?;
    create(&store, data_dir, name, new_id())?;
    Ok(store.revision())
}

/// A random id for a cluster or a member: never 0, and positive as a signed number.
#[must_use]
pub fn new_id() -> u64 {
    (os::entropy::seed() >> 1).max(1)
}

/// Create the data directory of a cluster's only member.
pub(crate) fn create(store: &Store, data_dir: &Path, name: &str, cluster_id: u64) -> Result<(), RestoreError> {
    let failed = |error: os::file::FileError| StartError::Directory {
        action: error.action,
        path: error.path,
        source: error.source,
    };
    os::file::make_dir(data_dir, 0o700).map_err(failed)?;
    let disk: Arc<dyn Disk> = Arc::new(Directory::new(data_dir));
    if disk.list().map_or(true, |names| !names.is_empty()) {
        return Err(RestoreError::NotEmpty { path: data_dir.to_path_buf() });
    }
    let identity = Identity { cluster_id, member_id: new_id() };
    let own =
        Description { role: MemberRole::Voter, name: name.to_owned(), peer_urls: Vec::new(), client_urls: Vec::new() };
    let members = Membership { members: [(MemberId(identity.member_id), own)].into() };
    // Not the entry 0 that every log begins after: a member that joins must be given this snapshot.
    let meta = SnapshotMeta { index: RESTORED_INDEX, term: 1, membership: Arc::new(members) };
    write_whole(&disk, identity.cluster_id, &meta, store)?;
    Ok(write_identity(data_dir, identity.cluster_id, identity.member_id)?)
}
