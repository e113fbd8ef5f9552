//! The attributes that every copy of a volume's files keeps: owner, mode, times, ACLs and `user.` attributes.
//!
//! Snapshots, forks, backups and seeds get them through `copy`, and moves through `transfer`.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::AsFd;

use data_dir::limits::USER_RANGE;
use nix::dir::Dir;
use nix::fcntl::AtFlags;
use nix::sys::stat::{FileStat, Mode, UtimensatFlags, fchmod, fstat, futimens, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, fchown, fchownat};
use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// The kernel's limit for the value of an extended attribute, and for the list of their names.
const XATTR_BYTES: usize = 64 << 10;

const ACL_PREFIX: &[u8] = b"system.posix_acl_";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Attributes {
    uid: u32,
    gid: u32,
    mode: u32,
    accessed: (i64, i64),
    modified: (i64, i64),
    extended: Vec<(CString, Vec<u8>)>,
}

impl Attributes {
    /// The attributes of a symlink or a FIFO.
    pub(super) fn of_stat(stat: &FileStat) -> Attributes {
        Attributes {
            uid: stat.st_uid,
            gid: stat.st_gid,
            mode: stat.st_mode,
            accessed: (stat.st_atime, stat.st_atime_nsec),
            modified: (stat.st_mtime, stat.st_mtime_nsec),
            extended: Vec::new(),
        }
    }

    /// The attributes of an open file or directory.
    pub(super) fn read(file: &impl AsFd) -> io::Result<Attributes> {
        let mut attributes = Attributes::of_stat(&fstat(file)?);
        for name in extended_names(file)? {
            let mut buffer = vec![0_u8; XATTR_BYTES];
            let len = match fgetxattr(file, name.as_c_str(), &mut buffer[..]) {
                Ok(len) => len,
                Err(Errno::NODATA) => continue,
                Err(error) => return Err(error.into()),
            };
            attributes.extended.push((name, buffer[..len].to_vec()));
        }
        Ok(attributes)
    }

    /// The size of the values of the extended attributes.
    pub(super) fn extended_bytes(&self) -> usize {
        self.extended.iter().map(|(_, value)| value.len()).sum()
    }

    /// The attributes as the job saw them whose ids start at `user_base` on the host.
    pub(super) fn inside(mut self, user_base: u32) -> Attributes {
        let inside = |id: u32| id.checked_sub(user_base).filter(|id| *id < USER_RANGE).unwrap_or(id);
        for (_, acl) in self.extended.iter_mut().filter(|(name, _)| name.as_bytes().starts_with(ACL_PREFIX)) {
            // A version of four bytes, and then entries of eight that end in an id.
            for id in acl.as_chunks_mut().0.iter_mut().skip(2).step_by(2) {
                *id = inside(u32::from_le_bytes(*id)).to_le_bytes();
            }
        }
        Attributes { uid: inside(self.uid), gid: inside(self.gid), ..self }
    }

    /// Set them on an open entry, in the order in which none undoes another.
    pub(super) fn apply(&self, file: &impl AsFd) -> io::Result<()> {
        fchown(file, Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid)))?;
        // A new entry may have inherited an ACL that its source lacks.
        for name in extended_names(file)? {
            fremovexattr(file, name.as_c_str())?;
        }
        for (name, value) in self.extended.iter().filter(|(name, _)| is_copied(name.as_bytes())) {
            fsetxattr(file, name.as_c_str(), value, XattrFlags::empty())?;
        }
        fchmod(file, Mode::from_bits_truncate(self.mode))?;
        Ok(futimens(file, &time(self.accessed), &time(self.modified))?)
    }

    /// Set them on a symlink, which cannot be opened and has no mode.
    pub(super) fn apply_to_symlink(&self, dir: &Dir, name: &CStr) -> io::Result<()> {
        let uid = Uid::from_raw(self.uid);
        fchownat(dir, name, Some(uid), Some(Gid::from_raw(self.gid)), AtFlags::AT_SYMLINK_NOFOLLOW)?;
        Ok(utimensat(dir, name, &time(self.accessed), &time(self.modified), UtimensatFlags::NoFollowSymlink)?)
    }
}

fn time((seconds, nanoseconds): (i64, i64)) -> TimeSpec {
    TimeSpec::new(seconds, nanoseconds)
}

/// Whether an extended attribute belongs to the job. Labels and capabilities belong to the host.
fn is_copied(name: &[u8]) -> bool {
    name.starts_with(b"user.") || name.starts_with(ACL_PREFIX)
}

fn extended_names(file: &impl AsFd) -> io::Result<Vec<CString>> {
    // Most files have none, and need no large buffer. No name fits into one byte.
    if matches!(flistxattr(file, &mut [0_u8; 1][..]), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Vec::new());
    }
    let mut list = vec![0_u8; XATTR_BYTES];
    let len = flistxattr(file, &mut list[..])?;
    let names = list[..len].split(|byte| *byte == 0).filter(|name| is_copied(name));
    Ok(names.filter_map(|name| CString::new(name).ok()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_in_an_acl_are_shifted_like_the_owner() {
        let with_ids = |id: u32| {
            let acl = [2, 0x0006_0001, u32::MAX, 0x0006_0002, id].map(u32::to_le_bytes).concat();
            let extended = vec![(c"system.posix_acl_access".into(), acl), (c"user.note".into(), vec![7; 20])];
            Attributes { uid: id, gid: id, mode: 0o600, accessed: (0, 0), modified: (0, 0), extended }
        };
        let base = 0x0006_0000;
        assert_eq!(format!("{:?}", with_ids(base + 33).inside(base)), format!("{:?}", with_ids(33)));
    }
}
