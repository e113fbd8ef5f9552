//! Builds job templates from a release's process types.

use std::collections::BTreeMap;
use std::time::Duration;

use api::controller::NewJob;
use stdx::IntoTree as _;
use types::app::{
    App, Artifact, ArtifactKind, Image, META_SYSTEM_APP, Map, Priority, ProcessSpec, ProcessVolume, Release,
};
use types::cell::{DesiredProcess, FormationSpec, JobTemplate};
use types::job::{
    CheckKind, FileMount, FileSource, HealthCheck, Isolation, JobSpec, LayerForm, Lifecycle, NetworkMode,
    PlatformAccess, PublishedPort, ServiceSpec, Stdio, VolumeMount,
};
use types::readiness::FirstRequest;
use types::stack::{APP_DIR, APP_UID, META_RUNTIMES};
use types::{ProcessType, ServiceName, VolumeName};

mod image_run;

/// The platform's binary inside a job.
pub(crate) const BINARY: &str = "/usr/local/bin/slipway";

/// The port a web process type listens on when its release does not say.
const WEB_PORT: u16 = 8080;

/// How long a job may take to end after SIGTERM, and its requests in flight before that, unless its process type says so.
const GRACE_MS: u64 = 10_000;
const DRAIN_MS: u64 = 30_000;

/// The priority of the platform's own jobs, and of everybody else's.
const PRIORITY_SYSTEM: u8 = 0;
const PRIORITY_SERVICE: u8 = 50;
/// One-off jobs yield to services when capacity is short.
const PRIORITY_BATCH: u8 = 80;

/// Previews, their datastores and their builds yield to everything else.
const PRIORITY_PREVIEW: u8 = 90;

/// Whether an app is a part of the platform.
#[must_use]
pub(crate) fn is_system(app: &App) -> bool {
    app.meta.get(META_SYSTEM_APP).is_some_and(|value| value == "true")
}

/// Whether a process type serves HTTP by its name, as `web` and `admin-web` do.
pub(crate) fn is_web(process_type: &ProcessType) -> bool {
    process_type.as_str() == "web" || process_type.as_str().ends_with("-web")
}

/// The scheduler's spec for one release's formation.
#[must_use]
pub fn formation(
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
    counts: &BTreeMap<ProcessType, u32>,
) -> FormationSpec {
    let wants = counts.iter().filter_map(|(process_type, count)| {
        let spec = release.processes.get(process_type)?;
        let template = template(app, release, artifacts, process_type, spec);
        Some((process_type.clone(), DesiredProcess { count: *count, template, spared: None }))
    });
    FormationSpec {
        app: app.id.clone(),
        app_name: app.name.clone(),
        release: release.id.clone(),
        processes: wants.into_map(),
    }
}

fn template(
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
    process_type: &ProcessType,
    spec: &ProcessSpec,
) -> JobTemplate {
    let mut job = base(app, release, artifacts, process_type, Some(spec));
    job.lifecycle = if is_system(app) { Lifecycle::System } else { Lifecycle::Service };
    job.service = service(app, process_type, spec);
    let ports = spec.ports.iter().filter_map(|port| Some(PublishedPort { host: port.host_port?, job: port.port }));
    job.published = ports.collect();
    image_run::adapt_to_formation(&mut job, image(artifacts), spec);
    job.args = command_line(artifacts, process_type, spec);
    if let Some(service) = job.service.as_mut().filter(|service| must_answer(app, process_type, spec, service)) {
        // The formation's record gives it the name of a route, if there is one.
        service.first_request = Some(FirstRequest::local());
    }
    if let Some(kind) = app.datastore() {
        // Still a tenant. Its host restarts it, since it can run nowhere else; an image gives it programs and nothing more.
        (job.lifecycle, job.platform) = (Lifecycle::System, PlatformAccess::MemberApi);
        (job.uid, job.gid, job.groups, job.working_dir, job.stop_signal) =
            (APP_UID, APP_UID, Vec::new(), String::new(), None);
        job.env.insert("DATASTORE_KIND".to_owned(), kind.as_str().to_owned());
        let users = FileSource::Text(format!("app:x:{APP_UID}:{APP_UID}::/tmp:/bin/sh\n"));
        job.files.push(FileMount { path: "/etc/passwd".to_owned(), source: users, private: false });
    }
    // A datastore reaches its bucket over HTTPS, and the dashboard its catalog.
    if app.datastore().is_some() || app.id.as_str() == api::dashboard::APP_ID {
        let path = "/etc/ssl/certs/ca-certificates.crt".to_owned();
        job.files.push(FileMount { path, source: FileSource::CaBundle, private: false });
    }
    JobTemplate { spec: job, omni: spec.omni, tags: app.tags_for(release, process_type) }
}

