//! One interface to cgroups v2, v1 and hybrid (v1 beside v2).
//!
//! A group joins only the hierarchies that its limits need, because every v1 hierarchy costs a directory and an attach.
//! A v2 tree, if present, is always joined: it accounts CPU time, freezes and kills even without controllers. Otherwise
//! v1's freezer is used.

#[cfg(test)]
mod tests;

mod detect;
mod v1;
mod v2;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;

pub use detect::{Controller, Hierarchies};

use crate::limits::{GROUP_BUSY_WAIT, GROUP_DEPTH_MAX};

/// The name and limits of a cgroup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CgroupSpec {
    /// The platform's top-level directory in every hierarchy. Tests use their own.
    pub root: String,
    /// The group below it, such as `jobs/ID`. Several components are allowed.
    pub path: String,
    /// The group's resource limits.
    pub limits: Limits,
}

/// Resource limits of a group; `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Limits {
    /// Memory limit in bytes, including page cache, with no swap. Exceeding it invokes the OOM killer.
    pub memory_bytes: Option<u64>,
    /// Hard CPU limit.
    pub cpu_quota: Option<CpuQuota>,
    /// CPU share under contention, 1 to 10000 with a default of 100 (the v2 scale).
    pub cpu_weight: Option<u64>,
    /// Maximum number of processes and threads.
    pub pids: Option<u64>,
}

/// A limit on CPU time per period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuQuota {
    /// CPU time per period, in microseconds; more than one period's worth means more than one CPU.
    pub quota_us: u64,
    /// Length of the period in microseconds, 1000 to 1000000.
    pub period_us: u64,
}

/// Resource usage of a group. A field is `None` if the kernel does not account it for this group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stats {
    /// Memory in use, with page cache.
    pub memory_bytes: Option<u64>,
    /// Peak memory use.
    pub memory_peak_bytes: Option<u64>,
    /// CPU time used, in microseconds.
    pub cpu_us: Option<u64>,
    /// The number of periods in which the group was throttled.
    pub throttled_periods: Option<u64>,
    /// Time spent throttled, in microseconds.
    pub throttled_us: Option<u64>,
    /// Processes and threads.
    pub pids: Option<u64>,
    /// Forks and thread creations denied by the pids limit.
    pub pids_refused: Option<u64>,
    /// The number of processes killed by the OOM killer.
    pub oom_kills: Option<u64>,
}

/// Cumulative counts of limit hits. A field is `None` if the kernel does not account it for this group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Refusals {
    /// The number of processes killed by the OOM killer.
    pub oom_kills: Option<u64>,
    /// Forks and thread creations denied by the pids limit.
    pub pids: Option<u64>,
    /// Time spent throttled by the CPU quota, in microseconds.
    pub throttled_us: Option<u64>,
}

/// Reads a group's CPU time from a file that stays open, for frequent polling.
#[derive(Debug)]
pub struct CpuClock {
    file: fs::File,
}

impl CpuClock {
    /// CPU time used so far, in microseconds; `None` if the group no longer exists.
    #[must_use]
    pub fn micros(&self) -> Option<u64> {
        // Long enough for the first line, which is all that counts.
        let mut text = [0; 64];
        let len = self.file.read_at(&mut text, 0).ok()?;
        let line = std::str::from_utf8(text.get(..len)?).ok()?.lines().next()?;
        match line.strip_prefix("usage_usec ") {
            Some(micros) => micros.parse().ok(),
            // v1 counts nanoseconds, and nothing else is in its file.
            None => line.parse::<u64>().ok().map(|nanos| nanos / 1_000),
        }
    }
}

