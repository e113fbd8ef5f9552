//! Operations that add, attach, rotate, detach or remove a resource. The controller runs each to its end, with or without the client.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::id::{AppId, DeploymentId, ProviderId, ResourceId};
use crate::move_in::MoveIn;

/// The purpose of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ResourceAction {
    /// Create a resource, and deploy the app with its variables.
    Add,
    /// Issue new credentials, deploy every attached app with them, and revoke the old ones.
    Rotate,
    /// Deploy the app without the resource's variables, and delete the resource.
    Remove,
    /// Give the app an existing resource, and deploy it with the resource's variables.
    Attach,
    /// Deploy the app without the resource's variables, and take the resource from it. The resource stays.
    Detach,
}

/// The progress of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationPhase {
    /// The provider is creating the resource.
    Provisioning,
    /// The new datastore does not accept writes yet.
    Starting,
    /// An `add` is moving a database in. Its `move_in` has the details.
    Moving,
    /// The apps are being deployed with the changed variables.
    Deploying,
    /// The provider is revoking the old credentials.
    Revoking,
    /// The provider is deleting the resource. This is also how a failed `add` is undone.
    Deleting,
    /// The operation succeeded.
    Complete,
    /// The operation failed. Its `error` gives the cause.
    Failed,
}

impl OperationPhase {
    /// Whether the operation has ended.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, OperationPhase::Complete | OperationPhase::Failed)
    }
}

/// A deployment that an operation started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationDeployment {
    /// The deployed app.
    pub app: AppId,
    /// The deployment's ID.
    pub id: DeploymentId,
}

/// An operation on a resource. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceOperation {
    /// The operation's ID, a UUID.
    pub id: String,
    /// The app for which it was started.
    pub app: AppId,
    /// Its purpose.
    pub action: ResourceAction,
    /// The resource's provider.
    pub provider: ProviderId,
    /// The resource. For `add`, it exists once provisioning has succeeded.
    pub resource: ResourceId,
    /// Its progress.
    pub phase: OperationPhase,
    /// The deployments that it has started, oldest first.
    #[serde(default)]
    pub deployments: Vec<OperationDeployment>,
    /// The progress of an `add` that moves a database in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_in: Option<MoveIn>,
    /// The cause of its failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
    /// The name of the caller that started it.
    pub created_by: String,
    /// The start time, in RFC 3339 format.
    pub created_at: String,
    /// The end time, in RFC 3339 format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<String>,
}

impl ResourceOperation {
    /// Its move, unless it has none or that has ended.
    #[must_use]
    pub fn moving(&self) -> Option<&MoveIn> {
        if self.phase == OperationPhase::Moving { self.move_in.as_ref() } else { None }
    }
}
