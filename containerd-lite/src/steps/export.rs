//! Writes the upper directory of an overlay as the tar of an image layer.
//!
//! Whiteouts and opaque directories become `.wh.` entries, and owners become the ids that the step saw. Sockets, named pipes
//! and extended attributes are left out, as they are when a layer is unpacked. Each file is removed once it is read, so that
//! the disk never holds a large layer twice.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use data_dir::tree;
use data_encoding::HEXLOWER;
use host_types::units::format_size;
use host_types::{ApiError, Code, Digest, Fault};
use nix::dir::Dir;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstatat};
use nix::unistd::{UnlinkatFlags, unlinkat};
use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};

use super::changes::Start;
use crate::layers::TarLimits;

#[cfg(test)]
mod tests;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &str = ".wh..wh..opq";

/// The summary of a layer's tar.
#[derive(Debug)]
pub(crate) struct Summary {
    /// The digest of everything but the times.
    pub(crate) content: Digest,
    pub(crate) entries: u64,
    pub(crate) file_bytes: u64,
}

/// A directory that is being read.
struct Level {
    dir: Dir,
    path: PathBuf,
    names: std::vec::IntoIter<CString>,
    /// The directory's own entry, while it is only the way to a mount point. It is written when something in it is.
    unwritten: Option<FileStat>,
}

struct Writer<'a, 'out> {
    tar: tar::Builder<&'out mut dyn Write>,
    start: &'a Start,
    limits: TarLimits,
    /// The first name of each file that has several, by inode.
    links: BTreeMap<u64, PathBuf>,
    content: Sha256,
    entries: u64,
    file_bytes: u64,
}

fn failed(error: impl std::error::Error) -> ApiError {
    ApiError::new(Code::LayerFailed, format!("read the step's changes: {}", os::text::chain(&error)))
}

/// Writes the changes in `upper`, which no process may be using.
pub(crate) fn write(upper: &Path, start: &Start, limits: TarLimits, out: &mut dyn Write) -> Result<Summary, ApiError> {
    let tar = tar::Builder::new(out);
    let mut writer =
        Writer { tar, start, limits, links: BTreeMap::new(), content: Sha256::new(), entries: 0, file_bytes: 0 };
    let mut levels = vec![level(tree::open(upper).map_err(failed)?, PathBuf::new(), None)?];
    while let Some(current) = levels.last_mut() {
        let Some(name) = current.names.next() else {
            levels.pop();
            continue;
        };
        let stat = fstatat(&current.dir, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW).map_err(failed)?;
        let path = current.path.join(OsStr::from_bytes(name.as_bytes()));
        if name.as_bytes().starts_with(WHITEOUT) {
            let text =
                format!("a layer cannot hold /{}: names that start with .wh. mark deleted files", path.display());
            return Err(Fault::BuildFailed.error(os::text::plain(&text)));
        }
        let is_mount_point = start.mount_points.get(&stat.st_ino) == Some(&(stat.st_mode, stat.st_uid, stat.st_gid));
        if !is_mount_point {
            for above in &mut levels {
                above.unwritten.take().map_or(Ok(()), |stat| writer.directory(above, &stat))?;
            }
        }
        let depth = levels.len();
        let dir = &levels[depth - 1].dir;
        if !tree::is_dir(&stat) {
            if !is_mount_point {
                writer.entry(dir, &name, &path, &stat)?;
            }
        } else if let Some(below) = tree::enter(dir, &name, depth).map_err(failed)? {
            let below = level(below, path, is_mount_point.then_some(stat))?;
            if !is_mount_point {
                writer.directory(&below, &stat)?;
            }
            levels.push(below);
        }
    }
    writer.tar.finish().map_err(failed)?;
    let content = Digest::parse(&HEXLOWER.encode(&writer.content.finalize())).expect("a SHA-256 is a digest");
    Ok(Summary { content, entries: writer.entries, file_bytes: writer.file_bytes })
}

fn level(mut dir: Dir, path: PathBuf, unwritten: Option<FileStat>) -> Result<Level, ApiError> {
    let mut names = tree::names(&mut dir).map_err(failed)?;
    names.sort();
    Ok(Level { dir, path, names: names.into_iter(), unwritten })
}

