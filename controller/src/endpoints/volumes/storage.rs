//! Persistent storage of apps: volumes and snapshots, on their hosts.
//!
//! Users refer to a volume by its name within the app; on hosts, the name is prefixed with the app's id.

use std::collections::BTreeSet;
use std::time::Duration;

use api::cell::{HOSTS, PRESENCE, VOLUMES};
use api::controller::{Deleted, NewAppVolume, Storage};
use api::host::{self as host_api, NewSnapshot, NewVolume, SnapshotRef, VolumeProgress};
use api::objects::VOLUME_MOVES;
use api::overview::{ANSWER_MAX, ask_all};
use rpc::client::{Body, LineReader, Polled};
use rpc_server::serve::{Call, Exchange, LineWriter};
use stdx::IntoTree as _;
use types::app::App;
use types::host::HostState;
use types::reservation::Work;
use types::{ApiError, Code, Fault, HostId, SnapshotName, VolumeName};

use super::from_job;
use crate::changes::shared_volumes;
use crate::changes::volume_moves::{self, check_not_moving};
use crate::limits::{COPY_QUIET_MAX, SNAPSHOTS_MAX, STORAGE_WAIT, VOLUMES_MAX};
use crate::records::audit;
use crate::records::change::wording::APP;
use crate::records::cluster::hosts;
use crate::records::jobs::view::View;
use crate::records::state::Controller;
use crate::records::volumes::full;

/// How often it is looked whether somebody still waits for a copy.
const LOOK: Duration = Duration::from_millis(250);

fn snapshot_name(name: &str) -> Result<SnapshotName, ApiError> {
    SnapshotName::parse(name).map_err(|error| ApiError::invalid("the snapshot's name", error.rule))
}

/// Where a volume is. That stays so when it is deleted: its snapshots are there.
fn home(controller: &Controller, volume: &VolumeName) -> Result<Option<HostId>, ApiError> {
    Ok(VOLUMES.get(&controller.store, &[volume.as_str()])?.map(|row| row.value.host))
}

/// Whether a host has left the cluster for good.
fn is_removed(controller: &Controller, host: &HostId) -> Result<bool, ApiError> {
    let id = [host.as_str()];
    Ok(HOSTS.get(&controller.store, &id)?.is_none() && PRESENCE.get(&controller.store, &id)?.is_none())
}

/// A volume of an app that there is, or was, for a change of it or its snapshots.
fn known(controller: &Controller, app: &App, name: &str) -> Result<(VolumeName, HostId), ApiError> {
    let volume = full(app, name)?;
    let host = home(controller, &volume)?.ok_or_else(|| ApiError::not_found("volume", name))?;
    check_not_moving(&controller.store, &app.id, &volume)?;
    Ok((volume, host))
}

/// The hosts of an app's volumes, one for each.
fn homes(controller: &Controller, app: &App) -> Result<Vec<HostId>, ApiError> {
    Ok(api::cell::volumes_of(&controller.store, &app.id)?.into_iter().map(|(_, row)| row.value.host).collect())
}

