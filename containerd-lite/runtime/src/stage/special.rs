//! Files that containers need below the new root besides mounts: device nodes, directories, symlinks, and a tmpfs initialized with a
//! copy of the directory that it covers. Every operation starts at a descriptor and follows no symlink of the image.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{FchmodatFlags, FileStat, Mode, SFlag, fchmodat, fstatat, mkdirat, mknodat, umask};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchownat, symlinkat, unlinkat};

use super::tree::{self, Kind, Symlinks};
use crate::limits::COPY_DEPTH_MAX;
use crate::plan::Device;
use crate::spec::Directory;

/// Create a device node, replacing any that the image has there.
///
/// The node is created with its final mode: the directory may be a volume shared with another container, which could
/// replace the new name with a symlink before a chmod.
pub(super) fn device(root: impl AsFd, device: &Device) -> io::Result<()> {
    let (parent, name) = parent_of(root, &device.path)?;
    let before = umask(Mode::empty());
    let made = make_device(&parent, name, device);
    umask(before);
    if made? == Found::There {
        return Ok(());
    }
    let (uid, gid) = (Uid::from_raw(device.uid), Gid::from_raw(device.gid));
    Ok(fchownat(&parent, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)?)
}

/// Whether a device was made, or was there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    There,
}

fn make_device(parent: &OwnedFd, name: &Path, device: &Device) -> nix::Result<Found> {
    let kind = SFlag::from_bits_truncate(device.mode);
    let permissions = Mode::from_bits_truncate(device.mode);
    let number = libc::makedev(device.major, device.minor);
    match mknodat(parent, name, kind, permissions, number) {
        Err(Errno::EEXIST) => {
            let there = fstatat(parent, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
            if there.st_mode & libc::S_IFMT == device.mode & libc::S_IFMT && there.st_rdev == number {
                return Ok(Found::There);
            }
            unlinkat(parent, name, UnlinkatFlags::NoRemoveDir)?;
            mknodat(parent, name, kind, permissions, number)
        }
        made => made,
    }
    .map(|()| Found::Nothing)
}

/// Make a directory with its owner, unless something is there.
pub(super) fn directory(root: impl AsFd, directory: &Directory) -> io::Result<()> {
    let (parent, name) = parent_of(root, &directory.path)?;
    mkdirat(&parent, name, Mode::from_bits_truncate(0o755))?;
    let uid = Uid::from_raw(directory.uid);
    Ok(fchownat(&parent, name, Some(uid), Some(Gid::from_raw(directory.gid)), AtFlags::AT_SYMLINK_NOFOLLOW)?)
}

/// Make a symlink unless something is there.
pub(super) fn link(root: impl AsFd, path: &Path, leads_to: &str) -> io::Result<()> {
    let (parent, name) = parent_of(root, path)?;
    match symlinkat(leads_to, &parent, name) {
        Ok(()) | Err(Errno::EEXIST) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

fn parent_of(root: impl AsFd, path: &Path) -> io::Result<(OwnedFd, &Path)> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::from_raw_os_error(libc::EINVAL));
    };
    Ok((tree::place(root, parent, Kind::Dir, Symlinks::Follow)?, Path::new(name)))
}

/// Copy directories, files and links; devices, sockets and pipes stay behind.
pub(super) fn copy_tree(from: impl AsFd, to: impl AsFd) -> io::Result<()> {
    copy(from, to, 0)
}

fn copy(from: impl AsFd, to: impl AsFd, depth: u32) -> io::Result<()> {
    if depth > COPY_DEPTH_MAX {
        return Err(io::Error::from_raw_os_error(libc::ELOOP));
    }
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW;
    let mut listing = Dir::openat(from.as_fd(), ".", flags, Mode::empty())?;
    for entry in listing.iter() {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let stat = fstatat(&from, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let mode = Mode::from_bits_truncate(stat.st_mode);
        match stat.st_mode & libc::S_IFMT {
            libc::S_IFDIR => {
                mkdirat(&to, name, Mode::S_IRWXU)?;
                let open = |at: BorrowedFd<'_>| openat(at, name, flags, Mode::empty());
                copy(open(from.as_fd())?, open(to.as_fd())?, depth + 1)?;
            }
            libc::S_IFREG => copy_file(&from, &to, name)?,
            libc::S_IFLNK => symlinkat(readlinkat(&from, name)?.as_os_str(), &to, name)?,
            _ => continue,
        }
        own(&to, name, &stat)?;
        if stat.st_mode & libc::S_IFMT != libc::S_IFLNK {
            fchmodat(&to, name, mode, FchmodatFlags::FollowSymlink)?;
        }
    }
    Ok(())
}

fn copy_file(from: impl AsFd, to: impl AsFd, name: &CStr) -> io::Result<()> {
    // It was a plain file a moment ago; a pipe that took its place must not hold us up.
    let read = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let write = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
    let mut source = File::from(openat(from, name, read, Mode::empty())?);
    let mut copy = File::from(openat(to, name, write, Mode::S_IRUSR | Mode::S_IWUSR)?);
    io::copy(&mut source, &mut copy).map(drop)
}

fn own(to: impl AsFd, name: &CStr, stat: &FileStat) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid));
    match fchownat(to, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW) {
        // An owner that the user namespace does not map.
        Ok(()) | Err(Errno::EINVAL) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