/// Whether a job is up only when it has answered a request: it serves HTTP by its name, and neither it nor its image has a check.
fn must_answer(app: &App, process_type: &ProcessType, spec: &ProcessSpec, service: &ServiceSpec) -> bool {
    let is_configured = image_run::own_check(spec).is_some_and(HealthCheck::is_configured)
        || service.check.as_ref().is_none_or(|check| check.kind != CheckKind::Tcp);
    is_web(process_type) && !is_configured && !is_system(app) && spec.container.is_none()
}

/// The layers of a job's root, lowest first. The artifacts of a datastore share some, and an overlay takes each once.
fn layers(artifacts: &[Artifact]) -> Vec<types::Digest> {
    let mut all = Vec::new();
    for artifact in artifacts {
        let new = Vec::from_iter(artifact.layers.iter().filter(|layer| !all.contains(*layer)).cloned());
        all.extend(new);
    }
    all
}

/// A job that runs once, with the environment of the release and, if named, of a process type.
pub(crate) fn once(
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
    like: Option<&ProcessType>,
    args: &[String],
) -> JobSpec {
    let run = ProcessType::parse("run").expect("a literal that obeys the rule");
    let spec = like.and_then(|one| release.processes.get(one));
    let mut job = base(app, release, artifacts, &run, spec);
    // A volume belongs to the jobs of its process type; a shell beside them must not pin itself to a host.
    job.volumes = Vec::new();
    job.priority = job.priority.max(PRIORITY_BATCH);
    job.args = if is_slug(artifacts) {
        [BINARY, "start", "--"].iter().map(ToString::to_string).chain(args.iter().cloned()).collect()
    } else {
        args.to_vec()
    };
    image_run::adapt_to_one_off(&mut job, image(artifacts));
    job
}

/// The job that runs a process type's own command once, as that of `release`.
pub(crate) fn command(app: &App, release: &Release, artifacts: &[Artifact], process_type: &ProcessType) -> JobSpec {
    let spec = release.processes.get(process_type);
    let mut job = base(app, release, artifacts, process_type, spec);
    job.priority = job.priority.max(PRIORITY_BATCH);
    job.args = command_line(artifacts, process_type, spec.unwrap_or(&ProcessSpec::default()));
    job
}

fn command_line(artifacts: &[Artifact], process_type: &ProcessType, spec: &ProcessSpec) -> Vec<String> {
    let line = spec.command_line(image(artifacts));
    match is_slug(artifacts) && spec.args.is_empty() {
        false => line,
        // The launcher reads the profile scripts of the slug and finds the command by its process type.
        true if line.is_empty() => vec![BINARY.into(), "start".into(), process_type.to_string()],
        true => [BINARY, "start", "--"].map(String::from).into_iter().chain(line).collect(),
    }
}

/// A job that runs once on artifacts of its own, with nothing of a release: how builds run.
pub(crate) fn on_artifacts(app: &App, artifacts: &[Artifact], new: &NewJob, process_type: ProcessType) -> JobSpec {
    let image = image(artifacts);
    // 0 is root of the job's own user namespace: builds own their folders first, then drop it.
    let (uid, gid, groups) = match image {
        Some(image) if new.uid == 0 => (image.uid, image.gid, image.groups.clone()),
        _ => (new.uid, new.uid, Vec::new()),
    };
    let args = if new.args.is_empty() { image.map(Image::args).unwrap_or_default() } else { new.args.clone() };
    let mut job = JobSpec {
        app: app.id.clone(),
        app_name: app.name.clone(),
        release: None,
        process_type,
        lifecycle: Lifecycle::Batch,
        layers: layers(artifacts),
        layer_form: layer_form(image),
        args,
        env: image.map(|image| image.env.clone()).unwrap_or_default(),
        working_dir: image.map(|image| image.working_dir.clone()).unwrap_or_default(),
        uid,
        gid,
        groups,
        isolation: Isolation::Tenant,
        network: NetworkMode::Bridge,
        platform: new.platform,
        resources: new.resources.clone().unwrap_or_default(),
        volumes: new.volumes.clone(),
        service: None,
        check: None,
        image: image.map(|image| image_run::settings(image, false)),
        published: Vec::new(),
        capabilities: Vec::new(),
        stdio: Stdio::Log,
        logs_output: None,
        stop_signal: image.and_then(|image| image.stop_signal),
        grace_ms: GRACE_MS,
        drain_ms: DRAIN_MS,
        files: new.files.clone(),
        step: None,
        previous_layer: None,
        is_scheduler: false,
        container: None,
        priority: if app.is_temporary() { PRIORITY_PREVIEW } else { PRIORITY_BATCH },
        meta: Map::new(),
    };
    image_run::adapt_to_one_off(&mut job, image);
    job
}

