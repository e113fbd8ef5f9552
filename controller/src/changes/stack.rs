//! Requests to hosts that build or prune the stack's layers.

use std::collections::BTreeSet;
use std::time::Duration;

use api::host::{STACK, STACK_PRUNE, StackProgress};
use api::objects::{ARTIFACTS, STACK_LAYERS};
use rpc::CallError;
use types::stack::{Distribution, Layer};
use types::{ApiError, AppId, Code};

use crate::records::cluster::hosts::hosts;
use crate::records::state::Controller;

/// How long a host may say nothing while it makes a layer: packages come from elsewhere.
const QUIET_MAX: Duration = Duration::from_secs(300);

/// Have all hosts remove the layers that no artifact has: those of generations before `before`, and those of apps' packages.
pub(crate) fn prune(controller: &Controller, before: u64) -> Result<(), ApiError> {
    let mut used = BTreeSet::new();
    for row in ARTIFACTS.scan(&controller.store) {
        used.extend(row?.value.stack_layers().iter().cloned());
    }
    let used = Vec::from_iter(used);
    for (host, client) in hosts(controller, QUIET_MAX)? {
        if let Err(error) = client.call(&STACK_PRUNE, &[&before.to_string()], &used) {
            log::warn!(host:% = host, error:% = os::text::chain(&error); "unused stack layers not removed");
        }
    }
    Ok(())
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
                    if let StackProgress::Ready(layer) = &line {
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
