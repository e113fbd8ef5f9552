//! Stacks image layers so that an overlay of them shows the tree that extracting their tars in order would give.
//!
//! The two differ where a layer has [`Needs`]. Such a layer gets a *patch*: a small layer directly above it, made for one run of a
//! job. Its files are hard links to those of the layers.
//!
//! | The layer has | The patch has |
//! |---|---|
//! | a directory without an entry, where a lower layer has a directory | that directory's owner and mode |
//! | a directory without an entry, where a lower layer has a symbolic link | the link, and the directory's contents at its target |
//! | a hard link to a file of a lower layer | that file |

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use data_dir::disk;
use data_dir::overlay::{Directory, LastLink, Node, View, is_opaque};
use host_types::{ApiError, Code};
use nix::errno::Errno;

use super::copy;
use super::needs::Needs;
use crate::limits::{PATCH_BYTES_MAX, PATCH_ENTRIES_MAX};

/// The directories to mount for `layers`, lowest first. Patches are created in `dir`, which must not exist.
pub(crate) fn stack(layers: &[PathBuf], dir: &Path) -> Result<Vec<PathBuf>, ApiError> {
    let view = View::new();
    let mut spent = Spent::default();
    let mut stack = Vec::new();
    for (number, layer) in (1..).zip(layers) {
        let failed = |error: io::Error| {
            let code = if error.kind() == io::ErrorKind::StorageFull { Code::DiskFull } else { Code::LayerFailed };
            ApiError::new(code, format!("apply layer {number} of the image: {error}"))
        };
        let needs = Needs::load(layer).map_err(failed)?;
        if needs.hides_all {
            stack.clear();
        }
        let lower = Directory::root(&stack);
        stack.push(layer.clone());
        let dir = dir.join(number.to_string());
        let all = Directory::root(&[stack.as_slice(), std::slice::from_ref(&dir)].concat());
        let mut patch = Patch { dir: &dir, layer, needs: &needs, view: &view, lower, all, spent: &mut spent };
        patch.apply().map_err(failed)?;
        stack.extend(dir.exists().then_some(dir));
    }
    // An overlay takes no directory twice, and the upper copy of a layer repeats or hides all of the lower one.
    let mut seen = BTreeSet::new();
    let mut distinct = Vec::from_iter(stack.into_iter().rev().filter(|layer| seen.insert(layer.clone())));
    distinct.reverse();
    Ok(distinct)
}

/// The size of all patches of a stack.
#[derive(Default)]
struct Spent {
    entries: u64,
    bytes: u64,
}

struct Patch<'a> {
    dir: &'a Path,
    layer: &'a Path,
    needs: &'a Needs,
    view: &'a View,
    /// The root without the layer.
    lower: Directory,
    /// The root with the layer and the patch so far.
    all: Directory,
    spent: &'a mut Spent,
}

fn attributes(metadata: &Metadata) -> (u32, u32, u32) {
    (metadata.uid(), metadata.gid(), metadata.mode())
}

fn split(path: &Path) -> io::Result<(&Path, &OsStr)> {
    Ok(path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?)
}

