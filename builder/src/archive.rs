//! The source as a spooled tar with an index. Nothing of it is unpacked in the receiver.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};

use dockerfile::core::select::{self, Node, Tree};
use types::app::Map;
use types::{ApiError, Fault};

use crate::error::{disk_full, failed};
use crate::limits::{INDEX_BYTES_MAX, SOURCE_TAR_BYTES_MAX};
use crate::spool;

/// Estimates of the memory that an entry and a directory's map need besides their names.
const ENTRY_BYTES: usize = 160;
const DIRECTORY_BYTES: usize = 1_024;

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) node: Node,
    /// The mode that a checkout has: git records only whether a file is executable.
    pub(crate) mode: u32,
    pub(crate) size: u64,
    offset: u64,
}

pub(crate) struct Archive {
    file: File,
    /// The entries of each directory.
    directories: BTreeMap<PathBuf, BTreeMap<OsString, Entry>>,
    /// An estimate of their memory.
    index_bytes: usize,
}

const DIRECTORY: Entry = Entry { node: Node::Directory, mode: 0o755, size: 0, offset: 0 };

impl Archive {
    /// Spools a tar in `directory`.
    pub(crate) fn spool(directory: &Path, tar: &mut dyn Read) -> Result<Archive, ApiError> {
        let mut archive = Archive { file: spool::temp_file(directory)?, directories: BTreeMap::new(), index_bytes: 0 };
        archive.append(directory, tar, &|path| Some(path)).and(Ok(archive))
    }

    /// Adds the files of these submodules from the tar of a build job, which has them below `app`.
    pub(crate) fn add_submodules(
        &mut self,
        directory: &Path,
        tar: &mut dyn Read,
        submodules: &Map,
    ) -> Result<(), ApiError> {
        let is_wanted = |path: &&Path| submodules.keys().any(|submodule| path.starts_with(submodule));
        let is_plain = |path: &&Path| path.components().all(|part| matches!(part, Component::Normal(_)));
        self.append(directory, tar, &|path| path.strip_prefix("app").ok().filter(is_wanted).filter(is_plain))
    }

    /// Spools a tar behind the others, and indexes each entry under the name that `rename` gives it, if any.
    fn append(
        &mut self,
        directory: &Path,
        tar: &mut dyn Read,
        rename: &dyn Fn(&Path) -> Option<&Path>,
    ) -> Result<(), ApiError> {
        let unreadable = failed("read the source");
        let free = spool::free_bytes(directory)?.min(SOURCE_TAR_BYTES_MAX);
        let mut file = &self.file;
        let start = file.seek(SeekFrom::End(0)).map_err(unreadable)?;
        let mut input = io::BufReader::with_capacity(256 << 10, tar.take(free));
        match io::copy(&mut input, &mut file).map_err(unreadable)? {
            SOURCE_TAR_BYTES_MAX => return Err(Fault::SourceTooLarge.error("the source is too large")),
            bytes if bytes == free => return Err(disk_full("build")),
            _ => {}
        }
        let mut tar = tar::Archive::new(Content { file, start, offset: 0 });
        for entry in tar.entries_with_seek().map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let kind = entry.header().entry_type();
            let (node, mode) = match entry.link_name().map_err(unreadable)? {
                Some(target) if kind.is_symlink() => (Node::Symlink(target.into_owned()), 0o777),
                _ if kind.is_dir() => (Node::Directory, 0o755),
                _ if !kind.is_file() => continue,
                _ => (Node::File, if entry.header().mode().map_err(unreadable)? & 0o100 == 0 { 0o644 } else { 0o755 }),
            };
            let path = entry.path().map_err(unreadable)?;
            self.index_bytes +=
                ENTRY_BYTES + entry.path_bytes().len() + entry.link_name_bytes().map_or(0, |target| target.len());
            if self.index_bytes > INDEX_BYTES_MAX {
                return Err(Fault::SourceTooLarge.error("the commit has too many files for a Dockerfile build"));
            }
            if let Some((parent, name)) = rename(&path).and_then(|path| path.parent().zip(path.file_name())) {
                let entry = Entry { node, mode, size: entry.size(), offset: start + entry.raw_file_position() };
                if !self.directories.contains_key(parent) {
                    self.index_bytes += DIRECTORY_BYTES;
                }
                self.directories.entry(parent.to_owned()).or_default().insert(name.to_owned(), entry);
            }
        }
        Ok(())
    }

    pub(crate) fn entry(&self, path: &Path) -> Option<&Entry> {
        match path.parent().zip(path.file_name()) {
            Some((parent, name)) => self.directories.get(parent)?.get(name),
            None => Some(&DIRECTORY),
        }
    }

    /// The paths of everything below a directory, each after its parent.
    pub(crate) fn below<'a>(&'a self, top: &'a Path) -> impl Iterator<Item = PathBuf> + 'a {
        let all = self.directories.range::<Path, _>((Bound::Included(top), Bound::Unbounded));
        let inside = all.take_while(move |(directory, _)| directory.starts_with(top));
        inside.flat_map(|(directory, entries)| entries.keys().map(|name| directory.join(name)))
    }

    pub(crate) fn content(&self, entry: &Entry) -> impl Read + '_ {
        Content { file: &self.file, start: entry.offset, offset: 0 }.take(entry.size)
    }

    /// Reads a file of settings, following links. Returns `None` if there is no such file.
    pub(crate) fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ApiError> {
        let found = select::resolve(self, Path::new(path)).filter(|(_, node)| *node == Node::File);
        let Some(entry) = found.and_then(|(real, _)| self.entry(&real)) else { return Ok(None) };
        let limit = dockerfile::limits::TEXT_BYTES_MAX;
        if entry.size > limit as u64 {
            return Err(Fault::DockerfileInvalid.error(format!("{path} is larger than {} KiB", limit >> 10)));
        }
        let mut bytes = Vec::new();
        self.content(entry).read_to_end(&mut bytes).map_err(failed("read the source"))?;
        Ok(Some(bytes))
    }

    /// Like [`Archive::read`], for text in any encoding that editors write.
    pub(crate) fn text(&self, path: &str) -> Result<Option<String>, ApiError> {
        let decode =
            |bytes: Vec<u8>| types::text::decode(&bytes).map_err(|error| dockerfile::core::plan::invalid(path, &error));
        self.read(path)?.map(decode).transpose()
    }
}

impl Tree for Archive {
    fn node(&self, path: &Path) -> Option<Node> {
        self.entry(path).map(|entry| entry.node.clone())
    }

    fn children(&self, directory: &Path) -> Result<Vec<OsString>, String> {
        Ok(self.directories.get(directory).into_iter().flat_map(BTreeMap::keys).cloned().collect())
    }
}

/// A reader with its own position in a shared file.
struct Content<'a> {
    file: &'a File,
    start: u64,
    offset: u64,
}

impl Read for Content<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(out, self.start.saturating_add(self.offset))?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// The tar reader only skips forward.
impl Seek for Content<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Current(distance) = to else { return Err(io::ErrorKind::Unsupported.into()) };
        self.offset = self.offset.checked_add_signed(distance).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}
