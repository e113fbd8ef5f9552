//! A project in normal form: merged, interpolated, with long forms only and absolute local paths.
//!
//! The JSON has the field names of the Compose specification. It contains the values of variables, but not those of secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use stdx::IntoTree as _;
use types::compose::{Builder, ProjectPreviews, ProjectVariable, RouteSettings, ServiceSettings, VolumeStandby};

use crate::{Finding, Location};

/// The enabled services of a set of Compose files, and the objects that they use.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Project {
    /// The name: lower-case letters, digits, `-` and `_`.
    pub name: String,
    /// The services that the profiles enable.
    pub services: BTreeMap<String, Service>,
    /// The networks that those services join.
    pub networks: BTreeMap<String, Network>,
    /// The named volumes that those services mount.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, Volume>,
    /// The secrets that those services and their builds use.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, FileObject>,
    /// The configs that those services use.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: BTreeMap<String, FileObject>,
    /// The key `x-slipway`.
    #[serde(rename = "x-slipway", skip_serializing_if = "is_default")]
    pub settings: ProjectSettings,
    /// The name without that of its environment.
    #[serde(skip)]
    pub base_name: String,
    /// The environment.
    #[serde(skip)]
    pub environment: Option<String>,
    /// The routes of each service that only production's files name.
    #[serde(skip)]
    pub inherited_routes: BTreeMap<String, Vec<RouteSettings>>,
    /// The project directory.
    #[serde(skip)]
    pub directory: PathBuf,
    /// The Compose files, in the order in which they were merged.
    #[serde(skip)]
    pub files: Vec<PathBuf>,
    /// The names of the services that the profiles leave out.
    #[serde(skip)]
    pub disabled_services: Vec<String>,
    /// The local paths that those services mount writable.
    #[serde(skip)]
    pub written_by_disabled: Vec<PathBuf>,
    /// The local directories that become volumes with their files.
    #[serde(skip)]
    pub copied: Vec<PathBuf>,
    /// All keys that cannot be honoured. A project with any of them must not be deployed.
    #[serde(skip)]
    pub refusals: Vec<Finding>,
    /// Keys without effect, and warnings such as unset variables.
    #[serde(skip)]
    pub notes: Vec<Finding>,
    /// The place of each key, by a path such as `services.web.ports[0]`.
    #[serde(skip)]
    pub locations: BTreeMap<String, Location>,
}

/// The key `x-slipway` of a project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectSettings {
    /// Variables whose values come from the cluster or from a command. They take precedence over those of `.env`.
    #[serde(skip_serializing_if = "is_default")]
    pub variables: BTreeMap<String, ProjectVariable>,
    /// The settings of previews, which turn them on.
    #[serde(skip_serializing_if = "is_default")]
    pub previews: Option<ProjectPreviews>,
    /// The environments, in the order in which code is promoted.
    #[serde(skip_serializing_if = "is_default")]
    pub environments: Vec<String>,
    /// The mounted directories that become volumes with their files.
    #[serde(skip_serializing_if = "is_default")]
    pub copy: Vec<String>,
    /// Whether the services that are deployed return to their previous releases when another fails. Default: true.
    #[serde(skip_serializing_if = "is_default")]
    pub rollback_on_failure: Option<bool>,
}

/// The key `x-slipway` of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VolumeSettings {
    /// The directory or tar archive whose files it starts with.
    #[serde(skip_serializing_if = "is_default")]
    pub from: Option<String>,
    /// Its copy on another host.
    #[serde(skip_serializing_if = "is_default")]
    pub standby: Option<VolumeStandby>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Project {
    /// The local paths that the services of all profiles mount writable.
    pub fn written(&self) -> impl Iterator<Item = &Path> {
        let mounts = self.services.values().flat_map(|service| &service.volumes).filter(|mount| !mount.read_only);
        let sources = mounts.filter_map(|mount| match &mount.kind {
            MountKind::Bind { source } | MountKind::Outside { source, .. } => Some(source),
            _ => None,
        });
        sources.chain(&self.written_by_disabled).map(PathBuf::as_path)
    }

    /// Whether a local directory becomes a volume with its files.
    #[must_use]
    pub fn is_copied(&self, path: &Path) -> bool {
        self.copied.iter().any(|copied| path.starts_with(copied))
    }

    /// Returns a finding about a key, at the place of that key or of its nearest parent that a file has.
    pub fn finding(&self, key: &str, message: impl Into<String>) -> Finding {
        let mut parents = key.rmatch_indices(['.', '[']).map(|(end, _)| &key[..end]);
        let location = self.locations.get(key).or_else(|| parents.find_map(|parent| self.locations.get(parent)));
        Finding { location: location.cloned(), key: key.to_owned(), message: message.into(), hint: None }
    }

    /// Returns the names of the services, each after those that it depends on.
    pub fn start_order(&self) -> Vec<&str> {
        let mut order = Vec::new();
        let mut waiting: BTreeMap<&String, &Service> = self.services.iter().into_map();
        loop {
            let is_ready = |service: &Service| !service.depends_on.keys().any(|name| waiting.contains_key(name));
            let Some((&name, _)) = waiting.iter().find(|(_, service)| is_ready(service)) else { return order };
            waiting.remove(name);
            order.push(name.as_str());
        }
    }
}

