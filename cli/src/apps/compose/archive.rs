//! Tar archives of local files that depend only on their names, contents and modes, so that equal files have equal digests.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};
use types::Digest;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Directory,
    File { path: PathBuf, size: u64, mode: u32 },
    Text { text: String, mode: u32 },
    Link(PathBuf),
}

/// Entries by their paths, with `/` between the parts.
#[derive(Clone, Debug, Default)]
pub(super) struct Archive {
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

/// All users of a job can read the files, whoever owns them here.
#[cfg(unix)]
fn mode(metadata: &fs::Metadata) -> u32 {
    if std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o111 == 0 { 0o644 } else { 0o755 }
}

/// Without modes every file is executable, as with Docker.
#[cfg(not(unix))]
fn mode(_: &fs::Metadata) -> u32 {
    0o755
}

impl Entry {
    /// A regular file, after following links.
    pub(super) fn file(path: &Path) -> io::Result<Entry> {
        let metadata = fs::metadata(path).map_err(at(path))?;
        if !metadata.is_file() {
            return Err(at(path)(io::Error::other("it is not a regular file")));
        }
        Ok(Entry::File { path: path.to_owned(), size: metadata.len(), mode: mode(&metadata) })
    }
}

impl Archive {
    /// Add the contents of a directory below `prefix`, without `.git`, sockets and pipes. `choose` gets paths within the directory.
    pub(super) fn add_contents(
        &mut self,
        prefix: &str,
        root: &Path,
        entries_max: usize,
        choose: impl Fn(&str) -> Choice,
    ) -> io::Result<()> {
        let mut directories = vec![String::new()];
        while let Some(parent) = directories.pop() {
            let directory = root.join(&parent);
            for found in fs::read_dir(&directory).map_err(at(&directory))? {
                let path = found.map_err(at(&directory))?.path();
                let name = path
                    .file_name()
                    .and_then(|name| name.to_str())
                    .ok_or_else(|| at(&path)(io::Error::other("its name is not UTF-8")))?;
                let relative = format!("{parent}{name}");
                let choice = if name == ".git" { Choice::Skip } else { choose(&relative) };
                if choice == Choice::Skip {
                    continue;
                }
                let kind = fs::symlink_metadata(&path).map_err(at(&path))?.file_type();
                let entry = match () {
                    () if kind.is_dir() => Entry::Directory,
                    () if kind.is_symlink() => Entry::Link(fs::read_link(&path).map_err(at(&path))?),
                    () if kind.is_file() => Entry::file(&path)?,
                    () => continue,
                };
                directories.extend(kind.is_dir().then(|| format!("{relative}/")));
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
    pub(super) fn bytes(&self) -> u64 {
        let size = |entry: &Entry| match entry {
            Entry::File { size, .. } => *size,
            Entry::Text { text, .. } => text.len() as u64,
            Entry::Directory | Entry::Link(_) => 0,
        };
        self.entries.values().map(size).sum()
    }

    pub(super) fn write(&self, out: impl Write) -> io::Result<()> {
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
                    let mut content = fs::File::open(path).map_err(at(path))?.take(*size);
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
    pub(super) fn digest(&self, more: &[u8]) -> io::Result<Digest> {
        let mut hash = Hasher(Sha256::new());
        self.write(&mut hash)?;
        Ok(finish(hash.0.chain_update(more)))
    }
}

pub(super) fn digest(content: &[u8]) -> Digest {
    finish(Sha256::new_with_prefix(content))
}

fn finish(hash: Sha256) -> Digest {
    Digest::parse(&HEXLOWER.encode(&hash.finalize())).expect("64 hexadecimal digits are a digest")
}

struct Hasher(Sha256);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
