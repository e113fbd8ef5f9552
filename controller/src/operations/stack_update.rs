//! Carries out a stack update: new layers, then apps, datastores and hosts, one at a time.
//! [`controller_core::stack_update`] decides, and each step begins in the transaction that records it.

mod gate;
mod layers;
mod rebase;
mod reboot;

use std::time::Duration;

use api::objects::{APPS, LATEST, stack_generation};
use api::stack_updates::{self, UPDATES};
use controller_core::stack_update::{self as core, Action, Progress, Seen};
use store_client::table::{Row, Table};
use types::ApiError;
use types::app::App;
use types::stack_update::{StackCheck, StackUpdate, StepKind, StepState, listed};

use super::runner::{Open, Operation, Retries, State};
use crate::changes::stack::{self, check, outdated, update};
use crate::records::change::{By, Change, json};
use crate::records::state::Controller;

const POLL: Duration = Duration::from_secs(1);

/// The age up to which a requested update takes the check that its plan was shown from.
const CHECK_AGE_MS_MAX: u64 = 10 * 60_000;

#[derive(Default)]
pub(super) struct Update {
    layers: layers::Builder,
    retries: Retries,
}

impl Operation for Update {
    type Record = StackUpdate;

    const NAME: &'static str = "stack-update";
    const TABLE: Table<StackUpdate> = UPDATES;

    /// The record stays until the next update replaces it.
    fn state(record: &StackUpdate) -> State {
        if record.ended_ms.is_some() { State::Idle } else { State::Open }
    }

    fn resume(_: &Controller, _: &Row<StackUpdate>) -> Result<Update, ApiError> {
        Ok(Update::default())
    }

    fn step(&mut self, controller: &Controller, row: &Row<StackUpdate>) -> Result<Duration, ApiError> {
        let outcome = if row.value.planned_ms.is_some() { self.act(controller, row) } else { plan(controller, row) };
        match outcome {
            // A host that reboots may take the store's quorum with it, so these are retried for as long as they last.
            Err(error) if error.retryable => Err(error),
            Err(error) => give_up(controller, row, &error).map(|()| Duration::ZERO),
            Ok(delay) => Ok(delay),
        }
    }

    /// It belongs to the cluster. An app sees its part as a deployment.
    fn of_app(_: &Controller, _: &App) -> Result<Open<Self>, ApiError> {
        Ok(Vec::new())
    }
}

impl Update {
    fn act(&mut self, controller: &Controller, row: &Row<StackUpdate>) -> Result<Duration, ApiError> {
        let update = &row.value;
        let seen = self.observe(controller, update)?;
        match core::next(update, &seen) {
            Action::Wait => return Ok(POLL),
            Action::Record(new) => record(controller, row, &new, Ok)?,
            Action::Begin(index, new) => self.begin(controller, row, index, *new)?,
            Action::Reboot(index) => {
                reboot::request(controller, &update.steps[index]);
                return Ok(POLL);
            }
            Action::RollBack(index) => rebase::roll_back(controller, update, index)?,
            Action::End(new) => end(controller, row, *new)?,
        }
        Ok(Duration::ZERO)
    }

    fn observe(&mut self, controller: &Controller, update: &StackUpdate) -> Result<Seen, ApiError> {
        let mut seen = Seen { verdicts: rebase::verdicts(controller, update)?, ..Seen::default() };
        if let Some(index) = core::current(update).filter(|_| seen.verdicts.is_empty()) {
            let step = &update.steps[index];
            seen.progress = Some(match (step.kind, step.state) {
                (StepKind::Layers | StepKind::Builds, StepState::Pending) => Progress::Ready { interrupts: None },
                (StepKind::Layers, _) => self.layers.advance(controller, update)?,
                (StepKind::Builds, _) => layers::switch(controller, update)?,
                (StepKind::App | StepKind::Datastore, _) => rebase::progress(controller, update, index)?,
                (StepKind::Host, _) => reboot::progress(controller, step)?,
            });
            // Last, so that it is as recent as possible when a host is told to reboot.
            let is_decisive =
                matches!(seen.progress, Some(Progress::Ready { .. } | Progress::Succeeded { .. } | Progress::Busy(_)));
            if core::is_gated(step) && is_decisive {
                seen.obstacle = gate::obstacle(controller, step)?;
            }
        }
        seen.now_ms = os::clock::wall().unix_millis();
        Ok(seen)
    }

    fn begin(
        &mut self,
        controller: &Controller,
        row: &Row<StackUpdate>,
        index: usize,
        mut new: StackUpdate,
    ) -> Result<(), ApiError> {
        log::info!(step = new.steps[index].title(); "a step of the stack update begins");
        let begun = match new.steps[index].kind {
            StepKind::Layers | StepKind::Builds => record(controller, row, &new, Ok),
            StepKind::Host => reboot::boot(controller, &new.steps[index]).and_then(|boot| {
                new.steps[index].boot = boot;
                record(controller, row, &new, |change| reboot::drain(controller, change, &new.steps[index]))
            }),
            StepKind::App | StepKind::Datastore => rebase::prepare(controller, &new, index).and_then(|prepared| {
                record(controller, row, &new, |change| prepared.deploy(controller, change, &new, index))
            }),
        };
        // A refusal has changed nothing, and concerns this object alone.
        let Err(refusal) = self.retries.judge(begun)? else { return Ok(()) };
        let now_ms = os::clock::wall().unix_millis();
        let new = core::with_state(&row.value, index, (StepState::LeftOut, refusal.message), now_ms);
        record(controller, row, &new, Ok)
    }
}

