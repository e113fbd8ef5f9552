//! The tasks in progress. One can outlast its call, and the tool `wait` then gets its outcome.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use os::signal::Shutdown;

use super::results::Reading;
use super::task::Output;

/// The tasks that may run at once, and the ended ones whose outcomes are kept.
const RUNNING_MAX: usize = 8;
const ENDED_MAX: usize = 16;

pub(super) struct Work {
    pub(super) tool: &'static str,
    pub(super) reading: Reading,
    pub(super) start: stdx::Instant,
    pub(super) cancel: Shutdown,
    /// The app of the preview that it deploys, once that exists.
    pub(super) preview: OnceLock<String>,
    pub(super) output: OnceLock<Output>,
}

#[derive(Default)]
pub(super) struct Works {
    last: u64,
    by_id: BTreeMap<u64, Arc<Work>>,
}

impl Works {
    pub(super) fn begin(&mut self, tool: &'static str, reading: Reading) -> Result<(u64, Arc<Work>), String> {
        let (ended, running): (Vec<u64>, Vec<u64>) =
            self.by_id.keys().partition(|id| self.by_id[id].output.get().is_some());
        if running.len() >= RUNNING_MAX {
            return Err(format!("{RUNNING_MAX} tasks are running; call wait with one of the ids {running:?}"));
        }
        ended.iter().rev().skip(ENDED_MAX).for_each(|id| self.forget(*id));
        self.last += 1;
        let work = Arc::new(Work {
            tool,
            reading,
            start: os::clock::now(),
            cancel: Shutdown::new(),
            preview: OnceLock::new(),
            output: OnceLock::new(),
        });
        self.by_id.insert(self.last, Arc::clone(&work));
        Ok((self.last, work))
    }

    /// The task with an id, or else the latest.
    pub(super) fn find(&self, id: Option<u64>) -> Result<(u64, Arc<Work>), String> {
        let found = id.map_or(self.by_id.last_key_value(), |id| self.by_id.get_key_value(&id));
        let (id, work) = found
            .ok_or("this server has no such task; the tool history shows the outcomes of builds and deployments")?;
        Ok((*id, Arc::clone(work)))
    }

    pub(super) fn forget(&mut self, id: u64) {
        self.by_id.remove(&id);
    }

    pub(super) fn cancel_all(&self) {
        self.by_id.values().for_each(|work| work.cancel.ask());
    }
}

impl Work {
    /// The result of a call that ends before its task.
    pub(super) fn pending(&self, id: u64) -> String {
        let state = match self.preview.get() {
            Some(app) => format!("The preview is the app {app}. It is still building or deploying"),
            None => format!("{} is still running", self.tool),
        };
        let seconds = os::clock::now().since(self.start).as_secs();
        format!(
            "{state} after {seconds} s, and continues while this server runs. Call wait with id {id} for the outcome; do not start it again."
        )
    }
}