/// `GET /apps/:app/storage`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Storage, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let homes: BTreeSet<HostId> = homes(controller, &app)?.into_iter().into_set();
    let rows = api::cell::volumes_of(&controller.store, &app.id)?;
    let mut asked = BTreeSet::new();
    for host in &homes {
        // The blank record of a deleted volume outlasts the removal of its host.
        let has_data = rows.iter().any(|(_, row)| row.value.host == *host && !row.value.blank);
        if has_data || !is_removed(controller, host)? {
            asked.insert(host.clone());
        }
    }
    for host in rows.iter().flat_map(|(_, row)| &row.value.other_copies) {
        asked.extend(api::cell::PRESENCE.get(&controller.store, &[host.as_str()])?.map(|_| host.clone()));
    }
    let mut query = vec![("app", app.id.as_str())];
    query.extend(call.flag("sizes").then_some(("sizes", "1")));
    let answers = ask_all(&controller.run_dir, asked, STORAGE_WAIT, |host| {
        let volumes = host.call_query(&host_api::VOLUMES, &[], &query, &())?;
        Ok((volumes, host.call(&host_api::SNAPSHOTS, &[], &())?))
    });
    let mut found = Storage::default();
    for (host, answer) in answers {
        match answer {
            Ok((volumes, snapshots)) => {
                found.volumes.extend(volumes.into_iter().filter(|volume| volume.name.is_of(&app.id)));
                found
                    .snapshots
                    .extend(snapshots.into_iter().filter(|one| one.volume.is_of(&app.id) && homes.contains(&host)));
            }
            Err(error) => {
                log::warn!(host:% = host, error:% = os::text::chain(&error); "failed to list a host's volumes");
                found.missing.push(host);
            }
        }
    }
    for (name, row) in rows {
        let is_other = |one: &&host_api::Volume| {
            one.name == name && row.value.other_copies.iter().any(|host| one.host.as_ref() == Some(host))
        };
        found.other_copies.extend(found.volumes.iter().filter(is_other).cloned());
        // A move leaves a copy on its source for a moment.
        found.volumes.retain(|one| one.name != name || one.host.as_ref().is_none_or(|host| *host == row.value.host));
        let has_data = !row.value.is_disposable(&row.id) && !row.value.blank;
        if has_data && (row.value.missing || is_removed(controller, &row.value.host)?) {
            found.lost.push(name);
        }
    }
    let moves = VOLUME_MOVES.list(&controller.store, &[app.id.as_str()])?.0.into_iter().map(|row| row.value);
    let standbys = volume_moves::with_siblings(&controller.store, &api::standbys::STANDBYS, &app.id)?
        .into_iter()
        .map(|row| row.value);
    let standbys = standbys.filter(|standby| standby.volumes.iter().any(|volume| volume.is_of(&app.id)));
    found.standbys = crate::changes::standbys::statuses(controller, standbys.collect())?;
    found.moves = moves.filter(|one| !one.phase.is_final()).collect();
    Ok(found)
}

/// `PUT /apps/:app/volumes/:volume`
pub(crate) fn create(
    controller: &Controller,
    call: &Call,
    new: &NewAppVolume,
    out: &mut LineWriter<'_, '_, VolumeProgress>,
) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let name = call.param(1);
    let volume = full(&app, name)?;
    check_not_moving(&controller.store, &app.id, &volume)?;
    let from = if new.from.is_empty() { None } else { Some(origin(controller, &app, &new.from)?) };
    let (from, snapshot_host) = from.map_or((None, None), |(from, host)| (Some(from), Some(host)));
    let there = home_within_limit(controller, &app, &volume)?;
    if !new.from_job.is_empty() {
        let made = from_job::reserve(controller, &app, &volume, new)?;
        audit::note(controller, call, Some(&app.id), format!("volume {name} from job {}", new.from_job));
        return out.send(&made);
    }
    let host = place(controller, &app, name, there, snapshot_host, &new.host)?;
    let body = NewVolume { from, replace: new.replace };
    let client = hosts::client(controller, &host).timeout(Some(COPY_QUIET_MAX));
    let lines = client.lines(&host_api::VOLUME_CREATE, &[volume.as_str()], &[], &body);
    let last = pass_on(&host, lines.map_err(|error| hosts::told(&host, error))?, out)?;
    let action = new.replace.then(|| format!("restored the volume {name} of {APP} from {:.100}", new.from));
    audit::note_as(controller, call, Some(&app.id), format!("volume {name}"), action);
    out.send(&last)
}

/// `PUT /apps/:app/volumes/:volume/files`
pub(crate) fn fill(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let name = call.param(1);
    let volume = full(&app, name)?;
    hosts::need_failover(&controller.store, "uploads to volumes")?;
    check_not_moving(&controller.store, &app.id, &volume)?;
    let there = home_within_limit(controller, &app, &volume)?;
    let host = place(controller, &app, name, there, None, call.query("host").unwrap_or_default())?;
    let (client, endpoint) = (hosts::client(controller, &host).timeout(Some(COPY_QUIET_MAX)), &host_api::VOLUME_FILL);
    let sent =
        client.request(&endpoint.method, &endpoint.fill(&[volume.as_str()]), &[], Body::Reader(&mut exchange.body()));
    sent.map_err(|error| hosts::told(&host, error))?;
    audit::note(controller, call, Some(&app.id), format!("volume {name} from an upload"));
    exchange.json(200, &serde_json::json!({}))
}

/// The host of a volume, unless it is new. A new one is refused if its app has the most that it may have.
fn home_within_limit(controller: &Controller, app: &App, volume: &VolumeName) -> Result<Option<HostId>, ApiError> {
    let there = home(controller, volume)?;
    if there.is_none() && homes(controller, app)?.len() >= VOLUMES_MAX {
        let text = format!("{} has {VOLUMES_MAX} volumes, and no app may have more", app.name);
        return Err(Fault::OverLimit.error(text).hint("use an existing one: `slipway volume` lists them"));
    }
    Ok(there)
}

