//! Copies an image from a [`Source`] to a cluster: verifies and stores the missing layers, and creates the artifact.
//!
//! The CLI runs this with a registry or a layout, and the git receiver with the relay to a pull job.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};

use host_types::artifact::{Artifact, Image, ImageOrigin, ImageScope};
use host_types::{ApiError, Code, Digest};

use crate::accounts::Traces;
use crate::limits::{PROGRESS_INTERVAL, TRANSFER_TRIES_MAX};
use crate::{Content, Layer, Platform, Reference, Source, failure, names, runtime_image};

mod user;

/// The cluster that receives an image.
pub trait Destination: Sync {
    /// Whether a layer is stored, and may be used in the new image.
    ///
    /// # Errors
    /// If the cluster is unreachable.
    fn has(&self, layer: &Digest) -> Result<bool, ApiError>;

    /// Stores a layer. `content` fails instead of ending if the layer is invalid, and nothing may then be stored.
    ///
    /// # Errors
    /// If reading fails, or the cluster refuses the layer.
    fn put(&self, layer: &Digest, content: &mut dyn Read) -> Result<(), ApiError>;

    /// The content of a stored layer, if reading it there is cheaper than from the source.
    ///
    /// # Errors
    /// If the cluster is unreachable.
    fn get(&self, layer: &Digest) -> Result<Option<Box<dyn Read + Send>>, ApiError>;

    /// Creates the artifact.
    ///
    /// # Errors
    /// [`Code::PreconditionFailed`] if a layer is missing.
    fn create(&self, image: Image, layers: Vec<Digest>, size: u64) -> Result<Artifact, ApiError>;
}

/// One image on its way to a cluster.
#[expect(missing_debug_implementations, reason = "its source and destination have none")]
pub struct Transfer<'a> {
    /// The name to store it under.
    pub name: &'a Reference,
    /// The kind of its source.
    pub origin: ImageOrigin,
    /// The apps in which the name is to hold.
    pub scope: ImageScope,
    /// The platform of the cluster's hosts.
    pub platform: Platform,
    /// The source of its documents and layers.
    pub source: &'a dyn Source,
    /// The cluster.
    pub destination: &'a dyn Destination,
    /// The images that the app has or may use, newest first. Their layers and their users are trusted.
    pub known: &'a [Artifact],
    /// The number of layers that are copied concurrently.
    pub concurrency: usize,
}

/// The result of a transfer.
#[derive(Clone, Debug)]
pub struct Transferred {
    /// The image.
    pub artifact: Artifact,
    /// The size of the layers that were sent; `None` if the artifact existed.
    pub sent_bytes: Option<u64>,
}

/// The state that the workers share.
#[derive(Default)]
struct Shared {
    next: AtomicUsize,
    bytes: AtomicU64,
    /// One layer has failed, so the others are not needed.
    is_abandoned: AtomicBool,
}

