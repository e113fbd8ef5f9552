//! Unpacks an untrusted tar into a directory.
//!
//! [`image::archive`] validates each entry. Every name is opened below the directory by `openat2` with
//! `RESOLVE_IN_ROOT`, so symlinks cannot escape it, even if they change concurrently. The set-uid and set-gid bits
//! of files and all extended attributes are dropped: jobs gain no privileges from them, and on the host they would apply to other users.
//!
//! Whiteouts in image layers are converted to the overlayfs format after all other entries, because they apply only to
//! lower layers, whatever their order in the tar. Devices and FIFOs in images are skipped: a job has its own `/dev`,
//! and a device node created here would refer to a host device. Entries that depend on lower layers are returned as [`Needs`].

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use data_dir::disk::DiskError;
use host_types::job::LayerForm;
use image::archive::{self, ArchiveError, Entry, Kind, Name, TarLimits, Whiteout};
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::{Mode, SFlag, futimens, makedev, mkdirat, mknodat};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat};

use super::needs::Needs;
use crate::limits::{NEEDS_BYTES_MAX, USER_RANGE, WHITEOUT_BYTES_MAX};

/// Bytes written between checks of free space.
const SPACE_CHECK_BYTES: u64 = 64 << 20;
/// The space that an entry takes besides its contents, so that empty files cannot fill a disk unnoticed.
const ENTRY_BYTES: u64 = 4096;
/// The most bytes after a tar's end marker that are decompressed.
const PADDING_BYTES_MAX: u64 = 16 << 20;
/// The owner of files whose uid is outside a job's id range.
const NOBODY: u32 = 65_534;

/// Failure to unpack a tar.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The archive is corrupt, too large, or has forbidden entries.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The disk has too little free space.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// An entry cannot be created.
    #[error("create {name:?}")]
    Make {
        /// Its name.
        name: String,
        /// The OS error.
        source: io::Error,
    },
}

struct Unpacker<'a> {
    root: OwnedFd,
    form: LayerForm,
    purpose: Purpose,
    /// The bytes written, with a block for each entry.
    bytes: u64,
    check_space: &'a dyn Fn() -> Result<(), DiskError>,
    /// Names of whiteouts, and their bytes together.
    whiteouts: Vec<Vec<u8>>,
    whiteout_bytes: usize,
    /// The root's path as the kernel reports it.
    root_path: PathBuf,
    needs: Needs,
    needs_bytes: usize,
}

/// Unpack a plain or compressed tar into the empty directory `dir`.
///
/// # Errors
/// The caller must remove the partial result.
pub(super) fn unpack(
    content: &mut dyn Read,
    dir: &Path,
    form: LayerForm,
    limits: TarLimits,
    check_space: &dyn Fn() -> Result<(), DiskError>,
) -> Result<Needs, UnpackError> {
    unpack_with(content, dir, (form, Purpose::Layer), limits, check_space)
}

/// Unpack a tar of any size as the files of a volume.
pub(crate) fn unpack_volume(
    content: &mut dyn Read,
    dir: &Path,
    check_space: &dyn Fn() -> Result<(), DiskError>,
) -> Result<(), UnpackError> {
    let limits = TarLimits { entries: u64::MAX, bytes: u64::MAX };
    unpack_with(content, dir, (LayerForm::Plain, Purpose::Volume), limits, check_space).map(drop)
}

/// The use of a tar. A volume gets the owner and the mode of the entry `./`, and its tar must be complete: it has no digest.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Layer,
    Volume,
}

/// A reader that remembers whether it has reached its end.
struct Watched<R> {
    content: R,
    has_ended: bool,
}

impl<R: Read> Read for Watched<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(out)?;
        self.has_ended |= count == 0 && !out.is_empty();
        Ok(count)
    }
}

impl<R: Read> Watched<R> {
    /// Fail if the tar had no end marker, and read on to the checksum of its compression.
    fn finish(&mut self) -> io::Result<()> {
        if self.has_ended {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it is empty or cut short"));
        }
        io::copy(&mut self.take(PADDING_BYTES_MAX), &mut io::sink()).map(drop)
    }
}

