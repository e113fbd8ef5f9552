//! The supported subset of Heroku's and Dokku's `app.json`.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The file's name, at the root of a repository.
pub const FILE: &str = "app.json";

/// The metadata key of an imported app that holds a [`Manifest`] to apply on its first push.
pub const META_IMPORTED: &str = "import.manifest";

/// The contents of `app.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Manifest {
    /// The buildpacks, in order.
    #[serde(skip_serializing)]
    pub buildpacks: Vec<Buildpack>,
    /// Config variables for the first release, unless already set.
    #[serde(skip_serializing)]
    pub env: BTreeMap<String, Variable>,
    /// Job counts for the first release, by process type.
    pub formation: BTreeMap<String, Formation>,
    /// Scheduled commands.
    pub cron: Vec<Cron>,
    /// Deployment hooks.
    #[serde(skip_serializing)]
    pub scripts: Scripts,
    /// Resources to provision on the first push.
    #[serde(skip_serializing)]
    pub addons: Vec<Addon>,
    /// Dokku's health checks, by process type.
    #[serde(skip_serializing)]
    pub healthchecks: BTreeMap<String, Vec<Check>>,
}

/// A resource that an app needs.
#[derive(Clone, Debug, Deserialize)]
pub struct Addon {
    /// The provider, optionally followed by a colon and a plan.
    pub plan: String,
    /// The prefix of its config variable.
    #[serde(rename = "as")]
    pub alias: Option<String>,
    /// The options for its creation.
    pub options: Option<AddonOptions>,
}

/// The options of an add-on that have an effect; all are PostgreSQL's.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct AddonOptions {
    /// The major version.
    pub version: Option<String>,
    /// The locale.
    pub locale: Option<String>,
    /// Whether PostGIS is offered.
    pub postgis: Option<bool>,
}

/// A health check. Times are in seconds.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Check {
    /// `startup`, `liveness` or `readiness`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The HTTP path to request.
    pub path: String,
    /// The port to check.
    pub port: String,
    /// `http` or `https`.
    pub scheme: String,
    /// Text that the response must contain.
    pub content: String,
    /// Headers of the request.
    pub httpheaders: Vec<Header>,
    /// A command that must succeed.
    pub command: Vec<String>,
    /// The number of attempts before the check fails.
    pub attempts: Option<u32>,
    /// The timeout of each attempt.
    pub timeout: Option<u32>,
    /// The interval between attempts.
    pub wait: Option<u32>,
    /// The delay before the first attempt.
    pub initialdelay: Option<u32>,
}

/// A header of a check's request.
#[derive(Clone, Debug, Deserialize)]
pub struct Header {
    /// The name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// A buildpack.
#[derive(Clone, Debug, Deserialize)]
pub struct Buildpack {
    /// The buildpack, in the format of a `.buildpacks` line.
    pub url: String,
}

/// A config variable.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub enum Variable {
    /// A literal value.
    Value(String),
    /// An object that describes the variable.
    Described {
        /// Its value.
        value: Option<String>,
        /// `secret` to generate a random value.
        generator: Option<String>,
        /// Whether the variable is required. Default: true.
        required: Option<bool>,
    },
}

/// The jobs of a process type.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Formation {
    /// The number of jobs.
    pub quantity: Option<u32>,
}

/// A scheduled command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cron {
    /// A shell command or a process type.
    pub command: String,
    /// A cron expression, or an alias such as `@daily`.
    pub schedule: String,
    /// Whether it is suspended: its task then runs only on request.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub maintenance: bool,
}

/// Deployment hooks.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Scripts {
    /// Runs once, after the first deployment.
    pub postdeploy: Option<Script>,
    /// Heroku runs it at the end of a review app. It only causes a warning.
    #[serde(rename = "pr-predestroy")]
    pub pr_predestroy: Option<serde::de::IgnoredAny>,
    /// Hooks that run on every push.
    pub dokku: DokkuScripts,
}

/// A shell command.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub enum Script {
    /// A plain string.
    Line(String),
    /// Heroku's object form.
    Described {
        /// The command.
        command: String,
    },
}

/// Dokku's hooks, which run on every push.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct DokkuScripts {
    /// Runs at the end of the build. Files that it writes are included in the slug.
    pub predeploy: Option<String>,
    /// Runs after the deployment.
    pub postdeploy: Option<String>,
}
