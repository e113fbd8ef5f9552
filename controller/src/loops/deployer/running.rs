//! One deployment in progress: feeds observations to its state machine and executes the effects.

use std::mem::take;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use controller_core::deployment::{Command, Counts, Deployer as Moves, Effect, Event, Observed, Reason, Report, Side};
use stdx::{Instant, Machine};
use store_client::table::Row;
use types::app::{Deployment, DeploymentStatus};
use types::rollout::CommandState;
use types::verdict::Verdict;
use types::{ApiError, Code, DeploymentId};

use super::log_tail::{self, LogTail};
use super::mirror::Mirror;
use super::routers::Routers;
use super::stray_data::{self, Search};
use super::{AGAIN, Message, execute};
use crate::records::deployments;
use crate::records::state::Controller;

/// Effects in a row of one deployment before the others have their turn.
const STEPS_MAX: u32 = 16;

/// Delay before a waiting deployment records the cause. Most waits are shorter.
const NOTE_FIRST: Duration = Duration::from_secs(1);

/// How often the record of one that waits is written: so much of its time is lost at most with a controller.
const NOTE_EVERY: Duration = Duration::from_secs(5);

/// A deployment under way.
pub(super) struct Running {
    pub(super) record: Deployment,
    subject: execute::Subject,
    machine: Moves,
    /// The row that names it the active one. Ends of jobs before it was made are not its failures, however long it had waited; it is
    /// written again when somebody changes the deployment.
    pub(super) active: Row<DeploymentId>,
    /// The last lines of the job that it goes back for.
    words: LogTail,
    /// Whether the first job that failed in its warm-up seems to have met an old one. The answer is there before the last failure.
    conflict: Option<Arc<OnceLock<bool>>>,
    /// The search for data that the old jobs would take with them.
    pub(super) search: Search,
    /// The cell's revision that the machine must see before it is asked again.
    blind_until: u64,
    pub(super) retry_at: Option<Instant>,
    /// When the times in the record were true.
    timed_at: Instant,
    /// When the record is to be written if it still waits then.
    note_at: Instant,
}

/// The deployer's view of the cluster, and the controller of its term.
pub(super) struct Context<'a> {
    pub(super) controller: &'a Arc<Controller>,
    pub(super) mirror: &'a Mirror,
    pub(super) routers: &'a Routers,
    /// The revision at which its leadership began.
    /// The channel for results of background requests.
    pub(super) tell: &'a SyncSender<Message>,
}

