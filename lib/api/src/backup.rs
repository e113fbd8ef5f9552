//! The file of a backup, a tar:
//!
//! ```text
//! backup.json           BackupHead
//! objects/000000.json   one BackupObject each, in the order in which they are restored
//! layers/SHA256         each layer that the artifacts own
//! checksum              the SHA-256 of all the JSON above: a file without it was cut off
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek, SeekFrom, Write};

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use types::{ApiError, Digest, Fault};

use crate::archive::{self, LAYERS};
use crate::controller::backups::{BackupHead, BackupObject};

/// Objects and layers of a backup, whose offsets a reader keeps in memory. 10,000 apps with default retention have about a million.
pub const BACKUP_PARTS_MAX: usize = 4_000_000;

/// The format version.
pub const VERSION: u32 = 1;

const HEAD: &str = "backup.json";
const CHECKSUM: &str = "checksum";

fn object_name(number: usize) -> String {
    format!("objects/{number:06}.json")
}

/// Hashes and counts the bytes that pass through it.
#[derive(Debug)]
pub struct Summed<T, H> {
    inner: T,
    hash: H,
    bytes: u64,
}

impl<T, H: sha2::Digest> Summed<T, H> {
    /// Wrap a reader or writer.
    pub fn new(inner: T) -> Summed<T, H> {
        Summed { inner, hash: H::new(), bytes: 0 }
    }

    fn add(&mut self, bytes: &[u8]) -> usize {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
        bytes.len()
    }

    /// The hash in hexadecimal, and the number of bytes.
    pub fn finish(self) -> (String, u64) {
        (HEXLOWER.encode(&self.hash.finalize()), self.bytes)
    }
}

impl<T: Read, H: sha2::Digest> Read for Summed<T, H> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.inner.read(out).map(|count| self.add(&out[..count]))
    }
}

