//! Creates the files of a `COPY` or an `ADD` at their destination.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown, fchown, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::sys::time::TimeSpec;

use super::at;
use crate::core::mode::{self, Target};
use crate::core::select::Role;
use crate::limits::{ID_MAX, LINKS_MAX};

/// The directories that every job gets from its host. Their contents in a source are not copied.
const KERNEL_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];

/// The owner of files whose own id a job does not have.
const NOBODY: u32 = 65_534;

/// A file of a source.
pub(super) struct Item<'a> {
    pub(super) content: Content<'a>,
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    /// The time of the last change, in Unix seconds.
    pub(super) modified: i64,
}

impl Item<'_> {
    pub(super) fn is_directory(&self) -> bool {
        matches!(self.content, Content::Directory)
    }
}

pub(super) enum Content<'a> {
    File(&'a mut dyn Read),
    Directory,
    Symlink(PathBuf),
    /// Another name for the item that was installed under this name.
    HardLink(PathBuf),
}

pub(super) struct Installer<'a> {
    pub(super) destination: PathBuf,
    /// Whether the destination is written as a directory.
    pub(super) is_directory: bool,
    /// The ids of `--chown`.
    pub(super) owner: Option<(u32, u32)>,
    /// The argument of `--chmod`.
    pub(super) mode: Option<&'a str>,
    /// The directories that are known to exist. Most items have the parent of the one before.
    pub(super) known: BTreeSet<PathBuf>,
}

/// Follows the links at the end of a path, also if the last one leads to nothing yet.
fn followed(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { break };
        path.pop();
        path.push(target);
    }
    path
}

/// Creates the missing directories of a path with the mode 755.
pub(super) fn create_directories(path: &Path, (uid, gid): (u32, u32)) -> Result<(), String> {
    let mut missing = vec![followed(path)];
    while let Some(path) = missing.last().cloned() {
        match fs::create_dir(&path) {
            Ok(()) => chown(&path, Some(uid), Some(gid)).map_err(at("set the owner of", &path))?,
            Err(_) if path.is_dir() => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound && missing.len() < 4_096 => {
                missing.push(followed(path.parent().unwrap_or(Path::new("/"))));
                continue;
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(format!("{} is needed as a directory, but is a file", path.display()));
            }
            Err(error) => return Err(at("create", &path)(error)),
        }
        missing.pop();
    }
    Ok(())
}

impl Installer<'_> {
    pub(super) fn install(&mut self, role: Role, name: &Path, item: Item<'_>) -> Result<(), String> {
        let path = match role {
            Role::Root if self.is_directory || self.destination.is_dir() => {
                return self.directories(&self.destination.clone());
            }
            Role::File if self.is_directory || self.destination.is_dir() => self.destination.join(name),
            Role::Root | Role::File => followed(&self.destination),
            Role::Inside => self.destination.join(name),
        };
        if let Some(top) = KERNEL_DIRECTORIES.into_iter().find(|top| path.starts_with(top)) {
            return match self.destination.starts_with(top) {
                true => Err(format!("nothing can be copied to {top}, which every job gets from its host")),
                false => Ok(()),
            };
        }
        self.directories(path.parent().unwrap_or(&path))?;
        let in_range = |id: u32| if id <= ID_MAX { id } else { NOBODY };
        let (uid, gid) = self.owner.unwrap_or((in_range(item.owner.0), in_range(item.owner.1)));
        let mode = |target| {
            let changed = self.mode.and_then(|change| mode::apply(change, item.mode & 0o7777, target));
            Permissions::from_mode(changed.unwrap_or(item.mode & 0o7777))
        };
        let created = match item.content {
            // A link such as /lib stays a link, and the directory that it leads to keeps its owner and mode.
            Content::Directory if path.is_symlink() && path.is_dir() => Ok(()),
            Content::Directory => {
                let made = if path.is_dir() { Ok(()) } else { replace(&path, || fs::create_dir(&path)) };
                made.and_then(|()| chown(&path, Some(uid), Some(gid)))
                    .and_then(|()| fs::set_permissions(&path, mode(Target::Directory)))
            }
            Content::File(content) => {
                replace(&path, || File::options().write(true).create_new(true).mode(0o600).open(&path)).and_then(
                    |mut file| {
                        io::copy(content, &mut file)?;
                        fchown(&file, Some(uid), Some(gid))?;
                        file.set_permissions(mode(Target::File))?;
                        let time = TimeSpec::new(item.modified, 0);
                        Ok(nix::sys::stat::futimens(&file, &time, &time)?)
                    },
                )
            }
            Content::Symlink(target) => {
                // It may replace a link that a known directory was reached through.
                self.known.clear();
                replace(&path, || symlink(&target, &path)).and_then(|()| lchown(&path, Some(uid), Some(gid)))
            }
            Content::HardLink(first) if first == name => Ok(()),
            Content::HardLink(first) => replace(&path, || fs::hard_link(self.destination.join(&first), &path)),
        };
        created.map_err(|error| match error.kind() {
            io::ErrorKind::IsADirectory => format!("{} is a directory, which a file cannot replace", path.display()),
            _ => at("create", &path)(error),
        })
    }

    fn directories(&mut self, path: &Path) -> Result<(), String> {
        if !self.known.contains(path) {
            create_directories(path, self.owner.unwrap_or((0, 0)))?;
            self.known.insert(path.to_owned());
        }
        Ok(())
    }
}

/// Creates an entry, after removing a file or a link of that name if there is one.
fn replace<T>(path: &Path, create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match create() {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => fs::remove_file(path).and_then(|()| create()),
        created => created,
    }
}
