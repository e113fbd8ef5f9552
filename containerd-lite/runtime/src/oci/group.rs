//! The cgroup of a bundle's container: its path and its settings.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;

use crate::cgroup::{Cgroup, CgroupError, Controller, Hierarchies, checked_name, write};
use crate::error::CreateError;
use crate::launch::{Spaces, Staged};
use crate::sys;

use super::config::{DeviceRule, Resources};
use super::resources::{self, Setting, Settings, Version};
use super::systemd::{self, Scope};
use super::{OciError, devices};

/// Where groups are made that the bundle does not place.
const HOME: &str = "containerd-lite";

/// The group of a container in its scope.
const INNER: &str = "container";

/// Controllers that an engine reads statistics from, and may limit later.
const USED: [Controller; 6] =
    [Controller::Memory, Controller::Cpu, Controller::Cpuacct, Controller::Cpuset, Controller::Pids, Controller::Io];

/// A group and the settings to write to it.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) name: PathBuf,
    pub(super) controllers: BTreeSet<Controller>,
    settings: Settings,
    devices: Vec<DeviceRule>,
    unified: Vec<(String, String)>,
}

/// `linux.cgroupsPath`, or with `--systemd-cgroup` its form `SLICE:PREFIX:NAME`, as a name below the mounts.
pub(super) fn name(path: Option<&str>, id: &str, systemd: bool) -> Result<PathBuf, OciError> {
    let path = path.unwrap_or_default();
    let name = match (systemd, path.split(':').collect::<Vec<_>>().as_slice()) {
        (true, [slice, prefix, name]) => scope(slice, prefix, name),
        (true, _) if path.is_empty() => scope("", HOME, id),
        (true, _) => {
            let why = format!("cgroupsPath {path:?} has not the form SLICE:PREFIX:NAME that --systemd-cgroup needs");
            return Err(OciError::Config { why });
        }
        _ if path.is_empty() => format!("{HOME}/{id}"),
        _ if path.starts_with('/') => path.trim_matches('/').to_owned(),
        _ => format!("{HOME}/{}", path.trim_end_matches('/')),
    };
    Ok(checked_name(&name)?)
}

/// A group in a scope of systemd's, which keeps `a-b.slice` in `a.slice` (systemd.slice(5)).
fn scope(slice: &str, prefix: &str, name: &str) -> String {
    let slice = if slice.is_empty() { "system.slice" } else { slice };
    let stem = slice.trim_end_matches(".slice");
    let mut folders = String::new();
    for (at, _) in stem.match_indices('-').chain([(stem.len(), "")]) {
        if at > 0 && stem != "-" {
            folders.push_str(&stem[..at]);
            folders.push_str(".slice/");
        }
    }
    let name = if prefix.is_empty() { name.to_owned() } else { format!("{prefix}-{name}") };
    format!("{folders}{name}.scope/{INNER}")
}

/// The scope of a name that [`name`] gave for systemd.
fn scope_of(name: &Path) -> Option<Scope> {
    let text = |path: &Path| path.file_name().and_then(|name| name.to_str()).map(str::to_owned);
    let scope = name.parent()?;
    let slice = scope.parent().and_then(text).unwrap_or_else(|| "-.slice".to_owned());
    Some(Scope { slice, unit: text(scope)? })
}

/// A process that keeps a scope alive until the container's own is in there.
#[derive(Debug)]
pub(super) struct Keeper(Staged);

impl Drop for Keeper {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

impl Plan {
    /// Have systemd make the scope around the group.
    pub(super) fn enclose(&self, host: &Hierarchies, binary: BorrowedFd<'_>) -> Result<Keeper, OciError> {
        let spaces = Spaces { flags: 0, cgroup: None, ids: None };
        let keeper = Staged::start(binary, &spaces).map_err(|(step, source)| CreateError::Launch { step, source })?;
        let keeper = Keeper(keeper);
        let nameless = || OciError::Config { why: format!("{} lies in no scope of systemd", self.name.display()) };
        let scope = scope_of(&self.name).ok_or_else(nameless)?;
        systemd::enclose(&scope, keeper.0.pid)?;
        let group = Cgroup::locate_with(host, &self.name, &self.controllers)?;
        if let Some(dir) = group.unified_dir() {
            // A group that hands controllers down has no processes itself.
            fs::create_dir_all(dir).map_err(|source| CgroupError::Make { path: dir.to_owned(), source })?;
            write(&dir.join("cgroup.procs"), &keeper.0.pid.to_string())?;
        }
        Ok(keeper)
    }

