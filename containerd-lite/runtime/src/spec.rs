//! The container spec, as plain data. [`Spec`] holds everything that [`crate::Runtime::create`] needs.

mod defaults;
use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::cgroup::CgroupSpec;

/// A container and the first program in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// Where the root file system comes from.
    pub root: Root,
    /// Whether the root file system can be written. Mounts have their own flags.
    pub root_access: Access,
    /// Mounted in this order, on top of the root. See [`Spec::default_mounts`].
    pub mounts: Vec<Mount>,
    /// Devices of the host, by path below `/dev`, exposed in addition to the default ones (null zero full random urandom tty).
    pub devices: Vec<PathBuf>,
    /// Paths hidden from the container; missing ones are skipped.
    pub masked_paths: Vec<PathBuf>,
    /// Paths made read-only in the container; missing ones are skipped.
    pub readonly_paths: Vec<PathBuf>,
    /// The container's host name.
    pub hostname: String,
    /// The container's user namespace and id mapping.
    pub user_namespace: UserNamespace,
    /// The container's network namespace.
    pub network: Network,
    /// Namespaced sysctls only: `net.*`, `kernel.shm*`, `kernel.msg*`, `kernel.sem`, `fs.mqueue.*`.
    pub sysctls: BTreeMap<String, String>,
    /// Accounting and limits. With `None`, the container runs in the caller's cgroups.
    pub cgroup: Option<CgroupSpec>,
    /// The OOM score adjustment. Lowering it requires a host privilege; without that, it causes a warning.
    pub oom_score_adj: Option<i32>,
    /// The container's fate when the process that created it exits.
    pub owner_exit: OwnerExit,
    /// Whether an init is the container's PID 1.
    #[serde(default)]
    pub init: Init,
    /// Directories to create after all mounts. Those that exist or cannot be created are skipped.
    #[serde(default)]
    pub directories: Vec<Directory>,
    /// The program to run.
    pub program: Program,
}

/// Whether an init is the container's PID 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Init {
    /// The runtime's init is PID 1. It forwards signals to the program and reaps orphans.
    #[default]
    Runtime,
    /// The program is PID 1. [`OwnerExit::Kill`] then holds only until it changes its user.
    None,
}

/// A directory that the container needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// Its path inside the root. Symlinks resolve inside the root.
    pub path: PathBuf,
    /// Its owner, in ids of the container.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
}

/// A program to run inside a container: the first one, or one added by [`crate::Runtime::exec`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The program and its arguments; a name without a slash is looked up in `PATH` of `env`.
    pub args: Vec<String>,
    /// The complete environment as `KEY=value`; nothing is inherited.
    pub env: Vec<String>,
    /// Working directory, absolute. It must exist.
    pub cwd: PathBuf,
    /// The user to run as, in container ids.
    pub user: User,
    /// The five capability sets.
    pub capabilities: Capabilities,
    /// System call filter.
    pub seccomp: Seccomp,
    /// Whether set-uid files and file capabilities work.
    pub new_privileges: NewPrivileges,
    /// Resource limits. Raising a hard limit requires a host privilege; without that, it causes a warning.
    pub rlimits: Vec<Rlimit>,
    /// File mode mask.
    pub umask: u32,
}

/// Source of the root file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Root {
    /// An overlay of shared directories.
    Overlay {
        /// Read-only layers, the bottom first, at least one.
        layers: Vec<PathBuf>,
        /// The writable layer.
        upper: Upper,
        /// The id mapping of the layers' files.
        ownership: Ownership,
    },
    /// A directory of the host, used as it is.
    Dir {
        /// The directory.
        path: PathBuf,
        /// The id mapping of its files.
        ownership: Ownership,
    },
    /// An empty tmpfs.
    Empty {
        /// Its size limit.
        size_bytes: u64,
    },
}

/// The writable layer of an overlay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Upper {
    /// No writable layer: the root is read-only, and every mount point must exist in the layers.
    None,
    /// Stored in two directories on one host file system. `upper` becomes owned by the container's root. The overlay is `volatile`: `work`
    /// can be used by only one container, and both directories must be discarded after a host crash.
    Dirs {
        /// The overlay's upper directory, which holds the changes.
        upper: PathBuf,
        /// Scratch space of overlayfs.
        work: PathBuf,
    },
    /// Like `Dirs`, but `upper` describes all changes by itself, whatever the kernel's defaults are: it has whole files and no
    /// redirects. It can be read as a layer afterwards.
    SelfContained {
        /// The directory that receives the changes.
        upper: PathBuf,
        /// An empty directory on the same file system.
        work: PathBuf,
    },
    /// Like `Dirs`, and a directory of a layer can be renamed without a copy.
    Redirecting {
        /// The directory that receives the changes.
        upper: PathBuf,
        /// An empty directory on the same file system.
        work: PathBuf,
    },
    /// Stored in memory, and discarded with the container.
    Memory {
        /// Its size limit.
        size_bytes: u64,
    },
}

