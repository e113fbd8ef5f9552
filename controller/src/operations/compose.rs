//! Runs `up` or `down` of a Compose project. `controller_core::compose` decides the steps.
//!
//! A project has one run at a time, and a new one replaces it. Each step is planned from the store, so a step whose record was not
//! written is not taken twice.

pub(crate) mod accounts;
pub(crate) mod automatic;
mod commands;
mod copy;
pub(crate) mod declared;
mod down;
pub(crate) mod execute;
pub(crate) mod harms;
mod homes;
pub(crate) mod items;
pub(crate) mod observe;
mod outcome;
mod progress;
pub(super) mod secrets;
pub(crate) mod status;
pub(crate) mod stored;
mod up;
mod wait;

use std::time::Duration;

use api::controller::{ComposeRun, ComposeWork};
use api::objects::COMPOSE_RUNS;
use os::clock::WallTime;
use store_client::table::{Row, Table};
use store_client::{Repeat, Txn};
use types::app::App;
use types::compose::META_PROJECT;
use types::operation::Operation as Listed;
use types::{ApiError, Code};

use self::progress::Progress;
use super::runner::{Open, Operation, Retries, State};
use crate::records::change::Change;
use crate::records::inputs;
use crate::records::state::Controller;

/// The time beyond its deadline after which a run that no leader has continued is given up. It is generous, as clocks may differ.
const SILENCE_MS_MAX: u64 = 3_600_000;

#[derive(Default)]
pub(super) struct Compose {
    /// The id of the run that the other fields are about.
    id: String,
    retries: Retries,
    up: up::Memory,
}

/// Write a project's record, unless it has changed since `earlier`. Returns whether it was written.
pub(crate) fn put(
    controller: &Controller,
    project: &str,
    earlier: Option<&Row<ComposeRun>>,
    run: &ComposeRun,
) -> Result<bool, ApiError> {
    let mut txn = Txn::new().if_unchanged(&COMPOSE_RUNS.key(&[project]), earlier.map_or(0, |row| row.revision));
    let run = &ComposeRun { written_ms: os::clock::wall().unix_millis(), ..run.clone() };
    if let Some(ComposeRun { work: ComposeWork::Up(up), .. }) = earlier.map(|row| &row.value)
        && (run.ended_ms.is_some() || !matches!(&run.work, ComposeWork::Up(new) if new.input == up.input))
    {
        txn = inputs::delete(txn, &up.input);
    }
    Ok(controller.store.txn(COMPOSE_RUNS.put_in(txn, &[project], run), Repeat::Harmless)?.succeeded)
}

impl Operation for Compose {
    type Record = ComposeRun;

    const NAME: &'static str = "compose";
    const TABLE: Table<ComposeRun> = COMPOSE_RUNS;

    fn state(run: &ComposeRun) -> State {
        run.ended_ms.map_or(State::Open, |ms| State::Ended(WallTime::from_unix_millis(ms)))
    }

    fn resume(_: &Controller, row: &Row<ComposeRun>) -> Result<Compose, ApiError> {
        Ok(Compose { id: row.value.id.clone(), ..Compose::default() })
    }

    fn step(&mut self, controller: &Controller, row: &Row<ComposeRun>) -> Result<Duration, ApiError> {
        if self.id != row.value.id {
            *self = Compose::resume(controller, row)?;
        }
        let caller = inputs::caller(&row.value.author);
        let mut run = row.value.clone();
        // A controller of an earlier release may have led meanwhile, and users have moved on.
        let due_ms = run.wait.as_ref().map_or(run.written_ms, |(_, deadline_ms)| *deadline_ms);
        if os::clock::wall().unix_millis() > due_ms + SILENCE_MS_MAX {
            run.failure = Some(ApiError::new(Code::Conflict, "the run has lapsed").hint("run the command again"));
            Progress(&mut run).end();
            return put(controller, &row.id, Some(row), &run).map(|_| Duration::ZERO);
        }
        let mut work = run.work.clone();
        let mut progress = Progress(&mut run);
        let outcome = match &mut work {
            ComposeWork::Up(up) => up::step(controller, &caller, &row.id, up, &mut self.up, &mut progress),
            ComposeWork::Down(down) => down::step(controller, &caller, &row.id, down, &mut progress),
        };
        let delay = match (self.retries.judge(outcome)?, &mut work) {
            (Ok(delay), _) => delay,
            (Err(error), ComposeWork::Up(up)) => up::fail(up, &mut progress, error),
            (Err(error), ComposeWork::Down(_)) => {
                progress.0.failure = Some(error);
                progress.end()
            }
        };
        run.work = work;
        if run != row.value {
            put(controller, &row.id, Some(row), &run)?;
        }
        Ok(delay)
    }

    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let project =
            app.meta.get(META_PROJECT).filter(|name| controller_core::compose::is_member(name, app).is_some());
        let row = project.map(|name| COMPOSE_RUNS.get(&controller.store, &[name])).transpose()?.flatten();
        let describe = |row: Row<ComposeRun>| {
            let run = &row.value;
            let verb = if matches!(run.work, ComposeWork::Up(_)) { "up" } else { "down" };
            let undoing = if run.failure.is_some() { ": undoing it" } else { "" };
            let listed = Listed {
                id: run.id.clone(),
                summary: format!("compose {verb} of project {}{undoing}", row.id),
                created_by: run.author.name.clone(),
                deadline: run.wait.as_ref().map(|(_, ms)| WallTime::from_unix_millis(*ms).to_string()),
                can_cancel: run.failure.is_none(),
                ..Listed::default()
            };
            (row, listed)
        };
        Ok(row.filter(|row| row.value.ended_ms.is_none()).map(describe).into_iter().collect())
    }

    /// A deployment that is switching its services is undone. Any other run takes no further step.
    fn cancel(_: &Controller, row: &Row<ComposeRun>, cause: ApiError) -> Result<Change, ApiError> {
        let mut run = row.value.clone();
        let mut work = run.work.clone();
        let mut progress = Progress(&mut run);
        let is_undone = matches!(&work, ComposeWork::Up(up) if !up.baseline.is_empty());
        let cause = cause.hint(if is_undone {
            "the same command deploys it again"
        } else {
            "the steps so far remain; the same command finishes the rest"
        });
        let mut txn = Txn::new().if_unchanged(&COMPOSE_RUNS.key(&[&row.id]), row.revision);
        if let ComposeWork::Up(up) = &mut work {
            up::fail(up, &mut progress, cause);
            if run.ended_ms.is_some() {
                txn = inputs::delete(txn, &up.input);
            }
        } else {
            progress.0.failure = Some(cause);
            progress.end();
        }
        run.work = work;
        Ok(Change::new().with(|_| COMPOSE_RUNS.put_in(txn, &[&row.id], &run)))
    }
}
