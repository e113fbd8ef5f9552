//! The deployments that pause after their release commands, until the project's deployment resumes or aborts them.

use controller_core::compose::Command;
use types::app::{App, Deployment, DeploymentStatus};
use types::rollout::CommandState;
use types::{ApiError, Fault};

use crate::changes::deployments::{self, queue};
use crate::records::change::{Caller, Change};
use crate::records::state::Controller;

/// The state of the release command of a deployment, if that pauses after it. One that has failed holds up the other services until its
/// deployment has ended.
pub(super) fn state(deployment: &Deployment) -> Command {
    let progress = &deployment.progress;
    let is_done = progress.command.as_ref().is_some_and(|command| command.state == CommandState::Done);
    if progress.awaits.is_none() {
        Command::None
    } else if is_done && progress.paused_by.is_some() && deployment.status != DeploymentStatus::RollingBack {
        Command::Passed
    } else {
        Command::Running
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

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn failed_command_is_outstanding_until_its_deployment_ends() {
        let deployment = json!({ "id": "d1", "app": "a1", "new_release": "r1", "status": "running", "strategy": "all-at-once", "deploy_timeout": 1 });
        let mut deployment: Deployment = from_value(deployment).unwrap();
        assert_eq!(state(&deployment), Command::None);
        deployment.progress.awaits = Some("run".to_owned());
        assert_eq!(state(&deployment), Command::Running);
        deployment.status = DeploymentStatus::RollingBack;
        assert_eq!(state(&deployment), Command::Running);
    }
}
