//! The controller's objects. Field names are Flynn's where Flynn has the field.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

pub use host_types::Map;
pub use host_types::artifact::{
    Artifact, ArtifactKind, Image, ImageHealthcheck, ImageOrigin, ImageScope, META_DOCKERFILE,
};
pub use host_types::traffic::Share;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Grant;
use crate::audience::Audience;
use crate::flynn;
use crate::id::{AppId, AppName, ArtifactId, DeploymentId, KeyId, ProcessType, ReleaseId, ServiceName};
use crate::job::{HealthCheck, Resources};
use crate::preview::{META_TEMPORARY, Preview, PreviewSettings};
use crate::process::Overrides;
use crate::retention::{Replaced, Retention};
use crate::rollout::{Progress, Rollout};

/// The metadata key that marks an app as part of the platform.
pub const META_SYSTEM_APP: &str = "slipway-system-app";

/// A namespace for releases, formations, routes and jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct App {
    /// The unique id.
    pub id: AppId,
    /// The name.
    pub name: AppName,
    /// Arbitrary metadata.
    #[serde(default)]
    pub meta: Map,
    /// The deployment strategy.
    #[serde(default)]
    pub strategy: Strategy,
    /// The current release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// Timeout for each step of a deployment, in seconds.
    #[serde(default = "default_deploy_timeout")]
    pub deploy_timeout: u32,
    /// Scale-to-zero settings by process type. They apply to every release.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub wake: BTreeMap<ProcessType, Wake>,
    /// Autoscaling settings by process type.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub autoscale: BTreeMap<ProcessType, Autoscale>,
    /// Required host tags by process type, as set by scaling. They apply in addition to the tags of each release.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<ProcessType, Map>,
    /// Rollout settings that supplement the strategy.
    #[serde(default, skip_serializing_if = "Rollout::is_default")]
    pub rollout: Rollout,
    /// Retention settings that override the cluster's.
    #[serde(default, skip_serializing_if = "Retention::is_default")]
    pub keep: Retention,
    /// Decommissioned volumes, by their names within the app.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub replaced_volumes: BTreeMap<String, Replaced>,
    /// The start of the app's service names, if it is not the app's name. A renamed app keeps its services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_prefix: Option<AppName>,
    /// The settings of its previews. Absent while previews are off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews: Option<Box<PreviewSettings>>,
    /// Present if the app is a preview of another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<Box<Preview>>,
    /// Whether destroying its data needs a person's confirmation. That also holds for the other apps of its environment.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub protected: bool,
    /// The visitors that its routes admit. A preview has those of its parent.
    #[serde(default, skip_serializing_if = "Audience::is_default")]
    pub visitors: Audience,
    /// For each process type of an image that has no port set, the port that its last deployment found.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub detected_ports: BTreeMap<ProcessType, DetectedPort>,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Time of the last update (RFC 3339).
    #[serde(default)]
    pub updated_at: Option<String>,
}

/// The port on which the jobs of an image were found to take requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DetectedPort {
    /// The image.
    pub artifact: ArtifactId,
    /// The port.
    pub port: u16,
}

fn default_deploy_timeout() -> u32 {
    120
}

impl App {
    /// The start of the app's service names: `web` offers the service `PREFIX-web`.
    #[must_use]
    pub fn service_prefix(&self) -> &AppName {
        self.service_prefix.as_ref().unwrap_or(&self.name)
    }

    /// Whether this is a system app.
    #[must_use]
    pub fn is_system(&self) -> bool {
        self.meta.get(META_SYSTEM_APP).is_some_and(|value| value == "true")
    }

    /// The database engine, if the app is a datastore.
    #[must_use]
    pub fn datastore(&self) -> Option<crate::datastore::Kind> {
        crate::datastore::Kind::parse(self.meta.get(crate::datastore::META_DATASTORE)?)
    }

