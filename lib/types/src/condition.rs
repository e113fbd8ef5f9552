//! Conditions: the problems of a cluster, as `status`, `doctor`, `info`, the API, metrics and alerts report them.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AppId, AppName, Fault};

/// The urgency of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// An intended state that is easily forgotten. It does not make `doctor` fail.
    Info,
    /// Action is needed soon.
    Warning,
    /// Users are affected, or data is at risk.
    Critical,
}

impl Severity {
    /// All severities, least urgent first.
    pub const ALL: [Severity; 3] = [Severity::Info, Severity::Warning, Severity::Critical];

    /// The name in JSON and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The object that a condition is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Subject {
    /// The type of the object: `cluster`, `host`, `app`, `process`, `task`, `certificate`, `datastore`, `backup`, `sink`,
    /// `alert` or `repository`. Later versions may add types.
    pub kind: String,
    /// The name of the object, such as `host1`, `blog/web` or `shop.example.com`.
    pub name: String,
    /// The app that the object belongs to. That app's users can read the condition, and its alert destinations receive it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// The name of that app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_name: Option<AppName>,
    /// The other apps that use a shared datastore, or the parent of a preview with alerts. The condition belongs to them too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_apps: Vec<AppId>,
    /// Whether the app is a preview whose alerts go only to its own destinations.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_muted: bool,
}

impl Subject {
    /// All apps that the object belongs to.
    pub fn apps(&self) -> impl Iterator<Item = &AppId> {
        self.app.iter().chain(&self.other_apps)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// A problem that lasts for a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Condition {
    /// Identifies the check and its subject. It stays the same while the problem lasts, and is used again if it returns.
    pub id: String,
    /// The error code, which `slipway explain` describes. It can change while the problem lasts, as from `disk_low` to
    /// `disk_full`.
    #[schemars(with = "String")]
    pub code: Fault,
    /// The affected object.
    pub subject: Subject,
    /// The urgency.
    pub severity: Severity,
    /// The time at which the problem was first observed, in Unix milliseconds.
    pub since_ms: u64,
    /// The observation, as one sentence that names the subject. It can contain text that users wrote.
    pub evidence: String,
    /// The next step, with its command in backticks.
    pub next: String,
    /// The id of the condition that this one follows from, such as the loss of a host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl Condition {
    /// Whether it only repeats an app's part of a condition of the cluster, so that only the app's destinations need it.
    #[must_use]
    pub fn is_share_of_app(&self) -> bool {
        self.code == Fault::UpdatesPending && self.cause.is_some()
    }

    /// Whether it keeps an upgrade or a stack update from going on. Problems of users' apps do not: a tenant could block every one.
    #[must_use]
    pub fn blocks_upgrades(&self, is_system_app: impl Fn(&AppName) -> bool) -> bool {
        let subject = &self.subject;
        self.severity == Severity::Critical
            && (subject.kind == "datastore" || subject.app_name.as_ref().is_none_or(is_system_app))
    }
}