/// The host on which a volume is created: its earlier one, that of its snapshot, or the requested one.
fn place(
    controller: &Controller,
    app: &App,
    name: &str,
    there: Option<HostId>,
    snapshot_host: Option<HostId>,
    wanted: &str,
) -> Result<HostId, ApiError> {
    if let Some(host) = &there
        && is_removed(controller, host)?
    {
        let error =
            Fault::VolumeMissing.error(format!("volume {name} was on {host}, which was removed from the cluster"));
        return Err(error.hint(format!(
            "`slipway volume restore {name} --from-backup` restores it; after `slipway volume delete {name}` it can be created again"
        )));
    }
    match there.or(snapshot_host) {
        Some(host) if wanted.is_empty() || wanted == host.as_str() => Ok(host),
        Some(host) => {
            let text = format!("volume {name} can only be on {host}, where it was, or where its snapshot is");
            Err(ApiError::new(Code::Conflict, text).hint("leave out the host"))
        }
        None => choose(controller, app, wanted),
    }
}

/// `VOLUME@SNAPSHOT`, and where it is.
fn origin(controller: &Controller, app: &App, text: &str) -> Result<(SnapshotRef, HostId), ApiError> {
    let (volume, snapshot) = text.split_once('@').ok_or_else(|| {
        ApiError::invalid("from", &format!("{text:?} is not VOLUME@SNAPSHOT")).hint("`slipway volume` lists snapshots")
    })?;
    let (volume, host) = known(controller, app, volume)?;
    Ok((SnapshotRef { volume, snapshot: snapshot_name(snapshot)? }, host))
}

/// The host for a new volume: the requested one, or else the one with the most free space among those that take jobs. The hosts of
/// the app's other volumes come first, because a job can mount only volumes of one host.
fn choose(controller: &Controller, app: &App, wanted: &str) -> Result<HostId, ApiError> {
    let hosts = HOSTS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value);
    let (reservations, work) = (api::cell::reservations(&controller.store)?, Work::App(&app.id));
    if !wanted.is_empty() {
        let mut ids = hosts.map(|host| host.id);
        let host = ids.find(|host| host.as_str() == wanted).ok_or_else(|| ApiError::not_found("host", wanted))?;
        reservations.check(&host, work)?;
        return Ok(host);
    }
    let present = hosts::fittest(&controller.store)?;
    let open = hosts.filter(|host| host.state == HostState::Up && present.contains(&host.id)).map(|host| host.id);
    let answers = ask_all(&controller.run_dir, open, ANSWER_MAX, |host| host.call(&host_api::STATUS, &[], &()));
    let mut others = api::cell::volumes_of(&controller.store, &app.id)?;
    // A deleted volume leaves a blank record on the host that it had.
    others.retain(|(_, row)| !row.value.blank && !row.value.is_disposable(&row.id));
    let has_other = |host: &HostId| others.iter().any(|(_, row)| row.value.host == *host);
    // A busy host may be slow to answer, and is still the only one on which a job can mount both.
    let usable = answers
        .into_iter()
        .filter(|(host, answer)| (answer.is_ok() && reservations.admits(host, work)) || has_other(host));
    let ranked =
        usable.map(|(host, answer)| (has_other(&host), answer.map_or(0, |status| status.disk_free_bytes), host));
    ranked.max().map(|(_, _, host)| host).ok_or_else(|| Fault::NoHostOpen.error("no host can take a volume now"))
}

/// `POST /apps/:app/volumes/:volume/snapshots`
pub(crate) fn snapshot(
    controller: &Controller,
    call: &Call,
    new: &NewSnapshot,
    out: &mut LineWriter<'_, '_, VolumeProgress>,
) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let name = call.param(1);
    let (volume, host) = known(controller, &app, name)?;
    let client = hosts::client(controller, &host).timeout(Some(COPY_QUIET_MAX));
    let there = client.call(&host_api::SNAPSHOTS, &[], &()).map_err(|error| hosts::told(&host, error))?;
    if there.iter().filter(|one| one.volume == volume).count() >= SNAPSHOTS_MAX {
        let text = format!("volume {name} has {SNAPSHOTS_MAX} snapshots, and none may have more");
        return Err(Fault::OverLimit.error(text).hint("delete old ones: `slipway volume delete VOLUME@SNAPSHOT`"));
    }
    let lines = client.lines(&host_api::SNAPSHOT_CREATE, &[volume.as_str()], &[], new);
    let last = pass_on(&host, lines.map_err(|error| hosts::told(&host, error))?, out)?;
    if let VolumeProgress::Snapshot(made) = &last {
        audit::note(controller, call, Some(&app.id), format!("snapshot {name}@{}", made.name));
    }
    out.send(&last)
}

