//! Executes the steps of [`controller_core::standby`]. Promotions have a thread of their own, so that no slow host delays them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::cell::{HOSTS, PRESENCE, Presence, VOLUMES};
use api::host::{JobLayers, LAYERS_FETCH};
use api::objects::APPS;
use api::standbys::{LEASE_TTL, STANDBYS, Standby, VOLUME_LEASES};
use controller_core::standby::{Observed, Source, Step, Target, awaits_source, leaves_full_disk, loss, next};
use stdx::Instant;
use store_client::StoreClient;
use store_client::table::Row;
use types::host::{Host, HostState};
use types::reservation::Work;
use types::{ApiError, HostId, VolumeName};

use super::failures::Failures;
use super::periodic::IDLE_INTERVAL;
use crate::changes::{standbys, volume_moves};
use crate::records::change::{By, Change};
use crate::records::cluster::hosts;
use crate::records::state::Controller;

const PROMOTE_EVERY: Duration = Duration::from_millis(500);
const TEND_EVERY: Duration = Duration::from_secs(2);

/// Standbys whose volumes and layers are checked in one round.
const TENDED_MAX: usize = 5;

/// The time for which a round waits for a host to fetch layers. The host continues by itself.
const FETCH_WAIT: Duration = Duration::from_secs(1);

/// The times at which this controller first saw a condition that still holds.
#[derive(Default)]
struct Since {
    before: BTreeMap<String, Instant>,
    now: BTreeMap<String, Instant>,
}

impl Since {
    fn of(&mut self, subject: &str) -> Duration {
        let now = os::clock::now();
        now.since(*self.now.entry(subject.to_owned()).or_insert(self.before.get(subject).copied().unwrap_or(now)))
    }
}

/// Run `round` on all standbys at an interval, until the term ends.
fn repeat(
    controller: &Controller,
    work: &'static str,
    interval: Duration,
    mut round: impl FnMut(&[Row<Standby>], &mut Since) -> Result<(), ApiError>,
) {
    let mut since = Since::default();
    let mut failures = Failures::new(work);
    let changed = controller.store.changed(&[STANDBYS.prefix()], &controller.shutdown).ok();
    while !controller.shutdown.asked() {
        let rows = read(controller);
        let is_idle = rows.as_ref().is_ok_and(Vec::is_empty);
        let outcome = rows.and_then(|rows| if is_idle { Ok(()) } else { round(&rows, &mut since) });
        failures.record(&controller.store, &outcome);
        if outcome.is_ok() {
            since.before = std::mem::take(&mut since.now);
        }
        match &changed {
            Some(changed) if is_idle => _ = changed.wait(IDLE_INTERVAL),
            _ => _ = controller.shutdown.wait_for(os::clock::until_turn(interval)),
        }
    }
}

/// All standbys. An earlier version may have stored one without volumes, which is removed.
fn read(controller: &Controller) -> Result<Vec<Row<Standby>>, ApiError> {
    let mut rows = Vec::new();
    for row in STANDBYS.select(&controller.store, Some)? {
        if row.value.volumes.is_empty() {
            update(controller, &row, None)?;
        } else {
            rows.push(row);
        }
    }
    Ok(rows)
}

fn present_hosts(store: &StoreClient) -> Result<Vec<HostId>, ApiError> {
    Ok(PRESENCE.list(store, &[])?.0.into_iter().map(|row| row.value.host).collect())
}

/// Store a changed record. One that has changed since it was read is left for the next round.
fn update(controller: &Controller, row: &Row<Standby>, standby: Option<&Standby>) -> Result<(), ApiError> {
    let key = STANDBYS.key(&[&row.id]);
    let updated = controller.writer.commit(By::Platform, || {
        let change = match standby {
            _ if standby == Some(&row.value)
                || controller.store.get(&key)?.is_none_or(|now| now.revision != row.revision) =>
            {
                Change::new()
            }
            Some(standby) if standby.epoch == row.value.epoch => standbys::put(Change::new(), Some(row), standby),
            // A move relies on the epoch.
            _ if is_moving(&controller.store, &row.value)? => Change::new(),
            Some(standby) => standbys::put(Change::new(), Some(row), standby),
            None => Change::new().with(|txn| txn.if_unchanged(&key, row.revision).delete(&key)),
        };
        Ok((change, ()))
    });
    updated.map(drop)
}

fn is_moving(store: &StoreClient, standby: &Standby) -> Result<bool, ApiError> {
    let Some(first) = standby.volumes.first() else { return Ok(false) };
    Ok(volume_moves::of_volume(store, &standby.app, first)?.is_some_and(|row| row.value.phase.is_in_transit()))
}

