//! Request and response bodies of the provider, resource and volume endpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::Map;
use types::{AppId, HostId};

use super::null::or_null;

/// A provider to register.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewProvider {
    /// The name.
    pub name: String,
    /// The provisioning endpoint, `http://SERVICE.internal/PATH`. The service must run in this cluster.
    pub url: String,
}

/// A request to provision a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewResource {
    /// A client-generated UUID that makes the request idempotent. It is also passed to the provider. Generated if
    /// absent.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub id: String,
    /// The apps that will use the resource, by name or id.
    #[serde(deserialize_with = "or_null")]
    pub apps: Vec<String>,
    /// Configuration that is passed to the provider unchanged.
    pub config: serde_json::Value,
}

/// An existing resource to register.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KnownResource {
    /// The resource's id at the provider.
    #[serde(deserialize_with = "or_null")]
    pub external_id: String,
    /// The config variables that an app needs to use the resource.
    #[serde(deserialize_with = "or_null")]
    pub env: Map,
    /// The apps that use it, by name or id.
    #[serde(deserialize_with = "or_null")]
    pub apps: Vec<String>,
}

/// A volume of an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppVolume {
    /// The volume's name within the app.
    pub id: String,
    /// The host that stores the volume.
    pub host_id: HostId,
    /// `data`.
    #[serde(rename = "type")]
    pub kind: String,
    /// `created`, or `destroyed` if the volume will be deleted when its last job ends.
    pub state: String,
    /// The app's id.
    pub app: AppId,
    /// The mount path, while a job uses the volume.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The UUID of a job that uses the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The job's process type.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job_type: String,
    /// The time the volume was decommissioned (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decommissioned_at: Option<String>,
}
