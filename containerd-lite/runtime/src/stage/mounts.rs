//! Executes the plan's steps: mounts everything by descriptor onto targets opened below the new root, then leaves the
//! host's file system with pivot_root.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, OFlag, openat};
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{Mode, mkdirat};
use nix::sys::statfs::fstatfs;
use nix::unistd::{chdir, chroot, fchdir, sethostname, symlinkat};

use super::tree::{self, Kind, Symlinks};
use super::{At, Report, StepError, special};
use crate::channel::Channel;
use crate::plan::{Content, Fresh, Step};
use crate::spec::WindowSize;
use crate::sys::{self, Recursion};

/// Usual group of terminals; left out where the user namespace does not map it.
const TTY_GROUP: &CStr = c"5";
const DEVPTS_MAGIC: i64 = 0x1cd1;
/// File systems in which the kernel shows itself.
const KERNELS: [&str; 5] = ["proc", "sysfs", "mqueue", "cgroup", "cgroup2"];
/// Name, major and minor number of the default devices.
const DEVICES: [(&str, u32, u32); 6] =
    [("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];
const LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];
const HIDDEN: u64 = sys::MOUNT_ATTR_RDONLY | sys::MOUNT_ATTR_NOSUID | sys::MOUNT_ATTR_NODEV | sys::MOUNT_ATTR_NOEXEC;

/// The state between steps.
pub(super) struct Work<'a> {
    sent: Vec<Option<OwnedFd>>,
    /// The channel that supplies further mounts.
    runtime: Option<&'a Channel>,
    /// The mount namespace that the container stays in, while we work in one of our own.
    host: Option<OwnedFd>,
    root: Option<OwnedFd>,
    null: Option<OwnedFd>,
    /// Master and peer, when a step opened a terminal.
    pub(super) terminal: Option<(OwnedFd, OwnedFd)>,
}

impl<'a> Work<'a> {
    pub(super) fn new(sent: Vec<OwnedFd>) -> Work<'a> {
        let sent = sent.into_iter().map(Some).collect();
        Work { sent, runtime: None, host: None, root: None, null: None, terminal: None }
    }

    /// With a runtime that sends the mounts of the host when their turn comes.
    pub(super) fn with(sent: Vec<OwnedFd>, runtime: &'a Channel) -> Work<'a> {
        Work { runtime: Some(runtime), ..Work::new(sent) }
    }

    pub(super) fn execute(&mut self, steps: &[Step]) -> Result<(), StepError> {
        steps.iter().try_for_each(|step| self.step(step).at(|| describe(step)))
    }
}

fn describe(step: &Step) -> String {
    match step {
        Step::BorrowMounts => String::from("make a mount namespace to work in"),
        Step::ReturnMounts => String::from("keep mounts without a mount namespace (add one to linux.namespaces)"),
        Step::PrivateMounts => String::from("make mounts private"),
        Step::Uncover { target, .. } => format!("uncover {}", target.display()),
        Step::Hostname(name) => format!("set hostname {name}"),
        Step::Domainname(name) => format!("set domain name {name}"),
        Step::TimeNamespace(_) => String::from("unshare the time namespace"),
        Step::CgroupNamespace => String::from("unshare the cgroup namespace"),
        Step::LoopbackUp => String::from("bring up loopback"),
        Step::AttachRoot { .. } | Step::EmptyRoot { .. } => String::from("attach the root"),
        Step::Fresh(fresh) => format!("mount {} on {}", fresh.kind, fresh.target.display()),
        Step::Dev { target, .. } => format!("mount devices on {}", target.display()),
        Step::Devpts { target, .. } => format!("mount devpts on {}", target.display()),
        Step::CgroupV1 { target, .. } => format!("mount control groups on {}", target.display()),
        Step::Bind { target, .. } => format!("bind {}", target.display()),
        Step::Remount { target, .. } => format!("change the mount at {}", target.display()),
        Step::Device(device) => format!("make device {}", device.path.display()),
        Step::Link { path, .. } => format!("link {}", path.display()),
        Step::Terminal(_) => String::from("open a terminal"),
        Step::WorkingDirectory(path) => format!("make working directory {}", path.display()),
        Step::Directory(directory) => format!("make directory {}", directory.path.display()),
        Step::Sysctl { name, .. } => format!("set {name}"),
        Step::ReadOnlyPath(path) => format!("make {} read-only", path.display()),
        Step::MaskPath(path) => format!("mask {}", path.display()),
        Step::PivotRoot => String::from("pivot_root"),
        Step::Propagation(_) => String::from("set the root's propagation"),
        Step::RootReadOnly => String::from("make the root read-only"),
    }
}

