//! The release of a service that is an ordinary app: its code, and the file's settings over those that it has.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{ArtifactKind, Map, Port, ProcessSpec, Release};
use types::code::{META_IMAGE, with_code};
use types::compose::{
    Builder, META_BUILD, META_BUILDS_RELEASE, META_DEFAULT, META_SERVICE, META_VARIABLES, ProcessSettings,
};
use types::container::Container;
use types::job::{CheckKind, HealthCheck};
use types::process::Overrides;
use types::{ApiError, ArtifactId, Fault, ProcessType};

use super::drift::SECRET;
use super::items::words;
use super::owned::Owned;
use super::schedule::BuildOrder;
use super::state::{MAIN, Member, ONE_SHOT, WEB};
use super::target::{Inputs, Target, secret_files};
use super::{ports, volumes};
use crate::build_variables::affects_build;

type Processes = BTreeMap<ProcessType, ProcessSpec>;

/// The parts of a target that only an ordinary app has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Native {
    /// Its artifacts. It has none before its first push.
    pub artifacts: Vec<ArtifactId>,
    /// Its process types.
    pub processes: Processes,
    /// Their job counts.
    pub counts: BTreeMap<ProcessType, u32>,
    /// The variables that get a random value, because its code has such a default for them.
    pub generated: BTreeSet<String>,
}

/// Applies the fields of one process type. A field that the file has stopped naming goes back to its default.
struct Fields<'a> {
    kind: &'a ProcessType,
    before: &'a Owned,
    owned: &'a mut Owned,
}

impl Fields<'_> {
    fn set<T: Default>(&mut self, name: &str, wanted: Option<T>, field: &mut T) {
        let key = format!("{name} of {}", self.kind);
        if wanted.is_some() || self.before.has(&key) {
            wanted.iter().for_each(|_| self.owned.insert(&key, None));
            *field = wanted.unwrap_or_default();
        }
    }

    fn apply(&mut self, own: ProcessSettings, spec: &mut ProcessSpec, is_image: bool) {
        let command = own.command.map(|command| words(&command, is_image));
        if command.is_some() || own.entrypoint.is_some() {
            spec.args.clear();
        }
        self.set("command", command.map(Some), &mut spec.overrides.command);
        self.set("entrypoint", own.entrypoint.map(Some), &mut spec.overrides.entrypoint);
        self.set("args", own.args, &mut spec.args);
        self.set("env", own.env, &mut spec.env);
        self.set("ports", own.ports, &mut spec.ports);
        self.set("check", own.check.map(Some), &mut spec.check);
        self.set("image_check", own.image_check.map(Some), &mut spec.image_check);
        let had_init = spec.init.is_some();
        self.set("init", own.init.map(Some), &mut spec.init);
        spec.init = spec.init.or((had_init && is_image).then_some(false));
        self.set("volumes", own.volumes, &mut spec.volumes);
        self.set("tags", own.tags, &mut spec.tags);
        self.set("priority", own.priority, &mut spec.priority);
        self.set("omni", own.omni, &mut spec.omni);
        let (wanted, limits) = (own.resources, &mut spec.resources);
        self.set("memory", wanted.memory_bytes.map(Some), &mut limits.memory_bytes);
        self.set("cpu", wanted.cpu_milli.map(Some), &mut limits.cpu_milli);
        self.set("weight", wanted.cpu_weight.map(Some), &mut limits.cpu_weight);
        self.set("pids", wanted.pids.map(Some), &mut limits.pids);
        self.set("files", wanted.open_files.map(Some), &mut limits.open_files);
        self.set("scratch", wanted.scratch_bytes.map(Some), &mut limits.scratch_bytes);
        self.set("drain", own.stopping.drain_ms.map(Some), &mut spec.stopping.drain_ms);
        self.set("signal", own.stopping.signal.map(Some), &mut spec.stopping.signal);
        self.set("grace", own.stopping.grace_ms.map(Some), &mut spec.stopping.grace_ms);
    }
}

fn kind(name: &str) -> ProcessType {
    ProcessType::parse(name).expect("a word is a process type")
}

impl<'a> Inputs<'a> {
    fn kind_of(self, release: &Release) -> Option<ArtifactKind> {
        let is_image = self.cluster.images.contains_key(release.artifacts.first()?);
        Some(if is_image { ArtifactKind::Image } else { ArtifactKind::Slug })
    }

    /// Whether the service runs an image, as opposed to a slug.
    pub(super) fn is_image(self) -> bool {
        match self.own().settings.builder {
            Some(Builder::Buildpacks) => false,
            Some(Builder::None) => {
                self.current().and_then(|release| self.kind_of(release)) == Some(ArtifactKind::Image)
            }
            _ => true,
        }
    }