impl Patch<'_> {
    fn apply(&mut self) -> io::Result<()> {
        let needs = self.needs;
        let mut behind_links = Vec::new();
        for path in &needs.implied {
            let Some((own, lower)) = self.covered(path)? else { continue };
            if lower.metadata.is_dir() && attributes(&lower.metadata) != attributes(&own) {
                copy::attributes(&lower.metadata, &self.directory(path)?)?;
            } else if lower.metadata.is_symlink() && self.leads_to_directory(path) {
                self.put(path, &lower.path, &lower.metadata)?;
                behind_links.push(path);
            }
        }
        // Only now are all links back, and one may lead through another.
        for path in behind_links {
            self.relocate(path)
                .map_err(|error| io::Error::new(error.kind(), format!("write through the link {path:?}: {error}")))?;
        }
        needs.links.iter().try_for_each(|(link, target)| self.hard_link(link, target))
    }

    /// The layer's directory at `path`, and the file of a lower layer that it covers.
    fn covered(&self, path: &Path) -> io::Result<Option<(Metadata, Node)>> {
        let mut parent = self.all.clone();
        let mut names = path.iter().peekable();
        while let Some(name) = names.next() {
            let Some(at) = parent.0.iter().position(|part| part.starts_with(self.layer)) else { break };
            if names.peek().is_none() {
                let lower = Directory(parent.0.split_off(at + 1));
                let own =
                    self.view.child(&Directory(parent.0.split_off(at)), name)?.filter(|own| own.metadata.is_dir());
                return Ok(own.map(|own| own.metadata).zip(self.view.child(&lower, name)?));
            }
            let Some(next) = self.view.child(&parent, name)?.and_then(|node| node.directory) else { break };
            parent = next;
        }
        Ok(None)
    }

    /// A link that loops or ends at a file is replaced by the layer's directory, as in any overlay.
    fn leads_to_directory(&self, path: &Path) -> bool {
        let found = self.view.resolve(&self.lower, path, LastLink::Follow);
        found.is_ok_and(|(_, node)| node.is_none_or(|node| node.metadata.is_dir()))
    }

    /// Put the contents of the layer's directory `top` where the link of that name leads.
    fn relocate(&mut self, top: &Path) -> io::Result<()> {
        let mut pending = vec![(top.to_path_buf(), self.view.resolve(&self.all, top, LastLink::Follow)?.0)];
        while let Some((source, target)) = pending.pop() {
            let made = self.directory(&target)?;
            if is_opaque(&self.layer.join(&source)) {
                runtime::hide_lower(File::open(&made)?.as_fd())?;
            }
            for entry in fs::read_dir(self.layer.join(&source))? {
                let entry = entry?;
                let metadata = entry.metadata()?;
                let source = source.join(entry.file_name());
                let target = target.join(entry.file_name());
                if !metadata.is_dir() {
                    self.put(&target, &entry.path(), &metadata)?;
                } else if self.needs.implied.contains(&source) {
                    pending.push((source, self.view.resolve(&self.all, &target, LastLink::Follow)?.0));
                } else {
                    copy::attributes(&metadata, &self.directory(&target)?)?;
                    pending.push((source, target));
                }
            }
        }
        Ok(())
    }

    fn hard_link(&mut self, link: &Path, target: &Path) -> io::Result<()> {
        // The layer itself may have written the target through a symbolic link.
        let find = |root: &Directory| self.view.resolve(root, target, LastLink::Keep).ok().and_then(|(_, node)| node);
        let Some(file) = find(&self.lower).or_else(|| find(&self.all)).filter(|node| !node.metadata.is_dir()) else {
            return Err(io::Error::other(format!(
                "{link:?} is a hard link to {target:?}, which is not a file of a lower layer"
            )));
        };
        let (path, _) = self.view.resolve(&self.all, link, LastLink::Keep)?;
        self.put(&path, &file.path, &file.metadata)
    }

    /// Create a directory of the patch and those above it, each like the one that it covers. No link of the patch is followed.
    fn directory(&mut self, path: &Path) -> io::Result<PathBuf> {
        let mut made = self.dir.to_path_buf();
        fs::create_dir_all(&made)?;
        let mut parent = Some(self.all.clone());
        for name in path {
            let covered = parent.as_ref().map(|parent| self.view.child(parent, name)).transpose()?.flatten();
            let covered = covered.filter(|node| node.metadata.is_dir());
            made.push(name);
            if !fs::symlink_metadata(&made).is_ok_and(|metadata| metadata.is_dir()) {
                self.spend(0)?;
                fs::create_dir(&made)?;
                match &covered {
                    Some(covered) => copy::attributes(&covered.metadata, &made)?,
                    None => fs::set_permissions(&made, fs::Permissions::from_mode(0o755))?,
                }
            }
            parent = covered.and_then(|node| node.directory);
        }
        Ok(made)
    }

    /// Make a file of a layer appear at `path`.
    fn put(&mut self, path: &Path, source: &Path, metadata: &Metadata) -> io::Result<()> {
        let (parent, name) = split(path)?;
        let target = self.directory(parent)?.join(name);
        self.spend(0)?;
        disk::remove_tree(&target)?;
        match fs::hard_link(source, &target) {
            Err(error) if matches!(error.kind(), io::ErrorKind::CrossesDevices | io::ErrorKind::TooManyLinks) => {
                self.spend(metadata.len())?;
                copy::file(source, metadata, &target)
            }
            linked => linked,
        }
    }

    fn spend(&mut self, bytes: u64) -> io::Result<()> {
        self.spent.entries += 1;
        self.spent.bytes = self.spent.bytes.saturating_add(bytes);
        if self.spent.entries > PATCH_ENTRIES_MAX || self.spent.bytes > PATCH_BYTES_MAX {
            return Err(io::Error::other(
                "too many files are written through links of lower layers; flatten the image",
            ));
        }
        Ok(())
    }
}