/// The smaller the number, the more it matters.
fn priority(app: &App, chosen: Priority) -> u8 {
    match chosen {
        _ if is_system(app) => PRIORITY_SYSTEM,
        _ if app.is_temporary() => PRIORITY_PREVIEW,
        Priority::High => PRIORITY_SERVICE - 20,
        Priority::Normal => PRIORITY_SERVICE,
        Priority::Low => PRIORITY_SERVICE + 20,
    }
}

/// The `init` setting of a job. One without a process type follows the release, and gets no init unless all process types have one.
fn init(app: &App, release: &Release, spec: Option<&ProcessSpec>) -> Option<bool> {
    let of_release = || release.processes.values().filter_map(|spec| spec.init).min();
    spec.map_or_else(of_release, |spec| spec.init).filter(|_| !is_system(app) && app.datastore().is_none())
}

fn is_slug(artifacts: &[Artifact]) -> bool {
    artifacts.iter().any(|artifact| artifact.kind == ArtifactKind::Slug)
}

fn image(artifacts: &[Artifact]) -> Option<&Image> {
    artifacts.iter().find_map(|artifact| artifact.image.as_ref())
}

fn layer_form(image: Option<&Image>) -> LayerForm {
    if image.is_some() { LayerForm::Image } else { LayerForm::Plain }
}

fn base(
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
    process_type: &ProcessType,
    spec: Option<&ProcessSpec>,
) -> JobSpec {
    let (system, slug, image) = (is_system(app), is_slug(artifacts), image(artifacts));
    let (uid, gid, working_dir) = match image {
        Some(image) => (image.uid, image.gid, image.working_dir.clone()),
        None if slug && !system => (APP_UID, APP_UID, APP_DIR.into()),
        None => (0, 0, if slug { APP_DIR.into() } else { String::new() }),
    };
    let host_network = spec.is_some_and(|spec| spec.host_network);
    let stopping = spec.map(|spec| spec.stopping).unwrap_or_default();
    let mut env = environment(app, release, image, process_type, spec);
    if artifacts.iter().any(|artifact| artifact.meta.contains_key(META_RUNTIMES)) {
        add_heroku_variables(&mut env, release, process_type, host_network);
    }
    let in_files = release.files.iter().filter_map(|(name, path)| Some((path, env.remove(name)?)));
    let file = |(path, text): (&String, String)| FileMount {
        path: path.clone(),
        source: FileSource::Text(text),
        private: true,
    };
    let files = in_files.map(file).collect();
    let job = JobSpec {
        app: app.id.clone(),
        app_name: app.name.clone(),
        release: Some(release.id.clone()),
        process_type: process_type.clone(),
        lifecycle: Lifecycle::Batch,
        layers: layers(artifacts),
        layer_form: layer_form(image),
        args: Vec::new(),
        env,
        working_dir,
        uid,
        gid,
        groups: image.map(|image| image.groups.clone()).unwrap_or_default(),
        isolation: if system { Isolation::Platform } else { Isolation::Tenant },
        network: match (host_network, system) {
            (true, _) => NetworkMode::Host,
            // A role needs a network only if the routers connect to it.
            (false, true) if spec.is_none_or(|spec| spec.ports.is_empty()) => NetworkMode::Loopback,
            (false, _) => NetworkMode::Bridge,
        },
        platform: match (system, slug) {
            (true, _) => PlatformAccess::Sockets,
            (false, true) => PlatformAccess::Binary,
            (false, false) => PlatformAccess::None,
        },
        resources: spec.map(|spec| spec.resources.clone()).unwrap_or_default(),
        volumes: spec.map(|spec| volumes(app, process_type, spec)).unwrap_or_default(),
        service: None,
        check: None,
        image: image.zip(init(app, release, spec)).map(|(image, init)| image_run::settings(image, init)),
        published: Vec::new(),
        capabilities: spec.map(|spec| spec.linux_capabilities.clone()).unwrap_or_default(),
        stdio: Stdio::Log,
        logs_output: None,
        stop_signal: stopping.signal.or_else(|| image.and_then(|image| image.stop_signal)),
        grace_ms: stopping.grace_ms.unwrap_or(GRACE_MS),
        drain_ms: stopping.drain_ms.unwrap_or(DRAIN_MS),
        files,
        step: None,
        previous_layer: None,
        is_scheduler: false,
        container: None,
        priority: priority(app, spec.map(|spec| spec.priority).unwrap_or_default()),
        meta: Map::new(),
    };
    super::container::apply(job, release, image, spec)
}

