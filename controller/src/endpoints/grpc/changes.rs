//! The mutating methods. Each is authorized and executed like its HTTP endpoint.

use api::controller::{self as endpoints, Event, Job, NewApp, NewDeployment, NewRelease, NewScale, ScaleState};
use prost::Message as _;
use rpc::endpoint::Needs;
use rpc_server::serve::{Call, Rpc};
use serde_json::json;
use types::app::{Deployment, DeploymentStatus};
use types::{ApiError, AppId, Code};

use super::query::{APP, RELEASE, ids};
use super::{convert, wire};
use crate::changes;
use crate::endpoints::events::Follower;
use crate::endpoints::{access, apps, deployments, formations, harms, releases};
use crate::limits::GRPC_SCALE_WAIT;
use crate::records::ids::uuid_of;
use crate::records::state::Controller;

/// The call with the ids of a name as its path parameters, if the caller has the endpoint's permission.
fn admit(controller: &Controller, call: &Call, needs: Needs, ids: &[&str]) -> Result<Call, ApiError> {
    let call = call.with_params(ids);
    access::admit(controller, call.by().clone(), needs, &call).map(|_| call)
}

pub(super) fn update_app(
    controller: &Controller,
    call: &Call,
    request: wire::UpdateAppRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    const FIELDS: [&str; 4] = ["labels", "meta", "strategy", "deploy_timeout"];
    let app = request.app.unwrap_or_default();
    let call = admit(controller, call, endpoints::APP_UPDATE.needs, &ids("app.name", &app.name, &[APP])?)?;
    let mask = request.update_mask.unwrap_or_default().paths;
    if let Some(other) = mask.iter().find(|path| !FIELDS.contains(&path.as_str())) {
        let error = ApiError::invalid("update_mask", &format!("names {other:?}, which cannot be changed"));
        return Err(error.hint("use labels, strategy or deploy_timeout"));
    }
    let is_meant = |name: &str| mask.is_empty() || mask.iter().any(|path| path == name);
    let strategy = Some(app.strategy).filter(|name| is_meant("strategy") && !name.is_empty());
    let timeout = Some(app.deploy_timeout).filter(|seconds| is_meant("deploy_timeout") && *seconds != 0);
    let new = NewApp {
        meta: (is_meant("labels") || is_meant("meta")).then_some(app.labels),
        strategy: convert::field("strategy", json!(strategy))?,
        deploy_timeout: convert::field("deploy_timeout", json!(timeout))?,
        ..NewApp::default()
    };
    let call = harms::assess_as(controller, &call, &endpoints::APP_UPDATE, &new)?;
    rpc.send(&convert::app(apps::update(controller, &call, &new)?).encode_to_vec())
}

pub(super) fn create_release(
    controller: &Controller,
    call: &Call,
    request: wire::CreateReleaseRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    let app = ids("parent", &request.parent, &[APP])?[0];
    let new = convert::new_release(request.release.ok_or_else(|| ApiError::invalid("release", "is required"))?)?;
    let id = match request.request_id.as_str() {
        "" => String::new(),
        said => uuid_of(&format!("{}/requests/{said}", controller.app(app)?.value.id)),
    };
    let new = NewRelease { id, app_id: app.to_owned(), ..new };
    let release =
        releases::create(controller, &harms::assess_as(controller, call, &endpoints::RELEASE_CREATE, &new)?, &new)?;
    rpc.send(&convert::release(release).encode_to_vec())
}

pub(super) fn create_scale(
    controller: &Controller,
    call: &Call,
    request: wire::CreateScaleRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    let call = admit(controller, call, endpoints::SCALE.needs, &ids("parent", &request.parent, &[RELEASE])?)?;
    let new = convert::new_scale(&request)?;
    let reply = scale(controller, &harms::assess_as(controller, &call, &endpoints::SCALE, &new)?, &new, rpc)?;
    rpc.send(&reply.encode_to_vec())
}