    /// Whether it is a preview or a preview's datastore. Those have the lowest priority, and no backups.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.preview.is_some() || (self.datastore().is_some() && self.meta.contains_key(META_TEMPORARY))
    }

    /// Whether it is a sleeping preview.
    #[must_use]
    pub fn is_sleeping_preview(&self) -> bool {
        self.preview.as_ref().is_some_and(|preview| preview.sleep.is_some())
    }

    /// The app whose build cache, images and registry logins this preview uses.
    #[must_use]
    pub fn trusting_parent(&self) -> Option<&AppId> {
        self.preview
            .as_ref()
            .filter(|preview| preview.shares_builds())
            .map(|preview| preview.model.as_ref().unwrap_or(&preview.parent))
    }

    /// All tags that hosts must have to run a process type of a release.
    #[must_use]
    pub fn tags_for(&self, release: &Release, process_type: &ProcessType) -> Map {
        let of_release = release.processes.get(process_type).map(|spec| &spec.tags);
        of_release.into_iter().chain(self.tags.get(process_type)).flat_map(Map::clone).collect()
    }

    /// The volume to mount for `name`: its replacement if it was decommissioned, otherwise `name` itself.
    #[must_use]
    pub fn volume_for<'a>(&'a self, name: &'a str) -> &'a str {
        let mut now = name;
        // No volume is replaced twice, so the chain ends. The bound guards against a corrupt record.
        for _ in 0..self.replaced_volumes.len() {
            let Some(next) = self.replaced_volumes.get(now) else { break };
            now = &next.by;
        }
        now
    }
}

/// Scale-to-zero settings. An idle process type is scaled to zero, and the next request waits while it is scaled back
/// up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Wake {
    /// The number of jobs to start when a request arrives.
    pub count: u32,
    /// Seconds without a request before the process type is scaled to zero.
    pub idle_s: u32,
}

/// The order in which a deployment replaces jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Strategy {
    /// Start all new jobs, then stop all old jobs.
    #[default]
    AllAtOnce,
    /// Start one new job, then stop one old job, one process type at a time.
    OneByOne,
    /// Stop one old job, then start one new job. For jobs that must not overlap.
    OneDownOneUp,
    /// Like `one-by-one`, with several jobs at a time.
    InBatches,
    /// Like `one-down-one-up`, with the service's leader last, so that a replicated service fails over only once.
    LeaderLast,
}

/// An immutable combination of artifacts and configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Release {
    /// The unique id.
    pub id: ReleaseId,
    /// The app's id.
    pub app_id: AppId,
    /// The artifacts to run; empty before the first push.
    #[serde(default)]
    pub artifacts: Vec<ArtifactId>,
    /// The config variables of all process types. Values are encrypted at rest.
    #[serde(default)]
    pub env: Map,
    /// Variables that jobs receive as files instead, as a map from name to path.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub files: Map,
    /// Arbitrary metadata, e.g. `git.commit`.
    #[serde(default)]
    pub meta: Map,
    /// The process types.
    #[serde(default)]
    pub processes: BTreeMap<ProcessType, ProcessSpec>,
    /// The release number within the app, displayed as v1, v2 and so on.
    #[serde(default)]
    pub version: u64,
    /// A summary of the change, e.g. `deploy 1a2b3c4` or `set DATABASE_URL`.
    #[serde(default)]
    pub description: String,
    /// The number of the release that a rollback has copied into this one, with the current credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<u64>,
    /// The caller that created the release.
    #[serde(default)]
    pub created_by: String,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
}

impl Release {
    /// The number that decides whether a deployment goes back or forward. The copy of a rollback counts as its original.
    #[must_use]
    pub fn original_version(&self) -> u64 {
        self.copy_of.unwrap_or(self.version)
    }
}

/// One process type of a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessSpec {
    /// The program and its arguments.
    #[serde(default)]
    pub args: Vec<String>,
    /// Replacements for the image's entry point and command. They apply if `args`, which replaces both, is empty.
    #[serde(default, skip_serializing_if = "Overrides::is_empty")]
    pub overrides: Overrides,
    /// The number of jobs when the process type is first deployed. Default: 1 for `web` in an app's first deployment, otherwise 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_count: Option<u32>,
    /// Variables that override the release's.
    #[serde(default)]
    pub env: Map,
    /// The ports. The first is passed to the job as `PORT`.
    #[serde(default)]
    pub ports: Vec<Port>,
    /// The service that the jobs register as, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceName>,
    /// Whether to run jobs on every host instead of a total count.
    #[serde(default)]
    pub omni: bool,
    /// Required host tags.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: Map,
    /// The preemption priority when capacity is short.
    #[serde(default, skip_serializing_if = "Priority::is_normal")]
    pub priority: Priority,
    /// Whether jobs use the host's network namespace.
    #[serde(default)]
    pub host_network: bool,
    /// Persistent volumes.
    #[serde(default)]
    pub volumes: Vec<ProcessVolume>,
    /// Resource limits.
    #[serde(default)]
    pub resources: Resources,
    /// Graceful shutdown settings.
    #[serde(default, skip_serializing_if = "Stopping::is_usual")]
    pub stopping: Stopping,
    /// Whether an image's entry point runs below an init process instead of as PID 1. Deploying an image sets it to false. If it
    /// is absent, the job has an init, its port is the lowest exposed one, and the image's health check and volumes are ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// A health check that runs a command, for a process type whose first port has no check or that has no port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<HealthCheck>,
    /// Whether the image's `HEALTHCHECK` applies. Default: only if the process type has a port and no check of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_check: Option<bool>,
    /// Linux capabilities in addition to the default set.
    #[serde(default)]
    pub linux_capabilities: Vec<String>,
    /// The settings of a Compose service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<crate::container::Container>,
}

