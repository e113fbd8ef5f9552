//! Resolves a name to an image, and chooses whether the cluster or this program pulls it.

use std::io::Write;

use anyhow::Result;
use api::controller::{self as endpoints, NewPull, PullEvent, PullPolicy, Registries};
use image::registry::Registry;
use image::{Reference, SourceError, names};
use types::app::{App, Artifact, ImageOrigin, ImageScope};
use types::{ApiError, Fault};

use super::access::{Access, Puller};
use super::catalog::Catalog;
use super::transfer;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term;

pub(super) fn obtain(
    context: &Context,
    catalog: &Catalog,
    name: &Reference,
    access: &Access,
    policy: PullPolicy,
) -> Result<Artifact> {
    match (catalog.find(name, policy), policy) {
        (Some(artifact), _)
            if policy == PullPolicy::Missing || (policy == PullPolicy::Newer && names::is_final(name, artifact)) =>
        {
            return Ok(artifact.clone());
        }
        (None, PullPolicy::Missing | PullPolicy::Newer) => catalog.check_pull(name)?,
        _ => {}
    }
    let can_cluster_pull = catalog.scope != ImageScope::Shared && catalog.registries.is_some();
    let app = catalog.app.as_ref().filter(|_| can_cluster_pull);
    let registries = catalog.registries.clone().unwrap_or_default();
    match (access.via()?, app) {
        (Some(Puller::Cluster), Some(app)) => return Ok(by_cluster(catalog, app, name, policy)?),
        (Some(Puller::Cluster), None) => {
            let error = invalid("the cluster pulls only for an app, and not with --shared");
            return Err(error.hint("add --app NAME, or use --via client").into());
        }
        (None, Some(app)) if prefers_cluster(context, &registries, name, access)? => {
            match by_cluster(catalog, app, name, policy) {
                Err(error) if error.fault() == Fault::RegistryUnreachable && !is_configured(&registries, name) => {
                    term::note(&format!(
                        "the cluster cannot reach the registry ({}), so this machine pulls",
                        error.message
                    ));
                }
                pulled => return Ok(pulled?),
            }
        }
        _ => {}
    }
    let (location, options) = access.connection(name, &registries)?;
    term::step(&format!("Pulling {name} from {}", location.registry()));
    let registry = Registry::open(&location, options).map_err(|error| ApiError::from(SourceError::from(error)))?;
    transfer::run(context, catalog, name, ImageOrigin::Registry, &registry.reporting(term::note))
}

/// Whether the cluster has settings or a mirror for an image.
fn is_configured(registries: &Registries, name: &Reference) -> bool {
    registries.settings_for(&name.location()).is_some() || registries.mirror_for(&name.location()).is_some()
}

/// The side with the credentials pulls. A public image is pulled from within the cluster, which saves a laptop two transfers.
fn prefers_cluster(context: &Context, registries: &Registries, name: &Reference, access: &Access) -> Result<bool> {
    if access.is_given() || name.is_loopback() {
        return Ok(false);
    }
    let has_login = registries.access(&name.location()).1.is_some_and(|known| known.has_login);
    Ok(has_login || (!Access::is_configured_here(name)? && (is_configured(registries, name) || context.is_remote()?)))
}

fn by_cluster(catalog: &Catalog, app: &App, name: &Reference, policy: PullPolicy) -> Result<Artifact, ApiError> {
    let new = NewPull { name: name.qualified(), policy };
    for event in catalog.controller.lines(&endpoints::IMAGE_PULL, &[app.id.as_str()], &[], &new)? {
        match event? {
            // A closed standard error must not cancel the pull.
            PullEvent::Output(text) => drop(std::io::stderr().write_all(text.as_bytes())),
            PullEvent::Result(artifact) => return Ok(*artifact),
        }
    }
    Err(Fault::Unavailable.error("the connection was lost before the pull ended, which cancels it").hint("try again"))
}
