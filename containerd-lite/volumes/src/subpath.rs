//! Directories of a volume that jobs mount on their own.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::PoisonError;

use host_types::{ApiError, Code, VolumeName};
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::{Gid, Uid, fchownat};

use super::Volumes;

impl Volumes {
    /// Create the missing directories of a relative path in a volume, for this user and group. Links never lead out of the volume.
    pub fn ensure_subpath(&self, name: &VolumeName, path: &str, owner: (u32, u32)) -> Result<(), ApiError> {
        let _nobody_copies = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        make(&self.path(name), path, owner).map_err(|error| {
            let code = if error == Errno::ENOSPC { Code::DiskFull } else { Code::StartFailed };
            ApiError::new(code, format!("create the directory {path} in its volume: {}", error.desc()))
        })
    }
}

fn make(volume: &Path, path: &str, (uid, gid): (u32, u32)) -> nix::Result<()> {
    let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let root = open(volume, flags | OFlag::O_DIRECTORY, Mode::empty())?;
    let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let inside = |path: &str| -> nix::Result<OwnedFd> {
        // The kernel gives up on `..` in a link while something is renamed.
        let mut tries = (0..100).map(|_| openat2(&root, path, OpenHow::new().flags(flags).resolve(resolve)));
        tries.find(|opened| !matches!(opened, Err(Errno::EAGAIN))).unwrap_or(Err(Errno::EAGAIN))
    };
    let mut parent = String::from(".");
    for name in path.split('/') {
        let above = inside(&parent)?;
        match mkdirat(&above, name, Mode::from_bits_truncate(0o755)) {
            Err(Errno::EEXIST) => {}
            made => {
                made?;
                fchownat(
                    &above,
                    name,
                    Some(Uid::from_raw(uid)),
                    Some(Gid::from_raw(gid)),
                    AtFlags::AT_SYMLINK_NOFOLLOW,
                )?;
            }
        }
        parent = format!("{parent}/{name}");
    }
    inside(&parent).map(drop)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn directories_are_made_inside_the_volume_whatever_its_links() {
        let dir = testkit::TempDir::new("subpath");
        let (volume, outside) = (dir.path().join("volume"), dir.path().join("outside"));
        [&volume, &outside].into_iter().for_each(|path| fs::create_dir(path).unwrap());
        let owner = (Uid::effective().as_raw(), Gid::effective().as_raw());
        for _ in 0..2 {
            make(&volume, "a/b", owner).unwrap();
        }
        assert!(volume.join("a/b").is_dir());
        for (name, target) in [("absolute", outside.as_path()), ("up", Path::new("../outside"))] {
            std::os::unix::fs::symlink(target, volume.join(name)).unwrap();
            assert_eq!(make(&volume, &format!("{name}/new"), owner), Err(Errno::ENOENT));
        }
        assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
    }
}
