//! Decides whether an app, a datastore or a host can be restarted now, and which single copies that interrupts.

use std::collections::BTreeMap;

use api::cell::{CLAIMS, HOSTS, PRESENCE, VOLUMES};
use api::controller::{HowToDeploy, Tool};
use api::host::HostStatus;
use api::objects::{APPS, FORMATIONS, RESOURCES};
use controller_core::stack_update::Progress;
use stdx::IntoTree as _;
use store_client::table::Row;
use types::app::{App, Map, Release, Strategy};
use types::cell::VolumeHome;
use types::datastore::{Kind, View};
use types::host::{Claim, HostState};
use types::job::{JobState, Lifecycle};
use types::stack_update::listed;
use types::{ApiError, AppId, DeploymentId, HostId, ProcessType, VolumeName};

use crate::changes::datastores::tool;
use crate::changes::deployments::{self, DeployRequest, queue};
use crate::changes::stray_data;
use crate::records::formations::Counts;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;

/// The members that keep a replicated datastore writable.
const MEMBERS_MIN: usize = 2;

/// The desired jobs of an app's current release.
fn counts(controller: &Controller, app: &App) -> Result<Counts, ApiError> {
    let Some(release) = &app.release else { return Ok(Counts::new()) };
    let formation = FORMATIONS.get(&controller.store, &[app.id.as_str(), release.as_str()])?;
    Ok(formation.map(|row| row.value.processes).unwrap_or_default())
}

/// Whether a deployment of the app starts jobs. It wakes those that sleep.
pub(super) fn has_jobs(controller: &Controller, app: &App) -> Result<bool, ApiError> {
    Ok(!app.wake.is_empty() || counts(controller, app)?.values().any(|count| *count > 0))
}

/// The first process type of an app with too few jobs up.
pub(crate) fn short_of_jobs(controller: &Controller, app: &App) -> Result<Option<ProcessType>, ApiError> {
    let jobs = controller.view.jobs(&controller.store, &app.id)?;
    let up = |kind: &ProcessType| {
        jobs.iter().filter(|job| job.process_type == *kind && job.state == JobState::Up.word()).count()
    };
    Ok(counts(controller, app)?.into_iter().find(|(kind, count)| up(kind) < *count as usize).map(|(kind, _)| kind))
}

/// The readiness of an app or a datastore for a new release.
pub(crate) fn of_app(controller: &Controller, app: &App) -> Result<Progress, ApiError> {
    let Some(release) = &app.release else { return Ok(Progress::Unneeded("it has no release".to_owned())) };
    let view = match app.datastore() {
        Some(_) => api::datastore::view(&controller.store, app.id.as_str())?,
        None => None,
    };
    if app.is_sleeping_preview() || view.as_ref().is_some_and(|view| view.wanted.asleep) {
        return Ok(Progress::Unneeded("it is asleep".to_owned()));
    }
    if queue::of(controller, app)?.first().is_some() {
        return Ok(Progress::Busy("another deployment of it is in progress".to_owned()));
    }
    match view {
        Some(view) => Ok(of_datastore(controller, &view)),
        None if app.datastore().is_some() => Ok(Progress::Unneeded("it is being created or deleted".to_owned())),
        None => of_release(controller, app, controller.release(release.as_str())?.value),
    }
}

fn of_datastore(controller: &Controller, view: &View) -> Progress {
    if view.wanted.frozen {
        let command = view.wanted.kind.engine().command;
        return Progress::Impossible(format!("it is frozen; `slipway {command} set frozen=off` unfreezes it"));
    }
    if !view.is_settled() {
        return Progress::Busy("not all of its members are ready".to_owned());
    }
    if !view.has_spare_member() {
        return Progress::Ready { interrupts: Some("the database, which has no member to spare".to_owned()) };
    }
    match has_unlogged_tables(controller, view) {
        Some(has) => {
            Progress::Ready { interrupts: has.then(|| "the database, whose unlogged tables are emptied".to_owned()) }
        }
        None => Progress::Busy("its primary does not say whether it has unlogged tables".to_owned()),
    }
}

