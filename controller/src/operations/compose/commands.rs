//! The deployments that pause after their release commands, until the project's deployment resumes or aborts them.

use controller_core::compose::Command;
use types::app::{App, Deployment, DeploymentStatus};
use types::rollout::CommandState;
use types::{ApiError, Fault};

use crate::changes::deployments::{self, queue};
use crate::records::change::{Caller, Change};
use crate::records::state::Controller;

/// The state of the release command of a deployment, if that pauses after it.
pub(super) fn state(deployment: &Deployment) -> Command {
    let progress = &deployment.progress;
    match &progress.command {
        _ if progress.awaits.is_none() || deployment.status == DeploymentStatus::RollingBack => Command::None,
        Some(command) if command.state != CommandState::Done => Command::Running,
        Some(_) if progress.paused_by.is_some() => Command::Passed,
        _ => Command::None,
    }
}

/// Change the active deployment of an app, if `edit` returns true.
fn change(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    edit: impl Fn(&mut Deployment) -> bool,
) -> Result<(), ApiError> {
    let committed = controller.writer.commit(caller, || {
        let Some(mut deployment) = queue::of(controller, app)?.active().cloned() else {
            return Ok((Change::new(), ()));
        };
        Ok((if edit(&mut deployment) { deployments::rewrite(&deployment) } else { Change::new() }, ()))
    });
    committed.map(drop)
}

pub(super) fn resume(controller: &Controller, caller: &Caller, app: &App) -> Result<(), ApiError> {
    change(controller, caller, app, |deployment| {
        let is_paused = state(deployment) == Command::Passed;
        let progress = &mut deployment.progress;
        (progress.awaits, progress.paused_by, progress.waiting) = (None, None, None);
        is_paused
    })
}

/// Abort the active deployment of an app if `is_meant` says so. Returns whether it did.
pub(super) fn abort(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    is_meant: impl Fn(&Deployment) -> bool,
) -> Result<bool, ApiError> {
    let is_due = |deployment: &Deployment| deployment.status != DeploymentStatus::RollingBack && is_meant(deployment);
    if !queue::of(controller, app)?.active().is_some_and(is_due) {
        return Ok(false);
    }
    change(controller, caller, app, |deployment| {
        let is_due = is_due(deployment);
        deployments::turn_back(
            deployment,
            &Fault::DeployAborted.stamp("aborted, because its project was not deployed"),
        );
        is_due
    })?;
    Ok(true)
}