impl Writer<'_, '_> {
    /// Counts an entry, and returns its header.
    fn header(&mut self, path: &Path, kind: EntryType, stat: &FileStat, size: u64) -> Result<Header, ApiError> {
        self.entries += 1;
        self.file_bytes = self.file_bytes.saturating_add(size);
        if self.entries > self.limits.entries {
            return Err(Fault::SlugTooLarge.error(format!("the step wrote more than {} files", self.limits.entries)));
        }
        if self.file_bytes > self.limits.bytes {
            return Err(
                Fault::SlugTooLarge.error(format!("the step wrote more than {}", format_size(self.limits.bytes)))
            );
        }
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(stat.st_mode & 0o7777);
        header.set_uid(stat.st_uid.saturating_sub(self.start.user_base).into());
        header.set_gid(stat.st_gid.saturating_sub(self.start.user_base).into());
        header.set_size(size);
        self.content.update(header.as_bytes());
        self.text(path);
        header.set_mtime(u64::try_from(stat.st_mtime).unwrap_or(0));
        Ok(header)
    }

    fn text(&mut self, path: &Path) {
        self.content.update(path.as_os_str().as_bytes());
        self.content.update([0]);
    }

    fn empty(&mut self, path: &Path, kind: EntryType, stat: &FileStat) -> Result<(), ApiError> {
        let mut header = self.header(path, kind, stat, 0)?;
        self.tar.append_data(&mut header, path, io::empty()).map_err(failed)
    }

    fn link(&mut self, path: &Path, kind: EntryType, stat: &FileStat, target: &Path) -> Result<(), ApiError> {
        let mut header = self.header(path, kind, stat, 0)?;
        self.text(target);
        // The tar crate would normalize a short target, and `dir/` or `a//b` must stay as it is.
        match header.set_link_name_literal(target.as_os_str().as_bytes()) {
            Ok(()) => self.tar.append_data(&mut header, path, io::empty()),
            Err(_) => self.tar.append_link(&mut header, path, target),
        }
        .map_err(failed)
    }

    fn directory(&mut self, level: &Level, stat: &FileStat) -> Result<(), ApiError> {
        self.empty(&level.path, EntryType::Directory, stat)?;
        let mut value = [0; 1];
        match rustix::fs::fgetxattr(&level.dir, c"trusted.overlay.opaque", &mut value[..]) {
            Ok(1) if value == *b"y" => self.empty(&level.path.join(OPAQUE), EntryType::Regular, stat),
            _ => Ok(()),
        }
    }

    /// Writes and removes an entry that is not a directory.
    fn entry(&mut self, dir: &Dir, name: &CStr, path: &Path, stat: &FileStat) -> Result<(), ApiError> {
        let whiteout = path.with_file_name(OsStr::from_bytes(&[WHITEOUT, name.to_bytes()].concat()));
        match tree::kind(stat) {
            SFlag::S_IFREG => match self.links.get(&stat.st_ino).cloned() {
                Some(first) => self.link(path, EntryType::Link, stat, &first)?,
                None => self.file(dir, name, path, stat)?,
            },
            SFlag::S_IFLNK => {
                let target = readlinkat(dir, name).map_err(failed)?;
                self.link(path, EntryType::Symlink, stat, target.as_ref())?;
            }
            // A whiteout, or a special file that may have replaced a file of a lower layer.
            _ => self.empty(&whiteout, EntryType::Regular, stat)?,
        }
        unlinkat(dir, name, UnlinkatFlags::NoRemoveDir).map_err(failed)
    }

    fn file(&mut self, dir: &Dir, name: &CStr, path: &Path, stat: &FileStat) -> Result<(), ApiError> {
        if stat.st_nlink > 1 {
            self.links.insert(stat.st_ino, path.to_owned());
        }
        let size = u64::try_from(stat.st_size).unwrap_or(u64::MAX);
        let mut header = self.header(path, EntryType::Regular, stat, size)?;
        let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let file = File::from(openat(dir, name, flags, Mode::empty()).map_err(failed)?);
        let content = Hashed { content: file.take(size), hash: &mut self.content };
        self.tar.append_data(&mut header, path, io::BufReader::with_capacity(128 << 10, content)).map_err(failed)
    }
}

/// A reader that adds its content to a hash.
struct Hashed<'a, R> {
    content: R,
    hash: &'a mut Sha256,
}

impl<R: Read> Read for Hashed<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(out)?;
        self.hash.update(&out[..count]);
        Ok(count)
    }
}
