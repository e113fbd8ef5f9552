//! Translates a claim into a container spec: limits, mounts, ids and environment. All container policy is here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use data_dir::stored::VERSION;
use host_types::JobId;
use host_types::job::{FirstProcess, Isolation, JobSpec, LayerForm, Lifecycle, NetworkMode, PlatformAccess, Stdio};
use host_types::limit::LimitKind;
use nix::sys::resource::Resource::RLIMIT_NOFILE;
use nix::sys::resource::getrlimit;
use runtime::cgroup::{CgroupSpec, CpuQuota, Limits};
use runtime::{
    Access, Capabilities, Directory, Init, Mount, MountFlags, MountKind, Network, NewPrivileges, OwnerExit, Ownership,
    Program, Resource, Rlimit, Root, Seccomp, Spec, Upper, User, UserNamespace,
};

use crate::core::limit_monitor::{Allowance, Raise};
use crate::limits;
use crate::secrets::Secrets;
use crate::shim::plan::{ShimPlan, Wiring};

/// The path of the platform's binary inside a job.
pub const BINARY: &str = "/usr/local/bin/slipway";

/// The default `PATH` of a job.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The variables that select a proxy, in either case.
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];

/// The CPU quota period: the kernel's default.
const CPU_PERIOD_US: u64 = 100_000;

/// The host resources assigned to a run.
#[derive(Clone, Debug, Default)]
pub struct RunResources {
    /// The layers' directories, lowest first.
    pub layers: Vec<PathBuf>,
    /// The overlayfs upper directory, which receives the job's changes.
    pub upper: PathBuf,
    /// The overlayfs work directory, beside `upper`.
    pub work: PathBuf,
    /// The platform's binary.
    pub binary: PathBuf,
    /// The directory of the platform's sockets.
    pub run_dir: PathBuf,
    /// The sockets that the job can access.
    pub sight: SocketView,
    /// The first id of the job's user id range, for tenant jobs.
    pub user_base: u32,
    /// Volumes, as pairs of mount point and host path.
    pub volumes: Vec<(String, PathBuf)>,
    /// Files, as pairs of mount point and host path.
    pub files: Vec<(String, PathBuf)>,
    /// The host paths of those files that the job may write to.
    pub writable_files: Vec<PathBuf>,
    /// The parent cgroup of all jobs.
    pub cgroup_root: String,
    /// The path of the keyring.
    pub ring: PathBuf,
    /// The daemon's environment.
    pub daemon_env: BTreeMap<String, String>,
}

/// The platform sockets that a system job can access, besides those of its own service and those of the host, which
/// authorize each peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketView {
    /// Services that it uses.
    pub services: &'static [&'static str],
    /// Additional service names that it provides.
    pub offers: &'static [&'static str],
    /// Whether it connects to other hosts.
    pub hosts: bool,
}

/// A job's hostname, formed from its kind and its id.
#[must_use]
pub fn hostname(job: &JobId, spec: &JobSpec) -> String {
    if let Some(name) = spec.container.as_ref().and_then(|container| container.hostname.clone()) {
        return name;
    }
    format!("{}-{}", spec.process_type, job.short()).to_ascii_lowercase().replace('_', "-")
}

/// The control group of a job.
#[must_use]
pub fn cgroup(root: &str, job: &JobId, spec: &JobSpec) -> CgroupSpec {
    let resources = &spec.resources;
    let quota = |milli: u32| CpuQuota { quota_us: u64::from(milli) * CPU_PERIOD_US / 1_000, period_us: CPU_PERIOD_US };
    CgroupSpec {
        root: root.to_owned(),
        path: format!("jobs/{job}"),
        limits: Limits {
            memory_bytes: Some(memory_bytes(spec)),
            cpu_quota: resources.cpu_milli.map(quota),
            cpu_weight: Some(u64::from(resources.cpu_weight.unwrap_or(limits::CPU_WEIGHT))),
            pids: Some(u64::from(resources.pids.unwrap_or(limits::PIDS))),
        },
    }
}

fn memory_bytes(spec: &JobSpec) -> u64 {
    spec.resources.memory_bytes.unwrap_or(match spec.isolation {
        Isolation::Tenant => limits::TENANT_MEMORY_BYTES,
        Isolation::Platform => limits::PLATFORM_MEMORY_BYTES,
    })
}

/// A job's limits, for the limit monitor.
#[must_use]
pub fn allowance(spec: &JobSpec) -> Allowance {
    let resources = &spec.resources;
    Allowance {
        memory_bytes: memory_bytes(spec),
        cpu_milli: resources.cpu_milli,
        processes: u64::from(resources.pids.unwrap_or(limits::PIDS)),
        files: resources.open_files.unwrap_or(limits::OPEN_FILES),
        // A root without layers is in memory and has a size of its own.
        scratch_bytes: match (spec.isolation, spec.layers.is_empty() && spec.step.is_none()) {
            (Isolation::Tenant, false) => Some(resources.scratch_bytes.unwrap_or(limits::SCRATCH_BYTES)),
            _ => resources.scratch_bytes.filter(|_| !spec.layers.is_empty()),
        },
        raise: Raise::of(spec),
    }
}

