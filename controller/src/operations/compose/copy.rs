//! Copies a service's database to the managed resource that replaces it.
//!
//! One job of the service's image starts its server on its volumes, and loads a dump into the resource with the image's own tools. That
//! job is in no service, so no client writes to the server meanwhile.

use api::cell::ONEOFFS;
use api::controller::Job;
use api::dumps::REDIS_PAGE;
use controller_core::compose::{DataCopy, Member};
use store_client::{Repeat, Txn};
use types::datastore::Kind;
use types::host::StopOrder;
use types::{ApiError, Fault, ProcessType};

use crate::records::ids::uuid_of;
use crate::records::jobs::{self, template, view};
use crate::records::state::Controller;

/// Its arguments are the engine, the name of the variable with the resource's URL, [`REDIS_PAGE`], and the server's command line.
const SCRIPT: &str = include_str!("copy.sh");

fn uuid(member: &Member) -> Option<String> {
    Some(uuid_of(&format!("{}/copy", member.database().filter(|_| member.awaits_copy())?.1.id)))
}

fn job(controller: &Controller, member: &Member) -> Result<Option<Job>, ApiError> {
    let Some(uuid) = uuid(member) else { return Ok(None) };
    Ok(jobs::of_app(controller, &member.app, true)?.into_iter().find(|job| job.uuid == uuid))
}

pub(super) fn state(controller: &Controller, member: &Member) -> Result<Option<DataCopy>, ApiError> {
    Ok(job(controller, member)?.map(|job| match job.exit_status {
        _ if job.state != "down" => DataCopy::Running,
        Some(0) => DataCopy::Done,
        _ => DataCopy::Failed(job.reason.unwrap_or_else(|| "it ended".to_owned())),
    }))
}

/// The error of a copy that has failed.
pub(super) fn failure(member: &Member, reason: &str) -> ApiError {
    Fault::DeployFailed.error(format!("its data was not copied: {reason}")).hint(format!(
        "`slipway log --app {}` shows the cause; --no-copy starts with an empty database",
        member.app.name
    ))
}

pub(super) fn start(controller: &Controller, member: &Member) -> Result<(), ApiError> {
    if let Some(DataCopy::Failed(reason)) = &member.copy {
        return Err(failure(member, reason));
    }
    let parts = uuid(member).zip(member.database()).zip(member.release.as_ref().zip(member.process()));
    let Some(((uuid, (engine, resource)), (release, (kind, _)))) = parts else { return Ok(()) };
    let prefix = Kind::parse(engine).map_or("", |kind| kind.engine().variable_prefix);
    let alias = api::datastore::view(&controller.store, resource.id.as_str())?.and_then(|view| view.wanted.alias);
    // The job needs the sealed values.
    let release = controller.release(release.id.as_str())?.value;
    let mut spec = template::command(&member.app, &release, &controller.artifacts(&release)?, kind);
    let variable = format!("{}_URL", alias.as_deref().unwrap_or(prefix));
    spec.args.splice(0..0, ["/bin/sh", "-c", SCRIPT, "copy", engine, &variable, REDIS_PAGE].map(str::to_owned));
    spec.process_type = ProcessType::parse("copy").expect("a literal that obeys the rule");
    let request = jobs::request(&uuid, spec);
    let txn = ONEOFFS.put_in(Txn::new().if_absent(&ONEOFFS.key(&[&uuid])), &[&uuid], &request);
    Ok(controller.store.txn(view::marked(txn), Repeat::Harmless).map(drop)?)
}

/// Stop a copy that is running. Returns whether there was one: the service must not start beside it.
pub(super) fn stop(controller: &Controller, member: &Member) -> Result<bool, ApiError> {
    let Some(job) = job(controller, member)?.filter(|job| job.state != "down") else { return Ok(false) };
    crate::changes::jobs::order_stop(&controller.store, &job, StopOrder::Drain).and(Ok(true))
}
