//! A commit and the config variables of a project's own app, as the source of a Compose project.

use std::ffi::OsString;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use compose::FileNode;
use dockerfile::core::select::{self, Node, Tree as _};
use types::app::Map;

use crate::archive::{Archive, Entry};

/// The directory at which the commit appears. Nothing exists outside it.
pub(super) const ROOT: &str = "/repository";

pub(super) struct Files {
    pub(super) archive: Archive,
    pub(super) variables: Map,
}

fn describe(entry: &Entry) -> FileNode {
    match &entry.node {
        Node::Directory => FileNode::Directory,
        Node::Symlink(target) => FileNode::Link(target.clone()),
        Node::File => FileNode::File { size: entry.size, is_executable: entry.mode & 0o100 != 0 },
    }
}

impl Files {
    /// The entry that a path leads to, and its path within the commit. A link cannot leave the commit.
    fn find(&self, path: &Path) -> io::Result<(PathBuf, &Entry)> {
        let real = path.strip_prefix(ROOT).ok().and_then(|path| select::resolve(&self.archive, path));
        let found = real.and_then(|(real, _)| Some((real.clone(), self.archive.entry(&real)?)));
        found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the commit has no such file"))
    }
}

impl compose::Source for Files {
    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + '_>> {
        match self.find(path)?.1 {
            entry if entry.node == Node::File => Ok(Box::new(self.archive.content(entry))),
            _ => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn node(&self, path: &Path) -> io::Result<FileNode> {
        Ok(describe(self.find(path)?.1))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(OsString, FileNode)>> {
        let directory = self.find(path)?.0;
        let names = self.archive.children(&directory).map_err(io::Error::other)?.into_iter();
        Ok(names
            .filter_map(|name| Some((name.clone(), describe(self.archive.entry(&directory.join(name))?))))
            .collect())
    }

    fn is_commit(&self) -> bool {
        true
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        self.find(path).map_or_else(|_| path.to_owned(), |(real, _)| Path::new(ROOT).join(real))
    }
}
