//! Sends an image from this machine to the cluster: to the blob store on a host, and through the API from elsewhere.

use std::io::{self, Read};
use std::time::Duration;

use anyhow::Result;
use api::blobs::BlobClient;
use api::controller::{self as endpoints, NewArtifact, NewLayers};
use image::transfer::{Destination, Transfer};
use image::{Platform, Reference, Source};
use rpc::Client;
use rpc::client::Body;
use types::app::{Artifact, ArtifactKind, Image, ImageOrigin, Map};
use types::units::format_size;
use types::{ApiError, Digest};

use super::catalog::Catalog;
use crate::support::context::Context;
use crate::support::term;

/// Concurrent layers: a registry limits the speed of each connection.
const CONCURRENT_LAYERS: usize = 3;

/// Timeout for the response to an upload, which comes once the layer is synced on several hosts.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(600);

struct Cluster {
    controller: Client,
    /// The blob store, which only root on a host can reach.
    blobs: Option<BlobClient>,
    /// The ID of the app that the image is for; empty for none.
    app: String,
}

/// Stores an image and creates its artifact, unless the cluster has it already.
pub(super) fn run(
    context: &Context,
    catalog: &Catalog,
    name: &Reference,
    origin: ImageOrigin,
    source: &dyn Source,
) -> Result<Artifact> {
    let start = os::clock::now();
    let cluster = Cluster {
        controller: catalog.controller.clone(),
        blobs: if context.is_remote()? { None } else { Some(BlobClient::service(&context.config()?.run_dir)) },
        app: catalog.app.as_ref().map(|app| app.id.to_string()).unwrap_or_default(),
    };
    let transfer = Transfer {
        name,
        origin,
        scope: catalog.scope,
        platform: catalog.registries.as_ref().map_or_else(Platform::host, |known| Platform::linux(&known.architecture)),
        source,
        destination: &cluster,
        known: &catalog.stored.images,
        concurrency: CONCURRENT_LAYERS,
    };
    let mut has_progress = false;
    let transferred = transfer.run(&mut |bytes, total| {
        let took = os::clock::now().since(start);
        let speed = bytes * 1_000 / u64::try_from(took.as_millis()).unwrap_or(u64::MAX).max(1);
        let [bytes, total, speed] = [bytes, total, speed].map(format_size);
        has_progress = true;
        term::passing(&format!("       {bytes} of at most {total}, {speed}/s"), took);
    });
    if has_progress {
        term::passing_ends();
    }
    let transferred = transferred?;
    let Some(sent) = transferred.sent_bytes else {
        term::note("it is here already");
        return Ok(cluster.give(transferred.artifact)?);
    };
    let took = term::duration(os::clock::now().since(start));
    term::note(&format!("{} layers, {} of them new, in {took}", transferred.artifact.layers.len(), format_size(sent)));
    Ok(transferred.artifact)
}

impl Cluster {
    /// Lets the app's deployers use an existing image before any release has it.
    fn give(&self, artifact: Artifact) -> Result<Artifact, ApiError> {
        let is_shared = artifact.image.as_ref().is_some_and(|image| image.scope == types::app::ImageScope::Shared);
        if self.app.is_empty() || is_shared {
            return Ok(artifact);
        }
        let Artifact { id, kind, layers, size, meta, image, .. } = artifact;
        self.submit(&NewArtifact { id: id.to_string(), kind, layers, size, meta, image, app: self.app.clone() })
    }

    fn submit(&self, new: &NewArtifact) -> Result<Artifact, ApiError> {
        Ok(self.controller.clone().repeating().call(&endpoints::ARTIFACT_CREATE, &[], new)?)
    }
}

impl Destination for Cluster {
    fn has(&self, layer: &Digest) -> Result<bool, ApiError> {
        if let Some(blobs) = &self.blobs {
            return Ok(blobs.touch(layer)?);
        }
        match self.controller.request(
            &endpoints::LAYER.method,
            &endpoints::LAYER.fill(&[layer.as_str()]),
            &[],
            Body::None,
        ) {
            // A response that is read to its end leaves the connection open.
            Ok(mut response) => Ok(io::copy(&mut response, &mut io::sink()).is_ok()),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn put(&self, layer: &Digest, content: &mut dyn Read) -> Result<(), ApiError> {
        if let Some(blobs) = &self.blobs {
            let new = NewLayers { layers: vec![layer.clone()], ..NewLayers::default() };
            self.controller.call(&endpoints::IMAGE_LAYERS, &[], &new)?;
            return Ok(blobs.put(layer, content).map(drop)?);
        }
        let path = endpoints::LAYER_CREATE.fill(&[layer.as_str()]);
        let headers = [("Content-Type", "application/octet-stream")];
        let controller = self.controller.clone().timeout(Some(UPLOAD_TIMEOUT));
        let mut response =
            controller.request(&endpoints::LAYER_CREATE.method, &path, &headers, Body::Reader(content))?;
        let _ = io::copy(&mut response, &mut io::sink());
        Ok(())
    }

    fn get(&self, layer: &Digest) -> Result<Option<Box<dyn Read + Send>>, ApiError> {
        let Some(blobs) = &self.blobs else { return Ok(None) };
        match blobs.get(layer) {
            Ok(content) => Ok(Some(Box::new(content))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn create(&self, image: Image, layers: Vec<Digest>, size: u64) -> Result<Artifact, ApiError> {
        let id = os::entropy::uuid();
        let app = self.app.clone();
        self.submit(&NewArtifact {
            id,
            kind: ArtifactKind::Image,
            layers,
            size,
            meta: Map::new(),
            image: Some(image),
            app,
        })
    }
}
