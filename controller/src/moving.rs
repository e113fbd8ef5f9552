//! What moves an app to another cluster beside its objects: the content of its layers, and the layers of the stack that are there in place of
//! those it was built for.

use std::collections::BTreeSet;
use std::time::Duration;

use api::CallError;
use api::blobs::BlobClient;
use api::host::{STACK, StackProgress};
use api::objects::{ARTIFACTS, STACK_LAYERS};
use api::serve::{Call, Exchange, LineWriter};
use types::stack::LayerName;
use types::{ApiError, ArtifactId, Code, Digest};

use crate::logs::hosts;
use crate::releases;
use crate::state::Controller;

/// How long a host may say nothing while it makes a layer: packages come from elsewhere.
const QUIET_MAX: Duration = Duration::from_secs(300);

/// `GET /apps/:app/layers/:sha256`
pub(crate) fn layer(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let digest = Digest::parse(call.param(1)).map_err(|error| ApiError::invalid("layer", error.rule))?;
    let missing = || ApiError::not_found(&format!("layer of app {}", app.name), digest.short());
    let releases = releases::of_app(&controller.store, &app)?;
    let artifacts: BTreeSet<&ArtifactId> = releases.iter().flat_map(|release| &release.artifacts).collect();
    let mut has_it = false;
    for id in artifacts {
        let artifact = ARTIFACTS.get(&controller.store, &[id.as_str()])?;
        has_it |= artifact.is_some_and(|row| row.value.layers.contains(&digest));
    }
    // What others have under a digest that somebody knows is not theirs.
    if !has_it {
        return Err(missing());
    }
    let blobs = BlobClient::service(&controller.run_dir);
    let blob = blobs.stat(&digest)?.ok_or_else(missing)?;
    let mut content = blobs.get(&digest)?;
    exchange
        .copy("application/octet-stream", blob.size, &mut content)
        .map_err(|error| ApiError::retryable(Code::Unavailable, format!("layer {}: {error}", digest.short())))
}

/// `POST /stack/:layer`: on the first host that answers. Others take it from there.
pub(crate) fn stack(
    controller: &Controller,
    call: &Call,
    out: &mut LineWriter<'_, '_, StackProgress>,
) -> Result<(), ApiError> {
    let name = LayerName::parse(call.param(0)).ok_or_else(|| ApiError::not_found("stack layer", call.param(0)))?;
    let mut last = ApiError::retryable(Code::Unavailable, "no host is there that could make the layer");
    for (host, client) in hosts(controller, QUIET_MAX)? {
        match client.lines(&STACK, &[name.as_str()], &[], &()) {
            Ok(lines) => {
                for line in lines {
                    let line = line?;
                    if let StackProgress::Ready(layer) = &line {
                        STACK_LAYERS.put(&controller.store, &[layer.digest.as_str()], &(), None)?;
                    }
                    out.send(&line)?;
                }
                return Ok(());
            }
            Err(CallError::Refused(error)) => return Err(error),
            Err(error) => {
                log::warn!(host:% = host, error:% = os::text::chain(&error); "host not asked for a layer");
                last = error.into();
            }
        }
    }
    Err(last)
}
