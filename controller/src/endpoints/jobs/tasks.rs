//! An app's scheduled and sharded tasks. They always run on the app's current release.

use api::cell::TASK_PROGRESS;
use api::controller::Task as Shown;
use rpc_server::serve::Call;
use types::ApiError;

use crate::changes::tasks::find;
use crate::records::change::Change;
use crate::records::jobs::tasks;
use crate::records::state::Controller;

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Shown>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let mut progress = TASK_PROGRESS.list(&controller.store, &[app.id.as_str()])?.0;
    let tasks = tasks::rows(&controller.store, &app)?.into_iter().map(|row| {
        let at = progress.iter().position(|one| one.value.task == row.value.name);
        tasks::shown(row.value, at.map(|at| progress.swap_remove(at).value))
    });
    Ok(tasks.collect())
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Shown, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let task = find(controller, &app, call.param(1))?.value;
    let progress = TASK_PROGRESS.get(&controller.store, &[app.id.as_str(), task.name.as_str()])?;
    Ok(tasks::shown(task, progress.map(|row| row.value)))
}

/// Start a run immediately.
pub(crate) fn run(controller: &Controller, call: &Call) -> Result<Shown, ApiError> {
    let (task, _) = controller.writer.commit(call, || {
        let app = controller.app(call.param(0))?.value;
        crate::changes::deployments::held::refuse_job(controller, &app)?;
        let mut task = find(controller, &app, call.param(1))?.value;
        task.asked += 1;
        Ok((tasks::put(Change::new(), &task, "task_run"), task))
    })?;
    Ok(tasks::shown(task, None))
}
