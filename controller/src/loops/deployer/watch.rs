//! Watches complete deployments: records the verdict on each release, and has one rolled back that keeps crashing or fails its requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use api::objects::{DEPLOYMENTS, WATCHED_DEPLOYMENTS};
use controller_core::deployment::{Reason, has_crashed_again, keeps_crashing, keeps_exiting};
use controller_core::verdict::Finding;
use stdx::Instant;
use store_client::table::{Row, TableEvent};
use types::app::Deployment;
use types::rollout::Watch;
use types::verdict::{Outcome, Verdict};
use types::{ApiError, Code};

use super::inspections::Inspections;
use super::mirror::Mirror;
use super::{LOOK, undo};
use crate::records::change::{By, Change};
use crate::records::deployments::tell;
use crate::records::state::Controller;

/// The interval at which the figures of a verdict are written again while its outcome stays.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

struct Watched {
    record: Deployment,
    /// The time at which it was read or written.
    written_at: Instant,
    /// Whether an earlier leader has found it worse. That evidence is lost, so later requests cannot outweigh it.
    was_worse: bool,
}

/// The watched deployments, by app.
#[derive(Default)]
pub(super) struct Watches {
    rows: BTreeMap<String, Row<Watch>>,
    /// Their deployments, once read.
    records: BTreeMap<String, Watched>,
    /// The threads that start rollbacks. They first ask a host for a log, which may not answer.
    undoing: BTreeMap<String, JoinHandle<()>>,
    look_at: Option<Instant>,
}

impl Watches {
    pub(super) fn apply(&mut self, event: TableEvent<Watch>) {
        let _ = event.apply(&mut self.rows);
        self.records.retain(|app, Watched { record, .. }| {
            self.rows.get(app).is_some_and(|row| row.value.deployment == record.id)
        });
    }

    pub(super) fn apps(&self) -> impl Iterator<Item = &String> {
        self.rows.keys()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Deployment> {
        self.records.values().map(|watched| &watched.record)
    }

    /// Drop the records of an earlier term.
    pub(super) fn clear_records(&mut self) {
        self.records.clear();
    }

    /// Read the deployments of new watches.
    pub(super) fn read_records(&mut self, controller: &Controller) {
        for (app, row) in &self.rows {
            if !self.records.contains_key(app)
                && let Ok(found) = controller.deployment(row.value.deployment.as_str())
            {
                let was_worse = found.value.progress.verdict.as_ref().is_some_and(|one| one.outcome == Outcome::Worse);
                self.records
                    .insert(app.clone(), Watched { record: found.value, written_at: os::clock::now(), was_worse });
            }
        }
    }

    /// Start the rollbacks that are due, and end the watches whose time is over. Whatever fails is done again at the next look.
    pub(super) fn look(&mut self, controller: &Arc<Controller>, mirror: &Mirror, inspections: &Inspections) {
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
            let is_over = os::clock::wall().unix_millis() >= row.value.until_ms;
            let Some(Watched { record, written_at, was_worse }) = self.records.get_mut(app) else {
                if is_over {
                    record_verdict(controller, row, None);
                }
                continue;
            };
            // The stored warning may be that of an earlier leader.
            let stored = record.progress.verdict.as_ref().and_then(|verdict| verdict.rollback_warning.clone());
            let rollback_warning = inspections.rollback_warning(&record.id).or(stored);
            let (reason, finding) = match (assess(mirror, inspections, row, record), &rollback_warning) {
                ((Some(reason), _), Some(warning)) => (None, Some(Finding::Worse(format!("{reason}; {warning}")))),
                (assessed, _) => assessed,
            };
            if !is_over && let Some(reason) = reason {
                let (controller, row, record) = (Arc::clone(controller), row.clone(), record.clone());
                let thread = os::thread::spawn("roll-back", move || roll_back(&controller, &row, record, &reason));
                self.undoing.extend(thread.ok().map(|thread| (app.clone(), thread)));
                continue;
            }
            // A controller of an earlier release has begun this watch.
            let Some(before) = record.progress.verdict.clone() else {
                if is_over {
                    record_verdict(controller, row, None);
                }
                continue;
            };
            let finding = finding.as_ref().filter(|finding| !(*was_worse && matches!(finding, Finding::Good(_))));
            let until_ms = if is_over { None } else { Some(row.value.until_ms) };
            let verdict = Verdict { until_ms, rollback_warning, ..updated(&before, finding) };
            let is_stale = verdict != before && now.since(*written_at) >= REFRESH_INTERVAL;
            if (is_over || is_stale || verdict.outcome != before.outcome)
                && record_verdict(controller, row, Some(&verdict))
            {
                (record.progress.verdict, *written_at) = (Some(verdict), now);
            }
        }
    }
}