fn unpack_with(
    content: &mut dyn Read,
    dir: &Path,
    (form, purpose): (LayerForm, Purpose),
    limits: TarLimits,
    check_space: &dyn Fn() -> Result<(), DiskError>,
) -> Result<Needs, UnpackError> {
    let make = |source: nix::Error| UnpackError::Make { name: ".".to_owned(), source: source.into() };
    let root = nix::fcntl::open(dir, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty());
    let root = root.map_err(make)?;
    nix::sys::stat::fchmodat(
        AT_FDCWD,
        dir,
        Mode::from_bits_truncate(0o755),
        nix::sys::stat::FchmodatFlags::FollowSymlink,
    )
    .map_err(make)?;
    let content = image::decode::decoded(content).map_err(|source| ArchiveError::Read { source })?;
    let mut plain = Watched { content, has_ended: false };
    let root_path = path_of(&root).map_err(make)?;
    let mut unpacker = Unpacker {
        root,
        form,
        purpose,
        bytes: 0,
        check_space,
        whiteouts: Vec::new(),
        whiteout_bytes: 0,
        root_path,
        needs: Needs::default(),
        needs_bytes: 0,
    };
    match form {
        LayerForm::Plain => archive::read(&mut plain, limits, |entry| unpacker.entry(entry))?,
        LayerForm::Image => archive::read_layer(&mut plain, limits, |entry| unpacker.entry(entry))?,
    }
    if purpose == Purpose::Volume {
        plain.finish().map_err(|source| ArchiveError::Read { source })?;
    }
    unpacker.hide()?;
    Ok(unpacker.needs)
}

fn path_of(file: &OwnedFd) -> nix::Result<PathBuf> {
    nix::fcntl::readlink(format!("/proc/self/fd/{}", file.as_raw_fd()).as_str()).map(PathBuf::from)
}

fn as_path(bytes: &[u8]) -> PathBuf {
    OsString::from_vec(bytes.to_vec()).into()
}

fn failed(name: &Name<'_>) -> impl Fn(nix::Error) -> UnpackError {
    let name = name.text();
    move |error| UnpackError::Make { name: name.clone(), source: error.into() }
}

/// A path relative to the root.
fn relative(parts: &[&[u8]]) -> Vec<u8> {
    [&[&b"."[..]], parts].concat().join(&b'/')
}