impl Transfer<'_> {
    /// Copies the image, unless the name already means it. `progress` regularly gets the bytes sent and the image's size.
    ///
    /// # Errors
    /// If the source or the cluster fails, or the image is invalid.
    pub fn run(&self, progress: &mut dyn FnMut(u64, u64)) -> Result<Transferred, ApiError> {
        let unchanged = |artifact: &Artifact| Ok(Transferred { artifact: artifact.clone(), sent_bytes: None });
        let current = self.current();
        if let Some((artifact, image)) = current
            && let Some(digest) = self.source.head()?
            && digest == *image.index_digest.as_ref().unwrap_or(&image.digest)
        {
            return unchanged(artifact);
        }
        let found = crate::Image::find(self.source, &self.platform)?;
        let layers = Vec::from_iter(found.layers.iter().map(|layer| layer.digest().clone()));
        if let Some((artifact, image)) = current
            && (&image.digest, &image.index_digest, &artifact.layers) == (&found.digest, &found.index, &layers)
        {
            return unchanged(artifact);
        }
        let shared = Shared::default();
        let mut trusted = self.known;
        let mut tries = TRANSFER_TRIES_MAX;
        loop {
            tries -= 1;
            let traces = self.store_all(&found, trusted, &shared, progress)?;
            let (user, account_layers) = user::resolve(&found, traces, self.known, &|layer| self.read_again(layer))?;
            let image = runtime_image(self.name.to_string(), found.digest.clone(), self.origin, &found.settings, user)?;
            let image = Image {
                scope: self.scope,
                index_digest: found.index.clone(),
                account_layers: Some(account_layers),
                ..image
            };
            match self.destination.create(image, layers.clone(), found.size()) {
                // Removing another image may have deleted layers that the two share.
                Err(error) if error.code == Code::PreconditionFailed && tries > 0 => trusted = &[],
                created => return Ok(Transferred { artifact: created?, sent_bytes: Some(shared.bytes.into_inner()) }),
            }
        }
    }

    /// The image that the name means, if it can stand for the new one. Those of earlier versions lack settings.
    fn current(&self) -> Option<(&Artifact, &Image)> {
        let artifact = names::find(self.name, self.known)?;
        let image = artifact.image.as_ref()?;
        let has_scope = self.scope != ImageScope::Shared || image.scope == ImageScope::Shared;
        (image.origin == self.origin && image.account_layers.is_some() && has_scope).then_some((artifact, image))
    }

    /// Stores the missing layers, and returns the traces of each layer that was read.
    fn store_all(
        &self,
        found: &crate::Image,
        trusted: &[Artifact],
        shared: &Shared,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Vec<Option<Traces>>, ApiError> {
        shared.next.store(0, Ordering::Relaxed);
        let mut traces = vec![None; found.layers.len()];
        std::thread::scope(|scope| {
            let (sender, results) = channel();
            for _ in 0..self.concurrency {
                let sender = sender.clone();
                let work = move || {
                    while !shared.is_abandoned.load(Ordering::Relaxed) {
                        let at = shared.next.fetch_add(1, Ordering::Relaxed);
                        let Some(layer) = found.layers.get(at) else { return };
                        let stored = self.store(layer, trusted, shared);
                        let has_failed = stored.is_err();
                        // The first failure is sent before it causes others.
                        let _ = sender.send((at, stored));
                        shared.is_abandoned.fetch_or(has_failed, Ordering::Relaxed);
                    }
                };
                os::thread::scoped(scope, "image-layer", work)
                    .map_err(|error| ApiError::new(Code::Internal, format!("start a thread: {error}")))?;
            }
            drop(sender);
            loop {
                match results.recv_timeout(PROGRESS_INTERVAL) {
                    Ok((at, stored)) => traces[at] = stored?,
                    Err(RecvTimeoutError::Timeout) => progress(shared.bytes.load(Ordering::Relaxed), found.size()),
                    Err(RecvTimeoutError::Disconnected) => return Ok(traces),
                }
            }
        })
    }

    fn store(&self, layer: &Layer, trusted: &[Artifact], shared: &Shared) -> Result<Option<Traces>, ApiError> {
        let digest = layer.digest();
        if trusted.iter().any(|artifact| artifact.layers.contains(digest)) || self.destination.has(digest)? {
            return Ok(None);
        }
        let content = Box::new(Counted { content: layer.fetch(self.source)?, shared });
        verify(layer, content, &|content| self.destination.put(digest, content)).map(Some)
    }

    fn read_again(&self, layer: &Layer) -> Result<Traces, ApiError> {
        match self.destination.get(layer.digest())? {
            Some(content) => verify(layer, content, &|_| Ok(())),
            None => verify(layer, layer.fetch(self.source)?, &|_| Ok(())),
        }
    }
}

/// Passes a layer to `consume`, and verifies all of it, even if `consume` needs only a part.
fn verify(
    layer: &Layer,
    bytes: Box<dyn Read + Send + '_>,
    consume: &dyn Fn(&mut dyn Read) -> Result<(), ApiError>,
) -> Result<Traces, ApiError> {
    let mut content = Content::new(layer, bytes).map_err(|error| failure::of_layer(layer, &error))?;
    let consumed = consume(&mut content);
    if consumed.is_ok() {
        // `finish` has the error.
        let _ = io::copy(&mut content, &mut io::sink());
    }
    let checked = content.finish().map_err(|error| failure::of_layer(layer, &error))?;
    consumed?;
    let unfinished = || ApiError::new(Code::Internal, format!("layer {} was not verified", layer.digest().short()));
    Ok(checked.ok_or_else(unfinished)?.accounts)
}

/// A reader that counts bytes, and fails once the transfer is abandoned.
struct Counted<'a, R> {
    content: R,
    shared: &'a Shared,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.shared.is_abandoned.load(Ordering::Relaxed) {
            return Err(io::Error::other("another layer has failed"));
        }
        let count = self.content.read(out)?;
        self.shared.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}
