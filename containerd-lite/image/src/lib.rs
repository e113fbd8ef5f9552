//! OCI images: references, registries and layouts, verification of manifests and layers, and a safe tar reader.
//!
//! The crate knows no jobs or layer storage: the caller decides where the bytes go. It builds for Linux, macOS and Windows.
//!
//! Entry points, in the order of a pull:
//!
//! - [`Reference::parse`]: `nginx`, `host:5000/a/b:tag@sha256:...`.
//! - [`names`]: the stored image that a reference means, and whether a missing one may be pulled.
//! - [`registry::Registry`], [`relay::Relay`] and [`layout::Layout`]: the kinds of [`Source`].
//! - [`transfer::Transfer`]: all of the following steps, up to the artifact.
//! - [`Image::find`]: from the reference through index and manifest to the configuration, for one [`Platform`].
//! - [`Layer::fetch`] and [`Content`]: the bytes of a layer, verified against the manifest and the configuration.
//! - [`Accounts`]: resolves the image's user to ids.
//! - [`archive::read`]: the entries of a layer, also for unpacking.
//!
//! ```text
//!  reference -> index -> manifest -> configuration        small documents: bounded, checked against their digest
//!                           |             | diff_ids
//!                           v             v
//!                    layer (compressed) -> tar -> entries  streamed; etc/passwd and etc/group are kept on the way
//! ```
//!
//! Invariants:
//! - Nothing is used before its digest is checked, and a layer's reader reports its end only after both digests match.
//! - A document must match its media type, and cannot be both a manifest and an index.
//! - Credentials go to the registry they are for, and to the token service that it names, over TLS.
//! - An entry that two tar readers could interpret differently is rejected.
//!
//! Failure model: any source may send wrong data, stall or disconnect. Memory use is bounded ([`limits`]), and a broken download is
//! resumed.
//!
//! Tests: seeded mutation for the parsers; handwritten hostile documents and tars; a real registry, with images from other tools,
//! in `tests/it`.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod accounts;
pub mod archive;
mod config;
mod content;
pub mod decode;
pub mod document;
mod failure;
mod find;
pub mod gzip;
pub mod layout;
pub mod limits;
pub mod names;
mod platform;
pub mod reference;
pub mod registry;
pub mod relay;
mod runtime;
pub mod transfer;

pub use accounts::{Accounts, User};
pub use config::Settings;
pub use content::{Checked, Content, LayerError};
pub use document::Descriptor;
pub use find::{Fetched, Image, ImageError, Layer, Root, Source, SourceError};
pub use platform::Platform;
pub use reference::Reference;
pub use runtime::{runtime_image, signal};

/// The digest of some bytes.
#[must_use]
pub fn digest_of(bytes: &[u8]) -> host_types::Digest {
    use sha2::Digest as _;
    digest(sha2::Sha256::digest(bytes).as_slice())
}

/// A finished hash as a digest.
pub(crate) fn digest(hash: &[u8]) -> host_types::Digest {
    let text = data_encoding::HEXLOWER.encode(hash);
    host_types::Digest::parse(&text).expect("a SHA-256 in hexadecimal is a digest")
}