impl Unpacker<'_> {
    fn entry(&mut self, entry: &mut Entry<'_>) -> Result<(), UnpackError> {
        let name = entry.name.clone();
        let is_image = self.form == LayerForm::Image;
        if is_image && let Some(whiteout) = name.whiteout()? {
            return self.remember(&name, whiteout);
        }
        let Some((parents, last)) = name.split() else {
            return match (&entry.kind, self.purpose) {
                (Kind::Directory, Purpose::Volume) => self.directory(&name, &self.root, b".", entry.mode, owner(entry)),
                (Kind::Directory, Purpose::Layer) => Ok(()),
                _ => Err(name.refuse("names no file").into()),
            };
        };
        self.count(ENTRY_BYTES)?;
        let parent = self.make_parents(&name, parents)?;
        self.settle(&name, &parent, last)?;
        let owner = owner(entry);
        match entry.kind.clone() {
            Kind::Directory => self.directory(&name, &parent, last, entry.mode, owner),
            Kind::File => self.file(&name, &parent, last, entry, owner),
            Kind::Symlink(target) => {
                self.clear(&name, &parent, last)?;
                symlinkat(target, &parent, last).map_err(failed(&name))?;
                fchownat(&parent, last, Some(owner.0), Some(owner.1), AtFlags::AT_SYMLINK_NOFOLLOW)
                    .map_err(failed(&name))
            }
            Kind::HardLink(target) => self.hard_link(&name, &parent, last, &target),
            // The entry is skipped, but still replaces an earlier one of that name.
            Kind::Device | Kind::Pipe if is_image => self.clear(&name, &parent, last),
            Kind::Device => Err(name.refuse("is a device").into()),
            Kind::Pipe => Err(name.refuse("is a pipe").into()),
        }
    }

    /// Count bytes that are about to be written, and check the free space at intervals.
    fn count(&mut self, bytes: u64) -> Result<(), DiskError> {
        let before = self.bytes;
        self.bytes += bytes;
        if before / SPACE_CHECK_BYTES == self.bytes / SPACE_CHECK_BYTES { Ok(()) } else { (self.check_space)() }
    }

    fn open_in_root(&self, path: &[u8], flags: OFlag) -> nix::Result<OwnedFd> {
        let how = OpenHow::new()
            .flags(flags | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS | ResolveFlag::RESOLVE_NO_XDEV);
        openat2(&self.root, path, how)
    }

    /// The path of an entry in the layer, without the links that its name went through.
    fn real_path(&self, name: &Name<'_>, parent: &OwnedFd, last: &[u8]) -> Result<PathBuf, UnpackError> {
        let parent = path_of(parent).map_err(failed(name))?;
        let parent = parent.strip_prefix(&self.root_path).map_err(|_| failed(name)(nix::Error::EXDEV))?;
        Ok(parent.join(as_path(last)))
    }

    /// Count a path that is added to the needs.
    fn needed(&mut self, path: PathBuf) -> Result<PathBuf, UnpackError> {
        self.needs_bytes += path.as_os_str().len();
        if self.needs_bytes > NEEDS_BYTES_MAX {
            let limit = NEEDS_BYTES_MAX as u64;
            return Err(ArchiveError::TooLarge { limit, unit: "bytes of names that depend on lower layers" }.into());
        }
        Ok(path)
    }

    /// A later entry makes an earlier one of its name independent of lower layers.
    fn settle(&mut self, name: &Name<'_>, parent: &OwnedFd, last: &[u8]) -> Result<(), UnpackError> {
        if self.needs_bytes > 0 {
            let path = self.real_path(name, parent, last)?;
            self.needs.implied.remove(&path);
            self.needs.links.remove(&path);
        }
        Ok(())
    }

    /// The directory of these components, made where missing.
    fn make_parents(&mut self, name: &Name<'_>, parents: &[&[u8]]) -> Result<OwnedFd, UnpackError> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY;
        match self.open_in_root(&relative(parents), flags) {
            Err(nix::Error::ENOENT) => {}
            other => return other.map_err(failed(name)),
        }
        for depth in 0..parents.len() {
            let above = self.open_in_root(&relative(&parents[..depth]), flags).map_err(failed(name))?;
            if matches!(self.open_in_root(&relative(&parents[..=depth]), flags), Err(nix::Error::ENOENT)) {
                let mode = implied_mode(&parents[..=depth]);
                mkdirat(&above, parents[depth], Mode::from_bits_truncate(0o700)).map_err(failed(name))?;
                let made = open_directory(&above, parents[depth]).map_err(failed(name))?;
                nix::sys::stat::fchmod(&made, Mode::from_bits_truncate(mode)).map_err(failed(name))?;
                if self.form == LayerForm::Image {
                    let path = self.needed(self.real_path(name, &above, parents[depth])?)?;
                    self.needs.implied.insert(path);
                }
            }
        }
        self.open_in_root(&relative(parents), flags).map_err(failed(name))
    }

    /// Remove an earlier entry of this name, unless it is a non-empty directory.
    fn clear(&self, name: &Name<'_>, parent: &OwnedFd, last: &[u8]) -> Result<(), UnpackError> {
        match unlinkat(parent, last, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(nix::Error::ENOENT) => Ok(()),
            Err(nix::Error::EISDIR) => unlinkat(parent, last, UnlinkatFlags::RemoveDir).map_err(failed(name)),
            Err(error) => Err(failed(name)(error)),
        }
    }

    fn directory(
        &self,
        name: &Name<'_>,
        parent: &OwnedFd,
        last: &[u8],
        mode: u32,
        owner: (Uid, Gid),
    ) -> Result<(), UnpackError> {
        let dir = match open_directory(parent, last) {
            Ok(dir) => dir,
            Err(nix::Error::ENOENT | nix::Error::ENOTDIR | nix::Error::ELOOP) => {
                self.clear(name, parent, last)?;
                mkdirat(parent, last, Mode::from_bits_truncate(0o700)).map_err(failed(name))?;
                open_directory(parent, last).map_err(failed(name))?
            }
            Err(error) => return Err(failed(name)(error)),
        };
        fchown(&dir, Some(owner.0), Some(owner.1)).map_err(failed(name))?;
        // On a directory the sticky bit protects files and the set-gid bit passes on the group. Neither grants anything.
        let mode = Mode::from_bits_truncate(mode & 0o3777);
        nix::sys::stat::fchmod(&dir, mode).map_err(failed(name))
    }

    fn file(
        &mut self,
        name: &Name<'_>,
        parent: &OwnedFd,
        last: &[u8],
        entry: &mut Entry<'_>,
        owner: (Uid, Gid),
    ) -> Result<(), UnpackError> {
        self.clear(name, parent, last)?;
        let how = OpenHow::new()
            .flags(OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC)
            .mode(Mode::from_bits_truncate(0o600))
            .resolve(ResolveFlag::RESOLVE_BENEATH);
        let mut file = File::from(openat2(parent, last, how).map_err(failed(name))?);
        self.copy(name, entry, &mut file)?;
        fchown(&file, Some(owner.0), Some(owner.1)).map_err(failed(name))?;
        nix::sys::stat::fchmod(&file, Mode::from_bits_truncate(entry.mode & 0o777)).map_err(failed(name))?;
        // Interpreters compare the times of sources and of what they compiled from them.
        let time = TimeSpec::new(i64::try_from(entry.mtime).unwrap_or(0), 0);
        futimens(&file, &time, &time).map_err(failed(name))
    }

    fn copy(&mut self, name: &Name<'_>, entry: &mut Entry<'_>, file: &mut File) -> Result<(), UnpackError> {
        let mut buffer = [0; 32 * 1024];
        loop {
            let count = entry.read(&mut buffer).map_err(|source| ArchiveError::Read { source })?;
            if count == 0 {
                return Ok(());
            }
            self.count(count as u64)?;
            let written = file.write_all(&buffer[..count]);
            written.map_err(|source| UnpackError::Make { name: name.text(), source })?;
        }
    }

    fn hard_link(
        &mut self,
        name: &Name<'_>,
        parent: &OwnedFd,
        last: &[u8],
        target: &Name<'_>,
    ) -> Result<(), UnpackError> {
        let found = self.open_in_root(&relative(target.parts()), OFlag::O_PATH | OFlag::O_NOFOLLOW);
        if self.form == LayerForm::Image && matches!(found, Err(nix::Error::ENOENT)) {
            self.clear(name, parent, last)?;
            let target = as_path(&target.parts().join(&b'/'));
            let target = self.needed(self.needs.links.get(&target).cloned().unwrap_or(target))?;
            let link = self.needed(self.real_path(name, parent, last)?)?;
            self.needs.links.insert(link, target);
            return Ok(());
        }
        let found = found.map_err(failed(name))?;
        let kind = nix::sys::stat::fstat(&found).map_err(failed(name))?.st_mode & libc::S_IFMT;
        if kind == libc::S_IFDIR {
            return Err(name.refuse("links to a directory").into());
        }
        self.clear(name, parent, last)?;
        // Link by descriptor, so that the checked file is the linked one.
        let by_descriptor = format!("/proc/self/fd/{}", found.as_fd().as_raw_fd());
        linkat(AT_FDCWD, by_descriptor.as_str(), parent, last, AtFlags::AT_SYMLINK_FOLLOW).map_err(failed(name))
    }

    fn remember(&mut self, name: &Name<'_>, whiteout: Whiteout<'_>) -> Result<(), UnpackError> {
        if whiteout == Whiteout::Note {
            return Ok(());
        }
        let whole = name.parts().join(&b'/');
        self.whiteout_bytes += whole.len();
        if self.whiteout_bytes > WHITEOUT_BYTES_MAX {
            let limit = WHITEOUT_BYTES_MAX as u64;
            return Err(ArchiveError::TooLarge { limit, unit: "bytes of names that it hides" }.into());
        }
        self.whiteouts.push(whole);
        Ok(())
    }

    /// Write the whiteouts in overlayfs format.
    fn hide(&mut self) -> Result<(), UnpackError> {
        for whole in std::mem::take(&mut self.whiteouts) {
            let name = Name::parse(&whole)?;
            let Some((parents, _)) = name.split() else { continue };
            match name.whiteout()? {
                // overlayfs has no such mark for its root.
                Some(Whiteout::Opaque) if parents.is_empty() => self.needs.hides_all = true,
                Some(Whiteout::Opaque) => {
                    let dir = self.make_parents(&name, parents)?;
                    self.hide_below(&name, &dir, b".")?;
                }
                Some(Whiteout::Hides(hidden)) => {
                    let parent = self.make_parents(&name, parents)?;
                    match mknodat(&parent, hidden, SFlag::S_IFCHR, Mode::empty(), makedev(0, 0)) {
                        // This layer has an entry of that name. Only a directory would merge with lower layers.
                        Err(nix::Error::EEXIST) => {
                            self.settle(&name, &parent, hidden)?;
                            self.hide_below(&name, &parent, hidden)?;
                        }
                        made => made.map_err(failed(&name))?,
                    }
                }
                Some(Whiteout::Note) | None => {}
            }
        }
        Ok(())
    }

    fn hide_below(&self, name: &Name<'_>, parent: &OwnedFd, last: &[u8]) -> Result<(), UnpackError> {
        match open_directory(parent, last) {
            Ok(dir) => {
                runtime::hide_lower(dir.as_fd()).map_err(|source| UnpackError::Make { name: name.text(), source })
            }
            Err(nix::Error::ENOTDIR | nix::Error::ELOOP) => Ok(()),
            Err(error) => Err(failed(name)(error)),
        }
    }
}

/// The mode of a parent directory without an entry of its own. It applies if no lower layer has the directory, so
/// directories that programs rely on get their conventional mode.
fn implied_mode(parts: &[&[u8]]) -> u32 {
    match relative(parts).as_slice() {
        b"./tmp" | b"./var/tmp" => 0o1777,
        b"./root" => 0o700,
        _ => 0o755,
    }
}

/// Open a subdirectory without following symlinks.
fn open_directory(parent: &OwnedFd, last: &[u8]) -> nix::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH);
    openat2(parent, last, how)
}

fn owner(entry: &Entry<'_>) -> (Uid, Gid) {
    let bounded = |id: Option<u64>| match id.and_then(|id| u32::try_from(id).ok()) {
        Some(id) if id < USER_RANGE => id,
        _ => NOBODY,
    };
    (Uid::from_raw(bounded(entry.uid)), Gid::from_raw(bounded(entry.gid)))
}
