//! The data that running jobs have written outside their volumes.

use std::io::ErrorKind;

use api::cell::{CLAIMS, PRESENCE};
use api::controller::NewScale;
use api::host::STRAY_DATA;
use api::objects::APPS;
use controller_core::deployment;
use rpc::CallError;
use stdx::IntoTree as _;
use types::app::App;
use types::cell::{STRAY_DATA_HOURS, StrayData};
use types::{ApiError, Code, HostId, JobId, ProcessType};

use crate::limits::STRAY_DATA_WAIT;
use crate::records::cluster::hosts;
use crate::records::jobs;
use crate::records::state::Controller;

/// The jobs of each process type that are asked, and the warnings that are kept. Jobs of one type seldom differ.
pub(crate) const JOBS_MAX: usize = 3;
pub(crate) const WARNINGS_MAX: usize = 6;

/// The longest path that a warning names.
const PATH_BYTES_MAX: usize = 300;

/// The data of one job, or the warning that it is unknown.
type Found = Result<Vec<StrayData>, String>;

/// Ask the hosts of these jobs at the same time, so that a silent one takes no time from the others.
pub(crate) fn of_jobs(controller: &Controller, jobs: &[(&ProcessType, &JobId)]) -> Vec<Found> {
    std::thread::scope(|scope| {
        let begin = |job| os::thread::scoped(scope, "stray-data", move || of_job(controller, job));
        let threads = Vec::from_iter(jobs.iter().copied().map(begin));
        let answers = threads.into_iter().map(|thread| thread.ok()?.join().ok());
        answers.zip(jobs).map(|(answer, job)| answer.unwrap_or_else(|| of_job(controller, *job))).collect()
    })
}

