//! The init stage's plan as data; the stage only executes its steps in order.

#[cfg(test)]
mod tests;

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::cgroup::{Controller, Hierarchies};
use crate::limits::{LAYERS_MAX, MOUNTS_MAX, WORDS_MAX};
use crate::oci::hooks::Hook;
use crate::spec::{
    Access, Directory, Init, MountFlags, MountKind, Network, OwnerExit, Program, Root, Spec, User, UserNamespace,
    WindowSize,
};
use crate::sys;

/// Kernel parameters that belong to one of the container's own namespaces.
const SYSCTLS_PRIVATE: [&str; 6] =
    ["net.", "kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.", "kernel.domainname"];

/// The role that a runtime assigns to its stage.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    Create(Create),
    Join(Join),
    Bundle(Box<Bundle>),
}

/// Become a bundle's container, whose program is the first process. Descriptors come in this order: stdio, those that
/// the program keeps, namespaces, the start socket, the seccomp listener, and the first mounts of the steps. The stage
/// requests the remaining mounts as needed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Bundle {
    /// `CLONE_NEW*` of the namespaces to join.
    pub(crate) joined: Vec<u64>,
    /// Those to make after joining, because the namespaces that were joined shall own them.
    pub(crate) late_spaces: u64,
    pub(crate) stdio: StdioPlan,
    pub(crate) kept: usize,
    pub(crate) steps: Vec<Step>,
    /// Whether the stage pauses between the two lists of steps.
    #[serde(rename = "interlude")]
    pub(crate) mount_barrier: MountBarrier,
    pub(crate) last_steps: Vec<Step>,
    pub(crate) program: Program,
    pub(crate) confinement: Confinement,
    pub(crate) keyring: Keyring,
    pub(crate) create_container: Vec<Hook>,
    pub(crate) start_container: Vec<Hook>,
    /// The container's state, as passed to hooks and listeners.
    pub(crate) state: String,
}

/// Whether the stage waits for its runtime once everything is mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MountBarrier {
    None,
    Hooks,
}

/// The session keyring of a container (keyrings(7)).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Keyring {
    #[default]
    Own,
    Callers,
}

/// Confinement of a bundle's program beyond the settings in [`Program`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Confinement {
    pub(crate) filter_flags: u64,
    /// The message for the seccomp notification agent, if any, sent once the filter is installed.
    pub(crate) listener: Option<String>,
    pub(crate) personality: Option<u64>,
    /// The label to write to `attr/exec` of AppArmor or SELinux.
    pub(crate) label: Option<Label>,
}

/// A label that exec puts on the program (apparmor(7), selinux(8)).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    pub(crate) file: PathBuf,
    pub(crate) text: String,
}

/// Become the first process of a container.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Create {
    pub(crate) steps: Vec<Step>,
    pub(crate) stdio: StdioPlan,
    pub(crate) owner_exit: OwnerExit,
    pub(crate) init: Init,
    pub(crate) program: Program,
    pub(crate) label: Option<Label>,
}

/// Become a further program of a container. Behind stdio come the descriptors that it keeps; the last is the pidfd of the
/// container's first process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Join {
    pub(crate) user: JoinedUser,
    pub(crate) stdio: StdioPlan,
    pub(crate) program: Program,
    pub(crate) confinement: Confinement,
}

/// Whether a container has a user namespace of its own: one cannot join the namespace that one is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinedUser {
    Host,
    Own,
}

/// Where standard input, output and error come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StdioPlan {
    /// The first three descriptors sent along.
    Sent,
    /// A new terminal.
    Terminal(WindowSize),
}

/// One thing to do inside the new namespaces. `fd` counts the descriptors sent along, after those of stdio.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Leave the host's mount namespace for as long as mounts are made.
    BorrowMounts,
    /// Back to it, with the container's root.
    ReturnMounts,
    PrivateMounts,
    /// Attach a mount on top of the host's `/proc` or `/sys`. It goes away with the old root.
    Uncover {
        target: PathBuf,
        fd: usize,
    },
    Hostname(String),
    Domainname(String),
    CgroupNamespace,
    /// A time namespace with these lines in `timens_offsets` (time_namespaces(7)).
    TimeNamespace(String),
    LoopbackUp,
    AttachRoot {
        fd: usize,
    },
    EmptyRoot {
        size_bytes: u64,
    },
    Fresh(Fresh),
    Dev {
        target: PathBuf,
        attributes: u64,
        devices: Vec<PathBuf>,
    },
    Devpts {
        target: PathBuf,
        attributes: u64,
    },
    CgroupV1 {
        target: PathBuf,
        attributes: u64,
        hierarchies: Vec<Vec<String>>,
    },
    Bind {
        target: PathBuf,
        attributes: u64,
        fd: usize,
    },
    /// Change the mount at a place.
    Remount {
        target: PathBuf,
        set: u64,
        clear: u64,
    },
    Device(Device),
    /// A symlink below /dev, unless the image has something there.
    Link {
        path: PathBuf,
        leads_to: String,
    },
    Terminal(WindowSize),
    /// Make the directory if it is missing.
    WorkingDirectory(PathBuf),
    /// Make the directory if it is missing and that is possible.
    Directory(Directory),
    Sysctl {
        name: String,
        value: String,
    },
    ReadOnlyPath(PathBuf),
    MaskPath(PathBuf),
    PivotRoot,
    /// `MS_SHARED` and its kin, for the root and all below.
    Propagation(u64),
    RootReadOnly,
}

