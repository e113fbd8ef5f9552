//! Builds, repositories and the stack.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::Map;
use types::stack::{BuildPhase, Layer, LayerName};
use types::{ApiError, Digest, HostId, ReleaseId};

use crate::keyring::Confidential;

/// The record of one build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Build {
    /// A UUID.
    pub id: String,
    /// The commit ID. An upload is stored as a commit too.
    pub commit: String,
    /// The first line of its message.
    pub subject: String,
    /// The build's status.
    pub status: BuildStatus,
    /// A human-readable reason why nothing was deployed.
    pub error: Option<String>,
    /// The failure of the command that runs once after the first deployment: `postdeploy`, or a preview's seed command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup_error: Option<String>,
    /// For the preview of a project, the effect of its commit on that project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merge: Option<types::project::MergePlan>,
    /// The version number of the resulting release.
    pub version: Option<u64>,
    /// The build's consecutive phases, with their durations.
    pub phases: Vec<BuildPhase>,
    /// The digest of the blob with the build's output, once it has finished.
    pub log: Option<Digest>,
    /// The caller that started the build.
    pub created_by: String,
    /// Creation time (RFC 3339).
    pub created_at: String,
}

/// The status of a build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BuildStatus {
    /// Building or deploying.
    #[default]
    Running,
    /// The release was deployed. If the build has no `version`, only its artifact was requested.
    Deployed,
    /// The build or its deployment failed.
    Failed,
    /// The client disconnected.
    Cancelled,
}

/// A request to build a commit in an app's repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewBuild {
    /// A commit ID, a unique prefix of one, a tag or the branch. Default: the source of the current release.
    pub commit: Option<String>,
    /// Build with an empty cache.
    pub no_cache: bool,
    /// Fetch the latest version of each buildpack URL instead of the pinned one.
    pub update_buildpacks: bool,
    /// Deploy and keep the release even if it answers worse than the running one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_worse: bool,
    /// A repository to fetch instead, as an `https`, `http` or `git` URL. `#NAME` selects a branch, tag or commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub git_url: Option<Confidential>,
    /// The name or id of another app whose repository has the commit. The caller must be able to read that app. The
    /// default of `commit` is then the source of that app's current release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Continue if the client disconnects.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub detach: bool,
}

/// One line of a build's response stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BuildEvent {
    /// Build output, which may end in the middle of a line. An empty string is a keep-alive.
    Output(String),
    /// The last line.
    Result(Box<BuildResult>),
}

/// The result of a build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuildResult {
    /// The build's record.
    pub build: Build,
    /// The cause of the failure; null if the build was deployed.
    pub error: Option<ApiError>,
    /// The artifact, if the build was asked for nothing more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact: Option<types::ArtifactId>,
    /// The undeployed release that a build for a project's service has made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<types::ReleaseId>,
}

/// An app's git repository, and the state carried from one push to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Repository {
    /// A counter incremented by each change; 0 before the first.
    pub version: u64,
    /// Object ids by the full names of refs.
    pub refs: Map,
    /// The most recently pushed commits, deployed or not, newest first. Clients need not send them again.
    pub tips: Vec<String>,
    /// Commits whose parents were never sent.
    pub shallow: BTreeSet<String>,
    /// The packs, oldest first. None has deltas against another.
    pub packs: Vec<Content>,
    /// The version that each buildpack URL resolved to when first used.
    pub pins: Map,
    /// The stack layers of the last build, on which the next one starts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub layers: Vec<Layer>,
    /// The saved build cache.
    pub cache: Option<BuildCache>,
    /// The results of Dockerfile steps, most recently used first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<CachedStep>,
    /// The last build, if nothing about the app was changed while it ran.
    pub built: Option<BuiltTree>,
    /// The ids of the notes that applied to the last successful build. The next one does not print them again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub notes: BTreeSet<String>,
}

impl Repository {
    /// All blobs that it refers to.
    pub fn blobs(&self) -> impl Iterator<Item = &Digest> {
        self.packs.iter().map(|pack| &pack.digest).chain(self.cache_blobs())
    }

    /// The blobs of its build cache and its layer cache.
    pub fn cache_blobs(&self) -> impl Iterator<Item = &Digest> {
        let layers = self.steps.iter().filter_map(|step| step.layer.as_ref());
        self.cache.iter().map(|cache| &cache.content).chain(layers).map(|content| &content.digest)
    }
}

/// The result of a step of a Dockerfile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CachedStep {
    /// The SHA-256 of the step's inputs, including all earlier steps.
    pub key: Digest,
    /// The identity of the result, which the keys of later steps include.
    pub state: Digest,
    /// The layer, unless the step changed no file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer: Option<Content>,
    /// The stage's last `USER`, as the files after this step define it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
}

/// A user of an image, with its ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Account {
    /// The argument of `USER`.
    pub user: String,
    /// The user id.
    pub uid: u32,
    /// The group id.
    pub gid: u32,
    /// Supplementary group ids.
    pub groups: Vec<u32>,
    /// The home directory.
    pub home: String,
}

/// A request to run a step of a Dockerfile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewStep {
    /// The image layers of the root file system, lowest first.
    pub layers: Vec<Digest>,
    /// The step's network and mounts.
    pub settings: types::step::BuildStep,
}

/// A blob in the blob store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Content {
    /// The blob's SHA-256.
    pub digest: Digest,
    /// The blob's size, in bytes.
    pub bytes: u64,
}

/// A build cache in the blob store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuildCache {
    /// A compressed tar.
    pub content: Content,
    /// The cache's fingerprint, as reported by the build.
    pub mark: String,
    /// The hosts that have it unpacked.
    pub hosts: BTreeSet<HostId>,
}

/// A built git tree. While its release is current, the same tree need not be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuiltTree {
    /// The id of the tree.
    pub tree: String,
    /// The generation of the stack that it was built on.
    pub generation: u64,
    /// The resulting release.
    pub release: ReleaseId,
}

/// The stack of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Stack {
    /// The time of the last update in Unix milliseconds, or 0 if there was none. Each generation has its own layers.
    pub generation: u64,
    /// The layers with fixed recipes that slugs and the platform run on.
    pub layers: BTreeSet<LayerName>,
    /// All layers in use, including runtimes and packages, by distribution.
    pub distributions: BTreeMap<String, BTreeSet<Layer>>,
}