    pub(super) fn new(name: PathBuf, resources: &Resources, host: &Hierarchies) -> Result<Plan, OciError> {
        let version = |controller| {
            let one = host.v1.contains_key(&controller) || !host.v2_controllers.contains(&controller);
            if one { Version::One } else { Version::Two }
        };
        let invalid = |why| OciError::Config { why };
        let settings = resources::settings(resources, version).map_err(invalid)?;
        let mut controllers: BTreeSet<Controller> = settings.files.iter().map(|setting| setting.controller).into_set();
        // v2 has no controller for devices: there a program decides.
        if host.v1.contains_key(&Controller::Devices) && !resources.devices.is_empty() {
            controllers.insert(Controller::Devices);
        }
        if host.v2.is_none() {
            let present = [Controller::Freezer, Controller::Cpuacct];
            controllers.extend(present.into_iter().filter(|controller| host.v1.contains_key(controller)));
        }
        if let Some((file, _)) = resources.unified.iter().find(|(file, _)| file.contains('/')) {
            return Err(invalid(format!("linux.resources.unified {file:?} is no file of a control group")));
        }
        let devices = devices::rules(&resources.devices).map_err(invalid)?;
        let unified = resources.unified.iter().map(|(file, value)| (file.clone(), value.clone())).collect();
        let devices = if resources.devices.is_empty() { Vec::new() } else { devices };
        Ok(Plan { name, controllers, settings, devices, unified })
    }

    /// Join every controller that has statistics, even without a limit. Each v1 hierarchy costs time, so this is only
    /// for engines that read them.
    pub(super) fn join_used(&mut self, host: &Hierarchies) {
        let there = |one: &Controller| host.v1.contains_key(one) || host.v2_controllers.contains(one);
        self.controllers.extend(USED.into_iter().filter(there));
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.settings.warnings
    }

    /// Leave the controllers as they are: `update` changes limits, not groups. A limit without its controller will fail.
    pub(super) fn keep_to(&mut self, controllers: &[String]) {
        self.controllers = controllers.iter().filter_map(|name| Controller::named(name)).into_set();
    }

    /// Make the group and set its limits, and say whether it is new. After a failure nothing is left of a new one.
    pub(super) fn make(&self, host: &Hierarchies) -> Result<(Cgroup, Origin), OciError> {
        let group = Cgroup::locate_with(host, &self.name, &self.controllers)?;
        let origin = if group.exists() { Origin::Found } else { Origin::Made };
        let made = group.make_group_dirs(host, &self.controllers).map_err(OciError::from).and_then(|()| {
            self.apply(&group)?;
            self.restrict_devices(&group)
        });
        match made {
            Ok(()) => Ok((group, origin)),
            Err(error) => {
                // Return the original error.
                release(&group, Tenancy { origin, pids: Pids::Own }).ok();
                Err(error)
            }
        }
    }

    /// Write the limits; also for `update`.
    pub(super) fn apply(&self, group: &Cgroup) -> Result<(), OciError> {
        let set = |setting: &Setting| {
            let dir = group.dir_of(setting.controller);
            let dir = dir.ok_or(CgroupError::ControllerMissing { controller: setting.controller })?;
            write(&dir.join(&setting.file), &setting.value)
        };
        // Some limits must not cross while changing (memory, and memory plus swap), so rejected writes are retried.
        let refused: Vec<&Setting> = self.settings.files.iter().filter(|setting| set(setting).is_err()).collect();
        refused.into_iter().try_for_each(set)?;
        for (file, value) in &self.unified {
            let dir = group.unified_dir().ok_or(CgroupError::NoHierarchy)?;
            write(&dir.join(file), value)?;
        }
        Ok(())
    }

