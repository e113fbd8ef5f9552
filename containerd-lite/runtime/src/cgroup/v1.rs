//! Cgroup v1. Limits are set through cgroups-rs, which handles the control files. Events, killing and removal are implemented here, because
//! cgroups-rs has no EBUSY retry, uses a thread per OOM event, and has no freezer loop.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use cgroups_rs::MaxValue;
use cgroups_rs::cpu::CpuController;
use cgroups_rs::memory::MemController;
use cgroups_rs::pid::PidController;
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::{CgroupError, Controller, Limits, Refusals, Stats, make_dirs, read_field, read_number, read_pids, write};
use crate::limits::KILL_ROUNDS_MAX;

/// The default weight of v2 and the default shares of v1.
const WEIGHT_DEFAULT: u64 = 100;
const SHARES_USUAL: u64 = 1024;
const NANOS_PER_MICRO: u64 = 1_000;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Group {
    joined: BTreeMap<Controller, PathBuf>,
}

impl Group {
    pub(super) fn join(&mut self, controller: Controller, dir: PathBuf) {
        self.joined.insert(controller, dir);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.joined.is_empty()
    }

    pub(super) fn has(&self, controller: Controller) -> bool {
        self.joined.contains_key(&controller)
    }

    pub(super) fn dir_of(&self, controller: Controller) -> Option<&Path> {
        self.joined.get(&controller).map(PathBuf::as_path)
    }

    /// The distinct directories: controllers mounted together share one.
    pub(super) fn dirs(&self) -> Vec<&Path> {
        let mut dirs: Vec<&Path> = self.joined.values().map(PathBuf::as_path).collect();
        dirs.sort_unstable();
        dirs.dedup();
        dirs
    }

    pub(super) fn any_dir(&self) -> Option<&Path> {
        self.joined.values().next().map(PathBuf::as_path)
    }

    pub(super) fn make(&self) -> Result<(), CgroupError> {
        self.dirs().into_iter().try_for_each(make_dirs)?;
        self.joined.get(&Controller::Cpuset).map_or(Ok(()), |dir| inherit_cpuset(dir))
    }

    pub(super) fn attach(&self, pid: i32) -> Result<(), CgroupError> {
        self.dirs().into_iter().try_for_each(|dir| write(&dir.join("cgroup.procs"), &pid.to_string()))
    }

    /// The limits that v2 must apply.
    pub(super) fn not_covered(&self, limits: &Limits) -> Limits {
        let cpu = self.has(Controller::Cpu);
        Limits {
            memory_bytes: limits.memory_bytes.filter(|_| !self.has(Controller::Memory)),
            cpu_quota: limits.cpu_quota.filter(|_| !cpu),
            cpu_weight: limits.cpu_weight.filter(|_| !cpu),
            pids: limits.pids.filter(|_| !self.has(Controller::Pids)),
        }
    }

    pub(super) fn apply(&self, limits: &Limits) -> Result<(), CgroupError> {
        if let (Some(dir), Some(bytes)) = (self.joined.get(&Controller::Memory), limits.memory_bytes) {
            limit_memory(dir, bytes)?;
        }
        if let Some(dir) = self.joined.get(&Controller::Cpu) {
            let cpu = CpuController::new(dir.clone(), false);
            if let Some(quota) = limits.cpu_quota {
                let us = i64::try_from(quota.quota_us).unwrap_or(i64::MAX);
                refused(dir, cpu.set_cfs_period(quota.period_us))?;
                refused(dir, cpu.set_cfs_quota(us))?;
            }
            if let Some(weight) = limits.cpu_weight {
                // Kernel range of cpu.shares is 2 to 262144.
                refused(dir, cpu.set_shares((weight * SHARES_USUAL / WEIGHT_DEFAULT).clamp(2, 262_144)))?;
            }
        }
        if let (Some(dir), Some(pids)) = (self.joined.get(&Controller::Pids), limits.pids) {
            let max = MaxValue::Value(i64::try_from(pids).unwrap_or(i64::MAX));
            refused(dir, PidController::new(dir.clone(), false).set_pid_max(max))?;
        }
        Ok(())
    }

    /// An eventfd that the kernel counts up (cgroup-v1/memory.rst section 10).
    pub(super) fn oom_notice(&self) -> Result<Option<OwnedFd>, CgroupError> {
        let Some(dir) = self.joined.get(&Controller::Memory) else { return Ok(None) };
        let path = dir.join("memory.oom_control");
        let control = fs::File::open(&path).map_err(|source| CgroupError::Read { path: path.clone(), source })?;
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        let event = EventFd::from_value_and_flags(0, flags)
            .map_err(|errno| CgroupError::Read { path, source: errno.into() })?;
        let event = OwnedFd::from(event);
        write(&dir.join("cgroup.event_control"), &format!("{} {}", event.as_raw_fd(), control.as_raw_fd()))?;
        Ok(Some(event))
    }

    pub(super) fn stats(&self, stats: &mut Stats) {
        if let Some(dir) = self.joined.get(&Controller::Memory) {
            stats.memory_bytes = read_number(&dir.join("memory.usage_in_bytes"));
            stats.memory_peak_bytes = read_number(&dir.join("memory.max_usage_in_bytes"));
            stats.oom_kills = read_field(&dir.join("memory.oom_control"), "oom_kill");
        }
        if let Some(dir) = self.joined.get(&Controller::Cpu) {
            stats.throttled_periods = read_field(&dir.join("cpu.stat"), "nr_throttled");
            stats.throttled_us = read_field(&dir.join("cpu.stat"), "throttled_time").map(|ns| ns / NANOS_PER_MICRO);
        }
        if let Some(dir) = self.joined.get(&Controller::Cpuacct) {
            stats.cpu_us = read_number(&dir.join("cpuacct.usage")).map(|ns| ns / NANOS_PER_MICRO);
        }
        if let Some(dir) = self.joined.get(&Controller::Pids) {
            stats.pids = read_number(&dir.join("pids.current"));
            stats.pids_refused = read_field(&dir.join("pids.events"), "max");
        }
    }

