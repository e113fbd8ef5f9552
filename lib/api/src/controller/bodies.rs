//! Request and response bodies of the controller, other than the objects in `types`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::access::{Grant, Role, Token};
use types::app::{Artifact, ArtifactKind, Image, Map, ProcessSpec, Strategy};
use types::cell::{EndedRun, Overlap, TaskRun, TaskVolume};
use types::job::{FileMount, PlatformAccess, Resources, VolumeMount};
use types::limit::AtLimit;
use types::retention::Retention;
use types::rollout::{RolloutChange, WhenBusy};
use types::{AppId, AppName, Digest, HostId, JobId, ProcessType, ReleaseId, TaskName, VolumeName};

use super::null::or_null;

/// A request to create or update an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewApp {
    /// The app's name. If absent on creation, a name is generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Arbitrary metadata; `null` is the same as absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<Map>,
    /// The deployment strategy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<Strategy>,
    /// Timeout for each step of a deployment, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deploy_timeout: Option<u32>,
    /// Rollout settings that supplement the strategy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutChange>,
    /// Retention settings; 0 resets a field to the cluster's setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Retention>,
    /// The visitors that a new app admits. An update ignores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visitors: Option<types::audience::Audience>,
}

/// A request to change an app's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MetaUpdate {
    /// The complete new metadata.
    #[serde(deserialize_with = "or_null")]
    pub meta: Map,
    /// Keys to change instead, leaving concurrent changes to other keys intact. `null` removes a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<BTreeMap<String, Option<String>>>,
}

/// The result of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Deleted {
    /// The id of the deleted object.
    pub id: String,
    /// The number of routes deleted with it.
    pub routes: u32,
    /// The number of releases deleted with it.
    pub releases: u32,
    /// The number of jobs being stopped.
    pub jobs: u32,
    /// The number of resources deleted with it.
    #[serde(skip_serializing_if = "is_zero")]
    pub resources: u32,
    /// The parts of the deletion that have not happened yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A request to create a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewRelease {
    /// A client-generated UUID that makes the request idempotent: a retry returns the original result. Generated if
    /// absent.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub id: String,
    /// The app's name or id.
    pub app_id: String,
    /// The ids of the artifacts to run.
    #[serde(deserialize_with = "or_null")]
    pub artifacts: Vec<String>,
    /// The config variables. The value `[hidden]` keeps the current release's value, so callers that cannot read values
    /// can send them back unchanged.
    #[serde(deserialize_with = "or_null")]
    pub env: Map,
    /// Variables that jobs receive as files instead, as a map from name to path. Default: those of the current release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Map>,
    /// Metadata, e.g. `git.commit`.
    #[serde(deserialize_with = "or_null")]
    pub meta: Map,
    /// The process types.
    #[serde(deserialize_with = "or_null")]
    pub processes: BTreeMap<ProcessType, ProcessSpec>,
    /// A human-readable summary of the change.
    #[serde(deserialize_with = "or_null")]
    pub description: String,
    /// The release that this one is based on, or empty for none. If another release has become current, the request
    /// fails with `precondition_failed`, so that no concurrent change is lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expects: Option<String>,
    /// Whether to deploy the release in the same transaction. If the deployment is rejected, no release is created.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deploy: bool,
    /// The creation time of the release that this one is a modified copy of. Flynn's clients send it back; process type
    /// fields that they do not know are copied from that release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<String>,
    /// Deployment options.
    #[serde(flatten)]
    pub how: HowToDeploy,
}

/// Options that override the app's settings for one deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HowToDeploy {
    /// The policy if another deployment of the app is in progress.
    pub when_busy: WhenBusy,
    /// The deployment strategy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<Strategy>,
    /// Timeout for each step, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deploy_timeout: Option<u32>,
    /// Rollout settings that supplement the strategy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutChange>,
    /// Job counts for the new release. Other process types keep theirs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_null")]
    pub scale: BTreeMap<ProcessType, u32>,
}

/// A request to create an artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewArtifact {
    /// A client-generated UUID that makes the request idempotent: a retry returns the original result. Generated if
    /// absent.
    #[serde(default, skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub id: String,
    /// The type of content.
    #[serde(rename = "type")]
    pub kind: ArtifactKind,
    /// The layer digests, lowest first.
    pub layers: Vec<Digest>,
    /// Size in bytes of the artifact's own content.
    #[serde(default)]
    pub size: u64,
    /// Metadata.
    #[serde(default, deserialize_with = "or_null")]
    pub meta: Map,
    /// The image configuration. Required for images, and only for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
    /// The app that the artifact is for, by name or id. Default: the caller's apps or, for a caller with access to all
    /// apps, the app of the first release that uses it. If the artifact exists, this app is added to it.
    #[serde(default, skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub app: String,
}

