//! Starts moves of volumes: finds the volumes that belong together, chooses the target, and stores the record.

use std::collections::BTreeSet;

use api::cell::{CLAIMS, FORMATIONS, HOSTS, LEDGERS, PRESENCE, STATUS, TASKS, VOLUMES};
use api::controller::VolumeMove;
use api::objects::VOLUME_MOVES;
use api::overview::{ANSWER_MAX, ask_all};
use api::standbys::STANDBYS;
use controller_core::compose;
use controller_core::volume_move::placement::{self, Candidate};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::{Row, Table};
use types::app::App;
use types::cell::{DesiredProcess, MovePhase, VolumeHome, lost_volume_message};
use types::compose::META_PROJECT;
use types::host::{Claim, Host};
use types::job::{JobSpec, JobState, Lifecycle};
use types::reservation::Work;
use types::{ApiError, AppId, Code, Fault, HostId, VolumeName};

use crate::records::apps;
use crate::records::change::{By, Change};
use crate::records::lookup::{find_app_by_id, find_release};
use crate::records::state::Controller;

/// A move that is yet to start, and has no target.
pub(crate) fn draft(app: &AppId, volumes: Vec<VolumeName>, from: &HostId) -> VolumeMove {
    VolumeMove {
        id: os::entropy::uuid(),
        app: app.clone(),
        volumes,
        from: from.clone(),
        to: from.clone(),
        phase: MovePhase::Copying,
        for_drain: false,
        cancelled: false,
        attempt: 0,
        stops: 0,
        jobs: 0,
        copied_bytes: 0,
        total_bytes: 0,
        error: None,
        stopped_ms: 0,
        ended_ms: 0,
        standby: None,
        promoted_copy_ms: None,
    }
}

/// The other apps of an app's Compose project. Only they can share volumes with it.
fn siblings(store: &StoreClient, app: &AppId) -> Result<Vec<App>, ApiError> {
    let project = find_app_by_id(store, app)?.and_then(|mut row| row.value.meta.remove(META_PROJECT));
    let Some(project) = project else { return Ok(Vec::new()) };
    Ok(apps::of_project(store, &project)?.into_iter().filter(|other| other.id != *app).collect())
}

/// The rows of a table for an app and its siblings.
pub(crate) fn with_siblings<T: Serialize + DeserializeOwned>(
    store: &StoreClient,
    table: &Table<T>,
    app: &AppId,
) -> Result<Vec<Row<T>>, ApiError> {
    let mut rows = table.list(store, &[app.as_str()])?.0;
    for other in siblings(store, app)? {
        rows.extend(table.list(store, &[other.id.as_str()])?.0);
    }
    Ok(rows)
}

/// The moves that may have volumes of an app. They are one read, because a move can replace that of a sibling at any time.
fn near(store: &StoreClient, app: &AppId) -> Result<Vec<Row<VolumeMove>>, ApiError> {
    match find_app_by_id(store, app)?.is_some_and(|row| row.value.meta.contains_key(META_PROJECT)) {
        true => Ok(VOLUME_MOVES.select(store, Some)?),
        false => Ok(VOLUME_MOVES.list(store, &[app.as_str()])?.0),
    }
}

/// The running or latest move of a volume.
pub(crate) fn of_volume(
    store: &StoreClient,
    app: &AppId,
    volume: &VolumeName,
) -> Result<Option<Row<VolumeMove>>, ApiError> {
    Ok(near(store, app)?.into_iter().find(|row| row.value.volumes.contains(volume)))
}

/// The change that cancels a move, and its record after that.
pub(crate) fn cancel(row: &Row<VolumeMove>) -> (Change, VolumeMove) {
    let record = VolumeMove { cancelled: true, ..row.value.clone() };
    let key = VOLUME_MOVES.key(&[&row.id]);
    (Change::new().with(|txn| VOLUME_MOVES.put_in(txn.if_unchanged(&key, row.revision), &[&row.id], &record)), record)
}