/// The environment of every program in a job: the spec's variables, overridden by the host's. Sealed values stay sealed.
#[must_use]
pub fn environment(job: &JobId, spec: &JobSpec, daemon_env: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut env = spec.env.clone();
    // Datastore members need the host's proxy to reach a backup bucket.
    if spec.platform == PlatformAccess::MemberApi {
        let is_proxy = |name: &str| PROXY_VARIABLES.iter().any(|known| known.eq_ignore_ascii_case(name));
        env.extend(
            daemon_env.iter().filter(|(name, _)| is_proxy(name)).map(|(name, value)| (name.clone(), value.clone())),
        );
    }
    env.entry("PATH".to_owned()).or_insert_with(|| PATH.to_owned());
    if matches!(spec.stdio, Stdio::Terminal { .. }) {
        env.entry("TERM".to_owned()).or_insert_with(|| "xterm-256color".to_owned());
    }
    let mut add = |name: &str, value: String| {
        // Programs in images take the address to listen on from these two.
        let is_kept = spec.image.is_some() && matches!(name, "HOSTNAME" | "PORT") && env.contains_key(name);
        if !is_kept {
            env.insert(name.to_owned(), value);
        }
    };
    add("HOSTNAME", hostname(job, spec));
    // The scheduler numbers the jobs of a formation. Those that run once need only differ.
    if let Some(name) =
        spec.dyno_numbered(1_000 + job.as_str().bytes().fold(0, |hash, byte| (hash * 31 + u32::from(byte)) % 9_000))
    {
        add(host_types::job::DYNO, name);
    }
    add("SLIPWAY_JOB", job.to_string());
    add("SLIPWAY_APP", spec.app_name.to_string());
    add("SLIPWAY_PROCESS_TYPE", spec.process_type.to_string());
    // Many programs would else size their heap by the host's memory.
    add("SLIPWAY_MEMORY_BYTES", memory_bytes(spec).to_string());
    if let Some(release) = &spec.release {
        add("SLIPWAY_RELEASE", release.to_string());
    }
    if let Some(service) = spec.service.as_ref().filter(|_| spec.container.is_none()) {
        add("PORT", service.port.to_string());
    }
    env
}

/// A program to run in the job: the main one, or one added by `exec`.
#[must_use]
pub fn program(spec: &JobSpec, args: Vec<String>, env: BTreeMap<String, String>) -> Program {
    let open_files = spec.resources.open_files.unwrap_or(limits::OPEN_FILES);
    let hard = match (spec.resources.open_files, spec.layer_form) {
        // The daemon may lack the privilege to exceed its own limit.
        (None, LayerForm::Image) => {
            getrlimit(RLIMIT_NOFILE).map_or(0, |(_, own)| own).clamp(open_files, limits::IMAGE_OPEN_FILES_HARD)
        }
        _ => open_files,
    };
    Program {
        args,
        env: env.into_iter().map(|(name, value)| format!("{name}={value}")).collect(),
        cwd: PathBuf::from(if spec.working_dir.is_empty() { "/" } else { &spec.working_dir }),
        user: User { uid: spec.uid, gid: spec.gid, groups: spec.groups.clone() },
        capabilities: capabilities(spec),
        seccomp: Seccomp::Default,
        new_privileges: NewPrivileges::Denied,
        rlimits: vec![
            Rlimit { resource: Resource::Nofile, soft: open_files, hard },
            // Core files would fill the scratch space, where users cannot retrieve them.
            Rlimit { resource: Resource::Core, soft: 0, hard: 0 },
        ],
        umask: 0o022,
    }
}

fn capabilities(spec: &JobSpec) -> Capabilities {
    let asked: Vec<&str> = spec.capabilities.iter().map(String::as_str).collect();
    match spec.isolation {
        // A tenant's root is root only in its own user namespace. Other users get only the requested capabilities.
        Isolation::Tenant if spec.uid == 0 => {
            let mut usual = Capabilities::usual();
            for name in &spec.capabilities {
                for set in [&mut usual.bounding, &mut usual.effective, &mut usual.permitted] {
                    if !set.contains(name) {
                        set.push(name.clone());
                    }
                }
            }
            usual
        }
        Isolation::Tenant | Isolation::Platform => Capabilities::ambient(&asked),
    }
}