/// Layers that are about to be uploaded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewLayers {
    /// The layer digests.
    pub layers: Vec<Digest>,
    /// For a single layer: the app whose share of the blob store it counts against, by name or id.
    #[serde(default, skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub app: String,
    /// The size of that layer in bytes.
    #[serde(default, deserialize_with = "or_null")]
    pub size: u64,
}

/// An image stored in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptImage {
    /// The artifact.
    #[serde(flatten)]
    pub artifact: Artifact,
    /// The releases and jobs that use the image, for display: `blog v3`, `a job of blog`.
    #[serde(default)]
    pub used_by: Vec<String>,
}

/// The release to make current.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseChoice {
    /// The release's id.
    pub id: String,
}

/// A request to deploy a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewDeployment {
    /// The release's id, or its number as `v3`. For an earlier release with credentials that were rotated since, the
    /// deployment's `new_release` is a copy with the current ones.
    pub id: String,
    /// A client-generated UUID for the deployment, which makes the request idempotent: a retry returns the original
    /// result.
    #[serde(default, skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub deployment: String,
    /// Deployment options.
    #[serde(flatten)]
    pub how: HowToDeploy,
}

/// A request to abort, pause or resume a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AbortDeployment {
    /// The requester's name, which is recorded with the deployment.
    #[serde(deserialize_with = "or_null")]
    pub by: String,
}

/// A request to replace all job counts of a formation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewFormation {
    /// Job counts by process type. Omitted types are scaled to zero.
    #[serde(deserialize_with = "or_null")]
    pub processes: BTreeMap<ProcessType, u32>,
    /// Required host tags for the given process types, in addition to the release's. They persist across deployments.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_null")]
    pub tags: BTreeMap<ProcessType, Map>,
}

/// A request to scale some process types of a formation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewScale {
    /// Job counts by process type.
    #[serde(deserialize_with = "or_null")]
    pub new_processes: BTreeMap<ProcessType, u32>,
    /// Idle timeouts in seconds for process types that scale to zero and wake on the next request. With a count of
    /// zero, the type starts asleep. A scaled type that is not listed here is unchanged.
    #[serde(deserialize_with = "or_null", skip_serializing_if = "BTreeMap::is_empty")]
    pub wake: BTreeMap<ProcessType, u32>,
    /// Required host tags for the given process types, in addition to the release's. They persist across deployments.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_null")]
    pub new_tags: BTreeMap<ProcessType, Map>,
    /// Whether the request may wait for a deployment in progress. It cannot replace one.
    pub when_busy: WhenBusy,
}

/// A request to create or update a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewTask {
    /// The program and its arguments.
    #[serde(deserialize_with = "or_null")]
    pub args: Vec<String>,
    /// The process type whose environment and limits are used.
    pub process_type: Option<ProcessType>,
    /// Limits that override those of the process type.
    pub resources: Option<Resources>,
    /// The volumes that the task's jobs mount.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_null")]
    pub volumes: Vec<TaskVolume>,
    /// A five-field cron expression, optionally followed by a time zone (default: UTC). If empty, the task runs only on
    /// request.
    #[serde(deserialize_with = "or_null")]
    pub schedule: String,
    /// The policy for a run that is due while the previous run is still active.
    pub overlap: Overlap,
    /// The number of shards per run. Each job receives its zero-based index in `SLIPWAY_PART`.
    pub parts: u32,
    /// The maximum number of concurrent jobs per run.
    pub parallel: u32,
    /// The number of retries for a failed shard.
    pub retries: u32,
    /// Whether to start a run immediately.
    pub now: bool,
}

impl Default for NewTask {
    fn default() -> NewTask {
        NewTask {
            args: Vec::new(),
            process_type: None,
            resources: None,
            volumes: Vec::new(),
            schedule: String::new(),
            overlap: Overlap::Skip,
            parts: 1,
            parallel: 10,
            retries: 0,
            now: false,
        }
    }
}

/// A task and the results of its runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Task {
    /// The task's name. Its jobs have the process type `task-NAME`.
    pub name: TaskName,
    /// The program and its arguments.
    pub args: Vec<String>,
    /// The process type whose environment and limits are used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process_type: Option<ProcessType>,
    /// Limits that override those of the process type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// The volumes that the task's jobs mount.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<TaskVolume>,
    /// The cron schedule. If empty, the task runs only on request.
    pub schedule: String,
    /// The policy for a run that is due while the previous run is still active.
    pub overlap: Overlap,
    /// The number of shards per run.
    pub parts: u32,
    /// The maximum number of concurrent jobs per run.
    pub parallel: u32,
    /// The number of retries for a failed shard.
    pub retries: u32,
    /// The time of the next scheduled run (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_at: Option<String>,
    /// Active runs, oldest first.
    pub live: Vec<TaskRun>,
    /// Finished runs, newest last.
    pub ended: Vec<EndedRun>,
}

