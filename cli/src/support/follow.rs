//! Follows work that the cluster carries out without this command.

use std::time::Duration;

use anyhow::Result;
use api::controller as endpoints;
use rpc::{CallError, Client};
use stdx::Instant;
use types::Code;
use types::app::App;
use types::operation::Operation;

use crate::support::terminal::{self, Farewell};

/// The bounds of the polling interval. It grows with the time spent waiting.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);

/// The time for which an unreachable controller is waited for. One that is being replaced is back much sooner.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

/// Polls one piece of work, also across restarts of the controller. While it exists, Ctrl-C says what becomes of the work.
pub(crate) struct Follower {
    /// The statement that the work continues, with the commands that show and cancel it.
    sequel: String,
    start: Instant,
    _farewell: Farewell,
}

impl Follower {
    pub(crate) fn new(sequel: String) -> Follower {
        let text = sequel.clone();
        Follower::withdrawing(sequel, move || text.clone())
    }

    /// A follower of work that must not begin after its command was interrupted. `withdraw` returns the outcome, in words.
    pub(crate) fn withdrawing(sequel: String, withdraw: impl Fn() -> String + Send + 'static) -> Follower {
        Follower { sequel, start: os::clock::now(), _farewell: terminal::on_interrupt(Box::new(withdraw)) }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        os::clock::now().since(self.start)
    }

    /// Read the work's state, and repeat that while the controller is away.
    pub(crate) fn read<T>(&self, call: impl FnMut() -> Result<T, CallError>) -> Result<T> {
        self.repeat(|error| !error.retryable && error.code.status() < 500, call)
    }

    /// Make a call that lasts until the work ends, and repeat it while the controller is away.
    pub(crate) fn await_end<T>(&self, call: impl FnMut() -> Result<T, CallError>) -> Result<T> {
        self.repeat(|error| !error.retryable, call)
    }

    fn repeat<T>(
        &self,
        is_final: fn(&types::ApiError) -> bool,
        mut call: impl FnMut() -> Result<T, CallError>,
    ) -> Result<T> {
        let mut failing_since = None;
        loop {
            let start = os::clock::now();
            let outcome = call();
            let now = os::clock::now();
            // A call that has lasted was served, so outages do not add up.
            failing_since.take_if(|_| now.since(start) > OUTAGE_MAX * 3 / 4);
            match outcome {
                Ok(state) => return Ok(state),
                Err(CallError::Refused(error)) if is_final(&error) => return Err(error.into()),
                Err(_) if now.since(*failing_since.get_or_insert(now)) < OUTAGE_MAX => os::clock::pause(POLL_MIN * 3),
                Err(error) => return Err(types::ApiError::from(error).also(&self.sequel).into()),
            }
        }
    }

    /// Wait for the polling interval, and read the state.
    pub(crate) fn poll<T>(&self, call: impl FnMut() -> Result<T, CallError>) -> Result<T> {
        os::clock::pause((self.elapsed() / 40).clamp(POLL_MIN, POLL_MAX));
        self.read(call)
    }
}

/// The operations of an app that have not ended. A controller of an older version lists none.
pub(crate) fn operations(controller: &Client, app: &App) -> Result<Vec<Operation>> {
    match controller.call(&endpoints::OPERATIONS, &[app.id.as_str()], &()) {
        Err(error) if error.code() == Some(Code::NoSuchEndpoint) => Ok(Vec::new()),
        listed => Ok(listed?),
    }
}
