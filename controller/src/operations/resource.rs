//! Adds, rotates and removes a resource: observes, executes the step that `controller_core::resource_operation` decides, and
//! repeats.

mod move_in;
mod observe;
mod steps;

use std::time::Duration;

use api::controller::OperationRecord;
use api::objects::RESOURCE_OPERATIONS;
use controller_core::resource_operation::{Failure, Recovery, Step, recover};
use os::clock::WallTime;
use stdx::Instant;
use store_client::table::{Row, Table};
use types::app::App;
use types::move_in::MoveIn;
use types::operation::Operation as Listed;
use types::resource_operation::{OperationPhase, ResourceAction};
use types::{ApiError, Code};

use self::observe::{Memory, Snapshot};
use super::runner::{Open, Operation, State};
use crate::changes::resources::provider::{self, Rotation};
use crate::records::change::wording::APP;
use crate::records::change::{By, Caller, Change};
use crate::records::resources::{self, operation};
use crate::records::secrets;
use crate::records::state::Controller;

/// The bounds of the polling interval. It grows with the time spent waiting.
const POLL_MIN: Duration = Duration::from_millis(25);
const POLL_MAX: Duration = Duration::from_secs(1);

pub(super) struct ResourceChange {
    /// The ID of the operation's row.
    id: String,
    memory: Memory,
    mover: move_in::Mover,
    /// The time of the last step, and of the first of the consecutive errors.
    stepped_at: Instant,
    failing_since: Option<Instant>,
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

impl Operation for ResourceChange {
    type Record = OperationRecord;

    const NAME: &'static str = "resource";
    const TABLE: Table<OperationRecord> = RESOURCE_OPERATIONS;

    fn state(OperationRecord { operation, .. }: &OperationRecord) -> State {
        if !operation.phase.is_final() {
            return State::Open;
        }
        operation.finished_at.as_deref().and_then(WallTime::parse).map_or(State::Idle, State::Ended)
    }

    fn resume(controller: &Controller, row: &Row<OperationRecord>) -> Result<ResourceChange, ApiError> {
        count_attempt(controller, &row.id)?;
        let now = os::clock::now();
        let memory = Memory { credentials: None, progress_at: now };
        Ok(ResourceChange {
            id: row.id.clone(),
            memory,
            mover: move_in::Mover::new(),
            stepped_at: now,
            failing_since: None,
        })
    }

    fn step(&mut self, controller: &Controller, row: &Row<OperationRecord>) -> Result<Duration, ApiError> {
        if row.value.operation.phase == OperationPhase::Moving {
            return self.mover.step(controller, &self.id);
        }
        let snapshot = Snapshot::read(controller, &self.id, &self.memory)?;
        let Some(snapshot) = snapshot.filter(|snapshot| snapshot.step != Step::Done) else { return Ok(Duration::ZERO) };
        let now = os::clock::now();
        if snapshot.is_building() || snapshot.record.operation.phase != OperationPhase::Starting {
            self.memory.progress_at = now;
        }
        if snapshot.step == Step::Wait {
            self.failing_since = None;
            return Ok((now.since(self.stepped_at) / 40).clamp(POLL_MIN, POLL_MAX));
        }
        let caller = operation::caller(&snapshot.record);
        if let Err(error) = self.execute(controller, &caller, &snapshot) {
            let failure = Failure {
                is_transient: error.retryable,
                is_resumed: snapshot.record.attempts > 1,
                elapsed: os::clock::now().since(*self.failing_since.get_or_insert(now)),
            };
            match recover(snapshot.record.operation.action, snapshot.step, failure) {
                Recovery::Retry => return Err(error),
                Recovery::Fail => {
                    self.commit(controller, &caller, &snapshot, |now| Ok(steps::fail(now, error.clone())))?
                }
                Recovery::Undo => {
                    self.commit(controller, &caller, &snapshot, |now| steps::undo(controller, now, error.clone()))?;
                }
            }
        }
        self.failing_since = None;
        self.stepped_at = os::clock::now();
        if snapshot.step == Step::Provision {
            self.memory.progress_at = self.stepped_at;
        }
        Ok(Duration::ZERO)
    }

    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let rows = RESOURCE_OPERATIONS.list(&controller.store, &[app.id.as_str()])?.0.into_iter();
        let describe = |row: Row<OperationRecord>| {
            let operation = &row.value.operation;
            let purpose = purpose(operation.action);
            let moving = operation.moving();
            let progress = moving.map_or_else(|| format!("{:?}", operation.phase).to_lowercase(), MoveIn::summary);
            let is_unused = matches!(operation.phase, OperationPhase::Provisioning | OperationPhase::Starting);
            let listed = Listed {
                id: operation.id.clone(),
                summary: format!("{purpose} of resource {:.8}: {progress}", operation.resource.as_str()),
                created_by: operation.created_by.clone(),
                can_cancel: (is_unused && !row.value.preserves_data)
                    || is_before_loss(operation)
                    || moving.is_some_and(|moving| controller_core::move_in::can_cancel(moving.stage)),
                ..Listed::default()
            };
            (row, listed)
        };
        Ok(rows.filter(|row| !row.value.operation.phase.is_final()).map(describe).collect())
    }

