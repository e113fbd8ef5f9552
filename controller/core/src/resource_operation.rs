//! Decides the next step of an operation that adds, attaches, rotates, detaches or removes a resource.
//!
//! ```text
//! add     Provisioning -> Starting -> Deploying -> Complete
//!              '------------'-----------'-> Deleting -> Failed       (undo)
//! rotate  Deploying -> Revoking -> Complete                          (or Failed: both credentials stay valid)
//! attach  Deploying -> Complete                                      (or Failed: it is attached, without its variables)
//! detach  Deploying -> Complete                                      (or Failed: it stays attached)
//! remove  Deploying -> Deleting -> Complete                          (or Failed: the resource stays)
//! ```
//! [`next`] depends only on the stored phase and on observations, so any controller can resume an operation at any time.
//! The shell commits each store step together with its phase, and only if [`next`] still returns that step. Provider steps are
//! idempotent and may be repeated after a crash.
//!
//! Invariants: a resource is not deleted while the app's release uses it, and old credentials are not revoked before every
//! attached app runs with the new ones. Tested with crashes at every step by `tests/it/resource_operations.rs`.

pub mod variables;

use alloc::vec::Vec;
use core::time::Duration;

use types::resource_operation::{OperationPhase, ResourceAction};

use crate::limits::{DATASTORE_STALL_MAX, OPERATION_RETRY_MAX};

/// The state of the resource's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// There is no record.
    Absent,
    /// The resource is in service.
    Present,
    /// The resource is marked for deletion.
    Marked,
}

/// Whether a new resource can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// It can. Resources of external providers always can.
    Ready,
    /// Not yet.
    Starting {
        /// The time since a member last made progress.
        stalled: Duration,
    },
    /// A member has failed.
    Broken,
}

/// An app whose variables the operation must change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// A deployment of the app is running or queued, whoever started it, or the jobs that one has replaced have not exited.
    pub is_busy: bool,
    /// The operation has started a deployment of the app.
    pub is_started: bool,
    /// The app has received the change.
    pub is_updated: bool,
}

/// The observations from which the next step follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The resource's record.
    pub resource: Presence,
    /// The resource's health. Read only in the phase `Starting`.
    pub readiness: Readiness,
    /// Whether this controller has fetched the new credentials of a rotation. They are held only in memory.
    pub has_credentials: bool,
    /// The attached apps to deploy, in order.
    pub targets: Vec<Target>,
}

/// The reason for which an operation cannot succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The resource was deleted by someone else.
    ResourceDeleted,
    /// The resource was detached from the app by someone else.
    Detached,
    /// A member of the new datastore failed.
    Broken,
    /// The new datastore made no progress for [`DATASTORE_STALL_MAX`].
    Stalled,
    /// The deployment of the target with this index failed or was reverted.
    NotDeployed(usize),
}

/// One step of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Provider: create the resource. Then record it, attach it and enter `Starting`.
    Provision,
    /// Provider: issue new credentials, or repeat the ones already issued.
    IssueCredentials,
    /// Provider: revoke the old credentials. Then finish.
    RevokeCredentials,
    /// Provider: delete the resource. Then drop its record and finish.
    Delete,
    /// Store: enter `Deploying`.
    BeginDeploying,
    /// Store: create a release for the target with this index, and start its deployment.
    Deploy(usize),
    /// Store: write the new credentials to the resource, and enter `Revoking`.
    SaveCredentials,
    /// Store: detach the resource from all apps, mark it for deletion or move it to the trash, and enter `Deleting`.
    MarkForDeletion,
    /// Store: take the resource from the app, and finish.
    Detach,
    /// Store: record the failure, detach the resource, mark it for deletion unless another app has it, and enter `Deleting`.
    Undo(Cause),
    /// Store: record the failure and enter `Failed`.
    Fail(Cause),
    /// Store: enter `Failed` if a failure is recorded, and `Complete` otherwise.
    Finish,
    /// Observe again later.
    Wait,
    /// The operation has ended.
    Done,
}

/// The phase in which an operation starts.
#[must_use]
pub fn first_phase(action: ResourceAction) -> OperationPhase {
    match action {
        ResourceAction::Add => OperationPhase::Provisioning,
        ResourceAction::Rotate | ResourceAction::Remove | ResourceAction::Attach | ResourceAction::Detach => {
            OperationPhase::Deploying
        }
    }
}

