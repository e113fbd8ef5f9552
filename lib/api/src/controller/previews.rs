//! Bodies for previews and promotions.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::Map;
use types::preview::{Preview, PreviewSettings};
use types::{AppId, AppName, ReleaseId};

use super::bodies::HowToDeploy;
use super::builds::Content;
use crate::keyring::Confidential;

/// An app's previews and their settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Previews {
    /// The settings; null while previews are off.
    pub settings: Option<PreviewSettings>,
    /// The name of the app whose data is forked, if the caller may see that app.
    pub source_name: Option<AppName>,
    /// The previews, by branch.
    pub previews: Vec<PreviewSummary>,
    /// The datastores and volumes of which a new preview gets a copy.
    #[serde(default)]
    pub copies: Vec<String>,
    /// The visitors that a new preview admits, by these settings and by its parent's. For a project it has each service.
    #[serde(default)]
    pub visitors: std::collections::BTreeMap<String, types::audience::Audience>,
    /// Another environment of the project that follows the same repository, and has the previews of its pull requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_requests_in: Option<String>,
    /// A new password. It is returned only by the request that generates it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Confidential>,
}

/// One preview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewSummary {
    /// The id of its app.
    pub id: AppId,
    /// The name of its app.
    pub name: AppName,
    /// `preparing`, `failed`, `new` (not deployed yet), `awake` or `sleeping`.
    pub state: String,
    /// Its URL, unless its route was removed.
    pub url: Option<String>,
    /// For a project, the URL of each service.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub urls: Map,
    /// The commit that it runs.
    pub commit: Option<String>,
    /// The time at which it ends (RFC 3339).
    pub expires_at: String,
    /// The details.
    pub preview: Preview,
}

/// A request to turn previews on, or to change their settings. Absent fields keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PreviewSettingsChange {
    /// The config variables that previews inherit: `NAME`, or `NAME=OTHER` for the value of another.
    pub inherit: Option<BTreeSet<String>>,
    /// Variables with the URL of another app's preview of the same branch, or else of that app, as a map from name to app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub references: Option<Map>,
    /// For a project, the service in which `scrub` and `seed` run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The name of the app whose data is forked, or an empty string for empty data. The caller must administer that app.
    pub source: Option<String>,
    /// The shell command that scrubs forked data; empty for none. The caller must administer the source.
    pub scrub: Option<String>,
    /// The shell command that seeds a preview; empty for none.
    pub seed: Option<String>,
    /// The maximum number of previews.
    pub max: Option<u32>,
    /// Seconds without a request before a preview sleeps.
    pub idle_s: Option<u32>,
    /// Seconds after its last push at which a preview ends.
    pub lifetime_s: Option<u32>,
    /// A domain for which the app has a wildcard route; empty for the cluster's.
    pub domain: Option<String>,
    /// True generates a new password, and false removes it.
    pub password: Option<bool>,
    /// Whether previews require a login.
    pub login: Option<bool>,
    /// Whether the `cron` entries of `app.json` become tasks.
    pub cron: Option<bool>,
    /// Whether previews cause alerts.
    pub alerts: Option<bool>,
}

/// A request for the preview of a branch or a pull request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewPreview {
    /// The name of the branch.
    pub branch: String,
    /// The number of a pull request of the connected repository.
    pub pull_request: Option<u64>,
    /// Whether the code is from a fork of the repository.
    pub is_untrusted: bool,
}

/// The git objects of a preview that runs a pushed branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewBranch {
    /// The name of the branch.
    pub branch: String,
    /// The commit that the preview runs.
    pub commit: String,
    /// The packs of its repository.
    pub packs: Vec<Content>,
    /// Its commits whose parents are missing.
    pub shallow: BTreeSet<String>,
}

/// The effect that a promotion would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Promotion {
    /// The source app.
    pub from: AppName,
    /// Its current release, whose artifacts would be deployed.
    pub release: ReleaseId,
    /// The number of that release.
    pub version: u64,
    /// Its commit, or the name of its image.
    pub code: String,
    /// The target's commit or image; null before its first deployment.
    pub replaces: Option<String>,
    /// Whether the target runs these artifacts already.
    pub is_current: bool,
    /// The commits in between. Null if the source's repository lacks one of the two commits.
    pub commits: Option<CommitRange>,
    /// Differences between the two apps that the user should know of.
    pub warnings: Vec<String>,
    /// The variables that the source's build has probably written into the code, and that differ in the target.
    #[serde(default)]
    pub embedded: Vec<String>,
    /// The whole ID of the source's commit, which the target can build with its own config. Null for a pulled image.
    #[serde(default)]
    pub commit: Option<String>,
}

/// The difference between the histories of two commits. Each list is newest first, and has at most 100 entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CommitRange {
    /// The commits that only the new one has.
    pub added: Vec<CommitSummary>,
    /// The commits that only the old one has.
    pub removed: Vec<CommitSummary>,
    /// Whether there may be more: a list was cut, or the repository's history is shallow.
    pub is_partial: bool,
}

/// One commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CommitSummary {
    /// The commit ID.
    pub id: String,
    /// The author's name.
    pub author: String,
    /// The first line of its message.
    pub subject: String,
}

/// A request to deploy another app's artifacts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewPromotion {
    /// A client-generated UUID for the new release, which makes the request idempotent. Generated if absent.
    pub id: String,
    /// The name or id of the source app, which the caller must be able to read.
    pub from: String,
    /// The source's release, by id or as `v3`. Default: its current one.
    pub release: String,
    /// Deployment options.
    #[serde(flatten)]
    pub how: HowToDeploy,
}
