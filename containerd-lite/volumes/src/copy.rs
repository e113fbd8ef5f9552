//! The copier of trees within a host. A tree may be in use: each further pass copies only the changes. It may also be a stack
//! of layers, which are copied over one another.
//!
//! The tree is untrusted: names are resolved in open directories, and symlinks are copied, not followed. Holes, hard links, FIFOs
//! and `Attributes` are preserved, and blocks are shared where the file system supports it (through `io::copy`). Sockets and
//! devices are skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsFd;

use data_dir::tree::{self, TreeError, is_dir, kind};
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, fstatat, mkdirat};
use nix::unistd::{UnlinkatFlags, Whence, linkat, lseek, mkfifoat, symlinkat, unlinkat};
use stdx::IntoTree as _;

use super::attributes::Attributes;
use crate::limits::COPY_STEP_BYTES;

/// A file may have been replaced by a FIFO, so the open must not block.
const READ: OFlag = OFlag::O_RDONLY.union(OFlag::O_NOFOLLOW).union(OFlag::O_NONBLOCK).union(OFlag::O_CLOEXEC);

/// Failure to copy a tree.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The tree cannot be read.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// An entry cannot be created.
    #[error("copy {name:?}")]
    Make {
        /// Its name, without its directory.
        name: String,
        /// The OS error.
        source: io::Error,
    },
    /// The progress callback cancelled the copy: no space, a timeout, or a disconnected client.
    #[error("the copy was cancelled")]
    GivenUp,
}

/// Progress of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Bytes of files that were written.
    pub bytes: u64,
    /// Entries visited.
    pub entries: u64,
}

/// Returns whether to continue; called for each entry and after each chunk of a large file.
pub type Watch<'a> = dyn FnMut(Copied) -> bool + 'a;

/// State carried between copy passes.
#[derive(Debug, Default)]
pub struct Rounds {
    /// Entries changed before this second are already copied. `None` in the first pass.
    pub(crate) since: Option<i64>,
    /// Inodes of directories and their copies. A directory that has replaced another must be copied in full.
    dirs: BTreeMap<u64, u64>,
    /// Set if each pass copies a layer, whose whiteouts remove entries: the first of the host's ids that its job had, or 0.
    layer_user_base: Option<u32>,
}

impl Rounds {
    /// The state for copying layers, lowest first.
    pub(super) fn of_layers(user_base: u32) -> Rounds {
        Rounds { layer_user_base: Some(user_base), ..Rounds::default() }
    }

    fn attributes(&self, of_source: Attributes) -> Attributes {
        of_source.inside(self.layer_user_base.unwrap_or(0))
    }

    /// Give an open copy the attributes of its open source.
    fn finish(&self, source: &impl AsFd, copy: &impl AsFd, name: &CStr) -> Result<(), CopyError> {
        // With these options of overlayfs, the content is in a lower layer, perhaps under another name.
        let has = |name| rustix::fs::fgetxattr(source, name, &mut [0_u8; 0][..]).is_ok();
        if self.layer_user_base.is_some() && (has("trusted.overlay.metacopy") || has("trusted.overlay.redirect")) {
            return Err(make(name)(io::Error::other(
                "this host's overlayfs has `metacopy` or `redirect_dir` turned on",
            )));
        }
        Attributes::read(source).and_then(|attributes| self.attributes(attributes).apply(copy)).map_err(make(name))
    }

    /// Whether a directory is copied into the one that has its name in the copy.
    fn continues(&self, source: &Dir, inodes: (u64, u64)) -> bool {
        let mut value = [0_u8; 1];
        match self.layer_user_base {
            Some(_) => {
                rustix::fs::fgetxattr(source, c"trusted.overlay.opaque", &mut value[..]).is_err() || value != *b"y"
            }
            None => self.dirs.get(&inodes.0) == Some(&inodes.1),
        }
    }
}

struct Copy<'a, 'w> {
    /// The top of the new tree.
    top: &'a Dir,
    rounds: &'a mut Rounds,
    copied: Copied,
    /// Files that have several names: by number, where in the new tree they are first, and their number there.
    links: BTreeMap<u64, (CString, u64)>,
    /// Where in the tree this is.
    place: Vec<u8>,
    watch: &'a mut Watch<'w>,
}

/// Make the directory `to` like the directory `from`.
pub fn copy(from: Dir, to: &Dir, rounds: &mut Rounds, watch: &mut Watch<'_>) -> Result<Copied, CopyError> {
    let mut copy = Copy::new(to, rounds, watch);
    let top = Dir::openat(to, c".", OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty()).map_err(make(c"."))?;
    copy.tree(from, top)?;
    Ok(copy.copied)
}

/// Copy the regular file `name` of `from` into `to`.
pub(super) fn copy_file(
    (from, name): (&Dir, &CString),
    to: &Dir,
    rounds: &mut Rounds,
    watch: &mut Watch<'_>,
) -> Result<(), CopyError> {
    Copy::new(to, rounds, watch).file(from, to, name)
}

