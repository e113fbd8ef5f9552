//! Tar archives of local files that depend only on their names, contents and modes, so that equal files have equal digests.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};
use types::Digest;

use crate::{FileNode, Source};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Directory,
    File { path: PathBuf, size: u64, mode: u32 },
    Text { text: String, mode: u32 },
    Link(PathBuf),
}

/// Entries by their paths, with `/` between the parts.
#[derive(Clone, Debug, Default)]
pub struct Archive {
    pub(super) entries: BTreeMap<String, Entry>,
}

/// The choice for a path below a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Include,
    /// Leave it out, but look at its contents.
    Enter,
    Skip,
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl Entry {
    /// All users of a job can read the files, whoever owns them here.
    fn of(path: PathBuf, node: FileNode) -> Option<Entry> {
        Some(match node {
            FileNode::Directory => Entry::Directory,
            FileNode::Link(target) => Entry::Link(target),
            FileNode::File { size, is_executable } => {
                Entry::File { path, size, mode: if is_executable { 0o755 } else { 0o644 } }
            }
            FileNode::Other => return None,
        })
    }

    /// A regular file, after following links.
    pub(super) fn file(source: &dyn Source, path: &Path) -> io::Result<Entry> {
        let entry = Entry::of(path.to_owned(), source.node(path).map_err(at(path))?);
        entry
            .filter(|entry| matches!(entry, Entry::File { .. }))
            .ok_or_else(|| at(path)(io::Error::other("it is not a regular file")))
    }
}

impl Archive {
    /// Add the contents of a directory below `prefix`, without `.git`, sockets and pipes. `choose` gets paths within
    /// the directory, and whether they are directories.
    pub(super) fn add_contents(
        &mut self,
        source: &dyn Source,
        (prefix, root): (&str, &Path),
        entries_max: usize,
        mut choose: impl FnMut(&str, bool) -> Choice,
    ) -> io::Result<()> {
        let mut directories = vec![String::new()];
        while let Some(parent) = directories.pop() {
            let directory = root.join(&parent);
            for (name, node) in source.list(&directory).map_err(at(&directory))? {
                let path = directory.join(&name);
                let name = name.to_str().ok_or_else(|| at(&path)(io::Error::other("its name is not UTF-8")))?;
                let (relative, is_directory) = (format!("{parent}{name}"), node == FileNode::Directory);
                let choice = if name == ".git" { Choice::Skip } else { choose(&relative, is_directory) };
                let Some(entry) = Entry::of(path, node).filter(|_| choice != Choice::Skip) else { continue };
                directories.extend(is_directory.then(|| format!("{relative}/")));
                if choice == Choice::Include {
                    self.entries.insert(format!("{prefix}{relative}"), entry);
                }
                if self.entries.len() > entries_max {
                    return Err(at(root)(io::Error::other(format!("it has more than {entries_max} files"))));
                }
            }
        }
        Ok(())
    }

    /// The size of all contents in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let size = |entry: &Entry| match entry {
            Entry::File { size, .. } => *size,
            Entry::Text { text, .. } => text.len() as u64,
            Entry::Directory | Entry::Link(_) => 0,
        };
        self.entries.values().map(size).sum()
    }

    /// Write the tar.
    pub fn write(&self, source: &dyn Source, out: impl Write) -> io::Result<()> {
        let mut builder = tar::Builder::new(out);
        for (name, entry) in &self.entries {
            let header = |kind, mode, size| {
                let mut header = Header::new_gnu();
                header.set_entry_type(kind);
                header.set_mode(mode);
                header.set_size(size);
                header.set_uid(0);
                header.set_gid(0);
                // Some programs take the time 0 for a missing file.
                header.set_mtime(1_000_000_000);
                header
            };
            match entry {
                Entry::Directory => {
                    builder.append_data(&mut header(EntryType::Directory, 0o755, 0), name, io::empty())?
                }
                Entry::Link(target) => builder.append_link(&mut header(EntryType::Symlink, 0o777, 0), name, target)?,
                Entry::Text { text, mode } => builder.append_data(
                    &mut header(EntryType::Regular, *mode, text.len() as u64),
                    name,
                    text.as_bytes(),
                )?,
                Entry::File { path, size, mode } => {
                    let mut content = source.open(path).map_err(at(path))?.take(*size);
                    builder
                        .append_data(&mut header(EntryType::Regular, *mode, *size), name, &mut content)
                        .map_err(at(path))?;
                    if content.limit() > 0 {
                        return Err(at(path)(io::Error::other("it changed while it was read")));
                    }
                }
            }
        }
        builder.finish()
    }

    /// The digest of the archive followed by `more`.
    pub(super) fn digest(&self, source: &dyn Source, more: &[u8]) -> io::Result<Digest> {
        let mut hash = Hasher(Sha256::new());
        self.write(source, &mut hash)?;
        Ok(finish(hash.0.chain_update(more)))
    }
}

pub(super) fn digest(content: &[u8]) -> Digest {
    finish(Sha256::new_with_prefix(content))
}

fn finish(hash: Sha256) -> Digest {
    Digest::parse(&HEXLOWER.encode(&hash.finalize())).expect("64 hexadecimal digits are a digest")
}

/// A writer that keeps only the hash of its bytes.
#[derive(Debug)]
pub struct Hasher(pub Sha256);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