/// A service. It has an `image`, a `build` or both.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Service {
    /// The image's reference, as written. With `build`, it is only a name for the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The build of the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// The pull policy, such as `always`, `missing`, `never` or `build`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_policy: Option<String>,
    /// The platform, such as `linux/amd64`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
    /// The arguments. `None` keeps the image's `CMD`, unless `entrypoint` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
    /// The entry point. `None` keeps the image's, and an empty list removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// The variables of `env_file` and `environment`. `None` is a name without a value, which leaves it unset.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, Option<String>>,
    /// The published ports, one entry for each port of the container.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<Port>,
    /// The ports for other services, with ranges expanded. Only `target` and `protocol` are set.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expose: Vec<Port>,
    /// The mounts of `volumes`, followed by those of `tmpfs`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Mount>,
    /// The secrets to mount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<FileReference>,
    /// The configs to mount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configs: Vec<FileReference>,
    /// The enabled services that start first, including those of `links`. There is no cycle.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub depends_on: BTreeMap<String, Dependency>,
    /// Additional names under which this service reaches others.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<Link>,
    /// The networks to join: `default` if the file names none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<String, Attachment>,
    /// The container's name, which other services can resolve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_name: Option<String>,
    /// The host name, which other services can resolve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Changes to the image's health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    /// The number of replicas, from `scale` or `deploy.replicas`. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<u32>,
    /// The CPU limit in cores, from `cpus`, `deploy.resources.limits.cpus` or `cpu_quota`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<f64>,
    /// The memory limit in bytes, from `mem_limit` or `deploy.resources.limits.memory`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mem_limit: Option<u64>,
    /// The limit on processes, from `pids_limit` or `deploy.resources.limits.pids`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids_limit: Option<u64>,
    /// The size of `/dev/shm` in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<u64>,
    /// Resource limits by name, such as `nofile`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ulimits: BTreeMap<String, Ulimit>,
    /// The restart policy, from `deploy.restart_policy` or `restart`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
    /// The user, as `USER[:GROUP]` with names or numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The working directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// Whether an init runs as PID 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// The signal that stops the service, as written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// The time between that signal and SIGKILL.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "duration")]
    pub stop_grace_period: Option<Duration>,
    /// The profiles that enable the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<String>,
    /// The key `x-slipway`.
    #[serde(rename = "x-slipway", skip_serializing_if = "is_default")]
    pub settings: ServiceSettings,
}

impl Service {
    /// Whether the file has its code built.
    #[must_use]
    pub fn is_built(&self) -> bool {
        self.build.is_some() && self.settings.builder != Some(Builder::None) && self.settings.managed.is_none()
    }

    /// Whether it runs its `image`, as opposed to code that is built or pushed.
    #[must_use]
    pub fn is_pulled(&self) -> bool {
        self.build.is_none() && self.settings.builder != Some(Builder::None)
    }
}

/// The build of a service's image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Build {
    /// The context directory.
    pub context: PathBuf,
    /// The Dockerfile as written, which is relative to the context unless it is absolute. `None` with `dockerfile_inline`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dockerfile: Option<String>,
    /// The text of the Dockerfile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dockerfile_inline: Option<String>,
    /// The build arguments that have a value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub args: BTreeMap<String, String>,
    /// The stage to build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The secrets of `RUN --mount=type=secret`. Each `target` is the secret's id.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<FileReference>,
    /// Whether to build without the layer cache.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_cache: bool,
}

/// A port of the container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Port {
    /// The port in the container.
    pub target: u16,
    /// The port on the host, as `8080` or as a range to choose from, `8080-8089`. `None` is any port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub published: Option<String>,
    /// The address on the host. `None` is every address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<std::net::IpAddr>,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The application protocol, such as `http`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
}

impl Port {
    /// Returns the port on the host, or the first of its range. `None` is any port.
    pub fn published_port(&self) -> Option<u16> {
        self.published.as_ref()?.split('-').next()?.parse().ok().filter(|port| *port != 0)
    }
}

/// A transport protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

/// A mount in a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mount {
    /// The type and the source.
    #[serde(flatten)]
    pub kind: MountKind,
    /// The absolute path in the container.
    pub target: String,
    /// Whether writes are forbidden.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