/// The reason to undo a deployment, if there is one, and the finding about its jobs or else its requests.
fn assess(
    mirror: &Mirror,
    inspections: &Inspections,
    row: &Row<Watch>,
    record: &Deployment,
) -> (Option<Reason>, Option<Finding>) {
    let mut failures = Vec::from_iter(mirror.ended_unasked(record, row.revision));
    failures.sort_by_key(|(revision, _)| *revision);
    let failures =
        if row.value.may_exit { Vec::new() } else { Vec::from_iter(failures.into_iter().map(|(_, one)| one)) };
    let wanted = mirror.wanted(record);
    let finding = inspections.finding(&record.id).cloned();
    if let Some(reason) = keeps_crashing(&wanted, &failures) {
        return (Some(reason), finding);
    }
    match (&finding, has_crashed_again(&wanted, &failures).or_else(|| keeps_exiting(&wanted, &failures))) {
        (Some(Finding::Broken(summary, job)), _) => {
            (Some(Reason::Worse { summary: summary.clone(), job: job.clone() }), finding)
        }
        (_, Some(reason)) if !record.rollout.accept_worse => (None, Some(Finding::Worse(reason.to_string()))),
        _ => (None, finding),
    }
}

/// The verdict after a finding. One that has too few requests, as after a change of the leader, leaves an earlier result.
fn updated(before: &Verdict, finding: Option<&Finding>) -> Verdict {
    let (outcome, summary) = match finding {
        Some(Finding::Good(summary)) => (Outcome::Good, summary),
        Some(Finding::Worse(summary) | Finding::Broken(summary, _)) => (Outcome::Worse, summary),
        Some(Finding::NotJudged(summary)) if before.outcome == Outcome::NotJudged => (Outcome::NotJudged, summary),
        Some(Finding::Unclear(summary)) if before.outcome < Outcome::Worse => (Outcome::NotJudged, summary),
        Some(Finding::NotJudged(_) | Finding::Unclear(_)) | None => (before.outcome, &before.summary),
    };
    Verdict { outcome, summary: summary.clone(), ..before.clone() }
}

/// Write the verdict of a watch, and end the watch unless the verdict is open. Returns whether that was done.
fn record_verdict(controller: &Controller, row: &Row<Watch>, verdict: Option<&Verdict>) -> bool {
    let written = controller.writer.commit(By::Platform, || Ok((with_verdict(controller, row, verdict)?, ())));
    if let Err(error) = &written {
        log::debug!(app:% = row.id, error:% = error; "failed to record a verdict; retrying");
    }
    written.is_ok()
}

fn with_verdict(controller: &Controller, row: &Row<Watch>, verdict: Option<&Verdict>) -> Result<Change, ApiError> {
    let Some(mut change) = undo::while_watched(controller, row)? else { return Ok(Change::new()) };
    if verdict.is_none_or(|verdict| verdict.until_ms.is_none()) {
        change = change.with(|txn| txn.delete(&WATCHED_DEPLOYMENTS.key(&[&row.id])));
    }
    let stored = DEPLOYMENTS.get(&controller.store, &[row.value.deployment.as_str()])?;
    let Some((Row { value: mut record, .. }, verdict)) = stored.zip(verdict) else { return Ok(change) };
    let before = record.progress.verdict.replace(verdict.clone()).unwrap_or_default();
    // Clients that follow events take each one with the status `complete` for a deployment.
    if verdict.outcome == Outcome::Worse && before.outcome != Outcome::Worse {
        return Ok(tell(change, &record));
    }
    Ok(change.with(|txn| DEPLOYMENTS.put_in(txn, &[record.id.as_str()], &record)))
}

fn roll_back(controller: &Controller, row: &Row<Watch>, failed: Deployment, reason: &Reason) {
    let (id, before) = (failed.id.clone(), failed.progress.verdict.clone());
    let obstacle = match undo::run(controller, row, failed, reason) {
        Ok(None) => return log::warn!(deployment:% = id, reason:% = reason; "a deployed release has failed"),
        Ok(Some(obstacle)) => obstacle.to_owned(),
        // Another deployment is under way, and ends the watch if it succeeds.
        Err(error) if error.retryable || error.code == Code::Conflict => return,
        Err(error) => error.message,
    };
    log::warn!(deployment:% = id, obstacle:% = obstacle; "a release that has failed cannot be rolled back");
    let summary = format!("{reason}; it was not rolled back, because {obstacle}");
    let verdict = before.map(|before| Verdict { outcome: Outcome::Worse, summary, until_ms: None, ..before });
    record_verdict(controller, row, verdict.as_ref());
}