    fn cancel(controller: &Controller, row: &Row<OperationRecord>, cause: ApiError) -> Result<Change, ApiError> {
        if row.value.operation.phase == OperationPhase::Moving {
            return move_in::cancel(controller, &row.id, cause);
        }
        let snapshot =
            Snapshot::read(controller, &row.id, &Memory { credentials: None, progress_at: os::clock::now() })?;
        match snapshot {
            None => Ok(Change::new()),
            Some(snapshot) if is_before_loss(&row.value.operation) => {
                let id = &row.value.operation.resource;
                Ok(steps::fail(
                    &snapshot,
                    cause.hint(format!("`slipway resource attach {id}` gives the app its variables again")),
                ))
            }
            Some(snapshot) => steps::undo(controller, &snapshot, cause),
        }
    }
}

/// Whether an operation is to take a resource from its app, and has not yet.
fn is_before_loss(operation: &types::resource_operation::ResourceOperation) -> bool {
    matches!(operation.action, ResourceAction::Remove | ResourceAction::Detach)
        && operation.phase == OperationPhase::Deploying
}

fn purpose(action: ResourceAction) -> &'static str {
    match action {
        ResourceAction::Add => "addition",
        ResourceAction::Attach => "attachment",
        ResourceAction::Detach => "detachment",
        ResourceAction::Rotate => "rotation",
        ResourceAction::Remove => "removal",
    }
}

/// A step's change with its words for the audit log.
fn described(change: Change, snapshot: &Snapshot) -> Change {
    change.described(format!("continued the {} of a resource of {APP}", purpose(snapshot.record.operation.action)))
}

impl ResourceChange {
    fn execute(&mut self, controller: &Controller, caller: &Caller, snapshot: &Snapshot) -> Result<(), ApiError> {
        let provider = || resources::find_provider(controller, snapshot.record.operation.provider.as_str());
        let external_id = snapshot.resource.as_ref().map_or("", |resource| &resource.external_id);
        match snapshot.step {
            Step::Provision => self.provision(controller, caller, snapshot),
            Step::IssueCredentials => {
                let env = provider::rotate(controller, caller, &provider()?, external_id, Rotation::Issue)?;
                self.memory.credentials = Some(env);
                Ok(())
            }
            Step::RevokeCredentials => {
                provider::rotate(controller, caller, &provider()?, external_id, Rotation::Revoke)?;
                self.commit(controller, caller, snapshot, |now| Ok(steps::finish(Change::new(), now)))
            }
            Step::Delete => {
                provider::remove(controller, &provider()?, external_id)?;
                self.commit(controller, caller, snapshot, |now| Ok(steps::deleted(now)))
            }
            _ => self.commit(controller, caller, snapshot, |now| steps::store_step(controller, now)),
        }
    }

    fn provision(&self, controller: &Controller, caller: &Caller, snapshot: &Snapshot) -> Result<(), ApiError> {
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
            let now = Snapshot::read(controller, &self.id, &self.memory)?;
            let change = now.map_or_else(|| Ok(Change::new()), |now| steps::provisioned(controller, &now, &made))?;
            Ok((described(change, snapshot), ()))
        });
        // A deposed leader can record nothing. If its successor has undone the operation, this call created the resource again.
        if recorded.is_err()
            && provider.built_in().is_none()
            && Snapshot::read(controller, &self.id, &self.memory)?.is_some_and(|now| {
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
        controller: &Controller,
        caller: &Caller,
        seen: &Snapshot,
        build: impl Fn(&Snapshot) -> Result<Change, ApiError>,
    ) -> Result<(), ApiError> {
        let committed = controller.writer.commit(By::Caller(caller), || {
            let now = Snapshot::read(controller, &self.id, &self.memory)?;
            let now = now.filter(|now| now.revision == seen.revision && now.step == seen.step);
            Ok((described(now.as_ref().map_or_else(|| Ok(Change::new()), &build)?, seen), ()))
        });
        committed.map(drop)
    }
}