/// A file system of the container's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fresh {
    pub(crate) kind: String,
    pub(crate) target: PathBuf,
    pub(crate) source: String,
    pub(crate) attributes: u64,
    pub(crate) options: Vec<(String, Option<String>)>,
    /// The initial contents of the new file system.
    pub(crate) content: Content,
}

/// The initial contents of the new file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    Nothing,
    Copied,
}

impl Fresh {
    /// An empty one without options.
    pub(crate) fn new(kind: &str, target: PathBuf, attributes: u64) -> Fresh {
        let (kind, source) = (kind.to_owned(), kind.to_owned());
        Fresh { kind, target, source, attributes, options: Vec::new(), content: Content::Nothing }
    }

    pub(crate) fn option(mut self, key: &str, value: impl ToString) -> Fresh {
        self.options.push((key.to_owned(), Some(value.to_string())));
        self
    }
}

/// A device file. Where the user namespace may not make one, it is bound from the host, and `fd` was sent along.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Device {
    pub(crate) path: PathBuf,
    /// `S_IFCHR`, `S_IFBLK` or `S_IFIFO`, with the permissions.
    pub(crate) mode: u32,
    pub(crate) major: u32,
    pub(crate) minor: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// Facts about the host that the plan depends on.
pub(crate) struct Facts<'a> {
    pub(crate) hierarchies: Option<&'a Hierarchies>,
    /// The result of [`covered`].
    pub(crate) covered: Vec<&'static Path>,
}

/// Directories that the kernel keeps empty for mounts. A mount on one of them hides nothing.
const MOUNT_POINTS: [&str; 12] = [
    "/proc/fs/nfsd",
    "/proc/sys/fs/binfmt_misc",
    "/sys/firmware/efi/efivars",
    "/sys/fs/bpf",
    "/sys/fs/cgroup",
    "/sys/fs/fuse/connections",
    "/sys/fs/pstore",
    "/sys/fs/selinux",
    "/sys/kernel/config",
    "/sys/kernel/debug",
    "/sys/kernel/security",
    "/sys/kernel/tracing",
];

/// Those of `/proc` and `/sys` that are partly hidden by other mounts, as lxcfs hides `/proc/meminfo`. The kernel lets a user
/// namespace mount either only while a fully visible one is in its mount namespace.
pub(crate) fn covered(mountinfo: &str) -> Vec<&'static Path> {
    let points = mountinfo.lines().filter_map(|line| line.split(' ').nth(4)).map(Path::new);
    let hiding: Vec<&Path> =
        points.filter(|point| !MOUNT_POINTS.iter().any(|empty| point.starts_with(empty))).collect();
    let is_covered = |top: &&Path| hiding.iter().any(|point| point.starts_with(top) && point != top);
    [Path::new("/proc"), Path::new("/sys")].into_iter().filter(is_covered).collect()
}

