//! Runs one resource operation: observes, executes the step that the core decides, and repeats.

use std::time::Duration;

use api::objects::RESOURCE_OPERATIONS;
use controller_core::resource_operation::{Failure, Recovery, Step, recover};
use stdx::Instant;
use types::resource_operation::OperationPhase;
use types::{ApiError, Code};

use super::observe::{Memory, Snapshot};
use super::steps;
use crate::changes::resources::provider::{self, Rotation};
use crate::records::change::{By, Caller, Change};
use crate::records::resources::{self, operation};
use crate::records::secrets;
use crate::records::state::Controller;

/// The bounds of the polling interval. It grows with the time spent waiting.
const POLL_MIN: Duration = Duration::from_millis(25);
const POLL_MAX: Duration = Duration::from_secs(1);

/// The delay after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

struct Runner<'a> {
    controller: &'a Controller,
    /// The ID of the operation's row.
    id: &'a str,
    memory: Memory,
    /// The time of the last step, and of the first of the consecutive errors.
    stepped_at: Instant,
    failing_since: Option<Instant>,
}

/// Run until the operation ends, this controller loses the leadership, or it shuts down.
pub(super) fn run(controller: &Controller, id: &str) {
    // If this fails, the supervisor starts another thread.
    if let Err(error) = count_attempt(controller, id) {
        log::warn!(operation = id, error:% = error; "resource operation not started; retrying");
        return;
    }
    let now = os::clock::now();
    let memory = Memory { credentials: None, progress_at: now };
    let mut runner = Runner { controller, id, memory, stepped_at: now, failing_since: None };
    loop {
        let delay = runner.advance().unwrap_or_else(|error| {
            log::warn!(operation = id, error:% = error; "step of a resource operation failed; retrying");
            Some(RETRY_DELAY)
        });
        if delay.is_none_or(|delay| controller.shutdown.asked() || controller.shutdown.wait_for(delay)) {
            return;
        }
    }
}

fn count_attempt(controller: &Controller, id: &str) -> Result<(), ApiError> {
    let counted = controller.writer.commit(By::Platform, || {
        let record = RESOURCE_OPERATIONS.get(&controller.store, &[id])?.map(|row| row.value);
        let Some(mut record) = record.filter(|record| !record.operation.phase.is_final()) else {
            return Ok((Change::new(), ()));
        };
        record.attempts = record.attempts.saturating_add(1);
        Ok((operation::put(Change::new(), &record), ()))
    });
    counted.map(drop)
}

impl Runner<'_> {
    /// Take one step. Returns the delay before the next one, or `None` to stop.
    fn advance(&mut self) -> Result<Option<Duration>, ApiError> {
        let Some(snapshot) = Snapshot::read(self.controller, self.id, &self.memory)? else { return Ok(None) };
        if snapshot.step == Step::Done {
            return Ok(None);
        }
        self.controller.store.check_term()?;
        let now = os::clock::now();
        if snapshot.is_building() || snapshot.record.operation.phase != OperationPhase::Starting {
            self.memory.progress_at = now;
        }
        if snapshot.step == Step::Wait {
            self.failing_since = None;
            return Ok(Some((now.since(self.stepped_at) / 40).clamp(POLL_MIN, POLL_MAX)));
        }
        let caller = operation::caller(&snapshot.record);
        if let Err(error) = self.execute(&caller, &snapshot) {
            let failure = Failure {
                is_transient: error.retryable,
                is_resumed: snapshot.record.attempts > 1,
                elapsed: os::clock::now().since(*self.failing_since.get_or_insert(now)),
            };
            match recover(snapshot.record.operation.action, snapshot.step, failure) {
                Recovery::Retry => return Err(error),
                Recovery::Fail => self.commit(&caller, &snapshot, |now| Ok(steps::fail(now, error.clone())))?,
                Recovery::Undo => {
                    self.commit(&caller, &snapshot, |now| steps::undo(self.controller, now, error.clone()))?;
                }
            }
        }
        self.failing_since = None;
        self.stepped_at = os::clock::now();
        if snapshot.step == Step::Provision {
            self.memory.progress_at = self.stepped_at;
        }
        Ok(Some(Duration::ZERO))
    }

    fn execute(&mut self, caller: &Caller, snapshot: &Snapshot) -> Result<(), ApiError> {
        let controller = self.controller;
        let provider = || resources::find_provider(controller, snapshot.record.operation.provider.as_str());
        let external_id = snapshot.resource.as_ref().map_or("", |resource| &resource.external_id);
        match snapshot.step {
            Step::Provision => self.provision(caller, snapshot),
            Step::IssueCredentials => {
                let env = provider::rotate(controller, caller, &provider()?, external_id, Rotation::Issue)?;
                self.memory.credentials = Some(env);
                Ok(())
            }
            Step::RevokeCredentials => {
                provider::rotate(controller, caller, &provider()?, external_id, Rotation::Revoke)?;
                self.commit(caller, snapshot, |now| Ok(steps::finish(Change::new(), now)))
            }
            Step::Delete => {
                provider::remove(controller, &provider()?, external_id)?;
                self.commit(caller, snapshot, |now| Ok(steps::deleted(now)))
            }
            _ => self.commit(caller, snapshot, |now| steps::store_step(controller, now)),
        }
    }

    fn provision(&self, caller: &Caller, snapshot: &Snapshot) -> Result<(), ApiError> {
        let controller = self.controller;
        let operation = &snapshot.record.operation;
        let mut config = snapshot.record.config.clone().map(|config| config.0);
        secrets::open_texts(controller, &operation.id, config.iter_mut())?;
        let config = serde_json::from_str(&config.unwrap_or_default()).map_err(|_| {
            ApiError::new(Code::SecretKeyMissing, "the key that sealed the resource's settings is gone")
                .hint("run the command again")
        })?;
        let provider = resources::find_provider(controller, operation.provider.as_str())?;
        let made = provider::make(controller, caller, &provider, &operation.resource, &config)?;
        let recorded = controller.writer.commit(By::Caller(caller), || {
            let now = Snapshot::read(controller, self.id, &self.memory)?;
            Ok((now.map_or_else(|| Ok(Change::new()), |now| steps::provisioned(controller, &now, &made))?, ()))
        });
        // A deposed leader can record nothing. If its successor has undone the operation, this call created the resource again.
        if recorded.is_err()
            && provider.built_in().is_none()
            && Snapshot::read(controller, self.id, &self.memory)?.is_some_and(|now| {
                now.step == Step::Done && now.resource.is_none() && now.record.operation.error.is_some()
            })
        {
            provider::remove(controller, &provider, &made.id)?;
        }
        // The resource exists, so giving up without a record of it would leak it.
        recorded.map(drop).map_err(|error| ApiError { retryable: true, ..error })
    }

    /// Commit a change if the operation and its next step are still those of `seen`. The writer orders this with every
    /// other change of any controller, so the decision holds at the moment of the commit.
    fn commit(
        &self,
        caller: &Caller,
        seen: &Snapshot,
        build: impl Fn(&Snapshot) -> Result<Change, ApiError>,
    ) -> Result<(), ApiError> {
        let committed = self.controller.writer.commit(By::Caller(caller), || {
            let now = Snapshot::read(self.controller, self.id, &self.memory)?;
            let now = now.filter(|now| now.revision == seen.revision && now.step == seen.step);
            Ok((now.as_ref().map_or_else(|| Ok(Change::new()), &build)?, ()))
        });
        committed.map(drop)
    }
}