fn make<E: Into<io::Error>>(name: &CStr) -> impl Fn(E) -> CopyError {
    move |error| CopyError::Make { name: name.to_string_lossy().into_owned(), source: error.into() }
}

/// A directory that is being copied.
struct Level {
    from: Dir,
    to: Dir,
    names: std::vec::IntoIter<CString>,
    name: CString,
    /// Where [`Copy::place`] ends for it.
    place: usize,
}

impl<'a, 'w> Copy<'a, 'w> {
    fn new(top: &'a Dir, rounds: &'a mut Rounds, watch: &'a mut Watch<'w>) -> Self {
        Copy { top, rounds, copied: Copied::default(), links: BTreeMap::new(), place: Vec::new(), watch }
    }

    /// Iterative, because the tree's owner controls its depth and could overflow the stack.
    fn tree(&mut self, from: Dir, to: Dir) -> Result<(), CopyError> {
        let mut levels = vec![self.level(from, to, c".".to_owned())?];
        loop {
            let depth = levels.len();
            let Some(level) = levels.last_mut() else { return Ok(()) };
            self.place.truncate(level.place);
            let Some(name) = level.names.next() else {
                // After its entries, which change its time and would inherit its ACL.
                self.rounds.finish(&level.from, &level.to, &level.name)?;
                levels.pop();
                continue;
            };
            self.copied.entries += 1;
            self.go_on()?;
            let stat = match fstatat(&level.from, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW) {
                Ok(stat) => stat,
                // The entry has vanished.
                Err(Errno::ENOENT) => continue,
                Err(error) => return Err(make(&name)(error)),
            };
            self.place.extend_from_slice(name.as_bytes());
            if !is_dir(&stat) {
                self.entry(&level.from, &level.to, &name, &stat)?;
            } else if let Some((below, new)) = enter(level, &name, &stat, (depth, self.rounds))? {
                self.place.push(b'/');
                let level = self.level(below, new, name)?;
                levels.push(level);
            }
        }
    }

    /// Enter a directory, first removing entries that the source lacks.
    fn level(&mut self, mut from: Dir, mut to: Dir, name: CString) -> Result<Level, CopyError> {
        let names = tree::names(&mut from)?;
        if self.rounds.since.is_some() {
            let wanted: BTreeSet<&CString> = names.iter().into_set();
            for gone in tree::names(&mut to)?.iter().filter(|name| !wanted.contains(name)) {
                remove(&to, gone)?;
            }
        }
        Ok(Level { from, to, names: names.into_iter(), name, place: self.place.len() })
    }

    fn go_on(&mut self) -> Result<(), CopyError> {
        if (self.watch)(self.copied) { Ok(()) } else { Err(CopyError::GivenUp) }
    }

    /// Anything but a directory.
    fn entry(&mut self, from: &Dir, to: &Dir, name: &CString, stat: &FileStat) -> Result<(), CopyError> {
        let there = make_room(to, name, stat)?;
        let is_done = there.is_some() && self.rounds.since.is_some_and(|since| stat.st_ctime < since);
        if kind(stat) == SFlag::S_IFREG && stat.st_nlink > 1 {
            return self.linked(from, to, name, stat, there.filter(|_| is_done));
        }
        if is_done {
            return Ok(());
        }
        if there.is_some() {
            remove(to, name)?;
        }
        let attributes = self.rounds.attributes(Attributes::of_stat(stat));
        match kind(stat) {
            SFlag::S_IFREG => self.file(from, to, name),
            SFlag::S_IFLNK => {
                let target = match readlinkat(from, name.as_c_str()) {
                    Ok(target) => target,
                    Err(Errno::ENOENT | Errno::EINVAL) => return Ok(()),
                    Err(error) => return Err(make(name)(error)),
                };
                symlinkat(target.as_os_str(), to, name.as_c_str()).map_err(make(name))?;
                attributes.apply_to_symlink(to, name).map_err(make(name))
            }
            SFlag::S_IFIFO => {
                mkfifoat(to, name.as_c_str(), Mode::S_IRUSR).map_err(make(name))?;
                attributes
                    .apply(&openat(to, name.as_c_str(), READ, Mode::empty()).map_err(make(name))?)
                    .map_err(make(name))
            }
            // A layer's whiteout is a device.
            _ => Ok(()),
        }
    }

