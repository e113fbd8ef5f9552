//! Walks file trees that a hostile user may change concurrently. Every name is resolved relative to its open parent
//! directory, and symlinks are never followed.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, RenameFlags, renameat2};
use nix::sys::stat::{FileStat, Mode, SFlag, fstatat};
use nix::unistd::{UnlinkatFlags, unlinkat};

use crate::limits::TREE_DEPTH_MAX;

/// How directories are opened: never through a link.
const DIR: OFlag = OFlag::O_RDONLY.union(OFlag::O_DIRECTORY).union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// Failure to walk a tree.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// A system call failed.
    #[error("read {name:?}")]
    Read {
        /// The name, without its directory.
        name: String,
        /// The OS error.
        source: io::Error,
    },
    /// The tree is too deep: each level needs an open descriptor.
    #[error("directories are nested deeper than {TREE_DEPTH_MAX}")]
    TooDeep,
}

fn failed(name: &str) -> impl FnOnce(nix::Error) -> TreeError {
    let name = name.to_owned();
    move |error| TreeError::Read { name, source: error.into() }
}

/// The disk usage in bytes of everything below `path`. Files that vanish during the walk are skipped.
///
/// # Errors
/// If the directory cannot be opened or is nested too deeply.
pub fn size(path: &Path) -> Result<u64, TreeError> {
    usage(path).map(|usage| usage.bytes)
}

/// The share of a disk that a tree uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Allocated bytes.
    pub bytes: u64,
    /// Files of any type.
    pub inodes: u64,
}

/// Like [`size`], with the number of inodes.
pub fn usage(path: &Path) -> Result<Usage, TreeError> {
    /// The unit in which the names of one file share its inode.
    const WHOLE: u64 = 1 << 20;
    let level = |mut dir: Dir| names(&mut dir).map(|names| (dir, names.into_iter()));
    let mut bytes = 0;
    let mut inodes = 0_u64;
    let mut levels = vec![level(open(path)?)?];
    // Iterative, because the tree's owner controls its depth and could overflow the stack.
    loop {
        let depth = levels.len();
        let Some((dir, names)) = levels.last_mut() else { return Ok(Usage { bytes, inodes: inodes.div_ceil(WHOLE) }) };
        let Some(name) = names.next() else {
            levels.pop();
            continue;
        };
        let Ok(stat) = fstatat(&*dir, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW) else { continue };
        // A file with several names is counted once if all of them are here.
        #[allow(clippy::useless_conversion, reason = "st_nlink has 32 bits on arm64")]
        let names = if is_dir(&stat) { 1 } else { u64::from(stat.st_nlink.max(1)) };
        bytes += u64::try_from(stat.st_blocks).unwrap_or(0) * 512 / names;
        inodes += WHOLE / names;
        if is_dir(&stat)
            && let Some(below) = enter(dir, &name, depth)?
        {
            levels.push(level(below)?);
        }
    }
}

/// The directory that a walk begins with.
pub fn open(path: &Path) -> Result<Dir, TreeError> {
    Dir::open(path, DIR, Mode::empty()).map_err(failed(&path.to_string_lossy()))
}

/// A directory at this depth below the top, where its own are at 1. None when it is gone or something else by now.
pub fn enter(dir: &Dir, name: &CString, depth: usize) -> Result<Option<Dir>, TreeError> {
    if depth > TREE_DEPTH_MAX {
        return Err(TreeError::TooDeep);
    }
    match Dir::openat(dir, name.as_c_str(), DIR, Mode::empty()) {
        Ok(below) => Ok(Some(below)),
        Err(nix::Error::ENOENT | nix::Error::ENOTDIR | nix::Error::ELOOP) => Ok(None),
        Err(error) => Err(failed(&name.to_string_lossy())(error)),
    }
}

/// The entries of a directory.
pub fn names(dir: &mut Dir) -> Result<Vec<CString>, TreeError> {
    let mut names = Vec::new();
    for entry in dir.iter() {
        let name = entry.map_err(failed("."))?.file_name().to_owned();
        if !matches!(name.as_bytes(), b"." | b"..") {
            names.push(name);
        }
    }
    Ok(names)
}

