//! The request that starts an operation on a resource, and the operation's record in the store.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::access::Grant;
use types::resource_operation::{ResourceAction, ResourceOperation};

use crate::keyring::Confidential;

/// An operation to start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewResourceOperation {
    /// A UUID chosen by the client. Repeating the request with the same ID returns the same operation. Default: a new ID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The operation's purpose.
    pub action: ResourceAction,
    /// The provider's name or ID.
    pub provider: String,
    /// The resource's ID. Required for `rotate` and `remove`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// Settings that are passed to the provider. Only for `add`.
    #[serde(default)]
    pub config: serde_json::Value,
    /// The data that a new datastore takes over. Only for `add`, with a built-in provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_in: Option<NewMoveIn>,
}

/// The source of a database that is moved in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewMoveIn {
    /// The URL of a running server, or the name of the app's variable that has it. Without one, the client uploads a dump to the move's job.
    pub from: Option<Confidential>,
    /// Whether to finish as soon as the copy is ready. A dump always does.
    pub finish: bool,
}

/// An operation, with everything that another controller needs to resume it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationRecord {
    /// The part that the API returns.
    pub operation: ResourceOperation,
    /// The caller's permissions when the operation started.
    pub grant: Grant,
    /// The method and path of the request, for the audit log.
    pub request: String,
    /// The provider's settings as JSON, sealed with the operation's ID as the owner. Dropped after provisioning.
    #[serde(default)]
    pub config: Option<Confidential>,
    /// The names of the variables that the operation's releases changed.
    #[serde(default)]
    pub variables: BTreeSet<String>,
    /// The number of times that a controller has started to work on it.
    #[serde(default)]
    pub attempts: u32,
    /// Whether the resource's data must be preserved: a removal moves it to the trash, and a failed `add` leaves it attached.
    #[serde(default)]
    pub preserves_data: bool,
    /// The state of a move that the API does not show. Dropped when the move ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<crate::move_in::MoveInRecord>,
}