/// Failure to create, use or remove a group.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// No hierarchy of this host has the controller that a limit needs.
    #[error("the kernel offers no {controller} controller, which a limit needs")]
    ControllerMissing {
        /// The controller.
        controller: Controller,
    },
    /// No control group file system is mounted.
    #[error("no control group hierarchy is mounted")]
    NoHierarchy,
    /// A name with `..`, an empty component or a leading slash.
    #[error("control group name `{name}` is not valid")]
    BadName {
        /// The name.
        name: String,
    },
    /// The mounts could not be read.
    #[error("read the control group hierarchies")]
    Detect {
        /// The OS error.
        source: io::Error,
    },
    /// A directory could not be created.
    #[error("create control group {path}")]
    Make {
        /// The directory.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The kernel rejected a limit.
    #[error("write `{value}` to {path}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The value that was written.
        value: String,
        /// The OS error.
        source: io::Error,
    },
    /// A counter could not be read.
    #[error("read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The kernel rejected a cgroup v1 limit.
    #[error("limit {path}: {source}")]
    Limit {
        /// The group.
        path: PathBuf,
        /// The error from `cgroups-rs`.
        source: cgroups_rs::error::Error,
    },
    /// Processes are left in the group, or it cannot be removed.
    #[error("remove control group {path}")]
    Remove {
        /// The directory.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
}

/// A group that exists.
#[derive(Debug, Serialize, Deserialize)]
pub struct Cgroup {
    /// Joined v1 groups; several controllers can share a directory.
    v1: v1::Group,
    /// The v2 group.
    v2: Option<v2::Group>,
}

/// An OOM notification: the descriptor becomes ready (`POLLIN` on v1, `POLLPRI` on v2) on an event.
#[derive(Debug)]
pub struct OomNotice {
    fd: OwnedFd,
}

impl AsFd for OomNotice {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Cgroup {
    /// Create the group and set its limits. An existing group is reused, so that a restart can continue.
    ///
    /// # Errors
    /// If the host lacks a controller that a limit needs, or a system call fails. No group remains.
    pub fn create(spec: &CgroupSpec) -> Result<Cgroup, CgroupError> {
        Cgroup::create_in(&Hierarchies::detect()?, spec)
    }

    /// As [`Cgroup::create`], in the given hierarchies.
    ///
    /// # Errors
    /// As [`Cgroup::create`].
    pub fn create_in(hierarchies: &Hierarchies, spec: &CgroupSpec) -> Result<Cgroup, CgroupError> {
        let group = Cgroup::locate(hierarchies, spec)?;
        let made = group.make(hierarchies, spec);
        if let Err(error) = made {
            // Return the original error: the group is new and empty.
            group.delete().ok();
            return Err(error);
        }
        Ok(group)
    }

    /// Open the existing group of `spec` without changing or checking it.
    ///
    /// # Errors
    /// If the hierarchies cannot be read or the name is invalid.
    pub fn open(spec: &CgroupSpec) -> Result<Cgroup, CgroupError> {
        Cgroup::locate(&Hierarchies::detect()?, spec)
    }

    fn locate(hierarchies: &Hierarchies, spec: &CgroupSpec) -> Result<Cgroup, CgroupError> {
        let name = checked_name(&format!("{}/{}", spec.root, spec.path))?;
        Cgroup::locate_with(hierarchies, &name, &wanted(hierarchies, &spec.limits))
    }

    /// The group `name` with these controllers.
    pub(crate) fn locate_with(
        hierarchies: &Hierarchies,
        name: &Path,
        wanted: &BTreeSet<Controller>,
    ) -> Result<Cgroup, CgroupError> {
        let mut v1 = v1::Group::default();
        for &controller in wanted {
            if let Some(mount) = hierarchies.v1.get(&controller) {
                v1.join(controller, mount.join(name));
            } else if !hierarchies.v2_controllers.contains(&controller) {
                return Err(CgroupError::ControllerMissing { controller });
            }
        }
        let v2 = hierarchies.v2.as_ref().map(|mount| v2::Group::new(mount.join(name)));
        if v2.is_none() && v1.is_empty() {
            return Err(CgroupError::NoHierarchy);
        }
        Ok(Cgroup { v1, v2 })
    }

