//! What Flynn's clients ask for and others need not.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::{App, Artifact, Map, Release};
use types::{AppId, ProcessType, ReleaseId};

use super::{ScaleRequest, or_null};

/// A formation with all that it refers to. In a stream, one without anything says that all that there is was told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpandedFormation {
    /// Of which app.
    pub app: App,
    /// Of which release. In lists and streams its environment has no values.
    pub release: Release,
    /// The release's artifacts, in its order.
    #[serde(default)]
    pub artifacts: Vec<Artifact>,
    /// Counts.
    #[serde(default)]
    pub processes: BTreeMap<ProcessType, u32>,
    /// The tags that hosts of a process type must have.
    #[serde(default)]
    pub tags: BTreeMap<ProcessType, Map>,
    /// RFC 3339.
    #[serde(default)]
    pub updated_at: Option<String>,
    /// Whether there is none any more.
    #[serde(default)]
    pub deleted: bool,
    /// The change of its counts that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_scale_request: Option<ScaleRequest>,
}

/// What was collected of an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Collected {
    /// Which app.
    pub app: AppId,
    /// The releases that went.
    pub deleted_releases: Vec<ReleaseId>,
}

/// What somebody writes of a job: only what is so already is taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WrittenJob {
    /// Of which release.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub release: String,
    /// Its process type.
    #[serde(rename = "type", skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub process_type: String,
    /// `pending blocked starting up stopping down`.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub state: String,
}

/// What somebody writes of a volume: only what is so already is taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WrittenVolume {
    /// Of which app: its id.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub app: String,
    /// Where it is.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub host_id: String,
    /// `created` or `destroyed`.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub state: String,
}

/// A change of the domain that apps answer below.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DomainMigration {
    /// A UUID; empty of what only tells how it is.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub id: String,
    /// The domain.
    #[serde(deserialize_with = "or_null")]
    pub domain: String,
    /// The one before. Routes below it stay.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub old_domain: String,
    /// What the API showed before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_tls_cert: Option<TlsCertificate>,
    /// What it shows now: the same, since its clients know it by that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<TlsCertificate>,
    /// RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<String>,
    /// RFC 3339; absent while it goes on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<String>,
}

/// How a client knows the API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TlsCertificate {
    /// The authority, in PEM.
    pub ca_cert: String,
    /// Flynn has the certificate here; who needs it is shown it.
    pub cert: String,
    /// SHA-256 of the certificate, in base64.
    pub pin: String,
}