    /// A file that has other names, which may be in this tree.
    fn linked(
        &mut self,
        from: &Dir,
        to: &Dir,
        name: &CString,
        stat: &FileStat,
        done: Option<FileStat>,
    ) -> Result<(), CopyError> {
        let first = self.links.get(&stat.st_ino).cloned();
        if let (Some((_, number)), Some(there)) = (&first, &done)
            && *number == there.st_ino
        {
            return Ok(());
        }
        if first.is_some() || done.is_none() {
            match unlinkat(to, name.as_c_str(), UnlinkatFlags::NoRemoveDir) {
                Ok(()) | Err(Errno::ENOENT) => {}
                Err(error) => return Err(make(name)(error)),
            }
            let link = |first: &CString| linkat(self.top, first.as_c_str(), to, name.as_c_str(), AtFlags::empty());
            // A name that is too long for one call is a file of its own.
            if first.as_ref().is_none_or(|(first, _)| link(first).is_err()) {
                self.file(from, to, name)?;
            }
        }
        if first.is_none()
            && let Ok(place) = CString::new(self.place.clone())
            && let Ok(made) = fstatat(to, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW)
        {
            self.links.insert(stat.st_ino, (place, made.st_ino));
        }
        Ok(())
    }

    fn file(&mut self, from: &Dir, to: &Dir, name: &CString) -> Result<(), CopyError> {
        let failed = make(name);
        let source = match openat(from, name.as_c_str(), READ, Mode::empty()) {
            Ok(source) => source,
            // Gone, or a link or a socket by now.
            Err(Errno::ENOENT | Errno::ELOOP | Errno::ENXIO) => return Ok(()),
            Err(error) => return Err(failed(error)),
        };
        let stat = fstat(&source).map_err(&failed)?;
        if kind(&stat) != SFlag::S_IFREG {
            return Ok(());
        }
        let write = OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let target = openat(to, name.as_c_str(), write, Mode::S_IRUSR | Mode::S_IWUSR).map_err(&failed)?;
        let target = File::from(target);
        let length = u64::try_from(stat.st_size).unwrap_or(0);
        target.set_len(length).map_err(make(name))?;
        let source = File::from(source);
        self.content(&source, &target, length, name)?;
        self.rounds.finish(&source, &target, name)
    }

    /// All but the holes.
    fn content(&mut self, source: &File, target: &File, length: u64, name: &CString) -> Result<(), CopyError> {
        let failed = make(name);
        let mut at = 0;
        while at < length {
            let begin = match lseek(source, i64::try_from(at).unwrap_or(i64::MAX), Whence::SeekData) {
                Ok(begin) => begin,
                Err(Errno::ENXIO) => return Ok(()),
                // A file system without holes.
                Err(Errno::EINVAL) => i64::try_from(at).unwrap_or(i64::MAX),
                Err(error) => return Err(failed(error)),
            };
            let end = lseek(source, begin, Whence::SeekHole).ok().and_then(|end| u64::try_from(end).ok());
            at = u64::try_from(begin).unwrap_or(length);
            let end = end.unwrap_or(length).min(length);
            while at < end {
                let piece = (end - at).min(COPY_STEP_BYTES);
                let copied = piece_of(source, target, at, piece).map_err(make(name))?;
                if copied == 0 {
                    // It has become shorter.
                    return Ok(());
                }
                at += copied;
                self.copied.bytes += copied;
                self.go_on()?;
            }
        }
        Ok(())
    }
}

/// Stat the destination entry, removing it if its type differs.
fn make_room(to: &Dir, name: &CString, stat: &FileStat) -> Result<Option<FileStat>, CopyError> {
    let there = fstatat(to, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW).ok();
    if there.is_some_and(|there| kind(&there) != kind(stat)) {
        remove(to, name)?;
        return Ok(None);
    }
    Ok(there)
}

/// A directory below one, and its copy. None when it is gone by now.
fn enter(
    level: &Level,
    name: &CString,
    stat: &FileStat,
    (depth, rounds): (usize, &mut Rounds),
) -> Result<Option<(Dir, Dir)>, CopyError> {
    let there = make_room(&level.to, name, stat)?;
    let Some(below) = tree::enter(&level.from, name, depth)? else { return Ok(None) };
    if !there.is_some_and(|there| rounds.continues(&below, (stat.st_ino, there.st_ino))) {
        if there.is_some() {
            remove(&level.to, name)?;
        }
        mkdirat(&level.to, name.as_c_str(), Mode::S_IRWXU).map_err(make(name))?;
    }
    let Some(new) = tree::enter(&level.to, name, depth)? else { return Ok(None) };
    rounds.dirs.insert(stat.st_ino, fstat(&new).map_err(make(name))?.st_ino);
    Ok(Some((below, new)))
}

/// The kernel copies, and shares blocks where the file system can.
fn piece_of(mut source: &File, mut target: &File, at: u64, piece: u64) -> io::Result<u64> {
    source.seek(SeekFrom::Start(at))?;
    target.seek(SeekFrom::Start(at))?;
    io::copy(&mut source.take(piece), &mut target)
}

/// Remove a name of the new tree with all below it.
fn remove(dir: &Dir, name: &CString) -> Result<(), CopyError> {
    tree::remove(dir, name).map_err(make(name))
}

#[cfg(test)]
mod tests;
