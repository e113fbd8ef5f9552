//! Converts a service to the form that the controller takes. Local files and builds are left to the caller.

use std::path::Path;
use std::time::Duration;

use image::{Reference, signal};
use stdx::IntoTree as _;
use types::app::{ImageHealthcheck, Stopping};
use types::compose::{Builder, ComposeDependency, ComposePort, ComposeService, ComposeVolume, ServiceSettings};
use types::job::Resources;

use crate::error::Finding;
use crate::model::{Condition, Mount, MountKind, Port, Project, Protocol, Restart, Service};

/// The size of a tmpfs without one. Its contents count against the job's memory limit.
const TMPFS_BYTES: u64 = 1 << 30;

/// The findings of a project and of the conversion of its services.
#[derive(Debug)]
pub(crate) struct Findings {
    /// The keys that cannot be honoured.
    pub refusals: Vec<Finding>,
    /// The keys that have no effect, or another one than with Docker.
    pub notes: Vec<Finding>,
}

impl Findings {
    /// Starts with those of loading the project.
    pub(crate) fn of(project: &Project) -> Findings {
        Findings { refusals: project.refusals.clone(), notes: project.notes.clone() }
    }

    /// In the order of the files, and without repetitions.
    pub(crate) fn sorted(mut self) -> Findings {
        for list in [&mut self.refusals, &mut self.notes] {
            list.sort();
            list.dedup_by(is_repeated);
        }
        self
    }
}

/// Converts one service, and adds to the findings of all.
pub(crate) struct Converter<'a> {
    /// The project.
    pub project: &'a Project,
    /// Its files.
    pub source: &'a dyn crate::Source,
    /// The name of the service.
    pub name: &'a str,
    /// The service.
    pub service: &'a Service,
    /// The findings so far.
    pub findings: &'a mut Findings,
}

/// A range of ports has one finding for each port.
fn is_repeated(one: &mut Finding, other: &mut Finding) -> bool {
    let service = |finding: &Finding| finding.key.split_once(".ports[").map(|(service, _)| service.to_owned());
    one.location == other.location
        && one.message == other.message
        && service(one).is_some()
        && service(one) == service(other)
}

fn mounted(mount: &Mount) -> ComposeVolume {
    ComposeVolume { path: mount.target.clone(), read_only: mount.read_only, ..ComposeVolume::default() }
}