/// A mount of the host to be sent along, in the order of `fd`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent<'a> {
    Root,
    Bind { source: &'a Path, ownership: crate::Ownership },
    Text(&'a crate::TextFile),
    Subtree { tree: &'a Root, path: &'a Path },
    Uncovered(&'a Path),
}

/// The steps for `spec`, and the mounts that must be sent with them.
pub(crate) fn plan<'a>(spec: &'a Spec, stdio: StdioPlan, facts: &Facts<'_>) -> (Vec<Step>, Vec<Sent<'a>>) {
    let mut steps = vec![Step::PrivateMounts, Step::Hostname(spec.hostname.clone())];
    let mut sent = Vec::new();
    if spec.cgroup.is_some() {
        steps.push(Step::CgroupNamespace);
    }
    if spec.network == Network::Private {
        steps.push(Step::LoopbackUp);
    }
    if let Root::Empty { size_bytes } = spec.root {
        steps.push(Step::EmptyRoot { size_bytes });
    } else {
        steps.push(Step::AttachRoot { fd: 0 });
        sent.push(Sent::Root);
    }
    for path in &facts.covered {
        sent.push(Sent::Uncovered(path));
        steps.push(Step::Uncover { target: path.to_path_buf(), fd: sent.len() - 1 });
    }
    for mount in &spec.mounts {
        let target = mount.target.clone();
        let attributes = attributes(mount.flags);
        let step = match &mount.kind {
            MountKind::Proc => Step::Fresh(Fresh::new("proc", target, attributes)),
            MountKind::Sysfs if sysfs_is_own(spec) => Step::Fresh(Fresh::new("sysfs", target, attributes)),
            MountKind::Sysfs => {
                sent.push(Sent::Bind { source: Path::new("/sys"), ownership: crate::Ownership::Host });
                let attributes = attributes | sys::MOUNT_ATTR_RDONLY;
                Step::Bind { target, attributes, fd: sent.len() - 1 }
            }
            MountKind::Tmpfs { size_bytes, mode } => {
                let fresh = Fresh::new("tmpfs", target, attributes);
                Step::Fresh(fresh.option("size", size_bytes).option("mode", format!("{mode:o}")))
            }
            MountKind::Dev => Step::Dev { target, attributes, devices: spec.devices.clone() },
            MountKind::Devpts => Step::Devpts { target, attributes },
            MountKind::Mqueue => Step::Fresh(Fresh::new("mqueue", target, attributes)),
            MountKind::Cgroup => {
                steps.extend(cgroup_steps(spec, facts, target, attributes));
                continue;
            }
            MountKind::Bind { source, ownership } => {
                sent.push(Sent::Bind { source, ownership: *ownership });
                Step::Bind { target, attributes, fd: sent.len() - 1 }
            }
            MountKind::Subtree { tree, path } => {
                sent.push(Sent::Subtree { tree, path });
                Step::Bind { target, attributes, fd: sent.len() - 1 }
            }
            MountKind::Text(file) => {
                sent.push(Sent::Text(file));
                Step::Bind { target, attributes, fd: sent.len() - 1 }
            }
        };
        steps.push(step);
    }
    steps.extend(spec.directories.iter().cloned().map(Step::Directory));
    if let StdioPlan::Terminal(size) = stdio {
        steps.push(Step::Terminal(size));
    }
    let sysctls = spec.sysctls.iter();
    steps.extend(sysctls.map(|(name, value)| Step::Sysctl { name: name.clone(), value: value.clone() }));
    steps.extend(spec.readonly_paths.iter().cloned().map(Step::ReadOnlyPath));
    steps.extend(spec.masked_paths.iter().cloned().map(Step::MaskPath));
    steps.push(Step::PivotRoot);
    if spec.root_access == Access::ReadOnly {
        steps.push(Step::RootReadOnly); // Last: mount points had to be made.
    }
    (steps, sent)
}

/// sysfs shows a network namespace, so only its owner may mount it.
fn sysfs_is_own(spec: &Spec) -> bool {
    spec.network == Network::Private || spec.user_namespace == UserNamespace::Host
}

/// The v1 hierarchies that the group joined, or the v2 tree.
fn cgroup_steps(spec: &Spec, facts: &Facts<'_>, target: PathBuf, attributes: u64) -> Vec<Step> {
    let mut hierarchies: Vec<Vec<String>> = Vec::new();
    let mut masks = Vec::new();
    if let (Some(host), Some(group)) = (facts.hierarchies, &spec.cgroup) {
        let mut mounts: Vec<&PathBuf> = Vec::new();
        for controller in
            [Controller::Memory, Controller::Cpu, Controller::Pids, Controller::Cpuacct, Controller::Cpuset]
        {
            let is_wanted = match controller {
                Controller::Memory => group.limits.memory_bytes.is_some(),
                Controller::Cpu => group.limits.cpu_quota.is_some() || group.limits.cpu_weight.is_some(),
                Controller::Pids => group.limits.pids.is_some(),
                // The JVM ignores all limits unless these two are mounted as well.
                _ => !hierarchies.is_empty(),
            };
            if let Some(mount) = host.v1.get(&controller)
                && is_wanted
                && !mounts.contains(&mount)
            {
                mounts.push(mount);
                let together = host.v1.iter().filter(|(_, other)| *other == mount);
                let names = Vec::from_iter(together.map(|(controller, _)| controller.name().to_owned()));
                // The container may have no group of its own in those two, and must not see the groups of others.
                let is_masked = matches!(controller, Controller::Cpuacct | Controller::Cpuset);
                masks.extend(is_masked.then(|| Step::MaskPath(target.join(names.join(",")))));
                hierarchies.push(names);
            }
        }
    }
    if hierarchies.is_empty() {
        return vec![Step::Fresh(Fresh::new("cgroup2", target, attributes))];
    }
    [vec![Step::CgroupV1 { target, attributes, hierarchies }], masks].concat()
}

fn attributes(flags: MountFlags) -> u64 {
    let pairs = [
        (flags.read_only, sys::MOUNT_ATTR_RDONLY),
        (flags.nosuid, sys::MOUNT_ATTR_NOSUID),
        (flags.nodev, sys::MOUNT_ATTR_NODEV),
        (flags.noexec, sys::MOUNT_ATTR_NOEXEC),
    ];
    pairs.into_iter().filter(|(set, _)| *set).fold(0, |all, (_, one)| all | one)
}

/// Validate a spec before anything is created.
pub(crate) fn check(spec: &Spec, stdio: StdioPlan) -> Result<(), String> {
    check_program(&spec.program, spec.user_namespace)?;
    if spec.mounts.len() > MOUNTS_MAX {
        return Err(format!("more than {MOUNTS_MAX} mounts"));
    }
    if let Root::Overlay { layers, .. } = &spec.root
        && (layers.is_empty() || layers.len() > LAYERS_MAX)
    {
        return Err(format!("{} layers, 1 to {LAYERS_MAX} are possible", layers.len()));
    }
    let targets = spec.mounts.iter().map(|mount| &mount.target);
    for path in targets.chain(&spec.masked_paths).chain(&spec.readonly_paths) {
        if !is_plain(path) {
            return Err(format!("path {} inside the container is not absolute and plain", path.display()));
        }
    }
    for device in &spec.devices {
        if !is_plain(&Path::new("/dev").join(device)) || device.is_absolute() {
            return Err(format!("device {} is not below /dev", device.display()));
        }
    }
    let has = |kind: &MountKind| spec.mounts.iter().any(|mount| mount.kind == *kind);
    if matches!(stdio, StdioPlan::Terminal(_)) && !(has(&MountKind::Devpts) && has(&MountKind::Dev)) {
        return Err(String::from("a terminal needs the Dev and Devpts mounts"));
    }
    if has(&MountKind::Cgroup) && spec.cgroup.is_none() {
        return Err(String::from("a Cgroup mount needs a control group"));
    }
    for name in spec.sysctls.keys() {
        let private = SYSCTLS_PRIVATE.iter().any(|prefix| name.starts_with(prefix));
        let shared = name.starts_with("net.") && spec.network != Network::Private;
        if !private || shared || name.contains('/') || name.contains("..") {
            return Err(format!("sysctl {name} is not private to the container"));
        }
    }
    Ok(())
}

/// The part that a joined program shares.
pub(crate) fn check_program(program: &Program, user_namespace: UserNamespace) -> Result<(), String> {
    if program.args.first().is_none_or(String::is_empty) {
        return Err(String::from("no program named"));
    }
    if program.args.len() + program.env.len() > WORDS_MAX {
        return Err(format!("more than {WORDS_MAX} arguments and variables"));
    }
    if program.args.iter().chain(&program.env).any(|word| word.contains('\0')) {
        return Err(String::from("an argument or variable contains NUL"));
    }
    if !program.cwd.is_absolute() {
        return Err(format!("working directory {} is not absolute", program.cwd.display()));
    }
    let User { uid, gid, groups } = &program.user;
    if let UserNamespace::Private { size, host_base } = user_namespace {
        if let Some(id) = [*uid, *gid].iter().chain(groups).find(|id| **id >= size) {
            return Err(format!("id {id} is outside of the {size} ids of the user namespace"));
        }
        if host_base == 0 || host_base.checked_add(size).is_none() || size == 0 {
            return Err(format!("host ids {host_base} + {size} are not a private range"));
        }
    }
    let sets = &program.capabilities;
    let sets = [&sets.bounding, &sets.effective, &sets.permitted, &sets.inheritable, &sets.ambient];
    for name in sets.into_iter().flatten() {
        if name.parse::<caps::Capability>().is_err() {
            return Err(format!("unknown capability {name}"));
        }
    }
    Ok(())
}

fn is_plain(path: &Path) -> bool {
    path.is_absolute()
        && path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)))
        && !path.as_os_str().as_encoded_bytes().contains(&0)
}