/// Build the container spec of a job.
#[must_use]
pub fn container_spec(job: &JobId, spec: &JobSpec, resources: &RunResources) -> Spec {
    let is_tenant = spec.isolation == Isolation::Tenant;
    let root = if resources.layers.is_empty() {
        Root::Empty { size_bytes: limits::EMPTY_ROOT_BYTES }
    } else {
        let (upper, work) = (resources.upper.clone(), resources.work.clone());
        Root::Overlay {
            layers: resources.layers.clone(),
            upper: if spec.previous_layer.is_some() {
                Upper::Redirecting { upper, work }
            } else {
                Upper::Dirs { upper, work }
            },
            ownership: Ownership::Mapped,
        }
    };
    let mut sysctls = BTreeMap::new();
    if is_tenant && spec.network != NetworkMode::Host {
        // Low ports mean nothing in a network of one's own.
        sysctls.insert("net.ipv4.ip_unprivileged_port_start".to_owned(), "0".to_owned());
        // `ping` cannot be set-uid here, so every group gets ICMP echo sockets. They pass the same firewall.
        sysctls.insert("net.ipv4.ping_group_range".to_owned(), format!("0 {}", limits::USER_RANGE - 1));
    }
    Spec {
        root,
        root_access: Access::ReadWrite,
        mounts: mounts(spec, resources),
        devices: Vec::new(),
        masked_paths: Spec::default_masked_paths(),
        readonly_paths: Spec::default_readonly_paths(),
        hostname: hostname(job, spec),
        user_namespace: if is_tenant {
            UserNamespace::Private { host_base: resources.user_base, size: limits::USER_RANGE }
        } else {
            UserNamespace::Host
        },
        network: match spec.network {
            NetworkMode::Host => Network::Host,
            NetworkMode::Bridge | NetworkMode::Loopback => Network::Private,
        },
        sysctls,
        cgroup: Some(cgroup(&resources.cgroup_root, job, spec)),
        // OOM kill order on the host: one-off jobs, then apps, then the platform.
        oom_score_adj: match (spec.isolation, spec.lifecycle) {
            (Isolation::Platform, _) => None,
            (Isolation::Tenant, Lifecycle::Batch) => Some(600),
            (Isolation::Tenant, _) => Some(300),
        },
        owner_exit: OwnerExit::Kill,
        init: init(spec),
        directories: directories(spec),
        program: program(spec, spec.args.clone(), environment(job, spec, &resources.daemon_env)),
    }
}

fn init(spec: &JobSpec) -> Init {
    match (spec.image.as_ref().map(|image| image.first_process).unwrap_or_default(), spec.stdio) {
        (FirstProcess::Init, _) | (FirstProcess::InitWithTerminal, Stdio::Terminal { .. }) => Init::Runtime,
        (FirstProcess::Program | FirstProcess::InitWithTerminal, _) => Init::None,
    }
}

/// The directories that an image names and need not have. A declared volume is for the job's user to write to.
fn directories(spec: &JobSpec) -> Vec<Directory> {
    let volumes = spec.image.iter().flat_map(|image| &image.directories);
    let volumes = volumes.map(|path| Directory { path: path.into(), uid: spec.uid, gid: spec.gid });
    let has_own = spec.layer_form == LayerForm::Image && spec.step.is_none() && !spec.working_dir.is_empty();
    volumes.chain(has_own.then(|| Directory { path: spec.working_dir.clone().into(), uid: 0, gid: 0 })).collect()
}

fn bind(target: &str, source: &Path, ownership: Ownership, flags: MountFlags) -> Mount {
    let kind = MountKind::Bind { source: source.to_path_buf(), ownership };
    Mount { target: PathBuf::from(target), kind, flags }
}

