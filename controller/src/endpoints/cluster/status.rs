//! The status of the controller and of the hosts, and the open conditions.

use std::collections::BTreeSet;

use api::cell::{HOSTS, LEADERS};
use api::controller::{Capability, Status, StatusDetail};
use api::overview::ClusterStatus;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::condition::Condition;
use types::{ApiError, AppId, Fault, HostId};

use crate::records::cluster::{hosts, leader};
use crate::records::permissions;
use crate::records::state::Controller;

/// `GET /cluster`
pub(crate) fn status(controller: &Controller) -> Result<ClusterStatus, ApiError> {
    let known: BTreeSet<HostId> = HOSTS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value.id).into_set();
    health::status(&controller.run_dir, known)
}

/// `GET /conditions`
pub(crate) fn conditions(controller: &Controller, call: &Call) -> Result<Vec<Condition>, ApiError> {
    match permissions::visible_apps(controller, call.by())? {
        Some(apps) => of_apps(controller, |app| apps.contains(app)),
        None => Ok(health::stored(&controller.store)?),
    }
}

/// `GET /apps/:app/conditions`
pub(crate) fn conditions_of_app(controller: &Controller, call: &Call) -> Result<Vec<Condition>, ApiError> {
    let id = controller.app(call.param(0))?.value.id;
    of_apps(controller, |app| *app == id)
}

/// Everybody is told when the list is out of date, since an empty one would then mean nothing.
fn of_apps(controller: &Controller, is_included: impl Fn(&AppId) -> bool) -> Result<Vec<Condition>, ApiError> {
    let mut all = health::stored(&controller.store)?;
    all.retain(|condition| condition.code == Fault::HealthStale || condition.subject.apps().any(&is_included));
    Ok(all)
}

/// Healthy when the store answers.
pub(crate) fn health(controller: &Controller) -> Result<Status, ApiError> {
    let leader = LEADERS.get(&controller.store, &[leader::LEADER])?.map(|row| row.value.job);
    let mut capabilities = Vec::from(Capability::ALL);
    // An earlier controller may get the next request, or lead its run.
    if hosts::controller_before(controller, types::host::REVISIONS_FORMAT)?.is_some() {
        capabilities.retain(|one| *one != Capability::ProjectRevisions);
    }
    Ok(Status {
        data: StatusDetail {
            store_format: types::host::STORE_FORMAT,
            status: "healthy".into(),
            version: controller.version.clone(),
            domain: controller.domain()?,
            http_port: controller.http_port,
            https_port: controller.https_port,
            ssh_port: controller.ssh_port,
            leader,
            capabilities: capabilities.iter().map(|one| one.name().to_owned()).collect(),
        },
    })
}
