//! Jobs that run a step of a Dockerfile.

use api::controller::NewStep;
use controller_core::validate;
use rpc_server::serve::Call;
use types::access::Role;
use types::job::{JobSpec, LayerForm, NetworkMode};
use types::step::{MOUNTS_MAX, StepNetwork};
use types::{ApiError, Fault};

/// Makes `spec` a step. Only the builder may ask for one: a step names layers by digest, which is no proof of access to them.
pub(super) fn job(call: &Call, spec: JobSpec, step: &NewStep) -> Result<JobSpec, ApiError> {
    if call.by().grant.role < Role::ClusterAdmin {
        return Err(Fault::RoleTooSmall.error("running a build step needs the role cluster-admin"));
    }
    validate::layers(step.layers.len())?;
    if step.settings.mounts.len() > MOUNTS_MAX {
        return Err(ApiError::invalid("step.settings.mounts", &format!("has more than {MOUNTS_MAX} entries")));
    }
    Ok(JobSpec {
        layers: step.layers.clone(),
        layer_form: LayerForm::Image,
        network: match step.settings.network {
            StepNetwork::Bridge => NetworkMode::Bridge,
            StepNetwork::Loopback | StepNetwork::None => NetworkMode::Loopback,
        },
        step: Some(step.settings.clone()),
        ..spec
    })
}
