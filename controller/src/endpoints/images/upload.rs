//! Image uploads by Flynn's clients: each layer as a tar named by its SHA-256, then the manifest.

pub(crate) mod proof;
mod quota;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::slice;

use api::blobs::{Blob, BlobClient};
use api::controller::{NewArtifact, NewLayers};
use data_encoding::HEXLOWER;
use rpc_server::serve::{Call, Exchange};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use types::access::Role;
use types::app::{ArtifactKind, Image, ImageOrigin, Map};
use types::{ApiError, Code, Digest};

use self::proof::Hashed;
use self::quota::{Metered, Reservation};
use crate::changes::images;
use crate::endpoints::releases;
use crate::records::change::Caller;
use crate::records::flynn;
use crate::records::state::Controller;

/// A layer's descriptor. The client returns it in its image manifest.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Layer {
    id: String,
    #[serde(rename = "type")]
    kind: String,
    length: u64,
    hashes: Map,
}

/// An image manifest.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Manifest {
    entrypoints: BTreeMap<String, Entrypoint>,
    rootfs: Vec<Root>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Entrypoint {
    env: Map,
    cwd: String,
    args: Option<Vec<String>>,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Root {
    layers: Vec<Layer>,
}

fn told(blob: &Blob) -> Layer {
    let id = blob.digest.to_string();
    Layer { hashes: [("sha256".to_owned(), id.clone())].into(), id, kind: "tar".into(), length: blob.size }
}

fn digest(text: &str) -> Result<Digest, ApiError> {
    Digest::parse(text).map_err(|error| ApiError::invalid("layer", error.rule))
}

/// `GET /layer/:sha256`
pub(crate) fn layer(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let digest = digest(call.param(0))?;
    match BlobClient::service(&controller.run_dir).stat(&digest)? {
        Some(blob) if images::proof::has(controller, &call.by().grant, &digest)? => exchange.json(200, &told(&blob)),
        _ => {
            releases::none_yet(exchange);
            Ok(())
        }
    }
}

/// `POST /layer/:sha256`
pub(crate) fn store(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let digest = digest(call.param(0))?;
    let (blobs, by) = (BlobClient::service(&controller.run_dir), call.by());
    let blob = if by.grant.role == Role::ClusterAdmin {
        images::announce(controller, call, slice::from_ref(&digest))?;
        blobs.put(&digest, &mut exchange.body())?
    } else if images::proof::has(controller, &by.grant, &digest)? && blobs.stat(&digest)?.is_some() {
        renew(controller, call, &digest)?
    } else {
        let reservation = Reservation::new((&controller.store, &blobs), (&by.name, &by.grant.apps), &digest)?;
        let mut content = Metered { reservation, content: exchange.body(), refusal: None };
        let blob = receive(controller, call, &digest, &mut content);
        let blob = blob.map_err(|error| content.refusal.unwrap_or(error))?;
        content.reservation.keep()?;
        blob
    };
    exchange.json(200, &told(&blob))
}

/// Have a layer that is there count as stored now.
fn renew(controller: &Controller, call: &Call, layer: &Digest) -> Result<Blob, ApiError> {
    images::announce(controller, call, slice::from_ref(layer))?;
    Ok(BlobClient::service(&controller.run_dir).put(layer, &mut io::empty())?)
}

/// Read and check all of a layer, whether the blob store has it or not.
fn receive(controller: &Controller, call: &Call, layer: &Digest, content: impl Read) -> Result<Blob, ApiError> {
    let (blobs, mut content) = (BlobClient::service(&controller.run_dir), Hashed::new(content));
    if blobs.stat(layer)?.is_some() {
        content.check(layer)?;
        return renew(controller, call, layer);
    }
    images::announce(controller, call, slice::from_ref(layer))?;
    match blobs.put(layer, &mut content) {
        // Somebody else may have stored it meanwhile.
        Ok(blob) => content.check(layer).map(|()| blob),
        Err(error) if error.code() == Some(Code::Validation) => Err(proof::other_content()),
        Err(error) => Err(error.into()),
    }
}

/// `POST /images/layers`: from those who write to the blob store themselves.
pub(crate) fn announce(controller: &Controller, call: &Call, new: &NewLayers) -> Result<(), ApiError> {
    if new.app.is_empty() {
        return images::announce(controller, call, &new.layers);
    }
    let [layer] = new.layers.as_slice() else {
        return Err(ApiError::invalid("layers", "must be exactly one when an app is given"));
    };
    let (blobs, apps) = (BlobClient::service(&controller.run_dir), [controller.app(&new.app)?.value.id].into());
    let mut reservation = Reservation::new((&controller.store, &blobs), (&call.by().name, &apps), layer)?;
    reservation.take(new.size)?;
    images::announce(controller, call, &new.layers)?;
    reservation.keep()
}

/// `POST /artifact`
pub(crate) fn artifact(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let body: serde_json::Value = exchange.json_body()?;
    let new = image(&body)?;
    exchange.json(
        200,
        &flynn::artifact(&call.by().grant.apps, &images::artifacts::create(controller, &Caller::of(call), &new)?),
    )
}

fn image(body: &serde_json::Value) -> Result<NewArtifact, ApiError> {
    let mut manifest =
        Manifest::deserialize(body).map_err(|error| ApiError::invalid("the image", &error.to_string()))?;
    let text = HEXLOWER.encode(&Sha256::digest(body.to_string().as_bytes()));
    let own = Digest::parse(&text).expect("64 hexadecimal digits are a digest");
    let layers = manifest.rootfs.iter().flat_map(|root| &root.layers);
    let size = layers.clone().map(|layer| layer.length).fold(0, u64::saturating_add);
    let layers = layers.map(|layer| digest(&layer.id)).collect::<Result<Vec<_>, _>>()?;
    let start = manifest.entrypoints.remove("_default").unwrap_or_default();
    let image = Image {
        entrypoint: start.args.unwrap_or_default(),
        env: start.env,
        working_dir: start.cwd,
        uid: start.uid.unwrap_or_default(),
        gid: start.gid.unwrap_or_default(),
        ..Image::new(format!("pushed:{}", own.short()), own, ImageOrigin::File)
    };
    let (id, app) = (String::new(), String::new());
    Ok(NewArtifact { id, kind: ArtifactKind::Image, layers, size, meta: Map::new(), image: Some(image), app })
}