    /// Whether requests are meant to reach the service.
    fn is_routed(self) -> bool {
        let own = self.own();
        ports::http_port(own).is_some()
            || own.settings.url == Some(true)
            || own.settings.routes.iter().any(|route| route.process.is_none())
    }

    /// Whether the service runs only its own command, and none of the process types of its code.
    fn is_worker(self) -> bool {
        let own = self.own();
        own.command.is_some() && !self.is_routed() && own.expose.is_empty() && own.ports.is_empty()
    }

    /// The variables of the release, and the paths of those that are files.
    fn environment(self, variables: &Map, paths: Map, owned: &mut Owned) -> (Map, Map) {
        let before = Owned::of(self.member());
        let (mut env, mut files) =
            self.current().map(|release| (release.env.clone(), release.files.clone())).unwrap_or_default();
        let listed = self.listed(META_VARIABLES);
        env.retain(|name, _| !before.has(&format!("variable {name}")) && !listed.contains(name.as_str()));
        files.retain(|name, _| !before.has(&format!("file {name}")) && !name.starts_with(SECRET));
        variables.keys().for_each(|name| owned.insert(&format!("variable {name}"), None));
        paths.keys().for_each(|name| owned.insert(&format!("file {name}"), None));
        env.extend(variables.clone());
        files.retain(|name, _| env.contains_key(name));
        files.extend(paths);
        (env, files)
    }

    /// The build that the service needs, unless it runs its result. Buildpacks get all variables, but few of them change the result.
    fn order(self, env: &Map) -> Option<BuildOrder> {
        let build = self.own().build.as_ref()?;
        let is_read = |name: &String| {
            build.settings.contains_key(name) || affects_build(name) || crate::preview::is_setting(name)
        };
        let read = env.iter().filter(|(name, _)| is_read(name)).into_map();
        let digest = format!("{}.{:x}", build.digest, stdx::hash(format!("{} {read:?}", build.digest).bytes()));
        let meta = [(META_SERVICE, self.service), (META_BUILD, &digest), (META_BUILDS_RELEASE, "true")];
        let mut env = env.clone();
        env.retain(|name, _| !name.starts_with(SECRET));
        env.extend(build.secrets.clone());
        Some(BuildOrder { env, meta: meta.map(|(key, value)| (key.into(), value.into())).into(), digest })
    }

    /// The artifacts, process types and metadata that the service's code gives it. `None` while the client has yet to supply that.
    fn code(self, order: Option<&BuildOrder>) -> Option<(Vec<ArtifactId>, Processes, Map)> {
        let current = self.current().filter(|_| self.member().is_some_and(Member::is_native));
        let (artifacts, mut processes, mut meta) =
            current.map(|one| (one.artifacts.clone(), one.processes.clone(), one.meta.clone())).unwrap_or_default();
        let before = current.and_then(|release| self.kind_of(release));
        let own = self.own();
        match (own.release.as_ref().and_then(|id| self.cluster.codes.get(id)), own.settings.builder?) {
            (Some(source), _)
                if source.artifacts != artifacts || source.meta.get(META_BUILD) != meta.get(META_BUILD) =>
            {
                let processes = with_code((processes, &meta), before, source, self.kind_of(source)?);
                return Some((source.artifacts.clone(), processes, source.meta.clone()));
            }
            (Some(_), _) | (None, Builder::None) => {}
            (None, Builder::Image) => {
                let (id, image) = self.image()?;
                if artifacts.first() != Some(id) {
                    processes.retain(|_, _| before != Some(ArtifactKind::Slug));
                    meta = [(META_IMAGE.into(), format!("{}@sha256:{}", own.image, image.digest))].into();
                    return Some(([id.clone()].into(), processes, meta));
                }
            }
            (None, Builder::Buildpacks | Builder::Dockerfile) => {
                let is_built = order.is_some_and(|order| meta.get(META_BUILD) == Some(&order.digest));
                own.build.as_ref().filter(|build| is_built && !build.force)?;
            }
        }
        Some((artifacts, processes, meta))
    }

    /// The process type that the service's own keys, such as `command` and `mem_limit`, apply to.
    fn main_type(self, processes: &Processes) -> ProcessType {
        let declared = &self.own().settings.processes;
        let kinds = processes.keys().chain(declared.keys()).filter(|kind| kind.as_str() != ONE_SHOT).into_set();
        let is_served = self.is_routed() || self.own().settings.builder != Some(Builder::Image);
        match kinds.first() {
            _ if self.is_worker() => kind(MAIN),
            Some(first) if !kinds.contains(&kind(WEB)) && (!self.is_routed() || self.own().command.is_none()) => {
                (*first).clone()
            }
            None if !is_served => kind(MAIN),
            _ => kind(WEB),
        }
    }

