//! A tar reader that accepts only unambiguous archives.
//!
//! The `tar` crate finds the entries, and this module adds the checks. Names must be free of `..`, and relative except in an image layer. An entry that two
//! programs could interpret differently (two names, two sizes, content where there can be none) is rejected. Memory use is bounded.

use std::cell::Cell;
use std::io::{self, Read};

use tar::EntryType;

use crate::limits::{ENTRIES_MAX, ENTRY_OVERHEAD_BYTES, FILES_BYTES_MAX, HEADERS_BYTES_MAX};

/// The deepest nesting of directories.
const DEPTH_MAX: usize = 128;
/// `PATH_MAX`.
const NAME_BYTES_MAX: usize = 4_096;

/// The prefix of a whiteout's name.
const WHITEOUT: &[u8] = b".wh.";
/// The whiteout of everything that lower layers have in its directory.
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Other names with this prefix are metadata of the tool that built the layer.
const NOTE: &[u8] = b".wh..wh.";

/// The size limits of a tar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TarLimits {
    /// The number of files, directories and links.
    pub entries: u64,
    /// The total size of the files in bytes.
    pub bytes: u64,
}

impl TarLimits {
    /// The limits for all layers.
    pub const STANDARD: TarLimits = TarLimits { entries: ENTRIES_MAX, bytes: FILES_BYTES_MAX };

    /// Bytes of the whole stream: headers can be a bomb, too.
    pub(crate) fn stream_bytes(self) -> u64 {
        self.bytes.saturating_add(self.entries.saturating_mul(ENTRY_OVERHEAD_BYTES)).saturating_add(HEADERS_BYTES_MAX)
    }
}

/// The reason that a tar is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// It is malformed, or reading it failed.
    #[error("read the tar")]
    Read {
        /// The cause.
        source: io::Error,
    },
    /// The archive has a forbidden entry.
    #[error("entry {name:?} {rule}")]
    Refused {
        /// Its name.
        name: String,
        /// The violated rule.
        rule: &'static str,
    },
    /// The archive exceeds a limit.
    #[error("it has more than {limit} {unit}")]
    TooLarge {
        /// The limit.
        limit: u64,
        /// The unit of the limit.
        unit: &'static str,
    },
}

fn read_failed(source: io::Error) -> ArchiveError {
    ArchiveError::Read { source }
}

/// The name of an entry, checked to be relative and free of `..`. It is bytes on every platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    parts: Vec<&'a [u8]>,
}

/// The effect of a whiteout on lower layers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whiteout<'a> {
    /// Hides this name in the whiteout's directory.
    Hides(&'a [u8]),
    /// Hides all contents of the whiteout's directory.
    Opaque,
    /// No effect: metadata of the tool that built the layer.
    Note,
}