/// Whether a datastore has tables that only its primary holds, so that a switchover empties them. `None` if it does not answer.
fn has_unlogged_tables(controller: &Controller, view: &View) -> Option<bool> {
    if view.wanted.kind != Kind::Postgres {
        return Some(false);
    }
    let summary = tool::run(controller, view, view.serving()?, Tool::Summary, Map::new()).ok()?.ok()?;
    Some(summary.values("warning").any(|text| text.contains("unlogged tables")))
}

fn of_release(controller: &Controller, app: &App, release: Release) -> Result<Progress, ApiError> {
    // Its deployment would fail for a cause that is not the update's, and keep all later apps from their fixes.
    if let Some(kind) = short_of_jobs(controller, app)? {
        return Ok(Progress::Busy(format!("not all jobs of {kind} are up")));
    }
    let counts = counts(controller, app)?;
    for kind in counts.keys() {
        if let Some(objection) = loss_of_files(controller, app, kind, None)? {
            return Ok(objection);
        }
    }
    let single = Vec::from_iter(counts.into_iter().filter(|(_, count)| *count == 1).map(|(kind, _)| kind));
    let copy = Release { id: os::entropy::uuid().parse().expect("a UUID is an id"), ..release };
    let id = DeploymentId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let request = DeployRequest { how: &HowToDeploy::default(), by: "", made_from: None, awaits: None, undoes: None };
    let planned = match deployments::planned(controller, app, &copy, id, &request) {
        Ok(planned) => planned,
        Err(error) if error.retryable => return Err(error),
        Err(error) => return Ok(Progress::Impossible(error.message)),
    };
    let stops_first = matches!(planned.strategy, Strategy::OneDownOneUp | Strategy::LeaderLast);
    let is_stopped = |kind: &&ProcessType| stops_first || planned.progress.exclusive.contains(*kind);
    let stopped = Vec::from_iter(single.iter().filter(is_stopped).map(ProcessType::as_str));
    if stopped.is_empty() {
        return Ok(Progress::Ready { interrupts: None });
    }
    Ok(Progress::Ready {
        interrupts: Some(format!("{}, whose only job stops before the next starts", listed(&stopped))),
    })
}

/// The objection to replacing the jobs of a process type, or those on one host. Consent to downtime is none to the loss of data.
fn loss_of_files(
    controller: &Controller,
    app: &App,
    kind: &ProcessType,
    host: Option<&HostId>,
) -> Result<Option<Progress>, ApiError> {
    let name = &app.name;
    Ok(match stray_data::first_of(controller, (app, kind.as_str()), host)? {
        Ok(None) => None,
        Ok(Some(stray)) => Some(Progress::Impossible(format!(
            "{name}/{kind} has written {}, outside any volume, and a new job would start without it; \
             to keep it, run `slipway {} --app {name}`{}",
            stray.what, stray.command, stray.then
        ))),
        Err(_) => Some(Progress::Busy(format!("the host of {name}/{kind} does not say which files it has written"))),
    })
}

/// Whether the job has a volume that exists only on its host.
pub(crate) fn is_pinned(claim: &Claim) -> bool {
    claim.spec.volumes.iter().any(|mount| !mount.each_host)
}

pub(crate) fn claims(controller: &Controller, host: &HostId) -> Result<Vec<Claim>, ApiError> {
    Ok(CLAIMS.list(&controller.store, &[host.as_str()])?.0.into_iter().map(|row| row.value).collect())
}

/// Whether another host is present and takes jobs.
pub(crate) fn has_other_host(controller: &Controller, host: &HostId) -> Result<bool, ApiError> {
    let present = PRESENCE.select(&controller.store, |row| Some(row.value.host))?;
    let others = HOSTS.select(&controller.store, |row| Some(row.value).filter(|other| other.id != *host))?;
    Ok(others.iter().any(|other| other.state == HostState::Up && present.contains(&other.id)))
}