/// The type and the source of a mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum MountKind {
    /// A volume.
    Volume {
        /// The key in [`Project::volumes`], or `None` for an anonymous volume.
        #[serde(skip_serializing_if = "Option::is_none")]
        source: Option<String>,
        /// Whether a new volume starts empty, without the image's files.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        nocopy: bool,
        /// The directory of the volume to mount.
        #[serde(skip_serializing_if = "Option::is_none")]
        subpath: Option<String>,
    },
    /// A file or directory inside the project, unless the mount is refused. It may not exist yet.
    Bind {
        /// The local path.
        source: PathBuf,
    },
    /// A directory for data outside the project, which becomes a volume.
    #[serde(rename = "bind")]
    Outside {
        /// The local path.
        source: PathBuf,
        /// The same in a form that does not depend on the machine: from the project's directory, the root or `~`.
        #[serde(skip)]
        name: String,
    },
    /// A file system in memory.
    Tmpfs {
        /// The size in bytes.
        #[serde(skip_serializing_if = "Option::is_none")]
        size: Option<u64>,
        /// The permission bits of its root.
        #[serde(skip_serializing_if = "Option::is_none")]
        mode: Option<u32>,
    },
}

/// The use of a secret or a config by a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FileReference {
    /// The key in [`Project::secrets`] or [`Project::configs`].
    pub source: String,
    /// The absolute path in the container.
    pub target: String,
    /// The file's owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// The file's group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// The file's permission bits. The default is 0444.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
}

/// A secret or a config. Unless it is refused, it has either a `file` or a `content`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileObject {
    /// The local file, which the caller reads.
    pub file: Option<PathBuf>,
    /// The variable that `content` came from.
    pub environment: Option<String>,
    /// The text of the key `content`, or the value of that variable.
    pub content: Option<String>,
}

/// Writes the source as the Compose file has it, and so never the value of a variable.
impl Serialize for FileObject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let file = self.file.as_ref().map(|path| ("file", path.display().to_string()));
        let variable = self.environment.clone().map(|name| ("environment", name));
        serializer.collect_map(file.or(variable).or_else(|| self.content.clone().map(|text| ("content", text))))
    }
}

/// A dependency on another service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Dependency {
    /// The state to wait for.
    pub condition: Condition,
    /// Whether a failure of the other service keeps this one from starting.
    pub required: bool,
    /// Whether this service restarts after the other one is updated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
}

/// The state that a dependency must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Condition {
    /// It runs.
    #[serde(rename = "service_started")]
    Started,
    /// Its health check passes.
    #[serde(rename = "service_healthy")]
    Healthy,
    /// It has exited with status 0.
    #[serde(rename = "service_completed_successfully")]
    CompletedSuccessfully,
}

/// An entry of `links`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Link {
    /// The other service.
    pub service: String,
    /// Its name in this service, which by default is its own name.
    pub alias: String,
}

/// A service's membership of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Attachment {
    /// The service's additional names on the network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

/// A health check. A field that is `None` has the image's value, or else Docker's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Healthcheck {
    /// `["CMD", ARG...]`, `["CMD-SHELL", LINE]` or, also for `disable: true`, `["NONE"]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub test: Option<Vec<String>>,
    /// The time between checks.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "duration")]
    pub interval: Option<Duration>,
    /// The timeout of one check.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "duration")]
    pub timeout: Option<Duration>,
    /// The time after the start in which failures do not count.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "duration")]
    pub start_period: Option<Duration>,
    /// The time between checks in that period.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "duration")]
    pub start_interval: Option<Duration>,
    /// The number of consecutive failures that make the service unhealthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
}

/// A resource limit, in which -1 is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Ulimit {
    /// The soft limit.
    pub soft: i64,
    /// The hard limit.
    pub hard: i64,
}

/// A restart policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// Never restart.
    No,
    /// Restart after any exit.
    Always,
    /// Restart after an exit status other than 0.
    OnFailure,
    /// Restart after any exit, unless the user stopped the service.
    UnlessStopped,
}

/// A network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Network {
    /// Docker's name for it, by default `PROJECT_KEY`.
    pub name: String,
    /// Whether it belongs to something other than the project.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// Whether it has no route to the outside.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
}

/// A named volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Volume {
    /// Docker's name for it, by default `PROJECT_KEY`.
    pub name: String,
    /// Whether it must exist before the project starts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// The local directory or tar archive whose files it starts with.
    #[serde(skip)]
    pub from: Option<PathBuf>,
    /// Its copy on another host.
    #[serde(skip)]
    pub standby: Option<VolumeStandby>,
}

fn duration<S: Serializer>(value: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
    value.map(|value| format!("{}s", value.as_secs_f64())).serialize(serializer)
}
