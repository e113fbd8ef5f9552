//! Indexes and manifests: small JSON documents that name others by digest.

use std::collections::BTreeMap;

use host_types::Digest;
use serde::Deserialize;

use crate::platform::Platform;

/// The media types of image indexes.
pub const INDEXES: [&str; 2] = [OCI_INDEX, "application/vnd.docker.distribution.manifest.list.v2+json"];
/// The media types of image manifests.
pub const MANIFESTS: [&str; 2] =
    ["application/vnd.oci.image.manifest.v1+json", "application/vnd.docker.distribution.manifest.v2+json"];
/// The index of a layout, which need not declare its type.
pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];
/// The prefixes of layer media types. The compression is detected from the content.
const LAYERS: [&str; 2] = ["application/vnd.oci.image.layer.v1.tar", "application/vnd.docker.image.rootfs.diff.tar"];

/// A reference to a document or a layer.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Descriptor {
    /// Its media type.
    #[serde(rename = "mediaType", default)]
    pub media_type: String,
    /// `sha256:...`
    #[serde(rename = "digest")]
    text: String,
    /// Its size in bytes.
    pub size: u64,
    /// Its platform, in an index.
    #[serde(default)]
    pub platform: Option<Platform>,
    /// Its annotations, such as its tag in a layout.
    #[serde(default)]
    pub annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    pub(crate) fn of(digest: &Digest, size: u64) -> Descriptor {
        let text = format!("sha256:{digest}");
        Descriptor { media_type: String::new(), text, size, platform: None, annotations: None }
    }

    /// The digest of its bytes.
    ///
    /// # Errors
    /// If the digest is malformed or not SHA-256.
    pub fn digest(&self) -> Result<Digest, DocumentError> {
        let hex = self.text.strip_prefix("sha256:").and_then(|hex| Digest::parse(hex).ok());
        hex.ok_or_else(|| DocumentError::Digest { text: self.text.chars().take(150).collect() })
    }

    /// The value of an annotation.
    #[must_use]
    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// Whether it is an image or an index, as opposed to a signature or an attestation.
    pub(crate) fn is_image(&self) -> bool {
        let known = |list: &[&str]| list.contains(&self.media_type.as_str());
        known(&MANIFESTS) || known(&INDEXES)
    }
}

/// The reason that a document is rejected.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// It is not JSON, or lacks a required field.
    #[error("it cannot be parsed")]
    Syntax {
        /// The cause.
        source: serde_json::Error,
    },
    /// Its media type is missing or unknown.
    #[error("unknown media type {media_type:?}")]
    Unknown {
        /// Its media type.
        media_type: String,
    },
    /// Its own media type differs from the declared one.
    #[error("it was sent as {declared:?} but declares {own:?}")]
    Contradiction {
        /// The declared type.
        declared: String,
        /// Its own type.
        own: String,
    },
    /// The document is ambiguous: it could be both a manifest and an index.
    #[error("it is both a manifest and an index")]
    Both,
    /// A digest is malformed or not SHA-256.
    #[error("its digest {text:?} is not SHA-256")]
    Digest {
        /// The digest as given.
        text: String,
    },
    /// It refers to a part with an unsupported media type.
    #[error("its {part} has the unsupported media type {media_type:?}")]
    Part {
        /// The kind of part.
        part: &'static str,
        /// Its media type.
        media_type: String,
    },
}

/// A parsed document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Document {
    /// An index of images.
    Index(Vec<Descriptor>),
    /// One image.
    Manifest {
        /// Its configuration.
        config: Descriptor,
        /// Its layers, lowest first.
        layers: Vec<Descriptor>,
    },
}

#[derive(Deserialize)]
struct Raw {
    #[serde(rename = "schemaVersion")]
    schema: u8,
    #[serde(rename = "mediaType", default)]
    media_type: Option<String>,
    #[serde(default)]
    manifests: Option<Vec<Descriptor>>,
    #[serde(default)]
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Option<Vec<Descriptor>>,
}

impl Document {
    /// Parse a document whose declared media type is `declared`.
    ///
    /// # Errors
    /// See [`DocumentError`].
    pub fn parse(text: &[u8], declared: Option<&str>) -> Result<Document, DocumentError> {
        let raw: Raw = serde_json::from_slice(text).map_err(|source| DocumentError::Syntax { source })?;
        let known = |kind: &&str| INDEXES.contains(kind) || MANIFESTS.contains(kind);
        let own = raw.media_type.as_deref();
        let kind = match (declared.filter(|kind| known(kind)), own) {
            (Some(declared), Some(own)) if declared != own => {
                return Err(DocumentError::Contradiction { declared: declared.to_owned(), own: own.to_owned() });
            }
            (Some(kind), _) | (None, Some(kind)) => kind,
            (None, None) => declared.unwrap_or_default(),
        };
        if raw.schema != 2 || !known(&kind) {
            let media_type = if raw.schema == 2 { kind.to_owned() } else { format!("schema {}", raw.schema) };
            return Err(DocumentError::Unknown { media_type: media_type.chars().take(150).collect() });
        }
        match (raw.manifests, raw.config, raw.layers) {
            (Some(manifests), None, None) if INDEXES.contains(&kind) => Ok(Document::Index(manifests)),
            (None, Some(config), Some(layers)) if MANIFESTS.contains(&kind) => Document::manifest(config, layers),
            (Some(_), _, _) => Err(DocumentError::Both),
            _ => Err(DocumentError::Syntax { source: serde::de::Error::custom("a required field is missing") }),
        }
    }

    fn manifest(config: Descriptor, layers: Vec<Descriptor>) -> Result<Document, DocumentError> {
        let wrong = |part, one: &Descriptor| {
            Err(DocumentError::Part { part, media_type: one.media_type.chars().take(150).collect() })
        };
        if !CONFIGS.contains(&config.media_type.as_str()) {
            return wrong("configuration", &config);
        }
        // Others are to be fetched from addresses that the manifest names, which nobody has looked at.
        let usual = |layer: &Descriptor| {
            let rest = LAYERS.iter().find_map(|kind| layer.media_type.strip_prefix(kind));
            rest.is_some_and(|rest| matches!(rest, "" | "+gzip" | "+zstd" | ".gzip" | ".zstd"))
        };
        match layers.iter().find(|layer| !usual(layer)) {
            Some(layer) => wrong("layer", layer),
            None => Ok(Document::Manifest { config, layers }),
        }
    }
}

#[cfg(test)]
mod tests;