    fn make(&self, hierarchies: &Hierarchies, spec: &CgroupSpec) -> Result<(), CgroupError> {
        self.make_group_dirs(hierarchies, &wanted(hierarchies, &spec.limits))?;
        self.update(&spec.limits)
    }

    /// Create the group's directories, without limits.
    pub(crate) fn make_group_dirs(
        &self,
        hierarchies: &Hierarchies,
        wanted: &BTreeSet<Controller>,
    ) -> Result<(), CgroupError> {
        self.v1.make()?;
        if let (Some(group), Some(mount)) = (&self.v2, &hierarchies.v2) {
            let needed: Vec<Controller> =
                wanted.iter().copied().filter(|controller| !self.v1.has(*controller)).collect();
            group.make(mount, &needed)?;
        }
        Ok(())
    }

    /// Whether there is such a group.
    pub(crate) fn exists(&self) -> bool {
        self.v2.as_ref().map_or_else(|| self.v1.any_dir().is_some_and(Path::exists), v2::Group::exists)
    }

    /// The directory of a controller's files, in its v1 hierarchy or the v2 tree.
    pub(crate) fn dir_of(&self, controller: Controller) -> Option<&Path> {
        self.v1.dir_of(controller).or_else(|| self.v2.as_ref().map(v2::Group::dir))
    }

    /// Any one of the joined v1 directories.
    pub(crate) fn any_dir(&self) -> Option<&Path> {
        self.v1.any_dir()
    }

    /// The v2 directory.
    pub(crate) fn unified_dir(&self) -> Option<&Path> {
        self.v2.as_ref().map(v2::Group::dir)
    }

    /// Update the limits. On cgroup v1, a limit that was `None` when the group was created has no controller and cannot be set.
    ///
    /// # Errors
    /// If the kernel rejects a limit.
    pub fn update(&self, limits: &Limits) -> Result<(), CgroupError> {
        self.v1.apply(limits)?;
        match &self.v2 {
            Some(group) => group.apply(&self.v1.not_covered(limits)),
            None => Ok(()),
        }
    }

    /// Move a process, with its threads, into the group.
    ///
    /// # Errors
    /// If the process has exited or the kernel rejects the move.
    pub fn attach(&self, pid: i32) -> Result<(), CgroupError> {
        self.v1.attach(pid)?;
        self.v2.as_ref().map_or(Ok(()), |group| write(&group.dir().join("cgroup.procs"), &pid.to_string()))
    }

    /// The `tasks` files of the v1 groups, for a child that moves itself.
    pub(crate) fn v1_tasks(&self) -> io::Result<Vec<OwnedFd>> {
        let open = |dir: &Path| fs::OpenOptions::new().write(true).open(dir.join("tasks")).map(OwnedFd::from);
        self.v1.dirs().into_iter().map(open).collect()
    }

    /// The v2 directory for `CLONE_INTO_CGROUP`.
    pub(crate) fn clone_target(&self) -> Option<io::Result<OwnedFd>> {
        self.v2.as_ref().map(|group| fs::File::open(group.dir()).map(OwnedFd::from))
    }

    /// Kill every process in the group and below.
    ///
    /// # Errors
    /// If a system call fails. Processes may still be exiting when this returns.
    pub fn kill_all(&self) -> Result<(), CgroupError> {
        match &self.v2 {
            Some(group) if group.exists() => group.kill_all(),
            Some(_) => Ok(()),
            None => self.v1.kill_all(),
        }
    }

    /// Freeze every process of the group.
    ///
    /// # Errors
    /// If a system call fails or neither freezer exists.
    pub fn freeze(&self) -> Result<(), CgroupError> {
        self.v2.as_ref().map_or_else(|| self.v1.freeze("FROZEN"), |group| group.freeze("1"))
    }

    /// Thaw the group's processes.
    ///
    /// # Errors
    /// As [`Cgroup::freeze`].
    pub fn thaw(&self) -> Result<(), CgroupError> {
        self.v2.as_ref().map_or_else(|| self.v1.freeze("THAWED"), |group| group.freeze("0"))
    }

