//! Endpoints that create, list, pause, resume and abort deployments.

use api::controller::{AbortDeployment, NewDeployment};
use rpc_server::serve::Call;
use types::access::Role;
use types::app::{Deployment, DeploymentStatus};
use types::{ApiError, Fault};

use crate::changes;
use crate::changes::deployments::queue;
use crate::records::change::Caller;
use crate::records::change::Change;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{deployments, permissions};

/// Characters of a name for the record.
const BY_CHARS_MAX: usize = 100;

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Deployment>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    deployments::of_app(controller, &app)
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Deployment, ApiError> {
    visible(controller, call, Role::AppRead)
}

/// The deployment that the path names, for those who have that role for its app.
fn visible(controller: &Controller, call: &Call, role: Role) -> Result<Deployment, ApiError> {
    let deployment = controller.deployment(call.param(0))?.value;
    let missing = || ApiError::not_found("deployment", call.param(0));
    let app = find_app_by_id(&controller.store, &deployment.app)?.ok_or_else(missing)?.value;
    if !call.by().grant.allows(Role::AppRead, &app) {
        return Err(missing());
    }
    permissions::check(call.by(), role, &app, app.name.as_str()).map(|()| deployment)
}

fn named(call: &Call, by: &AbortDeployment) -> String {
    let name = if by.by.is_empty() { &call.by().name } else { &by.by };
    name.chars().filter(|c| !c.is_control()).take(BY_CHARS_MAX).collect()
}

/// Change a deployment that has not ended. The controller that leads sees it, and goes on from the record.
fn change(
    controller: &Controller,
    call: &Call,
    edit: impl Fn(&mut Deployment) -> Result<(), ApiError>,
) -> Result<Deployment, ApiError> {
    let (deployment, _) = controller.writer.commit(call, || {
        let before = visible(controller, call, Role::AppDeploy)?;
        if before.status.is_final() {
            return Err(Fault::DeploymentEnded.error(format!("deployment {} has ended", before.id)));
        }
        changes::deployments::held::refuse_change(&before)?;
        let mut after = before.clone();
        edit(&mut after)?;
        if after == before {
            return Ok((Change::new(), after));
        }
        if before.progress.queued {
            return Ok((deployments::tell(queue::leave(controller, Change::new(), &before)?, &after), after));
        }
        Ok((changes::deployments::rewrite(&after), after))
    })?;
    Ok(deployment)
}

pub(crate) fn abort(controller: &Controller, call: &Call, by: &AbortDeployment) -> Result<Deployment, ApiError> {
    let why = Fault::DeployAborted.stamp(&format!("aborted by {}", named(call, by)));
    change(controller, call, |deployment| {
        changes::deployments::turn_back(deployment, &why);
        Ok(())
    })
}

/// Neither is for one that has nothing to hold up.
fn refuse_idle(deployment: &Deployment) -> Result<(), ApiError> {
    let why = match (deployment.progress.queued, deployment.status) {
        (true, _) => "is queued and has not started",
        (false, DeploymentStatus::RollingBack) => "is rolling back, which cannot be paused",
        _ => return Ok(()),
    };
    Err(Fault::Conflict
        .error(format!("deployment {} {why}", deployment.id))
        .hint("`slipway deployments` lists them all"))
}

pub(crate) fn pause(controller: &Controller, call: &Call, by: &AbortDeployment) -> Result<Deployment, ApiError> {
    let who = named(call, by);
    change(controller, call, |deployment| {
        refuse_idle(deployment)?;
        deployment.progress.paused_by.get_or_insert_with(|| who.clone());
        Ok(())
    })
}

pub(crate) fn resume(controller: &Controller, call: &Call, _: &AbortDeployment) -> Result<Deployment, ApiError> {
    change(controller, call, |deployment| {
        refuse_idle(deployment)?;
        deployment.progress.paused_by = None;
        deployment.progress.waiting = None;
        Ok(())
    })
}

/// `POST /apps/:app/deploy`
pub(crate) fn create(controller: &Controller, call: &Call, new: &NewDeployment) -> Result<Deployment, ApiError> {
    changes::deployments::new::create(controller, &Caller::of(call), call.param(0), new)
}
