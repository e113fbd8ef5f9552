//! The data that running jobs have written outside their volumes.

use api::controller::NewScale;
use api::host::STRAY_DATA;
use controller_core::deployment;
use types::cell::StrayData;
use types::{ApiError, JobId};

use crate::limits::STRAY_DATA_WAIT;
use crate::records::cluster::hosts;
use crate::records::jobs;
use crate::records::state::Controller;

/// The jobs of each process type that are asked, and the warnings that are kept. Jobs of one type seldom differ.
pub(crate) const JOBS_MAX: usize = 3;
pub(crate) const WARNINGS_MAX: usize = 6;

/// The longest path that a warning names.
const PATH_BYTES_MAX: usize = 300;

/// Ask the job's host. Only a warning depends on it, so a host that does not answer has found nothing.
pub(crate) fn of_job(controller: &Controller, job: &JobId) -> Vec<StrayData> {
    let Some(host) = job.host() else { return Vec::new() };
    let client = hosts::client(controller, &host).timeout(Some(STRAY_DATA_WAIT));
    let mut found = client.call(&STRAY_DATA, &[job.as_str()], &()).unwrap_or_default();
    // The job has chosen these names.
    found.retain(|data| data.path.len() <= PATH_BYTES_MAX && !data.path.contains(char::is_control));
    found
}

/// The warnings for a change of counts that stops all jobs of a process type, at once or when it is idle.
pub(crate) fn before_scaling(controller: &Controller, app: &str, new: &NewScale) -> Result<Vec<String>, ApiError> {
    let stopping = new.new_processes.iter().filter(|(kind, count)| **count == 0 || new.wake.contains_key(*kind));
    let (stopping, app) = (Vec::from_iter(stopping.map(|(kind, _)| kind)), controller.app(app)?.value);
    let is_asked = !stopping.is_empty() && !app.is_system() && app.datastore().is_none();
    let Some(release) = app.release.as_ref().filter(|_| is_asked) else { return Ok(Vec::new()) };
    let release = controller.release(release.as_str())?.value;
    let (artifacts, running) = (controller.artifacts(&release)?, jobs::of_app(controller, &app, false)?);
    let next = (&app.name, &release, artifacts.iter().find_map(|artifact| artifact.image.as_ref()));
    let (mut warnings, deadline) = (Vec::new(), os::clock::now().after(STRAY_DATA_WAIT));
    for kind in stopping {
        let jobs = running.iter().filter(|job| job.process_type == *kind && job.state == "up").take(JOBS_MAX);
        for job in jobs.take_while(|_| os::clock::now() < deadline) {
            warnings.extend(deployment::stray_data(next, (kind, &job.id), &of_job(controller, &job.id), &[]));
        }
    }
    warnings.truncate(WARNINGS_MAX);
    Ok(warnings)
}
