//! An image on the disk, as a directory or a tar: an OCI layout, as `skopeo`, `buildah`, `podman` and `docker save` write, or the
//! format of `docker save` before version 25.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use host_types::Digest;
use serde::Deserialize;
use stdx::IntoTree as _;

use crate::document::{Descriptor, Document, DocumentError, OCI_INDEX};
use crate::find::{Fetched, Root, Source, SourceError};
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::reference::Reference;

mod docker;
mod files;

use files::{Files, Section};

/// The annotations that hold an image's tag and full name.
const TAG: &str = "org.opencontainers.image.ref.name";
const NAME: &str = "io.containerd.image.name";

/// How many images an error lists.
const NAMES_TOLD_MAX: usize = 20;

/// A failure to read a layout.
#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    /// A file in the layout cannot be read.
    #[error("read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The path is not an image layout.
    #[error("{} is not an image layout: {why}", path.display())]
    Other {
        /// The path.
        path: PathBuf,
        /// The reason.
        why: &'static str,
    },
    /// Its index is invalid.
    #[error("the index of {} is invalid", path.display())]
    Index {
        /// The layout's path.
        path: PathBuf,
        /// The cause.
        source: DocumentError,
    },
    /// The layout has several images, and none was selected.
    #[error("{} has several images: {}", path.display(), names.join(", "))]
    Several {
        /// The layout's path.
        path: PathBuf,
        /// The first few of their names or tags.
        names: Vec<String>,
    },
    /// A referenced blob is missing.
    #[error("{} is missing a blob: {text}", path.display())]
    Missing {
        /// The layout's path.
        path: PathBuf,
        /// The digest.
        text: String,
    },
}

/// A layout.
#[derive(Debug)]
pub struct Layout {
    path: PathBuf,
    files: Files,
    images: Vec<Descriptor>,
    /// The names of the blobs that are not in `blobs/`.
    blob_names: BTreeMap<Digest, String>,
    /// The manifest that stands for an image in Docker's format.
    manifest: Option<Vec<u8>>,
}

#[derive(Deserialize)]
struct Mark {
    #[serde(rename = "imageLayoutVersion")]
    version: String,
}

impl Layout {
    /// Open the layout at `path`. If it has several images, `wanted` selects one.
    ///
    /// # Errors
    /// See [`LayoutError`].
    pub fn open(path: &Path, wanted: Option<&Reference>) -> Result<Layout, LayoutError> {
        let other = |why| LayoutError::Other { path: path.to_path_buf(), why };
        let files = Files::open(path)?;
        let mut layout =
            Layout { path: path.to_path_buf(), files, images: Vec::new(), blob_names: BTreeMap::new(), manifest: None };
        let Some(mark) = layout.text("oci-layout")? else {
            let list = layout.text("manifest.json")?;
            layout.open_saved(&list.ok_or_else(|| other("it has no file `oci-layout` or `manifest.json`"))?, wanted)?;
            return Ok(layout);
        };
        let mark: Mark = serde_json::from_slice(&mark).map_err(|_| other("its `oci-layout` cannot be read"))?;
        if !mark.version.starts_with("1.") {
            return Err(other("its version is not 1"));
        }
        let index = layout.text("index.json")?.ok_or_else(|| other("it has no file `index.json`"))?;
        let unusable = |source| LayoutError::Index { path: path.to_path_buf(), source };
        layout.images = match Document::parse(&index, Some(OCI_INDEX)).map_err(unusable)? {
            Document::Index(images) => images,
            Document::Manifest { .. } => return Err(unusable(DocumentError::Both)),
        };
        layout.choose(wanted)?;
        Ok(layout)
    }

    /// Select one image. An index without names is a single multi-platform image.
    fn choose(&mut self, wanted: Option<&Reference>) -> Result<(), LayoutError> {
        if let Some(digest) = wanted.and_then(Reference::digest) {
            self.images.retain(|one| one.digest().is_ok_and(|own| own == *digest));
            let missing = || LayoutError::Missing { path: self.path.clone(), text: format!("sha256:{digest}") };
            return if self.images.is_empty() { Err(missing()) } else { Ok(()) };
        }
        if let Some(wanted) = wanted {
            let has_name = |one: &Descriptor| {
                one.annotation(NAME).is_some_and(|name| Reference::parse(name).is_ok_and(|name| name == *wanted))
            };
            let has_tag = |one: &Descriptor| one.annotation(TAG).is_some_and(|tag| wanted.tag() == Some(tag));
            if self.images.iter().any(has_name) {
                self.images.retain(has_name);
            } else if self.images.iter().any(has_tag) {
                self.images.retain(has_tag);
            }
        }
        let names: BTreeSet<&str> = self.images.iter().map(|one| name(one).unwrap_or("one without a name")).into_set();
        let is_one = self.images.iter().all(|one| one.digest().ok() == self.images[0].digest().ok());
        if names.len() > 1 && !is_one {
            let names = names.into_iter().take(NAMES_TOLD_MAX).map(str::to_owned).collect();
            return Err(LayoutError::Several { path: self.path.clone(), names });
        }
        Ok(())
    }

    /// The image's name in the layout: a full reference, or only a tag.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        name(self.images.first()?)
    }

    /// A small file; `None` when there is none.
    fn text(&self, name: &str) -> Result<Option<Vec<u8>>, LayoutError> {
        let Some(content) = self.open_file(name)? else { return Ok(None) };
        let mut text = Vec::new();
        let read = content.take(DOCUMENT_BYTES_MAX).read_to_end(&mut text);
        read.map_err(|source| LayoutError::Read { path: self.path.join(name), source })?;
        Ok(Some(text))
    }

    fn open_file(&self, name: &str) -> Result<Option<Section>, LayoutError> {
        self.files.get(name).map_err(|source| LayoutError::Read { path: self.path.join(name), source })
    }

    fn part(&self, digest: &Digest) -> Result<Section, LayoutError> {
        let name = self.blob_names.get(digest).cloned().unwrap_or_else(|| format!("blobs/sha256/{digest}"));
        self.open_file(&name)?.ok_or_else(|| LayoutError::Missing { path: self.path.clone(), text: digest.to_string() })
    }

    fn digest(&self, descriptor: &Descriptor) -> Result<Digest, LayoutError> {
        descriptor.digest().map_err(|source| LayoutError::Index { path: self.path.clone(), source })
    }
}

fn name(image: &Descriptor) -> Option<&str> {
    image.annotation(NAME).or_else(|| image.annotation(TAG))
}

impl Source for Layout {
    fn root(&self) -> Result<Root, SourceError> {
        Ok(Root::Images(self.images.clone()))
    }

    fn document(&self, descriptor: &Descriptor) -> Result<Fetched, SourceError> {
        if let Some(manifest) = &self.manifest {
            return Ok(Fetched { bytes: manifest.clone(), media_type: Some(descriptor.media_type.clone()) });
        }
        let digest = self.digest(descriptor)?;
        let mut bytes = Vec::new();
        let read = self.part(&digest)?.take(DOCUMENT_BYTES_MAX + 1).read_to_end(&mut bytes);
        read.map_err(|source| LayoutError::Read { path: self.path.clone(), source })?;
        Ok(Fetched { bytes, media_type: Some(descriptor.media_type.clone()) })
    }

    fn blob(&self, descriptor: &Descriptor) -> Result<Box<dyn Read + Send + '_>, SourceError> {
        Ok(Box::new(self.part(&self.digest(descriptor)?)?))
    }
}

#[cfg(test)]
mod tests;
