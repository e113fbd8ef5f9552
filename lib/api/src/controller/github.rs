//! The bodies and the record of the cluster's GitHub App.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::keyring::Confidential;

/// The cluster's GitHub App.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GithubApp {
    /// Its id at GitHub.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The origin of GitHub, or of a GitHub Enterprise server.
    pub server: String,
    /// The page at which it is installed on repositories.
    pub install_url: String,
    /// Whether GitHub sends it webhooks. Without them, repositories are only polled.
    pub has_webhook: bool,
    /// The caller that created it.
    pub created_by: String,
}

/// The GitHub App, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GithubStatus {
    /// The App.
    pub app: Option<GithubApp>,
    /// The URL for its webhook.
    pub webhook_url: String,
}

/// The last step of GitHub's manifest flow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewGithubApp {
    /// The origin of GitHub, or of a GitHub Enterprise server.
    pub server: String,
    /// The code with which that server has sent the browser back.
    pub code: String,
    /// Extra CA certificates to trust, in PEM.
    pub ca: String,
}

/// The repositories on which the GitHub App is installed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GithubRepositories {
    /// Their URLs for `git clone`.
    pub urls: Vec<String>,
    /// Whether there are more than these. All of them can be connected.
    pub has_more: bool,
}

/// The GitHub App with its secrets, which are sealed in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GithubAppRecord {
    /// The public part.
    pub app: GithubApp,
    /// Extra CA certificates to trust, in PEM.
    pub ca: String,
    /// Its private key, in PEM.
    pub private_key: Confidential,
    /// The secret of its webhook.
    pub webhook_secret: Confidential,
}

impl GithubAppRecord {
    /// The owner for which its secrets are sealed.
    pub const OWNER: &str = "github-app";

    /// Its secrets.
    pub fn secrets(&mut self) -> impl Iterator<Item = &mut String> {
        [&mut self.private_key.0, &mut self.webhook_secret.0].into_iter()
    }
}