    fn restrict_devices(&self, group: &Cgroup) -> Result<(), OciError> {
        if self.devices.is_empty() {
            return Ok(());
        }
        if self.controllers.contains(&Controller::Devices) {
            let dir = group.dir_of(Controller::Devices).map(PathBuf::from).unwrap_or_default();
            for rule in &self.devices {
                let (file, line) = devices::line(rule);
                write(&dir.join(file), &line)?;
            }
            return Ok(());
        }
        let Some(dir) = group.unified_dir() else { return Ok(()) };
        let restricted = fs::File::open(dir)
            .and_then(|folder| sys::restrict_devices(folder.as_fd(), &devices::program(&self.devices)));
        restricted.map_err(|source| OciError::Devices { source })
    }
}

/// Whether a group was there before its container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Origin {
    #[default]
    Made,
    Found,
}

/// Whether a container has a pid namespace of its own, in which everything ends with its first process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Pids {
    #[default]
    Shared,
    Own,
}

/// How a container has its group. Engines put several into one, such as all steps of a build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tenancy {
    pub(super) origin: Origin,
    pub(super) pids: Pids,
}

/// Remove the group of a container whose first process has ended, as far as it is its own.
pub(super) fn release(group: &Cgroup, tenancy: Tenancy) -> Result<(), OciError> {
    if tenancy.origin == Origin::Found {
        return Ok(());
    }
    if tenancy.pids == Pids::Shared {
        group.kill_all()?;
    }
    match group.delete() {
        // Its own processes are gone, so others live there: the last of them takes the group along.
        Err(CgroupError::Remove { source, .. })
            if tenancy.pids == Pids::Own && source.raw_os_error() == Some(libc::EBUSY) =>
        {
            Ok(())
        }
        removed => Ok(removed?),
    }
}

/// The group of a container that exists.
pub(super) fn open(host: &Hierarchies, name: &str, controllers: &[String]) -> Result<Cgroup, OciError> {
    let controllers = controllers.iter().filter_map(|name| Controller::named(name)).into_set();
    Ok(Cgroup::locate_with(host, &checked_name(name)?, &controllers)?)
}

/// The pids of a group and of everything below it.
pub(super) fn pids(group: &Cgroup) -> io::Result<Vec<i32>> {
    fn collect(dir: &std::path::Path, found: &mut Vec<i32>, depth: u32) {
        found.extend(
            fs::read_to_string(dir.join("cgroup.procs"))
                .unwrap_or_default()
                .lines()
                .filter_map(|line| line.parse::<i32>().ok()),
        );
        if depth >= crate::limits::GROUP_DEPTH_MAX {
            return;
        }
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                collect(&entry.path(), found, depth + 1);
            }
        }
    }
    let mut found = Vec::new();
    let dir = group.unified_dir().or_else(|| group.any_dir());
    collect(dir.ok_or_else(|| io::Error::from_raw_os_error(libc::ENOENT))?, &mut found, 0);
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_below_the_mounts() {
        let text = |path: &str, systemd| name(Some(path), "c1", systemd).map(|name| name.display().to_string());
        assert_eq!(text("/a/b", false).unwrap(), "a/b");
        assert_eq!(text("a/b", false).unwrap(), "containerd-lite/a/b");
        assert_eq!(name(None, "c1", false).unwrap(), PathBuf::from("containerd-lite/c1"));
        assert!(text("/a/../../etc", false).is_err());
        assert_eq!(
            text("user-1000.slice:podman:7", true).unwrap(),
            "user.slice/user-1000.slice/podman-7.scope/container"
        );
        assert_eq!(text("-.slice:podman:7", true).unwrap(), "podman-7.scope/container");
        assert!(text("/a/b", true).is_err());
        let place = text("", true).unwrap();
        assert_eq!(place, "system.slice/containerd-lite-c1.scope/container");
        let scope = scope_of(&PathBuf::from(place)).unwrap();
        assert_eq!((scope.slice.as_str(), scope.unit.as_str()), ("system.slice", "containerd-lite-c1.scope"));
        assert_eq!(scope_of(&PathBuf::from("podman-7.scope/container")).unwrap().slice, "-.slice");
    }
}
