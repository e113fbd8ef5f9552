//! Admission control for connections and sessions.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use os::clock;

use crate::core::admit::{Counts, Quota};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Admits clients up to a quota.
#[derive(Clone, Debug)]
pub(crate) struct Gate {
    quota: Quota,
    counts: Arc<Mutex<Counts>>,
}

/// One admitted client. Dropping it frees the slot.
pub(crate) struct Ticket {
    gate: Gate,
    pub(crate) who: String,
}

impl Gate {
    pub(crate) fn new(quota: Quota) -> Gate {
        Gate { quota, counts: Arc::default() }
    }

    pub(crate) fn is_idle(&self) -> bool {
        lock(&self.counts).is_idle()
    }

    pub(crate) fn admit(&self, who: String) -> Option<Ticket> {
        let is_admitted = lock(&self.counts).admit(clock::now(), self.quota, &who);
        is_admitted.then(|| Ticket { gate: self.clone(), who })
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        lock(&self.gate.counts).leave(&self.who);
    }
}
