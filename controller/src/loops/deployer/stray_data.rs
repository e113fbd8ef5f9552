//! Asks the hosts of a deployment's old jobs for data that those have written outside their volumes.

use std::sync::Arc;

use api::cell::VOLUMES;
use api::host::STRAY_DATA;
use stdx::Instant;
use types::app::Deployment;
use types::{ApiError, JobId, ProcessType};

use super::Message;
use super::execute::Subject;
use super::running::Context;
use crate::limits::STRAY_DATA_WAIT;
use crate::records::cluster::hosts;
use crate::records::jobs::template;
use crate::records::state::Controller;

/// The jobs of each process type that are asked, and the warnings that are kept. Jobs of one type seldom differ.
const JOBS_MAX: usize = 3;
const WARNINGS_MAX: usize = 6;

/// The longest path that a warning names.
const PATH_BYTES_MAX: usize = 300;

/// The state of the question.
#[derive(Debug, Default)]
pub(super) enum Search {
    #[default]
    NotBegun,
    /// Old jobs are not stopped before this time, unless the answer comes.
    Awaited(Instant),
    /// The warnings that the record does not have yet.
    Done(Vec<String>),
}

/// Ask on a thread of its own: a host that does not answer must not hold up other deployments.
pub(super) fn begin(context: &Context<'_>, subject: &Subject, record: &Deployment) -> Search {
    let mut jobs = context.mirror.old_jobs(record);
    jobs.values_mut().for_each(|jobs| jobs.truncate(JOBS_MAX));
    if jobs.is_empty() || subject.app.is_system() || subject.app.datastore().is_some() {
        return Search::Done(Vec::new());
    }
    let (controller, tell, subject, record) =
        (Arc::clone(context.controller), context.tell.clone(), subject.clone(), record.clone());
    let ask = move || {
        let jobs = jobs.iter().flat_map(|(kind, jobs)| jobs.iter().map(move |job| (kind, job)));
        let found =
            jobs.flat_map(|(kind, job)| warnings(&controller, &subject, &record, kind, job).unwrap_or_default());
        let found = found.take(WARNINGS_MAX).collect();
        // A deployer that is gone has no use for them.
        let _ = tell.send(Message::StrayData(record.id, found));
    };
    match os::thread::spawn("stray-data", ask) {
        Ok(_) => Search::Awaited(os::clock::now().after(STRAY_DATA_WAIT)),
        Err(_) => Search::Done(Vec::new()),
    }
}

fn warnings(
    controller: &Controller,
    subject: &Subject,
    record: &Deployment,
    kind: &ProcessType,
    job: &JobId,
) -> Result<Vec<String>, ApiError> {
    let Some(host) = job.host() else { return Ok(Vec::new()) };
    let found =
        hosts::client(controller, &host).timeout(Some(STRAY_DATA_WAIT)).call(&STRAY_DATA, &[job.as_str()], &())?;
    let specs = subject.new.0.processes.iter().filter(|_| !found.is_empty());
    let mut copied = Vec::new();
    for mount in specs.flat_map(|(kind, spec)| template::volumes(&subject.app, kind, spec)) {
        let source = VOLUMES.get(&controller.store, &[mount.volume.as_str()])?.and_then(|row| row.value.copy_of);
        copied.extend(source.filter(|source| source.job == *job).map(|source| source.path));
    }
    let copied = Vec::from_iter(copied.iter().map(String::as_str));
    // The job has chosen these names.
    let found = Vec::from_iter(
        found.into_iter().filter(|data| data.path.len() <= PATH_BYTES_MAX && !data.path.contains(char::is_control)),
    );
    Ok(subject.report(record).stray_data(kind, job, &found, &copied))
}
