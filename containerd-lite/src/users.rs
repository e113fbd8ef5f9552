//! Allocates host uid ranges for the user namespaces of jobs: 65,536 ids per app, never shared between apps.
//!
//! Only running jobs use these ids: volumes store the ids seen inside the job, and a job's root file system is removed
//! with it. A range is therefore free once its app has no job on this host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use data_dir::stored::VERSION;
use host_types::AppId;
use os::file::{Durability, FileError};
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;

use crate::limits::{USER_RANGE, USER_RANGE_FIRST, USER_RANGES};

/// Failure to allocate a range.
#[derive(Debug, thiserror::Error)]
pub enum UserRangeError {
    /// All ranges are in use.
    #[error("all {USER_RANGES} ranges of user ids of this host are taken")]
    Exhausted,
    /// The allocation file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The allocation file is corrupt. Guessing could give two apps the same range.
    #[error("decode {}", path.display())]
    Decode {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: serde_json::Error,
    },
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    version: u32,
    apps: BTreeMap<AppId, u32>,
}

/// The ranges of one host. Clones share them.
#[derive(Clone, Debug)]
pub struct UserRanges {
    path: PathBuf,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Debug)]
struct Taken {
    apps: BTreeMap<AppId, u32>,
    /// Apps whose range was requested since the last [`UserRanges::begin_collection`].
    recent: BTreeSet<AppId>,
}

impl UserRanges {
    /// Load the allocations in `data_dir`.
    ///
    /// # Errors
    /// If the file exists and cannot be read.
    pub fn open(data_dir: &Path) -> Result<UserRanges, UserRangeError> {
        let path = data_dir.join("users.json");
        let stored: Stored = match os::file::read_if_exists(&path)? {
            Some(text) => {
                serde_json::from_slice(&text).map_err(|source| UserRangeError::Decode { path: path.clone(), source })?
            }
            None => Stored::default(),
        };
        let taken = Taken { apps: stored.apps, recent: BTreeSet::new() };
        Ok(UserRanges { path, taken: Arc::new(Mutex::new(taken)) })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first id of the app's range, shared by all its concurrent jobs.
    ///
    /// # Errors
    /// If no range is free or the allocation cannot be saved.
    pub fn base(&self, app: &AppId) -> Result<u32, UserRangeError> {
        let mut taken = self.taken();
        taken.recent.insert(app.clone());
        if let Some(place) = taken.apps.get(app) {
            return Ok(USER_RANGE_FIRST + place * USER_RANGE);
        }
        let used: BTreeSet<u32> = taken.apps.values().copied().into_set();
        let place = (0..USER_RANGES).find(|place| !used.contains(place)).ok_or(UserRangeError::Exhausted)?;
        let mut apps = taken.apps.clone();
        apps.insert(app.clone(), place);
        self.keep(&mut taken, apps)?;
        Ok(USER_RANGE_FIRST + place * USER_RANGE)
    }

    /// Begin a garbage collection. Call this before listing the apps that have jobs; ranges requested from here on are protected.
    pub fn begin_collection(&self) {
        self.taken().recent.clear();
    }

    /// Free the ranges of apps that are not `named`, and return their number.
    ///
    /// # Errors
    /// If the change cannot be saved; no range is then freed.
    pub fn free_unnamed(&self, named: &BTreeSet<AppId>) -> Result<usize, UserRangeError> {
        let mut taken = self.taken();
        let mut apps = taken.apps.clone();
        apps.retain(|app, _| named.contains(app) || taken.recent.contains(app));
        let freed = taken.apps.len() - apps.len();
        if freed > 0 {
            self.keep(&mut taken, apps)?;
        }
        Ok(freed)
    }

    /// Write to disk first: two apps must never share a range.
    fn keep(&self, taken: &mut Taken, apps: BTreeMap<AppId, u32>) -> Result<(), UserRangeError> {
        let stored = Stored { version: VERSION, apps };
        let text =
            serde_json::to_vec(&stored).map_err(|source| UserRangeError::Decode { path: self.path.clone(), source })?;
        os::file::replace(&self.path, &text, 0o600, Durability::Synced)?;
        taken.apps = stored.apps;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