/// Graceful shutdown settings. A job is drained, sent its stop signal, and finally killed. Absent fields use the
/// defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stopping {
    /// Timeout for in-flight requests, uploads and WebSockets to finish, in milliseconds. Default: 30,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_ms: Option<u64>,
    /// The number of the stop signal. Default: the image's stop signal, or SIGTERM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<u8>,
    /// Grace period between the stop signal and SIGKILL, in milliseconds. Default: 10,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_ms: Option<u64>,
}

impl Stopping {
    fn is_usual(&self) -> bool {
        *self == Stopping::default()
    }
}

/// The priority of a process type. When capacity is short, jobs of lower priority are preempted. One-off jobs rank
/// below all long-running jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Priority {
    /// Preempted first.
    Low,
    /// The default.
    #[default]
    Normal,
    /// Preempts jobs of lower priority.
    High,
}

impl Priority {
    fn is_normal(&self) -> bool {
        *self == Priority::Normal
    }

    fn word(self) -> &'static str {
        match self {
            Priority::Low => "low",
            Priority::Normal => "normal",
            Priority::High => "high",
        }
    }
}

impl core::fmt::Display for Priority {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(self.word())
    }
}

impl core::str::FromStr for Priority {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Priority, Self::Err> {
        let all = [Priority::Low, Priority::Normal, Priority::High];
        all.into_iter().find(|priority| priority.word() == text).ok_or("use low, normal or high")
    }
}

/// A volume that a process type mounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessVolume {
    /// The mount path in the job.
    pub path: String,
    /// The volume's name within the app. Without a name, the volume is private to the process type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether each host has a separate volume, so that jobs are not pinned to one host.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub each_host: bool,
}

/// A port of a process type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "EitherPort")]
pub struct Port {
    /// The port number.
    pub port: u16,
    /// The protocol: `tcp`.
    pub proto: String,
    /// A host port forwarded to this port, for non-HTTP clients. Only one job per host can use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_port: Option<u16>,
    /// The port's health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<HealthCheck>,
}

fn default_proto() -> String {
    String::from("tcp")
}

/// Autoscaling settings of a process type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Autoscale {
    /// The minimum number of jobs.
    pub min: u32,
    /// The maximum number of jobs.
    pub max: u32,
    /// The target load per job.
    #[serde(flatten)]
    pub target: ScaleTarget,
}

/// The target average load per job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScaleTarget {
    /// Concurrent requests.
    Requests(u32),
    /// Percent of the job's CPU limit, or of one core if it has no limit.
    CpuPercent(u32),
}

/// A port of a process type. The health check is also accepted in Flynn's format, under `service`.
#[derive(Deserialize, JsonSchema)]
struct EitherPort {
    port: u16,
    #[serde(default = "default_proto")]
    proto: String,
    #[serde(default)]
    host_port: Option<u16>,
    #[serde(default)]
    check: Option<HealthCheck>,
    #[serde(default)]
    service: Option<flynn::PortService>,
}

impl From<EitherPort> for Port {
    fn from(told: EitherPort) -> Port {
        let check = told.check.or_else(|| Some(told.service?.check?.into()));
        Port { port: told.port, proto: told.proto, host_port: told.host_port, check }
    }
}

/// The desired number of jobs for each process type of a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Formation {
    /// The app's id.
    pub app: AppId,
    /// The release's id.
    pub release: ReleaseId,
    /// Job counts by process type.
    #[serde(default)]
    pub processes: BTreeMap<ProcessType, u32>,
    /// Required host tags by process type.
    #[serde(default)]
    pub tags: BTreeMap<ProcessType, Map>,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Time of the last update (RFC 3339).
    #[serde(default)]
    pub updated_at: Option<String>,
}

