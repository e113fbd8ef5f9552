//! Moves a database in: observes, executes the step that `controller_core::move_in` decides, and repeats.

mod creation;
mod job;
mod observe;
mod steps;

use std::time::Duration;

use api::move_in::{Outcome, Report};
use controller_core::move_in::{Job, Step, needs_job};
use stdx::Instant;
use types::move_in::Stage;
use types::{ApiError, JobId};

use self::observe::Snapshot;
use crate::changes::stray_data;
use crate::operations::runner::Retries;
use crate::records::change::wording::APP;
use crate::records::change::{By, Change};
use crate::records::resources::operation;
use crate::records::state::Controller;

/// The intervals between observations while the app is stopped, and otherwise.
const PAUSE_POLL: Duration = Duration::from_millis(25);
const POLL: Duration = Duration::from_millis(250);

/// The interval at which a job is asked for its report while the move waits for the user.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The least intervals at which progress is stored: that of a copy, and the figures of one that follows.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(30);

/// One thread's memory of a move.
pub(super) struct Mover {
    /// The last report, and the job that gave it.
    report: Option<(JobId, Report)>,
    /// The beginning of the time for which the job is silent, the move is delayed, and the new datastore makes no progress.
    heard_at: Instant,
    undelayed_at: Instant,
    progress_at: Instant,
    saved_at: Instant,
    retries: Retries,
    /// The error of the last step, which is being retried.
    error: Option<String>,
}

/// The change after which a move is undone, or stops trying to clean its source.
pub(super) fn cancel(controller: &Controller, id: &str, cause: ApiError) -> Result<Change, ApiError> {
    let Some(mut snapshot) = Snapshot::read(controller, id, &Mover::new())? else { return Ok(Change::new()) };
    if snapshot.progress.stage != Stage::Cleaning {
        return Ok(steps::give_up(snapshot, cause));
    }
    snapshot.moving.skips_cleaning = true;
    Ok(snapshot.save(Change::new()))
}

impl Mover {
    pub(super) fn new() -> Mover {
        let now = os::clock::now();
        Mover {
            report: None,
            heard_at: now,
            undelayed_at: now,
            progress_at: now,
            saved_at: now,
            retries: Retries::default(),
            error: None,
        }
    }

    /// Take a step of the operation with the row `id`, and return the delay before the next.
    pub(super) fn step(&mut self, controller: &Controller, id: &str) -> Result<Duration, ApiError> {
        self.error = None;
        let outcome = self.advance(controller, id);
        if let Err(error) = &outcome {
            self.error = Some(error.message.clone());
            Snapshot::read(controller, id, self)?.map_or(Ok(()), |now| self.save(controller, &now))?;
        }
        outcome
    }

    fn advance(&mut self, controller: &Controller, id: &str) -> Result<Duration, ApiError> {
        let Some(before) = Snapshot::read(controller, id, self)? else { return Ok(Duration::ZERO) };
        job::stop_dismissed(controller, &before)?;
        self.listen(controller, &before)?;
        let Some(seen) = Snapshot::read(controller, id, self)? else { return Ok(Duration::ZERO) };
        steps::pause_tasks(controller, &seen)?;
        let now = os::clock::now();
        let is_delayed = seen.progress.error.is_some() || seen.observed.job != Job::Working;
        if seen.progress.stage != Stage::Preparing || !is_delayed {
            self.undelayed_at = now;
        }
        if seen.progress.stage != Stage::Creating {
            self.progress_at = now;
        }
        if seen.step == Step::Wait {
            self.save(controller, &seen)?;
            let is_paused = matches!(seen.progress.stage, Stage::Stopping | Stage::Finishing | Stage::Deploying);
            return Ok(if is_paused { PAUSE_POLL } else { POLL });
        }
        let outcome = self.execute(controller, &seen);
        let outcome = match seen.step {
            // These wait for a primary, or for the store, for as long as it takes.
            Step::StartJob | Step::End | Step::GiveUp(_) | Step::Retreat(_) => Ok(outcome?),
            _ => self.retries.judge(outcome)?,
        };
        if let Err(error) = outcome {
            let is_finishing = matches!(seen.step, Step::Stop | Step::Release) && seen.moving.source.is_some();
            let undo = if is_finishing { steps::retreat } else { steps::give_up };
            self.commit(controller, &seen, |now| Ok(undo(now, error.clone())))?;
        }
        log::info!(operation = id, stage:? = seen.progress.stage, step:? = seen.step; "move of a database");
        self.heard_at = os::clock::now();
        Ok(Duration::ZERO)
    }