/// A scaling operation and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScaleRequest {
    /// The unique id.
    pub id: String,
    /// The app's id.
    pub app: AppId,
    /// The release's id.
    pub release: ReleaseId,
    /// The operation's state.
    pub state: ScaleState,
    /// The previous job counts.
    pub old_processes: BTreeMap<ProcessType, u32>,
    /// The target job counts.
    pub new_processes: BTreeMap<ProcessType, u32>,
    /// The previous required host tags, by process type.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub old_tags: BTreeMap<ProcessType, Map>,
    /// The new required host tags, by process type.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub new_tags: BTreeMap<ProcessType, Map>,
    /// Warnings for the caller. Only the response to the request has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Time of the last update (RFC 3339).
    #[serde(default)]
    pub updated_at: Option<String>,
}

/// The state of a scaling operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ScaleState {
    /// Jobs are being started or stopped.
    Pending,
    /// The target counts have been reached.
    Complete,
    /// Superseded by a later scaling operation or a deployment.
    Cancelled,
}

/// A job: one run of a process type on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    /// The job's id: `HOST-UUID`.
    pub id: JobId,
    /// The UUID part of the id.
    pub uuid: String,
    /// The host that the job runs or ran on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_id: Option<HostId>,
    /// The app's id.
    pub app: AppId,
    /// The app's name.
    pub app_name: AppName,
    /// The release's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// The process type.
    #[serde(rename = "type")]
    pub process_type: ProcessType,
    /// One of `pending`, `blocked`, `starting`, `up`, `stopping` and `down`.
    pub state: String,
    /// The program and its arguments.
    #[serde(default)]
    pub args: Vec<String>,
    /// The job's IP address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The exit code, or 128 plus the signal number if the job was killed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_status: Option<i32>,
    /// A human-readable reason why the job is down or is waiting for a host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The error that kept the host from running the job. This is Flynn's field for part of `reason`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_error: Option<String>,
    /// The number of in-place restarts.
    #[serde(default)]
    pub restarts: u32,
    /// The port that the job's host chose for requests, if the job runs an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_port: Option<u16>,
    /// Whether the job is paused. A paused job is not `up`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// The limits that the job is currently hitting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<AtLimit>,
    /// The mounted volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeName>,
    /// Arbitrary metadata, set by the client that created the job.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub meta: Map,
    /// The time of the next restart (RFC 3339), while the job is waiting after a crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_at: Option<String>,
    /// The time the job was placed or requested (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<String>,
    /// Start time (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// End time (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The latest of the creation, start and end times (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// A request to run a one-off job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewJob {
    /// A client-generated UUID that makes the request idempotent: a retry returns the original result. Generated if
    /// absent.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub id: String,
    /// The release to run. Default: the current release.
    #[serde(deserialize_with = "or_null")]
    pub release: String,
    /// The program and its arguments.
    #[serde(deserialize_with = "or_null")]
    pub args: Vec<String>,
    /// Variables that override the release's.
    #[serde(deserialize_with = "or_null")]
    pub env: Map,
    /// Whether the job gets the release's config variables. Default: true, unless `disable_log` is true or `artifacts`
    /// is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release_env: Option<bool>,
    /// Whether to omit the job's output from the app's log. Default: true for an attached job, unless `release_env` is
    /// true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disable_log: Option<bool>,
    /// Flynn's temporary volume at `/data`. Not supported.
    #[serde(rename = "data", skip_serializing_if = "std::ops::Not::not", deserialize_with = "or_null")]
    pub temporary_volume: bool,
    /// Run with this process type's environment, volumes and limits.
    #[serde(deserialize_with = "or_null")]
    pub process_type: String,
    /// Whether to wait for a client to attach through the host API, instead of writing to the log. Not needed when
    /// attaching through the controller.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub attach: bool,
    /// Timeout for finding a host with capacity, in seconds. Default: 60.
    #[serde(skip_serializing_if = "is_zero")]
    pub wait_s: u32,
    /// Whether to allocate a terminal.
    pub tty: bool,
    /// The terminal's columns.
    pub tty_columns: u16,
    /// The terminal's rows.
    pub tty_lines: u16,
    /// Arbitrary metadata that clients can use to find the job.
    #[serde(skip_serializing_if = "Map::is_empty", deserialize_with = "or_null")]
    pub meta: Map,
    /// Limits that override the release's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// Artifacts to run instead of a release's, without its config variables. Builds use this.
    #[serde(deserialize_with = "or_null")]
    pub artifacts: Vec<String>,
    /// The user and group id, if `artifacts` is set. 0 is root in the job's own user namespace.
    pub uid: u32,
    /// Persistent volumes.
    #[serde(deserialize_with = "or_null")]
    pub volumes: Vec<VolumeMount>,
    /// Files to mount in the job.
    #[serde(deserialize_with = "or_null")]
    pub files: Vec<FileMount>,
    /// The platform files to mount in the job. `sockets` is rejected.
    pub platform: PlatformAccess,
    /// Run a step of a Dockerfile instead of a release or artifacts. It needs the role `cluster-admin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<super::builds::NewStep>,
    /// With `artifacts`: a slug whose dependencies the job finds below `/app`, if its host has them already.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub previous_slug: String,
    /// Flynn's profiles of host privileges. Not supported.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_null")]
    pub profiles: Vec<String>,
    /// A job whose mounts to share. Not supported.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub mounts_from: String,
}

