//! The files of a layout by name, from a directory or from a tar that may be compressed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::LayoutError;
use crate::archive::link_target;
use crate::decode;
use crate::limits::{ARCHIVE_BYTES_MAX, ENTRIES_MAX, LINKS_MAX};

#[derive(Debug)]
pub(super) enum Files {
    Directory(PathBuf),
    Tar { file: Arc<Mutex<File>>, members: BTreeMap<Vec<u8>, Member> },
}

#[derive(Debug)]
pub(super) enum Member {
    File {
        offset: u64,
        size: u64,
    },
    /// `docker save` links a repeated layer to its first copy.
    Link(Vec<u8>),
}

/// The content of one file. Several can be read at once.
#[derive(Debug)]
pub(super) struct Section {
    file: Arc<Mutex<File>>,
    offset: u64,
    /// The number of unread bytes.
    pub(super) left: u64,
}

impl Read for Section {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.seek(SeekFrom::Start(self.offset))?;
        let got = (&mut *file).take(self.left).read(out)?;
        self.offset += got as u64;
        self.left -= got as u64;
        Ok(got)
    }
}

impl Files {
    pub(super) fn open(path: &Path) -> Result<Files, LayoutError> {
        let read = |source| LayoutError::Read { path: path.to_path_buf(), source };
        let metadata = fs::metadata(path).map_err(read)?;
        if metadata.is_dir() {
            return Ok(Files::Directory(path.to_path_buf()));
        }
        let mut file = File::open(path).map_err(read)?;
        // A pipe cannot be rewound.
        if !metadata.is_file() || decode::is_compressed(&mut file).map_err(read)? {
            let dir = temporary_directory();
            file = decompressed(&mut file, &dir).map_err(|error| {
                read(io::Error::other(format!("decompress it into {} (TMPDIR): {error}", dir.display())))
            })?;
        }
        file.rewind().map_err(read)?;
        let members = members(&mut file).map_err(|why| LayoutError::Other { path: path.to_path_buf(), why })?;
        Ok(Files::Tar { file: Arc::new(Mutex::new(file)), members })
    }

    /// The file at a relative path without `..`; `None` if there is none.
    pub(super) fn get(&self, name: &str) -> io::Result<Option<Section>> {
        match self {
            Files::Directory(dir) => match File::open(dir.join(name)) {
                Ok(file) => {
                    Ok(Some(Section { left: file.metadata()?.len(), offset: 0, file: Arc::new(Mutex::new(file)) }))
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            },
            Files::Tar { file, members } => {
                let mut name = name.as_bytes();
                for _ in 0..LINKS_MAX {
                    match members.get(name) {
                        Some(Member::File { offset, size }) => {
                            return Ok(Some(Section { file: Arc::clone(file), offset: *offset, left: *size }));
                        }
                        Some(Member::Link(target)) => name = target,
                        None => break,
                    }
                }
                Ok(None)
            }
        }
    }
}

/// `/tmp` is often in memory, and an image may have gigabytes.
fn temporary_directory() -> PathBuf {
    let on_disk = Path::new("/var/tmp");
    if cfg!(unix) && std::env::var_os("TMPDIR").is_none() && on_disk.is_dir() {
        on_disk.into()
    } else {
        std::env::temp_dir()
    }
}

/// A copy in a file without a name, which therefore does not outlast the process.
fn decompressed(source: &mut File, dir: &Path) -> io::Result<File> {
    if source.metadata()?.is_file() {
        source.rewind()?;
    }
    let path = dir.join(format!("slipway-image-{}", os::entropy::uuid()));
    let mut options = File::options();
    options.read(true).write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut copy = options.open(&path)?;
    fs::remove_file(&path)?;
    if io::copy(&mut decode::decoded(source)?.take(ARCHIVE_BYTES_MAX + 1), &mut copy)? > ARCHIVE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {ARCHIVE_BYTES_MAX} bytes")));
    }
    Ok(copy)
}

/// Index the files of a tar, without reading their contents.
fn members(file: &mut File) -> Result<BTreeMap<Vec<u8>, Member>, &'static str> {
    let not_a_tar = |_| "it is neither a directory nor a tar";
    let mut members = BTreeMap::new();
    let mut archive = tar::Archive::new(file);
    // Raw: a layout has short names only, and extended headers would be read into memory whole.
    for entry in archive.entries_with_seek().map_err(not_a_tar)?.raw(true) {
        let entry = entry.map_err(not_a_tar)?;
        let name = link_target(b"", &entry.path_bytes());
        let kind = entry.header().entry_type();
        let member = match entry.link_name_bytes() {
            _ if kind.is_file() => Member::File { offset: entry.raw_file_position(), size: entry.size() },
            Some(target) if kind.is_symlink() => Member::Link(link_target(&name, &target)),
            Some(target) if kind.is_hard_link() => Member::Link(link_target(b"", &target)),
            _ => continue,
        };
        members.insert(name, member);
        if members.len() as u64 > ENTRIES_MAX {
            return Err("it has too many files");
        }
    }
    Ok(members)
}
