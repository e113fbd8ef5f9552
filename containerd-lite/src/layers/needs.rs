//! The entries of an image layer whose meaning depends on the layers below it.
//!
//! A layer is unpacked once for all images that have it, so these are only recorded, in a file beside its directory. The file is a
//! list of fields that each end with a zero byte: a letter, then the paths of that kind of record.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use os::file::Durability;

/// The extension of the file.
pub(super) const EXTENSION: &str = "needs";

/// All paths are relative to the layer's root and free of `..`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    /// Directories that have no entry of their own in the tar.
    pub(super) implied: BTreeSet<PathBuf>,
    /// Hard links to files that the layer does not have, as a map from link to target.
    pub(super) links: BTreeMap<PathBuf, PathBuf>,
    /// Whether the layer has an opaque whiteout in its root.
    pub(super) hides_all: bool,
}

impl Needs {
    /// Record the needs of the layer that is about to get the directory `layer`. Most layers have none, and get no file.
    pub(super) fn save(&self, layer: &Path) -> io::Result<()> {
        if *self == Needs::default() {
            return Ok(());
        }
        let mut fields: Vec<&OsStr> = Vec::from_iter(self.hides_all.then_some("O".as_ref()));
        fields.extend(self.implied.iter().flat_map(|path| ["D".as_ref(), path.as_os_str()]));
        fields
            .extend(self.links.iter().flat_map(|(link, target)| ["L".as_ref(), link.as_os_str(), target.as_os_str()]));
        let bytes = Vec::from_iter(fields.iter().flat_map(|field| field.as_bytes().iter().copied().chain([0])));
        os::file::replace(&layer.with_extension(EXTENSION), &bytes, 0o600, Durability::Synced)
            .map_err(|error| error.source)
    }

    /// The needs of the layer with the directory `layer`.
    pub(super) fn load(layer: &Path) -> io::Result<Needs> {
        let bytes = os::file::read_if_exists(&layer.with_extension(EXTENSION))
            .map_err(|error| error.source)?
            .unwrap_or_default();
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the record of a layer is damaged");
        let mut fields = bytes.split(|byte| *byte == 0);
        let mut needs = Needs::default();
        while let Some(kind) = fields.next() {
            let mut path = || fields.next().map(|path| PathBuf::from(OsStr::from_bytes(path))).ok_or_else(damaged);
            match kind {
                b"" => {}
                b"O" => needs.hides_all = true,
                b"D" => drop(needs.implied.insert(path()?)),
                b"L" => drop(needs.links.insert(path()?, path()?)),
                _ => return Err(damaged()),
            }
        }
        Ok(needs)
    }
}