impl<'a> Name<'a> {
    /// Check the bytes of a name.
    ///
    /// # Errors
    /// If the name is absolute, too long or too deep, or contains `..` or a zero byte.
    pub fn parse(bytes: &'a [u8]) -> Result<Name<'a>, ArchiveError> {
        let refuse = |rule| {
            Err(ArchiveError::Refused { name: String::from_utf8_lossy(&bytes[..bytes.len().min(200)]).into(), rule })
        };
        if bytes.len() > NAME_BYTES_MAX {
            return refuse("is too long");
        }
        if bytes.first() == Some(&b'/') {
            return refuse("is absolute");
        }
        if bytes.contains(&0) {
            return refuse("has a zero byte");
        }
        let parts: Vec<&[u8]> = bytes.split(|b| *b == b'/').filter(|part| !part.is_empty() && *part != b".").collect();
        if parts.iter().any(|part| *part == b"..") {
            return refuse("contains `..`");
        }
        if parts.len() > DEPTH_MAX {
            return refuse("is too deep");
        }
        Ok(Name { parts })
    }

    /// Its components.
    #[must_use]
    pub fn parts(&self) -> &[&'a [u8]] {
        &self.parts
    }

    /// Its parent's components and its last one; `None` for the root.
    #[must_use]
    pub fn split(&self) -> Option<(&[&'a [u8]], &'a [u8])> {
        self.parts.split_last().map(|(last, parents)| (parents, *last))
    }

    /// The name for messages.
    #[must_use]
    pub fn text(&self) -> String {
        let parts: Vec<_> = self.parts.iter().map(|part| String::from_utf8_lossy(part)).collect();
        parts.join("/")
    }

    /// The error for an entry that violates `rule`.
    #[must_use]
    pub fn refuse(&self, rule: &'static str) -> ArchiveError {
        ArchiveError::Refused { name: self.text(), rule }
    }

    /// The whiteout that this name is in an image layer, if any.
    ///
    /// # Errors
    /// If the whiteout has no valid target, or the name is below a whiteout.
    pub fn whiteout(&self) -> Result<Option<Whiteout<'a>>, ArchiveError> {
        let Some((parents, last)) = self.split() else { return Ok(None) };
        let first = *parents.first().unwrap_or(&last);
        if first.starts_with(NOTE) && first != OPAQUE {
            return Ok(Some(Whiteout::Note));
        }
        if parents.iter().any(|part| part.starts_with(WHITEOUT)) {
            return Err(self.refuse("is below a whiteout"));
        }
        Ok(match last {
            OPAQUE => Some(Whiteout::Opaque),
            note if note.starts_with(NOTE) => Some(Whiteout::Note),
            name => match name.strip_prefix(WHITEOUT) {
                None => None,
                // The last two would be the directory itself and the one above it.
                Some(b"" | b"." | b"..") => return Err(self.refuse("is a whiteout without a valid target")),
                Some(hidden) => Some(Whiteout::Hides(hidden)),
            },
        })
    }
}

/// The name that a symbolic link at `link` leads to, if no directory on the way is a link itself. It never leaves the root.
pub(crate) fn link_target(link: &[u8], target: &[u8]) -> Vec<u8> {
    let is_separator = |byte: &u8| *byte == b'/';
    let mut parts: Vec<&[u8]> = if target.starts_with(b"/") { Vec::new() } else { link.split(is_separator).collect() };
    parts.pop();
    for part in target.split(is_separator) {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    parts.join(&b'/')
}

/// The type of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    /// A directory.
    Directory,
    /// A file; the entry gives its content.
    File,
    /// A symbolic link, with its unchecked target.
    Symlink(&'a [u8]),
    /// A hard link to an earlier entry, or in an image layer to a file of a lower layer.
    HardLink(Name<'a>),
    /// A character or block device.
    Device,
    /// A named pipe.
    Pipe,
}

/// One entry; reading it gives the content of a file.
#[expect(missing_debug_implementations, reason = "a reader has none")]
pub struct Entry<'a> {
    /// Its name.
    pub name: Name<'a>,
    /// Its type.
    pub kind: Kind<'a>,
    /// Its mode, as written in the header.
    pub mode: u32,
    /// The owner's uid; `None` if the field is not a number.
    pub uid: Option<u64>,
    /// Its group.
    pub gid: Option<u64>,
    /// Its modification time, in seconds since 1970.
    pub mtime: u64,
    /// Its size in bytes.
    pub size: u64,
    content: &'a mut dyn Read,
}

impl Read for Entry<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.content.read(out)
    }
}

