//! The key `x-slipway` of a Compose file. Its parts have the names that the API has for them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::is_default;
use crate::app::{Autoscale, Map, Port, Priority, ProcessVolume, Stopping, Strategy};
use crate::cell::{Overlap, TaskVolume};
use crate::datastore::Kind;
use crate::job::{HealthCheck, Resources};
use crate::preview::PreviewSettings;
use crate::retention::Retention;
use crate::rollout::RolloutChange;
use crate::route::{Policy, RouteKind};
use crate::{AppName, ProcessType, TaskName};

/// The settings of a service's app. The file owns those that it names, and leaves the others to commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceSettings {
    /// The name of the app, which may exist already. Default: `PROJECT-SERVICE`.
    #[serde(skip_serializing_if = "is_default")]
    pub app: Option<AppName>,
    /// The origin of the code of an ordinary app, which has process types. Without it, the service runs as Docker runs a container.
    #[serde(skip_serializing_if = "is_default")]
    pub builder: Option<Builder>,
    /// The directory of the app within the context of its `build`.
    #[serde(skip_serializing_if = "is_default")]
    pub directory: Option<String>,
    /// The shell command that builds the app, instead of the buildpack's.
    #[serde(skip_serializing_if = "is_default")]
    pub build_command: Option<String>,
    /// The shell command of `web`, instead of the buildpack's.
    #[serde(skip_serializing_if = "is_default")]
    pub start_command: Option<String>,
    /// The files of the context that the build gets, as patterns. A change of another file builds nothing. Default: all.
    #[serde(skip_serializing_if = "is_default")]
    pub paths: Vec<String>,
    /// The managed datastore that takes the place of the service's image.
    #[serde(skip_serializing_if = "is_default")]
    pub managed: Option<DatastoreSettings>,
    /// The datastores of an ordinary app, whose variables it gets.
    #[serde(skip_serializing_if = "is_default")]
    pub datastores: Vec<DatastoreSettings>,
    /// Whether the app has its URL below the cluster's domain. Default: if `ports` has a public HTTP port.
    #[serde(skip_serializing_if = "is_default")]
    pub url: Option<bool>,
    /// Domains, paths and TCP ports, and the settings of the app's own URL.
    #[serde(skip_serializing_if = "is_default")]
    pub routes: Vec<RouteSettings>,
    /// The visitors that all of its routes and previews admit.
    #[serde(skip_serializing_if = "is_default")]
    pub visitors: crate::audience::AudienceSettings,
    /// The process types of an ordinary app.
    #[serde(skip_serializing_if = "is_default")]
    pub processes: BTreeMap<ProcessType, ProcessSettings>,
    /// The autoscaling of the main process type.
    #[serde(skip_serializing_if = "is_default")]
    pub autoscale: Option<Autoscale>,
    /// Seconds without a request after which the main process type sleeps.
    #[serde(skip_serializing_if = "is_default")]
    pub idle_s: Option<u32>,
    /// Scheduled commands, by name.
    #[serde(skip_serializing_if = "is_default")]
    pub tasks: BTreeMap<TaskName, TaskSettings>,
    /// Variables that jobs get as files instead, as a map from name to path.
    #[serde(skip_serializing_if = "is_default")]
    pub files: Map,
    /// The standbys of the app's volumes, by the names that `slipway volume` lists.
    #[serde(skip_serializing_if = "is_default")]
    pub standbys: BTreeMap<String, VolumeStandby>,
    /// The apps outside the project that its jobs may connect to.
    #[serde(skip_serializing_if = "is_default")]
    pub links: BTreeSet<AppName>,
    /// The deployment strategy.
    #[serde(skip_serializing_if = "is_default")]
    pub strategy: Option<Strategy>,
    /// The timeout of each step of a deployment, in seconds.
    #[serde(skip_serializing_if = "is_default")]
    pub deploy_timeout: Option<u32>,
    /// Rollout settings that supplement the strategy.
    #[serde(skip_serializing_if = "is_default")]
    pub rollout: Option<RolloutChange>,
    /// Retention settings that override the cluster's.
    #[serde(skip_serializing_if = "is_default")]
    pub keep: Option<Retention>,
    /// Seconds for which a host may be silent before its jobs are replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub host_timeout_s: Option<u32>,
}

/// The origin of an ordinary app's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Builder {
    /// Buildpacks build the context of `build`.
    Buildpacks,
    /// The Dockerfile of `build` is built.
    Dockerfile,
    /// It runs `image`.
    Image,
    /// The file deploys no code: pushes, uploads or the app's own connection do.
    None,
}

