//! The manifest stored beside a layer's files.

use std::fs;
use std::path::Path;

use host_types::Digest;
use host_types::stack::Layer;
use serde::{Deserialize, Serialize};

use super::StackLayer;

/// Name of the manifest in a layer's directory.
pub(super) const MANIFEST: &str = "manifest.json";

/// Name of the file tree in a layer's directory.
pub(super) const FILES: &str = "fs";

/// A package in a layer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Package {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
}

/// The contents and origin of a layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The format version.
    pub version: u32,
    /// The layer.
    pub name: Layer,
    /// The layer's digest.
    pub digest: Digest,
    /// The distribution, e.g. `debian bookworm amd64`.
    pub system: String,
    /// The distribution as it was configured. Empty in layers built before that was configurable.
    #[serde(default)]
    pub distribution: String,
    /// Its lower layers, lowest first.
    pub on: Vec<Digest>,
    /// The stack generation that the layer was built for.
    #[serde(default)]
    pub generation: u64,
    /// Packages it adds.
    pub packages: Vec<Package>,
    /// The total size of the files in bytes.
    pub bytes: u64,
    /// The number of files.
    pub files: u64,
    /// Build time in milliseconds.
    pub millis: u64,
    /// Time of the build, as Unix time in milliseconds.
    pub made_unix_millis: u64,
}

/// The layer in this directory, if it is complete.
pub(super) fn read(dir: &Path) -> Option<StackLayer> {
    let text = fs::read(dir.join(MANIFEST)).ok()?;
    let manifest: Manifest = serde_json::from_slice(&text).ok()?;
    let dir = dir.join(FILES);
    dir.is_dir().then(|| StackLayer { name: manifest.name.clone(), digest: manifest.digest.clone(), dir, manifest })
}

/// Every layer below `dir`.
pub(super) fn all(dir: &Path) -> Vec<StackLayer> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut dirs: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    // A work directory gets its manifest before it is renamed.
    dirs.retain(|dir| !dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"work-")));
    dirs.sort();
    dirs.iter().filter_map(|dir| read(dir)).collect()
}

/// The packages in the output of `dpkg-query` that are not in `below`.
pub(super) fn added(list: &str, below: &[Package]) -> Vec<Package> {
    let mut packages: Vec<Package> = list
        .lines()
        .filter_map(|line| line.split_once(' '))
        .map(|(name, version)| Package { name: name.to_owned(), version: version.to_owned() })
        .filter(|package| !below.contains(package))
        .collect();
    packages.sort();
    packages
}
