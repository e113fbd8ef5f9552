//! Proof of possession of layers. Naming a layer gives read access to it, and digests are not secret, so the caller must have uploaded
//! the content or already have an artifact with it. Any other layer is treated as nonexistent.

use api::objects::{PUSHED, STACK_LAYERS};
use types::access::{Grant, Role};
use types::app::Artifact;
use types::{ApiError, Code, Digest};

use crate::changes::images;
use crate::records::state::Controller;

/// Whether its content was uploaded by a caller limited to these apps.
fn was_sent(controller: &Controller, grant: &Grant, layer: &Digest) -> Result<bool, ApiError> {
    let mut rows = PUSHED.list(&controller.store, &[layer.as_str()])?.0.into_iter().map(|row| row.value);
    Ok(rows.any(|row| row.proved && grant.includes(&Grant::new(Role::AppDeploy, row.apps))))
}

/// Whether a layer of the blob store is the caller's.
pub(crate) fn has(controller: &Controller, grant: &Grant, layer: &Digest) -> Result<bool, ApiError> {
    if grant.role == Role::ClusterAdmin || was_sent(controller, grant, layer)? {
        return Ok(true);
    }
    Ok(images::usable(controller, grant, layer, Artifact::own_layers)?.is_some())
}

/// Refuse a new artifact that names a layer which is not the caller's.
pub(crate) fn check_named(controller: &Controller, grant: &Grant, artifact: &Artifact) -> Result<(), ApiError> {
    if grant.role == Role::ClusterAdmin {
        return Ok(());
    }
    let refused =
        |layer: &Digest, why| ApiError::new(Code::PreconditionFailed, format!("layer {} {why}", layer.short()));
    for layer in artifact.stack_layers() {
        if STACK_LAYERS.get(&controller.store, &[layer.as_str()])?.is_none()
            && images::usable(controller, grant, layer, Artifact::stack_layers)?.is_none()
        {
            return Err(refused(layer, "is not a stack layer").hint("POST /stack/NAME returns the digest of one"));
        }
    }
    // An artifact that has one layer usually has the next ones too.
    let mut known: Option<Artifact> = None;
    for layer in artifact.own_layers() {
        if known.as_ref().is_some_and(|one| one.own_layers().contains(layer)) || was_sent(controller, grant, layer)? {
            continue;
        }
        known = images::usable(controller, grant, layer, Artifact::own_layers)?;
        if known.is_none() {
            return Err(
                refused(layer, "was not uploaded for this app").hint("upload it, then create the artifact again")
            );
        }
    }
    Ok(())
}