/// Refuse to change a volume or its snapshots while they are on their way to another host.
pub(crate) fn check_not_moving(store: &StoreClient, app: &AppId, volume: &VolumeName) -> Result<(), ApiError> {
    match of_volume(store, app, volume)?.filter(|row| row.value.phase.is_in_transit()) {
        Some(row) => Err(under_way(&row.value)),
        None => Ok(()),
    }
}

pub(crate) fn under_way(record: &VolumeMove) -> ApiError {
    let name = record.volumes.first().map_or("", |volume| volume.within(&record.app));
    ApiError::retryable(Code::Conflict, format!("volume {name} is moving to {}", record.to))
        .hint(format!("wait for it with `slipway volume move {name}`, or add --cancel"))
}

/// A volume, and the others on its host that a chain of jobs and tasks ties to it. They may belong to other apps of a Compose project.
pub(crate) fn group(
    store: &StoreClient,
    app: &AppId,
    volume: &VolumeName,
    host: &HostId,
) -> Result<Vec<VolumeName>, ApiError> {
    let formations = with_siblings(store, &FORMATIONS, app)?;
    let tasks = with_siblings(store, &TASKS, app)?;
    let templates = formations.iter().flat_map(|row| row.value.processes.values().map(|process| &process.template));
    let templates = templates.chain(tasks.iter().map(|row| &row.value.template));
    let specs: Vec<&JobSpec> = templates.map(|template| &template.spec).collect();
    let services = service_mounts(store, app)?;
    let mut tied = vec![volume.clone()];
    let mut visited = 0;
    while let Some(next) = tied.get(visited).cloned() {
        visited += 1;
        let of_services = services.iter().filter(|mounted| mounted.contains(&next)).flatten().cloned();
        for more in placement::group(&next, &specs).into_iter().chain(of_services) {
            if !tied.contains(&more) {
                tied.push(more);
            }
        }
    }
    let mut volumes = Vec::new();
    for volume in tied {
        if VOLUMES.get(store, &[volume.as_str()])?.is_some_and(|row| row.value.host == *host) {
            volumes.push(volume);
        }
    }
    Ok(volumes)
}

/// The volumes of each service in an app's Compose project. One that is stopped or runs once needs them on one host too.
fn service_mounts(store: &StoreClient, app: &AppId) -> Result<Vec<BTreeSet<VolumeName>>, ApiError> {
    let own = find_app_by_id(store, app)?.map(|row| row.value).filter(|app| app.meta.contains_key(META_PROJECT));
    let mut all = Vec::new();
    for app in own.into_iter().chain(siblings(store, app)?) {
        let Some(release) = &app.release else { continue };
        let release = find_release(store, release.as_str())?.value;
        all.extend(release.processes.values().map(|spec| compose::mounted(&app, spec)));
    }
    Ok(all)
}

/// The process types that should have jobs on the move's volumes.
pub(crate) fn processes(store: &StoreClient, record: &VolumeMove) -> Result<Vec<DesiredProcess>, ApiError> {
    let formations = with_siblings(store, &FORMATIONS, &record.app)?;
    let all = formations.into_iter().flat_map(|row| row.value.processes.into_values());
    Ok(all.filter(|process| process.count > 0 && placement::mounts(&process.template.spec, &record.volumes)).collect())
}

/// The claims on a host that mount one of the move's volumes.
pub(crate) fn claims(store: &StoreClient, record: &VolumeMove, host: &HostId) -> Result<Vec<Claim>, ApiError> {
    let claims = CLAIMS.list(store, &[host.as_str()])?.0.into_iter().map(|row| row.value);
    Ok(claims.filter(|claim| placement::mounts(&claim.spec, &record.volumes)).collect())
}

