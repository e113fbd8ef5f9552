//! The caller's part of mount setup: host paths become detached mounts with the right ownership, which the init stage only has to attach.
//! This requires root on the host, and the stage is already inside a user namespace.

#[cfg(test)]
mod tests;

use std::ffi::{CStr, CString};
use std::fs;
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::fcntl::{OFlag, openat};
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::symlinkat;

use crate::error::CreateError;
use crate::plan::Sent;
use crate::spec::{Ownership, Root, Spec, TextFile, Upper, UserNamespace};
use crate::sys::{self, Recursion};

/// Whether this kernel takes detached mounts as overlay layers (6.15): asked by trying, once.
static LAYERS_NEED_ATTACHING: AtomicBool = AtomicBool::new(false);

/// The id mapping of mounted files.
pub(crate) struct Ids<'a> {
    pub(crate) namespace: UserNamespace,
    /// The user namespace, when it is private.
    pub(crate) user: Option<BorrowedFd<'a>>,
}

impl Ids<'_> {
    fn root(&self) -> u32 {
        host_id(self.namespace, 0)
    }
}

/// The host's number for an id of the container.
pub(crate) fn host_id(namespace: UserNamespace, id: u32) -> u32 {
    match namespace {
        UserNamespace::Host => id,
        UserNamespace::Private { host_base, .. } => host_base.saturating_add(id),
    }
}

