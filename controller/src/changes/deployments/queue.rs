//! An app's deployment queue. One deployment runs at a time, and the others start in order.

use api::objects::{ACTIVE_DEPLOYMENTS, DEPLOYMENTS, QUEUED_DEPLOYMENTS};
use controller_core::limits::QUEUE_MAX;
use store_client::table::Row;
use types::app::{App, Deployment, DeploymentStatus};
use types::{ApiError, Code, DeploymentId, Fault, ReleaseId};

use super::{goal, start, turn_back};
use crate::records::change::{Change, now_text};
use crate::records::deployments::tell;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;

/// An app's active and queued deployments.
pub(crate) struct Queue {
    active: Option<Deployment>,
    waiting: Vec<(Row<DeploymentId>, Deployment)>,
}

pub(crate) fn of(controller: &Controller, app: &App) -> Result<Queue, ApiError> {
    let active = ACTIVE_DEPLOYMENTS.get(&controller.store, &[app.id.as_str()])?;
    let active = active.map(|row| controller.deployment(row.value.as_str())).transpose()?;
    let mut waiting = Vec::new();
    for row in QUEUED_DEPLOYMENTS.list(&controller.store, &[app.id.as_str()])?.0 {
        // One without a record must not hold up the others.
        if let Some(deployment) = DEPLOYMENTS.get(&controller.store, &[row.value.as_str()])? {
            waiting.push((row, deployment.value));
        }
    }
    Ok(Queue { active: active.map(|row| row.value), waiting })
}

impl Queue {
    /// The deployment that is in the way of others.
    pub(crate) fn next(&self) -> Option<&Deployment> {
        self.active.as_ref().or(self.waiting.first().map(|(_, deployment)| deployment))
    }

    /// Its id.
    pub(crate) fn first(&self) -> Option<&str> {
        self.next().map(|deployment| deployment.id.as_str())
    }

    pub(crate) fn active(&self) -> Option<&Deployment> {
        self.active.as_ref()
    }

    /// The release that is still on its way and that the app will have when all of them are through.
    pub(crate) fn coming(&self) -> Option<&ReleaseId> {
        let active = self.active.as_ref().filter(|active| active.status != DeploymentStatus::RollingBack);
        self.waiting.last().map(|(_, deployment)| deployment).or(active).map(|deployment| &deployment.new_release)
    }
}

fn key(row: &Row<DeploymentId>) -> String {
    QUEUED_DEPLOYMENTS.key(&[&row.id])
}

/// Add a deployment to the end of the line.
pub(super) fn add(change: Change, queue: &Queue, new: Deployment) -> Result<(Change, Deployment), ApiError> {
    if queue.waiting.len() >= QUEUE_MAX {
        let text = format!("{QUEUE_MAX} deployments of the app are already queued");
        return Err(ApiError::new(Code::OverLimit, text)
            .hint("`slipway deployments` lists them; --replace replaces all of them"));
    }
    Ok(put(change, queue, new))
}

fn put(change: Change, queue: &Queue, mut new: Deployment) -> (Change, Deployment) {
    let number = |row: &Row<DeploymentId>| row.id.rsplit('/').next().and_then(|text| text.parse::<u64>().ok());
    // Also behind those that go in the same change.
    let last = queue.waiting.last().and_then(|(row, _)| number(row)).unwrap_or(0);
    new.progress.queued = true;
    let id = [new.app.as_str(), &format!("{:012}", last + 1)];
    let change = change.with(|txn| QUEUED_DEPLOYMENTS.put_in(txn, &id, &new.id));
    (tell(change, &new), new)
}

/// Roll back the active deployment, cancel the queued ones, and queue a new one.
pub(super) fn replace(mut change: Change, app: &App, queue: &Queue, new: Deployment) -> (Change, Deployment) {
    let why = Fault::DeployAborted.stamp(&format!("replaced by one of {}", new.created_by));
    for (row, waiting) in &queue.waiting {
        let mut given_up = waiting.clone();
        turn_back(&mut given_up, &why);
        change = tell(change.with(|txn| txn.delete(&key(row))), &given_up);
    }
    if let Some(active) = queue.active.as_ref().filter(|active| active.status != DeploymentStatus::RollingBack) {
        let mut back = active.clone();
        turn_back(&mut back, &why);
        change = tell(change.with(|txn| ACTIVE_DEPLOYMENTS.put_in(txn, &[app.id.as_str()], &back.id)), &back);
    }
    put(change, queue, new)
}

/// Take a deployment out of the line.
pub(crate) fn leave(controller: &Controller, change: Change, left: &Deployment) -> Result<Change, ApiError> {
    let rows = QUEUED_DEPLOYMENTS.list(&controller.store, &[left.app.as_str()])?.0;
    Ok(rows
        .iter()
        .filter(|row| row.value == left.id)
        .fold(change, |change, row| change.with(|txn| txn.delete(&key(row)))))
}

/// Begin with the deployment that has waited longest, if nothing of its app is under way any more.
pub(crate) fn advance(controller: &Controller, row: &Row<DeploymentId>) -> Result<Change, ApiError> {
    let change = Change::new().with(|txn| txn.delete(&key(row)));
    let Some(app) = row.id.split('/').next().and_then(|id| id.parse().ok()) else { return Ok(change) };
    let Some(app) = find_app_by_id(&controller.store, &app)?.map(|row| row.value) else { return Ok(change) };
    let queue = of(controller, &app)?;
    let place = queue.waiting.iter().position(|(waiting, _)| waiting.id == row.id);
    let mut deployment = match (queue.active, place) {
        // It has lost its record, or has left the line.
        (_, None) => return Ok(change),
        (None, Some(0)) => queue.waiting.into_iter().next().expect("one stands there").1,
        _ => return Ok(Change::new()),
    };
    deployment.progress.queued = false;
    let refused = |mut deployment: Deployment, why: String| {
        (deployment.status, deployment.error) = (DeploymentStatus::Failed, Some(why));
        deployment.finished_at = Some(now_text());
        tell(change.clone(), &deployment)
    };
    if deployment.progress.made_from.as_ref().is_some_and(|from| app.release.as_ref() != Some(from)) {
        return Ok(refused(
            deployment,
            "the release that it was based on was not deployed: repeat the change".to_owned(),
        ));
    }
    let begun = controller.release(deployment.new_release.as_str()).and_then(|release| {
        goal::set(controller, &app, &release.value, &mut deployment)?;
        crate::changes::formations::check_bytes(
            controller,
            &app,
            &release.value,
            &deployment.processes,
            app.release.as_ref(),
        )?;
        start(controller, change.clone(), app, &release.value, deployment.clone())
    });
    match begun {
        Ok((change, _)) => Ok(change),
        Err(error) if error.retryable => Err(error),
        Err(error) => Ok(refused(deployment, error.to_string())),
    }
}
