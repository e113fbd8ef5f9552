//! Resolves an image name for an app.

use api::controller as endpoints;
use image::{Reference, names};
use types::app::Artifact;
use types::{ApiError, Fault};

use crate::context::Context;
use crate::output::Output;

/// Whether a tag that the cluster has is checked again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Use the cluster's copy if there is one.
    Cached,
    /// Check the tag in its registry first. An imported image is never looked up.
    Latest,
}

/// The image that a name means in the app. Its use is recorded, which delays its collection.
pub(crate) fn image(
    context: &Context<'_>,
    output: &Output<'_>,
    name: &Reference,
    freshness: Freshness,
) -> Result<Artifact, ApiError> {
    let app = context.app.id.as_str();
    let stored = context.user_controller.call(&endpoints::APP_IMAGES, &[app], &())?.images;
    let Some(artifact) = names::find(name, &stored) else {
        names::check_pull(name, &stored)?;
        return Err(Fault::ImageNotFound.error(format!("image {name} is not in the cluster")));
    };
    if freshness == Freshness::Latest && !names::is_final(name, artifact) {
        output.detail(&format!("using the cluster's copy of {name}"));
    }
    context.user_controller.call(&endpoints::IMAGE_USE, &[app, artifact.id.as_str()], &())?;
    Ok(artifact.clone())
}