/// Change counts, and wait for the jobs.
fn scale(
    controller: &Controller,
    call: &Call,
    new: &NewScale,
    rpc: &Rpc<'_, '_>,
) -> Result<wire::ScaleRequest, ApiError> {
    let mut follower = Follower::new(controller, call)?;
    let mut request = formations::scale(controller, call, new)?;
    let began = os::clock::now();
    while request.state == ScaleState::Pending {
        if os::clock::now().since(began) >= GRPC_SCALE_WAIT {
            let why =
                format!("the jobs are not running after {} s; the new counts remain set", GRPC_SCALE_WAIT.as_secs());
            return Err(ApiError::new(Code::Timeout, why).hint("`slipway why` shows why they are pending"));
        }
        let events = events_of(&mut follower, &request.app, rpc)?;
        let latest = events.iter().rev().filter_map(convert::scale_of).find(|told| told.id == request.id);
        request = latest.unwrap_or(request);
    }
    if request.state == ScaleState::Cancelled {
        return Err(ApiError::new(Code::Conflict, "the scale request was cancelled by a later change"));
    }
    Ok(convert::scale(request))
}

/// The next events of an app, for as long as there is the app.
fn events_of(follower: &mut Follower<'_>, app: &AppId, rpc: &Rpc<'_, '_>) -> Result<Vec<Event>, ApiError> {
    let events = follower.wait(|event| event.app.as_ref() == Some(app))?;
    rpc.check()?;
    let is_gone = events.iter().any(|event| event.object_type == "app_deletion");
    if is_gone { Err(ApiError::not_found("app", app.as_str())) } else { Ok(events) }
}

pub(super) fn create_deployment(
    controller: &Controller,
    call: &Call,
    request: wire::CreateDeploymentRequest,
    rpc: &mut Rpc<'_, '_>,
) -> Result<(), ApiError> {
    let call = admit(controller, call, endpoints::DEPLOY.needs, &ids("parent", &request.parent, &[RELEASE])?)?;
    let app = controller.app(call.param(0))?.value;
    let release = controller.release_of(&app, call.param(1))?.value;
    let then = request.scale_request.as_ref().map(convert::new_scale).transpose()?;
    if let Some(then) = &then {
        changes::formations::check_counts(&app, &release, &then.new_processes)?;
    }
    let mut follower = Follower::new(controller, &call)?;
    let new = NewDeployment { id: release.id.to_string(), ..NewDeployment::default() };
    let call = harms::assess_as(controller, &call, &endpoints::DEPLOY, &new)?;
    let ended = follow(&mut follower, &deployments::create(controller, &call, &new)?, rpc)?;
    if ended.status == DeploymentStatus::Failed {
        return Err(ApiError::new(Code::DeployFailed, ended.error.unwrap_or_default()));
    }
    let Some(then) = then else { return Ok(()) };
    let call = admit(controller, &call, endpoints::SCALE.needs, &[app.id.as_str(), ended.new_release.as_str()])?;
    scale(controller, &call, &then, rpc).map(drop)
}

/// Stream the events of a deployment and its jobs; returns the finished deployment.
fn follow(follower: &mut Follower<'_>, begun: &Deployment, rpc: &mut Rpc<'_, '_>) -> Result<Deployment, ApiError> {
    let is_moved = |job: &Job| {
        job.release.as_ref().is_some_and(|id| *id == begun.new_release || Some(id) == begun.old_release.as_ref())
    };
    loop {
        for event in events_of(follower, &begun.app, rpc)? {
            let mut told = wire::DeploymentEvent {
                parent: convert::deployment_name(begun),
                create_time: convert::time(event.created_at.as_deref()),
                ..wire::DeploymentEvent::default()
            };
            if let Some(job) = convert::object(&event, &["job"]).filter(is_moved) {
                told.job_type = job.process_type.to_string();
                told.job_state = convert::job_state(&job.state).into();
                rpc.send(&told.encode_to_vec())?;
            }
            if let Some(now) = convert::object::<Deployment>(&event, &["deployment"]).filter(|now| now.id == begun.id) {
                told.error = now.error.clone().unwrap_or_default();
                rpc.send(&told.encode_to_vec())?;
                if now.status.is_final() {
                    return Ok(now);
                }
            }
        }
    }
}