    /// Whether its processes are stopped by [`Cgroup::freeze`].
    #[must_use]
    pub fn is_frozen(&self) -> bool {
        match &self.v2 {
            Some(group) => read_field(&group.dir().join("cgroup.events"), "frozen") == Some(1),
            None => self.v1.is_frozen(),
        }
    }

    /// Subscribe to out-of-memory events. Returns `None` if the group has no memory limit.
    ///
    /// # Errors
    /// If a system call fails.
    pub fn oom_notice(&self) -> Result<Option<OomNotice>, CgroupError> {
        if let Some(fd) = self.v1.oom_notice()? {
            return Ok(Some(OomNotice { fd }));
        }
        let fd = self.v2.as_ref().map_or(Ok(None), v2::Group::oom_notice)?;
        Ok(fd.map(|fd| OomNotice { fd }))
    }

    /// The group's current resource usage.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let mut stats = self.v2.as_ref().map(v2::Group::stats).unwrap_or_default();
        self.v1.stats(&mut stats);
        stats
    }

    /// The group's counts of limit hits. Cheaper than [`Cgroup::stats`].
    #[must_use]
    pub fn refusals(&self) -> Refusals {
        let v1 = self.v1.refusals();
        let v2 = |file: &str, key: &str| read_field(&self.v2.as_ref()?.dir().join(file), key);
        Refusals {
            oom_kills: v1.oom_kills.or_else(|| v2("memory.events", "oom_kill")),
            pids: v1.pids.or_else(|| v2("pids.events", "max")),
            throttled_us: v1.throttled_us.or_else(|| v2("cpu.stat", "throttled_usec")),
        }
    }

    /// Whether the group has ever run out of memory at its own limit. If it has not, an OOM kill in it was for the memory of the
    /// host or of a parent group. Version 1 has no such counter, so there a peak near the limit counts.
    #[must_use]
    pub fn reached_memory_limit(&self) -> Option<bool> {
        let v2 = || Some(read_field(&self.v2.as_ref()?.dir().join("memory.events"), "oom")? > 0);
        self.v1.peaked_at_memory_limit().or_else(v2)
    }

    /// A reader of the group's CPU time, if the kernel accounts for it.
    #[must_use]
    pub fn cpu_clock(&self) -> Option<CpuClock> {
        let v1 = || Some(self.v1.dir_of(Controller::Cpuacct)?.join("cpuacct.usage"));
        let path = self.v2.as_ref().map(|group| group.dir().join("cpu.stat")).or_else(v1)?;
        fs::File::open(path).ok().map(|file| CpuClock { file })
    }

    /// Pids of the processes in the group itself.
    #[must_use]
    pub fn pids(&self) -> Vec<i32> {
        let dir = self.v2.as_ref().map(v2::Group::dir).or_else(|| self.v1.any_dir());
        dir.map(read_pids).unwrap_or_default()
    }

    /// Remove the group and its descendants, waiting for the last exit to be accounted. Succeeds if the group does not exist.
    ///
    /// # Errors
    /// If a process remains in it.
    pub fn delete(&self) -> Result<(), CgroupError> {
        let v2 = self.v2.iter().map(v2::Group::dir);
        for dir in self.v1.dirs().into_iter().chain(v2) {
            remove_tree(dir, 0)?;
        }
        Ok(())
    }
}

/// Kill every process below `root` in every hierarchy and remove the groups, as when a host stops.
///
/// # Errors
/// If the hierarchies cannot be read or a process does not exit.
pub fn remove_root(root: &str) -> Result<(), CgroupError> {
    let hierarchies = Hierarchies::detect()?;
    checked_name(root)?;
    let mounts: BTreeSet<&PathBuf> = hierarchies.v1.values().chain(hierarchies.v2.iter()).into_set();
    for mount in mounts {
        let dir = mount.join(root);
        if dir.join("cgroup.kill").exists() {
            write(&dir.join("cgroup.kill"), "1")?;
        } else {
            v1::kill_tree(&dir);
        }
        remove_tree(&dir, 0)?;
    }
    Ok(())
}

