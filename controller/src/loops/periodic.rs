//! The leader's loops that make a pass at an interval, and the call by which a test makes one at once.
//!
//! No endpoint leads to that call: only the program that has started the controller has its [`Loops`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use store_client::{Changed, StoreClient};
use types::ApiError;

use super::failures::Failures;
use crate::records::state::Controller;

/// Interval between the passes of a loop that has no work.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_mins(1);

/// A periodic loop of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Loop {
    /// Collects garbage.
    Garbage,
    /// Converts the rows of earlier versions, and back.
    Migration,
    /// Starts the moves of volumes from draining hosts.
    Drains,
    /// Deletes marked resources at their providers.
    Resources,
    /// Purges expired entries of the trash.
    Trash,
    /// Reconciles the member slots of datastores.
    Slots,
    /// Looks for updates, and starts those of a window.
    Stack,
    /// Copies stack layers to a second host.
    Layers,
}

/// The cause of a pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Timer,
    /// [`Loops::run`]. The pass includes the work that the timer does only in some passes.
    Request,
}

type Pass = Box<dyn FnMut(&Controller, Trigger) -> Result<(), ApiError> + Send>;

/// The schedule and the work of a loop.
pub(super) struct Periodic {
    /// The delay before the first pass of a term.
    pub(super) first: Duration,
    pub(super) interval: Duration,
    /// The work in words, which follow "cannot" when a pass fails.
    pub(super) work: &'static str,
    pub(super) pass: Pass,
    pub(super) subject: Option<Subject>,
}

/// The rows that give a loop its work. Without work, it waits for a change of them.
#[derive(Clone, Copy)]
pub(super) struct Subject {
    pub(super) prefix: &'static str,
    pub(super) has_work: fn(&StoreClient) -> Result<bool, ApiError>,
}

/// Follows a [`Subject`].
struct Idleness {
    subject: Subject,
    changed: Changed,
    /// `None` after a change.
    has_work: Option<bool>,
}

impl Idleness {
    fn is_idle(&mut self, store: &StoreClient) -> bool {
        if self.changed.take() || self.has_work.is_none() {
            self.has_work = (self.subject.has_work)(store).ok();
        }
        self.has_work == Some(false)
    }

    fn wait(&mut self) {
        if self.changed.wait(IDLE_INTERVAL) {
            self.has_work = None;
        }
    }
}

/// A loop in one term. The lock keeps its passes from overlapping.
struct Running {
    controller: Arc<Controller>,
    pass: Mutex<(Pass, Failures)>,
}

impl Running {
    fn pass(&self, trigger: Trigger) -> Result<(), ApiError> {
        let (pass, failures) = &mut *self.pass.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = pass(&self.controller, trigger);
        failures.record(&self.controller.store, &outcome);
        outcome
    }
}

/// The periodic loops of one controller.
#[derive(Default)]
pub struct Loops {
    running: Mutex<BTreeMap<Loop, Weak<Running>>>,
}

impl Loops {
    /// Make a whole pass of a loop now, after any that is in progress. Returns its result, or `None` if this controller does not lead.
    pub fn run(&self, which: Loop) -> Option<Result<(), ApiError>> {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).get(&which)?.upgrade()?;
        if running.controller.shutdown.asked() {
            return None;
        }
        Some(running.pass(Trigger::Request))
    }

    /// Start a loop on a thread of its own, until the term ends.
    pub(super) fn start(&self, controller: &Arc<Controller>, which: Loop, periodic: Periodic) -> std::io::Result<()> {
        let Periodic { first, interval, work, pass, subject } = periodic;
        let follow = |subject: Subject| {
            let changed = controller.store.changed(&[subject.prefix], &controller.shutdown);
            changed.map(|changed| Idleness { subject, changed, has_work: None })
        };
        let mut idleness = subject.map(follow).transpose()?;
        let running =
            Arc::new(Running { controller: Arc::clone(controller), pass: Mutex::new((pass, Failures::new(work))) });
        self.running.lock().unwrap_or_else(PoisonError::into_inner).insert(which, Arc::downgrade(&running));
        os::thread::spawn(&format!("{which:?}").to_lowercase(), move || {
            let Controller { store, shutdown, .. } = &*running.controller;
            shutdown.wait_for(first);
            while !shutdown.asked() {
                let is_idle = idleness.as_mut().is_some_and(|idleness| idleness.is_idle(store));
                let has_passed = running.pass(Trigger::Timer).is_ok();
                shutdown.wait_for(os::clock::until_turn(interval));
                if is_idle
                    && has_passed
                    && let Some(idleness) = &mut idleness
                {
                    idleness.wait();
                }
            }
        })?;
        Ok(())
    }
}
