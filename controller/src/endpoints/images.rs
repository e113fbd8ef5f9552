//! Endpoints for images, artifacts and layers.

pub(crate) mod artifacts;
pub(crate) mod download;
pub(crate) mod pull;
pub(crate) mod registries;
pub(crate) mod upload;

use api::controller::{AppImages, Deleted, KeptImage};
use rpc_server::serve::Call;
use types::access::Role;
use types::{ApiError, ArtifactId};

use crate::changes::images::{self};
use crate::records::state::Controller;

/// `GET /images`. Which apps have or need one is for those alone who may see all apps.
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<KeptImage>, ApiError> {
    let (images, needs) = images::all(controller)?;
    let scoped = |kept: KeptImage| KeptImage { artifact: images::scoped(kept.artifact), ..kept };
    let mut images = Vec::from_iter(images.into_iter().map(scoped));
    let grant = &call.by().grant;
    if grant.role < Role::ClusterAdmin {
        images.retain(|image| needs.lets(grant, &image.artifact));
        for image in &mut images {
            image.used_by.clear();
            image.artifact.apps.clear();
        }
    }
    Ok(images)
}

/// `GET /apps/:app/images`
pub(crate) fn of_app(controller: &Controller, call: &Call) -> Result<AppImages, ApiError> {
    images::of_app(controller, &call.by().grant, &controller.app(call.param(0))?.value)
}

/// `POST /apps/:app/images/:artifact/use`
pub(crate) fn note_use(controller: &Controller, call: &Call) -> Result<(), ApiError> {
    let id = ArtifactId::parse(call.param(1)).map_err(|_| ApiError::not_found("image", call.param(1)))?;
    images::check_use(controller, call.by(), std::slice::from_ref(&id))?;
    images::note_use(controller, &id)
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let id = ArtifactId::parse(call.param(0)).map_err(|_| ApiError::not_found("image", call.param(0)))?;
    images::remove(controller, call.into(), &id)?;
    Ok(Deleted { id: id.to_string(), ..Deleted::default() })
}