/// One process type of an ordinary app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProcessSettings {
    /// The command, instead of the Procfile's or the image's. A single string is a shell command.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Option<Vec<String>>,
    /// The entry point, instead of the image's.
    #[serde(skip_serializing_if = "is_default")]
    pub entrypoint: Option<Vec<String>>,
    /// The program and its arguments, instead of both.
    #[serde(skip_serializing_if = "is_default")]
    pub args: Option<Vec<String>>,
    /// The number of jobs. Default: 1.
    #[serde(skip_serializing_if = "is_default")]
    pub count: Option<u32>,
    /// The range of that number, and the load that decides it.
    #[serde(skip_serializing_if = "is_default")]
    pub autoscale: Option<Autoscale>,
    /// Seconds without a request after which it sleeps.
    #[serde(skip_serializing_if = "is_default")]
    pub idle_s: Option<u32>,
    /// Variables that override the service's.
    #[serde(skip_serializing_if = "is_default")]
    pub env: Option<Map>,
    /// The ports, with their health checks. The first is passed to jobs as `PORT`.
    #[serde(skip_serializing_if = "is_default")]
    pub ports: Option<Vec<Port>>,
    /// A health check that runs a command.
    #[serde(skip_serializing_if = "is_default")]
    pub check: Option<HealthCheck>,
    /// Whether the image's `HEALTHCHECK` applies.
    #[serde(skip_serializing_if = "is_default")]
    pub image_check: Option<bool>,
    /// Whether an image's entry point runs below an init process.
    #[serde(skip_serializing_if = "is_default")]
    pub init: Option<bool>,
    /// The limits.
    #[serde(skip_serializing_if = "is_default")]
    pub resources: Resources,
    /// The settings of a graceful shutdown.
    #[serde(skip_serializing_if = "is_default")]
    pub stopping: Stopping,
    /// The persistent volumes.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: Option<Vec<ProcessVolume>>,
    /// The tags that its hosts must have.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Option<Map>,
    /// Its priority when capacity is short.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: Option<Priority>,
    /// Whether `count` jobs run on every host.
    #[serde(skip_serializing_if = "is_default")]
    pub omni: Option<bool>,
    /// Seconds for which a host may be silent before its jobs are replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub host_timeout_s: Option<u32>,
}

/// A managed datastore. Its settings apply when it is created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DatastoreSettings {
    /// The engine. Default for `managed`: that of the image.
    #[serde(skip_serializing_if = "is_default")]
    pub engine: Option<Kind>,
    /// The prefix of its variables, which become `ALIAS_URL` and so on.
    #[serde(skip_serializing_if = "is_default")]
    pub alias: Option<String>,
    /// The service whose datastore of this engine and alias is shared, instead of creating one.
    #[serde(skip_serializing_if = "is_default")]
    pub service: Option<String>,
    /// `single`, `standard` or `large`.
    #[serde(skip_serializing_if = "is_default")]
    pub plan: Option<String>,
    /// The major version of PostgreSQL. Default for `managed`: that of the image's tag.
    #[serde(skip_serializing_if = "is_default")]
    pub version: Option<u32>,
    /// The locale of PostgreSQL.
    #[serde(skip_serializing_if = "is_default")]
    pub locale: Option<String>,
    /// Whether PostgreSQL offers PostGIS.
    #[serde(skip_serializing_if = "is_default")]
    pub postgis: Option<bool>,
    /// The scheme of PostgreSQL's URLs: `postgresql` or `postgres`.
    #[serde(skip_serializing_if = "is_default")]
    pub scheme: Option<String>,
}

/// A route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RouteSettings {
    /// The protocol.
    #[serde(rename = "type")]
    #[serde(skip_serializing_if = "is_default")]
    pub kind: RouteKind,
    /// The host name, or `*.NAME`. Default: that of the app's own URL.
    #[serde(skip_serializing_if = "is_default")]
    pub domain: String,
    /// The path prefix. Default: `/`.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
    /// The port that routers listen on, for a TCP route.
    #[serde(skip_serializing_if = "is_default")]
    pub port: u16,
    /// The process type that gets the traffic. Default: `web`.
    #[serde(skip_serializing_if = "is_default")]
    pub process: Option<ProcessType>,
    /// Whether plain HTTP is redirected to HTTPS. Default: as for a route that a command adds.
    #[serde(skip_serializing_if = "is_default")]
    pub https_only: Option<bool>,
    /// Whether all requests of one client go to the same job.
    #[serde(skip_serializing_if = "is_default")]
    pub sticky: bool,
    /// Whether all traffic goes to the service's leader.
    #[serde(skip_serializing_if = "is_default")]
    pub leader: bool,
    /// Whether each request gets a new connection to its job.
    #[serde(skip_serializing_if = "is_default")]
    pub disable_keep_alives: bool,
    /// Whether jobs finish their requests before they are stopped. Default: true.
    #[serde(skip_serializing_if = "is_default")]
    pub drain_backends: Option<bool>,
    /// Limits, timeouts, headers and error pages. `maintenance` and `weights` are left to their commands.
    #[serde(skip_serializing_if = "is_default")]
    pub policy: Policy,
}