/// Whether an operation may start while another one runs on the same resource. A removal may cancel a slow `add`.
#[must_use]
pub fn may_overlap(running: ResourceAction, new: ResourceAction) -> bool {
    use ResourceAction::{Add, Attach, Detach, Remove};
    matches!((running, new), (Add, Remove | Attach | Detach) | (Attach | Detach, Attach | Detach))
}

/// The next step.
#[must_use]
pub fn next(action: ResourceAction, phase: OperationPhase, observed: &Observed) -> Step {
    match phase {
        OperationPhase::Complete | OperationPhase::Failed => Step::Done,
        // `move_in` decides until it completes the operation, or has it undone.
        OperationPhase::Moving => Step::Wait,
        // Even if the app is gone: an earlier attempt may have created the resource, and only the provider knows its ID.
        OperationPhase::Provisioning => Step::Provision,
        OperationPhase::Deleting if observed.resource == Presence::Marked => Step::Delete,
        OperationPhase::Deleting => Step::Finish,
        _ if observed.resource != Presence::Present => match action {
            ResourceAction::Remove | ResourceAction::Detach => Step::Finish,
            ResourceAction::Add | ResourceAction::Attach | ResourceAction::Rotate => Step::Fail(Cause::ResourceDeleted),
        },
        // Detaching a resource is a request to preserve it.
        _ if matches!(action, ResourceAction::Add | ResourceAction::Attach) && observed.targets.is_empty() => {
            Step::Fail(Cause::Detached)
        }
        OperationPhase::Starting => match observed.readiness {
            Readiness::Ready => Step::BeginDeploying,
            Readiness::Broken => Step::Undo(Cause::Broken),
            Readiness::Starting { stalled } if stalled > DATASTORE_STALL_MAX => Step::Undo(Cause::Stalled),
            Readiness::Starting { .. } => Step::Wait,
        },
        OperationPhase::Deploying => deploy(action, observed),
        OperationPhase::Revoking => Step::RevokeCredentials,
    }
}

fn deploy(action: ResourceAction, observed: &Observed) -> Step {
    if action == ResourceAction::Rotate && !observed.has_credentials {
        return Step::IssueCredentials;
    }
    for (index, target) in observed.targets.iter().enumerate() {
        let cause = Cause::NotDeployed(index);
        return match (action, target) {
            (ResourceAction::Add | ResourceAction::Attach, Target { is_updated: true, .. }) => continue,
            // Another deployment may bring a release that still needs the resource or its old credentials.
            (_, Target { is_busy: true, .. }) => Step::Wait,
            (_, Target { is_updated: true, .. }) => continue,
            (_, Target { is_started: false, .. }) => Step::Deploy(index),
            (ResourceAction::Add, _) => Step::Undo(cause),
            _ => Step::Fail(cause),
        };
    }
    match action {
        ResourceAction::Add | ResourceAction::Attach => Step::Finish,
        ResourceAction::Detach => Step::Detach,
        ResourceAction::Rotate => Step::SaveCredentials,
        ResourceAction::Remove => Step::MarkForDeletion,
    }
}

/// A step that returned an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Whether the error is retryable.
    pub is_transient: bool,
    /// The operation was taken over after a controller stopped.
    pub is_resumed: bool,
    /// The time since the first of the consecutive errors.
    pub elapsed: Duration,
}

/// The response to a step's error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Observe and decide again.
    Retry,
    /// As [`Step::Undo`], with the error as the cause.
    Undo,
    /// As [`Step::Fail`], with the error as the cause.
    Fail,
}

/// Decide how to continue after `step` returned an error.
#[must_use]
pub fn recover(action: ResourceAction, step: Step, failure: Failure) -> Recovery {
    let may_succeed = match step {
        // After a reboot the provider may still be starting, and may hold the result of the interrupted attempt.
        Step::Provision | Step::IssueCredentials => failure.is_transient || failure.is_resumed,
        Step::RevokeCredentials => true,
        Step::Deploy(_) => failure.is_transient,
        // The resource is marked for deletion, so the garbage collector retries.
        Step::Delete => return Recovery::Fail,
        // The other steps only write to the store, which recording a failure would need as well.
        _ => return Recovery::Retry,
    };
    match action {
        _ if may_succeed && failure.elapsed < OPERATION_RETRY_MAX => Recovery::Retry,
        ResourceAction::Add => Recovery::Undo,
        ResourceAction::Rotate | ResourceAction::Remove | ResourceAction::Attach | ResourceAction::Detach => {
            Recovery::Fail
        }
    }
}
