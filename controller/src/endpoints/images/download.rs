//! Downloads of layers, for moving an app to another cluster.

use api::blobs::BlobClient;
use api::objects::ARTIFACTS;
use rpc_server::serve::{Call, Exchange};
use types::{ApiError, Code, Digest};

use crate::records::releases;
use crate::records::state::Controller;

/// `GET /apps/:app/layers/:sha256`
pub(crate) fn layer(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let digest = Digest::parse(call.param(1)).map_err(|error| ApiError::invalid("layer", error.rule))?;
    let missing = || ApiError::not_found(&format!("layer of app {}", app.name), digest.short());
    let artifacts = releases::artifacts(&controller.store, &app.id)?;
    let mut has_it = false;
    for id in artifacts {
        let artifact = ARTIFACTS.get(&controller.store, &[id.as_str()])?;
        has_it |= artifact.is_some_and(|row| row.value.layers.contains(&digest));
    }
    // Knowing a digest gives no access to another app's layer.
    if !has_it {
        return Err(missing());
    }
    let blobs = BlobClient::service(&controller.run_dir);
    let blob = blobs.stat(&digest)?.ok_or_else(missing)?;
    crate::records::audit::read(controller, call, &app.id, "the built code");
    let mut content = blobs.get(&digest)?;
    exchange
        .copy("application/octet-stream", blob.size, &mut content)
        .map_err(|error| ApiError::retryable(Code::Unavailable, format!("layer {}: {error}", digest.short())))
}
