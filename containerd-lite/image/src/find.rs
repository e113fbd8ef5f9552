//! Resolves a reference through the index to the manifest and configuration for one platform.

use std::io::{self, Read};

use host_types::Digest;

use crate::config::{Config, Settings};
use crate::digest_of;
use crate::document::{Descriptor, Document, DocumentError};
use crate::layout::LayoutError;
use crate::limits::{DOCUMENT_BYTES_MAX, INDEX_DEPTH_MAX, LAYER_BYTES_MAX, LAYERS_MAX};
use crate::platform::Platform;
use crate::registry::RegistryError;

/// A source of images. Its data is untrusted.
pub trait Source: Sync {
    /// The digest of the root document, if the source can report it without sending the document.
    ///
    /// # Errors
    /// If the source is unreachable.
    fn head(&self) -> Result<Option<Digest>, SourceError> {
        Ok(None)
    }

    /// The document or list that the reference names.
    ///
    /// # Errors
    /// If it does not exist.
    fn root(&self) -> Result<Root, SourceError>;

    /// An index or a manifest.
    ///
    /// # Errors
    /// If it cannot be fetched.
    fn document(&self, descriptor: &Descriptor) -> Result<Fetched, SourceError>;

    /// A configuration or a layer, from its first byte.
    ///
    /// # Errors
    /// If it cannot be fetched.
    fn blob(&self, descriptor: &Descriptor) -> Result<Box<dyn Read + Send + '_>, SourceError>;
}

/// The starting point of a lookup.
#[derive(Clone, Debug)]
pub enum Root {
    /// A document.
    Document(Fetched),
    /// A list of images that has no index document.
    Images(Vec<Descriptor>),
}

/// The bytes of a document, and its declared media type.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// The media type.
    pub media_type: Option<String>,
}

/// A failure of a source.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// An error from a registry.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// An error from an image layout on disk.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// An error from a relay.
    #[error(transparent)]
    Relay(Box<host_types::ApiError>),
}

/// A failure to resolve an image.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The source failed.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// Reading a document failed.
    #[error("read the image's {part}")]
    Read {
        /// The kind of document.
        part: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// A document or layer is too large.
    #[error("the image's {part} has {size} bytes, at most {limit} are allowed")]
    TooLarge {
        /// The kind of document.
        part: &'static str,
        /// Its size.
        size: u64,
        /// The limit.
        limit: u64,
    },
    /// A document does not match its digest.
    #[error("the image's {part} does not match its digest: got {}", got.short())]
    OtherBytes {
        /// The kind of document.
        part: &'static str,
        /// The actual digest.
        got: Digest,
    },
    /// A document is invalid.
    #[error("the image's {part} is invalid")]
    Document {
        /// The kind of document.
        part: &'static str,
        /// The cause.
        source: DocumentError,
    },
    /// The image has no variant for the platform.
    #[error("the image does not run on {wanted}: it is for {}", offered.join(", "))]
    Platform {
        /// The requested platform.
        wanted: Platform,
        /// The image's platforms.
        offered: Vec<String>,
    },
    /// Indexes are nested too deeply.
    #[error("the image has more than {INDEX_DEPTH_MAX} nested indexes")]
    TooDeep,
    /// The image has more layers than an overlay can stack.
    #[error("the image has {count} layers, at most {LAYERS_MAX} are allowed")]
    Layers {
        /// The number of layers.
        count: usize,
    },
    /// The manifest and the configuration list different numbers of layers.
    #[error("the image's manifest has {layers} layers and its configuration {diff_ids}")]
    Mismatch {
        /// The number in the manifest.
        layers: usize,
        /// The number in the configuration.
        diff_ids: usize,
    },
}

/// A resolved image: everything but the contents of its layers.
#[derive(Clone, Debug)]
pub struct Image {
    /// The digest of its manifest.
    pub digest: Digest,
    /// The digest of the index that the reference names, if it names one.
    pub index: Option<Digest>,
    /// Its runtime settings.
    pub settings: Settings,
    /// Its layers, lowest first.
    pub layers: Vec<Layer>,
}

/// A layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    descriptor: Descriptor,
    digest: Digest,
    diff_id: Digest,
}

impl Layer {
    #[cfg(test)]
    pub(crate) fn known(digest: Digest, diff_id: Digest) -> Layer {
        let descriptor = serde_json::from_str(r#"{"digest": "", "size": 0}"#).expect("a minimal descriptor");
        Layer { descriptor, digest, diff_id }
    }

    /// The digest of its bytes.
    #[must_use]
    pub fn digest(&self) -> &Digest {
        &self.digest
    }

    /// The digest of its tar.
    #[must_use]
    pub fn diff_id(&self) -> &Digest {
        &self.diff_id
    }

    /// Its compressed size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.descriptor.size
    }
}