/// Relay a copy's progress from its host; returns the last message, which names the result. If the client disconnects, the connection
/// to the host is closed, which cancels the copy.
fn pass_on(
    host: &HostId,
    mut lines: LineReader<VolumeProgress>,
    out: &mut LineWriter<'_, '_, VolumeProgress>,
) -> Result<VolumeProgress, ApiError> {
    let mut heard = os::clock::now();
    loop {
        match lines.next_within(LOOK).map_err(|error| hosts::told(host, error))? {
            Polled::Item(line @ VolumeProgress::Copied { .. }) => {
                heard = os::clock::now();
                out.send(&line)?;
            }
            Polled::Item(last) => return Ok(last),
            Polled::Quiet if out.client_gone() => {
                return Err(ApiError::new(Code::Unavailable, "the client disconnected"));
            }
            Polled::Quiet if os::clock::now().since(heard) < COPY_QUIET_MAX => {}
            Polled::Quiet | Polled::End => {
                let text = format!("host {host} disconnected before the copy finished");
                return Err(Fault::HostAbsent.error(text).hint("`slipway volume` lists volumes and snapshots"));
            }
        }
    }
}

/// `DELETE /apps/:app/volumes/:volume`
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let name = call.param(1);
    let (volume, host) = known(controller, &app, name)?;
    let client = hosts::client(controller, &host).timeout(Some(COPY_QUIET_MAX));
    let is_host_removed = is_removed(controller, &host)?;
    let is_missing = VOLUMES.get(&controller.store, &[volume.as_str()])?.is_some_and(|row| row.value.missing);
    // A lost volume has no data, and its jobs stay blocked until it is deleted.
    if !is_host_removed && !is_missing {
        shared_volumes::check_unshared(controller, call.into(), &app, Some(name))?;
        check_not_awaited(controller, &app, &volume)?;
    }
    if is_host_removed {
        VOLUMES.delete(&controller.store, &[volume.as_str()])?;
    } else if call.flag("purge") || !crate::changes::trash::volumes::delete(controller, call.into(), &app, &volume)? {
        let deleted = client.call(&host_api::VOLUME_DELETE, &[volume.as_str()], &());
        deleted.map_err(|error| hosts::told(&host, error))?;
    }
    audit::note(controller, call, Some(&app.id), format!("volume_deletion {name}"));
    Ok(Deleted { id: name.to_owned(), ..Deleted::default() })
}

/// Refuse a volume that a job is about to mount. The host refuses one that is in use, but may not know of that job yet.
fn check_not_awaited(controller: &Controller, app: &App, volume: &VolumeName) -> Result<(), ApiError> {
    let coming = || -> Result<_, ApiError> {
        let mut jobs = controller.view.jobs(&controller.store, &app.id)?.into_iter();
        Ok(jobs.find(|job| matches!(job.state.as_str(), "pending" | "starting") && job.volumes.contains(volume)))
    };
    if coming()?.is_none() {
        return Ok(());
    }
    // The view may still have a short job as starting, although its command has returned.
    View::settle(&controller.store)?;
    let Some(job) = coming()? else { return Ok(()) };
    let text = format!("volume {} is used by {} ({})", volume.within(&app.id), job.process_type, job.id);
    Err(Fault::VolumeInUse.error(text))
}

/// `DELETE /apps/:app/volumes/:volume/snapshots/:snapshot`
pub(crate) fn delete_snapshot(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let (volume, host) = known(controller, &app, call.param(1))?;
    let snapshot = snapshot_name(call.param(2))?;
    let client = hosts::client(controller, &host).timeout(Some(COPY_QUIET_MAX));
    let deleted = client.call(&host_api::SNAPSHOT_DELETE, &[volume.as_str(), snapshot.as_str()], &());
    deleted.map_err(|error| hosts::told(&host, error))?;
    let id = format!("{}@{snapshot}", call.param(1));
    audit::note(controller, call, Some(&app.id), format!("snapshot_deletion {id}"));
    Ok(Deleted { id, ..Deleted::default() })
}