impl Work<'_> {
    fn step(&mut self, step: &Step) -> io::Result<()> {
        match step {
            Step::BorrowMounts => {
                self.host = Some(File::open("/proc/self/ns/mnt")?.into());
                Ok(unshare(CloneFlags::CLONE_NEWNS)?)
            }
            Step::ReturnMounts => self.return_mounts(),
            Step::PrivateMounts => sys::mount_private(host("/")?.as_fd()),
            Step::Uncover { target, fd } => sys::move_mount(self.take(*fd)?.as_fd(), host(target)?.as_fd()),
            Step::Hostname(name) => Ok(sethostname(name)?),
            Step::Domainname(name) => sys::set_domainname(name),
            Step::TimeNamespace(offsets) => {
                unshare(CloneFlags::from_bits_retain(sys::CLONE_NEWTIME))?;
                std::fs::write("/proc/self/timens_offsets", offsets)
            }
            Step::CgroupNamespace => Ok(unshare(CloneFlags::CLONE_NEWCGROUP)?),
            Step::LoopbackUp => sys::loopback_up(),
            Step::AttachRoot { fd } => {
                let root = self.take(*fd)?;
                self.attach_root(root)
            }
            Step::EmptyRoot { size_bytes } => {
                let root = tmpfs(*size_bytes, 0o755, sys::MOUNT_ATTR_NODEV)?;
                self.attach_root(root)
            }
            Step::Fresh(new) => self.fresh(new),
            Step::CgroupV1 { target, attributes, hierarchies } => self.cgroup_v1(target, *attributes, hierarchies),
            Step::Dev { target, attributes, devices } => self.dev(target, *attributes, devices),
            Step::Devpts { target, attributes } => self.devpts(target, *attributes),
            Step::Bind { target, attributes, fd } => self.bind(target, *attributes, *fd),
            Step::Remount { target, set, clear } => {
                let place = tree::open(self.root()?, target, Symlinks::Follow)?;
                sys::mount_change(place.as_fd(), *set, *clear, Recursion::One)
            }
            Step::Device(device) => special::device(self.root()?, device),
            Step::Link { path, leads_to } => special::link(self.root()?, path, leads_to),
            Step::Terminal(size) => self.open_terminal(*size),
            Step::WorkingDirectory(path) => tree::place(self.root()?, path, Kind::Dir, Symlinks::Follow).map(drop),
            Step::Directory(directory) => {
                // A program that needs the directory reports its absence better than a failed start could.
                special::directory(self.root()?, directory).ok();
                Ok(())
            }
            Step::Sysctl { name, value } => sysctl(name, value),
            Step::ReadOnlyPath(path) => self.read_only(path),
            Step::MaskPath(path) => self.mask(path),
            Step::PivotRoot => self.pivot(),
            Step::Propagation(flags) => sys::mount_propagate(self.root()?, *flags, Recursion::Tree),
            Step::RootReadOnly => sys::mount_restrict(self.root()?, sys::MOUNT_ATTR_RDONLY, Recursion::One),
        }
    }

    fn root(&self) -> io::Result<std::os::fd::BorrowedFd<'_>> {
        self.root.as_ref().map(AsFd::as_fd).ok_or_else(|| errno(libc::EBADF))
    }

    fn take(&mut self, index: usize) -> io::Result<OwnedFd> {
        while index >= self.sent.len() {
            // The kernel lists mounts in the order in which they were made, which is to be that of the configuration.
            let runtime = self.runtime.ok_or_else(|| errno(libc::EBADF))?;
            runtime.send(&Report::Wants, &[], &[])?;
            let more = runtime.receive::<()>()?.map(|received| received.fds).unwrap_or_default();
            if more.is_empty() {
                return Err(errno(libc::EBADF));
            }
            self.sent.extend(more.into_iter().map(Some));
        }
        self.sent.get_mut(index).and_then(Option::take).ok_or_else(|| errno(libc::EBADF))
    }

    /// On top of the old root, where nobody looks: the process still sees the old one until it pivots.
    fn attach_root(&mut self, root: OwnedFd) -> io::Result<()> {
        sys::move_mount(root.as_fd(), host("/")?.as_fd())?;
        self.root = Some(root);
        Ok(())
    }

    fn attach(&self, mount: &OwnedFd, target: &Path, symlinks: Symlinks) -> io::Result<()> {
        let place = tree::place(self.root()?, target, Kind::Dir, symlinks)?;
        sys::move_mount(mount.as_fd(), place.as_fd())
    }

    fn fresh(&self, new: &Fresh) -> io::Result<()> {
        let text = |text: &str| CString::new(text).map_err(io::Error::from);
        let source = [(text("source")?, Some(text(&new.source)?))];
        let options = new.options.iter().map(|(key, value)| Ok((text(key)?, value.as_deref().map(text).transpose()?)));
        let options: Vec<(CString, Option<CString>)> =
            source.into_iter().map(Ok).chain(options).collect::<io::Result<_>>()?;
        let borrowed: Vec<(&CStr, Option<&CStr>)> =
            options.iter().map(|(key, value)| (key.as_c_str(), value.as_deref())).collect();
        let read_only = new.attributes & sys::MOUNT_ATTR_RDONLY;
        let copies = new.content == Content::Copied;
        let attributes = if copies { new.attributes & !read_only } else { new.attributes };
        let mount = fresh(&text(&new.kind)?, &borrowed, attributes)?;
        // An image that redirects a kernel file system's mount point is an attack; other symlinks are followed.
        let symlinks = if KERNELS.contains(&new.kind.as_str()) { Symlinks::Refuse } else { Symlinks::Follow };
        let place = tree::place(self.root()?, &new.target, Kind::Dir, symlinks)?;
        if copies {
            special::copy_tree(&place, &mount)?;
            sys::mount_restrict(mount.as_fd(), read_only, Recursion::One)?;
        }
        sys::move_mount(mount.as_fd(), place.as_fd())
    }

    fn bind(&mut self, target: &Path, attributes: u64, index: usize) -> io::Result<()> {
        let mount = self.take(index)?;
        if attributes != 0 {
            sys::mount_restrict(mount.as_fd(), attributes, Recursion::One)?;
        }
        let (kind, _) = sys::device_of(&mount)?;
        let kind = if kind == libc::S_IFDIR { Kind::Dir } else { Kind::File };
        let place = tree::place(self.root()?, target, kind, Symlinks::Follow)?;
        sys::move_mount(mount.as_fd(), place.as_fd())
    }

    fn cgroup_v1(&self, target: &Path, attributes: u64, hierarchies: &[Vec<String>]) -> io::Result<()> {
        // Not read-only yet: the directories for the hierarchies are made in it.
        let board = tmpfs(1 << 16, 0o755, attributes & !sys::MOUNT_ATTR_RDONLY)?;
        self.attach(&board, target, Symlinks::Refuse)?;
        for controllers in hierarchies {
            let options: Vec<CString> =
                controllers.iter().filter_map(|name| CString::new(name.as_bytes()).ok()).collect();
            let options: Vec<(&CStr, Option<&CStr>)> = options.iter().map(|name| (name.as_c_str(), None)).collect();
            let mount = fresh(c"cgroup", &options, attributes)?;
            let place = tree::place(&board, Path::new(&controllers.join(",")), Kind::Dir, Symlinks::Refuse)?;
            sys::move_mount(mount.as_fd(), place.as_fd())?;
            // Programs look for each controller under its own name.
            for name in controllers.iter().filter(|_| controllers.len() > 1) {
                symlinkat(controllers.join(",").as_str(), &board, name.as_str())?;
            }
        }
        if attributes & sys::MOUNT_ATTR_RDONLY != 0 {
            sys::mount_restrict(board.as_fd(), sys::MOUNT_ATTR_RDONLY, Recursion::One)?;
        }
        Ok(())
    }

    fn dev(&self, target: &Path, attributes: u64, devices: &[PathBuf]) -> io::Result<()> {
        let dev = tmpfs(1 << 16, 0o755, attributes)?;
        self.attach(&dev, target, Symlinks::Refuse)?;
        for (name, major, minor) in DEVICES {
            let source = host(&format!("/dev/{name}"))?;
            if sys::device_of(&source)? != (libc::S_IFCHR, libc::makedev(major, minor)) {
                return Err(errno(libc::ENODEV));
            }
            bind_device(&dev, Path::new(name), &source)?;
        }
        for name in devices {
            let source = host(&Path::new("/dev").join(name))?;
            if !matches!(sys::device_of(&source)?.0, libc::S_IFCHR | libc::S_IFBLK) {
                return Err(errno(libc::ENODEV));
            }
            bind_device(&dev, name, &source)?;
        }
        for (name, leads_to) in LINKS {
            symlinkat(leads_to, &dev, name)?;
        }
        Ok(mkdirat(&dev, "pts", Mode::from_bits_truncate(0o755))?)
    }

    fn devpts(&self, target: &Path, attributes: u64) -> io::Result<()> {
        let usual: [(&CStr, Option<&CStr>); 3] =
            [(c"mode", Some(c"0620")), (c"ptmxmode", Some(c"0666")), (c"gid", Some(TTY_GROUP))];
        let devpts = fresh(c"devpts", &usual, attributes).or_else(|_| fresh(c"devpts", &usual[..2], attributes))?;
        self.attach(&devpts, target, Symlinks::Refuse)
    }

    /// Through the devpts that was mounted just now: an image's `/dev/pts/0` or `/dev/console` is never looked at.
    fn open_terminal(&mut self, size: WindowSize) -> io::Result<()> {
        let root = self.root()?;
        let (master, peer) = terminal_in(root, size)?;
        let dev = tree::open(root, Path::new("/dev"), Symlinks::Refuse)?;
        bind_device(&dev, Path::new("console"), &peer)?;
        self.terminal = Some((master, peer));
        Ok(())
    }

    fn read_only(&self, path: &Path) -> io::Result<()> {
        let Some(place) = present(tree::open(self.root()?, path, Symlinks::Follow))? else { return Ok(()) };
        let copy = sys::open_tree(place.as_fd(), c"", Recursion::Tree)?;
        sys::mount_restrict(copy.as_fd(), sys::MOUNT_ATTR_RDONLY, Recursion::Tree)?;
        sys::move_mount(copy.as_fd(), place.as_fd())
    }

    /// With our own verified null device, never the container's: CVE-2025-31133.
    fn mask(&mut self, path: &Path) -> io::Result<()> {
        let Some(place) = present(tree::open(self.root()?, path, Symlinks::Follow))? else { return Ok(()) };
        if sys::device_of(&place)?.0 == libc::S_IFDIR {
            let empty = fresh(c"tmpfs", &[(c"nr_inodes", Some(c"2"))], HIDDEN)?;
            return sys::move_mount(empty.as_fd(), place.as_fd());
        }
        if self.null.is_none() {
            self.null = Some(crate::rootfs::open_null()?);
        }
        let null = self.null.as_ref().ok_or_else(|| errno(libc::ENODEV))?;
        let mask = sys::open_tree(null.as_fd(), c"", Recursion::One)?;
        sys::mount_restrict(mask.as_fd(), HIDDEN & !sys::MOUNT_ATTR_NODEV, Recursion::One)?;
        sys::move_mount(mask.as_fd(), place.as_fd())
    }

    fn pivot(&self) -> io::Result<()> {
        fchdir(self.root()?)?;
        sys::pivot_root_here()?;
        // The old root is now stacked below us at the same place; take it away with all its mounts.
        umount2(".", MntFlags::MNT_DETACH)?;
        Ok(chdir("/")?)
    }

    /// With the root and everything on it as a copy that is attached nowhere, so that the host's own mounts stay as they are.
    /// It lives as long as somebody has it as the root.
    fn return_mounts(&mut self) -> io::Result<()> {
        let root = sys::open_tree(host("/")?.as_fd(), c"", Recursion::Tree)?;
        setns(self.host.take().ok_or_else(|| errno(libc::EBADF))?, CloneFlags::CLONE_NEWNS)?;
        if !detached_mounts_last()? {
            // The container would run without its volumes, masked paths and read-only paths.
            return Err(errno(libc::EOPNOTSUPP));
        }
        fchdir(&root)?;
        Ok(chroot(".")?)
    }
}

