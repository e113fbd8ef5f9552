//! Produces a tar archive as it is read, so that an upload needs no temporary file and fails when a file cannot be read.

use std::collections::btree_map;
use std::fs;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use tar::{EntryType, Header, HeaderMode};

use super::files::{File, Selection};

const BLOCK_BYTES: u64 = 512;
const SYMLINK_MODE: u32 = 0o120_000;

pub(super) struct TarReader {
    root: PathBuf,
    files: btree_map::IntoIter<PathBuf, File>,
    /// The current entry's path and bytes, and the number of them that are still to come.
    path: PathBuf,
    entry: Box<dyn Read>,
    remaining: u64,
    has_end_marker: bool,
}

impl TarReader {
    pub(super) fn new(root: &Path, selection: Selection) -> TarReader {
        TarReader {
            root: root.to_owned(),
            files: selection.files.into_iter(),
            path: PathBuf::new(),
            entry: Box::new(io::empty()),
            remaining: 0,
            has_end_marker: false,
        }
    }

    fn open(&mut self, name: &Path, file: &File) -> io::Result<()> {
        // Without content, the builder writes only the headers, with an extension for a long name.
        let mut builder = tar::Builder::new(Vec::new());
        let mut header = Header::new_gnu();
        header.set_metadata_in_mode(&file.metadata, HeaderMode::Complete);
        let git_mode = file.git_mode.filter(|_| !cfg!(unix));
        git_mode.into_iter().for_each(|mode| header.set_mode(mode & 0o777));
        let mut content: Box<dyn Read> = Box::new(io::empty());
        if file.is_placeholder {
            header.set_entry_type(EntryType::Regular);
            header.set_size(0);
            builder.append_data(&mut header, name, io::empty())?;
        } else if file.metadata.is_symlink() || git_mode == Some(SYMLINK_MODE) {
            // Where links are not available, git checks one out as a file with the target in it.
            let target = if file.metadata.is_symlink() {
                fs::read_link(&self.path)?
            } else {
                fs::read_to_string(&self.path)?.into()
            };
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            builder.append_link(&mut header, name, target)?;
        } else {
            content = Box::new(fs::File::open(&self.path)?);
            builder.append_data(&mut header, name, io::empty())?;
        }
        let headers = std::mem::take(builder.get_mut());
        let size = header.size()?;
        let padding = size.next_multiple_of(BLOCK_BYTES) - size;
        self.remaining = headers.len() as u64 + size + padding;
        self.entry = Box::new(Cursor::new(headers).chain(content.take(size)).chain(io::repeat(0).take(padding)));
        Ok(())
    }

    fn read_entries(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.remaining == 0 {
            if let Some((name, file)) = self.files.next() {
                self.path = self.root.join(&name);
                self.open(&name, &file)?;
            } else if !std::mem::replace(&mut self.has_end_marker, true) {
                self.remaining = 2 * BLOCK_BYTES;
                self.entry = Box::new(io::repeat(0).take(self.remaining));
            }
        }
        let count = self.entry.read(bytes)?;
        if count == 0 && self.remaining > 0 && !bytes.is_empty() {
            return Err(io::Error::other("the file changed during the upload"));
        }
        self.remaining -= count as u64;
        Ok(count)
    }
}

impl Read for TarReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.read_entries(bytes)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.path.display())))
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;
    use crate::releases::deploy::files::select;

    #[test]
    fn archive_has_modes_links_and_long_names() {
        let root = testkit::TempDir::new("pack");
        let long = "n".repeat(200);
        fs::write(root.path().join(&long), "text").unwrap();
        fs::set_permissions(root.path().join(&long), fs::Permissions::from_mode(0o750)).unwrap();
        symlink(format!("/{long}"), root.path().join("z")).unwrap();
        let mut archive = tar::Archive::new(TarReader::new(root.path(), select(root.path()).unwrap()));
        let mut entries = archive.entries().unwrap().map(Result::unwrap);
        let file = entries.next().unwrap();
        assert_eq!((&*file.path_bytes(), file.header().mode().unwrap() & 0o777), (long.as_bytes(), 0o750));
        assert_eq!(io::read_to_string(file).unwrap(), "text");
        assert_eq!(entries.next().unwrap().link_name_bytes().unwrap(), format!("/{long}").as_bytes());
        assert!(entries.next().is_none());
    }

    #[test]
    fn file_that_shrinks_fails_the_archive() {
        let root = testkit::TempDir::new("pack");
        fs::write(root.path().join("a"), "text").unwrap();
        let mut tar = TarReader::new(root.path(), select(root.path()).unwrap());
        fs::write(root.path().join("a"), "").unwrap();
        assert!(
            io::copy(&mut tar, &mut io::sink())
                .unwrap_err()
                .to_string()
                .ends_with("a: the file changed during the upload")
        );
    }
}
