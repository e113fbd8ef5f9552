//! Describes apps as the project that would leave them unchanged.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{ImageHealthcheck, Map, ProcessSpec, Release, Stopping};
use types::code::META_IMAGE;
use types::compose::{
    Builder, ComposeDependency, ComposeExport, ComposePort, ComposeProject, ComposeService, ComposeVolume,
    DatastoreSettings, META_BUILD, ProcessSettings, ServiceSettings, VolumeStandby, hosts,
};
use types::container::{Container, Restart};
use types::job::{CheckKind, HealthCheck, Resources};
use types::rollout::RolloutChange;
use types::{ApiError, Fault, ProcessType};

use super::drift::SECRET;
use super::items::{Item, is_reset};
use super::names::app_name;
use super::ports::{Address, DECLARED_PORT_WAIT_MS, START_MS};
use super::state::{Cluster, META_DEPENDS_ON, META_REPLICAS, META_VOLUMES, Member, ONE_SHOT, WEB};
use super::target::{META_AFTER, rollout};
use super::volume_names::ANONYMOUS;

/// The project that has the apps of `cluster` as its services.
///
/// # Errors
/// If a service has parts that only its own file can describe.
pub fn export(name: &str, cluster: &Cluster) -> Result<ComposeExport, ApiError> {
    let (mut project, mut notes) = (ComposeProject::default(), Vec::new());
    for (service, member) in cluster.services() {
        let mut spec = match member.process() {
            _ if member.database().is_some() => managed(cluster, member),
            Some((kind, process)) if !member.is_native() => container(cluster, service, member, (kind, process))?,
            _ if member.release.as_ref().is_some_and(|release| release.meta.contains_key(META_BUILD)) => {
                return Err(has_local_files(service));
            }
            _ => native(cluster, member),
        };
        let is_usual = app_name(name, service).is_ok_and(|usual| usual == member.app.name);
        spec.settings.app = (!is_usual).then(|| member.app.name.clone());
        if spec.settings.managed.is_none() {
            add_items(&mut spec.settings, member);
            spec.environment = variables(cluster, member, &mut spec.settings, &mut notes);
            spec.depends_on = dependencies(cluster, member);
        }
        project.services.insert(service.clone(), spec);
    }
    add_networks(cluster, &mut project);
    project.previews = cluster.home().into_iter().flat_map(|home| &home.items).find_map(|item| match item {
        Item::Previews(previews) => Some((**previews).clone()),
        _ => None,
    });
    Ok(ComposeExport { project, notes })
}

fn has_local_files(service: &str) -> ApiError {
    let text = format!("service {service} is built from local files or mounts some, so only its own file describes it");
    Fault::Validation.error(text).hint("`slipway project config` prints that file as it is read")
}

fn image_name(cluster: &Cluster, release: &Release) -> Option<String> {
    let image = cluster.images.get(release.artifacts.first()?)?;
    let requested = release.meta.get(META_IMAGE).and_then(|name| name.rsplit_once("@sha256:")).map(|(name, _)| name);
    Some(requested.unwrap_or(&image.name).into())
}

fn managed(cluster: &Cluster, member: &Member) -> ComposeService {
    let settings =
        member.database().and_then(|(_, resource)| cluster.datastores.get(&resource.id)).cloned().unwrap_or_default();
    let engine = settings.engine.map_or("", |kind| kind.as_str());
    ComposeService {
        image: settings.version.map_or(engine.into(), |major| format!("{engine}:{major}")),
        settings: ServiceSettings { managed: Some(settings), ..ServiceSettings::default() },
        ..ComposeService::default()
    }
}

