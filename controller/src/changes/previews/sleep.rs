//! Puts previews to sleep and wakes them. Their jobs stop before their datastores, and start after them.
//!
//! The services of a project's preview do so together. Their group has the time of the last use, and the state of all datastores.

use std::time::Duration;

use api::cell::{CLAIMS, TASKS};
use api::objects::{ACTIVE_DEPLOYMENTS, COMPOSE_RUNS};
use os::clock::WallTime;
use types::app::App;
use types::datastore::{Status, View};
use types::preview::{PreviewPhase, PreviewSleep};
use types::{ApiError, AppId, Code, Fault, ProcessType};

use crate::changes::datastores::preview::{check_host, set_asleep};
use crate::records::change::{By, Change};
use crate::records::formations::{self, Counts};
use crate::records::state::Controller;
use crate::records::{apps, deployments, jobs, previews};
use controller_core::compose;
use types::compose::META_SERVICE;

/// The time for which a request waits for a preview's datastores. It is below the timeouts of routers and API clients.
const WAKE_TIMEOUT: Duration = Duration::from_secs(25);

/// Uses that are closer together are recorded once.
const USE_RESOLUTION_MS: u64 = 1_000;

/// Wake the app if it is a preview, because a request is about to run its code or to use its data.
pub(crate) fn need_awake(controller: &Controller, app: &App) -> Result<(), ApiError> {
    match app.preview.as_ref().map(|preview| preview.phase) {
        None => Ok(()),
        Some(PreviewPhase::Ready) => wake(controller, previews::group_of(app).unwrap_or(&app.id)),
        Some(PreviewPhase::Preparing) => {
            let error =
                ApiError::retryable(Code::Conflict, format!("the data of preview {} is being prepared", app.name));
            Err(error.hint("`slipway previews` shows its state"))
        }
        Some(PreviewPhase::Failed) => {
            let error =
                ApiError::new(Code::Forbidden, format!("the data of preview {} could not be prepared", app.name));
            Err(error.hint("`slipway previews` shows the cause; the next push replaces the preview"))
        }
    }
}

/// Start a preview's datastores, wait until they serve, and start its jobs. A service starts when those that it depends on are up, so
/// that a request for it waits for them too.
pub(crate) fn wake(controller: &Controller, id: &AppId) -> Result<(), ApiError> {
    let deadline = os::clock::now().after(WAKE_TIMEOUT);
    start_datastores(controller, id)?;
    wait_for_datastores(controller, id)?;
    let services = previews::services(&controller.store, id)?;
    let mut asleep = Vec::from_iter(services.iter().filter(|service| service.is_sleeping_preview()));
    let mut start_ready = || -> Result<bool, ApiError> {
        for service in asleep.clone() {
            if has_dependencies_up(controller, service, &services)? {
                start_jobs(controller, &service.id)?;
                asleep.retain(|other| other.id != service.id);
            }
        }
        Ok(asleep.is_empty())
    };
    // After the deadline or an error, the others start all the same.
    os::clock::wait_for(deadline.since(os::clock::now()), || if start_ready() == Ok(false) { None } else { Some(()) });
    asleep.iter().map(|service| &service.id).chain([id]).try_for_each(|id| start_jobs(controller, id))
}