fn mounts(spec: &JobSpec, resources: &RunResources) -> Vec<Mount> {
    let read_only = MountFlags { read_only: true, nosuid: true, nodev: true, noexec: false };
    let harmless = MountFlags { read_only: false, nosuid: true, nodev: true, noexec: false };
    let mut mounts = Spec::default_mounts();
    if spec.isolation == Isolation::Tenant {
        // The job's own group, from which runtimes take the size of their heaps and pools.
        let flags = MountFlags { noexec: true, ..read_only };
        mounts.push(Mount { target: PathBuf::from("/sys/fs/cgroup"), kind: MountKind::Cgroup, flags });
    }
    if resources.layers.is_empty() {
        let kind = MountKind::Tmpfs { size_bytes: limits::EMPTY_ROOT_BYTES, mode: 0o1777 };
        mounts.push(Mount { target: PathBuf::from("/tmp"), kind, flags: harmless });
    }
    let own = mounts.len();
    for (target, source) in &resources.volumes {
        let is_read_only = spec.container.as_ref().is_some_and(|container| container.read_only.contains(target));
        let mut mount = bind(target, source, Ownership::Mapped, if is_read_only { read_only } else { harmless });
        if let Some(path) = spec.subpath(target) {
            // Other jobs write to the volume, and may put links on the way.
            let tree = Root::Dir { path: source.clone(), ownership: Ownership::Mapped };
            mount.kind = MountKind::Subtree { tree, path: path.into() };
        }
        mounts.push(mount);
    }
    for (target, size_bytes) in spec.container.iter().flat_map(|container| &container.tmpfs) {
        let kind = MountKind::Tmpfs { size_bytes: *size_bytes, mode: 0o1777 };
        mounts.push(Mount { target: PathBuf::from(target), kind, flags: harmless });
    }
    if spec.platform != PlatformAccess::None {
        mounts.push(bind(BINARY, &resources.binary, Ownership::Mapped, read_only));
    }
    if spec.platform == PlatformAccess::Sockets {
        mounts.extend(sockets(spec, resources, harmless));
    }
    if spec.platform == PlatformAccess::MemberApi {
        let kind =
            MountKind::Bind { source: host_api::paths::member_api_dir(&resources.run_dir), ownership: Ownership::Host };
        mounts.push(Mount {
            target: host_api::paths::member_api_dir(Path::new(host_api::paths::RUN_DIR)),
            kind,
            flags: read_only,
        });
    }
    if spec.is_scheduler {
        let source = host_api::paths::placement_dir(&resources.run_dir);
        mounts.push(Mount {
            target: host_api::paths::placement_dir(Path::new(host_api::paths::RUN_DIR)),
            kind: MountKind::Bind { source, ownership: Ownership::Host },
            flags: read_only,
        });
    }
    // Last: a file of the platform is seen even below a volume.
    for (target, source) in &resources.files {
        let flags = if resources.writable_files.contains(source) { harmless } else { read_only };
        mounts.push(bind(target, source, Ownership::Mapped, flags));
    }
    if spec.container.is_some() {
        // A volume may lie inside a mounted directory.
        mounts[own..].sort_by_key(|mount| mount.target.components().count());
    }
    mounts
}

/// Mounts directories rather than sockets, because a restarted daemon recreates its sockets. All of them must exist.
fn sockets(spec: &JobSpec, resources: &RunResources, flags: MountFlags) -> Vec<Mount> {
    let seen = Path::new(host_api::paths::RUN_DIR);
    let folder = |of: &dyn Fn(&Path) -> PathBuf, flags| Mount {
        target: of(seen),
        kind: MountKind::Bind { source: of(&resources.run_dir), ownership: Ownership::Host },
        flags,
    };
    let hidden = |target| {
        let kind = MountKind::Tmpfs { size_bytes: limits::HIDDEN_BYTES, mode: 0o755 };
        Mount { target, kind, flags }
    };
    let read_only = MountFlags { read_only: true, ..flags };
    let own = spec.app_name.as_str();
    let mut mounts = vec![folder(&Path::to_path_buf, read_only), hidden(host_api::paths::services_dir(seen))];
    for name in resources.sight.services {
        mounts.push(folder(&|dir| host_api::paths::service_dir(dir, name), read_only));
    }
    for name in resources.sight.offers.iter().copied().chain([own]) {
        mounts.push(folder(&|dir| host_api::paths::service_dir(dir, name), flags));
    }
    if !resources.sight.hosts {
        mounts.push(hidden(host_api::paths::hosts_dir(seen)));
    }
    mounts
}

/// Build the plan for a job's shim.
#[must_use]
pub fn shim_plan(job: &JobId, run: u32, spec: &JobSpec, resources: &RunResources) -> ShimPlan {
    let runtime = container_spec(job, spec, resources);
    let wiring = match spec.stdio {
        Stdio::Log => Wiring::Output,
        Stdio::Attached => Wiring::Pipes,
        Stdio::Terminal { rows, columns } => Wiring::Terminal { rows, columns },
    };
    // Output that a client waits for goes only to that client; the log keeps a build's human-readable output.
    let logs_output = spec.logs_output.unwrap_or(wiring == Wiring::Output);
    let logs_error = logs_output || (wiring == Wiring::Pipes && spec.process_type.as_str() == "build");
    let memory_bytes = runtime.cgroup.as_ref().and_then(|group| group.limits.memory_bytes);
    let memory_hint = memory_bytes.and_then(|bytes| Raise::of(spec).hint(LimitKind::Memory, bytes));
    ShimPlan {
        version: VERSION,
        job: job.clone(),
        run,
        spec: runtime,
        wiring,
        logs_output,
        logs_error,
        is_router: logs::is_router(spec),
        memory_bytes,
        memory_hint,
        secrets: Secrets::of(spec, &resources.ring),
        leases: Vec::new(),
    }
}

#[cfg(test)]
mod tests;
