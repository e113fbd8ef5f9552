//! Differences between releases, previews of changes, and the history of config variables.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::Strategy;
use types::{ProcessType, ReleaseId};

use super::bodies::NewRelease;
use super::null::or_null;

/// One difference between two releases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The path of the field: `env.DATABASE_URL`, `processes.web.resources.memory_bytes`, `meta.git.commit`.
    pub what: String,
    /// The old value; absent if the field was added. Values of config variables are `[hidden]` unless requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// The new value; absent if the field was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// The differences between two releases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Changes {
    /// The version number of the first release, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The version number of the second release.
    pub to: u64,
    /// The differences, by field.
    pub differences: Vec<Difference>,
}

/// A config variable of an app, without its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Variable {
    /// The name.
    pub name: String,
    /// The process type that this value applies to. If absent, it applies to all types that do not override it.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub process_type: Option<ProcessType>,
    /// The path of the file in which jobs receive the value, instead of in their environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The version number of the earliest retained release with this value.
    pub since: u64,
    /// The creation time of that release (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_at: Option<String>,
    /// The caller that created that release.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub set_by: String,
}

/// A change to preview. Set exactly one of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewPlan {
    /// A release to create and deploy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<NewRelease>,
    /// An existing release to deploy: its id, or its number as `v3`.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub deploy: String,
    /// New job counts for the current release.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_null")]
    pub scale: BTreeMap<ProcessType, u32>,
}

/// The predicted effect of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The differences from the current release.
    pub changes: Changes,
    /// The current release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_release: Option<ReleaseId>,
    /// The deployment strategy that would be used.
    pub strategy: Strategy,
    /// The job counts at each step if every job comes up, starting with the current counts.
    pub steps: Vec<PlanStep>,
    /// The warnings that the deployment would print.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The job counts at one step of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlanStep {
    /// The counts of the current release.
    pub old: BTreeMap<ProcessType, u32>,
    /// The counts of the new release.
    pub new: BTreeMap<ProcessType, u32>,
    /// The percentage of new requests sent to the new release, during a canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<u8>,
}