impl Image {
    /// Resolve the source's reference for this platform.
    ///
    /// # Errors
    /// See [`ImageError`].
    pub fn find(source: &dyn Source, platform: &Platform) -> Result<Image, ImageError> {
        let (mut list, index) = match source.root()? {
            Root::Images(list) => (list, None),
            Root::Document(fetched) => match parse(&fetched)? {
                Document::Index(list) => (list, Some(digest_of(&fetched.bytes))),
                Document::Manifest { config, layers } => {
                    return Image::of(source, platform, digest_of(&fetched.bytes), &config, layers);
                }
            },
        };
        for _ in 0..INDEX_DEPTH_MAX {
            let chosen = platform.choose(&list).ok_or_else(|| offered(platform, &list))?;
            bounded("manifest", chosen.size, DOCUMENT_BYTES_MAX)?;
            let fetched = source.document(chosen)?;
            let digest = checked("manifest", chosen, &fetched.bytes)?;
            list = match parse(&fetched)? {
                Document::Index(list) => list,
                Document::Manifest { config, layers } => {
                    return Ok(Image { index, ..Image::of(source, platform, digest, &config, layers)? });
                }
            };
        }
        Err(ImageError::TooDeep)
    }

    fn of(
        source: &dyn Source,
        platform: &Platform,
        digest: Digest,
        config: &Descriptor,
        layers: Vec<Descriptor>,
    ) -> Result<Image, ImageError> {
        let part = "configuration";
        let unusable = |source| ImageError::Document { part, source };
        bounded(part, config.size, DOCUMENT_BYTES_MAX)?;
        let mut text = Vec::new();
        let read = source.blob(config)?.take(DOCUMENT_BYTES_MAX + 1).read_to_end(&mut text);
        read.map_err(|source| ImageError::Read { part, source })?;
        checked(part, config, &text)?;
        let config: Config =
            serde_json::from_slice(&text).map_err(|source| unusable(DocumentError::Syntax { source }))?;
        if platform.takes(&config.platform).is_none() {
            return Err(ImageError::Platform { wanted: platform.clone(), offered: vec![config.platform.to_string()] });
        }
        let layers = stack(layers, config.diff_ids())?;
        Ok(Image { digest, index: None, settings: config.settings(), layers })
    }

    /// The compressed size of all layers, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.layers.iter().map(Layer::size).sum()
    }
}

impl Layer {
    /// Its bytes from the source, unverified.
    ///
    /// # Errors
    /// If they cannot be fetched.
    pub fn fetch<'a>(&self, source: &'a dyn Source) -> Result<Box<dyn Read + Send + 'a>, SourceError> {
        source.blob(&self.descriptor)
    }
}

fn parse(fetched: &Fetched) -> Result<Document, ImageError> {
    let parsed = Document::parse(&fetched.bytes, fetched.media_type.as_deref());
    parsed.map_err(|source| ImageError::Document { part: "manifest", source })
}

fn offered(platform: &Platform, list: &[Descriptor]) -> ImageError {
    // Notes beside the images say that they are for nothing known.
    let known = |platform: &&Platform| !platform.os.is_empty() && platform.os != "unknown";
    let mut offered: Vec<String> =
        list.iter().filter_map(|one| one.platform.as_ref()).filter(known).map(ToString::to_string).collect();
    offered.truncate(20);
    if offered.is_empty() {
        offered.push("an unspecified platform".to_owned());
    }
    ImageError::Platform { wanted: platform.clone(), offered }
}

fn bounded(part: &'static str, size: u64, limit: u64) -> Result<(), ImageError> {
    if size > limit { Err(ImageError::TooLarge { part, size, limit }) } else { Ok(()) }
}

fn checked(part: &'static str, descriptor: &Descriptor, bytes: &[u8]) -> Result<Digest, ImageError> {
    let wanted = descriptor.digest().map_err(|source| ImageError::Document { part, source })?;
    let got = digest_of(bytes);
    if got == wanted { Ok(got) } else { Err(ImageError::OtherBytes { part, got }) }
}

/// The layers with both of their digests. Of a repeated layer only the upper copy is kept: it hides or repeats all of the lower
/// one, and an overlay takes no directory twice.
fn stack(layers: Vec<Descriptor>, diff_ids: &[String]) -> Result<Vec<Layer>, ImageError> {
    if layers.len() != diff_ids.len() {
        return Err(ImageError::Mismatch { layers: layers.len(), diff_ids: diff_ids.len() });
    }
    let unusable = |source| ImageError::Document { part: "layers", source };
    let mut stack: Vec<Layer> = Vec::new();
    for (descriptor, diff_id) in layers.into_iter().zip(diff_ids) {
        let digest = descriptor.digest().map_err(unusable)?;
        let diff_id = diff_id
            .strip_prefix("sha256:")
            .and_then(|hex| Digest::parse(hex).ok())
            .ok_or_else(|| unusable(DocumentError::Digest { text: diff_id.chars().take(150).collect() }))?;
        bounded("layer", descriptor.size, LAYER_BYTES_MAX)?;
        stack.retain(|below| below.digest != digest);
        stack.push(Layer { descriptor, digest, diff_id });
    }
    if stack.len() > LAYERS_MAX {
        return Err(ImageError::Layers { count: stack.len() });
    }
    Ok(stack)
}

#[cfg(test)]
mod tests;