fn has_dependencies_up(controller: &Controller, app: &App, services: &[App]) -> Result<bool, ApiError> {
    let is_needed = |other: &&App| {
        other.meta.get(META_SERVICE).is_some_and(|name| compose::dependencies(app).any(|needed| needed == name))
    };
    for other in services.iter().filter(is_needed) {
        let (other, preview) = previews::get(&controller.store, &other.id)?;
        let jobs = jobs::of_app(controller, &other, false)?;
        let release = other.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
        let formation = release.map(|row| controller.formation(&other, &row.value)).transpose()?.flatten();
        let mut wanted = formation.iter().flat_map(|row| &row.value.processes).filter(|(_, count)| **count > 0);
        let is_up = |kind: &ProcessType| jobs.iter().any(|job| job.process_type == *kind && job.state == "up");
        if preview.sleep.is_some() || !wanted.all(|(kind, _)| is_up(kind)) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn start_jobs(controller: &Controller, id: &AppId) -> Result<(), ApiError> {
    if previews::get(&controller.store, id)?.1.sleep.is_none() {
        return Ok(());
    }
    let started = controller.writer.commit(By::Platform, || {
        let (app, mut preview) = previews::get(&controller.store, id)?;
        let Some(sleep) = preview.sleep.take() else { return Ok((Change::new(), ())) };
        if sleep.includes_datastores {
            return Err(ApiError::retryable(Code::Conflict, format!("preview {} fell asleep again", app.name)));
        }
        preview.used_ms = os::clock::wall().unix_millis();
        log::info!(app:% = app.name; "preview woken");
        Ok((with_counts(controller, &previews::with(app, preview), sleep.counts)?, ()))
    });
    started.map(drop)
}

/// Record a use of the preview, and start its datastores if they sleep.
pub(crate) fn start_datastores(controller: &Controller, id: &AppId) -> Result<(), ApiError> {
    let started = controller.writer.commit(By::Platform, || {
        let (app, mut preview) = previews::get(&controller.store, id)?;
        let now_ms = os::clock::wall().unix_millis();
        let mut change = Change::new();
        for view in previews::datastores(&controller.store, id)?.into_iter().filter(|view| view.wanted.asleep) {
            change = set_asleep(controller, change, view, false)?;
        }
        if change.txn.is_empty() && preview.sleep.is_none() && now_ms < preview.used_ms + USE_RESOLUTION_MS {
            return Ok((change, ()));
        }
        preview.used_ms = now_ms;
        preview.sleep.iter_mut().for_each(|sleep| sleep.includes_datastores = false);
        Ok((change.with(|txn| apps::put(txn, &previews::with(app, preview))), ()))
    });
    started.map(drop)
}

pub(crate) fn wait_for_datastores(controller: &Controller, id: &AppId) -> Result<(), ApiError> {
    let deadline = os::clock::now().after(WAKE_TIMEOUT);
    for View { wanted, .. } in previews::datastores(&controller.store, id)? {
        let mut last = None;
        let is_up = || {
            let view = last.insert(api::datastore::view(&controller.store, wanted.app.as_str()).ok()??);
            if view.members.values().any(|member| member.report.status == Status::Broken) {
                return Some(false);
            }
            // A member that was told to stop may still look healthy.
            let member = view.serving().filter(|member| !member.report.leaving)?;
            let host = &view.wanted.seats.get(&member.report.id.seat)?.host;
            CLAIMS
                .get(&controller.store, &[host.as_str(), member.job.as_str()])
                .ok()?
                .and_then(|claim| claim.value.stop.is_none().then_some(true))
        };
        let has_started = os::clock::wait_for(deadline.since(os::clock::now()), is_up);
        if has_started != Some(true) {
            check_host(controller, &wanted)?;
            let cause = last.into_iter().flat_map(|view| view.members.into_values()).find_map(|one| one.report.trouble);
            let cause = cause.map_or_else(String::new, |cause| format!(": {}", os::text::printable(&cause, 500)));
            let error = match has_started {
                None => {
                    ApiError::retryable(Code::Conflict, format!("datastore {} has not started yet{cause}", wanted.name))
                }
                Some(_) => Fault::DatastoreFailed.error(format!("datastore {} has failed{cause}", wanted.name)),
            };
            return Err(error.hint(format!("`slipway {} info` shows its state", wanted.kind.engine().command)));
        }
    }
    Ok(())
}

/// Whether the jobs of a preview and of all its services have ended. Until then one may answer a request, which wakes nothing.
pub(crate) fn is_asleep(controller: &Controller, app: &App) -> Result<bool, ApiError> {
    let services = previews::services(&controller.store, &app.id)?;
    for one in [app].into_iter().chain(&services) {
        let Some(sleep) = one.preview.as_ref().and_then(|preview| preview.sleep.as_ref()) else { return Ok(false) };
        // The jobs of tasks also run during the sleep.
        if jobs::of_app(controller, one, false)?.iter().any(|job| sleep.counts.contains_key(&job.process_type)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Take the next step towards sleep of a preview that has had no request for its idle time, unless it is in use otherwise.
pub(crate) fn fall_asleep(controller: &Controller, id: &AppId) -> Result<(), ApiError> {
    let store = &controller.store;
    let all =
        Vec::from_iter([id.clone()].into_iter().chain(previews::services(store, id)?.into_iter().map(|app| app.id)));
    let mut has_stopped = false;
    for one in &all {
        has_stopped |= controller.writer.commit(By::Platform, || stop_jobs(controller, one, &all))?.0;
    }
    let stepped = controller.writer.commit(By::Platform, || {
        let (app, mut preview) = previews::get(store, id)?;
        let mut change = Change::new();
        let Some(sleep) = preview.sleep.as_mut().filter(|_| !has_stopped) else { return Ok((change, ())) };
        let views = previews::datastores(store, id)?;
        // A task may start at any time, and a restore would start over.
        let mut is_needed = is_in_use(controller, &all)?
            || views.iter().any(|view| view.state.as_ref().is_none_or(|state| state.source.is_some()));
        for one in &all {
            is_needed |= !TASKS.list(store, &[one.as_str()])?.0.is_empty()
                || !jobs::of_app(controller, &previews::get(store, one)?.0, false)?.is_empty();
        }
        if is_needed || std::mem::replace(&mut sleep.includes_datastores, true) {
            return Ok((change, ()));
        }
        for view in views {
            change = set_asleep(controller, change, view, true)?;
        }
        Ok((previews::put(change, &previews::with(app, preview)), ()))
    });
    stepped.map(drop)
}

/// The change that stops the jobs of one of `all`, and whether there is any.
fn stop_jobs(controller: &Controller, id: &AppId, all: &[AppId]) -> Result<(Change, bool), ApiError> {
    let (app, mut preview) = previews::get(&controller.store, id)?;
    if preview.sleep.is_some() || is_in_use(controller, all)? {
        return Ok((Change::new(), false));
    }
    let release = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
    let formation = release.map(|row| controller.formation(&app, &row.value)).transpose()?.flatten();
    preview.sleep = Some(PreviewSleep {
        counts: formation.map(|row| row.value.processes).unwrap_or_default(),
        includes_datastores: false,
    });
    log::info!(app:% = app.name; "preview sleeps");
    Ok((with_counts(controller, &previews::with(app, preview), Counts::new())?, true))
}

/// `all` has a preview, and then its services. A deployment is a use until its end, since it may take longer than the idle time.
fn is_in_use(controller: &Controller, all: &[AppId]) -> Result<bool, ApiError> {
    let store = &controller.store;
    let (app, preview) = previews::get(store, &all[0])?;
    let idle_ms = u64::from(preview.settings.idle_s) * 1_000;
    let is_recent = |ms: u64| os::clock::wall().unix_millis() < ms + idle_ms;
    let has_just_deployed = |id| -> Result<bool, ApiError> {
        let end = deployments::latest(store, id)?.and_then(|latest| WallTime::parse(&latest.finished_at?));
        Ok(end.is_some_and(|end| is_recent(end.unix_millis())))
    };
    let mut is_used = preview.phase != PreviewPhase::Ready
        || is_recent(preview.used_ms.max(preview.pushed_ms))
        || COMPOSE_RUNS.get(store, &[app.name.as_str()])?.is_some_and(|row| row.value.ended_ms.is_none_or(is_recent));
    for id in all {
        is_used = is_used
            || ACTIVE_DEPLOYMENTS.get(store, &[id.as_str()])?.is_some()
            || has_just_deployed(id)?
            || controller.view.requests(store, id)?.next().is_some();
    }
    Ok(is_used)
}

/// The change that stores the app, and gives its current release these counts.
fn with_counts(controller: &Controller, app: &App, mut counts: Counts) -> Result<Change, ApiError> {
    let change = previews::put(Change::new(), app);
    let Some(release) = &app.release else { return Ok(change) };
    let release = controller.release(release.as_str())?.value;
    if release.artifacts.is_empty() || ACTIVE_DEPLOYMENTS.get(&controller.store, &[app.id.as_str()])?.is_some() {
        return Ok(change);
    }
    counts.retain(|kind, _| release.processes.contains_key(kind));
    formations::put(&controller.store, change, app, &release, &controller.artifacts(&release)?, &counts)
}