/// The author of the pause after a release command.
const PAUSED_BY_PROJECT: &str = "the deployment of its project";

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl Running {
    /// A deployment as the store has it: whoever led before may have been anywhere within it.
    pub(super) fn load(controller: &Controller, active: &Row<DeploymentId>) -> Result<Running, ApiError> {
        let record = controller.deployment(active.value.as_str())?.value;
        let subject = execute::Subject::load(controller, &record)?;
        let order = deployments::order(&subject.app, &record, &subject.new.0, &subject.new.1);
        let machine = match record.status {
            DeploymentStatus::RollingBack => Moves::going_back(order, record.error.clone().unwrap_or_default()),
            _ => Moves::new(order),
        };
        log::info!(deployment:% = record.id, status:? = record.status; "deployment adopted");
        let now = os::clock::now();
        Ok(Running {
            // What was changed just before must be seen first.
            blind_until: execute::cell_revision(controller, &record)?,
            record,
            subject,
            machine,
            active: active.clone(),
            words: LogTail::None,
            conflict: None,
            search: Search::NotBegun,
            retry_at: None,
            timed_at: now,
            note_at: now.after(NOTE_FIRST),
        })
    }

    /// Whether nothing more will come of it.
    pub(super) fn ended(&self) -> bool {
        self.machine.ended()
    }

    /// When it is to be looked at though nothing happens.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.retry_at.or_else(|| self.machine.deadline())
    }

    /// Take note of the last lines of the job that it goes back for.
    pub(super) fn hear(&mut self, text: String) {
        self.words = if self.record.error.as_ref() == Some(&text) { LogTail::None } else { LogTail::Received(text) };
        self.retry_at = None;
    }

    /// How long the step under way and all of it have lasted.
    fn ages(&self, now: Instant) -> (Duration, Duration) {
        let progress = &self.record.progress;
        let more = if progress.paused_by.is_some() { Duration::ZERO } else { now.since(self.timed_at) };
        (Duration::from_millis(progress.step_ms) + more, Duration::from_millis(progress.all_ms) + more)
    }

    fn observe(&self, context: &Context<'_>, now: Instant) -> Observed {
        let mut observed = context.mirror.observe(context.routers, &self.record, self.active.created);
        (observed.step, observed.all) = self.ages(now);
        observed.suspects_conflict = self.conflict.as_ref().is_some_and(|found| found.get() == Some(&true));
        observed
    }

    /// Execute the effects that are due. Failed ones are retried later.
    pub(super) fn go_on(&mut self, context: &Context<'_>) {
        let Err(error) = self.step(context) else { return };
        log::debug!(deployment:% = self.record.id, error:% = error; "deployment step failed; retrying");
        // The machine assumed that its effect succeeded, so reload it from the store.
        match Running::load(context.controller, &self.active) {
            Ok(fresh) => {
                let (words, search) = (take(&mut self.words), take(&mut self.search));
                *self = Running { words, search, conflict: self.conflict.take(), ..fresh };
            }
            Err(error) => log::warn!(error:% = error; "deployment not read"),
        }
        if !error.retryable && error.code != Code::Conflict {
            self.refused(context, &error);
        }
        self.retry_at = Some(os::clock::now().after(AGAIN));
    }

    /// Roll back, because the release is broken. If that is not recorded, the verdict is repeated.
    pub(super) fn withdraw(&mut self, context: &Context<'_>, reason: Reason) {
        let (mut effects, now) = (Vec::new(), os::clock::now());
        let (observed, before) = (self.observe(context, now), self.machine.clone());
        self.machine.handle(now, Event::Withdraw(reason), &mut effects);
        if let Err(error) = effects.into_iter().try_for_each(|effect| self.execute(context, &observed, effect)) {
            log::warn!(deployment:% = self.record.id, error:% = error; "failed to withdraw a release; retrying");
            self.machine = before;
        }
    }

    /// A step that can never be done must not be tried for ever.
    fn refused(&mut self, context: &Context<'_>, error: &ApiError) {
        let (mut effects, now) = (Vec::new(), os::clock::now());
        let observed = self.observe(context, now);
        self.machine.handle(now, Event::Abort { by: format!("the controller: {error}") }, &mut effects);
        for effect in effects {
            if let Err(error) = self.execute(context, &observed, effect) {
                log::warn!(deployment:% = self.record.id, error:% = error; "failed to roll back a deployment; retrying");
            }
        }
    }

    /// Feed observations to the machine and execute its effects until it waits.
    fn step(&mut self, context: &Context<'_>) -> Result<(), ApiError> {
        if let LogTail::Received(text) = &self.words {
            let mut after = self.record.clone();
            // A job that reports an error has no problem with its port.
            if self.record.error.as_ref().is_some_and(|before| !text.starts_with(before)) {
                after.progress.advice.clear();
            }
            after.error = Some(text.clone());
            self.act(context).note(&after)?;
            (self.record, self.words) = (after, LogTail::None);
        }
        for _ in 0..STEPS_MAX {
            if !context.mirror.caught_up(self.blind_until) {
                return Ok(());
            }
            if matches!(self.search, Search::NotBegun) {
                self.search = stray_data::begin(context, &self.subject, &self.record);
            }
            let now = os::clock::now();
            let observed = self.observe(context, now);
            if self.pause_after_command(context, &observed)? {
                continue;
            }
            let warms_up = &self.record.progress.warms_up;
            if let Some(failure) = observed.failures.iter().find(|one| warms_up.contains(&one.process_type)) {
                self.conflict
                    .get_or_insert_with(|| log_tail::look_for_conflict(context, &self.record, failure.job.clone()));
            }
            let mut effects = Vec::new();
            self.machine.handle(now, Event::Observed(observed.clone()), &mut effects);
            let acts = effects.iter().any(Effect::acts);
            for effect in effects {
                self.execute(context, &observed, effect)?;
            }
            if !acts || self.ended() || self.retry_at.is_some() {
                break;
            }
        }
        self.note(context)
    }

    /// Pause a deployment that is part of a project's, once its release command has succeeded. Returns whether it did.
    fn pause_after_command(&mut self, context: &Context<'_>, observed: &Observed) -> Result<bool, ApiError> {
        let progress = &self.record.progress;
        let has_passed = matches!(observed.command, Command::Over)
            && progress.command.as_ref().is_some_and(|command| command.state == CommandState::Asked);
        if progress.awaits.is_none() || !has_passed || self.record.status == DeploymentStatus::RollingBack {
            return Ok(false);
        }
        let mut after = self.record.clone();
        let progress = &mut after.progress;
        progress.command.iter_mut().for_each(|command| command.state = CommandState::Done);
        (progress.step_ms, progress.all_ms, progress.waiting) = (0, millis(observed.all), None);
        progress.paused_by.get_or_insert_with(|| PAUSED_BY_PROJECT.to_owned());
        progress.end(os::clock::wall().unix_millis());
        self.act(context).note(&after)?;
        (self.record, self.timed_at) = (after, os::clock::now());
        Ok(true)
    }

    fn act<'a>(&'a self, context: &Context<'a>) -> execute::Act<'a> {
        let Context { controller, .. } = *context;
        execute::Act { controller, subject: &self.subject, before: &self.record, active: self.active.revision }
    }

    fn execute(&mut self, context: &Context<'_>, observed: &Observed, effect: Effect) -> Result<(), ApiError> {
        let mut after = self.stepped(observed, &effect);
        if let Effect::SetFormations { old, .. } = &effect
            && observed.old.wanted.iter().any(|(kind, count)| old.get(kind) < Some(count))
        {
            match &self.search {
                // The machine derives the same step again.
                Search::Awaited(until) if os::clock::now() < *until => {
                    self.retry_at = Some(*until);
                    return Ok(());
                }
                Search::Done(warnings) => {
                    let new = warnings.iter().filter(|warning| !self.record.progress.notes.contains(warning));
                    after.progress.notes.extend(new.cloned());
                }
                Search::NotBegun | Search::Awaited(_) => {}
            }
        }
        let act = self.act(context);
        let after = match effect {
            Effect::Wait(waiting) => {
                log::info!(deployment:% = self.record.id, on:% = waiting; "deployment waits");
                return Ok(());
            }
            Effect::GiveUp(waiting) => {
                log::warn!(deployment:% = self.record.id, on:% = waiting; "deployment stopped waiting");
                return Ok(());
            }
            Effect::SetFormations { old, new } => {
                let seen = context.mirror.formation_revisions(&self.record);
                // A formation that stays as it is need not be written: with large environments two of them are too much for one change.
                let changed = |side: &Side, counts: &Counts| {
                    let wanted = counts.iter().filter(|(_, count)| **count > 0);
                    side.wanted.is_empty() || !side.wanted.iter().eq(wanted)
                };
                let counts =
                    (changed(&observed.old, &old).then_some(&old), changed(&observed.new, &new).then_some(&new));
                let (after, revision) = act.set_formations(after, seen, counts)?;
                self.blind_until = revision;
                after
            }
            Effect::RunCommand => {
                let (after, revision) = act.run_command(after)?;
                self.blind_until = revision;
                after
            }
            Effect::StopCommand => {
                self.blind_until = act.stop_command()?;
                return Ok(());
            }
            Effect::SetShare(share) => act.set_share(after, share)?,
            Effect::Rollback(reason) => {
                let job = reason.job().cloned().or_else(|| context.mirror.any_job(&self.record));
                let after = act.roll_back(after, &reason.fault().stamp(&reason.to_string()))?;
                self.words = job.map_or(LogTail::None, |job| log_tail::ask(context, &after, job));
                after
            }
            Effect::Finish => {
                let ports = context.mirror.chosen_ports(&self.record);
                let ports = ports.into_iter().map(|(kind, port)| (kind.clone(), port)).collect();
                act.finish(self.with_notes(context, after), &ports, None)?
            }
            Effect::LeaveRunning(reason) => act.finish(after, &[].into(), Some(reason.to_string()))?,
            Effect::Fail(_) if self.words.awaited().is_some() => {
                // Who hears that it failed is to read why. Its machine comes to the same end again.
                self.retry_at = self.words.awaited();
                let why = self.record.error.clone().unwrap_or_default();
                self.machine = Moves::going_back(self.machine.order().clone(), why);
                return Ok(());
            }
            Effect::Fail(_) => act.fail(after)?,
        };
        self.record = after;
        self.timed_at = os::clock::now();
        self.note_at = self.timed_at.after(NOTE_FIRST);
        Ok(())
    }

    fn with_notes(&self, context: &Context<'_>, mut after: Deployment) -> Deployment {
        let report = self.subject.report(&self.record);
        let ports = context.mirror.chosen_ports(&self.record);
        for (kind, port) in ports {
            if let Some(before) = self.subject.app.detected_ports.get(kind).filter(|before| before.port != port) {
                after
                    .progress
                    .notes
                    .push(format!("warning: {kind} received requests on port {} until now", before.port));
            }
            after.progress.notes.push(report.chosen_port(kind, port));
        }
        let answers = context.mirror.first_answers(&self.record);
        let ended = answers.iter().filter(|(_, (.., first))| !first.loops);
        after.progress.answers.extend(ended.map(|(kind, (.., first))| ((*kind).clone(), first.answer)));
        let notes = answers
            .into_iter()
            .filter_map(|(kind, (port, request, first))| report.first_answer(kind, port, request, first));
        after.progress.notes.extend(notes.chain(self.machine.gave_way().map(Report::gave_way)));
        after
    }

    /// The record as it is when another step begins.
    fn stepped(&self, observed: &Observed, effect: &Effect) -> Deployment {
        let mut after = self.record.clone();
        let progress = &mut after.progress;
        if let Effect::Rollback(reason) | Effect::LeaveRunning(reason) = effect {
            progress.advice = self.subject.report(&self.record).advice(reason);
        }
        if let Effect::Rollback(Reason::Worse { summary, .. }) = effect {
            progress.verdict = Some(Verdict::rolled_back(self.subject.new.0.version, summary.clone()));
        }
        (progress.step_ms, progress.all_ms, progress.waiting) = (0, millis(observed.all), None);
        if let (Some(command), Command::Over) = (&mut progress.command, &observed.command) {
            // Its job's record does not stay for ever.
            command.state = CommandState::Done;
        }
        if let Some(phase) = self.machine.phase(observed, effect) {
            progress.begin(&phase, os::clock::wall().unix_millis());
        }
        if matches!(effect, Effect::Fail(_)) {
            let warning = self.subject.report(&after).command_has_run();
            after.progress.notes.extend(warning);
        }
        after
    }

    /// Record the cause and duration of the current wait.
    fn note(&mut self, context: &Context<'_>) -> Result<(), ApiError> {
        let now = os::clock::now();
        let Some(waiting) = self.machine.waiting().filter(|_| now >= self.note_at && !self.ended()) else {
            return Ok(());
        };
        let mut text = waiting.to_string();
        if let Some(why) = context.mirror.blocked(&self.record) {
            text = format!("{text}: {why}");
        }
        let mut after = self.record.clone();
        let (step, all) = self.ages(now);
        (after.progress.step_ms, after.progress.all_ms) = (millis(step), millis(all));
        after.progress.waiting = Some(text);
        self.note_at = now.after(NOTE_EVERY);
        // Of one that is paused there is nothing new.
        if after == self.record {
            return Ok(());
        }
        self.act(context).note(&after)?;
        (self.record, self.timed_at) = (after, now);
        Ok(())
    }
}
