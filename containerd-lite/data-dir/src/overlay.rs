//! The files of a stack of layers as overlayfs would show them, without a mount.
//!
//! Tenants wrote the layers, so the kernel never follows one of their links: every path that this module returns has only
//! directories above it. Unpacked layers never change, so that stays true.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;

use crate::limits::LAYER_LOOKUPS_MAX;

/// The kernel's limit on links in one path.
const LINKS_MAX: u32 = 40;

/// A directory, as its paths in the layers that contribute to it, topmost first. It has at least one, unless it is the root.
#[derive(Clone, Debug)]
pub struct Directory(pub Vec<PathBuf>);

/// A visible file of any type.
#[derive(Debug)]
pub struct Node {
    /// Its path in the topmost layer that has it.
    pub path: PathBuf,
    /// Its attributes there.
    pub metadata: Metadata,
    /// Its contents, if it is a directory.
    pub directory: Option<Directory>,
}

/// Whether a link at the end of a path is followed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LastLink {
    /// The result is the link's target.
    Follow,
    /// The result is the link.
    Keep,
}

/// Looks up files in layers, up to a limit on the work that an image can cause.
#[derive(Debug)]
pub struct View {
    lookups_left: Cell<u64>,
}

impl Directory {
    /// The root of layers that are given lowest first.
    pub fn root(layers: &[PathBuf]) -> Directory {
        Directory(layers.iter().rev().cloned().collect())
    }

    /// Its paths in the layers, lowest first.
    pub fn parts(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().rev().map(PathBuf::as_path)
    }

    /// The names in all of its layers, including those that are hidden.
    pub fn names(&self) -> io::Result<BTreeSet<OsString>> {
        let mut names = BTreeSet::new();
        for path in &self.0 {
            for entry in fs::read_dir(path)? {
                names.insert(entry?.file_name());
            }
        }
        Ok(names)
    }
}

impl Default for View {
    fn default() -> View {
        View::new()
    }
}

impl View {
    /// A view with its whole allowance of lookups.
    pub fn new() -> View {
        View { lookups_left: Cell::new(LAYER_LOOKUPS_MAX) }
    }

    /// The file with this name in a directory.
    pub fn child(&self, parent: &Directory, name: &OsStr) -> io::Result<Option<Node>> {
        let mut top = None;
        let mut parts = Vec::new();
        for layer in &parent.0 {
            let left = self.lookups_left.get().checked_sub(1);
            self.lookups_left.set(left.ok_or_else(|| io::Error::other("the image has too many files and links"))?);
            let path = layer.join(name);
            let metadata = match fs::symlink_metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            // The only devices in a layer are whiteouts.
            if metadata.file_type().is_char_device() {
                break;
            }
            let is_directory = metadata.is_dir();
            top.get_or_insert((path.clone(), metadata));
            parts.extend(is_directory.then(|| path.clone()));
            if !is_directory || is_opaque(&path) {
                break;
            }
        }
        let directory = (!parts.is_empty()).then_some(Directory(parts));
        Ok(top.map(|(path, metadata)| Node { path, metadata, directory }))
    }

    /// Resolve `path` as a process with this root would. Returns the relative path without links, and its file. The root itself
    /// and missing files have none.
    pub fn resolve(&self, root: &Directory, path: &Path, last: LastLink) -> io::Result<(PathBuf, Option<Node>)> {
        let mut pending = Vec::from_iter(names_of(path).rev());
        let mut resolved: Vec<(OsString, Option<Node>)> = Vec::new();
        let mut links = 0;
        while let Some(name) = pending.pop() {
            if name == ".." {
                resolved.pop();
                continue;
            }
            let node = match resolved.last() {
                None => self.child(root, &name)?,
                Some((_, Some(parent))) => self.child(parent.directory.as_ref().ok_or(Errno::ENOTDIR)?, &name)?,
                Some((_, None)) => None,
            };
            match node {
                Some(link) if link.metadata.is_symlink() && (last == LastLink::Follow || !pending.is_empty()) => {
                    links += 1;
                    if links > LINKS_MAX {
                        return Err(Errno::ELOOP.into());
                    }
                    let target = fs::read_link(&link.path)?;
                    if target.is_absolute() {
                        resolved.clear();
                    }
                    pending.extend(names_of(&target).rev());
                }
                node => resolved.push((name, node)),
            }
        }
        let path = resolved.iter().map(|(name, _)| name).collect();
        Ok((path, resolved.pop().and_then(|(_, node)| node)))
    }
}

fn names_of(path: &Path) -> impl DoubleEndedIterator<Item = OsString> {
    let names = path.components().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    names.map(|part| part.as_os_str().to_owned())
}

/// Whether a directory hides the contents that lower layers have in it.
pub fn is_opaque(path: &Path) -> bool {
    let mut value = [0_u8; 1];
    rustix::fs::lgetxattr(path, c"trusted.overlay.opaque", &mut value[..]).is_ok_and(|_| value == *b"y")
}