/// Whether a tree that is attached nowhere keeps its mounts once its descriptor is closed. Linux 6.18 does, 7.3 does not.
fn detached_mounts_last() -> io::Result<bool> {
    let open = |dir: &OwnedFd, path: &str| openat(dir, path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty());
    let tree = sys::open_tree(host("/")?.as_fd(), c"", Recursion::Tree)?;
    let top = open(&tree, ".")?;
    drop(tree);
    Ok(open(&top, "proc/version").is_ok())
}

/// Through a procfs that nobody else has mounted anything on.
fn sysctl(name: &str, value: &str) -> io::Result<()> {
    let proc = fresh(c"proc", &[], 0)?;
    let path = PathBuf::from("sys").join(name.replace('.', "/"));
    let file = tree::open_with(&proc, &path, OFlag::O_WRONLY, Symlinks::Refuse)?;
    File::from(file).write_all(value.as_bytes())
}

/// A terminal for a program that joins: through the container's devpts, if that is what it claims to be.
pub(super) fn joined_terminal(size: WindowSize) -> Result<(OwnedFd, OwnedFd), StepError> {
    let open = || terminal_in(&host("/")?, size);
    open().at(|| String::from("open a terminal"))
}

fn terminal_in(root: impl AsFd, size: WindowSize) -> io::Result<(OwnedFd, OwnedFd)> {
    let devpts = tree::open(root, Path::new("/dev/pts"), Symlinks::Refuse)?;
    if fstatfs(&devpts)?.filesystem_type().0 != DEVPTS_MAGIC {
        return Err(errno(libc::ENODEV));
    }
    new_terminal(&devpts, Path::new("ptmx"), size)
}