/// Promote the standbys whose source has failed, within the loss that was accepted.
pub(crate) fn promote(controller: &Controller) {
    let store = &controller.store;
    repeat(controller, "promote standby volumes", PROMOTE_EVERY, |rows, since| {
        let present = present_hosts(store)?;
        let mut outcome = Ok(());
        for row in rows.iter().filter(|row| row.value.max_loss_s.is_some() && !present.contains(&row.value.from)) {
            let standby = &row.value;
            let is_fenced = VOLUME_LEASES.get(store, &[standby.from.as_str()])?.is_none();
            let fenced = is_fenced.then(|| since.of(standby.from.as_str()));
            let timeout_s = api::cell::host_timeout_s(store, standby.app.as_str())?.unwrap_or(0);
            let observed = Observed {
                source: fenced.map_or(Source::Silent, |since| Source::Fenced { since }),
                target: if standby.to.as_ref().is_some_and(|to| present.contains(to)) {
                    Target::Up
                } else {
                    Target::None
                },
                is_moving: false,
                is_automatic: true,
                grace: Duration::from_secs(timeout_s.into()).saturating_sub(LEASE_TTL),
            };
            if next(&observed) == Step::Promote {
                outcome = outcome.and(promote_one(
                    controller,
                    row,
                    since.of(standby.from.as_str()),
                    target_uptime(store, standby)?,
                ));
            }
        }
        outcome
    });
}

/// The time since the daemon of the copy's host has started. It does not matter once the source was removed, and cannot return.
fn target_uptime(store: &StoreClient, standby: &Standby) -> Result<Duration, ApiError> {
    let Some(to) = &standby.to else { return Ok(Duration::MAX) };
    if HOSTS.get(store, &[standby.from.as_str()])?.is_none() {
        return Ok(Duration::MAX);
    }
    let started_ms = HOSTS.get(store, &[to.as_str()])?.map_or(0, |row| row.value.started_ms);
    Ok(Duration::from_millis(os::clock::wall().unix_millis().abs_diff(started_ms)))
}

fn promote_one(
    controller: &Controller,
    row: &Row<Standby>,
    fenced_since: Duration,
    target_uptime: Duration,
) -> Result<(), ApiError> {
    let standby = &row.value;
    let accepted = Duration::from_secs(standby.max_loss_s.unwrap_or(0).into());
    let problem = match standbys::age(controller, standby) {
        Ok(age) if awaits_source(age, target_uptime) => {
            "its own host has just started too, so the volume's host gets a minute to return".to_owned()
        }
        Ok(age) => match loss(age, fenced_since) {
            lost if lost <= accepted => match standbys::promote(controller, By::Platform, row, age) {
                Err(error) if !error.retryable => error.message,
                _ => return Ok(()),
            },
            _ => format!("it may lack more than the {} s of writes that were accepted", accepted.as_secs()),
        },
        Err(error) if error.retryable => return Err(error),
        Err(_) => "it has no complete copy of all the volumes of its jobs".to_owned(),
    };
    update(
        controller,
        row,
        Some(&Standby {
            problem: Some(format!("it has not taken over automatically, because {problem}")),
            ..standby.clone()
        }),
    )
}

/// Give each standby a host, the current volumes of its jobs, and their layers. Promote one whose source has lost a directory, or
/// cannot start its jobs for lack of space.
pub(crate) fn tend(controller: &Controller) {
    let store = &controller.store;
    let mut first = 0;
    repeat(controller, "maintain standby volumes", TEND_EVERY, |rows, since| {
        let present = present_hosts(store)?;
        let hosts = HOSTS.list(store, &[])?.0;
        let fit = hosts::fittest(store)?;
        let full = full_hosts(store)?;
        let reservations = api::cell::reservations(store)?;
        first = (first + TENDED_MAX) % rows.len();
        let mut outcome = Ok(());
        for (at, row) in rows.iter().enumerate() {
            let standby = &row.value;
            let host = hosts.iter().map(|row| &row.value).find(|host| Some(&host.id) == standby.to.as_ref());
            if host.is_none() && standby.to.as_ref().is_some_and(|to| !present.contains(to)) {
                // The copy is gone with its host, and must not stand in the way of a restore.
                let without_copy = Standby { to: None, epoch: standby.epoch + 1, ..standby.clone() };
                outcome = outcome.and(update(controller, row, Some(&without_copy)));
                continue;
            }
            let is_unfit = |host: &HostId| !fit.contains(host) && fit.iter().any(|other| *other != standby.from);
            let stays = |host: &&Host| {
                let is_admitted = reservations.admits(&host.id, Work::App(&standby.app));
                is_admitted && (host.state != HostState::Draining || host.restarting)
            };
            let target = match host.filter(stays) {
                Some(host) if present.contains(&host.id) && is_unfit(&host.id) => {
                    Target::Unfit(since.of(&format!("unfit/{}", host.id)))
                }
                Some(host) if present.contains(&host.id) => Target::Up,
                Some(host) => Target::Absent(since.of(host.id.as_str())),
                None => Target::None,
            };
            let source = if present.contains(&standby.from) { Source::Up } else { Source::Silent };
            // `update` looks for a move, and only if there is a change.
            let observed = Observed { source, target, is_moving: false, is_automatic: false, grace: Duration::ZERO };
            if next(&observed) == Step::Place {
                outcome = outcome.and(place(controller, row, &fit));
            }
            if full.contains(&standby.from)
                && standby.to.as_ref().is_some_and(|to| fit.contains(to) && !full.contains(to))
            {
                outcome = outcome.and(leave_full_disk(controller, standby, observed, since));
            }
            if (at + rows.len() - first) % rows.len() < TENDED_MAX {
                let is_automatic = standby.max_loss_s.is_some()
                    && source == Source::Up
                    && matches!(target, Target::Up | Target::Unfit(_));
                outcome = outcome.and(if is_automatic && standbys::has_lost_directory(store, standby)? {
                    // Its jobs may still be writing to the directory's files.
                    promote_one(controller, row, Duration::ZERO, Duration::MAX)
                } else {
                    regroup(controller, row, rows, &observed)
                });
            }
        }
        outcome
    });
}