fn native(cluster: &Cluster, member: &Member) -> ComposeService {
    let is_pulled = |release: &&Release| !release.meta.contains_key(types::code::META_COMMIT);
    let image = member.release.as_ref().filter(is_pulled).and_then(|release| image_name(cluster, release));
    let has_code = member.release.as_ref().is_some_and(|release| !release.artifacts.is_empty());
    let process = |(kind, spec): (&ProcessType, &ProcessSpec)| {
        let count = if has_code {
            member.counts.get(kind).copied()
        } else {
            spec.initial_count.or((kind.as_str() == WEB).then_some(1))
        };
        let count = member.app.wake.get(kind).map_or(count.unwrap_or(0), |wake| wake.count);
        let is_usual = |port: &types::app::Port| {
            (port.port, port.host_port, &port.check) == (8080, None, &Some(HealthCheck::unconfigured()))
        };
        let has_ports =
            !spec.ports.is_empty() && (image.is_some() || kind.as_str() != WEB || !spec.ports.iter().all(is_usual));
        let has_overrides = spec.args.is_empty();
        let settings = ProcessSettings {
            command: spec.overrides.command.clone().filter(|_| has_overrides),
            entrypoint: spec.overrides.entrypoint.clone().filter(|_| has_overrides),
            args: Some(spec.args.clone()).filter(|args| image.is_some() && !args.is_empty()),
            count: (kind.as_str() != ONE_SHOT).then_some(count),
            env: Some(spec.env.clone()).filter(|env| !env.is_empty()),
            ports: has_ports.then(|| spec.ports.clone()),
            check: spec.check.clone(),
            image_check: spec.image_check,
            init: spec.init.filter(|init| *init),
            resources: spec.resources.clone(),
            stopping: spec.stopping,
            volumes: Some(spec.volumes.clone()).filter(|volumes| !volumes.is_empty()),
            tags: Some(spec.tags.clone()).filter(|tags| !tags.is_empty()),
            priority: Some(spec.priority).filter(|priority| *priority != types::app::Priority::default()),
            omni: spec.omni.then_some(true),
            ..ProcessSettings::default()
        };
        (kind.clone(), settings)
    };
    let mut processes = member.release.iter().flat_map(|release| &release.processes).map(process).into_map();
    if processes.is_empty() {
        processes
            .extend(WEB.parse().map(|web| (web, ProcessSettings { count: Some(1), ..ProcessSettings::default() })));
    }
    let has_url = member.stranger.unwrap_or_else(|| Address::published(&member.app).contains(&Address::Url));
    let settings = ServiceSettings {
        builder: Some(if image.is_some() { Builder::Image } else { Builder::None }),
        url: has_url.then_some(true),
        processes,
        ..ServiceSettings::default()
    };
    ComposeService {
        image: image.unwrap_or_default(),
        ports: tcp_ports(member).collect(),
        settings,
        ..ComposeService::default()
    }
}

fn tcp_ports(member: &Member) -> impl Iterator<Item = ComposePort> {
    Address::published(&member.app).into_iter().filter_map(|address| {
        let Address::Tcp { target, published } = address else { return None };
        let published = Some(published).filter(|port| *port != 0);
        Some(ComposePort { target, published, is_private: false, app_protocol: Some("tcp".into()) })
    })
}