    /// The service's own keys as settings of its main process type. Those under `processes` take precedence.
    fn main_settings(
        self,
        mut all: ProcessSettings,
        spec: &ProcessSpec,
        notes: &mut Vec<String>,
    ) -> Result<ProcessSettings, ApiError> {
        let own = self.own();
        let mut check = ports::command_check(&own.healthcheck, None);
        if let Some(HealthCheck { kind: CheckKind::Exec { args }, .. }) = check.as_mut().filter(|_| !self.is_image()) {
            args.splice(0..0, ["/usr/local/bin/slipway", "start", "--"].map(String::from));
        }
        if let Some(port) = ports::declared(own) {
            let is_own =
                |check: &HealthCheck| matches!(check.kind, CheckKind::Exec { .. }) && !self.has_declared_checks();
            let of_code = spec.ports.first().and_then(|port| port.check.clone()).filter(|check| !is_own(check));
            let check = check.take().or(of_code).or_else(|| Some(HealthCheck::unconfigured()));
            all.ports.get_or_insert_with(|| [Port { port, proto: "tcp".into(), host_port: None, check }].into());
        }
        if !own.volumes.is_empty() {
            self.refuse_sharing()?;
            let (mut mounts, mut container) = (ProcessSpec::default(), Container::default());
            volumes::add(self, None, (&mut mounts, &mut container), notes)?;
            if container != Container::default() {
                let error = ApiError::invalid("volumes", "of a service with a builder must be whole and writable");
                return Err(error.hint("leave out `ro` and the subpath, or remove `builder` from its x-slipway"));
            }
            all.volumes.get_or_insert(mounts.volumes);
        }
        let (limits, stopping) = (&mut all.resources, &mut all.stopping);
        limits.memory_bytes = limits.memory_bytes.or(own.resources.memory_bytes);
        limits.cpu_milli = limits.cpu_milli.or(own.resources.cpu_milli);
        limits.pids = limits.pids.or(own.resources.pids);
        limits.open_files = limits.open_files.or(own.resources.open_files);
        stopping.signal = stopping.signal.or(own.stopping.signal);
        stopping.grace_ms = stopping.grace_ms.or(own.stopping.grace_ms);
        Ok(ProcessSettings {
            command: all.command.or(own.command.clone()),
            entrypoint: all.entrypoint.or(own.entrypoint.clone()),
            count: all.count.or(own.replicas),
            check: all.check.or(check),
            init: all.init.or(own.init.then_some(true)),
            ..all
        })
    }

    fn has_declared_checks(self) -> bool {
        let code = self.own().release.as_ref().and_then(|id| self.cluster.codes.get(id)).or(self.current());
        code.is_some_and(|release| release.meta.contains_key(types::code::META_DECLARED_CHECKS))
    }

    /// A count that a user or the autoscaler has set stays while the file's is unchanged. A stopped service is started.
    fn count(self, kind: &ProcessType, wanted: Option<u32>, is_declared: bool, owned: &mut Owned) -> u32 {
        let key = format!("count of {kind}");
        wanted.iter().for_each(|count| owned.insert(&key, Some(*count)));
        let member = self.member().filter(|member| member.jobs() > 0 || !member.app.wake.is_empty());
        let member =
            member.filter(|member| member.release.as_ref().is_some_and(|one| one.processes.contains_key(kind)));
        let current = member.map(|member| (member.counts.get(kind).copied().unwrap_or(0), member.app.wake.get(kind)));
        match (wanted, current) {
            (Some(count), Some((0, Some(wake)))) if wake.count == count => 0,
            (Some(count), _) if Owned::of(member).value(&key) != Some(count) => count,
            (_, Some((count, _))) => count,
            (_, None) => wanted.unwrap_or(is_declared.into()),
        }
    }