impl<T: Write, H: sha2::Digest> Write for Summed<T, H> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner.write(bytes).map(|count| self.add(&bytes[..count]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

fn check_layer<T>(content: Summed<T, Sha256>, digest: &Digest) -> io::Result<()> {
    match content.finish().0 == digest.as_str() {
        true => Ok(()),
        false => Err(io::Error::other(format!("layer {} is damaged or incomplete", digest.short()))),
    }
}

/// Writes a backup file.
pub struct Writer<W: Write> {
    tar: tar::Builder<W>,
    checksum: Sha256,
    objects: usize,
}

impl<W: Write> Writer<W> {
    /// Begin a backup.
    pub fn new(out: W, head: &BackupHead) -> io::Result<Writer<W>> {
        let mut writer = Writer { tar: tar::Builder::new(out), checksum: Sha256::new(), objects: 0 };
        writer.document(HEAD, &serde_json::to_vec(head)?)?;
        Ok(writer)
    }

    fn document(&mut self, name: &str, mut text: &[u8]) -> io::Result<()> {
        self.checksum.update(text);
        archive::append(&mut self.tar, name, text.len() as u64, &mut text)
    }

    /// Add the next object.
    pub fn object(&mut self, object: &BackupObject) -> io::Result<()> {
        self.document(&object_name(self.objects), &serde_json::to_vec(object)?)?;
        self.objects += 1;
        Ok(())
    }

    /// Add a layer, and verify its digest.
    pub fn layer(&mut self, digest: &Digest, size: u64, content: impl Read) -> io::Result<()> {
        let mut content = Summed::new(content);
        archive::append(&mut self.tar, &format!("{LAYERS}{digest}"), size, &mut content)?;
        check_layer(content, digest)
    }

    /// Write the checksum.
    pub fn finish(mut self) -> io::Result<()> {
        let checksum = HEXLOWER.encode(&self.checksum.clone().finalize());
        self.document(CHECKSUM, checksum.as_bytes())?;
        self.tar.into_inner()?.flush()
    }
}

/// The location of an entry in a backup file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupPart {
    offset: u64,
    /// Its bytes.
    pub size: u64,
}

impl BackupPart {
    /// Its content.
    ///
    /// # Errors
    /// When the file cannot seek.
    pub fn open<F: Read + Seek>(self, mut file: F) -> io::Result<io::Take<F>> {
        file.seek(SeekFrom::Start(self.offset))?;
        Ok(file.take(self.size))
    }

    /// Parse the entry as an object.
    ///
    /// # Errors
    /// When the file cannot be read, or has changed since it was verified.
    pub fn object(self, file: impl Read + Seek) -> io::Result<BackupObject> {
        Ok(serde_json::from_reader(io::BufReader::new(self.open(file)?))?)
    }
}

/// The entries of a verified backup.
#[derive(Debug, PartialEq, Eq)]
pub struct BackupIndex {
    /// The backup's header.
    pub head: BackupHead,
    /// Its objects, in order.
    pub objects: Vec<BackupPart>,
    /// Every layer that its artifacts own.
    pub layers: BTreeMap<Digest, BackupPart>,
}

impl BackupIndex {
    /// Read a backup to its end and check all of it. `see` is called with each object before the checksum is verified.
    ///
    /// # Errors
    /// [`Fault::BackupDamaged`], if the file is truncated, modified or not a backup.
    pub fn verify(input: &mut dyn Read, see: &mut dyn FnMut(&BackupObject)) -> Result<BackupIndex, ApiError> {
        read(input, see).map_err(|why| Fault::BackupDamaged.error(format!("the file is not a complete backup: {why}")))
    }
}

fn read(input: &mut dyn Read, see: &mut dyn FnMut(&BackupObject)) -> io::Result<BackupIndex> {
    let refused = |why: &str| io::Error::other(why.to_owned());
    let mut tar = tar::Archive::new(input);
    // Extensions of the format may be of any length, and there are none in such files.
    let mut entries = tar.entries()?.raw(true);
    let text = archive::document(&mut entries.next().ok_or_else(|| refused("it is empty"))??, HEAD)?;
    let mut index =
        BackupIndex { head: archive::versioned(&text, VERSION)?, objects: Vec::new(), layers: BTreeMap::new() };
    let mut checksum = Sha256::new_with_prefix(text);
    let mut missing = BTreeSet::new();
    let expected = loop {
        let mut entry = entries.next().ok_or_else(|| refused("it ends before its checksum"))??;
        let part = BackupPart { offset: entry.raw_file_position(), size: entry.size() };
        if index.objects.len() + index.layers.len() + missing.len() > BACKUP_PARTS_MAX {
            return Err(refused("it has too many parts"));
        } else if *entry.path_bytes() == *CHECKSUM.as_bytes() {
            break archive::document(&mut entry, CHECKSUM)?;
        } else if let Some(digest) = archive::layer_of(&entry) {
            if !missing.remove(&digest) {
                return Err(refused("it has a layer twice, or one that no artifact owns"));
            }
            let mut content = Summed::new(entry);
            io::copy(&mut content, &mut io::sink())?;
            check_layer(content, &digest)?;
            index.layers.insert(digest, part);
        } else {
            let text = archive::document(&mut entry, &object_name(index.objects.len()))?;
            let object = serde_json::from_slice(&text)?;
            if let BackupObject::Artifact(artifact) = &object {
                missing.extend(artifact.own_layers().iter().cloned());
            }
            see(&object);
            checksum.update(text);
            index.objects.push(part);
        }
    };
    if expected != HEXLOWER.encode(&checksum.finalize()).as_bytes() {
        return Err(refused("its objects do not match its checksum"));
    }
    match (missing.first(), entries.next()) {
        (Some(digest), _) => Err(refused(&format!("layer {} is missing", digest.short()))),
        (None, Some(_)) => Err(refused("something follows its checksum")),
        (None, None) => Ok(index),
    }
}