fn container(
    cluster: &Cluster,
    service: &str,
    member: &Member,
    (kind, spec): (&ProcessType, &ProcessSpec),
) -> Result<ComposeService, ApiError> {
    let (release, container) =
        (member.release.as_ref().expect("it has a process type"), spec.container.clone().unwrap_or_default());
    let is_directory = |name: &String| name.starts_with("dir-") || name.starts_with("vol-");
    if release.meta.contains_key(META_BUILD)
        || !container.mounts.is_empty()
        || spec.volumes.iter().flat_map(|one| &one.name).any(is_directory)
    {
        return Err(has_local_files(service));
    }
    let port = spec.ports.first();
    let check = port.and_then(|port| port.check.as_ref());
    let mut ports = Vec::from_iter(tcp_ports(member));
    ports.sort_by_key(|one| port.is_none_or(|port| port.port != one.target));
    let is_public = Address::published(&member.app).contains(&Address::Url);
    let is_awaited =
        is_public || check.is_some_and(|check| check.kind == CheckKind::Tcp && !container.check_is_optional);
    let http = port.filter(|_| kind.as_str() == WEB).map(|port| ComposePort {
        target: port.port,
        published: None,
        is_private: !is_awaited,
        app_protocol: Some("http".into()),
    });
    let is_declared =
        check.is_some_and(|check| check.kind != CheckKind::Tcp || check.start_timeout_ms == DECLARED_PORT_WAIT_MS);
    let is_listed = http.is_some() || ports.first().zip(port).is_some_and(|(one, port)| one.target == port.port);
    let url = (http.is_some() && is_awaited && !is_public).then_some(false);
    let secrets = release.files.iter().filter(|(name, _)| name.starts_with(SECRET));
    Ok(ComposeService {
        image: image_name(cluster, release).unwrap_or_default(),
        entrypoint: spec.overrides.entrypoint.clone(),
        command: spec.overrides.command.clone(),
        expose: port.filter(|_| is_declared && !is_listed).map(|port| port.port).into_iter().collect(),
        ports: http.into_iter().chain(ports).collect(),
        volumes: volumes(cluster, spec, &container),
        secrets: secrets.filter_map(|(name, path)| Some((path.clone(), release.env.get(name)?.clone()))).into_map(),
        healthcheck: healthcheck(
            check,
            cluster.images.get(&release.artifacts[0]).is_some_and(|image| image.healthcheck.is_some()),
        ),
        replicas: member.app.meta.get(META_REPLICAS).and_then(|count| count.parse().ok()).filter(|count| *count != 1),
        resources: Resources { cpu_weight: None, scratch_bytes: None, ..spec.resources.clone() },
        never_restarts: container.restart == Restart::No,
        restarts_on_failure: container.restart == Restart::OnFailure,
        init: spec.init == Some(true),
        stopping: Stopping { drain_ms: None, ..spec.stopping },
        user: container.user.map(|user| user.name),
        working_dir: container.working_dir,
        hostname: container.hostname,
        tmpfs: container.tmpfs,
        settings: ServiceSettings { url, ..ServiceSettings::default() },
        ..ComposeService::default()
    })
}

fn healthcheck(check: Option<&HealthCheck>, has_one_of_image: bool) -> ImageHealthcheck {
    let Some(HealthCheck { kind: CheckKind::Exec { args }, interval_ms, timeout_ms, threshold, start_timeout_ms }) =
        check
    else {
        return ImageHealthcheck {
            test: Vec::from_iter(has_one_of_image.then(|| "NONE".into())),
            ..ImageHealthcheck::default()
        };
    };
    ImageHealthcheck {
        test: ["CMD".into()].into_iter().chain(args.iter().cloned()).collect(),
        interval_ms: *interval_ms,
        timeout_ms: *timeout_ms,
        start_period_ms: start_timeout_ms.saturating_sub(interval_ms.saturating_mul((*threshold).into()).min(START_MS)),
        start_interval_ms: 0,
        retries: *threshold,
    }
}

fn volumes(cluster: &Cluster, spec: &ProcessSpec, container: &Container) -> Vec<ComposeVolume> {
    let records = cluster.members.values().filter_map(|member| member.app.meta.get(META_VOLUMES));
    let names = records.flat_map(|text| text.split(' ')).filter_map(|entry| entry.split_once('='));
    let names = names.filter(|(name, _)| !name.starts_with(':')).map(|(name, volume)| (volume, name)).into_map();
    let mount = |volume: &types::app::ProcessVolume| {
        let source = volume.name.clone().filter(|name| !name.starts_with(&format!("{ANONYMOUS}-")));
        ComposeVolume {
            name: source.as_deref().and_then(|source| names.get(source)).map(ToString::to_string),
            source,
            subpath: container.subpaths.get(&volume.path).cloned(),
            path: volume.path.clone(),
            read_only: container.read_only.contains(&volume.path),
            ..ComposeVolume::default()
        }
    };
    spec.volumes.iter().map(mount).collect()
}