    pub(super) fn peaked_at_memory_limit(&self) -> Option<bool> {
        let dir = self.joined.get(&Controller::Memory)?;
        let limit = read_number(&dir.join("memory.limit_in_bytes"))?;
        Some(read_number(&dir.join("memory.max_usage_in_bytes"))? >= limit - limit / 16)
    }

    pub(super) fn refusals(&self) -> Refusals {
        let field = |controller, file: &str, key: &str| read_field(&self.joined.get(&controller)?.join(file), key);
        Refusals {
            oom_kills: field(Controller::Memory, "memory.oom_control", "oom_kill"),
            pids: field(Controller::Pids, "pids.events", "max"),
            throttled_us: field(Controller::Cpu, "cpu.stat", "throttled_time").map(|ns| ns / NANOS_PER_MICRO),
        }
    }

    pub(super) fn freeze(&self, state: &str) -> Result<(), CgroupError> {
        let controller = Controller::Freezer;
        let dir = self.joined.get(&controller).ok_or(CgroupError::ControllerMissing { controller })?;
        write(&dir.join("freezer.state"), state)
    }

    /// While the state is `FREEZING`, some process is still in a system call.
    pub(super) fn is_frozen(&self) -> bool {
        let state = self.joined.get(&Controller::Freezer).map(|dir| fs::read_to_string(dir.join("freezer.state")));
        state.is_some_and(|state| state.is_ok_and(|state| state.trim() == "FROZEN"))
    }

    /// Freeze, so that nothing forks away, signal one by one, thaw: SIGKILL acts on the way out of the freezer.
    pub(super) fn kill_all(&self) -> Result<(), CgroupError> {
        let Some(dir) = self.joined.get(&Controller::Freezer).map(PathBuf::as_path).or_else(|| self.any_dir()) else {
            return Ok(());
        };
        for _ in 0..KILL_ROUNDS_MAX {
            let pids = read_pids(dir);
            if pids.is_empty() {
                return Ok(());
            }
            let frozen = self.has(Controller::Freezer);
            if frozen {
                self.freeze("FROZEN")?;
            }
            signal_all(&read_pids(dir));
            if frozen {
                self.freeze("THAWED")?;
            }
            os::clock::pause(std::time::Duration::from_millis(1));
        }
        Ok(())
    }
}

/// A new cpuset is empty and cannot be entered, so copy the parents' settings from the top down.
fn inherit_cpuset(dir: &Path) -> Result<(), CgroupError> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let path = dir.join(file);
        let text = |path: &Path| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
        if !path.exists() || !text(&path).is_empty() {
            continue;
        }
        if let Some(parent) = dir.parent().filter(|parent| parent.join(file).exists()) {
            if text(&parent.join(file)).is_empty() {
                inherit_cpuset(parent)?;
            }
            write(&path, &text(&parent.join(file)))?;
        }
    }
    Ok(())
}

fn limit_memory(dir: &Path, bytes: u64) -> Result<(), CgroupError> {
    let memory = MemController::new(dir.to_owned(), false);
    let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
    let swap = dir.join("memory.memsw.limit_in_bytes");
    let raising = read_number(&swap).is_some_and(|now| i64::try_from(now).is_ok_and(|now| bytes > now));
    // memsw may never be below the memory limit, so the order depends on the direction.
    if raising {
        refused(dir, memory.set_memswap_limit(bytes))?;
    }
    refused(dir, memory.set_limit(bytes))?;
    if !raising && swap.exists() {
        refused(dir, memory.set_memswap_limit(bytes))?;
    }
    Ok(())
}

fn refused(dir: &Path, result: Result<(), cgroups_rs::error::Error>) -> Result<(), CgroupError> {
    result.map_err(|source| CgroupError::Limit { path: dir.to_owned(), source })
}

/// A process that has already exited is not an error.
pub(super) fn signal_all(pids: &[i32]) {
    for pid in pids.iter().filter(|pid| **pid > 0) {
        kill(Pid::from_raw(*pid), Signal::SIGKILL).ok();
    }
}

/// Kill the processes in `dir` and below, repeating until none remain.
pub(super) fn kill_tree(dir: &Path) {
    for _ in 0..KILL_ROUNDS_MAX {
        let mut found = Vec::new();
        collect(dir, &mut found, 0);
        if found.is_empty() {
            return;
        }
        signal_all(&found);
        thaw_tree(dir, 0);
        os::clock::pause(std::time::Duration::from_millis(1));
    }
}

fn collect(dir: &Path, found: &mut Vec<i32>, depth: u32) {
    found.extend(read_pids(dir));
    below(dir, depth).for_each(|dir| collect(&dir, found, depth + 1));
}

/// A frozen process cannot exit.
fn thaw_tree(dir: &Path, depth: u32) {
    let state = dir.join("freezer.state");
    if state.exists() {
        // A removed group is not an error.
        write(&state, "THAWED").ok();
        below(dir, depth).for_each(|dir| thaw_tree(&dir, depth + 1));
    }
}

/// The direct child groups, within the depth limit.
fn below(dir: &Path, depth: u32) -> impl Iterator<Item = PathBuf> {
    let entries = (depth < crate::limits::GROUP_DEPTH_MAX).then(|| fs::read_dir(dir));
    let entries = entries.into_iter().flatten().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}