/// How files of the host are owned inside a private user namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// Uid 0 on disk is uid 0 inside, and so on (an idmapped mount). Without effect in the host's user namespace.
    Mapped,
    /// As on disk: for files that already carry the ids of the mapped range, and for sockets of the host.
    Host,
}

/// Read-only or read-write access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Read-only.
    ReadOnly,
    /// Writable.
    ReadWrite,
}

/// One mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// The absolute mount point inside the root, created if missing. Symlinks resolve inside the root.
    pub target: PathBuf,
    /// The source or file system type.
    pub kind: MountKind,
    /// The mount flags.
    pub flags: MountFlags,
}

/// The source or file system type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    /// procfs of the container.
    Proc,
    /// sysfs of the container's network namespace, or the host's, read-only, where that is shared.
    Sysfs,
    /// A tmpfs.
    Tmpfs {
        /// Its size limit.
        size_bytes: u64,
        /// Mode of its root directory.
        mode: u32,
    },
    /// `/dev`: a tmpfs of mode 755 with the default devices, [`Spec::devices`] and the usual symlinks.
    Dev,
    /// A private devpts. Needed for a terminal.
    Devpts,
    /// POSIX message queues.
    Mqueue,
    /// The container's own view of its control groups.
    Cgroup,
    /// A file, directory or socket of the host.
    Bind {
        /// Path on the host.
        source: PathBuf,
        /// The id mapping of its files.
        ownership: Ownership,
    },
    /// An in-memory file, discarded with the container.
    Text(TextFile),
    /// A file or a directory of an untrusted tree, with mapped ownership. Links in `path` never lead out of the tree.
    Subtree {
        /// The tree: a directory or an overlay.
        tree: Root,
        /// The path in it.
        path: PathBuf,
    },
}

/// A file that exists only in memory, such as a password file.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextFile {
    /// The contents.
    pub text: String,
    /// Its owner, in ids of the container.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Its mode.
    pub mode: u32,
}

impl std::fmt::Debug for TextFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TextFile({} bytes, {}:{}, {:o})", self.text.len(), self.uid, self.gid, self.mode)
    }
}

/// Restrictions of a mount; all false restricts nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MountFlags {
    /// No writes.
    pub read_only: bool,
    /// Set-uid bits and file capabilities are ignored.
    pub nosuid: bool,
    /// Device nodes cannot be opened.
    pub nodev: bool,
    /// Nothing can be executed.
    pub noexec: bool,
}

/// The container's user namespace and id mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserNamespace {
    /// The host's user namespace: uid 0 inside is uid 0 outside. For system jobs.
    Host,
    /// Ids 0 to `size` - 1 inside are `host_base` to `host_base + size - 1` outside.
    Private {
        /// First id on the host.
        host_base: u32,
        /// The number of ids.
        size: u32,
    },
}

/// The container's network namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Network {
    /// The host's network namespace.
    Host,
    /// A new network namespace with only loopback up. The caller adds interfaces between create and start.
    Private,
    /// An existing namespace, given as a file such as `/run/netns/x` or `/proc/PID/ns/net`.
    Join(PathBuf),
}

/// The container's fate when the process that created it exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnerExit {
    /// The container is killed at once, so that it is never orphaned.
    Kill,
    /// It keeps running.
    Survive,
}

/// A program's user and group ids, as seen inside the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// User.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
}

/// The five capability sets, by kernel name (`CAP_CHOWN`). Unlisted capabilities are dropped.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Capabilities {
    /// The bounding set: the upper limit on capabilities that can be gained.
    pub bounding: Vec<String>,
    /// The effective set, which the kernel checks.
    pub effective: Vec<String>,
    /// The permitted set: capabilities that can be made effective.
    pub permitted: Vec<String>,
    /// The inheritable set, passed to executables with matching file capabilities. Leave empty (CVE-2022-29162).
    pub inheritable: Vec<String>,
    /// The ambient set, preserved across exec for a non-root program.
    pub ambient: Vec<String>,
}

/// System call filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seccomp {
    /// An allow-list modelled on Docker's.
    Default,
    /// No filter.
    Unconfined,
}

/// Whether exec may grant additional privileges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewPrivileges {
    /// Exec never grants privileges (`no_new_privs`).
    Denied,
    /// Set-uid bits and file capabilities take effect.
    Allowed,
}

/// One resource limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rlimit {
    /// The resource.
    pub resource: Resource,
    /// The soft limit, which is enforced.
    pub soft: u64,
    /// The ceiling for the soft limit. `u64::MAX` is unlimited.
    pub hard: u64,
}

/// Resources with a limit per process.
#[expect(missing_docs, reason = "the names of setrlimit(2)")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    As,
    Core,
    Cpu,
    Data,
    Fsize,
    Locks,
    Memlock,
    Msgqueue,
    Nice,
    Nofile,
    Nproc,
    Rss,
    Rtprio,
    Rttime,
    Sigpending,
    Stack,
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowSize {
    /// Lines.
    pub rows: u16,
    /// Characters per line.
    pub columns: u16,
}
