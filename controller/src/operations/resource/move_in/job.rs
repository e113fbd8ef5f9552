//! Starts the job of a move, gives it its orders, and stops it.

use std::time::Duration;

use api::cell::ONEOFFS;
use api::controller::{Job, NewDatastore, NewJob};
use api::host::Exec;
use api::keyring::Confidential;
use api::move_in::{DatabaseUrl, JOB_ARGS, ORDER_VARIABLE, Order, PROCESS_TYPE, Report, Task};
use controller_core::move_in::Switch;
use store_client::Txn;
use types::app::{Artifact, Map};
use types::host::StopOrder;
use types::job::{FileMount, FileSource, PlatformAccess, Resources};
use types::move_in::Stage;
use types::{ApiError, ProcessType};

use super::observe::Snapshot;
use crate::changes::datastores::{self, Rotation, release, tool};
use crate::changes::jobs::order_stop;
use crate::changes::resources::move_in::variables;
use crate::records::change::{Change, json};
use crate::records::ids::uuid_of;
use crate::records::jobs::{self, template};
use crate::records::resources::{self, operation};
use crate::records::secrets;
use crate::records::state::Controller;

/// The time within which a job must answer an order. It does so after half a second at most.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// The job's memory. A value passes through several buffers, in a text form that can be twice its size.
const MEMORY_BYTES: u64 = 512 << 20;

/// The UUID of the job with this number, from 1.
pub(super) fn uuid(operation: &str, number: u32) -> String {
    uuid_of(&format!("{operation}/{PROCESS_TYPE}/{number}"))
}

/// The task that the job has, or keeps, in a stage.
pub(super) fn task(stage: Stage) -> Task {
    match stage {
        Stage::Checking | Stage::Creating => Task::Check,
        Stage::Copying | Stage::Ready => Task::Copy,
        Stage::Preparing | Stage::Stopping => Task::Prepare,
        Stage::Finishing | Stage::Deploying | Stage::Resuming => Task::Finish,
        Stage::Cleaning => Task::Clean,
    }
}

/// The inputs of a new job.
pub(super) struct Prepared {
    artifacts: Vec<Artifact>,
    /// The resource's variables with a new login.
    variables: Option<Map>,
}

/// Get the engine's newest programs, and shut the earlier job out: it may still run on a host that is cut off.
pub(super) fn prepare(controller: &Controller, seen: &Snapshot) -> Result<Prepared, ApiError> {
    stop(controller, seen)?;
    let artifacts = release::programs(controller, seen.kind, &NewDatastore::default())?;
    let (caller, id) = (operation::caller(&seen.record), seen.record.operation.resource.as_str());
    let rotate = || {
        datastores::rotate(controller, &caller, id, Rotation::Issue)?;
        datastores::rotate(controller, &caller, id, Rotation::Revoke).map(|made| made.env)
    };
    let variables = match seen.progress.stage {
        // No job has had a login, or the app has it now.
        _ if seen.moving.jobs == 0 || seen.resource.is_none() || seen.observed.switch == Switch::TookEffect => None,
        // A datastore that is down must not keep the slot on the source. It takes no login meanwhile, and is deleted next.
        Stage::Cleaning => rotate().ok(),
        _ => Some(rotate()?),
    };
    Ok(Prepared { artifacts, variables })
}

