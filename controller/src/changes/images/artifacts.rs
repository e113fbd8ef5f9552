//! Creates artifacts: immutable content addressed by digest, and the apps that it belongs to.

use std::collections::BTreeSet;

use api::controller::NewArtifact;
use api::indexes::ARTIFACTS_BY_APP;
use api::objects::{ARTIFACTS, GARBAGE};
use controller_core::validate;
use types::access::Role;
use types::app::{Artifact, ArtifactKind, ImageScope};
use types::stack::SLUG_LAYERS_MAX;
use types::{ApiError, AppId, ArtifactId, Code, Fault};

use super::proof;
use crate::changes::images;
use crate::limits::{ARTIFACTS_BYTES_MAX, ARTIFACTS_MAX};
use crate::records::change::Caller;
use crate::records::change::{By, Change, json, now_text};
use crate::records::ids::{id_taken, new_id};
use crate::records::index::Lookup;
use crate::records::state::Controller;
use crate::records::{permissions, previews};

/// Whose a new artifact is. Root and others who speak for all apps may say so, or leave it to the first release that has it.
fn owners(controller: &Controller, caller: &Caller, new: &NewArtifact) -> Result<BTreeSet<AppId>, ApiError> {
    if new.app.is_empty() {
        return Ok(caller.principal.grant.apps.clone());
    }
    let app = controller.app(&new.app)?.value;
    permissions::check(&caller.principal, Role::AppDeploy, &app, &new.app)?;
    Ok([app.id].into())
}

pub(crate) fn create(controller: &Controller, caller: &Caller, new: &NewArtifact) -> Result<Artifact, ApiError> {
    let mut new = new.clone();
    if let Some(image) = &mut new.image {
        image.scope = scope(caller, image.scope, &new.app)?;
    }
    create_for(controller, caller, &new, owners(controller, caller, &new)?)
}

/// The scope of a new image's name. A caller can name images only for the apps that it may deploy.
fn scope(caller: &Caller, requested: ImageScope, app: &str) -> Result<ImageScope, ApiError> {
    Ok(match requested {
        ImageScope::Shared => {
            permissions::need_cluster_admin(&caller.principal, "sharing an image").and(Ok(requested))?
        }
        _ if !caller.principal.grant.apps.is_empty() => ImageScope::Apps,
        ImageScope::Operator if !app.is_empty() => ImageScope::OperatorForApps,
        _ => requested,
    })
}

/// Make an artifact that is for these apps.
pub(crate) fn create_for(
    controller: &Controller,
    caller: &Caller,
    new: &NewArtifact,
    apps: BTreeSet<AppId>,
) -> Result<Artifact, ApiError> {
    validate::meta("meta", &new.meta)?;
    validate::layers(new.layers.len())?;
    if new.layers.is_empty() && new.kind != ArtifactKind::System {
        return Err(ApiError::invalid("layers", "is empty: an artifact of this type has at least one layer"));
    }
    match (&new.image, new.kind) {
        (Some(image), ArtifactKind::Image) => validate::image("image", image)?,
        (None, ArtifactKind::Image) => {
            return Err(ApiError::invalid("image", "is required: the image's configuration"));
        }
        (Some(_), _) => return Err(ApiError::invalid("image", "is for artifacts of type image")),
        (None, _) => {}
    }
    let artifact = Artifact {
        id: ArtifactId::parse(&new_id(&new.id)?).expect("a UUID is an id"),
        kind: new.kind,
        layers: new.layers.clone(),
        size: new.size,
        meta: types::artifact::made_here(new.meta.clone()),
        image: new.image.clone(),
        apps,
        created_at: Some(now_text()),
    };
    if artifact.kind == ArtifactKind::Slug && artifact.own_layers().len() > SLUG_LAYERS_MAX {
        return Err(ApiError::invalid("layers", &format!("a slug has at most {SLUG_LAYERS_MAX} of its own")));
    }
    if ARTIFACTS.get(&controller.store, &[artifact.id.as_str()])?.is_some() {
        images::check_use(controller, &caller.principal, std::slice::from_ref(&artifact.id))?;
    }
    proof::check_named(controller, &caller.principal.grant, &artifact)?;
    let is_image = artifact.kind == ArtifactKind::Image;
    if is_image {
        // Not while others wait for their turn to write: the blob store may take its time.
        images::check_layers(controller, &artifact)?;
    }
    let (artifact, _) = controller.writer.commit(caller, || {
        if let Some(row) = ARTIFACTS.get(&controller.store, &[artifact.id.as_str()])? {
            let same = (row.value.kind, &row.value.layers) == (artifact.kind, &artifact.layers);
            if !same {
                return Err(id_taken("artifact", &row.id));
            }
            images::check_use(controller, &caller.principal, std::slice::from_ref(&artifact.id))?;
            return Ok((images::give(Change::new(), &row.value, &artifact.apps), row.value));
        }
        if let Some(app) = artifact.apps.first().filter(|_| !caller.principal.grant.apps.is_empty()) {
            check_room(controller, app)?;
        }
        let mut change = Change::new().with(|txn| ARTIFACTS.put_in(txn, &[artifact.id.as_str()], &artifact));
        // A layer that is referred to again is not garbage.
        change =
            change.with(|txn| txn.for_each(&artifact.layers, |txn, layer| txn.delete(&GARBAGE.key(&[layer.as_str()]))));
        Ok((change.tell(None, "artifact", artifact.id.as_str(), json(&artifact)), artifact.clone()))
    })?;
    if is_image
        && let Err(error) = images::check_layers(controller, &artifact)
        && error.code == Code::PreconditionFailed
    {
        // The last image that had the same layer was removed meanwhile.
        images::remove(controller, By::Platform, &artifact.id)?;
        return Err(error);
    }
    Ok(Artifact { apps: BTreeSet::new(), ..artifact })
}

fn check_room(controller: &Controller, app: &AppId) -> Result<(), ApiError> {
    let apps = previews::with_siblings(&controller.store, app)?;
    let keys = Vec::from_iter(apps.iter().map(AppId::as_str));
    let mut entries = Lookup::new(&controller.store, &ARTIFACTS, &ARTIFACTS_BY_APP)?.entries(&keys)?;
    // Previews share some artifacts.
    entries.sort_by(|one, other| one.id.cmp(&other.id));
    entries.dedup_by(|one, other| one.id == other.id);
    if entries.len() < ARTIFACTS_MAX && entries.iter().map(|entry| entry.bytes).sum::<usize>() < ARTIFACTS_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "this app{} can have {ARTIFACTS_MAX} artifacts, whose records take at most {} MiB",
        previews::and_siblings(apps.len() > 1),
        ARTIFACTS_BYTES_MAX >> 20
    );
    Err(Fault::OverLimit.error(text).hint("those that no release has are removed after an hour"))
}

/// An artifact that the caller may use.
pub(crate) fn find(controller: &Controller, caller: &Caller, id: &str) -> Result<Artifact, ApiError> {
    let row = ARTIFACTS.get(&controller.store, &[id])?;
    let artifact = row.ok_or_else(|| ApiError::not_found("artifact", id))?.value;
    images::check_use(controller, &caller.principal, std::slice::from_ref(&artifact.id))?;
    Ok(artifact)
}
