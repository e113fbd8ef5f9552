//! Performs `COPY` and `ADD`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use types::app::Map;

use super::install::{Content, Installer, Item};
use super::{accounts, archive, at, download};
use crate::core::select::{self, Node, Role, SelectError, Tree};
use crate::request::{Copy, SOURCE_DIR, Sources};

/// Copies into the file system at `root`. `input` has the files of the build context.
pub(super) fn copy(root: &Path, task: &Copy, host_env: &Map, input: &mut dyn Read) -> Result<(), String> {
    let mut installer = Installer {
        destination: root.join(task.destination.trim_matches('/')).components().collect(),
        is_directory: task.destination.ends_with('/'),
        owner: task.owner.as_deref().map(|text| accounts::owner(root, text)).transpose()?,
        mode: task.mode.as_deref(),
        known: BTreeSet::new(),
    };
    if task.is_mounted {
        from_directory(Path::new(SOURCE_DIR), &task.sources, &mut installer)?;
    } else {
        from_context(root, task, input, &mut installer)?;
    }
    let modified = i64::try_from(os::clock::wall().unix_millis() / 1_000).unwrap_or(0);
    for (name, text) in &task.texts {
        let item = Item { content: Content::File(&mut text.as_bytes()), mode: 0o644, owner: (0, 0), modified };
        installer.install(Role::File, Path::new(name).file_name().unwrap_or_default().as_ref(), item)?;
    }
    for url in &task.urls {
        let mut file = temporary_file(root)?;
        let digest = download::download(url, host_env, &file)?;
        if let Some(expected) = task.checksum.as_ref().filter(|expected| **expected != digest) {
            return Err(format!("the download has the checksum sha256:{digest}, not sha256:{expected}"));
        }
        let name = PathBuf::from(download::file_name(url));
        if task.unpacks_downloads && archive::is_archive(&file) {
            archive::unpack(&file, &name, &mut installer)?;
        } else {
            file.rewind().map_err(at("read", &name))?;
            let item = Item { content: Content::File(&mut file), mode: 0o600, owner: (0, 0), modified };
            installer.install(Role::File, &name, item)?;
        }
    }
    Ok(())
}

/// A file without a name. It is on the disk, since an archive may be larger than the job's memory.
fn temporary_file(root: &Path) -> Result<File, String> {
    let path = root.join(format!(".add-{}", os::entropy::uuid()));
    let file = File::options().read(true).write(true).create_new(true).open(&path);
    file.and_then(|file| fs::remove_file(&path).and(Ok(file))).map_err(at("create", &path))
}

fn from_context(root: &Path, task: &Copy, input: &mut dyn Read, installer: &mut Installer<'_>) -> Result<(), String> {
    let failed = |error: io::Error| format!("read the build context: {error}");
    let mut tar = tar::Archive::new(input);
    for entry in tar.entries().map_err(failed)? {
        let mut entry = entry.map_err(failed)?;
        let path = entry.path().map_err(failed)?.into_owned();
        let (role, name) = Role::of_entry(&path).ok_or("the build context has an unexpected entry")?;
        match archive::item(&mut entry).map_err(failed)? {
            Some(Item { content: Content::File(content), mode, owner, modified })
                if role == Role::File && task.unpacks_sources =>
            {
                let mut file = temporary_file(root)?;
                io::copy(content, &mut file).map_err(failed)?;
                if archive::is_archive(&file) {
                    archive::unpack(&file, name, installer)?;
                } else {
                    file.rewind().map_err(failed)?;
                    installer.install(role, name, Item { content: Content::File(&mut file), mode, owner, modified })?;
                }
            }
            Some(item) => installer.install(role, name, item)?,
            None => {}
        }
    }
    Ok(())
}

/// The root of another stage or of an image.
struct Mounted<'a>(&'a Path);

impl Tree for Mounted<'_> {
    fn node(&self, path: &Path) -> Option<Node> {
        let path = self.0.join(path);
        match fs::symlink_metadata(&path).ok()?.file_type() {
            kind if kind.is_symlink() => fs::read_link(path).ok().map(Node::Symlink),
            kind if kind.is_dir() => Some(Node::Directory),
            kind => kind.is_file().then_some(Node::File),
        }
    }

    fn children(&self, directory: &Path) -> Result<Vec<OsString>, String> {
        let names = |entries: fs::ReadDir| entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>();
        let mut names = fs::read_dir(self.0.join(directory)).and_then(names).map_err(at("read", directory))?;
        names.sort();
        Ok(names)
    }
}

pub(super) fn from_directory(top: &Path, sources: &Sources, installer: &mut Installer<'_>) -> Result<(), String> {
    let selected = select::select(&Mounted(top), sources).map_err(|error| match error {
        SelectError::Missing(source) => {
            let other = select::in_other_case(&Mounted(top), &source);
            let other = other.map(|path| format!(": it has /{path}, and names are case-sensitive")).unwrap_or_default();
            format!("{source} does not exist in the stage or image that --from names{other}")
        }
        SelectError::Invalid(cause) => cause,
    })?;
    let mut first_names: BTreeMap<(u64, u64), PathBuf> = BTreeMap::new();
    for one in selected {
        let path = top.join(&one.path);
        let meta = fs::symlink_metadata(&path).map_err(at("read", &one.path))?;
        let inode = (meta.dev(), meta.ino());
        let mut file;
        let content = if meta.is_dir() {
            // A later source may replace the files of an earlier one.
            if one.role == Role::Root {
                first_names.clear();
            }
            Content::Directory
        } else if meta.is_symlink() {
            Content::Symlink(fs::read_link(&path).map_err(at("read", &one.path))?)
        } else if let Some(first) = first_names.get(&inode).filter(|_| one.role == Role::Inside) {
            Content::HardLink(first.clone())
        } else {
            first_names.extend((meta.nlink() > 1 && one.role == Role::Inside).then(|| (inode, one.name.clone())));
            file = File::open(&path).map_err(at("read", &one.path))?;
            Content::File(&mut file)
        };
        let item = Item { content, mode: meta.mode(), owner: (meta.uid(), meta.gid()), modified: meta.mtime() };
        installer.install(one.role, &one.name, item)?;
    }
    Ok(())
}
