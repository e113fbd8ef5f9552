//! Bodies and records for the connection of an app to a git repository.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::{AppId, AppName, Fault};

use crate::keyring::Confidential;

/// The command of a job that contacts a connected repository.
pub const FORGE_JOB_ARGS: [&str; 2] = ["/usr/local/bin/slipway", "repo-job"];

/// The kind of server that has a repository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ForgeKind {
    /// Any git server, without an API.
    #[default]
    Git,
    /// GitHub, or GitHub Enterprise.
    Github,
    /// GitLab.
    Gitlab,
    /// Gitea or Forgejo.
    #[serde(alias = "forgejo")]
    Gitea,
}

/// The treatment of pull requests that a bot has opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BotPolicy {
    /// As those from forks: each commit needs an approval, and its preview gets no variables or data.
    Approve,
    /// As those of people.
    Trust,
    /// They get no preview and no status.
    Ignore,
}

/// The public settings of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionSettings {
    /// The repository's URL, without a password.
    pub url: String,
    /// The branch that deploys. If empty, the repository's default branch.
    pub branch: String,
    /// The kind of server.
    pub forge: ForgeKind,
    /// The base URL of the forge's API; empty for a plain git server.
    pub api_url: String,
    /// Glob patterns. If there are any, a commit is deployed only if it changes a matching file. `!` excludes.
    pub paths: Vec<String>,
    /// Whether a commit is deployed only after its checks have passed.
    pub wait_for_checks: bool,
    /// Seconds between two polls. A webhook triggers one at once.
    pub poll_s: u32,
    /// Extra CA certificates to trust, in PEM.
    pub ca: String,
    /// The treatment of bots' pull requests. Null acts as `trust`; only connections that predate the setting have it.
    pub bots: Option<BotPolicy>,
    /// Whether commits get no status. Pull requests still get their comment.
    pub no_statuses: bool,
    /// Whether the cluster's GitHub App takes the place of a token, a deploy key and a webhook.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub github_app: bool,
}

/// A request to connect an app, or to change its connection. Absent fields keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConnectionChange {
    /// An `https`, `http`, `git` or `ssh` URL, or `USER@HOST:PATH`. A password in it becomes the token.
    pub url: Option<Confidential>,
    /// The branch that deploys; empty for the repository's default branch.
    pub branch: Option<String>,
    /// The kind of server. Default: by the URL's host name.
    pub forge: Option<ForgeKind>,
    /// The base URL of the forge's API. Default: by the URL.
    pub api_url: Option<String>,
    /// An access token of the forge; empty for none. A change of either URL or of the CA removes the stored one.
    pub token: Option<Confidential>,
    /// The path filters.
    pub paths: Option<Vec<String>>,
    /// Whether to wait for checks. It needs a token.
    pub wait_for_checks: Option<bool>,
    /// Seconds between two polls. Default: 600 for a forge, and 60 for a plain git server.
    pub poll_s: Option<u32>,
    /// Extra CA certificates to trust, in PEM.
    pub ca: Option<String>,
    /// The server's SSH host keys, as in `known_hosts`. If empty, the key of the next contact is trusted from then on.
    pub known_hosts: Option<String>,
    /// Whether to replace the deploy key and the webhook's secret.
    pub rotate: bool,
    /// The treatment of bots' pull requests. Default: `approve`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bots: Option<BotPolicy>,
    /// Whether commits get no status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_statuses: Option<bool>,
    /// Whether to use the cluster's GitHub App, which needs a caller who administers all apps. Default for a new `https` URL
    /// without a token: if the caller may, and the App is installed on the repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub github_app: Option<bool>,
}

/// An app's connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Connection {
    /// The settings.
    pub settings: ConnectionSettings,
    /// Whether a token is stored, or comes from the GitHub App. Statuses, checks and pull requests need one.
    pub has_token: bool,
    /// The public deploy key, if the URL is one for SSH.
    pub deploy_key: Option<String>,
    /// The URL for the forge's webhook.
    pub webhook_url: String,
    /// The webhook's secret. It is returned only to admins of the app.
    pub webhook_secret: Option<Confidential>,
    /// The progress.
    pub state: ConnectionState,
    /// The reason why commits of the branch are held back; null while they are deployed as usual.
    #[serde(default)]
    pub hold: Option<Hold>,
    /// The caller that named the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connected_by: Option<String>,
}

