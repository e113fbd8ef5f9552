//! Brings a datastore's member slots in line with its plan.

use std::collections::{BTreeMap, BTreeSet};

use api::cell::{CLAIMS, HOSTS, LEDGERS, PRESENCE, VOLUMES};
use api::controller::VolumeMove;
use api::objects::ACTIVE_DEPLOYMENTS;
use controller_core::datastore::{CandidateHost, SLOTS_MAX, seats};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::app::{App, Artifact, Release};
use types::cell::VolumeHome;
use types::datastore::View;
use types::host::{Host, HostState};
use types::reservation::Work;
use types::{ApiError, AppId, Fault, HostId, VolumeName};

use super::release::process_type;
use crate::records::change::{By, Change};
use crate::records::formations;
use crate::records::resources::datastores;
use crate::records::state::Controller;

/// Let the members whose directories are missing start on empty ones, because the data is to be restored from a backup.
pub(crate) fn accept_loss(store: &StoreClient, view: &View, mut change: Change) -> Result<Change, ApiError> {
    for seat in view.wanted.seats.keys() {
        let Ok(volume) = VolumeName::of_process(&view.wanted.app, &process_type(*seat), 0) else { continue };
        if let Some(row) = VOLUMES.get(store, &[volume.as_str()])?.filter(|row| row.value.missing) {
            let home = VolumeHome { blank: true, missing: false, ..row.value };
            change = change.with(|txn| VOLUMES.put_in(txn, &[volume.as_str()], &home));
        }
    }
    Ok(change)
}

/// Refuse more memory than the members' hosts have free. A member stops before its successor is placed, and cannot leave its volume.
pub(crate) fn check_memory(store: &StoreClient, view: &View, member_bytes: u64) -> Result<(), ApiError> {
    for host in view.wanted.seats.values().map(|seat| &seat.host).into_set() {
        let Some(free) = memory_for(store, host, &view.wanted.app)? else { continue };
        let members = view.wanted.seats.values().filter(|seat| seat.host == *host).count() as u64;
        let most = free / members;
        if member_bytes > most {
            let text = format!(
                "{host} has {} MB for a member of {}, not {} MB",
                most >> 20,
                view.wanted.name,
                member_bytes >> 20
            );
            let hint = format!("nothing was changed; choose less memory, or scale down other apps on {host}");
            return Err(Fault::NoMemoryLeft.error(text).hint(hint));
        }
    }
    Ok(())
}

/// The memory of a host that no other app than `datastore` holds.
pub(crate) fn memory_for(store: &StoreClient, host: &HostId, datastore: &AppId) -> Result<Option<u64>, ApiError> {
    let Some(record) = HOSTS.get(store, &[host.as_str()])? else { return Ok(None) };
    let specs = CLAIMS.list(store, &[host.as_str()])?.0.into_iter().map(|claim| claim.value.spec);
    let held = specs.filter(|spec| spec.app != *datastore).filter_map(|spec| spec.resources.memory_bytes).sum();
    Ok(Some(record.value.capacity.memory_bytes.saturating_sub(held)))
}

/// The memory limit of each member.
pub(crate) fn member_bytes(release: &Release) -> u64 {
    release.processes.values().find_map(|spec| spec.resources.memory_bytes).unwrap_or(1)
}

/// The hosts that reservations leave to datastores.
pub(super) fn eligible(store: &StoreClient) -> Result<Vec<Host>, ApiError> {
    let reservations = api::cell::reservations(store)?;
    let hosts = HOSTS.list(store, &[])?.0.into_iter().map(|row| row.value);
    Ok(hosts.filter(|host| reservations.admits(&host.id, Work::Datastore)).collect())
}

/// Refuse a new member if reservations leave it no host that is up.
pub(super) fn check_reserved(store: &StoreClient) -> Result<(), ApiError> {
    let (eligible, fittest) = (eligible(store)?, crate::records::cluster::hosts::fittest(store)?);
    let is_any_up = eligible.iter().any(|host| host.state == HostState::Up && fittest.contains(&host.id));
    if is_any_up || eligible.len() == HOSTS.list(store, &[])?.0.len() {
        return Ok(());
    }
    let names = Vec::from_iter(eligible.iter().map(|host| host.id.as_str())).join(", ");
    Err(Fault::HostReserved.error(match eligible.is_empty() {
        true => "every host is reserved for other work than datastores".to_owned(),
        false => format!("datastores can run only on {names}, and none of those takes jobs now"),
    }))
}

