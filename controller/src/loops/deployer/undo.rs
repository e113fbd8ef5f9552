//! Deploys the previous release again, after the one of a complete deployment has failed.

use api::controller::HowToDeploy;
use api::objects::WATCHED_DEPLOYMENTS;
use controller_core::deployment::Reason;
use stdx::IntoTree as _;
use store_client::table::Row;
use types::app::{Deployment, DeploymentStatus, Release};
use types::rollout::{RolloutChange, Watch};
use types::verdict::{AUTOMATIC, Verdict};
use types::{ApiError, DeploymentId};

use super::execute::Subject;
use crate::changes::deployments::{DeployRequest, begin};
use crate::changes::log_tail;
use crate::operations::compose::automatic::{self, Others};
use crate::records::change::{By, Change, now_text};
use crate::records::deployments::tell;
use crate::records::ids::uuid_of;
use crate::records::state::Controller;
use crate::records::{resources, secrets};

/// A change that applies only while a watch is as it was seen. `None` if it has ended.
pub(super) fn while_watched(controller: &Controller, row: &Row<Watch>) -> Result<Option<Change>, ApiError> {
    if WATCHED_DEPLOYMENTS.get(&controller.store, &[&row.id])?.is_none_or(|now| now.revision != row.revision) {
        return Ok(None);
    }
    Ok(Some(Change::new().with(|txn| txn.if_unchanged(&WATCHED_DEPLOYMENTS.key(&[&row.id]), row.revision))))
}

/// Record the failure, end the watch and begin the rollback. Returns the reason, if there can be none.
pub(super) fn run(
    controller: &Controller,
    row: &Row<Watch>,
    mut failed: Deployment,
    reason: &Reason,
) -> Result<Option<&'static str>, ApiError> {
    let subject = Subject::load(controller, &failed)?;
    let report = subject.report(&failed);
    let Some(old) = report.old else { return Ok(Some("there is no previous release")) };
    if loses_volume(report.new, old) {
        return Ok(Some("the previous release lacks one of its volumes"));
    }
    if loses_resource(controller, &failed, report.new, old)? {
        return Ok(Some("the previous release lacks the credentials of one of its resources"));
    }
    let others = automatic::prepare(controller, &subject.app, &failed)?;
    let mut notes = Vec::from_iter(report.command_has_run());
    if let Others::Kept(warning) = &others {
        notes.push(warning.clone());
    }
    notes.extend(undone_variables(controller, report.new, old)?);
    if failed.progress.interrupts.is_some() && !matches!(others, Others::RolledBack(_)) {
        notes.push(format!("warning: v{} had not shown yet that it works, so it is watched again", old.version));
    }
    let advice = report.after_rollback();
    failed.progress.verdict = Some(Verdict::rolled_back(subject.new.0.version, reason.to_string()));
    (failed.progress.notes, failed.progress.advice) = (notes, advice);
    failed.error = Some(reason.fault().stamp(&format!("rolled back after its deployment: {reason}")));
    failed.error = reason.job().map(|job| log_tail::explained(controller, &failed, job)).or(failed.error);
    (failed.status, failed.finished_at) = (DeploymentStatus::Failed, Some(now_text()));
    controller.writer.commit(By::Platform, || Ok((change(controller, row, (&failed, reason), &others)?, ())))?;
    Ok(None)
}

/// The change that records the failure and deploys the previous release. It only ends the watch if the app has moved on.
fn change(
    controller: &Controller,
    row: &Row<Watch>,
    (failed, reason): (&Deployment, &Reason),
    others: &Others,
) -> Result<Change, ApiError> {
    let Some(change) = while_watched(controller, row)? else { return Ok(Change::new()) };
    let change = change.with(|txn| txn.delete(&WATCHED_DEPLOYMENTS.key(&[&row.id])));
    let subject = Subject::load(controller, failed)?;
    let report = subject.report(failed);
    let Some(old) = report.old else { return Ok(change) };
    if subject.app.release.as_ref() != Some(&failed.new_release) {
        return Ok(change);
    }
    if let Others::RolledBack(run) = others {
        return run.begin(controller, tell(change, failed));
    }
    let cause = format!("v{} was rolled back to v{}: {reason}", report.new.version, old.version);
    let notes = [cause].into_iter().chain(failed.progress.notes.clone()).collect();
    let hurried = RolloutChange { canary: Some(Vec::new()), settle_s: Some(0), ..RolloutChange::default() };
    let how = HowToDeploy { rollout: Some(hurried), ..HowToDeploy::default() };
    let id = DeploymentId::parse(&uuid_of(&format!("{}/undo", failed.id))).expect("a UUID is an id");
    let request = DeployRequest {
        how: &how,
        by: AUTOMATIC,
        made_from: None,
        awaits: None,
        undoes: Some((failed.id.clone(), notes)),
    };
    Ok(begin(controller, tell(change, failed), subject.app.clone(), old, id, request)?.0)
}

/// The warning that names the config variables which a rollback changes.
fn undone_variables(controller: &Controller, new: &Release, old: &Release) -> Result<Option<String>, ApiError> {
    let (new, old) = (secrets::open(controller, new.clone())?.env, secrets::open(controller, old.clone())?.env);
    let changed = new.keys().chain(old.keys()).filter(|name| new.get(*name) != old.get(*name));
    let names = Vec::from_iter(changed.map(String::as_str).into_set()).join(", ");
    Ok((!names.is_empty())
        .then(|| format!("warning: the change of {} is undone too", os::text::printable(&names, 200))))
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