/// The change that requests the next job.
pub(super) fn request(controller: &Controller, mut now: Snapshot, prepared: &Prepared) -> Result<Change, ApiError> {
    let mut change = Change::new();
    if let Some((mut resource, variables)) = now.resource.clone().zip(prepared.variables.clone()) {
        resource.env = variables;
        secrets::seal_resource(controller, &mut resource)?;
        change = resources::put(change, &resource, "resource");
    }
    let authorities = "/etc/ssl/certs/ca-certificates.crt".to_owned();
    let new = NewJob {
        args: JOB_ARGS.map(str::to_owned).into(),
        platform: PlatformAccess::Binary,
        resources: Some(Resources { memory_bytes: Some(MEMORY_BYTES), ..Resources::default() }),
        files: vec![FileMount { path: authorities, source: FileSource::CaBundle, private: false }],
        ..NewJob::default()
    };
    let process_type = ProcessType::parse(PROCESS_TYPE).expect("a literal that obeys the rule");
    let spec = template::on_artifacts(&now.app, &prepared.artifacts, &new, process_type);
    now.moving.jobs += 1;
    (now.moving.dismisses_job, now.progress.error) = (false, None);
    let uuid = uuid(&now.record.operation.id, now.moving.jobs);
    let request = jobs::request(&uuid, spec);
    Ok(now.save(change.with(|txn| ONEOFFS.put_in(txn, &[&uuid], &request))))
}

fn stop(controller: &Controller, seen: &Snapshot) -> Result<(), ApiError> {
    seen.last_job().map_or(Ok(()), |job| order_stop(&controller.store, job, StopOrder::Kill))
}

/// The part of a transaction that stops the job. No later step would do that after the end of the move.
pub(super) fn stopping(controller: &Controller, now: &Snapshot) -> Result<impl FnOnce(Txn) -> Txn + use<>, ApiError> {
    let request = ONEOFFS.get(&controller.store, &[&uuid(&now.record.operation.id, now.moving.jobs)])?;
    Ok(move |txn: Txn| {
        let Some(mut row) = request else { return txn };
        row.value.stop = Some(StopOrder::Kill);
        ONEOFFS.put_in(txn.if_unchanged(&ONEOFFS.key(&[&row.id]), row.revision), &[&row.id], &row.value)
    })
}

/// Stop a job whose work was called off.
pub(super) fn stop_dismissed(controller: &Controller, seen: &Snapshot) -> Result<(), ApiError> {
    if seen.moving.dismisses_job { stop(controller, seen) } else { Ok(()) }
}

/// The URL of the source, in plain text.
pub(super) fn source(controller: &Controller, seen: &Snapshot) -> Result<Option<String>, ApiError> {
    let mut url = seen.moving.source.clone().map(|url| url.0);
    secrets::open_texts(controller, &seen.record.operation.id, url.iter_mut())?;
    Ok(url)
}

/// Give the job the order of the current stage. Returns its report, unless it does not respond.
pub(super) fn ask(controller: &Controller, seen: &Snapshot, job: &Job) -> Result<Option<Report>, ApiError> {
    let task = task(seen.progress.stage);
    let mut target = None;
    // A datastore that is about to be deleted needs no cleaning.
    if let (Some(resource), true) =
        (seen.resource.clone(), task != Task::Clean || seen.observed.switch == Switch::TookEffect)
    {
        let variables = secrets::open_resource(controller, resource)?.env.into_iter();
        target = variables.filter(|(name, _)| name.ends_with("_URL")).min_by_key(|(name, _)| name.len());
    }
    // It is the new database's from the switch on, when the job has no use for it.
    let own = variables(controller, &seen.app)?.remove(&seen.moving.variable);
    let order = Order {
        serial: seen.moving.serial,
        task,
        operation: seen.record.operation.id.clone(),
        kind: seen.kind,
        method: seen.progress.method,
        source: source(controller, seen)?.map(Confidential),
        app_user: own.and_then(|url| DatabaseUrl::parse(&url).ok()).map(|url| url.user).unwrap_or_default(),
        target: target.map(|(_, url)| Confidential(url)),
    };
    let args = JOB_ARGS.into_iter().chain(["order"]).map(str::to_owned).collect();
    let wish = Exec { args, env: [(ORDER_VARIABLE.to_owned(), json(&order))].into(), tty: false, rows: 0, columns: 0 };
    let output = tool::output(controller, (jobs::place(job)?, &job.id), &wish, Some(ANSWER_WAIT));
    Ok(output.ok().and_then(|output| serde_json::from_slice(&output).ok()))
}