/// A state in which commits of the branch are not deployed automatically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Hold {
    /// The caller that paused automatic deployments. If null, the hold ends when a matching file changes on the branch.
    pub paused_by: Option<String>,
    /// The branch's commit that a rollback or a manual deployment has replaced, if any.
    pub replaced: Option<String>,
    /// The cause, and the end of the hold.
    pub message: String,
}

/// A connection with its secrets, which are sealed in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionRecord {
    /// The app's id.
    pub app: AppId,
    /// An id that changes with the URL, and when the host keys are forgotten. The state of another id is void.
    pub id: String,
    /// The settings.
    pub settings: ConnectionSettings,
    /// The forge's access token.
    pub token: Option<Confidential>,
    /// The user name of an HTTP URL, which may be a token too. Records of 103bc085 have it in the URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Confidential>,
    /// The private deploy key, in OpenSSH's format.
    pub private_key: Confidential,
    /// The public deploy key.
    pub public_key: String,
    /// The webhook's secret.
    pub webhook_secret: Confidential,
    /// The SSH host keys that the user gave.
    pub known_hosts: String,
    /// The approved commit of each pull request from a fork.
    pub approved: BTreeMap<u64, String>,
    /// The caller that paused automatic deployments of the branch.
    #[serde(default)]
    pub paused_by: Option<String>,
    /// The number of times that a user has asked for the branch's code back, after it was replaced.
    #[serde(default)]
    pub resumes: u64,
    /// The caller that named the repository. A project's file acts with its permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connector: Option<Connector>,
}

/// The caller that made a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Connector {
    /// Its name.
    pub name: String,
    /// Its permissions at that time, up to `app-admin`.
    pub grant: types::access::Grant,
    /// The expiry of its credential in Unix milliseconds, or 0.
    #[serde(default)]
    pub ends_ms: u64,
    /// Its credential. The permissions end with its user, or else with its token.
    #[serde(default)]
    pub origin: types::access::Origin,
}

impl ConnectionRecord {
    /// The hold on the branch. `running` is the commit of the release that the app has after its pending deployments.
    #[must_use]
    pub fn hold(&self, state: &ConnectionState, running: Option<&str>) -> Option<Hold> {
        // The receiver notes the end of a build, and a request to resume, a moment after they take effect.
        let head = state.branch.as_ref().filter(|head| head.status != HeadStatus::Building);
        let is_settled = state.resumes == self.resumes && head.is_some_and(|head| running != Some(&head.commit));
        let replaced = state.baseline.as_ref().filter(|baseline| is_settled && baseline.is_replaced(running));
        let message = match (&self.paused_by, replaced) {
            (Some(user), _) => format!("automatic deployments were paused by {user}"),
            (None, Some(Baseline { commit, .. })) => {
                let code = running.map_or_else(|| "other code".to_owned(), |running| format!("{running:.7}"));
                let file = if self.settings.paths.is_empty() { "a file" } else { "a file that the path filters match" };
                format!(
                    "a rollback or a manual deployment has replaced {commit:.7} with {code}, so automatic deployments \
                     are held until {file} changes on the branch"
                )
            }
            (None, None) => return None,
        };
        Some(Hold { paused_by: self.paused_by.clone(), replaced: replaced.map(|one| one.commit.clone()), message })
    }

    /// Whether the forge's API can be used, for statuses, checks and pull requests.
    #[must_use]
    pub fn has_api(&self) -> bool {
        self.settings.forge != ForgeKind::Git && self.has_token()
    }

    /// Whether it has a token of its own, or gets one from the GitHub App.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.token.is_some() || self.settings.github_app
    }

    /// The owner for which its secrets are sealed. It is not the app, whose users can have values opened for their jobs.
    #[must_use]
    pub fn owner(&self) -> String {
        format!("connection-{}", self.app)
    }

    /// Its secrets.
    pub fn secrets(&mut self) -> impl Iterator<Item = &mut String> {
        self.token
            .iter_mut()
            .chain(&mut self.user)
            .chain([&mut self.private_key, &mut self.webhook_secret])
            .map(|secret| &mut secret.0)
    }
}