/// A scheduled command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TaskSettings {
    /// The program and its arguments. A single string is a shell command.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Vec<String>,
    /// A five-field cron expression, optionally followed by a time zone. Without one, the task runs only on request.
    #[serde(skip_serializing_if = "is_default")]
    pub schedule: String,
    /// The process type whose variables and limits are used.
    #[serde(skip_serializing_if = "is_default")]
    pub process_type: Option<ProcessType>,
    /// Limits that override those.
    #[serde(skip_serializing_if = "is_default")]
    pub resources: Option<Resources>,
    /// The volumes that its jobs mount.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: Vec<TaskVolume>,
    /// The policy for a run that is due while the previous one is active.
    #[serde(skip_serializing_if = "is_default")]
    pub overlap: Overlap,
    /// The number of shards of a run. Default: 1.
    #[serde(skip_serializing_if = "is_default")]
    pub parts: Option<u32>,
    /// The most shards that run at once. Default: 10.
    #[serde(skip_serializing_if = "is_default")]
    pub parallel: Option<u32>,
    /// The number of retries of a failed shard.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: u32,
}

/// A copy of a volume on another host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VolumeStandby {
    /// The seconds of writes that an automatic promotion may lose. With 0, only a command promotes.
    #[serde(skip_serializing_if = "is_default")]
    pub max_loss_s: u32,
}

/// A variable whose value comes from the cluster or a command. It has one of `generate`, `stored`, `command`, `url`, `host` and
/// `service`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectVariable {
    /// The form of a random value, which is generated once.
    #[serde(skip_serializing_if = "is_default")]
    pub generate: Option<SecretFormat>,
    /// Its number of characters, or of bytes for `base64`. Default: 32.
    #[serde(skip_serializing_if = "is_default")]
    pub length: Option<u32>,
    /// Whether it is the config variable of that name in the project's app.
    #[serde(skip_serializing_if = "is_default")]
    pub stored: bool,
    /// The value of a stored variable that is not set.
    #[serde(skip_serializing_if = "is_default")]
    pub default: Option<String>,
    /// A command that prints it. Only `slipway project up` runs it, and stores the result in the project's app.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Vec<String>,
    /// The service whose public URL it is.
    #[serde(skip_serializing_if = "is_default")]
    pub url: Option<String>,
    /// The service whose public host name it is.
    #[serde(skip_serializing_if = "is_default")]
    pub host: Option<String>,
    /// The service whose variable it is.
    #[serde(skip_serializing_if = "is_default")]
    pub service: Option<String>,
    /// The name of that variable. Default: this one's.
    #[serde(skip_serializing_if = "is_default")]
    pub variable: Option<String>,
}

/// The form of a generated value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SecretFormat {
    /// Letters of both cases, and digits.
    Alphanumeric,
    /// Lower-case letters.
    Letters,
    /// Hexadecimal digits.
    Hex,
    /// Random bytes in base64.
    Base64,
}

/// The settings of a project's previews. Only the deployed project's count, never those of a pull request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectPreviews {
    /// The stored variables that previews get: `NAME`, or `NAME=OTHER` for the value of another.
    #[serde(skip_serializing_if = "is_default")]
    pub inherit: BTreeSet<String>,
    /// Whether a preview starts with a copy of the project's data.
    #[serde(skip_serializing_if = "is_default")]
    pub fork: bool,
    /// The app of another environment, whose data is copied instead.
    #[serde(skip_serializing_if = "is_default")]
    pub source: Option<AppName>,
    /// The service in which `scrub` and `seed` run.
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    /// A shell command that cleans the copy, before any code of the preview runs.
    #[serde(skip_serializing_if = "is_default")]
    pub scrub: String,
    /// A shell command that runs after a preview's first deployment.
    #[serde(skip_serializing_if = "is_default")]
    pub seed: String,
    /// The maximum number of previews.
    pub max: u32,
    /// Seconds without a request before a preview sleeps.
    pub idle_s: u32,
    /// Seconds after its last push at which a preview ends.
    pub lifetime_s: u32,
    /// Whether previews require a login.
    #[serde(skip_serializing_if = "is_default")]
    pub login: bool,
    /// Whether tasks run in previews.
    #[serde(skip_serializing_if = "is_default")]
    pub cron: bool,
    /// Whether previews cause alerts.
    #[serde(skip_serializing_if = "is_default")]
    pub alerts: bool,
}

impl Default for ProjectPreviews {
    fn default() -> ProjectPreviews {
        ProjectPreviews::of(&PreviewSettings::default())
    }
}

impl ProjectPreviews {
    /// The same settings, without their source.
    #[must_use]
    pub fn of(settings: &PreviewSettings) -> ProjectPreviews {
        let PreviewSettings { inherit, service, scrub, seed, max, idle_s, lifetime_s, login, cron, alerts, .. } =
            settings.clone();
        ProjectPreviews {
            inherit,
            fork: false,
            source: None,
            service,
            scrub,
            seed,
            max,
            idle_s,
            lifetime_s,
            login,
            cron,
            alerts,
        }
    }
}