/// The hosts that start no job for lack of space.
fn full_hosts(store: &StoreClient) -> Result<BTreeSet<HostId>, ApiError> {
    let present = PRESENCE.list(store, &[])?.0.into_iter().map(|row| row.value);
    Ok(present.filter(Presence::has_full_disk).map(|one| one.host).collect())
}

/// Move volumes whose host is full to their copy, if their jobs are down. It loses nothing, as `volume failover` does with a live source.
fn leave_full_disk(
    controller: &Controller,
    standby: &Standby,
    observed: Observed,
    since: &mut Since,
) -> Result<(), ApiError> {
    let store = &controller.store;
    let draft = volume_moves::draft(&standby.app, standby.volumes.clone(), &standby.from);
    let is_moving = is_moving(store, standby)?;
    if is_moving
        || volume_moves::processes(store, &draft)?.is_empty()
        || volume_moves::jobs_up(store, &draft, &standby.from)? > 0
    {
        return Ok(());
    }
    let observed = Observed { is_moving, is_automatic: standby.max_loss_s.is_some(), ..observed };
    if !leaves_full_disk(&observed, since.of(&format!("stranded/{}", standby.id))) {
        return Ok(());
    }
    // A refusal, such as a target without capacity, leaves the app's own condition and its advice.
    let _ = volume_moves::start(controller, By::Platform, &draft, standby.to.as_ref().map(HostId::as_str));
    Ok(())
}

fn place(controller: &Controller, row: &Row<Standby>, fit: &BTreeSet<HostId>) -> Result<(), ApiError> {
    let standby = &row.value;
    // The copy is all that is left of a volume that has lost its directory.
    if standby.to.is_some() && standbys::has_lost_directory(&controller.store, standby)? {
        return Ok(());
    }
    let draft = volume_moves::draft(&standby.app, standby.volumes.clone(), &standby.from);
    let preferred = standby
        .preferred_host
        .as_ref()
        .filter(|host| fit.contains(*host))
        .and_then(|host| volume_moves::target(controller, &draft, Some(host.as_str())).ok());
    let placed = match preferred.map_or_else(|| volume_moves::target(controller, &draft, None), Ok) {
        // No fit host can run its jobs.
        Ok(to) if standby.to.as_ref() == Some(&to) => return Ok(()),
        Ok(to) => Standby { to: Some(to), epoch: standby.epoch + 1, problem: None, ..standby.clone() },
        Err(error) if error.retryable => return Err(error),
        // A copy on a draining or absent host is better than none.
        Err(error) => Standby { problem: Some(error.message), ..standby.clone() },
    };
    update(controller, row, Some(&placed))
}

/// The volumes that a standby is for. One that was lost with its copy, and then decommissioned, passes it on to its successor.
fn successors(controller: &Controller, standby: &Standby) -> Result<Vec<VolumeName>, ApiError> {
    let store = &controller.store;
    let is_lost = standby.to.is_none() && HOSTS.get(store, &[standby.from.as_str()])?.is_none();
    let app = if is_lost { APPS.get(store, &[standby.app.as_str()])? } else { None };
    let successor = |volume: &VolumeName| {
        let app = &app.as_ref().filter(|app| volume.is_of(&app.value.id))?.value;
        VolumeName::of_app(&app.id, app.volume_for(volume.within(&app.id))).ok()
    };
    Ok(standby.volumes.iter().map(|volume| successor(volume).unwrap_or_else(|| volume.clone())).collect())
}