fn environment(
    app: &App,
    release: &Release,
    image: Option<&Image>,
    process_type: &ProcessType,
    spec: Option<&ProcessSpec>,
) -> Map {
    let mut env = image.map(|image| image.env.clone()).unwrap_or_default();
    env.extend(release.env.clone());
    env.extend(spec.map(|spec| spec.env.clone()).unwrap_or_default());
    let platform = [
        ("SLIPWAY_APP_ID", app.id.to_string()),
        ("SLIPWAY_APP_NAME", app.name.to_string()),
        ("SLIPWAY_RELEASE_ID", release.id.to_string()),
        ("SLIPWAY_RELEASE_VERSION", format!("v{}", release.version)),
        ("SLIPWAY_PROCESS_TYPE", process_type.to_string()),
    ];
    env.extend(platform.map(|(name, value)| (name.to_owned(), value)));
    if let Some(preview) = &app.preview {
        env.insert("SLIPWAY_PREVIEW_HOST".to_owned(), preview.host.clone());
        env.insert("SLIPWAY_PREVIEW_BRANCH".to_owned(), preview.branch.clone());
        env.extend(preview.pull_request.map(|number| ("SLIPWAY_PREVIEW_PULL_REQUEST".to_owned(), number.to_string())));
        for (name, value) in preview.heroku_variables(&app.name) {
            env.entry(name).or_insert(value);
        }
    }
    env
}

/// The variables that Heroku apps expect; their own take precedence. Older slugs get none of these until they are pushed, since `DYNO`
/// changes how many apps behave.
fn add_heroku_variables(env: &mut Map, release: &Release, process_type: &ProcessType, host_network: bool) {
    let mut add = |name: &str, value: String| _ = env.entry(name.to_owned()).or_insert(value);
    add(types::job::DYNO, format!("{process_type}."));
    if !host_network {
        add("HOST", "0.0.0.0".to_owned());
    }
    if let Some(commit) = release.meta.get("git.commit") {
        add("SLIPWAY_COMMIT", commit.clone());
        add("HEROKU_SLUG_COMMIT", commit.clone());
    }
}

/// Volumes stay with the app and process type, so that the next release's jobs find the previous jobs' data.
pub(crate) fn volumes(app: &App, process_type: &ProcessType, spec: &ProcessSpec) -> Vec<VolumeMount> {
    // Those without a name are counted by themselves: one that is taken away must not give its place to another.
    let mut own = 0;
    let mut name = |volume: &ProcessVolume| {
        let usual = match &volume.name {
            Some(name) => VolumeName::of_app(&app.id, name).ok()?,
            None => {
                own += 1;
                VolumeName::of_process(&app.id, process_type, own - 1).ok()?
            }
        };
        // It may have been taken out of use.
        let (asked, given) = (usual.within(&app.id), app.volume_for(usual.within(&app.id)));
        if given == asked { Some(usual) } else { VolumeName::of_app(&app.id, given).ok() }
    };
    let mounts = spec.volumes.iter();
    let mount = |volume: &ProcessVolume| {
        Some(VolumeMount { volume: name(volume)?, path: volume.path.clone(), each_host: volume.each_host })
    };
    mounts.filter_map(mount).collect()
}

/// The name of the service that a web process type offers unless its release says otherwise.
pub(crate) fn service_name(app: &App, process_type: &str) -> Option<ServiceName> {
    ServiceName::parse(&format!("{}-{process_type}", app.service_prefix()).to_ascii_lowercase()).ok()
}

pub(crate) fn service(app: &App, process_type: &ProcessType, spec: &ProcessSpec) -> Option<ServiceSpec> {
    let web = is_web(process_type) && !is_system(app);
    // A role of the platform that listens on a port is a service of its own name.
    let usual = match (is_system(app), web || !spec.ports.is_empty()) {
        (_, false) => None,
        (false, true) => service_name(app, process_type.as_str()),
        (true, true) => ServiceName::parse(app.name.as_str()).ok(),
    };
    let name = spec.service.clone().or(usual)?;
    let port = spec.ports.first();
    let check = port.and_then(|port| port.check.clone());
    let check = if web { check.or_else(|| Some(HealthCheck::new(CheckKind::Tcp))) } else { check };
    Some(ServiceSpec { name, port: port.map_or(WEB_PORT, |port| port.port), check, first_request: None })
}

/// How long the slowest process type of a release may take to answer its health check for the first time.
pub(crate) fn start_timeout(release: &Release, artifacts: &[Artifact]) -> Duration {
    let of_process = |(process_type, spec): (&ProcessType, &ProcessSpec)| {
        let has_port = is_web(process_type) || !spec.ports.is_empty() || spec.service.is_some();
        let check = image_run::check(image(artifacts), spec, has_port);
        let of_ports = spec.ports.iter().filter_map(|port| port.check.as_ref());
        of_ports.chain(&check).map(|check| check.start_timeout_ms).max()
    };
    let longest = release.processes.iter().filter_map(of_process).max();
    Duration::from_millis(longest.unwrap_or_else(|| HealthCheck::new(CheckKind::Tcp).start_timeout_ms))
}
