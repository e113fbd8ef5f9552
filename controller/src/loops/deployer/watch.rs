//! Rolls back a release whose jobs keep crashing soon after its deployment has completed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;

use api::controller::HowToDeploy;
use api::objects::WATCHED_DEPLOYMENTS;
use controller_core::deployment::{Reason, keeps_crashing};
use stdx::Instant;
use store_client::table::{Row, TableEvent};
use store_client::{Repeat, Txn};
use types::app::{Deployment, DeploymentStatus, Release};
use types::rollout::{RolloutChange, Watch};
use types::{ApiError, Code, DeploymentId};

use super::LOOK;
use super::execute::Subject;
use super::mirror::Mirror;
use crate::changes::deployments::{DeployRequest, begin};
use crate::changes::log_tail;
use crate::records::change::{By, Change, now_text};
use crate::records::deployments::tell;
use crate::records::ids::uuid_of;
use crate::records::state::Controller;
use crate::records::{resources, secrets};

/// The author of automatic rollbacks.
const BY: &str = "slipway";

/// The watched deployments, by app.
#[derive(Default)]
pub(super) struct Watches {
    rows: BTreeMap<String, Row<Watch>>,
    /// The records of their deployments, once read.
    records: BTreeMap<String, Deployment>,
    /// The threads that start rollbacks. They first ask a host for a log, which may not answer.
    undoing: BTreeMap<String, JoinHandle<()>>,
    look_at: Option<Instant>,
}

impl Watches {
    pub(super) fn apply(&mut self, event: TableEvent<Watch>) {
        let _ = event.apply(&mut self.rows);
        self.records.retain(|app, record| self.rows.get(app).is_some_and(|row| row.value.deployment == record.id));
    }

    pub(super) fn apps(&self) -> impl Iterator<Item = &String> {
        self.rows.keys()
    }

    /// Start the rollbacks that are due, and end the watches whose time is over. Whatever fails is done again at the next look.
    pub(super) fn look(&mut self, controller: &Arc<Controller>, mirror: &Mirror) {
        let now = os::clock::now();
        if self.look_at.is_some_and(|at| now < at) {
            return;
        }
        self.look_at = Some(now.after(LOOK));
        self.undoing.retain(|_, thread| !thread.is_finished());
        for (app, row) in &self.rows {
            if self.undoing.contains_key(app) {
                continue;
            }
            if !self.records.contains_key(app) {
                let found = controller.deployment(row.value.deployment.as_str());
                self.records.extend(found.ok().map(|found| (app.clone(), found.value)));
            }
            let crashing = self.records.get(app).and_then(|record| {
                let mut failures = Vec::from_iter(mirror.ended_unasked(record, row.revision));
                failures.sort_by_key(|(revision, _)| *revision);
                let failures = Vec::from_iter(failures.into_iter().map(|(_, failure)| failure));
                Some((record.clone(), keeps_crashing(&mirror.wanted(record), &failures)?))
            });
            if os::clock::wall().unix_millis() >= row.value.until_ms {
                end(controller, row);
            } else if let Some((record, reason)) = crashing {
                let (controller, row) = (Arc::clone(controller), row.clone());
                let thread = os::thread::spawn("roll-back", move || roll_back(&controller, &row, record, &reason));
                self.undoing.extend(thread.ok().map(|thread| (app.clone(), thread)));
            }
        }
    }
}

fn end(controller: &Controller, row: &Row<Watch>) {
    let key = WATCHED_DEPLOYMENTS.key(&[&row.id]);
    if let Err(error) = controller.store.txn(Txn::new().if_unchanged(&key, row.revision).delete(&key), Repeat::Harmless)
    {
        log::debug!(app:% = row.id, error:% = os::text::chain(&error); "failed to end a watch; retrying");
    }
}

fn roll_back(controller: &Controller, row: &Row<Watch>, mut failed: Deployment, reason: &Reason) {
    failed.error = Some(reason.fault().stamp(&format!("rolled back after its deployment: {reason}")));
    failed.error = reason.job().map(|job| log_tail::explained(controller, &failed, job)).or(failed.error);
    (failed.status, failed.finished_at) = (DeploymentStatus::Failed, Some(now_text()));
    match controller.writer.commit(By::Platform, || Ok((undo(controller, row, &failed, reason)?, ()))) {
        Ok(_) => log::warn!(deployment:% = failed.id, reason:% = reason; "a deployed release keeps crashing"),
        // Another deployment is under way, and ends the watch if it succeeds.
        Err(error) if error.retryable || error.code == Code::Conflict => {}
        Err(error) => {
            log::warn!(deployment:% = failed.id, error:% = error; "a release that keeps crashing cannot be rolled back");
            end(controller, row);
        }
    }
}

/// The change that records the failure and deploys the previous release. It is empty if the app has moved on.
fn undo(controller: &Controller, row: &Row<Watch>, failed: &Deployment, reason: &Reason) -> Result<Change, ApiError> {
    if WATCHED_DEPLOYMENTS.get(&controller.store, &[&row.id])?.is_none_or(|now| now.revision != row.revision) {
        return Ok(Change::new());
    }
    let change = Change::new().with(|txn| txn.delete(&WATCHED_DEPLOYMENTS.key(&[&row.id])));
    let subject = Subject::load(controller, failed)?;
    let report = subject.report(failed);
    let Some(old) = report.old.filter(|_| subject.app.release.as_ref() == Some(&failed.new_release)) else {
        return Ok(change);
    };
    if loses_volume(report.new, old) || loses_resource(controller, failed, report.new, old)? {
        return Ok(change);
    }
    let mut failed = failed.clone();
    failed.progress.notes = Vec::from_iter(report.command_has_run());
    let cause = format!("v{} was rolled back to v{}: {reason}", report.new.version, old.version);
    let notes = [cause].into_iter().chain(report.command_has_run()).collect();
    let hurried = RolloutChange { canary: Some(Vec::new()), settle_s: Some(0), ..RolloutChange::default() };
    let how = HowToDeploy { rollout: Some(hurried), ..HowToDeploy::default() };
    let id = DeploymentId::parse(&uuid_of(&format!("{}/undo", failed.id))).expect("a UUID is an id");
    let request =
        DeployRequest { how: &how, by: BY, made_from: None, awaits: None, undoes: Some((failed.id.clone(), notes)) };
    Ok(begin(controller, tell(change, &failed), subject.app.clone(), old, id, request)?.0)
}

/// Whether the old release lacks a volume of the new one. It would start without the data, and write beside it.
fn loses_volume(new: &Release, old: &Release) -> bool {
    new.processes.iter().any(|(kind, spec)| {
        let before = old.processes.get(kind);
        before.is_some_and(|before| spec.volumes.iter().any(|volume| !before.volumes.contains(volume)))
    })
}

/// Whether the old release lacks the credentials of one of the app's resources. It would fail, or write to another database.
fn loses_resource(
    controller: &Controller,
    failed: &Deployment,
    new: &Release,
    old: &Release,
) -> Result<bool, ApiError> {
    let own = resources::of_app(&controller.store, &failed.app)?.into_iter();
    let own = own.map(|row| secrets::open_resource(controller, row.value)).collect::<Result<Vec<_>, _>>()?;
    let (new, old) = (secrets::open(controller, new.clone())?, secrets::open(controller, old.clone())?);
    Ok(appspec::next_release::lost_resources(&own, &new.env, &old.env).next().is_some())
}
