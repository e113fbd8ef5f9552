//! The builds in progress, for clients other than the one that started them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use types::ApiError;

use crate::cancel::Cancel;
use crate::output::Log;

/// The output and the cancellation of each running build, by its id.
#[derive(Default)]
pub struct RunningBuilds(Mutex<BTreeMap<String, (Log, Cancel)>>);

impl RunningBuilds {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, (Log, Cancel)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, build: &str, log: Log, cancel: Cancel) {
        self.all().insert(build.to_owned(), (log, cancel));
    }

    pub(crate) fn remove(&self, build: &str) {
        self.all().remove(build);
    }

    fn get(&self, build: &str) -> Result<(Log, Cancel), ApiError> {
        self.all().get(build).cloned().ok_or_else(|| ApiError::not_found("running build", build))
    }

    /// The output so far, in which secrets are not masked.
    ///
    /// # Errors
    /// If the build does not run here.
    pub fn output(&self, build: &str) -> Result<String, ApiError> {
        Ok(self.get(build)?.0.text())
    }

    /// Cancels a build, as its client's disconnect does.
    ///
    /// # Errors
    /// If the build does not run here.
    pub fn cancel(&self, build: &str) -> Result<(), ApiError> {
        self.get(build).map(|(_, cancel)| cancel.request())
    }
}