/// Replace the record together with the writes of `add`, unless it has changed. A host whose step is over takes jobs again.
fn record(
    controller: &Controller,
    row: &Row<StackUpdate>,
    new: &StackUpdate,
    add: impl Fn(Change) -> Result<Change, ApiError>,
) -> Result<(), ApiError> {
    let has_host = |state: StepState| matches!(state, StepState::Running | StepState::Rebooting);
    let written = controller.writer.commit(By::Platform, || {
        if UPDATES.get(&controller.store, &[LATEST])?.is_none_or(|now| now.revision != row.revision) {
            return Ok((Change::new(), ()));
        }
        let mut change = add(update::put(Change::new(), Some(row), new))?;
        for (before, after) in row.value.steps.iter().zip(&new.steps) {
            if before.kind == StepKind::Host && has_host(before.state) && !has_host(after.state) {
                change = reboot::undrain(controller, change, before)?;
            }
        }
        Ok((change, ()))
    });
    written.map(drop)
}

fn plan(controller: &Controller, row: &Row<StackUpdate>) -> Result<Duration, ApiError> {
    let mut new = row.value.clone();
    if new.error.is_none() {
        let age_ms = new.began_ms.saturating_sub(stack_updates::check(&controller.store)?.checked_ms);
        if new.is_scheduled || age_ms > CHECK_AGE_MS_MAX {
            check::run(controller)?;
        }
        let report = outdated::report(controller, new.allows_downtime)?;
        new.warnings = unknown(&report.check.unknown);
        new.postponed = report.postponed;
        new.steps = report.plan;
        if new.is_scheduled
            && let Some(why) = outdated::hold(controller, &new)?
        {
            core::leave_out_layers(&mut new.steps, &why);
        }
        if new.steps.iter().any(|step| step.kind == StepKind::Layers && step.state == StepState::Pending) {
            new.generation = os::clock::wall().unix_millis().max(stack_generation(&controller.store)? + 1);
        }
    }
    new.planned_ms = Some(os::clock::wall().unix_millis());
    record(controller, row, &new, Ok).map(|()| Duration::ZERO)
}

fn unknown(reasons: &[String]) -> Vec<String> {
    reasons.iter().map(|reason| format!("it is unknown whether all layers are up to date: {reason}")).collect()
}

/// Check that the new layers have what they were built for, and send the message.
fn end(controller: &Controller, row: &Row<StackUpdate>, mut new: StackUpdate) -> Result<(), ApiError> {
    if new.generation > stack_generation(&controller.store)? {
        stack::abandon(controller, new.generation)?;
    } else if new.generation != 0 && !new.is_cancelled {
        let last_step_ms = new.steps.iter().map(|step| step.since_ms).max().unwrap_or_default();
        let mut check = stack_updates::check(&controller.store)?;
        if check.checked_ms < last_step_ms {
            check = check::run(controller)?;
        }
        new.warnings = unknown(&check.unknown);
        for layer in check.layers.iter().filter(|layer| layer.found.generation == new.generation) {
            if layer.found.has_security_update() {
                new.warnings.push(format!("a new layer has security updates already: {}", layer.describe()));
            }
        }
        let names = outdated_again(controller, &new, &check)?;
        if !names.is_empty() {
            new.warnings.push(format!(
                "a push or a rollback during the update has put {} on the earlier layers; \
                 `slipway stack update --all` rebases that",
                listed(&names)
            ));
        }
    }
    finish(controller, row, new)
}

/// The apps with outdated layers of an earlier generation, except those that the update has left out or postponed.
fn outdated_again(controller: &Controller, update: &StackUpdate, check: &StackCheck) -> Result<Vec<String>, ApiError> {
    let mut names = Vec::new();
    for app in APPS.select(&controller.store, |row| Some(row.value).filter(|app| !app.is_system()))? {
        let was_expected = match update.steps.iter().find(|step| step.id == app.id.as_str()) {
            Some(step) => step.state == StepState::Done,
            None => update.postponed == 0 && app.preview.is_none(),
        };
        if !was_expected || app.datastore().is_some() {
            continue;
        }
        let layers = outdated::stack_layers(&outdated::artifacts(controller, &app)?);
        if check.outdated(&layers).any(|layer| layer.found.generation < update.generation) {
            names.push(app.name.to_string());
        }
    }
    names.sort();
    Ok(names)
}

/// End an update that an unexpected error keeps from going on.
fn give_up(controller: &Controller, row: &Row<StackUpdate>, error: &ApiError) -> Result<(), ApiError> {
    let mut new = StackUpdate { waiting: None, ..row.value.clone() };
    new.error.get_or_insert_with(|| error.message.clone());
    for step in &mut new.steps {
        if !matches!(step.state, StepState::Done | StepState::Unneeded | StepState::LeftOut | StepState::Failed) {
            step.state = StepState::Unfinished;
        }
    }
    finish(controller, row, new)
}

fn finish(controller: &Controller, row: &Row<StackUpdate>, mut new: StackUpdate) -> Result<(), ApiError> {
    if new.postponed > 0 {
        new.warnings.push(outdated::postponement(new.postponed));
    }
    if let Some(suspect) = rebase::suspect(controller, &new)? {
        new.suspect = Some(suspect);
    }
    new.ended_ms = Some(os::clock::wall().unix_millis());
    let summary = new.summary();
    log::info!(outcome = summary.title; "the stack update has ended");
    record(controller, row, &new, |change| Ok(change.tell(None, StackUpdate::EVENT, &new.id, json(&summary))))
}
