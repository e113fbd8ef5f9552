//! Bodies that only Flynn's clients need.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::{App, Artifact, Map, Release};
use types::{AppId, ProcessType, ReleaseId};

use super::bodies::ScaleRequest;
use super::null::or_null;

/// A formation with its app, release and artifacts. In a stream, an empty object marks the end of the initial list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpandedFormation {
    /// The app.
    pub app: App,
    /// The release. Lists and streams omit the values of its config variables.
    pub release: Release,
    /// The release's artifacts, in its order.
    #[serde(default)]
    pub artifacts: Vec<Artifact>,
    /// Job counts by process type.
    #[serde(default)]
    pub processes: BTreeMap<ProcessType, u32>,
    /// Required host tags by process type.
    #[serde(default)]
    pub tags: BTreeMap<ProcessType, Map>,
    /// Time of the last update (RFC 3339).
    #[serde(default)]
    pub updated_at: Option<String>,
    /// Whether the formation was deleted.
    #[serde(default)]
    pub deleted: bool,
    /// The scaling operation in progress, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_scale_request: Option<ScaleRequest>,
}

/// The result of garbage collection for an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Collected {
    /// The app's id.
    pub app: AppId,
    /// The deleted releases.
    pub deleted_releases: Vec<ReleaseId>,
}

/// A job as written by Flynn's clients. Only values that match its current state are accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WrittenJob {
    /// The release's id.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub release: String,
    /// The process type.
    #[serde(rename = "type", skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub process_type: String,
    /// One of `pending`, `blocked`, `starting`, `up`, `stopping` and `down`.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub state: String,
}

/// A volume as written by Flynn's clients. Only values that match its current state are accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WrittenVolume {
    /// The app's id.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub app: String,
    /// The host that stores the volume.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub host_id: String,
    /// `created` or `destroyed`.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub state: String,
}

/// A change of the domain of apps' default routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DomainMigration {
    /// A UUID; empty in a response that only reports the current domain.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub id: String,
    /// The domain.
    #[serde(deserialize_with = "or_null")]
    pub domain: String,
    /// The previous domain. Routes under it remain.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub old_domain: String,
    /// The API's previous certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_tls_cert: Option<TlsCertificate>,
    /// The API's current certificate. It is unchanged, because clients pin it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<TlsCertificate>,
    /// Creation time (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<String>,
    /// Completion time (RFC 3339); absent while in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<String>,
    /// The consequences of a change for passkeys and for the identity provider.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The TLS identity of the API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TlsCertificate {
    /// The CA certificate, in PEM.
    pub ca_cert: String,
    /// Flynn's field for the certificate itself. Slipway's clients get the certificate from the TLS handshake.
    pub cert: String,
    /// SHA-256 of the certificate, in base64.
    pub pin: String,
}