fn regroup(
    controller: &Controller,
    row: &Row<Standby>,
    all: &[Row<Standby>],
    observed: &Observed,
) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut standby = Standby { volumes: successors(controller, &row.value)?, ..row.value.clone() };
    let present = present_hosts(store)?;
    let mut homes = Vec::new();
    for volume in &standby.volumes {
        if let Some(home) = VOLUMES.get(store, &[volume.as_str()])?.filter(|home| !home.value.unwanted) {
            homes.push((volume.clone(), home.value));
        }
    }
    // The copy is all that is left of a volume on a silent host. A deleted volume leaves a blank record.
    let has_data_on_source = homes.iter().any(|(_, home)| home.host == standby.from && !home.blank);
    if observed.source != Source::Up && standby.to.is_some() && has_data_on_source {
        return Ok(());
    }
    let best = homes.iter().cloned().min_by_key(|(_, home)| (home.blank, !present.contains(&home.host)));
    let Some((first, host)) = best.map(|(volume, home)| (volume, home.host)) else {
        // A successor has no record until its first job is placed.
        let draft = volume_moves::draft(&standby.app, standby.volumes.clone(), &standby.from);
        let is_awaited = standby.volumes != row.value.volumes && !volume_moves::processes(store, &draft)?.is_empty();
        return if is_awaited { Ok(()) } else { update(controller, row, None) };
    };
    // A volume stays in the copy when a job no longer mounts it. A restore from a backup may have put it on another host.
    let group = volume_moves::group(store, &standby.app, &first, &host)?;
    let mut volumes = Vec::new();
    for volume in standby.volumes.iter().chain(&group) {
        let Some(home) = VOLUMES.get(store, &[volume.as_str()])?.map(|home| home.value) else { continue };
        let is_deleted = home.blank && *volume != first && !group.contains(volume);
        if !volumes.contains(volume) && home.host == host && !is_deleted && !home.is_disposable(volume.as_str()) {
            volumes.push(volume.clone());
        }
    }
    if volumes.is_empty() {
        // The first volume was deleted or moved between the two reads. The next round finds out which.
        return Ok(());
    }
    let shares =
        |other: &&Row<Standby>| other.id != row.id && other.value.volumes.iter().any(|volume| volumes.contains(volume));
    if let Some(other) = all.iter().find(shares) {
        // A job has tied two standbys together. The older one takes the volumes of both, once the other is gone.
        return if other.created < row.created { update(controller, row, None) } else { Ok(()) };
    }
    for (volume, home) in homes.iter().filter(|(volume, home)| !volumes.contains(volume) && !home.blank) {
        if row.value.volumes.contains(volume)
            && home.host != host
            && present.contains(&home.host)
            && !home.is_disposable(volume.as_str())
        {
            return split(controller, row, volume, &home.host);
        }
    }
    if volumes != row.value.volumes || host != standby.from {
        standby = Standby {
            volumes,
            to: standby.to.filter(|to| *to != host),
            from: host,
            epoch: standby.epoch + 1,
            ..standby
        };
    }
    if let Some(to) = standby.to.clone().filter(|_| observed.target == Target::Up) {
        standby.problem = None;
        let draft = volume_moves::draft(&standby.app, standby.volumes.clone(), &standby.from);
        for process in volume_moves::processes(store, &draft)? {
            let job = JobLayers { layers: process.template.spec.layers, form: process.template.spec.layer_form };
            // Without them, the jobs only take longer to start there.
            let _ = hosts::client(controller, &to).timeout(Some(FETCH_WAIT)).call(&LAYERS_FETCH, &[], &job);
        }
    }
    update(controller, row, Some(&standby))
}

/// Give a volume a standby of its own with the same settings, because a move or a restore has put it on another host than the others.
fn split(controller: &Controller, row: &Row<Standby>, volume: &VolumeName, host: &HostId) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut rest = Standby { epoch: row.value.epoch + 1, ..row.value.clone() };
    rest.volumes.retain(|other| other != volume);
    let own = Standby {
        id: os::entropy::uuid(),
        volumes: vec![volume.clone()],
        from: host.clone(),
        to: None,
        epoch: 0,
        problem: None,
        promoted: None,
        ..row.value.clone()
    };
    let committed = controller.writer.commit(By::Platform, || {
        let has_changed = store.get(&STANDBYS.key(&[&row.id]))?.is_none_or(|now| now.revision != row.revision);
        if has_changed || is_moving(store, &row.value)? {
            return Ok((Change::new(), ()));
        }
        Ok((standbys::put(standbys::put(Change::new(), Some(row), &rest), None, &own), ()))
    });
    committed.map(drop)
}