fn of_job(controller: &Controller, (kind, job): (&ProcessType, &JobId)) -> Found {
    let Some(host) = job.host() else { return Ok(Vec::new()) };
    match hosts::client(controller, &host).timeout(Some(STRAY_DATA_WAIT)).call(&STRAY_DATA, &[job.as_str()], &()) {
        Ok(mut found) => {
            // The job has chosen these names.
            found.retain(|data| data.path.len() <= PATH_BYTES_MAX && !data.path.contains(char::is_control));
            Ok(found)
        }
        // The host was removed, or the job has ended, or the host's version does not look for such data.
        Err(CallError::Connect { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) if matches!(error.code(), Some(Code::NotFound | Code::NoSuchEndpoint)) => Ok(Vec::new()),
        Err(_) => Err(format!(
            "warning: it is unknown whether {kind} has written data outside its volumes, which a new job starts without: \
             its host {host} gave no answer"
        )),
    }
}

/// The first such data of a process type's jobs, or of those on one host, or else the warning that it is unknown.
pub(crate) fn first_of(
    controller: &Controller,
    process: (&App, &str),
    host: Option<&HostId>,
) -> Result<Result<Option<deployment::Stray>, String>, ApiError> {
    Ok(all_of(controller, process, host)?.into_iter().next().transpose())
}

fn all_of(
    controller: &Controller,
    (app, kind): (&App, &str),
    host: Option<&HostId>,
) -> Result<Vec<Result<deployment::Stray, String>>, ApiError> {
    let mut jobs = controller.view.jobs(&controller.store, &app.id)?;
    jobs.retain(|job| job.process_type.as_str() == kind && job.state == "up");
    jobs.retain(|job| host.is_none() || job.id.host().as_ref() == host);
    let Some(release) = app.release.as_ref().filter(|_| !jobs.is_empty()) else { return Ok(Vec::new()) };
    let release = controller.release(release.as_str())?.value;
    let artifacts = controller.artifacts(&release)?;
    let image = artifacts.iter().find_map(|artifact| artifact.image.as_ref());
    let asked = Vec::from_iter(jobs.iter().take(JOBS_MAX).map(|job| (&job.process_type, &job.id)));
    let mut all = Vec::new();
    for (job, found) in asked.iter().zip(of_jobs(controller, &asked)) {
        match found {
            Ok(found) => all.extend(deployment::strays((&release, image), *job, &found, &[]).into_iter().map(Ok)),
            Err(unknown) => all.push(Err(unknown)),
        }
    }
    Ok(all)
}

/// The warnings for a drain of a host.
pub(crate) fn before_draining(controller: &Controller, host: &str) -> Result<Vec<String>, ApiError> {
    let store = &controller.store;
    if PRESENCE.get(store, &[host])?.is_none() {
        return Ok(Vec::new());
    }
    let claims = CLAIMS.list(store, &[host])?.0.into_iter().map(|row| row.value);
    let kinds = claims.map(|claim| (claim.spec.app, claim.spec.process_type, claim.host)).into_set();
    let deadline = os::clock::now().after(STRAY_DATA_WAIT);
    let mut warnings = Vec::new();
    for (app, kind, host) in kinds {
        let Some(app) = APPS.get(store, &[app.as_str()])?.map(|row| row.value) else { continue };
        if app.is_system() || app.datastore().is_some() {
            continue;
        }
        if os::clock::now() > deadline {
            warnings.push(format!("warning: further jobs on {host} were not searched for data outside their volumes"));
            break;
        }
        let warning = |deployment::Stray { what, command, then }| {
            format!(
                "warning: {kind} of {app} has written {what}, outside any volume, and starts anew without these files\n  \
                 they are kept for {STRAY_DATA_HOURS} hours; to keep them for good: `slipway {command} --app {app}`{then}",
                app = app.name
            )
        };
        let found = all_of(controller, (&app, kind.as_str()), Some(&host))?;
        warnings.extend(found.into_iter().map(|found| found.map_or_else(|unknown| unknown, warning)));
    }
    Ok(warnings)
}

/// The warnings for a stop of all of an app's jobs.
pub(crate) fn before_stopping(controller: &Controller, app: &App) -> Result<Vec<String>, ApiError> {
    let new_processes = jobs::of_app(controller, app, false)?.into_iter().map(|job| (job.process_type, 0)).collect();
    before_scaling(controller, app.id.as_str(), &NewScale { new_processes, ..NewScale::default() })
}

/// The warnings for a change of counts that stops jobs, or that would stop them when they are idle.
pub(crate) fn before_scaling(controller: &Controller, app: &str, new: &NewScale) -> Result<Vec<String>, ApiError> {
    let app = controller.app(app)?.value;
    let is_asked = !app.is_system() && app.datastore().is_none();
    let Some(release) = app.release.as_ref().filter(|_| is_asked) else { return Ok(Vec::new()) };
    let release = controller.release(release.as_str())?.value;
    let (artifacts, running) = (controller.artifacts(&release)?, jobs::of_app(controller, &app, false)?);
    let next = (&app.name, &release, artifacts.iter().find_map(|artifact| artifact.image.as_ref()));
    let mut asked = Vec::new();
    for (kind, count) in &new.new_processes {
        let staying = if new.wake.contains_key(kind) { 0 } else { *count as usize };
        let mut jobs = Vec::from_iter(running.iter().filter(|job| job.process_type == *kind && job.state == "up"));
        if jobs.len() > staying {
            // The scheduler prefers to stop the newest, but may choose others to keep the rest spread over the hosts.
            jobs.sort_by_key(|job| std::cmp::Reverse(&job.created_at));
            asked.extend(jobs.into_iter().take(JOBS_MAX).map(|job| (kind, &job.id)));
        }
    }
    let mut warnings = Vec::new();
    for (job, found) in asked.iter().zip(of_jobs(controller, &asked)) {
        let kind = job.0;
        let up = running.iter().filter(|job| job.process_type == *kind && job.state == "up").count();
        match found {
            Ok(found) if new.new_processes[kind] as usize >= up => {
                let strays = deployment::strays((next.1, next.2), *job, &found, &[]);
                warnings.extend(strays.into_iter().map(|deployment::Stray { what, command, then }| {
                    format!(
                        "warning: {kind} does not fall asleep, because it has written {what}, outside any volume\n  \
                         to keep these files and let it sleep: `slipway {command} --app {}`{then}",
                        app.name
                    )
                }));
            }
            Ok(found) => warnings.extend(deployment::stray_data(next, *job, &found, &[])),
            Err(unknown) => warnings.push(unknown),
        }
    }
    warnings.dedup();
    warnings.truncate(WARNINGS_MAX);
    Ok(warnings)
}