/// Remove `name` in an open directory recursively. Succeeds if it does not exist.
///
/// Nested directories are moved up first, so a tenant cannot defeat the removal by exceeding the stack or the open file limit.
pub fn remove(dir: &impl AsFd, name: &CStr) -> io::Result<()> {
    let mut serial = 0_u64;
    while !unlink(dir, name)? {
        let mut top = Dir::openat(dir, name, DIR, Mode::empty())?;
        let up = top.as_fd().try_clone_to_owned()?;
        let mut did_something = false;
        for entry in top.iter() {
            let entry = entry?;
            let inner = entry.file_name();
            if matches!(inner.to_bytes(), b"." | b"..") {
                continue;
            }
            did_something = true;
            if unlink(&up, inner)? {
                continue;
            }
            let mut below = Dir::openat(&up, inner, DIR, Mode::empty())?;
            let from = below.as_fd().try_clone_to_owned()?;
            for entry in below.iter() {
                let entry = entry?;
                let deep = entry.file_name();
                while !matches!(deep.to_bytes(), b"." | b"..") && !unlink(&from, deep)? {
                    serial += 1;
                    let free = CString::new(format!("removed-{serial}"))?;
                    match renameat2(&from, deep, &up, free.as_c_str(), RenameFlags::RENAME_NOREPLACE) {
                        Ok(()) => break,
                        Err(Errno::EEXIST) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            unlink(&up, inner)?;
        }
        if !did_something {
            // The kernel reports a non-empty directory but lists no entries.
            return Err(Errno::ENOTEMPTY.into());
        }
    }
    Ok(())
}

/// Remove a file or an empty directory. Whether it is gone: if not, it is a directory that has something in it.
fn unlink(dir: &impl AsFd, name: &CStr) -> io::Result<bool> {
    match unlinkat(dir, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => return Ok(true),
        Err(Errno::EISDIR) => {}
        Err(error) => return Err(error.into()),
    }
    match unlinkat(dir, name, UnlinkatFlags::RemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(true),
        Err(Errno::ENOTEMPTY | Errno::EEXIST) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// The type of a file.
pub fn kind(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT
}

/// Whether a file is a directory.
pub fn is_dir(stat: &FileStat) -> bool {
    kind(stat) == SFlag::S_IFDIR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_counts_what_is_there_and_nothing_that_links_lead_to() {
        let dir = testkit::TempDir::new("tree");
        let tree = dir.path().join("tree");
        std::fs::create_dir_all(tree.join("a/b")).unwrap();
        std::fs::write(dir.path().join("outside"), vec![1; 10 << 20]).unwrap();
        std::os::unix::fs::symlink(dir.path(), tree.join("a/out")).unwrap();
        std::fs::write(tree.join("a/b/file"), vec![1; 1 << 20]).unwrap();
        std::fs::hard_link(tree.join("a/b/file"), tree.join("again")).unwrap();
        std::fs::File::create(tree.join("hole")).unwrap().set_len(1 << 30).unwrap();
        let bytes = size(&tree).unwrap();
        assert!((1 << 20..2 << 20).contains(&bytes), "{bytes}");
        assert_eq!(usage(&tree).unwrap().inodes, 5, "two directories, a link and two files");
    }

    /// So many directories below one another, each with a file and a directory more.
    fn nest(top: &Path, depth: usize) {
        let mut at = open(top).unwrap();
        for _ in 0..depth {
            nix::sys::stat::mkdirat(&at, "d", Mode::S_IRWXU).unwrap();
            nix::sys::stat::mkdirat(&at, "removed-1", Mode::empty()).unwrap();
            nix::unistd::symlinkat("/", &at, "root").unwrap();
            at = Dir::openat(&at, "d", DIR, Mode::empty()).unwrap();
        }
    }

    /// On a stack as the threads have that do this.
    fn on_a_small_stack<T: Send + 'static>(body: impl FnOnce() -> T + Send + 'static) -> T {
        os::thread::spawn("small", body).unwrap().join().unwrap()
    }

    #[test]
    fn depth_has_an_end() {
        let dir = testkit::TempDir::new("deep");
        let top = dir.path().to_path_buf();
        nest(&top, TREE_DEPTH_MAX);
        on_a_small_stack(move || {
            size(&top).unwrap();
            nix::sys::stat::mkdirat(open(&top).unwrap(), "over", Mode::S_IRWXU).unwrap();
            std::fs::rename(top.join("d"), top.join("over/d")).unwrap();
            assert!(matches!(size(&top), Err(TreeError::TooDeep)));
        });
    }

    #[test]
    fn any_depth_can_be_removed() {
        let dir = testkit::TempDir::new("bottomless");
        let top = dir.path().join("top");
        std::fs::create_dir(&top).unwrap();
        nest(&top, 20_000);
        on_a_small_stack({
            let top = top.clone();
            move || crate::disk::remove_tree(&top).unwrap()
        });
        assert!(!top.exists());
        crate::disk::remove_tree(&top).unwrap();
    }
}
