//! The release that a service should have, and its differences from the current one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{Image, Map, ProcessSpec, Release, Stopping};
use types::compose::{ComposeFiles, ComposeProject, ComposeService, META_BUILD, META_SERVICE, META_VARIABLES};
use types::container::{Container, Restart, RunAs};
use types::job::{DEFAULT_MEMORY_BYTES, Resources};
use types::process::Overrides;
use types::rollout::Rollout;
use types::units::format_binary_size;
use types::{ApiError, ArtifactId, ProcessType, ServiceName, VolumeName};

use super::drift::{self, SECRET, VARIABLE};
use super::native::Native;
use super::schedule::BuildOrder;
use super::state::{Cluster, MAIN, META_REPLICAS, Member, ONE_SHOT, WEB};
use super::volume_names::VolumeNames;
use super::{ports, volumes};

/// The key of a release with the limits that came from the file. Others were set by a user, and are carried over.
const META_LIMITS: &str = "compose.limits";
/// The key of a release with the releases of the services after which it restarts.
pub(super) const META_AFTER: &str = "compose.after";

/// The time for which old jobs go on after the new ones are up, in which all hosts move their virtual addresses.
const SETTLE_S: u32 = 2;

/// The number that a release is a copy of, if it has the code of an earlier app of its service.
pub const BEFORE_FIRST: u64 = 0;

/// The variables that a list of changes names.
const NAMED_MAX: usize = 6;

/// The release of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The image, once it has been pulled or built.
    pub artifact: Option<ArtifactId>,
    /// The files to mount.
    pub files: Option<ComposeFiles>,
    /// The config variables.
    pub env: Map,
    /// The paths of the variables that are mounted as files.
    pub secret_paths: Map,
    /// The release's metadata.
    pub meta: Map,
    /// The process type that runs the service.
    pub process_type: ProcessType,
    /// Its settings. A user without a home directory has yet to be looked up in the image.
    pub spec: ProcessSpec,
    /// The number of jobs.
    pub jobs: u32,
    /// The volumes whose host must also get the service's new volumes. If it is empty, the scheduler chooses.
    pub volume_group: BTreeSet<VolumeName>,
    /// Whether the client has yet to pull or build its code.
    pub needs_code: bool,
    /// The build of that code.
    pub order: Option<BuildOrder>,
    /// For an ordinary app, all of its process types. `process_type` is then the main one.
    pub native: Option<Native>,
    /// The number of the release that it goes back to. Its release command has run then.
    pub copy_of: Option<u64>,
}

/// The rollout settings of a new service.
#[must_use]
pub fn rollout() -> Rollout {
    Rollout { settle_s: SETTLE_S, ..Rollout::default() }
}

/// Add secrets, which are given by their paths, to the variables. Returns the path of each of those.
pub(super) fn secret_files(secrets: Map, variables: &mut Map) -> Map {
    let mut paths = Map::new();
    for (number, (path, content)) in secrets.into_iter().enumerate() {
        variables.insert(format!("{SECRET}{number}"), content);
        paths.insert(format!("{SECRET}{number}"), path);
    }
    paths
}

/// One entry for the variables that differ.
fn environment(variables: &[&str]) -> String {
    let more = if variables.len() > NAMED_MAX { " ..." } else { "" };
    format!("{VARIABLE}{}{more}", variables[..variables.len().min(NAMED_MAX)].join(" "))
}

/// The inputs of one service's release.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) name: &'a str,
    pub(super) project: &'a ComposeProject,
    pub(super) cluster: &'a Cluster,
    pub(super) service: &'a str,
    pub(super) volumes: &'a VolumeNames,
    /// The project before its references were replaced.
    pub(super) written: &'a ComposeProject,
}

/// Whether a service shows no sign of accepting connections, so that an exit with status 0 may be the end of its work.
#[must_use]
pub fn may_complete(service: &ComposeService) -> bool {
    let is_checked = service.healthcheck.test.first().is_some_and(|form| form != "NONE");
    service.ports.is_empty() && service.expose.is_empty() && !is_checked
}

