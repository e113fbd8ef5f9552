//! Summaries of apps and hosts, for lists that must stay small in a large cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::DeploymentStatus;
use types::host::{Capacity, Host};
use types::{AppId, AppName};

use crate::keyring::Confidential;

/// One page of apps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppSummaries {
    /// The number of apps that match, on all pages.
    pub total: usize,
    /// The apps of this page: those that are down, degraded or deploying first, then by name.
    pub apps: Vec<AppSummary>,
}

/// The state of an app at a glance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppSummary {
    /// The app's id.
    pub id: AppId,
    /// Its name.
    pub name: AppName,
    /// Its state.
    pub state: AppState,
    /// The desired jobs that are up.
    pub up: u32,
    /// The desired jobs.
    pub desired: u32,
    /// The URL of its first HTTP route that is not a wildcard.
    pub url: Option<String>,
    /// The version of its current release.
    pub version: Option<u64>,
    /// Its latest deployment.
    pub deployment: Option<DeploymentSummary>,
    /// The requests and the 5xx responses of the last hour, in steps of two minutes. Empty unless requested.
    pub traffic: Vec<(u64, u64)>,
    /// Its Compose project. The apps of one are listed together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Its service in that project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The environment that the project is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The engine of the managed datastore that the service is. `state`, `up` and `desired` are then those of its members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed: Option<String>,
}

/// The state of an app. The order is that of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AppState {
    /// None of its desired jobs is up.
    Down,
    /// Some of them are not up.
    Degraded,
    /// A deployment is in progress.
    Deploying,
    /// All of them are up.
    Up,
    /// It has no jobs until a request arrives.
    Sleeping,
    /// It is scaled to zero.
    Stopped,
    /// It has never been deployed.
    New,
}

/// The outcome of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentSummary {
    /// Its status.
    pub status: DeploymentStatus,
    /// The user who started it.
    pub created_by: String,
    /// Start time (RFC 3339).
    pub created_at: Option<String>,
}

/// A host with its reserved capacity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostSummary {
    /// The host. Its state is `down` while it is unreachable.
    #[serde(flatten)]
    pub host: Host,
    /// The resources that its jobs reserve.
    pub held: Capacity,
    /// The reason why new jobs avoid it.
    pub unfit: Option<String>,
}

/// An invitation for one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Invitation {
    /// The argument of `slipway join`.
    pub token: Confidential,
    /// Expiry, in Unix milliseconds.
    pub expires_ms: u64,
}