fn millis(time: Option<Duration>) -> Option<u64> {
    time.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

impl Converter<'_> {
    fn finding(&self, key: &str, message: &str) -> Finding {
        self.project.finding(&format!("services.{}.{key}", self.name), message)
    }

    /// Record a note about `key`.
    pub(crate) fn note(&mut self, key: &str, message: &str) {
        self.findings.notes.push(self.finding(key, message));
    }

    /// Record an error as a refusal of `key`.
    pub(crate) fn check<T>(&mut self, key: &str, outcome: Result<T, impl ToString>) -> Option<T> {
        outcome.map_err(|error| self.findings.refusals.push(self.finding(key, &error.to_string()))).ok()
    }

    /// The settings of the service, without its mounts and its build.
    pub(crate) fn settings(&mut self) -> ComposeService {
        let service = self.service;
        if let Some(image) = service.image.as_deref().filter(|_| service.is_pulled()) {
            self.check("image", Reference::parse(image));
        }
        self.note_differences();
        self.check_settings();
        let stop_signal = service
            .stop_signal
            .as_deref()
            .and_then(|name| self.check("stop_signal", signal(name).ok_or("it is not a signal")));
        let dependency = |dependency: &crate::Dependency| ComposeDependency {
            completes: dependency.condition == Condition::CompletedSuccessfully,
            optional: !dependency.required,
            restart: dependency.restart,
        };
        let check = service.healthcheck.clone().unwrap_or_default();
        let grace_ms = millis(service.stop_grace_period);
        ComposeService {
            image: service.image.clone().unwrap_or_default(),
            entrypoint: service.entrypoint.clone(),
            command: service.command.clone(),
            environment: service
                .environment
                .iter()
                .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
                .into_map(),
            ports: self.ports(),
            expose: service
                .expose
                .iter()
                .filter(|port| port.protocol == Protocol::Tcp)
                .map(|port| port.target)
                .collect(),
            depends_on: service.depends_on.iter().map(|(name, one)| (name.clone(), dependency(one))).into_map(),
            networks: service.networks.iter().map(|(name, network)| (name.clone(), network.aliases.clone())).into_map(),
            links: service.links.iter().map(|link| (link.alias.clone(), link.service.clone())).into_map(),
            container_name: service.container_name.clone(),
            hostname: service.hostname.clone(),
            healthcheck: ImageHealthcheck {
                test: check.test.unwrap_or_default(),
                interval_ms: millis(check.interval).unwrap_or(0),
                timeout_ms: millis(check.timeout).unwrap_or(0),
                start_period_ms: millis(check.start_period).unwrap_or(0),
                start_interval_ms: millis(check.start_interval).unwrap_or(0),
                retries: check.retries.unwrap_or(0),
            },
            replicas: service.scale,
            resources: self.resources(),
            never_restarts: service.restart == Some(Restart::No),
            restarts_on_failure: service.restart == Some(Restart::OnFailure),
            user: service.user.clone().filter(|user| !user.is_empty()),
            working_dir: service.working_dir.clone().filter(|directory| !directory.is_empty()),
            init: service.init.unwrap_or(false),
            // SIGKILL cannot be a stop signal, but a grace period of 0 has its effect.
            stopping: match stop_signal {
                Some(9) => Stopping { grace_ms: Some(0), ..Stopping::default() },
                signal => Stopping { signal, grace_ms, drain_ms: None },
            },
            tmpfs: service
                .shm_size
                .filter(|bytes| *bytes > 0)
                .map(|bytes| ("/dev/shm".to_owned(), bytes))
                .into_iter()
                .into_map(),
            settings: service.settings.clone(),
            ..ComposeService::default()
        }
    }

    /// Refuse the keys that have no effect on this kind of service.
    fn check_settings(&mut self) {
        let (service, own) = (self.service, &self.service.settings);
        let is_built = matches!(own.builder, Some(Builder::Buildpacks | Builder::Dockerfile));
        let (is_native, is_slug) = (own.builder.is_some(), own.builder == Some(Builder::Buildpacks));
        let needs_builder = "needs a `builder`, which makes the service an ordinary app";
        let needs_buildpacks = "needs `builder: buildpacks`";
        let of_container = "is only for a service without a `builder`";
        let has_tmpfs = service.shm_size.is_some()
            || service.volumes.iter().any(|mount| matches!(mount.kind, MountKind::Tmpfs { .. }));
        let is_only_managed = *own
            == ServiceSettings { app: own.app.clone(), managed: own.managed.clone(), ..ServiceSettings::default() };
        let refusals = [
            (
                "x-slipway.builder",
                is_built && service.build.is_none(),
                "needs the key `build` with the directory of the code",
            ),
            (
                "x-slipway.builder",
                own.builder == Some(Builder::Image) && (service.image.is_none() || service.build.is_some()),
                "needs `image`, and no `build`",
            ),
            ("x-slipway.processes", !is_native && !own.processes.is_empty(), needs_builder),
            ("x-slipway.datastores", !is_native && !own.datastores.is_empty(), needs_builder),
            ("x-slipway.directory", !is_slug && own.directory.is_some(), needs_buildpacks),
            ("x-slipway.build_command", !is_slug && own.build_command.is_some(), needs_buildpacks),
            ("x-slipway.start_command", !is_slug && own.start_command.is_some(), needs_buildpacks),
            ("x-slipway.paths", !own.paths.is_empty() && !service.is_built(), "needs a `build`"),
            (
                "x-slipway.managed",
                own.managed.is_some() && !is_only_managed,
                "excludes all other keys of x-slipway but `app`",
            ),
            (
                "x-slipway.managed.service",
                own.managed.as_ref().is_some_and(|one| one.service.is_some()),
                "is only for `datastores`",
            ),
            ("user", is_native && service.user.is_some(), of_container),
            ("working_dir", is_native && service.working_dir.is_some(), of_container),
            ("hostname", is_native && service.hostname.is_some(), of_container),
            ("tmpfs", is_native && has_tmpfs, of_container),
            (
                "restart",
                is_native && matches!(service.restart, Some(Restart::No | Restart::OnFailure)),
                "must be always for an ordinary app",
            ),
        ];
        for (key, _, text) in refusals.into_iter().filter(|(_, applies, _)| *applies) {
            self.check(key, Err::<(), _>(text));
        }
    }

    fn note_differences(&mut self) {
        let service = self.service;
        for name in service.ulimits.keys().filter(|name| *name != "nofile") {
            self.note(&format!("ulimits.{name}"), "has no effect: only nofile can be set");
        }
        if service.ulimits.get("nofile").is_some_and(|limit| limit.hard < 0 || limit.soft != limit.hard) {
            self.note("ulimits.nofile", "the hard limit is also the soft one, and -1 is the platform's default");
        }
        if service.platform.is_some() {
            self.note("platform", "has no effect: the image for the cluster's platform is used");
        }
        let is_needed = self.project.services.values().any(|other| other.depends_on.contains_key(self.name));
        let serves = !service.ports.is_empty() || !service.expose.is_empty() || service.healthcheck.is_some();
        let may_be_task = service.settings.builder.is_none() && !is_needed && !serves && !service.depends_on.is_empty();
        if may_be_task && service.restart.is_none() {
            self.note(
                "restart",
                "is restarted when it exits; if it is a task that must run only once, set restart to \"no\"",
            );
        }
    }

    /// A UDP port beside the same TCP port is usually an option, such as HTTP/3. One on its own is the purpose of the service.
    fn ports(&mut self) -> Vec<ComposePort> {
        let all = &self.service.ports;
        let is_private = |port: &Port| port.host_ip.is_some_and(|address| address.is_loopback());
        for (index, port) in all.iter().enumerate() {
            let key = format!("ports[{index}]");
            let has_twin = all.iter().any(|other| other.protocol == Protocol::Tcp && other.target == port.target);
            match port.protocol {
                _ if is_private(port) => {}
                Protocol::Tcp if port.host_ip.is_some_and(|address| !address.is_unspecified()) => {
                    let text = "a route cannot be limited to one address; remove the address to publish the port on all, or use 127.0.0.1 for no route";
                    self.check(&key, Err::<(), _>(text));
                }
                Protocol::Tcp => {}
                _ if has_twin => self.note(&key, "only the TCP port is published"),
                _ => drop(self.check(
                    &key,
                    Err::<(), _>(
                        "only TCP ports can be published; the other services reach this port without the entry",
                    ),
                )),
            }
        }
        let convert = |port: &Port| ComposePort {
            target: port.target,
            published: port.published_port(),
            is_private: is_private(port),
            app_protocol: port.app_protocol.clone(),
        };
        all.iter().filter(|port| port.protocol == Protocol::Tcp).map(convert).collect()
    }

    /// A limit of 0 or -1 is no limit for Docker, and the default here.
    fn resources(&self) -> Resources {
        let service = self.service;
        let cpu = service.cpus.and_then(|cores| Duration::try_from_secs_f64(cores).ok());
        let cpu_milli =
            cpu.map(|share| u32::try_from(share.as_micros().saturating_add(500) / 1_000).unwrap_or(u32::MAX));
        Resources {
            memory_bytes: service.mem_limit.filter(|bytes| *bytes > 0),
            cpu_milli: cpu_milli.filter(|milli| *milli > 0),
            pids: service.pids_limit.and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0),
            open_files: service
                .ulimits
                .get("nofile")
                .and_then(|limit| u64::try_from(limit.hard).ok())
                .filter(|count| *count > 0),
            ..Resources::default()
        }
    }

    /// Adds a volume or a tmpfs to `spec`. For a bind mount, it returns the source instead.
    pub(crate) fn mount<'m>(&mut self, key: &str, mount: &'m Mount, spec: &mut ComposeService) -> Option<&'m Path> {
        match &mount.kind {
            MountKind::Volume { source, nocopy, subpath } => {
                let volume = source.as_ref().and_then(|key| self.project.volumes.get(key));
                spec.volumes.push(ComposeVolume {
                    source: source.clone(),
                    name: volume.map(|volume| volume.name.clone()),
                    subpath: subpath.clone(),
                    standby: volume.and_then(|volume| volume.standby),
                    has_files: volume.is_some_and(|volume| volume.from.is_some()),
                    ..mounted(mount)
                });
                if *nocopy {
                    self.note(key, "nocopy has no effect: a new volume starts with the image's files");
                }
            }
            MountKind::Outside { source, name } => {
                let has_files = self.project.is_copied(source);
                if !has_files
                    && !self.project.written().any(|other| other.starts_with(source) || source.starts_with(other))
                {
                    if name.starts_with("../")
                        && crate::source::is_in_repository(self.source, &self.project.directory, source)
                    {
                        return self.project.refusals.is_empty().then_some(source);
                    }
                    let text = format!(
                        "{name} is outside the project, and no service writes to it; to copy its files into a volume, add `x-slipway: {{copy: [{name}]}}`"
                    );
                    self.check(key, Err::<(), _>(text));
                }
                // A controller that would take the path for a key refuses a request with a name.
                let name = Some(name.clone());
                spec.volumes.push(ComposeVolume { source: name.clone(), name, has_files, ..mounted(mount) });
            }
            MountKind::Tmpfs { size, mode } => {
                // `shm_size` takes precedence.
                let bytes = size.filter(|bytes| *bytes > 0).unwrap_or(TMPFS_BYTES);
                spec.tmpfs.entry(mount.target.clone()).or_insert(bytes);
                if mount.read_only || mode.is_some_and(|mode| mode != 0o1777) {
                    self.note(key, "a tmpfs is always writable, with the mode 1777");
                }
            }
            // A host path is already refused, and must not be read.
            MountKind::Bind { source } => return self.project.refusals.is_empty().then_some(source),
        }
        None
    }
}
