//! Task records, which follow the app's current release.

use api::cell::TASKS;
use api::controller::Task as Shown;
use calendar::timetable;
use os::clock::WallTime;
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn};
use types::app::{App, Artifact, Release};
use types::cell::{JobTemplate, Task, TaskProgress, TaskVolume, Work};
use types::job::VolumeMount;
use types::{ApiError, Code, Fault, TaskName, VolumeName};

use super::template;
use crate::limits::{COMMIT_TRIES_MAX, JOB_SPECS_BYTES_MAX, specs_fit};
use crate::records::change::{Change, json};
use crate::records::previews;
use crate::records::state::Controller;

pub(crate) fn rows(store: &StoreClient, app: &App) -> Result<Vec<Row<Task>>, ApiError> {
    Ok(TASKS.list(store, &[app.id.as_str()])?.0)
}

pub(crate) fn shown(task: Task, progress: Option<TaskProgress>) -> Shown {
    let progress = progress.filter(|progress| progress.task_id == task.id).unwrap_or_else(|| TaskProgress::new(&task));
    let next = timetable::next(&task.schedule, os::clock::wall().unix_millis()).filter(|_| !task.paused);
    Shown {
        name: task.name,
        args: task.work.args,
        process_type: task.work.process_type,
        resources: task.work.resources,
        volumes: task.work.volumes,
        schedule: task.schedule,
        overlap: task.overlap,
        parts: task.parts,
        parallel: task.parallel,
        retries: task.retries,
        next_at: next.map(|ms| WallTime::from_unix_millis(ms).to_string()),
        live: progress.live,
        ended: progress.ended,
    }
}

pub(crate) fn put(change: Change, task: &Task, kind: &str) -> Change {
    let id = [task.app.as_str(), task.name.as_str()];
    // The template holds the app's secrets.
    let data = json(&shown(task.clone(), None));
    change.with(|txn| TASKS.put_in(txn, &id, task)).tell(Some(&task.app), kind, task.name.as_str(), data)
}

pub(crate) fn template_of(
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
    name: &TaskName,
    work: &Work,
) -> JobTemplate {
    let mut spec = template::once(app, release, artifacts, work.process_type.as_ref(), &work.args);
    spec.process_type = name.process_type();
    if let Some(resources) = &work.resources {
        spec.resources = resources.clone();
    }
    let mount = |volume: &TaskVolume| {
        // A decommissioned volume has a successor.
        let name = VolumeName::of_app(&app.id, app.volume_for(&volume.name)).ok()?;
        Some(VolumeMount { volume: name, path: volume.path.clone(), each_host: false })
    };
    spec.volumes = work.volumes.iter().filter_map(mount).collect();
    spec.container.iter_mut().for_each(|container| container.subpaths.clear());
    JobTemplate { spec, omni: false, tags: std::collections::BTreeMap::new() }
}

/// The size of the specs of the shards that a task runs at a time.
pub(crate) fn spec_bytes(task: &Task, template: &JobTemplate) -> usize {
    json(template).len() * task.parallel.min(task.parts) as usize
}

/// Refuse a change after which the specs of these tasks would have `after` bytes, if that is too much.
pub(crate) fn check_bytes(store: &StoreClient, app: &App, tasks: &[Row<Task>], after: usize) -> Result<(), ApiError> {
    let bytes =
        |tasks: &[Row<Task>]| tasks.iter().map(|row| spec_bytes(&row.value, &row.value.template)).sum::<usize>();
    let siblings = if after == 0 { Vec::new() } else { previews::siblings(store, app)? };
    let others = siblings.iter().map(|other| Ok(bytes(&rows(store, other)?))).sum::<Result<usize, ApiError>>()?;
    if specs_fit(others + bytes(tasks), others + after) {
        return Ok(());
    }
    let (name, most) = (format!("{}{}", app.name, previews::and_siblings(others > 0)), JOB_SPECS_BYTES_MAX >> 20);
    let text = format!("the shards of the tasks of {name} would hold more than {most} MiB of settings, one copy each");
    Err(Fault::OverLimit.error(text).hint("run fewer shards at a time, or keep large values in a volume"))
}

/// Refuse a release on which the app's tasks would be too large.
pub(crate) fn check_release(
    store: &StoreClient,
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
) -> Result<(), ApiError> {
    let tasks = rows(store, app)?;
    let bytes = |task: &Task| spec_bytes(task, &template_of(app, release, artifacts, &task.name, &task.work));
    check_bytes(store, app, &tasks, tasks.iter().map(|row| bytes(&row.value)).sum())
}

/// Have an app's tasks run on the release that becomes its current one, from their next part on. One after the other: all of them may
/// be too much for one transaction.
pub(crate) fn follow(controller: &Controller, app: &App, release: &Release) -> Result<(), ApiError> {
    let tasks = rows(&controller.store, app)?;
    if tasks.is_empty() {
        return Ok(());
    }
    let artifacts = controller.artifacts(release)?;
    for task in tasks {
        move_to(controller, app, release, &artifacts, task)?;
    }
    Ok(())
}

fn move_to(
    controller: &Controller,
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
    mut row: Row<Task>,
) -> Result<(), ApiError> {
    let name = row.value.name.clone();
    let id = [app.id.as_str(), name.as_str()];
    for _ in 0..COMMIT_TRIES_MAX {
        let template = template_of(app, release, artifacts, &name, &row.value.work);
        if template == row.value.template {
            return Ok(());
        }
        let txn = Txn::new().if_unchanged(&TASKS.key(&id), row.revision);
        let txn = TASKS.put_in(txn, &id, &Task { template, ..row.value });
        if controller.store.txn(txn, Repeat::Harmless)?.succeeded {
            return Ok(());
        }
        // It was changed or deleted meanwhile.
        let Some(now) = TASKS.get(&controller.store, &id)? else { return Ok(()) };
        row = now;
    }
    Err(ApiError::retryable(Code::Conflict, format!("task {name} kept changing")))
}
