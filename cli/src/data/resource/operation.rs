//! Starts an operation on a resource and shows its progress. The controller finishes it even if this command ends first.

use anyhow::Result;
use api::controller::{self as endpoints, NewResourceOperation};
use rpc::{CallError, Client};
use types::app::App;
use types::provider::Provider;
use types::resource_operation::{OperationDeployment, OperationPhase, ResourceAction, ResourceOperation};
use types::{Code, Fault};

use crate::data::datastore::progress;
use crate::releases::deployments::{self, DeployOptions};
use crate::support::context::Context;
use crate::support::follow::Follower;
use crate::support::term;

/// Explain a missing endpoint as a controller that is older than this command.
pub(crate) fn explain_old_controller(error: CallError, command: &str) -> anyhow::Error {
    if error.code() != Some(Code::NoSuchEndpoint) {
        return error.into();
    }
    let error = Fault::NoSuchEndpoint.error(format!("the cluster's controller is too old for `slipway {command}`"));
    error.hint("upgrade the cluster, or use the CLI of the cluster's version").into()
}

/// Run an operation to its end.
pub(super) fn run(
    context: &Context,
    controller: &Client,
    app: &App,
    provider: &Provider,
    new: &NewResourceOperation,
    query: &[(&str, &str)],
) -> Result<()> {
    let id = [app.id.as_str()];
    let started = controller.clone().repeating().call_query(&endpoints::RESOURCE_OPERATION_START, &id, query, new);
    let operation = started.map_err(|error| explain_old_controller(error, "resource"))?;
    let deployments = follow(context, controller, provider, operation)?;
    if deployments == 0 && (new.action != ResourceAction::Remove || app.release.is_some()) {
        term::note("nothing to change");
    }
    Ok(())
}

/// Show an operation until it ends. Returns the number of its deployments.
pub(crate) fn follow(
    context: &Context,
    controller: &Client,
    provider: &Provider,
    mut operation: ResourceOperation,
) -> Result<usize> {
    let follower = Follower::new(format!(
        "the operation continues; `slipway info --app {}` shows it, and whether it can still be cancelled",
        context.app_if_named().unwrap_or_else(|| operation.app.to_string())
    ));
    let mut shows_members = operation.action == ResourceAction::Add && provider.built_in().is_some();
    let mut shown = 0;
    loop {
        // Only the operation decides the outcome, so errors in showing its parts are ignored.
        if shows_members && operation.phase != OperationPhase::Provisioning && operation.error.is_none() {
            shows_members = false;
            let _ = progress::await_first(controller, &[provider.id.as_str(), operation.resource.as_str()]);
        }
        for deployment in operation.deployments.iter().skip(shown) {
            let _ = show_deployment(context, controller, deployment);
        }
        shown = operation.deployments.len();
        if operation.phase.is_final() {
            break;
        }
        let id = [operation.app.as_str(), &operation.id];
        operation = follower.poll(|| controller.call(&endpoints::RESOURCE_OPERATION, &id, &()))?;
    }
    operation.error.map_or(Ok(shown), |error| Err(error.into()))
}

fn show_deployment(context: &Context, controller: &Client, started: &OperationDeployment) -> Result<()> {
    let start = os::clock::now();
    let app = controller.call(&endpoints::APP, &[started.app.as_str()], &())?;
    let deployment = controller.call(&endpoints::DEPLOYMENT, &[started.id.as_str()], &())?;
    let release = controller.call(&endpoints::RELEASE, &[deployment.new_release.as_str()], &())?;
    deployments::end(context, controller, &app, &release, deployment, &DeployOptions::default(), start)
}