/// Move a process into the group `name` below `root` in the cgroup v2 tree, which systemd uses to track its units. Does nothing if the host
/// has no v2 tree.
///
/// # Errors
/// If the group cannot be created, or the process has exited.
pub fn move_process(root: &str, name: &str, pid: u32) -> Result<(), CgroupError> {
    checked_name(root)?;
    checked_name(name)?;
    let Some(tree) = Hierarchies::detect()?.v2 else { return Ok(()) };
    let dir = tree.join(root).join(name);
    make_dirs(&dir)?;
    write(&dir.join("cgroup.procs"), &pid.to_string())
}

/// Controllers to join, v1 or v2. Without v2 the freezer is joined for killing.
fn wanted(hierarchies: &Hierarchies, limits: &Limits) -> BTreeSet<Controller> {
    let mut wanted = BTreeSet::new();
    if limits.memory_bytes.is_some() {
        wanted.insert(Controller::Memory);
    }
    if limits.cpu_quota.is_some() || limits.cpu_weight.is_some() {
        wanted.insert(Controller::Cpu);
    }
    if limits.pids.is_some() {
        wanted.insert(Controller::Pids);
    }
    if hierarchies.v2.is_none() {
        let present = [Controller::Freezer, Controller::Cpuacct];
        wanted.extend(present.into_iter().filter(|controller| hierarchies.v1.contains_key(controller)));
    }
    wanted
}

/// Validate that a name stays below the mount points.
pub(crate) fn checked_name(name: &str) -> Result<PathBuf, CgroupError> {
    let plain = name.split('/').all(|part| !part.is_empty() && part != "." && part != ".." && !part.contains('\0'));
    if plain { Ok(PathBuf::from(name)) } else { Err(CgroupError::BadName { name: name.to_owned() }) }
}

pub(crate) fn write(path: &Path, value: &str) -> Result<(), CgroupError> {
    let written = fs::OpenOptions::new().write(true).open(path).and_then(|mut file| file.write_all(value.as_bytes()));
    written.map_err(|source| CgroupError::Write { path: path.to_owned(), value: value.to_owned(), source })
}

fn read_pids(dir: &Path) -> Vec<i32> {
    let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

fn read_number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The value of `key` in a file of `key value` lines.
fn read_field(path: &Path, key: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
    line?.trim().parse().ok()
}

/// Create a group's directory and its parents. During a concurrent creation of a parent, the kernel can briefly return
/// both EEXIST and ENOENT.
fn make_dirs(dir: &Path) -> Result<(), CgroupError> {
    let mut last = io::Error::from_raw_os_error(libc::EEXIST);
    let made = os::clock::wait_for(GROUP_BUSY_WAIT, || match fs::create_dir_all(dir) {
        Ok(()) => Some(Ok(())),
        Err(error) if matches!(error.kind(), io::ErrorKind::AlreadyExists | io::ErrorKind::NotFound) => {
            last = error;
            None
        }
        Err(error) => Some(Err(error)),
    });
    made.unwrap_or(Err(last)).map_err(|source| CgroupError::Make { path: dir.to_owned(), source })
}

fn remove_tree(dir: &Path, depth: u32) -> Result<(), CgroupError> {
    let fail = |source| CgroupError::Remove { path: dir.to_owned(), source };
    if let Ok(entries) = fs::read_dir(dir)
        && depth < GROUP_DEPTH_MAX
    {
        for entry in entries.flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                remove_tree(&entry.path(), depth + 1)?;
            }
        }
    }
    let mut last = io::Error::from_raw_os_error(libc::EBUSY);
    let removed = os::clock::wait_for(GROUP_BUSY_WAIT, || match fs::remove_dir(dir) {
        Ok(()) => Some(Ok(())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(Ok(())),
        Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
            last = error;
            None
        }
        Err(error) => Some(Err(error)),
    });
    removed.unwrap_or(Err(last)).map_err(fail)
}
