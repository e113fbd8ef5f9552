//! Reads tars: that of the build context's files, and the archives that `ADD` unpacks.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::{Component, Path, PathBuf};

use tar::EntryType;

use super::install::{Content, Installer, Item};
use crate::core::select::Role;

/// Describes an entry. A device or a named pipe is none, since a layer cannot hold it.
pub(super) fn item<'a, R: Read>(entry: &'a mut tar::Entry<'_, R>) -> io::Result<Option<Item<'a>>> {
    let header = entry.header();
    let id = |id: io::Result<u64>| id.map_or(0, |id| u32::try_from(id).unwrap_or(u32::MAX));
    let owner = (id(header.uid()), id(header.gid()));
    let mode = header.mode()?;
    let modified = header.mtime().map_or(0, |seconds| i64::try_from(seconds).unwrap_or(0));
    let target = entry.link_name()?.unwrap_or_default().into_owned();
    let content = match header.entry_type() {
        EntryType::Directory => Content::Directory,
        // Old archives mark a directory only by its name.
        EntryType::Regular if entry.path_bytes().ends_with(b"/") => Content::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Content::File(entry),
        EntryType::Symlink => Content::Symlink(target),
        EntryType::Link => Content::HardLink(relative(&target)?),
        _ => return Ok(None),
    };
    Ok(Some(Item { content, mode, owner, modified }))
}

/// A name of an archive as a path below the destination.
fn relative(name: &Path) -> io::Result<PathBuf> {
    let mut path = PathBuf::new();
    for part in name.components() {
        match part {
            Component::Normal(part) => path.push(part),
            Component::ParentDir if !path.pop() => {
                return Err(io::Error::other(format!("its entry {} leads out of the destination", name.display())));
            }
            _ => {}
        }
    }
    Ok(path)
}

/// Runs `read` on the decompressed content of a file.
fn decompressed<T>(mut file: &File, read: impl FnOnce(&mut dyn Read) -> T) -> io::Result<T> {
    let mut magic = Vec::new();
    file.rewind()?;
    file.take(6).read_to_end(&mut magic)?;
    file.rewind()?;
    let mut input = BufReader::with_capacity(128 << 10, file);
    Ok(match magic.as_slice() {
        [b'B', b'Z', b'h', ..] => read(&mut bzip2::bufread::MultiBzDecoder::new(input)),
        [0xfd, b'7', b'z', b'X', b'Z', 0] => read(&mut lzma_rust2::XzReader::new(input, true)),
        _ => read(&mut image::decode::decoded(&mut input)?),
    })
}

/// Whether a file is a tar, plain or compressed. Its name does not matter.
pub(super) fn is_archive(file: &File) -> bool {
    let has_entry = |input: &mut dyn Read| {
        tar::Archive::new(input).entries().is_ok_and(|mut entries| entries.next().is_some_and(|first| first.is_ok()))
    };
    decompressed(file, has_entry).unwrap_or(false)
}

/// Unpacks an archive into the destination.
pub(super) fn unpack(file: &File, name: &Path, installer: &mut Installer<'_>) -> Result<(), String> {
    let unpack = |input: &mut dyn Read| {
        for entry in tar::Archive::new(input).entries()? {
            let mut entry = entry?;
            let path = relative(&entry.path()?)?;
            let role = if path.as_os_str().is_empty() { Role::Root } else { Role::Inside };
            if let Some(item) = item(&mut entry)?.filter(|item| role == Role::Inside || item.is_directory()) {
                installer.install(role, &path, item).map_err(io::Error::other)?;
            }
        }
        Ok(())
    };
    decompressed(file, unpack).flatten().map_err(super::at("unpack", name))
}