    /// Give the job its order, and keep its report.
    fn listen(&mut self, controller: &Controller, seen: &Snapshot) -> Result<(), ApiError> {
        let (now, progress) = (os::clock::now(), &seen.progress);
        let (Some(running), true) = (seen.running_job(), needs_job(progress.stage, progress.method)) else {
            self.heard_at = now;
            return Ok(());
        };
        let is_idle = progress.stage == Stage::Ready && !progress.finish && seen.observed.job == Job::Done;
        if is_idle && now.since(self.heard_at) < IDLE_REPORT_INTERVAL {
            return Ok(());
        }
        self.report = job::ask(controller, seen, running)?.map(|report| (running.id.clone(), report));
        if self.report.is_some() {
            self.heard_at = os::clock::now();
        }
        Ok(())
    }

    /// The state of the task of the order with this serial, if the job has reported on it.
    fn outcome(&self, job: &JobId, serial: u64) -> Option<&Outcome> {
        let (reporter, report) = self.report.as_ref()?;
        if reporter != job {
            return None;
        }
        Some(if report.serial == serial { &report.outcome } else { &Outcome::Working })
    }

    /// Store the progress, if it has changed enough.
    fn save(&mut self, controller: &Controller, seen: &Snapshot) -> Result<(), ApiError> {
        let Some(stored) = &seen.record.operation.move_in else { return Ok(()) };
        let mut but_figures = seen.progress.clone();
        (but_figures.retained_bytes, but_figures.working_ms) = (stored.retained_bytes, stored.working_ms);
        let interval =
            match (but_figures.job == stored.job && but_figures.pause_ms == stored.pause_ms, but_figures == *stored) {
                (false, _) => Duration::ZERO,
                (true, false) => SAVE_INTERVAL,
                (true, true) => IDLE_SAVE_INTERVAL,
            };
        if seen.progress != *stored && os::clock::now().since(self.saved_at) >= interval {
            controller.writer.commit(By::Platform, || {
                let now = Snapshot::read(controller, &seen.row_id, self)?;
                Ok((now.map_or_else(Change::new, |now| now.save(Change::new())), ()))
            })?;
            self.saved_at = os::clock::now();
        }
        Ok(())
    }

    fn execute(&self, controller: &Controller, seen: &Snapshot) -> Result<(), ApiError> {
        match seen.step {
            Step::Wait => Ok(()),
            Step::StartJob => {
                let prepared = job::prepare(controller, seen)?;
                self.commit(controller, seen, |now| job::request(controller, now, &prepared))
            }
            Step::Provision => {
                let made = creation::make(controller, seen)?;
                let files = stray_data::before_stopping(controller, &seen.app)?;
                self.commit(controller, seen, |now| creation::attach(controller, now, &made, &files))
            }
            Step::Enter(stage) => {
                if seen.progress.stage == Stage::Creating {
                    creation::check_space(controller, seen)?;
                }
                self.commit(controller, seen, |now| steps::enter(controller, now, stage))
            }
            Step::Stop => {
                let files = stray_data::before_stopping(controller, &seen.app)?;
                self.commit(controller, seen, |now| steps::stop(controller, now, &files))
            }
            Step::Release => self.commit(controller, seen, |now| steps::release(controller, now)),
            Step::Retreat(cause) => {
                let error = steps::explain(controller, seen, cause);
                self.commit(controller, seen, |now| Ok(steps::retreat(now, error.clone())))
            }
            Step::GiveUp(cause) => {
                let error = steps::explain(controller, seen, cause);
                self.commit(controller, seen, |now| Ok(steps::give_up(now, error.clone())))
            }
            Step::End => {
                let backup = steps::back_up(controller, seen);
                self.commit(controller, seen, |mut now| {
                    backup.iter().for_each(|note| now.note(note.clone()));
                    let stop = job::stopping(controller, &now)?;
                    Ok(steps::end(controller, now)?.with(stop))
                })
            }
        }
    }

    /// Commit a change if the stage and the next step are still those of `seen`.
    fn commit(
        &self,
        controller: &Controller,
        seen: &Snapshot,
        build: impl Fn(Snapshot) -> Result<Change, ApiError>,
    ) -> Result<(), ApiError> {
        let caller = operation::caller(&seen.record);
        let committed = controller.writer.commit(By::Caller(&caller), || {
            let now = Snapshot::read(controller, &seen.row_id, self)?;
            let now = now.filter(|now| now.moving == seen.moving && now.step == seen.step);
            let change = now.map_or_else(|| Ok(Change::new()), &build)?;
            Ok((change.described(format!("continued the move of a database into {APP}")), ()))
        });
        committed.map(drop)
    }
}
