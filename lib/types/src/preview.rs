//! Previews: temporary copies of an app, each for one branch or pull request.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AppId, ProcessType};

/// The metadata key of a datastore's app that belongs to a preview.
pub const META_TEMPORARY: &str = "slipway-temporary";

/// The settings with which an app's previews are created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PreviewSettings {
    /// The config variables that previews inherit: `NAME`, or `NAME=OTHER` for the value of another.
    pub inherit: BTreeSet<String>,
    /// Variables with the URL of another app's preview of the same branch, or else of that app.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub references: BTreeMap<String, AppId>,
    /// For a project, the service in which `scrub` and `seed` run.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// The app whose datastores and volumes are forked. If absent, they start empty.
    pub source: Option<AppId>,
    /// A shell command that runs on forked data, in the source's release, before any code of the preview.
    pub scrub: String,
    /// A shell command that runs in a preview after its first deployment.
    pub seed: String,
    /// The maximum number of previews.
    pub max: u32,
    /// Seconds without a request before a preview sleeps.
    pub idle_s: u32,
    /// Seconds after its last push at which a preview ends.
    pub lifetime_s: u32,
    /// The domain below which previews get their host names. Default: the cluster's.
    pub domain: String,
    /// The digest of the generated password that the previews' routes require.
    pub password_sha256: Option<String>,
    /// Whether the previews' routes require a login.
    pub login: bool,
    /// Whether the `cron` entries of `app.json` become tasks.
    pub cron: bool,
    /// Whether the alert destinations of the app and of the cluster receive the alerts of previews.
    pub alerts: bool,
}

impl Default for PreviewSettings {
    fn default() -> PreviewSettings {
        PreviewSettings {
            inherit: BTreeSet::new(),
            references: BTreeMap::new(),
            service: String::new(),
            source: None,
            scrub: String::new(),
            seed: String::new(),
            max: 10,
            idle_s: 15 * 60,
            lifetime_s: 7 * 24 * 3_600,
            domain: String::new(),
            password_sha256: None,
            login: false,
            cron: false,
            alerts: false,
        }
    }
}

/// The state of an app that is a preview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The app that it is a preview of. A role for that app also applies to the preview.
    pub parent: AppId,
    /// The name of the branch.
    pub branch: String,
    /// The number of the pull request. A preview of a pushed branch has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<u64>,
    /// Whether its code is from a fork of the repository or a bot. It then gets no variables, data or build cache of its parent.
    #[serde(default)]
    pub is_untrusted: bool,
    /// Whether the role `app-preview` created it, and so administers it. It then gets no build cache, images or registry logins of
    /// its parent, and data only if that is scrubbed.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_restricted: bool,
    /// Its host name.
    pub host: String,
    /// The parent's settings. Those for variables, data and the domain are as they were at the preview's creation.
    pub settings: PreviewSettings,
    /// The progress of its creation.
    pub phase: PreviewPhase,
    /// Remarks on its creation. The last one has the cause of a failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// While its scrub command runs: for each copied SQL database, a value that any write changes, from before the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes_before_scrub: Option<crate::app::Map>,
    /// The time of the last push, in Unix milliseconds.
    pub pushed_ms: u64,
    /// The time at which it was last woken or used through the API, in Unix milliseconds.
    pub used_ms: u64,
    /// Present while it sleeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sleep: Option<PreviewSleep>,
    /// For a service of a project's preview, the preview of the project's own app. It sleeps, wakes and ends with that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<AppId>,
    /// For such a service, its app in the project, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<AppId>,
}

impl Preview {
    /// Whether it may use its parent's build cache, images and registry logins, all of which can hold secrets.
    #[must_use]
    pub fn shares_builds(&self) -> bool {
        !self.is_untrusted && !self.is_restricted
    }

    /// The variables that Heroku gives a review app of this name.
    #[must_use]
    pub fn heroku_variables(&self, app: &crate::AppName) -> crate::app::Map {
        let number = self.pull_request.map(|number| ("HEROKU_PR_NUMBER", number.to_string()));
        let always = [("HEROKU_APP_NAME", app.to_string()), ("HEROKU_BRANCH", self.branch.clone())];
        always.into_iter().chain(number).map(|(name, value)| (name.into(), value)).collect()
    }

    /// The time at which it ends, in Unix milliseconds.
    #[must_use]
    pub fn expires_ms(&self) -> u64 {
        self.pushed_ms.saturating_add(u64::from(self.settings.lifetime_s) * 1_000)
    }

    /// The branch, or `#NUMBER` for a pull request.
    #[must_use]
    pub fn label(&self) -> String {
        self.pull_request.map_or_else(|| self.branch.clone(), |number| format!("#{number}"))
    }
}

/// The progress of a preview's creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PreviewPhase {
    /// Its datastores and volumes are being created and scrubbed. Until then, roles for apps can only read it.
    Preparing,
    /// It can be deployed.
    Ready,
    /// Its data could not be prepared, and stays out of reach. The next push replaces the preview.
    Failed,
}

/// The state of a sleeping preview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PreviewSleep {
    /// The job counts that it gets when it wakes.
    pub counts: BTreeMap<ProcessType, u32>,
    /// Whether its datastores sleep too. They stop after its jobs.
    pub includes_datastores: bool,
}
