//! The two files through which the job gets its orders and gives its reports. They are in memory, because an order has passwords.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::move_in::{ORDER_VARIABLE, Order, Outcome, Report};
use os::file::Durability;

use crate::error::{Error, refused};

/// The job's directory in memory.
pub(super) const DIR: &str = "/dev/shm";

const ORDER: &str = "/dev/shm/order.json";
const REPORT: &str = "/dev/shm/report.json";

/// The time for which the delivery of an order waits for its task to end.
const REPORT_WAIT: Duration = Duration::from_millis(500);

/// The interval at which the job looks for a new order. The app may be stopped while one waits.
const ORDER_POLL: Duration = Duration::from_millis(50);

/// The most notes in a report.
const NOTES_MAX: usize = 100;

fn read<T: serde::de::DeserializeOwned>(path: &str) -> Option<T> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

/// Pass the order in this process's environment to the job, and return the job's report.
///
/// # Errors
/// If there is no valid order, or it cannot be written.
pub fn deliver() -> Result<Report, Error> {
    let text = std::env::var(ORDER_VARIABLE).unwrap_or_default();
    let order: Order = serde_json::from_slice(text.as_bytes()).map_err(|_| refused(ORDER_VARIABLE, "is no order"))?;
    os::file::replace(Path::new(ORDER), text.as_bytes(), 0o600, Durability::Atomic)?;
    let has_ended = |report: &Report| report.serial == order.serial && report.outcome != Outcome::Working;
    let ended = os::clock::wait_for(REPORT_WAIT, || read(REPORT).filter(has_ended));
    Ok(ended.or_else(|| read(REPORT)).unwrap_or_default())
}

/// The latest order.
pub(super) fn order() -> Option<Order> {
    read(ORDER)
}

/// Wait for an order with another serial, or until `limit` has passed.
pub(super) fn await_order(serial: Option<u64>, limit: Duration) {
    let deadline = os::clock::now().after(limit);
    while os::clock::now() < deadline && order().map(|order| order.serial) == serial {
        os::clock::pause(ORDER_POLL);
    }
}

/// The job's report, with a count of the steps that have succeeded.
#[derive(Clone, Default)]
pub(super) struct Reporter(Arc<Mutex<(Report, u64)>>);

impl Reporter {
    fn lock(&self) -> std::sync::MutexGuard<'_, (Report, u64)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change(&self, edit: impl FnOnce(&mut Report)) {
        let mut state = self.lock();
        edit(&mut state.0);
        let json = serde_json::to_vec(&state.0).expect("a report is JSON");
        if let Err(error) = os::file::replace(Path::new(REPORT), &json, 0o600, Durability::Atomic) {
            log::warn!(error:% = os::text::chain(&error); "failed to write the report");
        }
    }

    pub(super) fn outcome(&self) -> Outcome {
        self.lock().0.outcome.clone()
    }

    pub(super) fn progress(&self) -> u64 {
        self.lock().1
    }

    /// Record that a step has succeeded, and will not be repeated after an error.
    pub(super) fn advance(&self) {
        self.lock().1 += 1;
        self.change(|report| report.error = None);
    }

    pub(super) fn begin(&self, serial: u64) {
        self.change(|report| {
            (report.serial, report.outcome) = (serial, Outcome::Working);
            (report.activity, report.error) = (String::new(), None);
        });
    }

    pub(super) fn working(&self, activity: &str) {
        self.change(|report| (report.outcome, report.activity) = (Outcome::Working, activity.to_owned()));
    }

    pub(super) fn done(&self) {
        self.advance();
        self.change(|report| (report.outcome, report.activity) = (Outcome::Done, String::new()));
    }

    /// Add a finding, unless the report has it.
    pub(super) fn note(&self, text: String) {
        self.change(|report| {
            if !report.notes.contains(&text) {
                report.notes.drain(..report.notes.len().saturating_sub(NOTES_MAX - 1));
                report.notes.push(text);
            }
        });
    }
}