pub(crate) fn tend(controller: &Controller, id: &str, lost: &BTreeSet<HostId>) -> Result<(), ApiError> {
    let tended = controller.writer.commit(By::Platform, || {
        let mut view = datastores::view(controller, id)?;
        let (before, (app, release)) = (view.wanted.clone(), datastores::running(controller, &view.wanted.app)?);
        view.wanted.parent.take_if(|_| view.state.as_ref().is_some_and(|state| state.source.is_none()));
        view.wanted.host_timeout_s = api::cell::host_timeout_s(&controller.store, id)?;
        let change =
            provide(controller, Change::new(), &app, (&release, &controller.artifacts(&release)?), &mut view, lost)?;
        if view.wanted == before {
            return Ok((change, ()));
        }
        let state = api::datastore::STATES.key(&[id, api::datastore::STATE_ID]);
        Ok((datastores::want(change, &view.wanted).with(|txn| txn.if_unchanged(&state, view.state_revision)), ()))
    });
    tended.map(drop)
}

/// Plan the seats of `view` anew, and have volumes and formation follow. The hosts of `lost` keep none and get none.
pub(super) fn provide(
    controller: &Controller,
    mut change: Change,
    app: &App,
    (release, artifacts): (&Release, &[Artifact]),
    view: &mut View,
    lost: &BTreeSet<HostId>,
) -> Result<Change, ApiError> {
    let store = &controller.store;
    let need = member_bytes(release);
    let (present, ledgers) = (PRESENCE.list(store, &[])?.0, LEDGERS.list(store, &[])?.0);
    let fittest = api::cell::fittest(present.iter().map(|row| &row.value));
    let reservations = api::cell::reservations(store)?;
    let berth = |host: types::host::Host| {
        let held = ledgers.iter().find(|row| row.id == host.id.as_str()).map_or(0, |row| row.value.held.memory_bytes);
        let is_admitted = reservations.admits(&host.id, Work::Datastore);
        let is_open =
            host.state == HostState::Up && fittest.contains(&host.id) && is_admitted && !lost.contains(&host.id);
        let room = if is_open { host.capacity.memory_bytes.saturating_sub(held) / need } else { 0 };
        let is_draining = host.state == HostState::Draining && !host.restarting;
        let is_left = is_draining || lost.contains(&host.id) || !is_admitted;
        (host.id.clone(), CandidateHost { zone: host.zone, room, is_left, is_draining })
    };
    let hosts: BTreeMap<_, _> = HOSTS.list(store, &[])?.0.into_iter().map(|row| berth(row.value)).into_map();
    let homes = api::cell::volumes_of(store, &app.id)?.into_iter().map(|(_, row)| (row.id, row.value)).into_map();
    let volume = |seat| VolumeName::of_process(&app.id, &process_type(seat), 0).map(String::from).unwrap_or_default();
    // A slot is where its volume is, which may have moved while the datastore was in the trash.
    for (seat, slot) in &mut view.wanted.seats {
        if let Some(home) = homes.get(&volume(*seat)) {
            slot.host = home.host.clone();
        }
    }
    view.wanted.seats =
        seats(view, &hosts, &Vec::from_iter((1..=SLOTS_MAX).filter(|seat| !homes.contains_key(&volume(*seat)))));
    for seat in 1..=SLOTS_MAX {
        let home = match (view.wanted.seats.get(&seat), homes.get(&volume(seat))) {
            (Some(seat), None) => VolumeHome { blank: true, ..VolumeHome::on(seat.host.clone()) },
            // A member that has lost its directory starts as a new one, and copies the data of the primary.
            (Some(_), Some(home))
                if home.missing && view.serving().is_some_and(|primary| primary.report.id.seat != seat) =>
            {
                VolumeHome { blank: true, missing: false, ..home.clone() }
            }
            (None, Some(home)) if !home.unwanted => VolumeHome { unwanted: true, ..home.clone() },
            _ => continue,
        };
        change = change.with(|txn| VOLUMES.put_in(txn, &[&volume(seat)], &home));
    }
    // Only a running member can hand its data to another host.
    let is_moving =
        view.state.is_some() && view.wanted.seats.values().any(|seat| seat.leaving || hosts[&seat.host].is_draining);
    let count = u32::from(!view.wanted.asleep || is_moving);
    let counts = view.wanted.seats.keys().map(|seat| (process_type(*seat), count)).into_map();
    let is_so = controller.formation(app, release)?.is_some_and(|row| row.value.processes == counts);
    if is_so || ACTIVE_DEPLOYMENTS.get(store, &[app.id.as_str()])?.is_some() {
        return Ok(change);
    }
    formations::put(store, change, app, release, artifacts, &counts)
}

/// Move the slots of a datastore along with their volumes. The change is returned as it is for any other app.
pub(crate) fn follow(store: &StoreClient, change: Change, moved: &VolumeMove) -> Result<Change, ApiError> {
    let Some(mut view) = api::datastore::view(store, moved.app.as_str())? else { return Ok(change) };
    for (seat, slot) in &mut view.wanted.seats {
        if VolumeName::of_process(&moved.app, &process_type(*seat), 0).is_ok_and(|name| moved.volumes.contains(&name)) {
            slot.host = moved.to.clone();
        }
    }
    Ok(datastores::want(change, &view.wanted))
}
