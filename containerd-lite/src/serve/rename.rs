//! The endpoint that renames a volume, for the controller's trash.

use host_types::{ApiError, VolumeName};
use rpc_server::serve::Call;

use super::volumes::{must_be_free, volume_name};
use crate::agent::Agent;

/// `POST /host/volumes/:volume/rename`. The controller maintains the records of both names.
pub(super) fn volume(agent: &Agent, call: &Call, to: &VolumeName) -> Result<(), ApiError> {
    let from = volume_name(call)?;
    agent.shared.tools.volumes.rename(&from, to, &|| must_be_free(agent, &from))?;
    log::info!(volume:% = from, to:% = to; "volume renamed");
    Ok(())
}
