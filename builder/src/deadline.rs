//! The end of the time that a Dockerfile build has.

use std::time::Duration;

use os::clock;
use stdx::Instant;
use types::{ApiError, Fault};

use crate::cancel::Cancel;
use crate::context::Context;

pub(crate) struct Deadline<'a> {
    cancel: &'a Cancel,
    seconds: u64,
    end: Instant,
}

impl<'a> Deadline<'a> {
    pub(crate) fn start(context: &'a Context<'a>) -> Deadline<'a> {
        let seconds = context.builder.options.limits.seconds;
        Deadline { cancel: &context.cancel, seconds, end: clock::now().after(Duration::from_secs(seconds)) }
    }

    /// The seconds that are left. Fails if there are none, or if the build was cancelled.
    pub(crate) fn check(&self) -> Result<u64, ApiError> {
        self.cancel.check()?;
        Some(self.end.since(clock::now()).as_secs()).filter(|left| *left > 0).ok_or_else(|| timeout(self.seconds))
    }
}

/// The error for a build that has used up its time.
pub(crate) fn timeout(seconds: u64) -> ApiError {
    let limit = api::phases::duration(seconds * 1_000);
    Fault::LimitReached.error(format!("the build took longer than its limit of {limit}"))
}
