//! The container of a build step: a tenant's container with the step's mounts.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use data_dir::{disk, tree};
use host_types::step::{BINARY, BuildStep, CACHE_MOUNTS_DIR, StepNetwork, StepSource};
use host_types::{ApiError, Code, Digest};
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::{Mode, fchmod, mkdirat};
use nix::unistd::{Gid, Uid, fchown};
use os::boot::{self, Stamp};
use runtime::{Mount, MountFlags, MountKind, Ownership, Root, Spec, TextFile, Upper};

use super::changes;
use crate::container_spec::RunResources;
use crate::limits::{TENANT_MEMORY_BYTES, USER_RANGE};

/// The files that describe a job's network.
const NETWORK_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/// Turns the container of an ordinary job into that of a step. `fetch` gives the directories of layers.
pub(crate) fn adapt<E: From<ApiError>>(
    spec: &mut Spec,
    step: &BuildStep,
    resources: &RunResources,
    fetch: impl Fn(&[Digest]) -> Result<Vec<PathBuf>, E>,
) -> Result<(), E> {
    let empty = changes::begin(&resources.upper, resources.user_base).map_err(failed("prepare the step"))?;
    // An overlay needs a lower layer, and `FROM scratch` has none.
    let or_empty = |layers: Vec<PathBuf>| if layers.is_empty() { vec![empty.clone()] } else { layers };
    let upper = Upper::SelfContained { upper: resources.upper.clone(), work: resources.work.clone() };
    spec.root = Root::Overlay { layers: or_empty(resources.layers.clone()), upper, ownership: Ownership::Mapped };
    // The step sees only the directories of the cache volume that it mounts.
    let is_hidden = |target: &Path| {
        resources.volumes.iter().any(|(path, _)| target == Path::new(path))
            // Other jobs without layers get a tmpfs there.
            || target == Path::new("/tmp")
            || (step.network == StepNetwork::None && NETWORK_FILES.iter().any(|path| target == Path::new(path)))
    };
    spec.mounts.retain(|mount| !is_hidden(&mount.target));
    let flags = |read_only| MountFlags { read_only, nosuid: true, nodev: true, noexec: false };
    let binary = MountKind::Bind { source: resources.binary.clone(), ownership: Ownership::Mapped };
    spec.mounts.push(Mount { target: BINARY.into(), kind: binary, flags: flags(true) });
    let memory_bytes = spec.cgroup.as_ref().and_then(|group| group.limits.memory_bytes).unwrap_or(TENANT_MEMORY_BYTES);
    if let Some(((_, volume), limit)) = resources.volumes.first().zip(step.caches_bytes_max) {
        let path = volume.join(CACHE_MOUNTS_DIR);
        if limit == 0 || !tree::size(&path).is_ok_and(|bytes| bytes <= limit) {
            disk::remove_tree(&path).map_err(failed("empty the cache mounts"))?;
        }
    }
    let mut caches = None;
    for mount in &step.mounts {
        let kind = match &mount.source {
            StepSource::Layers { layers, path } => {
                let upper = Upper::Memory { size_bytes: memory_bytes };
                let tree = Root::Overlay { layers: or_empty(fetch(layers)?), upper, ownership: Ownership::Mapped };
                MountKind::Subtree { tree, path: path.into() }
            }
            StepSource::Cache { name, uid, gid, mode } => {
                let caches = match &mut caches {
                    Some(caches) => caches,
                    none => none.insert(Caches::open(resources).map_err(failed("open the build cache"))?),
                };
                caches.mount(name, (*uid, *gid), *mode).map_err(failed("create a cache mount"))?
            }
            StepSource::Tmpfs { size_bytes } => {
                MountKind::Tmpfs { size_bytes: size_bytes.unwrap_or(memory_bytes), mode: 0o1777 }
            }
            StepSource::MemoryFile => MountKind::Text(TextFile { text: String::new(), uid: 0, gid: 0, mode: 0o600 }),
        };
        spec.mounts.push(Mount { target: mount.path.clone().into(), kind, flags: flags(mount.read_only) });
    }
    Ok(())
}

fn failed(action: &str) -> impl Fn(io::Error) -> ApiError {
    move |error| ApiError::new(Code::StartFailed, format!("{action}: {error}"))
}

/// The cache mounts in an app's build cache volume. Other jobs of the app can write to the volume, so no link is followed.
struct Caches {
    volume: PathBuf,
    dir: Dir,
}

impl Caches {
    fn open(resources: &RunResources) -> io::Result<Caches> {
        let (_, volume) = resources.volumes.first().ok_or_else(|| io::Error::other("the job has no cache volume"))?;
        // Nothing in a cache is synced, so a power failure can empty any of its files.
        let stamp = volume.with_file_name(".step-caches-boot");
        if boot::read_stamp(&stamp) != Stamp::Current {
            remove_all_caches(volume)?;
            boot::write_stamp(&stamp).map_err(|error| error.source)?;
        }
        let top = tree::open(volume).map_err(io::Error::other)?;
        Ok(Caches { volume: volume.clone(), dir: directory(&top, CACHE_MOUNTS_DIR, (0, 0), 0o755)? })
    }

    fn mount(&self, name: &Digest, owner: (u32, u32), mode: u32) -> io::Result<MountKind> {
        directory(&self.dir, name.as_str(), owner, mode)?;
        let tree = Root::Dir { path: self.volume.clone(), ownership: Ownership::Mapped };
        Ok(MountKind::Subtree { tree, path: Path::new(CACHE_MOUNTS_DIR).join(name.as_str()) })
    }
}

/// Removes the cache mounts of all apps, whose volumes are beside `volume`.
fn remove_all_caches(volume: &Path) -> io::Result<()> {
    for entry in fs::read_dir(volume.parent().unwrap_or(volume))?.flatten() {
        let name = entry.file_name().to_str().and_then(|name| host_types::VolumeName::parse(name).ok());
        if name.is_some_and(|name| name.is_build_cache()) {
            disk::remove_tree(&entry.path().join(CACHE_MOUNTS_DIR))?;
        }
    }
    Ok(())
}

/// Opens a directory, which is created with this owner and mode if it is missing.
fn directory(parent: &impl AsFd, name: &str, (uid, gid): (u32, u32), mode: u32) -> io::Result<Dir> {
    if uid.max(gid) >= USER_RANGE {
        return Err(Errno::EINVAL.into());
    }
    let is_new = match mkdirat(parent, name, Mode::S_IRWXU) {
        Err(Errno::EEXIST) => false,
        made => made.and(Ok(true))?,
    };
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let dir = Dir::openat(parent, name, flags, Mode::empty())?;
    if is_new {
        fchown(&dir, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
        fchmod(&dir, Mode::from_bits_truncate(mode & 0o1777))?;
    }
    Ok(dir)
}