impl<'a> Inputs<'a> {
    /// Whether the service is expected to exit: another waits for that, it was seen to do so, or it is a setup task that never restarts.
    pub(super) fn is_one_shot(self) -> bool {
        let own = self.own();
        let mut waiters =
            self.project.services.values().filter_map(|other| other.depends_on.get(self.service)).peekable();
        let is_task = own.never_restarts && !own.depends_on.is_empty() && waiters.peek().is_none();
        let exits = may_complete(own) && (is_task || self.has_run_once() || self.cluster.exited.contains(self.service));
        own.replicas != Some(0)
            && own.settings.builder.is_none()
            && (exits || waiters.any(|dependency| dependency.completes))
    }

    /// Whether the current release ran the same program to its end.
    fn has_run_once(self) -> bool {
        let Some((kind, spec)) = self.member().and_then(Member::process) else { return false };
        let overrides = self.overrides();
        let is_same_program = overrides != Overrides::default() || self.image() == self.current_image(0);
        kind.as_str() == ONE_SHOT && spec.overrides == overrides && is_same_program
    }

    fn overrides(self) -> Overrides {
        Overrides { entrypoint: self.own().entrypoint.clone(), command: self.own().command.clone() }
    }

    pub(super) fn own(self) -> &'a ComposeService {
        &self.project.services[self.service]
    }

    pub(super) fn member(self) -> Option<&'a Member> {
        self.cluster.members.get(self.service)
    }

    pub(super) fn current(self) -> Option<&'a Release> {
        self.member()?.release.as_ref()
    }

    fn current_image(self, index: usize) -> Option<(&'a ArtifactId, &'a Image)> {
        self.cluster.images.get_key_value(self.current()?.artifacts.get(index)?)
    }

    pub(super) fn listed(self, key: &str) -> BTreeSet<&'a str> {
        self.current().and_then(|release| release.meta.get(key)).into_iter().flat_map(|text| text.split(' ')).into_set()
    }

    /// The name in service discovery of any service of the project.
    pub(super) fn discovery_name(self, service: &str) -> Result<ServiceName, ApiError> {
        let planned = self.cluster.app_name(self.name, self.project, service)?;
        let prefix = self.cluster.members.get(service).map_or(&planned, |member| member.app.service_prefix());
        Ok(ServiceName::parse(&format!("{prefix}-{WEB}")).expect("an app's name and a word are a service's name"))
    }

    /// The current artifact stays if the request has the same image, or the same inputs of a build.
    pub(super) fn image(self) -> Option<(&'a ArtifactId, &'a Image)> {
        let current = self.current_image(0);
        let given = self.borrowed().and_then(|release| release.artifacts.first()).or(self.own().artifact.as_ref());
        match (given.and_then(|id| self.cluster.images.get_key_value(id)), &self.own().build) {
            (Some(given), _) => current.filter(|(_, image)| image.digest == given.1.digest).or(Some(given)),
            (None, Some(build)) => {
                let is_built =
                    self.build_order().is_some_and(|order| self.listed(META_BUILD).contains(order.digest.as_str()));
                current.filter(|_| !build.force && is_built)
            }
            (None, None) => None,
        }
    }

    /// The release of another app whose image the service runs.
    fn borrowed(self) -> Option<&'a Release> {
        self.cluster.codes.get(self.own().release.as_ref()?)
    }

    /// The client's digest has the references in the build's settings, and not their values.
    fn build_order(self) -> Option<BuildOrder> {
        let (build, written) = self.own().build.as_ref().zip(self.written.services[self.service].build.as_ref())?;
        let mut digest = build.digest.clone();
        if build.settings != written.settings {
            digest = format!("{digest}.{:x}", stdx::hash(format!("{digest} {:?}", build.settings).bytes()));
        }
        let env = build.secrets.clone().into_iter().chain(build.settings.clone()).into_map();
        Some(BuildOrder { digest, env, meta: [(META_SERVICE.into(), self.service.into())].into() })
    }

    /// `variables` and `secrets` are those of the file, after the changes for managed resources.
    pub(super) fn target(self, mut variables: Map, secrets: Map, notes: &mut Vec<String>) -> Result<Target, ApiError> {
        let own = self.own();
        let image = self.image();
        variables.extend(own.build.iter().flat_map(|build| build.settings.clone()));
        // A release never stores the image's own PORT.
        variables
            .retain(|name, value| name != "PORT" || image.and_then(|(_, image)| image.env.get(name)) != Some(value));
        let mut secret_paths = secret_files(secrets, &mut variables);
        secret_paths.extend(own.settings.files.clone());
        let mut meta = Map::from([(META_SERVICE.into(), self.service.into())]);
        meta.insert(META_VARIABLES.into(), Vec::from_iter(variables.keys().map(String::as_str)).join(" "));
        let order = self.build_order();
        let digest =
            self.borrowed().map_or(order.as_ref().map(|order| &order.digest), |release| release.meta.get(META_BUILD));
        meta.extend(digest.map(|digest| (META_BUILD.into(), digest.clone())));
        let from_file = self.listed(META_VARIABLES);
        let carried =
            |map: &Map| map.clone().into_iter().filter(|(name, _)| !from_file.contains(name.as_str())).into_map();
        let mut env = self.current().map(|release| carried(&release.env)).unwrap_or_default();
        env.extend(variables);
        secret_paths.extend(self.current().map(|release| carried(&release.files)).unwrap_or_default());

        let kind = match ports::http_port(own) {
            _ if self.is_one_shot() => ONE_SHOT,
            Some(_) => WEB,
            None => MAIN,
        };
        let mut spec = self.process(kind, image, notes)?;
        meta.insert(META_LIMITS.into(), self.limits(&mut spec.resources));
        let had_no_limit =
            self.member().and_then(Member::process).is_some_and(|(_, old)| old.resources.memory_bytes.is_none());
        if spec.resources.memory_bytes.is_none() && !had_no_limit {
            notes.push(format!("has no mem_limit, so each job may use {}", format_binary_size(DEFAULT_MEMORY_BYTES)));
        }
        Ok(Target {
            artifact: image.map(|(id, _)| id.clone()),
            files: own.files.clone(),
            env,
            secret_paths,
            meta,
            process_type: ProcessType::parse(kind).expect("a word is a process type"),
            spec,
            jobs: if kind == ONE_SHOT { 0 } else { self.jobs() },
            volume_group: BTreeSet::new(),
            needs_code: image.is_none(),
            order,
            native: None,
            copy_of: None,
        })
    }

    /// A count that a user or the autoscaler has set stays while the file's is unchanged. A stopped service is started, as with Docker.
    fn jobs(self) -> u32 {
        let replicas = self.own().replicas.unwrap_or(1);
        let is_applied = |member: &&Member| member.app.meta.get(META_REPLICAS) == Some(&replicas.to_string());
        let is_on =
            |member: &&Member| (member.jobs() > 0 && member.exit_status().is_none()) || !member.app.wake.is_empty();
        self.member().filter(is_applied).filter(is_on).map_or(replicas, Member::jobs)
    }

    fn process(
        self,
        kind: &str,
        image: Option<(&ArtifactId, &Image)>,
        notes: &mut Vec<String>,
    ) -> Result<ProcessSpec, ApiError> {
        let own = self.own();
        let before = self.member().and_then(Member::process).map(|(_, spec)| spec.clone()).unwrap_or_default();
        let is_same_image =
            image.is_some_and(|(id, _)| self.current_image(0).is_some_and(|(current, _)| current == id));
        let known = before.container.as_ref().and_then(|container| container.user.clone()).filter(|_| is_same_image);
        let user = |name: &String| {
            known.filter(|user| user.name == *name).unwrap_or_else(|| RunAs { name: name.clone(), ..RunAs::default() })
        };
        let image = image.map(|(_, image)| image);
        let (port, check_is_optional) = ports::checked_port(own, image);
        let serves = kind != ONE_SHOT;
        let restart = match (own.never_restarts, own.restarts_on_failure) {
            (true, _) if serves => Restart::No,
            (_, true) if serves => Restart::OnFailure,
            _ => Restart::Always,
        };
        let mut container = Container {
            restart,
            may_complete: restart != Restart::Always && may_complete(own),
            user: own.user.as_ref().map(user),
            working_dir: own.working_dir.clone(),
            hostname: own.hostname.clone(),
            mounts: own.files.iter().flat_map(|files| files.paths.clone()).collect(),
            tmpfs: own.tmpfs.clone(),
            read_only: BTreeSet::new(),
            subpaths: BTreeMap::new(),
            volume_owners: BTreeMap::new(),
            check_is_optional: serves && check_is_optional,
        };
        let mut spec = ProcessSpec {
            overrides: self.overrides(),
            ports: serves.then_some(port).into_iter().collect(),
            service: serves.then_some(self.discovery_name(self.service)?),
            stopping: Stopping { drain_ms: before.stopping.drain_ms, ..own.stopping },
            init: Some(own.init),
            image_check: Some(false),
            tags: before.tags,
            priority: before.priority,
            resources: before.resources,
            ..ProcessSpec::default()
        };
        volumes::add(self, image, (&mut spec, &mut container), notes)?;
        notes.extend(self.unmounted(&[&spec], image.is_some()));
        if !serves {
            notes.push("runs once for each new release, and must exit with status 0".into());
        }
        Ok(ProcessSpec { container: Some(container), ..spec })
    }

    /// Apply the file's limits to the current ones. Returns their names.
    fn limits(self, resources: &mut Resources) -> String {
        fn merge<T: Copy>(
            name: &'static str,
            own: Option<T>,
            current: &mut Option<T>,
            before: &BTreeSet<&str>,
        ) -> Option<&'static str> {
            *current = own.or(current.filter(|_| !before.contains(name)));
            own.map(|_| name)
        }
        let own = &self.own().resources;
        let before = self.listed(META_LIMITS);
        let names = [
            merge("memory", own.memory_bytes, &mut resources.memory_bytes, &before),
            merge("cpu", own.cpu_milli, &mut resources.cpu_milli, &before),
            merge("weight", own.cpu_weight, &mut resources.cpu_weight, &before),
            merge("processes", own.pids, &mut resources.pids, &before),
            merge("files", own.open_files, &mut resources.open_files, &before),
            merge("scratch", own.scratch_bytes, &mut resources.scratch_bytes, &before),
        ];
        Vec::from_iter(names.into_iter().flatten()).join(" ")
    }

    /// The reasons for a new release. It needs none if this is empty.
    pub(super) fn differences(self, target: &Target) -> Vec<String> {
        if let Some(release) = self.current().filter(|_| target.native.is_some()) {
            return self.native_differences(release, target);
        }
        let current = self.member().and_then(|member| Some((member, member.release.as_ref()?, member.process()?)));
        let Some((member, release, (kind, old))) = current else { return ["first release".into()].into() };
        let new = &target.spec;
        let [old_container, new_container] = [old, new].map(|spec| spec.container.clone().unwrap_or_default());
        let differing = release
            .env
            .keys()
            .chain(target.env.keys())
            .filter(|name| release.env.get(*name) != target.env.get(*name))
            .into_set();
        let (secrets, variables): (Vec<&str>, Vec<&str>) =
            differing.into_iter().map(String::as_str).partition(|name| name.starts_with(SECRET));
        let environment = environment(&variables);
        let is_image_new = release.artifacts.first() != target.artifact.as_ref();
        let is_built_again = release.meta.get(META_BUILD) != target.meta.get(META_BUILD);
        let layer = self.current_image(1).map(|(_, files)| &files.digest);
        let is_off = !member.has_completed() && (kind.as_str() == ONE_SHOT || (member.jobs() == 0 && target.jobs > 0));
        let parts = [
            (self.code_word(), is_image_new || is_built_again),
            ("command", old.overrides != new.overrides || old.args != new.args),
            (&environment, !variables.is_empty()),
            ("secrets", !secrets.is_empty() || release.files != target.secret_paths),
            (
                "mounted files",
                layer != target.files.as_ref().map(|files| &files.layer)
                    || old_container.mounts != new_container.mounts,
            ),
            ("restart policy", old_container.restart != new_container.restart),
            ("limits", old.resources != new.resources),
            ("restart after a dependency", release.meta.get(META_AFTER) != target.meta.get(META_AFTER)),
            ("start", is_off),
        ];
        // These depend on the image, which may not be known yet.
        let of_image = [
            ("ports or health check", old.ports != new.ports || *kind != target.process_type),
            ("volumes", old.volumes != new.volumes || old_container.subpaths != new_container.subpaths),
            ("user", old_container.user.map(|user| user.name) != new_container.user.map(|user| user.name)),
        ];
        let all = parts.into_iter().chain(of_image.into_iter().filter(|_| target.artifact.is_some()));
        let differences = Vec::from_iter(all.filter(|(_, differs)| *differs).map(|(part, _)| String::from(part)));
        let is_other = old != new || release.processes.len() > 1;
        if differences.is_empty() && is_other { ["settings".into()].into() } else { differences }
    }

    /// The word for a change of the service's code.
    fn code_word(self) -> &'static str {
        match (&self.own().build, &self.own().release) {
            (None, _) => "image",
            (Some(_), None) => "build",
            (Some(_), Some(_)) => "code",
        }
    }

    fn native_differences(self, release: &Release, target: &Target) -> Vec<String> {
        let all = drift::parts(release, &target.release(release.clone()));
        let is_new = target.needs_code || all.first().is_some_and(|part| part == "code");
        let is_new = is_new || release.meta.get(META_BUILD) != target.meta.get(META_BUILD);
        let variables = Vec::from_iter(all.iter().filter_map(|part| part.strip_prefix(VARIABLE)));
        let mut parts = Vec::from_iter(is_new.then(|| String::from(self.code_word())));
        parts.extend((!variables.is_empty()).then(|| environment(&variables)));
        parts.extend(all.iter().filter(|part| *part != "code" && !part.starts_with(VARIABLE)).cloned());
        parts.extend(
            (release.meta.get(META_AFTER) != target.meta.get(META_AFTER)).then(|| "restart after a dependency".into()),
        );
        parts
    }
}

