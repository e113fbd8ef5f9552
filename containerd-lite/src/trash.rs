//! The controller's trash as the agent sees it, and the progress of `reclaim`, which purges it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use data_dir::inodes::Disk;
use host_types::{ApiError, HostId, VolumeName};
use os::clock::WallTime;
use store_client::StoreClient;

/// The time for which the host's status warns of an eviction. The event stays longer.
const WARNING_AGE: Duration = Duration::from_secs(24 * 3_600);

/// The entries that the warning names.
const NAMES_MAX: usize = 5;

/// The controller's trash. Its records contain apps, which the agent does not know.
pub trait Trash: std::fmt::Debug + Send + Sync {
    /// The entries that a host may evict.
    ///
    /// # Errors
    /// If the store does not respond.
    fn entries(&self, store: &StoreClient) -> Result<Vec<TrashEntry>, ApiError>;

    /// Mark an entry as evicted by `host`. Returns false if it has changed since it was read.
    ///
    /// # Errors
    /// If the store does not respond.
    fn evict(&self, store: &StoreClient, entry: &TrashEntry, host: &HostId) -> Result<bool, ApiError>;
}

/// An entry of the trash.
#[derive(Clone, Debug)]
pub struct TrashEntry {
    /// The id of its row.
    pub id: String,
    /// The revision at which it was read.
    pub revision: u64,
    /// Its type and name, for messages.
    pub name: String,
    /// The time of the deletion, in Unix milliseconds.
    pub deleted_ms: u64,
    /// Its volumes on all hosts.
    pub volumes: Vec<VolumeName>,
    /// Whether it keeps code in the blob store.
    pub has_blobs: bool,
}

/// The progress of the reclaim thread. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reclaimer(Arc<Mutex<Progress>>);

#[derive(Debug, Default)]
struct Progress {
    /// Whether the last attempt found nothing to purge, or failed.
    is_exhausted: bool,
    /// The latest evictions, oldest first.
    evicted: Vec<(WallTime, String)>,
}

impl Reclaimer {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Note whether the last attempt found nothing to purge, or failed.
    pub(crate) fn set_exhausted(&self, is_exhausted: bool) {
        self.progress().is_exhausted = is_exhausted;
    }

    /// Whether the eviction of an app must wait, because the trash may still free space. It never waits within the reserve.
    pub(crate) fn goes_first(&self, disk: Disk) -> bool {
        !self.progress().is_exhausted && !disk.is_full()
    }

    /// A clause for the host's warning, if entries were evicted recently.
    pub(crate) fn warning(&self) -> Option<String> {
        let progress = self.progress();
        let recent = progress.evicted.iter().filter(|(at, _)| os::clock::wall().since(*at) < WARNING_AGE);
        let names = Vec::from_iter(recent.map(|(_, name)| name.as_str())).join(", ");
        (!names.is_empty()).then(|| format!("the trash was purged early, most recently: {names}"))
    }

    pub(crate) fn record(&self, name: String) {
        let mut progress = self.progress();
        progress.evicted.push((os::clock::wall(), name));
        if progress.evicted.len() > NAMES_MAX {
            progress.evicted.remove(0);
        }
    }
}