fn new_terminal(devpts: &OwnedFd, ptmx: &Path, size: WindowSize) -> io::Result<(OwnedFd, OwnedFd)> {
    let master = tree::open_with(devpts, ptmx, OFlag::O_RDWR | OFlag::O_NOCTTY, Symlinks::Refuse)?;
    if sys::device_of(&master)? != (libc::S_IFCHR, libc::makedev(5, 2)) {
        return Err(errno(libc::ENODEV));
    }
    let peer = sys::pty_peer(master.as_fd())?;
    sys::set_window_size(peer.as_fd(), size.rows, size.columns)?;
    Ok((master, peer))
}

fn bind_device(dev: &OwnedFd, name: &Path, source: &OwnedFd) -> io::Result<()> {
    let place = tree::place(dev, name, Kind::File, Symlinks::Refuse)?;
    let device = sys::open_tree(source.as_fd(), c"", Recursion::One)?;
    sys::mount_restrict(device.as_fd(), sys::MOUNT_ATTR_NOSUID | sys::MOUNT_ATTR_NOEXEC, Recursion::One)?;
    sys::move_mount(device.as_fd(), place.as_fd())
}

/// A place of the host, seen from before the pivot.
fn host(path: &(impl AsRef<Path> + ?Sized)) -> io::Result<OwnedFd> {
    Ok(openat(AT_FDCWD, path.as_ref(), OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?)
}

fn tmpfs(size_bytes: u64, mode: u32, attributes: u64) -> io::Result<OwnedFd> {
    let size = CString::new(size_bytes.to_string())?;
    let mode = CString::new(format!("{mode:o}"))?;
    fresh(c"tmpfs", &[(c"size", Some(&size)), (c"mode", Some(&mode))], attributes)
}

fn fresh(kind: &CStr, options: &[(&CStr, Option<&CStr>)], attributes: u64) -> io::Result<OwnedFd> {
    let context = sys::fsopen(kind)?;
    for (key, value) in options {
        match value {
            Some(value) => sys::fsconfig_string(context.as_fd(), key, value)?,
            None => sys::fsconfig_flag(context.as_fd(), key)?,
        }
    }
    sys::fsmount(context.as_fd(), attributes)
}

/// A path that the kernel or the image does not have needs no hiding.
fn present(opened: io::Result<OwnedFd>) -> io::Result<Option<OwnedFd>> {
    match opened {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => Ok(None),
        other => other.map(Some),
    }
}

fn errno(number: i32) -> io::Error {
    io::Error::from_raw_os_error(number)
}