/// A request to register a public SSH key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewSshKey {
    /// A line as in `id_ed25519.pub`.
    pub key: String,
    /// The key's role. Default: `app-deploy`.
    pub role: Role,
    /// The apps that the key can access, by name or id. Empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_null")]
    pub apps: Vec<String>,
    /// The key's lifetime, in seconds. If absent, it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
    /// Whether the key is the team's, and outlasts the caller. This needs the role `app-admin`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub service: bool,
}

/// A request to create a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewToken {
    /// A unique label that describes the token's purpose.
    pub name: String,
    /// The token's role. Default: `app-deploy`.
    pub role: Role,
    /// The apps that the token can access, by name or id. Empty means all of the caller's apps.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_null")]
    pub apps: Vec<String>,
    /// The token's lifetime, in seconds. If absent, it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
    /// Whether the token is the team's, and outlasts the caller. This needs the role `app-admin`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub service: bool,
}

/// A newly created token with its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MadeToken {
    /// The token.
    #[serde(flatten)]
    pub token: Token,
    /// The secret. Send it as a bearer token, or as the password for HTTP basic authentication.
    pub secret: String,
}

/// The caller's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Whoami {
    /// The caller's name, as it appears in the audit log.
    pub name: String,
    /// The caller's permissions.
    #[serde(flatten)]
    pub grant: Grant,
    /// The time at which the caller's token expires; absent if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The owner of the caller's credential.
    #[serde(flatten)]
    pub ownership: types::access::Ownership,
    /// The id of that credential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<types::KeyId>,
    /// Whether the caller can confirm changes of protected apps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_person: bool,
    /// The time at which the user's access from an identity provider lapses (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lapses_at: Option<String>,
}

/// An audit log entry, which records one change and its caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// An increasing sequence number.
    #[serde(default)]
    pub id: u64,
    /// The time of the request (RFC 3339).
    pub at: String,
    /// The caller.
    pub by: String,
    /// The user behind the caller's credential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The event in words, such as `restored the database of shop to 2026-03-01T14:02:00Z`.
    #[serde(default)]
    pub action: String,
    /// The request's method and path.
    pub request: String,
    /// The affected app, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// The app's name at the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_name: Option<AppName>,
    /// The types and ids of the changed objects, as in their events.
    #[serde(default)]
    pub changed: Vec<String>,
    /// The reason the request was rejected, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// The further apps under which it is filed: the parent of a preview, and those that share a database or a credential.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_apps: Vec<AppId>,
}

/// The response of the status endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// The envelope that Flynn's clients expect.
    pub data: StatusDetail,
}

/// The controller's health and configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatusDetail {
    /// `healthy` or `unhealthy`.
    pub status: String,
    /// The Slipway version.
    pub version: String,
    /// The domain under which apps get their default routes.
    pub domain: String,
    /// The routers' HTTP port; 0 if unknown.
    #[serde(default)]
    pub http_port: u16,
    /// The routers' HTTPS port, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub https_port: Option<u16>,
    /// The SSH port for pushes; 0 if unknown.
    #[serde(default)]
    pub ssh_port: u16,
    /// The controller job that runs deployments, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<JobId>,
    /// The newest format of stored data that the controller knows; 0 for one from before the third.
    #[serde(default)]
    pub store_format: u32,
    /// The features that not every release has. A client ignores those that it does not know.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<String>,
}

/// A new name for an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppRename {
    /// The new name.
    pub name: String,
    /// Whether the routes of the old name stay beside those of the new one.
    pub keep_url: bool,
}
