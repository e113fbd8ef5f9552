//! The receiving ends of standbys in the host API. Each request is checked against the store.

use host_api::cell::VOLUMES;
use host_api::host::MOVE;
use host_api::objects::VOLUME_MOVES;
use host_api::standbys::{STANDBYS, Standby};
use host_types::cell::MovePhase;
use host_types::{ApiError, Code};
use rpc_server::serve::{Call, Exchange};

use super::volumes::volume_name;
use crate::agent::Agent;

/// The standby that a request names, if this host has its copy at that epoch, and is not about to install it.
fn current(agent: &Agent, call: &Call) -> Result<Standby, ApiError> {
    let options = &agent.shared.options;
    let moves = VOLUME_MOVES.list(&options.store, &[call.param(0)])?.0;
    let is_installed = moves
        .iter()
        .any(|row| row.value.phase == MovePhase::Installing && row.value.standby.as_deref() == Some(call.param(1)));
    let record = STANDBYS.get(&options.store, &[call.param(0), call.param(1)])?.map(|row| row.value);
    let is_current = |record: &Standby| {
        !is_installed && record.to.as_ref() == Some(&options.host) && record.epoch.to_string() == call.param(2)
    };
    record.filter(is_current).ok_or_else(|| ApiError::retryable(Code::Conflict, "the standby is changing its hosts"))
}

pub(super) fn receive(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let options = &agent.shared.options;
    let copy = agent.shared.tools.volumes.standby_copy(&current(agent, call)?.id)?;
    // Again, because an installation may have held the lock meanwhile.
    let record = current(agent, call)?;
    for volume in &record.volumes {
        let home = VOLUMES.get(&options.store, &[volume.as_str()])?.map(|row| row.value);
        if home.is_some_and(|home| home.host != options.host && home.stale_copies.contains(&options.host)) {
            copy.reuse(volume)?;
        }
        copy.check_place(volume, &options.host)?;
    }
    if let Err(error) = copy.receive(exchange.upgrade(MOVE)?, record.epoch, &options.host) {
        log::warn!(app:% = record.app, from:% = record.from, error:% = error; "the connection of a standby has ended");
    }
    Ok(())
}

pub(super) fn receive_snapshots(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let options = &agent.shared.options;
    let volume = volume_name(call)?;
    let is_wanted = || match VOLUMES.get(&options.store, &[volume.as_str()])?.map(|row| row.value) {
        Some(home) if home.host == options.host && home.held.is_none() && !home.unwanted => Ok(()),
        _ => Err(ApiError::retryable(
            Code::Conflict,
            format!("volume {volume} is moving, or is not on {}", options.host),
        )),
    };
    is_wanted()?;
    if let Err(error) =
        agent.shared.tools.volumes.receive_returned(&volume, exchange.upgrade(MOVE)?, &options.host, &is_wanted)
    {
        log::warn!(volume:% = volume, error:% = error; "snapshots of a returned host not received");
    }
    Ok(())
}