/// One detached mount for each of `wanted`.
pub(crate) fn detach_all(spec: &Spec, wanted: &[Sent<'_>], ids: &Ids<'_>) -> Result<Vec<OwnedFd>, CreateError> {
    let texts: Vec<&TextFile> =
        wanted.iter().filter_map(|one| if let Sent::Text(file) = one { Some(*file) } else { None }).collect();
    let mut texts = text_files(&texts, ids).map_err(step("write files into memory"))?.into_iter();
    wanted
        .iter()
        .map(|one| match one {
            Sent::Root => root(&spec.root, ids),
            Sent::Subtree { tree, path } => subtree(tree, path, ids),
            Sent::Bind { source, ownership } => bind(source, *ownership, ids),
            Sent::Uncovered(path) => uncovered(path).map_err(step("mount an uncovered copy of /proc or /sys")),
            Sent::Text(_) => texts.next().ok_or_else(|| step("find a file in memory")(libc_error(libc::EBADF))),
        })
        .collect()
}

/// A new mount of the kernel file system that belongs at `path`, with nothing mounted on it.
fn uncovered(path: &Path) -> io::Result<OwnedFd> {
    let kind = if path == Path::new("/proc") { c"proc" } else { c"sysfs" };
    sys::fsmount(sys::fsopen(kind)?.as_fd(), 0)
}

/// A mount for each file. All of them are in one tmpfs, which is nowhere to be seen and goes with the last of them.
fn text_files(files: &[&TextFile], ids: &Ids<'_>) -> io::Result<Vec<OwnedFd>> {
    if files.is_empty() {
        return Ok(Vec::new());
    }
    in_private_mounts(|| {
        let memory = sys::fsmount(sys::fsopen(c"tmpfs")?.as_fd(), sys::MOUNT_ATTR_NODEV | sys::MOUNT_ATTR_NOSUID)?;
        // Older kernels cannot clone part of a detached mount.
        sys::move_mount(memory.as_fd(), open_path(Path::new("/sys"))?.as_fd())?;
        let mut mounts = Vec::new();
        for (number, file) in files.iter().enumerate() {
            let name = CString::new(number.to_string())?;
            let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
            let mut made = fs::File::from(openat(&memory, name.as_c_str(), flags, Mode::S_IRUSR)?);
            made.write_all(file.text.as_bytes())?;
            let owner = [file.uid, file.gid].map(|id| Some(host_id(ids.namespace, id)));
            std::os::unix::fs::fchown(&made, owner[0], owner[1])?;
            made.set_permissions(fs::Permissions::from_mode(file.mode))?;
            mounts.push(sys::open_tree(memory.as_fd(), &name, Recursion::One)?);
        }
        Ok(mounts)
    })
}

/// A mount of `path` in `tree`.
fn subtree(tree: &Root, path: &Path, ids: &Ids<'_>) -> Result<OwnedFd, CreateError> {
    let whole = root(tree, ids)?;
    let part = in_private_mounts(|| {
        // Older kernels cannot clone part of a detached mount.
        sys::move_mount(whole.as_fd(), open_path(Path::new("/sys"))?.as_fd())?;
        let found = crate::stage::open_in_root(whole.as_fd(), path)?;
        sys::open_tree(found.as_fd(), c"", Recursion::One)
    });
    part.map_err(|source| CreateError::Open { path: path.to_owned(), source })
}

fn root(root: &Root, ids: &Ids<'_>) -> Result<OwnedFd, CreateError> {
    let mount = match root {
        Root::Dir { path, ownership } => bind(path, *ownership, ids)?,
        Root::Overlay { layers, upper: Upper::None, ownership } if layers.len() == 1 => {
            bind(&layers[0], *ownership, ids)?
        }
        Root::Overlay { layers, upper, ownership } => overlay(layers, upper, *ownership, ids)?,
        // The stage mounts it itself.
        Root::Empty { .. } => return Err(step("attach")(io::Error::from_raw_os_error(libc::EINVAL))),
    };
    let mut restrictions = sys::MOUNT_ATTR_NODEV;
    if matches!(root, Root::Overlay { upper: Upper::None, .. }) {
        restrictions |= sys::MOUNT_ATTR_RDONLY;
    }
    sys::mount_restrict(mount.as_fd(), restrictions, Recursion::One).map_err(step("restrict"))?;
    Ok(mount)
}

fn bind(source: &Path, ownership: Ownership, ids: &Ids<'_>) -> Result<OwnedFd, CreateError> {
    let fail = |source_error| CreateError::Open { path: source.to_owned(), source: source_error };
    let name = CString::new(source.as_os_str().as_bytes()).map_err(|_| fail(libc_error(libc::EINVAL)))?;
    let mount = sys::open_tree(nix::fcntl::AT_FDCWD, &name, Recursion::One).map_err(fail)?;
    // The copy of a shared mount is its peer, and systemd shares every mount: the container's mounts would appear on the host.
    sys::mount_private(mount.as_fd()).map_err(step("make a mount private"))?;
    if let (Ownership::Mapped, Some(user)) = (ownership, ids.user)
        && let Err(error) = sys::mount_idmap(mount.as_fd(), user, Recursion::One)
        && !is_public_program(source)
    {
        return Err(CreateError::IdmapUnsupported { path: source.to_owned(), source: error });
    }
    Ok(mount)
}

/// Whether everybody may run a file, so that its owner does not matter. `/usr` may be on a file system without idmapped mounts.
fn is_public_program(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    const OTHERS_RUN: u32 = libc::S_IROTH | libc::S_IXOTH;
    std::fs::metadata(path).is_ok_and(|file| file.is_file() && file.mode() & OTHERS_RUN == OTHERS_RUN)
}

/// Upper and work directory of an overlay, ready for use.
struct Changes {
    upper: OwnedFd,
    work: OwnedFd,
    place: UpperLocation,
    /// The features of overlayfs that do not follow the kernel's defaults.
    features: &'static [(&'static CStr, &'static CStr)],
}

/// The location of the two directories, for a kernel that accepts only paths in the caller's mount namespace.
enum UpperLocation {
    Paths(PathBuf, PathBuf),
    /// `upper` and `work` in this detached tmpfs.
    Memory(OwnedFd),
}

fn overlay(layers: &[PathBuf], upper: &Upper, own: Ownership, ids: &Ids<'_>) -> Result<OwnedFd, CreateError> {
    let changes = changes(upper, ids)?;
    let detached = |own| layers.iter().map(|layer| bind(layer, own, ids)).collect::<Result<Vec<_>, _>>();
    if !LAYERS_NEED_ATTACHING.load(Ordering::Relaxed) {
        match overlay_of_detached(&detached(own)?, changes.as_ref()) {
            Ok(mount) => return Ok(mount),
            // Errors of older kernels for a detached layer or one given as a descriptor; the last is from kernels before 6.5.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EBADF | libc::EOPNOTSUPP)) => {}
            Err(error) => return Err(step("overlay")(error)),
        }
    }
    let attached = |own| -> Result<OwnedFd, CreateError> {
        let layers = detached(own)?;
        in_private_mounts(|| overlay_of_attached(&layers, changes.as_ref())).map_err(step("overlay"))
    };
    match attached(own) {
        Ok(mount) => {
            LAYERS_NEED_ATTACHING.store(true, Ordering::Relaxed);
            Ok(mount)
        }
        Err(CreateError::Root { source, .. }) if own == Ownership::Mapped && ids.user.is_some() => {
            // If the same layers work without a mapping, the mapping is what the kernel cannot do.
            match attached(Ownership::Host) {
                Ok(_) => Err(CreateError::IdmappedLayersUnsupported { source }),
                Err(_) => Err(step("overlay")(source)),
            }
        }
        Err(error) => Err(error),
    }
}

/// The options that depend on the writable layer, besides its directories.
fn options(changes: &Changes) -> Vec<(&'static CStr, Option<&'static CStr>)> {
    // No fsync on unmount: upper belongs to one run and is thrown away after a crash anyway.
    changes.features.iter().map(|(feature, value)| (*feature, Some(*value))).chain([(c"volatile", None)]).collect()
}

fn overlay_of_detached(layers: &[OwnedFd], changes: Option<&Changes>) -> io::Result<OwnedFd> {
    let context = sys::fsopen(c"overlay")?;
    let context = context.as_fd();
    // overlayfs wants the top layer first, the spec names the bottom first.
    for layer in layers.iter().rev() {
        sys::fsconfig_fd(context, c"lowerdir+", layer.as_fd())?;
    }
    if let Some(changes) = changes {
        sys::fsconfig_fd(context, c"upperdir", changes.upper.as_fd())?;
        sys::fsconfig_fd(context, c"workdir", changes.work.as_fd())?;
        for (key, value) in options(changes) {
            match value {
                Some(value) => sys::fsconfig_string(context, key, value)?,
                None => sys::fsconfig_flag(context, key)?,
            }
        }
    }
    sys::fsmount(context, 0)
}

/// For older kernels, in a private mount namespace: everything gets a short name in a tmpfs. mount(2) takes a page of options, which
/// is enough for 500 such names; fsconfig(2) takes only 255 bytes for all layers.
fn overlay_of_attached(layers: &[OwnedFd], changes: Option<&Changes>) -> io::Result<OwnedFd> {
    let board = sys::fsmount(sys::fsopen(c"tmpfs")?.as_fd(), 0)?;
    sys::move_mount(board.as_fd(), open_path(Path::new("/sys"))?.as_fd())?;
    let attach = |name: &str, mount: &OwnedFd| {
        mkdirat(&board, name, Mode::S_IRWXU)?;
        sys::move_mount(mount.as_fd(), openat(&board, name, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?.as_fd())
    };
    let mut names = Vec::new();
    for (index, layer) in layers.iter().enumerate().rev() {
        names.push(index.to_string());
        attach(&index.to_string(), layer)?;
    }
    let mut text = format!("lowerdir={}", names.join(":"));
    if let Some(changes) = changes {
        let (upper, work) = match &changes.place {
            UpperLocation::Paths(upper, work) => (std::path::absolute(upper)?, std::path::absolute(work)?),
            UpperLocation::Memory(memory) => attach("m", memory).map(|()| ("m/upper".into(), "m/work".into()))?,
        };
        symlinkat(&upper, &board, "upper")?;
        symlinkat(&work, &board, "work")?;
        text.push_str(",upperdir=upper,workdir=work");
        for (key, value) in options(changes) {
            let value = value.map(|value| format!("={}", value.to_string_lossy())).unwrap_or_default();
            text.push_str(&format!(",{}{value}", key.to_string_lossy()));
        }
    }
    mkdirat(&board, "root", Mode::S_IRWXU)?;
    nix::unistd::fchdir(&board)?;
    nix::mount::mount(Some("overlay"), "root", Some("overlay"), MsFlags::empty(), Some(text.as_str()))?;
    sys::open_tree(board.as_fd(), c"root", Recursion::One)
}

/// Run `body` on a thread of its own with a private copy of the mounts, which is gone when it returns.
fn in_private_mounts<T: Send>(body: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    crate::launch::on_own_thread("runtime-mounts", || {
        unshare(CloneFlags::CLONE_NEWNS)?;
        sys::mount_private(open_path(Path::new("/"))?.as_fd())?;
        body()
    })
}

fn changes(upper: &Upper, ids: &Ids<'_>) -> Result<Option<Changes>, CreateError> {
    let features: &[_] = match upper {
        Upper::SelfContained { .. } => &[(c"metacopy", c"off"), (c"redirect_dir", c"off"), (c"index", c"off")],
        Upper::Redirecting { .. } => &[(c"redirect_dir", c"on")],
        _ => &[],
    };
    match upper {
        Upper::None => Ok(None),
        Upper::Dirs { upper, work } | Upper::SelfContained { upper, work } | Upper::Redirecting { upper, work } => {
            if work.join("work/incompat/volatile").exists() {
                return Err(CreateError::StaleWork { work: work.clone() });
            }
            own(upper, ids)?;
            let open =
                |path: &PathBuf| open_path(path).map_err(|source| CreateError::Open { path: path.clone(), source });
            let place = UpperLocation::Paths(upper.clone(), work.clone());
            Ok(Some(Changes { upper: open(upper)?, work: open(work)?, place, features }))
        }
        Upper::Memory { size_bytes } => memory_changes(*size_bytes, ids).map(Some).map_err(step("memory")),
    }
}

/// The root directory's owner and mode come from upper, so it must be the container's root.
fn own(upper: &Path, ids: &Ids<'_>) -> Result<(), CreateError> {
    let owned = chown(upper, Some(ids.root()), Some(ids.root()))
        .and_then(|()| fs::set_permissions(upper, fs::Permissions::from_mode(0o755)));
    owned.map_err(|source| CreateError::Open { path: upper.to_owned(), source })
}

fn memory_changes(size_bytes: u64, ids: &Ids<'_>) -> io::Result<Changes> {
    let context = sys::fsopen(c"tmpfs")?;
    sys::fsconfig_string(context.as_fd(), c"size", &CString::new(size_bytes.to_string())?)?;
    let memory = sys::fsmount(context.as_fd(), 0)?;
    let open = |name: &str| {
        mkdirat(&memory, name, Mode::from_bits_truncate(0o755))?;
        openat(&memory, name, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())
    };
    let (upper, work) = (open("upper")?, open("work")?);
    let root = ids.root();
    let (uid, gid) = (nix::unistd::Uid::from_raw(root), nix::unistd::Gid::from_raw(root));
    let flags = nix::fcntl::AtFlags::empty();
    nix::unistd::fchownat(&memory, "upper", Some(uid), Some(gid), flags)?;
    Ok(Changes { upper, work, place: UpperLocation::Memory(memory), features: &[] })
}

fn open_path(path: &Path) -> io::Result<OwnedFd> {
    Ok(fs::OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(path)?.into())
}

fn step(step: &'static str) -> impl Fn(io::Error) -> CreateError {
    move |source| CreateError::Root { step, source }
}

fn libc_error(errno: i32) -> io::Error {
    io::Error::from_raw_os_error(errno)
}

/// A verified `/dev/null` of the host (character device 1:3), for stdio that leads nowhere.
pub(crate) fn open_null() -> io::Result<OwnedFd> {
    let file = fs::OpenOptions::new().read(true).write(true).open(Path::new("/dev/null"))?;
    if sys::device_of(&file)? != (libc::S_IFCHR, libc::makedev(1, 3)) {
        return Err(libc_error(libc::ENODEV));
    }
    Ok(file.into())
}
