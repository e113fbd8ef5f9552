//! Operations that add, attach, rotate, detach or remove a resource. The controller runs each to its end, with or without the client.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::id::{AppId, DeploymentId, ProviderId, ResourceId};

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