/// The number of those that are long-running and up.
pub(crate) fn jobs_up(store: &StoreClient, record: &VolumeMove, host: &HostId) -> Result<u32, ApiError> {
    let mut up = 0;
    for claim in claims(store, record, host)?.iter().filter(|claim| claim.spec.lifecycle != Lifecycle::Batch) {
        let status = STATUS.get(store, &[host.as_str(), claim.job.as_str()])?;
        up += u32::from(status.is_some_and(|row| row.value.state == JobState::Up));
    }
    Ok(up)
}

pub(crate) fn candidate(store: &StoreClient, app: &AppId, host: Host) -> Result<Candidate, ApiError> {
    let id = [host.id.as_str()];
    let is_present = PRESENCE.get(store, &id)?.is_some();
    let held = LEDGERS.get(store, &id)?.map(|row| row.value.held).unwrap_or_default();
    let others = CLAIMS.list(store, &id)?.0.into_iter().filter(|row| row.value.spec.app != *app);
    let ports = others.flat_map(|row| row.value.spec.published).map(|port| port.host).into_set();
    Ok(Candidate { host, is_present, held, ports })
}

/// The reason for the hold that a move puts on its volumes, by which it recognizes the hold as its own.
pub(crate) fn hold_reason(record: &VolumeMove) -> String {
    let how = record.promoted_copy_ms.map_or_else(String::new, |_| format!(" {}", VolumeHome::PROMOTION));
    Fault::VolumeElsewhere.stamp(&format!("{} from {} to {}{how}", VolumeHome::MOVING, record.from, record.to))
}

/// Check that the record of one of a move's volumes lets it move.
pub(crate) fn check_home(record: &VolumeMove, volume: &VolumeName, home: Option<&VolumeHome>) -> Result<(), ApiError> {
    let name = volume.within(&record.app);
    let conflict = |text: String| Err(ApiError::new(Code::Conflict, text).hint("`slipway volume` lists the volumes"));
    match home {
        None | Some(VolumeHome { unwanted: true, .. }) => conflict(format!("volume {name} was deleted")),
        Some(home) if home.host != record.from => conflict(format!("volume {name} is on {} by now", home.host)),
        Some(VolumeHome { held: Some(reason), .. }) if *reason != hold_reason(record) => {
            conflict(format!("volume {name} is busy: {reason}"))
        }
        Some(home) if home.missing && record.promoted_copy_ms.is_none() => {
            Err(Fault::VolumeMissing
                .error(lost_volume_message(name, &format!("has lost its directory on {}", home.host))))
        }
        Some(_) => Ok(()),
    }
}

/// Start a drafted move, to `wanted` or else to its standby or the host with the most free space.
pub(crate) fn start(
    controller: &Controller,
    by: By<'_>,
    draft: &VolumeMove,
    wanted: Option<&str>,
) -> Result<VolumeMove, ApiError> {
    let store = &controller.store;
    for volume in &draft.volumes {
        let home = VOLUMES.get(store, &[volume.as_str()])?.map(|row| row.value);
        check_home(draft, volume, home.as_ref())?;
    }
    if PRESENCE.get(store, &[draft.from.as_str()])?.is_none() {
        let name = draft.volumes.first().map_or("", |volume| volume.within(&draft.app));
        let fate = format!("cannot be copied from {}, which is unreachable", draft.from);
        return Err(Fault::HostAbsent.error(lost_volume_message(name, &fate)));
    }
    let standbys = with_siblings(store, &STANDBYS, &draft.app)?.into_iter().map(|row| row.value);
    let mut standbys = standbys
        .filter(|one| one.from == draft.from && one.volumes.iter().all(|volume| draft.volumes.contains(volume)));
    let standby = standbys.next();
    let ready = standby
        .as_ref()
        .and_then(|standby| standby.to.as_ref())
        .filter(|to| wanted.is_none_or(|wanted| wanted == to.as_str()));
    let record = match ready.map(|to| target(controller, draft, Some(to.as_str()))) {
        Some(Ok(to)) => VolumeMove { to, standby: standby.map(|standby| standby.id), ..draft.clone() },
        _ => VolumeMove { to: target(controller, draft, wanted)?, ..draft.clone() },
    };
    add(controller, by, &record)?;
    log::info!(app:% = record.app, from:% = record.from, to:% = record.to; "move of volumes started");
    Ok(record)
}