/// The progress of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionState {
    /// The id of the connection.
    pub connection: String,
    /// The latest commit of the branch that deploys.
    pub branch: Option<Head>,
    /// The latest commit of each open pull request.
    pub pull_requests: BTreeMap<u64, Head>,
    /// The reason why the last poll failed.
    pub error: Option<String>,
    /// The reason why the last status or comment was not posted.
    pub report_error: Option<String>,
    /// The error code of `error`.
    #[schemars(with = "Option<String>")]
    pub error_code: Option<Fault>,
    /// The error code of `report_error`.
    #[schemars(with = "Option<String>")]
    pub report_error_code: Option<Fault>,
    /// The reason why the preview of a closed pull request has not ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_error: Option<String>,
    /// The branch's last failed commit, until a later one is deployed or skipped.
    pub failed: Option<FailedCommit>,
    /// The branch's last commit that needs no deployment. A hold is measured from it.
    pub baseline: Option<Baseline>,
    /// The number of requests to resume that the receiver has acted on.
    pub resumes: u64,
    /// The SSH host keys that are trusted since the first contact.
    pub known_hosts: String,
}

/// A commit of the branch that could not be deployed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailedCommit {
    /// The commit ID.
    pub commit: String,
    /// The cause.
    pub message: String,
    /// Whether it was built, and its deployment failed.
    pub was_built: bool,
}

/// A commit of the branch whose code the app has run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Baseline {
    /// The commit ID.
    pub commit: String,
    /// The commit that was deployed: the same one, or one that differs in no file that the path filters match.
    pub deployed: String,
}

impl Baseline {
    /// Whether an app that runs this commit, or an image, has other code.
    #[must_use]
    pub fn is_replaced(&self, running: Option<&str>) -> bool {
        running != Some(&self.deployed) && running != Some(&self.commit)
    }
}

/// The latest commit of a branch or a pull request, and its fate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Head {
    /// The name of the branch.
    pub branch: String,
    /// The commit ID.
    pub commit: String,
    /// Whether the pull request is from a fork.
    pub is_fork: bool,
    /// Whether the pull request is from a bot that the connection does not trust.
    pub is_bot: bool,
    /// The status.
    pub status: HeadStatus,
    /// The reason for that status.
    pub message: String,
    /// The app that it is deployed to, once that is known.
    pub app: Option<AppName>,
    /// The URL of that app.
    pub url: Option<String>,
    /// For a project, the URL of each service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub urls: BTreeMap<String, String>,
    /// For a project, a line on what its services run after the commit's build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runs: Option<String>,
    /// For a pull request of a project, the effect of its commit on that project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge: Option<types::project::MergePlan>,
    /// The worst verdict on the releases of the commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<types::verdict::Outcome>,
    /// Whether the commit is deployed, and its verdict is not final.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_watched: bool,
    /// The number of its builds that were interrupted.
    pub interruptions: u32,
    /// The status that the forge was last given for this commit.
    pub reported: Option<HeadStatus>,
    /// The id of the comment on the pull request.
    pub comment: Option<u64>,
}

impl Head {
    /// Whether each commit needs an approval, and its preview gets no variables or data.
    #[must_use]
    pub fn is_untrusted(&self) -> bool {
        self.is_fork || self.is_bot
    }
}

/// The status of a branch's or a pull request's latest commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HeadStatus {
    /// It waits for its turn, for a free preview, for another attempt, or for the end of a pause.
    #[default]
    Queued,
    /// It is from a fork or a bot, and waits for an approval.
    Unapproved,
    /// Its checks have not passed.
    Waiting,
    /// It is being built or deployed.
    Building,
    /// It was deployed.
    Deployed,
    /// Its build or its deployment failed.
    Failed,
    /// It changes no file that the path filters match, or a user has deployed a later commit.
    Skipped,
    /// Its preview has expired or was removed. The next commit gets a new one.
    Ended,
    /// Its pull request was closed.
    Closed,
}

/// The approval of a pull request from a fork or a bot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Approval {
    /// The number of the pull request.
    pub pull_request: u64,
    /// The whole ID of the commit that was reviewed. No other is deployed.
    pub commit: String,
}
