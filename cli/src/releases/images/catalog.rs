//! The images and registries that apply to a command: those of its app, or those of no app.

use anyhow::Result;
use api::controller::{self as endpoints, AppImages, PullPolicy, Registries};
use image::{Reference, names};
use rpc::{CallError, Client};
use types::access::Role;
use types::app::{App, Artifact, ImageOrigin, ImageScope};
use types::{ApiError, Fault};

pub(super) struct Catalog {
    pub(super) controller: Client,
    /// The app that new images are for.
    pub(super) app: Option<App>,
    /// The scope that is requested for new images.
    pub(super) scope: ImageScope,
    pub(super) stored: AppImages,
    /// Absent for a cluster of a version that cannot pull.
    pub(super) registries: Option<Registries>,
}

/// A response; `None` from a cluster that lacks the endpoint.
fn if_served<T>(response: Result<T, CallError>) -> Result<Option<T>> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        response => Ok(Some(response?)),
    }
}

impl Catalog {
    pub(super) fn read(controller: &Client, mut app: Option<App>, scope: ImageScope) -> Result<Catalog> {
        let mut is_limited = false;
        if app.is_none() || scope == ImageScope::Shared {
            let who = controller.call(&endpoints::WHOAMI, &[], &())?;
            if scope == ImageScope::Shared && who.grant.role < Role::ClusterAdmin {
                return Err(Fault::RoleTooSmall.error("--shared needs the role cluster-admin").into());
            }
            is_limited = !who.grant.apps.is_empty();
            if let [only] = Vec::from_iter(&who.grant.apps)[..] {
                app = Some(controller.call(&endpoints::APP, &[only.as_str()], &())?);
            }
        }
        // A shared image must not take anything from an image that a tenant stored.
        let (stored, registries) = match app.as_ref().filter(|_| scope != ImageScope::Shared) {
            Some(app) => (
                if_served(controller.call(&endpoints::APP_IMAGES, &[app.id.as_str()], &()))?,
                if_served(controller.call(&endpoints::APP_REGISTRIES, &[app.id.as_str()], &()))?,
            ),
            None => (None, if_served(controller.call(&endpoints::REGISTRIES, &[], &()))?),
        };
        let stored = stored.map_or_else(|| without_app(controller, is_limited), Ok)?;
        Ok(Catalog { controller: controller.clone(), app, scope, stored, registries })
    }

    /// The stored image that a name means. One that an operator stored for another app is used only instead of an error, or
    /// instead of pulling the same image again.
    pub(super) fn find(&self, name: &Reference, policy: PullPolicy) -> Option<&Artifact> {
        let can_stand_in = |artifact: &&Artifact| match artifact.image.as_ref().map(|image| image.origin) {
            Some(ImageOrigin::Registry) => policy == PullPolicy::Missing,
            _ => !names::is_official(name) && self.check_pull(name).is_err(),
        };
        names::find(name, &self.stored.images).or_else(|| names::find(name, &self.stored.others).filter(can_stand_in))
    }

    /// Refuses a missing name that looks local.
    pub(super) fn check_pull(&self, name: &Reference) -> Result<(), ApiError> {
        // An import for another app has no effect on the name of an official image.
        let others = if names::is_official(name) { &[] } else { self.stored.others.as_slice() };
        let stored = [self.stored.images.as_slice(), others].concat();
        names::check_pull(name, &stored, self.app.as_ref().map(|app| app.name.as_str()))
    }
}

/// The images whose names hold without an app. A caller that is limited to some apps stores images for all of them.
fn without_app(controller: &Client, is_limited: bool) -> Result<AppImages> {
    let mut stored = AppImages::default();
    for artifact in controller.call(&endpoints::IMAGES, &[], &())?.into_iter().map(|image| image.artifact) {
        match artifact.image.as_ref().map(|image| image.scope) {
            Some(ImageScope::Operator | ImageScope::Shared) if !is_limited => stored.images.push(artifact),
            Some(ImageScope::OperatorForApps) => stored.others.push(artifact),
            _ => {}
        }
    }
    Ok(stored)
}