    /// `variables` and `secrets` are those of the file, after the changes for managed resources.
    pub(super) fn native_target(
        self,
        (mut variables, secrets): (Map, Map),
        owned: &mut Owned,
        notes: &mut Vec<String>,
    ) -> Result<Target, ApiError> {
        let own = self.own();
        variables.extend(own.build.iter().flat_map(|build| build.settings.clone()));
        if variables.remove("PORT").is_some() {
            notes.push("gets PORT from the platform: it is the first of its ports, or 8080".into());
        }
        let paths = secret_files(secrets, &mut variables).into_iter().chain(own.settings.files.clone()).into_map();
        let (mut env, secret_paths) = self.environment(&variables, paths, owned);
        let order = self.order(&env);
        let code = self.code(order.as_ref());
        let is_ready = code.is_some();
        let known = || self.current().map(|one| (one.artifacts.clone(), one.processes.clone(), one.meta.clone()));
        let (artifacts, mut processes, mut meta) = code.or_else(known).unwrap_or_default();
        let mut generated = BTreeSet::new();
        for (key, value) in meta.iter().filter(|_| self.current().is_none_or(|release| release.artifacts != artifacts))
        {
            let Some(name) = key.strip_prefix(META_DEFAULT).filter(|name| !env.contains_key(*name)) else { continue };
            generated.extend(value.is_empty().then(|| name.to_string()));
            env.insert(name.into(), value.clone());
        }
        meta.insert(META_SERVICE.into(), self.service.into());
        meta.insert(META_VARIABLES.into(), Vec::from_iter(variables.keys().map(String::as_str)).join(" "));
        let has_code = is_ready && !artifacts.is_empty();
        let (main, counts) = self.apply(&mut processes, has_code, owned, notes)?;
        notes.extend(self.unmounted(&Vec::from_iter(processes.values()), true));
        Ok(Target {
            artifact: artifacts.first().cloned().filter(|_| is_ready),
            files: None,
            env,
            secret_paths,
            meta,
            spec: processes.get(&main).cloned().unwrap_or_default(),
            process_type: main,
            jobs: counts.values().sum(),
            volume_group: BTreeSet::new(),
            needs_code: !is_ready,
            order,
            native: Some(Native { artifacts, processes, counts, generated }),
            copy_of: None,
        })
    }

    /// Give the process types the file's settings. Returns the main one, and the job counts.
    fn apply(
        self,
        processes: &mut Processes,
        has_code: bool,
        owned: &mut Owned,
        notes: &mut Vec<String>,
    ) -> Result<(ProcessType, BTreeMap<ProcessType, u32>), ApiError> {
        let (own, before) = (self.own(), Owned::of(self.member()));
        let is_named = |kind: &ProcessType| own.settings.processes.contains_key(kind);
        let is_dropped =
            |kind: &ProcessType, spec: &ProcessSpec| before.has(&format!("type {kind}")) && spec.args.is_empty();
        let main =
            self.main_type(&processes.clone().into_iter().filter(|(kind, spec)| !is_dropped(kind, spec)).into_map());
        processes.retain(|kind, spec| *kind == main || is_named(kind) || !(self.is_worker() || is_dropped(kind, spec)));
        let mut counts = BTreeMap::new();
        for kind in processes.keys().chain(own.settings.processes.keys()).chain([&main]).cloned().into_set() {
            let mut settings = own.settings.processes.get(&kind).cloned().unwrap_or_default();
            let names = settings.volumes.iter_mut().flatten().filter_map(|volume| volume.name.as_mut());
            names.for_each(|name| self.name_volume(name));
            let is_known = processes.contains_key(&kind);
            let spec = processes.entry(kind.clone()).or_default();
            if kind == main {
                settings = self.main_settings(settings, spec, notes)?;
            }
            let count = settings.count;
            if settings.command.is_some()
                || (own.settings.builder == Some(Builder::Image) && (kind == main || is_named(&kind)))
            {
                owned.insert(&format!("type {kind}"), None);
            }
            Fields { kind: &kind, before: &before, owned }.apply(settings, spec, self.is_image());
            if has_code
                && !is_known
                && !self.is_image()
                && spec.args.is_empty()
                && spec.overrides == Overrides::default()
            {
                let error = Fault::NoWeb.error(format!("its code has no process type {kind}"));
                let error = if kind.as_str() == WEB { error } else { Fault::Validation.error(error.message) };
                return Err(
                    error.hint(format!("add `{kind}: COMMAND` to the Procfile, or give it a `command` in the file"))
                );
            }
            if kind.as_str() != ONE_SHOT {
                let count = self.count(&kind, count, kind == main || is_named(&kind), owned);
                // An app without code has no jobs, and starts these with its first push.
                let is_waiting = !has_code && own.settings.builder == Some(Builder::None);
                spec.initial_count = if is_waiting { Some(count) } else { spec.initial_count };
                counts.extend((!is_waiting).then_some((kind, count)));
            }
        }
        if has_code && ports::http_port(own).is_some() && main.as_str() != WEB {
            let error = Fault::NoWeb.error("it has an HTTP port, but its code has no process type web");
            return Err(error.hint("add `web: COMMAND` to the Procfile, or give the service a `command`"));
        }
        if main.as_str() == WEB && !self.is_routed() && own.expose.is_empty() {
            notes.push("has no `ports`, so it gets no URL; other services reach it on port 8080".into());
        }
        Ok((main, counts))
    }
}
