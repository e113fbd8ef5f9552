//! The files and variables that a project is read from.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The kind of the file at a path, after following symbolic links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A socket, a pipe or a device.
    Other,
}

/// A file as a directory lists it, without following a symbolic link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileNode {
    /// A directory.
    Directory,
    /// A regular file.
    File {
        /// Its size in bytes.
        size: u64,
        /// Whether it can be executed.
        is_executable: bool,
    },
    /// A symbolic link, with its target.
    Link(PathBuf),
    /// A socket, a pipe or a device.
    Other,
}

/// Access to files and variables. All paths are absolute.
pub trait Source {
    /// Opens a file.
    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + '_>>;

    /// Describes a file, after following symbolic links.
    fn node(&self, path: &Path) -> io::Result<FileNode>;

    /// Lists a directory.
    fn list(&self, path: &Path) -> io::Result<Vec<(OsString, FileNode)>>;

    /// Reads a file, or only its first `bytes_max` bytes if it is longer.
    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Returns the kind of a file, or `None` if it does not exist.
    fn kind(&self, path: &Path) -> Option<FileKind> {
        Some(match self.node(path).ok()? {
            FileNode::File { .. } => FileKind::File,
            FileNode::Directory => FileKind::Directory,
            FileNode::Link(_) | FileNode::Other => FileKind::Other,
        })
    }

    /// Whether it has only committed files, so that `.gitignore` does not apply.
    fn is_commit(&self) -> bool {
        false
    }

    /// Returns the value of an environment variable.
    fn variable(&self, name: &str) -> Option<String>;

    /// Resolves the symbolic links in the path of an existing file.
    fn real_path(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }
}

/// The file system and the environment of this process.
#[derive(Clone, Copy, Debug)]
pub struct Disk;

fn describe(metadata: &fs::Metadata) -> FileNode {
    // Without modes every file is executable, as with Docker.
    #[cfg(not(unix))]
    let is_executable = true;
    #[cfg(unix)]
    let is_executable = std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o111 != 0;
    match metadata {
        _ if metadata.is_file() => FileNode::File { size: metadata.len(), is_executable },
        _ if metadata.is_dir() => FileNode::Directory,
        _ => FileNode::Other,
    }
}

impl Source for Disk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(fs::File::open(path)?))
    }

    fn node(&self, path: &Path) -> io::Result<FileNode> {
        Ok(describe(&fs::metadata(path)?))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(OsString, FileNode)>> {
        let entry = |entry: io::Result<fs::DirEntry>| {
            let entry = entry?;
            let metadata = entry.metadata()?;
            let node =
                if metadata.is_symlink() { FileNode::Link(fs::read_link(entry.path())?) } else { describe(&metadata) };
            Ok((entry.file_name(), node))
        };
        fs::read_dir(path)?.map(entry).collect()
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
    }
}

/// Files and variables in memory. A directory exists if a file is below it.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The contents of files by absolute path.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    /// The environment.
    pub variables: BTreeMap<String, String>,
}

impl Source for Memory {
    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(self.files.get(path).ok_or(io::ErrorKind::NotFound)?.as_slice()))
    }

    fn node(&self, path: &Path) -> io::Result<FileNode> {
        let file = self.files.get(path).map(|bytes| FileNode::File { size: bytes.len() as u64, is_executable: false });
        let directory = || self.files.keys().any(|file| file.starts_with(path)).then_some(FileNode::Directory);
        Ok(file.or_else(directory).ok_or(io::ErrorKind::NotFound)?)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(OsString, FileNode)>> {
        self.node(path)?;
        let names = self.files.keys().filter_map(|file| file.strip_prefix(path).ok()?.iter().next());
        let names = std::collections::BTreeSet::from_iter(names).into_iter();
        names.map(|name| Ok((name.to_owned(), self.node(&path.join(name))?))).collect()
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }
}

/// Whether a path exists in the git repository that has the project's directory.
pub(crate) fn is_in_repository(source: &dyn Source, directory: &Path, path: &Path) -> bool {
    let has = |root: &Path| {
        let inside = source.real_path(path).strip_prefix(source.real_path(root)).map(Path::to_owned);
        inside.is_ok_and(|inside| !inside.as_os_str().is_empty() && !inside.starts_with(".git"))
    };
    let root = || directory.ancestors().find(|above| source.kind(&above.join(".git")).is_some());
    source.kind(path).is_some() && (source.is_commit() || root().is_some_and(has))
}