/// The variables that no datastore or secret file gives the app. `settings` gets those datastores, and the variables that are files.
fn variables(cluster: &Cluster, member: &Member, settings: &mut ServiceSettings, notes: &mut Vec<String>) -> Map {
    let (mut env, mut files) =
        member.release.as_ref().map(|one| (one.env.clone(), one.files.clone())).unwrap_or_default();
    for resource in &member.resources {
        env.retain(|name, value| resource.env.get(name) != Some(value));
        let owner = cluster.services().find(|(_, owner)| resource.apps.first() == Some(&owner.app.id));
        match cluster.datastores.get(&resource.id).zip(owner) {
            Some((_, (_, owner))) if owner.database().is_some() => {}
            Some((own, (_, owner))) if owner.app.id == member.app.id && member.is_native() => {
                settings.datastores.push(own.clone())
            }
            Some((DatastoreSettings { engine, alias, .. }, (service, owner)))
                if member.is_native() && owner.is_native() =>
            {
                let service = Some(service.clone());
                settings.datastores.push(DatastoreSettings {
                    engine: *engine,
                    alias: alias.clone(),
                    service,
                    ..DatastoreSettings::default()
                });
            }
            _ => notes.push(format!(
                "{} keeps the resource {:.8}, which the file does not describe",
                member.app.name,
                resource.id.as_str()
            )),
        }
    }
    settings.datastores.sort_by_key(|one| (one.engine.map(|kind| kind.as_str()), one.alias.clone()));
    if !member.is_native() {
        env.retain(|name, _| !name.starts_with(SECRET));
    }
    files.retain(|name, _| env.contains_key(name));
    settings.files = files;
    env
}

fn dependencies(cluster: &Cluster, member: &Member) -> BTreeMap<String, ComposeDependency> {
    let after = member.release.as_ref().and_then(|release| release.meta.get(META_AFTER));
    let dependency = |service: &str| {
        let other = cluster.members.get(service)?;
        let completes = other.process().is_some_and(|(kind, _)| kind.as_str() == ONE_SHOT);
        let restart =
            after.zip(other.app.release.as_ref()).is_some_and(|(after, release)| after.contains(release.as_str()));
        Some((service.into(), ComposeDependency { completes, optional: false, restart }))
    };
    member.app.meta.get(META_DEPENDS_ON).into_iter().flat_map(|text| text.split(' ')).filter_map(dependency).into_map()
}

fn add_items(settings: &mut ServiceSettings, member: &Member) {
    let is_native = settings.builder.is_some();
    for item in member.items.iter().filter(|item| !is_reset(item)).cloned() {
        match item {
            Item::Strategy(strategy) => settings.strategy = Some(strategy),
            Item::DeployTimeout(seconds) => settings.deploy_timeout = Some(seconds),
            Item::Rollout(own) => {
                let usual = rollout();
                settings.rollout = Some(RolloutChange {
                    batch_size: Some(own.batch_size).filter(|size| *size != usual.batch_size),
                    settle_s: Some(own.settle_s).filter(|seconds| *seconds != usual.settle_s),
                    limit_s: Some(own.limit_s).filter(|seconds| *seconds != usual.limit_s),
                    canary: Some(own.canary).filter(|steps| !steps.is_empty()),
                    share_volumes: own.share_volumes.then_some(true),
                    warmup_s: own.warmup_s,
                    watch_s: own.watch_s,
                    accept_worse: own.accept_worse.then_some(true),
                });
            }
            Item::Keep(keep) => settings.keep = Some(keep),
            Item::Audience(part) => {
                let known = core::mem::take(&mut settings.visitors);
                settings.visitors = types::audience::AudienceSettings {
                    login: part.login.or(known.login),
                    login_exempt: part.login_exempt.filter(|paths| !paths.is_empty()).or(known.login_exempt),
                    login_role: part.login_role.or(known.login_role),
                    password_sha256: part.password_sha256.or(known.password_sha256),
                    allow: part.allow.or(known.allow),
                    deny: part.deny.or(known.deny),
                };
            }
            Item::Link(app) => _ = settings.links.insert(app),
            Item::Route(mut route) => {
                route.https_only = route.https_only.filter(|is_only| *is_only);
                settings.routes.push(*route);
            }
            Item::Task(name, task) => _ = settings.tasks.insert(name, *task),
            Item::Autoscale(kind, rule) if is_native => {
                settings.processes.entry(kind).or_default().autoscale = Some(rule)
            }
            Item::Idle(kind, idle_s) if is_native => settings.processes.entry(kind).or_default().idle_s = Some(idle_s),
            Item::HostTimeout(Some(kind), seconds) if is_native => {
                settings.processes.entry(kind).or_default().host_timeout_s = Some(seconds)
            }
            Item::Autoscale(_, rule) => settings.autoscale = Some(rule),
            Item::Idle(_, idle_s) => settings.idle_s = Some(idle_s),
            Item::HostTimeout(None, seconds) => settings.host_timeout_s = Some(seconds),
            Item::Standby(volume, max_loss_s) => _ = settings.standbys.insert(volume, VolumeStandby { max_loss_s }),
            Item::HostTimeout(..) | Item::Previews(_) => {}
        }
    }
    settings.routes.sort_by_key(|route| (route.port, route.domain.clone(), route.path.clone()));
}