impl Target {
    /// Its artifacts without that of mounted files, and its process types.
    #[must_use]
    pub fn code(&self) -> (Vec<ArtifactId>, BTreeMap<ProcessType, ProcessSpec>) {
        match &self.native {
            Some(native) => (native.artifacts.clone(), native.processes.clone()),
            None => (self.artifact.iter().cloned().collect(), [(self.process_type.clone(), self.spec.clone())].into()),
        }
    }

    /// The target as a release with the id of another, for validation.
    #[must_use]
    pub fn release(&self, like: Release) -> Release {
        let (artifacts, processes) = self.code();
        Release {
            artifacts,
            env: self.env.clone(),
            files: self.secret_paths.clone(),
            meta: self.meta.clone(),
            processes,
            ..like
        }
    }

    /// Whether its deployment begins with a release command that others wait for.
    #[must_use]
    pub fn has_command(&self) -> bool {
        let kinds = self.native.iter().flat_map(|native| native.processes.keys());
        self.copy_of.is_none() && self.artifact.is_some() && kinds.map(ProcessType::as_str).any(|kind| kind == ONE_SHOT)
    }

    /// The user that has yet to be looked up in the image.
    #[must_use]
    pub fn unresolved_user(&self) -> Option<&str> {
        let user = self.spec.container.as_ref()?.user.as_ref()?;
        user.home.is_empty().then_some(user.name.as_str())
    }

    /// The job counts of its deployment.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<ProcessType, u32> {
        if let Some(native) = &self.native {
            return native.counts.clone();
        }
        (self.process_type.as_str() != ONE_SHOT).then(|| (self.process_type.clone(), self.jobs)).into_iter().into_map()
    }

    /// Whether two jobs at a time could damage its data.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        let is_read_only =
            |path| self.spec.container.as_ref().is_some_and(|container| container.read_only.contains(path));
        let mut others = self.native.iter().flat_map(|native| native.processes.values());
        self.spec.volumes.iter().any(|volume| !is_read_only(&volume.path))
            || others.any(|spec| !spec.volumes.is_empty())
    }
}
