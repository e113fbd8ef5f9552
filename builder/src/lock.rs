//! The lock that allows one build per app at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use os::clock;
use types::{ApiError, AppId, Fault};

use crate::cancel::Cancel;
use crate::limits::LOCK_TIMEOUT;
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The apps that are being built, each with the client that holds its lock.
#[derive(Clone, Default)]
pub(crate) struct BuildLocks(Arc<Mutex<BTreeMap<AppId, Cancel>>>);

/// The exclusive right to build an app and to change its source. Released on drop.
pub struct BuildLock<'a> {
    locks: &'a BuildLocks,
    app: AppId,
}

impl BuildLocks {
    fn holders(&self) -> MutexGuard<'_, BTreeMap<AppId, Cancel>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The lock, if it is free.
    pub(crate) fn try_acquire(&self, app: &AppId, cancel: &Cancel) -> Option<BuildLock<'_>> {
        let mut holders = self.holders();
        (!holders.contains_key(app)).then(|| {
            holders.insert(app.clone(), cancel.clone());
            BuildLock { locks: self, app: app.clone() }
        })
    }

    pub(crate) fn acquire(&self, app: &AppId, cancel: &Cancel, output: &Output<'_>) -> Result<BuildLock<'_>, ApiError> {
        let deadline = clock::now().after(LOCK_TIMEOUT);
        let mut is_reported = false;
        loop {
            cancel.check()?;
            if let Some(lock) = self.try_acquire(app, cancel) {
                return Ok(lock);
            }
            let Some(is_holder_cancelled) = self.holders().get(app).map(Cancel::is_cancelled) else { continue };
            if !is_holder_cancelled && clock::now() >= deadline {
                let error = Fault::PushUnderWay.error("another push or build of this app is in progress");
                return Err(ApiError { retryable: true, ..error });
            }
            if is_holder_cancelled && !std::mem::replace(&mut is_reported, true) {
                output.detail("waiting: an earlier build was cancelled and is being undone");
            }
            clock::pause(POLL_INTERVAL);
        }
    }
}

impl Drop for BuildLock<'_> {
    fn drop(&mut self) {
        self.locks.holders().remove(&self.app);
    }
}