/// All services share one network if all are linked. Otherwise each linked pair has its own, so that no app gains access to another.
fn add_networks(cluster: &Cluster, project: &mut ComposeProject) {
    let members = Vec::from_iter(cluster.services());
    let discovery = |member: &Member| match member.database().and_then(|(_, one)| super::managed::Login::of(one)) {
        Some(login) => login.service,
        None => format!("{}-{WEB}", member.app.service_prefix()),
    };
    let names = |from: &Member, (service, to): (&String, &Member)| {
        let wanted = discovery(to);
        let found =
            hosts(&from.app.meta).filter(|(_, name)| *name == wanted).map(|(host, _)| String::from(host)).into_set();
        (from.links.contains(&to.app.id) || found.contains(&service.to_ascii_lowercase()), found)
    };
    let mut pairs = Vec::new();
    for (index, one) in members.iter().enumerate() {
        for other in &members[..index] {
            let [(is_reached, of_one), (reaches, of_other)] = [names(other.1, *one), names(one.1, *other)];
            let are_datastores = one.1.database().is_some() && other.1.database().is_some();
            pairs.extend((is_reached || reaches || are_datastores).then_some([(other.0, of_other), (one.0, of_one)]));
        }
    }
    let is_whole = pairs.len() == members.len() * members.len().saturating_sub(1) / 2;
    let mut networks: BTreeMap<&String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for pair in pairs {
        let network = if is_whole { "default".into() } else { format!("{}-{}", pair[0].0, pair[1].0) };
        for (service, aliases) in pair {
            networks.entry(service).or_default().entry(network.clone()).or_default().extend(aliases);
        }
    }
    for (service, member) in members {
        let alone = || [(if is_whole { "default".into() } else { service.clone() }, BTreeSet::new())].into();
        let mut own = networks.remove(service).unwrap_or_else(alone);
        let spec = project.services.get_mut(service).expect("every member was exported");
        let is_alias = |name: &String| !name.eq_ignore_ascii_case(service) && spec.hostname.as_ref() != Some(name);
        let known = own.values().flatten().cloned().into_set();
        let for_itself = hosts(&member.app.meta).filter(|(host, to)| to.is_empty() && !known.contains(*host));
        if let Some(aliases) = own.values_mut().next() {
            aliases.extend(for_itself.map(|(host, _)| String::from(host)));
        }
        spec.networks = own
            .into_iter()
            .map(|(network, aliases)| (network, aliases.into_iter().filter(is_alias).collect()))
            .into_map();
    }
}
