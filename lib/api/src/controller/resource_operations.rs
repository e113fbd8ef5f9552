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
}