/// A move of an app's formation from one release to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Deployment {
    /// The unique id.
    pub id: DeploymentId,
    /// The app's id.
    pub app: AppId,
    /// The release being replaced; absent for the first deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_release: Option<ReleaseId>,
    /// The release being deployed.
    pub new_release: ReleaseId,
    /// The deployment strategy.
    pub strategy: Strategy,
    /// The deployment's status.
    pub status: DeploymentStatus,
    /// The target job counts by process type.
    #[serde(default)]
    pub processes: BTreeMap<ProcessType, u32>,
    /// Required host tags by process type, for the new release.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<ProcessType, Map>,
    /// The old release's job counts before the deployment. A rollback restores them.
    #[serde(default)]
    pub old_processes: BTreeMap<ProcessType, u32>,
    /// Jobs per batch for `in-batches`; 0 means 1.
    #[serde(default)]
    pub deploy_batch_size: u32,
    /// Timeout for each step, in seconds.
    pub deploy_timeout: u32,
    /// Rollout settings that supplement the strategy.
    #[serde(default, skip_serializing_if = "Rollout::is_default")]
    pub rollout: Rollout,
    /// Detailed progress.
    #[serde(default)]
    pub progress: Progress,
    /// The error message, if the deployment failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The caller that started the deployment.
    #[serde(default)]
    pub created_by: String,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Completion time (RFC 3339).
    #[serde(default)]
    pub finished_at: Option<String>,
}

impl Deployment {
    /// Whether it failed, but its release is the app's current one, and its jobs go on starting.
    #[must_use]
    pub fn was_left_running(&self) -> bool {
        self.error.as_deref().and_then(crate::Fault::stamped) == Some(crate::Fault::StillStarting)
    }

    /// Whether it made its release the app's current one, and was not undone.
    #[must_use]
    pub fn took_effect(&self) -> bool {
        self.status == DeploymentStatus::Complete || self.was_left_running()
    }

    /// The message about its failure. `version` is that of its release.
    #[must_use]
    pub fn failure(&self, version: u64) -> String {
        let outcome = if self.was_left_running() { "is not up yet" } else { "was not deployed" };
        alloc::format!("v{version} {outcome}: {}", self.error.as_deref().unwrap_or("it did not come up"))
    }

    /// The notes that are no warnings, and are shown when it has completed.
    pub fn remarks(&self) -> impl Iterator<Item = &str> {
        self.progress.notes.iter().map(String::as_str).filter(|note| !note.starts_with("warning"))
    }

    /// The notes that are shown as soon as it has them.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        self.progress.notes.iter().map(String::as_str).filter(|note| note.starts_with("warning"))
    }
}

/// The status of a deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DeploymentStatus {
    /// Accepted but not started.
    Pending,
    /// In progress.
    Running,
    /// Rolling back to the old release.
    RollingBack,
    /// The new release is serving.
    Complete,
    /// Failed; the old release is still serving.
    Failed,
}

impl DeploymentStatus {
    /// Whether the deployment has finished.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, DeploymentStatus::Complete | DeploymentStatus::Failed)
    }
}

/// A public SSH key that is authorized to push.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SshKey {
    /// The hex SHA-256 of the key's blob.
    pub id: KeyId,
    /// `SHA256:...` as ssh-keygen prints it.
    pub fingerprint: String,
    /// The public key, as `TYPE BASE64`.
    pub public: String,
    /// The key's comment.
    #[serde(default)]
    pub comment: String,
    /// The key's permissions.
    #[serde(flatten)]
    pub grant: Grant,
    /// The key's owner.
    #[serde(flatten)]
    pub ownership: crate::access::Ownership,
    /// The caller that registered the key. It is empty if an earlier version did.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Expiry time (RFC 3339). If absent, the key never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Time of last use (RFC 3339), accurate to a few minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<String>,
}

/// A change to an object, recorded in the same transaction as the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// A unique, increasing sequence number. It is 0 for job state changes, which hosts report and which are streamed
    /// but not stored.
    pub id: u64,
    /// The app that the event belongs to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// The object's type, e.g. `app`, `release`, `deployment` or `job`.
    pub object_type: String,
    /// The object's id.
    pub object_id: String,
    /// The object at the time of the event, as a JSON string.
    pub data: String,
    /// The caller that caused the event; empty for automatic actions of the platform.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
}

/// Longest description of a release.
pub const DESCRIPTION_BYTES_MAX: usize = 1_024;
