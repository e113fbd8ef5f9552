//! Copies single files out of layers, with their owners, modes and times.

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use data_dir::disk;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

/// Bytes copied between checks of free space.
const SPACE_CHECK_BYTES: u64 = 64 << 20;

/// Give a directory or a regular file the owner and mode of another.
pub(crate) fn attributes(source: &Metadata, target: &Path) -> io::Result<()> {
    lchown(target, Some(source.uid()), Some(source.gid()))?;
    fs::set_permissions(target, fs::Permissions::from_mode(source.mode() & 0o7777))
}

/// Copy a file, a symbolic link or a whiteout to a path that does not exist. Fails before the disk's reserve is used.
pub(crate) fn file(source: &Path, metadata: &Metadata, target: &Path) -> io::Result<()> {
    if metadata.is_symlink() {
        symlink(fs::read_link(source)?, target)?;
        return lchown(target, Some(metadata.uid()), Some(metadata.gid()));
    }
    if !metadata.is_file() {
        return Ok(mknod(target, SFlag::S_IFCHR, Mode::empty(), makedev(0, 0))?);
    }
    let mut content = File::open(source)?;
    let mut copy = File::options().write(true).create_new(true).mode(0o600).open(target)?;
    loop {
        disk::check_tenant_reserve(target).map_err(|full| io::Error::new(io::ErrorKind::StorageFull, full))?;
        if io::copy(&mut content.by_ref().take(SPACE_CHECK_BYTES), &mut copy)? < SPACE_CHECK_BYTES {
            break;
        }
    }
    copy.set_modified(metadata.modified()?)?;
    attributes(metadata, target)
}
