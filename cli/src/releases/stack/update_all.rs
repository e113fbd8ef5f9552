//! `stack update --all`: shows the plan of an update, starts it, and follows it.

use anyhow::{Result, bail};
use api::controller as endpoints;
use clap::Args;
use rpc::Client;
use types::stack_update::{NewStackUpdate, StackUpdate, StepState};
use types::{ApiError, Code, Fault};

use super::report;
use crate::support::context::Context;
use crate::support::follow::Follower;
use crate::support::input;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(super) struct Options {
    /// Update all that is out of date, one at a time: layers, apps, databases, and hosts that need a reboot
    #[arg(long)]
    all: bool,
    /// With --all: check the mirrors and show the plan, and change nothing
    #[arg(long, requires = "all")]
    dry_run: bool,
    /// With --all: start without asking
    #[arg(short, long, requires = "all")]
    yes: bool,
    /// With --all: this once, also interrupt what has a single copy
    #[arg(long, requires = "all")]
    allow_downtime: bool,
    /// End the running update; a deployment or a reboot that has begun continues
    #[arg(long, conflicts_with = "all")]
    cancel: bool,
}

impl Options {
    pub(super) fn is_chosen(&self) -> bool {
        self.all || self.cancel
    }
}

pub(super) fn run(context: &Context, controller: &Client, options: &Options) -> Result<()> {
    if options.cancel {
        let cancelled = controller.call(&endpoints::STACK_UPDATE_CANCEL, &[], &())?;
        return print_end(context, &follow(controller, cancelled)?);
    }
    let running = match controller.call(&endpoints::STACK_UPDATE, &[], &()) {
        Ok(latest) => Some(latest).filter(|latest| latest.ended_ms.is_none()),
        Err(error) if error.code() == Some(Code::NotFound) => None,
        Err(error) => return Err(error.into()),
    };
    let update = match running {
        Some(update) if !options.dry_run => {
            term::note(&format!("an update by {} is running already; following it", update.created_by));
            update
        }
        _ if !agree_on_plan(context, controller, options)? => return Ok(()),
        _ => {
            let new = NewStackUpdate { id: os::entropy::uuid(), allows_downtime: options.allow_downtime };
            controller.clone().repeating().call(&endpoints::STACK_UPDATE_START, &[], &new)?
        }
    };
    let update = follow(controller, update)?;
    print_end(context, &update)?;
    match update.error.as_ref().or(update.warnings.first()) {
        Some(cause) => Err(Fault::UpdateFailed.error(format!("not everything is up to date: {cause}")).into()),
        None => Ok(()),
    }
}

/// Show the plan. Returns whether it is to be carried out.
fn agree_on_plan(context: &Context, controller: &Client, options: &Options) -> Result<bool> {
    term::step("Comparing the layers with the mirrors");
    controller.clone().timeout(None).call(&endpoints::STACK_CHECK, &[], &())?;
    let query: &[_] = if options.allow_downtime { &[("downtime", "1")] } else { &[] };
    let report = controller.call_query(&endpoints::STACK_UPDATES, &[], query, &())?;
    let has_work = report.plan.iter().any(|step| step.state == StepState::Pending);
    if context.format == Format::Table {
        report::print_check(&report.check);
        report::print_plan(&report);
    } else if options.dry_run || !has_work {
        term::json(&report)?;
    }
    if let Some(reason) = report.check.unknown.first().filter(|_| options.dry_run || !has_work) {
        let error = Fault::CheckUnknown.error(format!("it is unknown whether all layers are up to date: {reason}"));
        bail!(error.hint("check that the hosts reach their mirrors"));
    }
    if !has_work {
        term::note(if report.plan.is_empty() { "nothing needs an update" } else { "all steps are left out" });
        return Ok(false);
    }
    if !options.dry_run && !options.yes && !input::offer("Carry out this plan?")? {
        let error = ApiError::new(Code::Conflict, "nothing was changed");
        bail!(error.hint("with `--yes`, the update starts without a question"));
    }
    Ok(!options.dry_run)
}

/// Print each change of a step until the update ends.
fn follow(controller: &Client, mut update: StackUpdate) -> Result<StackUpdate> {
    let follower = Follower::new(
        "the update continues: `slipway stack` shows it, and `slipway stack update --cancel` ends it".to_owned(),
    );
    let mut shown = Vec::from_iter(update.steps.iter().map(|step| step.state));
    let id = update.id.clone();
    loop {
        shown.resize(update.steps.len(), StepState::Pending);
        for (step, state) in update.steps.iter().zip(&mut shown) {
            if step.state != *state && step.state != StepState::Unfinished {
                let detail = if step.detail.is_empty() { String::new() } else { format!(": {}", step.detail) };
                term::passing_ends();
                term::note(&os::text::plain(&format!("{}: {}{detail}", step.title(), step.state.word())));
            }
            *state = step.state;
        }
        if update.ended_ms.is_some() {
            term::passing_ends();
            return Ok(update);
        }
        if let Some(what) = &update.waiting {
            term::passing(&format!("  waiting for {what}"), follower.elapsed());
        }
        update = follower.poll(|| controller.call(&endpoints::STACK_UPDATE, &[], &()))?;
        if update.id != id {
            bail!(
                Fault::Conflict.error("the update has ended, and another has begun").hint("`slipway stack` shows it")
            );
        }
    }
}

fn print_end(context: &Context, update: &StackUpdate) -> Result<()> {
    if context.format == Format::Json {
        return term::json(update);
    }
    let summary = update.summary();
    term::out(&summary.title);
    summary.lines.iter().for_each(|line| term::out(&format!("  {}", os::text::plain(line))));
    Ok(())
}