/// Store a move in the place of the earlier ones of its volumes. An app has one running move at a time.
pub(crate) fn add(controller: &Controller, by: By<'_>, record: &VolumeMove) -> Result<(), ApiError> {
    controller.writer.commit(by, || Ok((adding(&controller.store, record)?, ()))).map(drop)
}

/// The change that does so.
pub(crate) fn adding(store: &StoreClient, record: &VolumeMove) -> Result<Change, ApiError> {
    let mut change = Change::new().with(|txn| VOLUME_MOVES.put_in(txn, &[record.app.as_str(), &record.id], record));
    for row in near(store, &record.app)? {
        let overlaps = row.value.volumes.iter().any(|volume| record.volumes.contains(volume));
        // A promotion copies nothing, and does not wait for jobs that are starting on the host that has just failed.
        let is_in_the_way = match record.promoted_copy_ms {
            Some(_) => overlaps && row.value.phase.is_in_transit(),
            None => !row.value.phase.is_final() && (overlaps || row.value.app == record.app),
        };
        if is_in_the_way {
            return Err(under_way(&row.value));
        }
        if overlaps {
            change = change.with(|txn| txn.delete(&VOLUME_MOVES.key(&[&row.id])));
        }
    }
    Ok(change)
}

/// The host for a drafted move: `wanted` if it can run the jobs, or else the one with the most free space among those that can.
pub(crate) fn target(controller: &Controller, draft: &VolumeMove, wanted: Option<&str>) -> Result<HostId, ApiError> {
    let store = &controller.store;
    let processes = processes(store, draft)?;
    let mut fitting = Vec::new();
    let mut refusals = Vec::new();
    let reservations = api::cell::reservations(store)?;
    let mut works = Vec::from_iter(processes.iter().map(|process| Work::of(&process.template.spec)));
    if works.is_empty() {
        let is_datastore = find_app_by_id(store, &draft.app)?.is_some_and(|row| row.value.datastore().is_some());
        works.push(if is_datastore { Work::Datastore } else { Work::App(&draft.app) });
    }
    for row in HOSTS.list(store, &[])?.0 {
        if row.value.id != draft.from && wanted.is_none_or(|wanted| wanted == row.id) {
            let candidate = candidate(store, &draft.app, row.value)?;
            let admitted = works.iter().try_for_each(|work| reservations.check(&candidate.host.id, *work));
            match admitted.and_then(|()| candidate.check(&processes)) {
                Ok(()) => fitting.push(candidate.host.id),
                Err(error) => refusals.push(error),
            }
        }
    }
    let answers = ask_all(&controller.run_dir, fitting, ANSWER_MAX, |host| host.call(&api::host::STATUS, &[], &()));
    // A host that is slow to respond comes last.
    let free = answers.into_iter().map(|(host, answer)| (answer.map_or(0, |status| status.disk_free_bytes), host));
    let fittest = crate::records::cluster::hosts::fittest(store)?;
    if let Some((_, host)) = free.max_by_key(|(free, host)| (fittest.contains(host), *free, host.clone())) {
        return Ok(host);
    }
    Err(match (wanted, refusals.as_slice()) {
        (Some(wanted), []) => ApiError::not_found("host", wanted),
        (None, []) => Fault::NoOtherHost.error("the cluster has no other host"),
        (_, [only]) => only.clone(),
        (_, all @ [first, ..]) => {
            let reasons: Vec<&str> = all.iter().take(5).map(|error| error.message.as_str()).collect();
            ApiError { message: format!("no other host can take the volume: {}", reasons.join("; ")), ..first.clone() }
        }
    })
}
