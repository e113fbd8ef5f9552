//! Chooses the host of new volumes that must be beside those of other services.

use api::cell::{HOSTS, VOLUMES};
use controller_core::compose::{self, Target};
use store_client::{Repeat, StoreClient, Txn};
use types::app::App;
use types::cell::VolumeHome;
use types::host::HostState;
use types::reservation::Work;
use types::{ApiError, Code, Fault, HostId};

use crate::changes::volume_moves;

/// Record the missing volumes of a service on the host of its group. The scheduler then places its jobs there.
pub(super) fn settle(store: &StoreClient, app: &App, target: &Target) -> Result<(), ApiError> {
    let own = compose::mounted(app, &target.spec);
    let mut missing = Vec::new();
    let mut host = None;
    for volume in &target.volume_group {
        match VOLUMES.get(store, &[volume.as_str()])?.map(|row| row.value) {
            Some(home) if home.unwanted || home.missing => {}
            Some(home) => host = Some(home.host),
            None => missing.extend(own.get(volume)),
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let home = VolumeHome { blank: true, ..VolumeHome::on(host.map_or_else(|| roomiest(store, app, target), Ok)?) };
    let txn = Txn::new().for_each(missing, |txn, volume| {
        let key = [volume.as_str()];
        VOLUMES.put_in(txn.if_absent(&VOLUMES.key(&key)), &key, &home)
    });
    match store.txn(txn, Repeat::Harmless)?.succeeded {
        true => Ok(()),
        false => Err(ApiError::retryable(Code::Conflict, "a volume was created meanwhile")),
    }
}

/// The host with the most free memory among those that accept the service's jobs.
fn roomiest(store: &StoreClient, app: &App, target: &Target) -> Result<HostId, ApiError> {
    let tags = target.spec.tags.iter().chain(app.tags.get(&target.process_type).into_iter().flatten());
    let fittest = crate::records::cluster::hosts::fittest(store)?;
    let reservations = api::cell::reservations(store)?;
    let mut best = None;
    for host in HOSTS.list(store, &[])?.0.into_iter().map(|row| row.value) {
        let fits = host.state == HostState::Up && tags.clone().all(|(name, value)| host.tags.get(name) == Some(value));
        let fits = fits && reservations.admits(&host.id, Work::App(&app.id));
        let candidate = volume_moves::candidate(store, &app.id, host)?;
        let free = candidate.host.capacity.memory_bytes.saturating_sub(candidate.held.memory_bytes);
        best = best.max((fits && candidate.is_present).then_some((
            fittest.contains(&candidate.host.id),
            free,
            candidate.host.id,
        )));
    }
    best.map(|(.., host)| host).ok_or_else(|| {
        Fault::NoCapacity
            .error("no host accepts its volumes")
            .hint("`slipway host list` shows the hosts' states and tags")
    })
}