/// The readiness of a host for its reboot.
pub(crate) fn of_host(controller: &Controller, status: &HostStatus) -> Result<Progress, ApiError> {
    let host = &status.host.id;
    match &status.reboot {
        None => return Ok(Progress::Unneeded("it needs no reboot any more".to_owned())),
        Some(need) if !need.is_possible => {
            return Ok(Progress::Impossible("its daemon does not run under systemd, so reboot it by hand".to_owned()));
        }
        Some(_) => {}
    }
    let mut apps = BTreeMap::new();
    for claim in claims(controller, host)?.into_iter().filter(|claim| claim.spec.lifecycle != Lifecycle::Batch) {
        apps.entry(claim.spec.app).or_insert_with(Vec::new).push(claim.spec.process_type);
    }
    let mut interrupted = Vec::from_iter(single_copies(controller, host)?);
    for (id, kinds) in apps {
        let Some(app) = find_app_by_id(&controller.store, &id)?.map(|row| row.value) else { continue };
        if let Some(view) = api::datastore::view(&controller.store, id.as_str())?
            && view.has_spare_member()
            && let Some(slot) = view.serving().and_then(|primary| view.wanted.seats.get(&primary.report.id.seat))
            && slot.host == *host
        {
            match has_unlogged_tables(controller, &view) {
                Some(has) => {
                    interrupted.extend(has.then(|| format!("{}, whose unlogged tables are emptied", app.name)))
                }
                None => return Ok(Progress::Busy(format!("{} does not say whether it has unlogged tables", app.name))),
            }
        }
        if app.is_system() || app.datastore().is_some() || app.preview.is_some() {
            continue;
        }
        for kind in kinds.iter().into_set() {
            if let Some(objection) = loss_of_files(controller, &app, kind, Some(host))? {
                return Ok(objection);
            }
        }
    }
    Ok(Progress::Ready { interrupts: (!interrupted.is_empty()).then(|| interrupted.join("; ")) })
}

/// The words that name the first app of a datastore, if it has one.
fn of_user(controller: &Controller, datastore: &AppId) -> Result<String, ApiError> {
    let users = RESOURCES.get(&controller.store, &[datastore.as_str()])?.map(|row| row.value.apps).unwrap_or_default();
    let user = users.first().map(|id| find_app_by_id(&controller.store, id)).transpose()?.flatten();
    Ok(user.map(|row| format!(" of {}", row.value.name)).unwrap_or_default())
}

/// The things that stop while a drained host is down.
pub(crate) fn single_copies(controller: &Controller, host: &HostId) -> Result<Option<String>, ApiError> {
    if !has_other_host(controller, host)? {
        return Ok(Some("all apps, because no other host takes jobs".to_owned()));
    }
    let mut names = Vec::new();
    let store = api::overview::store(&controller.run_dir)?;
    let others = store.voters.iter().filter(|voter| *voter != host.as_str()).count();
    if store.external.is_none() && 2 * others <= store.voters.len() {
        names.push("the store's quorum".to_owned());
    }
    for claim in claims(controller, host)?.iter().filter(|claim| is_pinned(claim)) {
        let spec = &claim.spec;
        match api::datastore::view(&controller.store, spec.app.as_str())? {
            Some(view) if view.wanted.seats.values().filter(|slot| slot.host != *host).count() >= MEMBERS_MIN => {}
            Some(_) => names.push(format!("the database {}{}", spec.app_name, of_user(controller, &spec.app)?)),
            None => names.push(format!("{}/{} with its volume", spec.app_name, spec.process_type)),
        }
    }
    // An app that sleeps has no claim, and a request cannot wake it without its volume.
    let is_here =
        |row: Row<VolumeHome>| (row.value.host == *host && !row.value.is_disposable(&row.id)).then_some(row.id);
    let volumes = VOLUMES.select(&controller.store, |row| VolumeName::parse(&is_here(row)?).ok())?;
    for app in APPS
        .select(&controller.store, |row| Some(row.value).filter(|app| !app.wake.is_empty() && app.preview.is_none()))?
    {
        if volumes.iter().any(|volume| volume.is_of(&app.id)) {
            names.extend(app.wake.keys().map(|kind| format!("{}/{kind} with its volume", app.name)));
        }
    }
    let names = Vec::from_iter(names.into_iter().into_set());
    Ok(if names.is_empty() { None } else { Some(listed(&names)) })
}