/// Pass each entry of an uncompressed tar to `each`, in order. Bytes after the end of the archive are left unread.
///
/// # Errors
/// An [`ArchiveError`], or an error of `each`.
pub fn read<E: From<ArchiveError>>(
    content: &mut dyn Read,
    limits: TarLimits,
    each: impl FnMut(&mut Entry<'_>) -> Result<(), E>,
) -> Result<(), E> {
    read_with(content, limits, Absolute::Refused, each)
}

/// Like [`read`], for the layer of an image. Its names and the targets of its hard links may start with `/`, the image's root.
///
/// # Errors
/// An [`ArchiveError`], or an error of `each`.
pub fn read_layer<E: From<ArchiveError>>(
    content: &mut dyn Read,
    limits: TarLimits,
    each: impl FnMut(&mut Entry<'_>) -> Result<(), E>,
) -> Result<(), E> {
    read_with(content, limits, Absolute::InRoot, each)
}

/// The meaning of a name that starts with `/`.
#[derive(Clone, Copy)]
enum Absolute {
    Refused,
    InRoot,
}

impl Absolute {
    fn name(self, bytes: &[u8]) -> Result<Name<'_>, ArchiveError> {
        let slashes = match self {
            Absolute::Refused => 0,
            Absolute::InRoot => bytes.iter().take_while(|byte| **byte == b'/').count(),
        };
        Name::parse(&bytes[slashes..])
    }
}

fn read_with<E: From<ArchiveError>>(
    content: &mut dyn Read,
    limits: TarLimits,
    absolute: Absolute,
    mut each: impl FnMut(&mut Entry<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let allowance = Allowance { headers: Cell::new(0), stream: Cell::new(limits.stream_bytes()) };
    let mut archive = tar::Archive::new(Guarded { content, allowance: &allowance });
    let mut entries = archive.entries().map_err(read_failed)?;
    let (mut count, mut bytes) = (0, 0_u64);
    loop {
        allowance.headers.set(HEADERS_BYTES_MAX);
        let Some(found) = entries.next() else { return Ok(()) };
        let mut found = found.map_err(read_failed)?;
        count += 1;
        if count > limits.entries {
            return Err(ArchiveError::TooLarge { limit: limits.entries, unit: "entries" }.into());
        }
        if found.header().entry_type() == EntryType::XGlobalHeader {
            check_global(&mut found)?;
            continue;
        }
        bytes = bytes.saturating_add(found.size());
        if bytes > limits.bytes {
            return Err(ArchiveError::TooLarge { limit: limits.bytes, unit: "bytes" }.into());
        }
        let path = found.path_bytes().into_owned();
        let link = found.link_name_bytes().map(std::borrow::Cow::into_owned);
        let name = absolute.name(&path)?;
        check_extensions(&mut found, &name, &path, link.as_deref())?;
        let kind = kind(&found, &name, &path, link.as_deref(), absolute)?;
        let header = found.header();
        let (mode, mtime) = (header.mode().unwrap_or(0o644), header.mtime().unwrap_or(0));
        let (uid, gid, size) = (header.uid().ok(), header.gid().ok(), found.size());
        allowance.headers.set(u64::MAX);
        each(&mut Entry { name, kind, mode, uid, gid, mtime, size, content: &mut found })?;
        io::copy(&mut found, &mut io::sink()).map_err(read_failed)?;
    }
}

fn kind<'a, R: Read>(
    entry: &tar::Entry<'_, R>,
    name: &Name<'_>,
    path: &'a [u8],
    link: Option<&'a [u8]>,
    absolute: Absolute,
) -> Result<Kind<'a>, ArchiveError> {
    let target = || match link {
        Some(target) if !target.is_empty() && target.len() <= NAME_BYTES_MAX && !target.contains(&0) => Ok(target),
        _ => Err(name.refuse("has an invalid link target")),
    };
    let kind = match entry.header().entry_type() {
        EntryType::Directory => Kind::Directory,
        // The first tars had no directories but files whose names end so, and readers still disagree on them.
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse if path.ends_with(b"/") => Kind::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Kind::File,
        EntryType::Symlink => Kind::Symlink(target()?),
        EntryType::Link => Kind::HardLink(absolute.name(target()?)?),
        EntryType::Char | EntryType::Block => Kind::Device,
        EntryType::Fifo => Kind::Pipe,
        _ => return Err(name.refuse("has an unsupported type")),
    };
    if kind != Kind::File && entry.size() != 0 {
        // Some readers skip such content, others take it for the next header.
        return Err(name.refuse("has content but is not a regular file"));
    }
    Ok(kind)
}

/// Extended headers may complete the usual one, and must not contradict it or one another.
fn check_extensions<R: Read>(
    entry: &mut tar::Entry<'_, R>,
    name: &Name<'_>,
    path: &[u8],
    link: Option<&[u8]>,
) -> Result<(), ArchiveError> {
    let size = entry.header().entry_size().map_err(read_failed)?;
    let Some(records) = entry.pax_extensions().map_err(read_failed)? else { return Ok(()) };
    for record in records {
        let record = record.map_err(|_| name.refuse("has extended headers that cannot be read"))?;
        let (key, value) = (record.key_bytes(), record.value_bytes());
        let agrees = match key {
            b"path" => value == path,
            b"linkpath" => Some(value) == link,
            b"size" => std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()) == Some(size),
            _ if key.starts_with(b"GNU.sparse.") => {
                return Err(name.refuse("uses an unsupported sparse format"));
            }
            _ => true,
        };
        if !agrees {
            return Err(name.refuse("has headers that contradict one another"));
        }
    }
    Ok(())
}

/// Check a global header: git writes a comment, and anything else would change the entries after it.
fn check_global<R: Read>(entry: &mut tar::Entry<'_, R>) -> Result<(), ArchiveError> {
    let refuse = |rule| ArchiveError::Refused { name: "global header".to_owned(), rule };
    for record in entry.pax_extensions().map_err(read_failed)?.into_iter().flatten() {
        let record = record.map_err(|_| refuse("cannot be read"))?;
        if record.key_bytes() != b"comment" {
            return Err(refuse("changes the entries after it"));
        }
    }
    Ok(())
}

/// The remaining read budget.
struct Allowance {
    /// Before the next entry's content.
    headers: Cell<u64>,
    /// In all.
    stream: Cell<u64>,
}

struct Guarded<'a> {
    content: &'a mut dyn Read,
    allowance: &'a Allowance,
}

impl Read for Guarded<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let (headers, stream) = (self.allowance.headers.get(), self.allowance.stream.get());
        let most = usize::try_from(headers.min(stream)).unwrap_or(usize::MAX).min(out.len());
        if most == 0 && !out.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its headers are too large"));
        }
        let got = self.content.read(&mut out[..most])?;
        self.allowance.headers.set(headers - got as u64);
        self.allowance.stream.set(stream - got as u64);
        Ok(got)
    }
}

#[cfg(test)]
mod tests;
