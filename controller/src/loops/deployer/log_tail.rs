//! The log tail of the job that caused a rollback, for the deployment's error.

use std::sync::{Arc, OnceLock};

use controller_core::deployment::output::suggests_conflict;
use stdx::Instant;
use types::JobId;
use types::app::Deployment;

use super::Message;
use super::running::Context;
use crate::changes::log_tail;
use crate::limits::LAST_WORDS_WAIT;

/// The state of the log tail request.
#[derive(Debug, Default)]
pub(super) enum LogTail {
    /// None are to come, or the record has them.
    #[default]
    None,
    /// The job's host is asked, and has until then.
    Awaited(Instant),
    /// The error with them, which the record does not have yet.
    Received(String),
}

impl LogTail {
    /// Until when they are waited for, if they still are.
    pub(super) fn awaited(&self) -> Option<Instant> {
        match self {
            LogTail::Awaited(until) if os::clock::now() < *until => Some(*until),
            _ => None,
        }
    }
}

/// Ask the job's host on a thread of its own: one that does not answer must not hold up other deployments.
pub(super) fn ask(context: &Context<'_>, record: &Deployment, job: JobId) -> LogTail {
    let (controller, tell) = (Arc::clone(context.controller), context.tell.clone());
    let failed = record.clone();
    let listen = move || {
        let text = log_tail::explained(&controller, &failed, &job);
        // A deployer that is gone has no use for them.
        let _ = tell.send(Message::LogTail(failed.id, text));
    };
    match os::thread::spawn("last-words", listen) {
        Ok(_) => LogTail::Awaited(os::clock::now().after(LAST_WORDS_WAIT)),
        Err(error) => {
            log::warn!(deployment:% = record.id, error:% = error; "failed to start a log reader thread");
            LogTail::None
        }
    }
}

/// Find out on another thread whether a failed job's output suggests that it cannot run beside an old job.
pub(super) fn look_for_conflict(context: &Context<'_>, record: &Deployment, job: JobId) -> Arc<OnceLock<bool>> {
    let result = Arc::new(OnceLock::new());
    let (controller, record, found) = (Arc::clone(context.controller), record.clone(), Arc::clone(&result));
    let look = move || {
        found.get_or_init(|| log_tail::read(&controller, &record, &job).is_some_and(|log| suggests_conflict(&log)));
    };
    if let Err(error) = os::thread::spawn("conflict", look) {
        log::warn!(error:% = error; "failed to start a log reader thread");
    }
    result
}
