//! Builds and prunes the stack's layers, and switches its generation. The submodules serve the update of everything that runs on it.

pub(crate) mod check;
pub(crate) mod outdated;
pub(crate) mod readiness;
pub(crate) mod settings;
pub(crate) mod update;

use std::collections::BTreeSet;
use std::time::Duration;

use api::controller::Stack;
use api::host::{STACK, STACK_PRUNE, StackLayer, StackProgress};
use api::objects::{ARTIFACTS, SETTINGS, STACK_LAYERS, STACK_SETTING, Setting, stack_generation};
use rpc::CallError;
use store_client::StoreClient;
use types::app::Artifact;
use types::stack::{Distribution, Layer, META_LAYERS};
use types::{ApiError, AppId, Code, Digest};

use crate::records::change::{By, Change, json};
use crate::records::cluster::hosts::hosts;
use crate::records::state::Controller;

/// How long a host may say nothing while it makes a layer: packages come from elsewhere.
const QUIET_MAX: Duration = Duration::from_secs(300);

/// Have all hosts remove the layers that no artifact has: those of generations before `before`, and those of apps' packages.
pub(crate) fn prune(controller: &Controller, before: u64) -> Result<(), ApiError> {
    prune_with(controller, before, &[])
}

/// The same for the layers of a generation that builds will never use.
pub(crate) fn abandon(controller: &Controller, generation: u64) -> Result<(), ApiError> {
    prune_with(controller, 0, &[("abandoned", &generation.to_string())])
}

/// The stack layers of all artifacts.
pub(crate) fn used_layers(store: &StoreClient) -> Result<BTreeSet<Digest>, ApiError> {
    let mut used = BTreeSet::new();
    for row in ARTIFACTS.scan(store) {
        used.extend(row?.value.stack_layers().iter().cloned());
    }
    Ok(used)
}

fn prune_with(controller: &Controller, before: u64, query: &[(&str, &str)]) -> Result<(), ApiError> {
    let used = Vec::from_iter(used_layers(&controller.store)?);
    for (host, client) in hosts(controller, QUIET_MAX)? {
        if let Err(error) = client.call_query(&STACK_PRUNE, &[&before.to_string()], query, &used) {
            log::warn!(host:% = host, error:% = os::text::chain(&error); "unused stack layers not removed");
        }
    }
    Ok(())
}

/// Switch builds to a later generation.
pub(crate) fn set_generation(controller: &Controller, by: By<'_>, new: &Stack) -> Result<(), ApiError> {
    let (before, _) = controller.writer.commit(by, || {
        let before = stack_generation(&controller.store)?;
        if new.generation <= before {
            return Err(ApiError::invalid("generation", &format!("must be later than {before}")));
        }
        let setting = Setting { value: new.generation.to_string() };
        let change = Change::new().with(|txn| SETTINGS.put_in(txn, &[STACK_SETTING], &setting));
        Ok((change.tell(None, "stack", &setting.value, json(new)), before))
    })?;
    // Builds that are under way have the generation before, and no artifact yet.
    prune(controller, before)
}

/// A layer to make.
pub(crate) struct LayerRequest<'a> {
    pub(crate) layer: Layer,
    pub(crate) distribution: Distribution,
    pub(crate) generation: u64,
    /// The digest of a layer whose release of the distribution it must have.
    pub(crate) replaces: Option<&'a str>,
    /// The app against whose limit it counts.
    pub(crate) app: Option<&'a AppId>,
}

/// Have a layer made if it is not there.
pub(crate) fn make(
    controller: &Controller,
    request: &LayerRequest<'_>,
    tell: &mut dyn FnMut(&StackProgress) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let generation = request.generation.to_string();
    let mut query = vec![("generation", generation.as_str()), ("distribution", request.distribution.as_str())];
    query.extend(request.replaces.map(|digest| ("replaces", digest)));
    query.extend(request.app.map(|app| ("app", app.as_str())));
    let mut last = ApiError::retryable(Code::Unavailable, "no host is available to build the layer");
    for (host, client) in hosts(controller, QUIET_MAX)? {
        match client.lines(&STACK, &[&request.layer.to_string()], &query, &()) {
            Ok(lines) => {
                for line in lines {
                    let line = line?;
                    if let StackProgress::Ready(layer) = &line
                        && STACK_LAYERS.get(&controller.store, &[layer.digest.as_str()])?.is_none()
                    {
                        STACK_LAYERS.put(&controller.store, &[layer.digest.as_str()], &(), None)?;
                    }
                    tell(&line)?;
                }
                return Ok(());
            }
            Err(CallError::Refused(error)) => return Err(error),
            Err(error) => {
                log::warn!(host:% = host, error:% = os::text::chain(&error); "layer request to a host failed");
                last = error.into();
            }
        }
    }
    Err(last)
}

/// The same without its progress.
pub(crate) fn made(controller: &Controller, request: &LayerRequest<'_>) -> Result<StackLayer, ApiError> {
    let mut made = None;
    make(controller, request, &mut |progress| {
        if let StackProgress::Ready(layer) = progress {
            made = Some(layer.clone());
        }
        Ok(())
    })?;
    let name = &request.layer;
    made.ok_or_else(|| ApiError::retryable(Code::Unavailable, format!("the stack layer {name} was not built")))
}

/// The names of an artifact's stack layers, lowest first.
pub(crate) fn layer_names(artifact: &Artifact) -> Vec<Layer> {
    let names = artifact.meta.get(META_LAYERS).filter(|_| artifact.image.is_none());
    names.into_iter().flat_map(|names| names.split(',')).filter_map(Layer::parse).collect()
}
