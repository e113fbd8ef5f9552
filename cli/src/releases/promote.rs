//! `promote`: deploys the code of one app to another, with the config of that other.

use anyhow::{Result, bail};
use api::controller::{self as endpoints, CommitSummary, NewBuild, NewPromotion, Promotion};
use clap::Args;
use types::Fault;
use types::app::App;

use super::deployments::{DeployOptions, RolloutOptions};
use super::release::made;
use types::compose::home_of;

use crate::apps::compose::revisions;
use crate::data::resource::explain_old_controller;
use crate::support::context::{Context, no_app};
use crate::support::input::confirm;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// App whose current release has the code
    #[arg(long, value_name = "APP")]
    from: String,
    /// App to deploy to; default: the selected app
    #[arg(long, value_name = "APP")]
    to: Option<String>,
    /// Build the same commit with the target's config, instead of deploying the source's build
    #[arg(long, conflicts_with_all = ["queue", "replace", "no_wait", "strategy", "batch", "canary", "settle", "share_volumes"])]
    build: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    options: DeployOptions,
    #[command(flatten)]
    rollout: RolloutOptions,
}

pub(crate) fn promote(context: &Context, args: &Promote) -> Result<()> {
    let controller = context.controller()?;
    let name = args.to.clone().map_or_else(|| context.app_name(), Ok)?;
    let find = |name: &str| {
        let found = controller.call(&endpoints::APP, &[name], &());
        found.map_err(|error| if error.is_not_found() { no_app(&controller, name) } else { error.into() })
    };
    let (source, target) = (find(&args.from)?, find(&name)?);
    if let Some((from, to)) = home_of(&source).zip(home_of(&target)) {
        if args.build {
            let error = Fault::Validation.error(format!("--build does not apply to the project {to}"));
            bail!(error.hint("`slipway project up` builds its files"));
        }
        return revisions::promote(context, (from, to), args.yes, args.options.dry_run);
    }
    let id = [target.id.as_str()];
    let plan = controller.call_query(&endpoints::PROMOTION, &id, &[("from", source.name.as_str())], &());
    let plan = plan.map_err(|error| explain_old_controller(error, "promote"))?;
    if args.build && plan.commit.is_none() {
        let error = Fault::NothingToRun.error(format!("{} v{} has no commit to build", plan.from, plan.version));
        bail!(error.hint("promote it without --build"));
    }
    let is_done = plan.is_current && !args.build;
    if is_done && !args.options.dry_run {
        crate::support::barrier::await_cluster(&controller);
    }
    if context.format == Format::Json && (args.options.dry_run || is_done) {
        return term::json(&plan);
    }
    if is_done {
        term::note(&format!(
            "nothing to change: {} has the code of {} v{} already",
            target.name, plan.from, plan.version
        ));
        offer_build(&target, &plan);
        return Ok(());
    }
    describe(&target, &plan)
        .iter()
        .for_each(|line| if context.format == Format::Json { term::note(line) } else { term::out(line) });
    plan.warnings.iter().for_each(|warning| term::note(&format!("warning: {warning}")));
    if !args.build {
        offer_build(&target, &plan);
    }
    if args.options.dry_run {
        return Ok(());
    }
    if !args.yes {
        confirm(&format!("promoting {} to {}", plan.from, target.name), target.name.as_str())?;
    }
    if args.build {
        let new = NewBuild { from: Some(source.id.to_string()), commit: plan.commit, ..NewBuild::default() };
        return super::builds::start_for(context, &controller, &target, &new);
    }
    let options = args.options.with(&args.rollout);
    if options.queue
        && let Some(pending) = context.coming(&controller, &target)?
        && let Some(promoted) = context.release_at(&controller, &source, &[("values", "no")])?
        && promoted.id == plan.release
        && promoted.artifacts == pending.artifacts
    {
        return super::release::follow_pending(context, &controller, &target, &pending, &options);
    }
    // The release that was shown, even if the source has had another deployment since.
    let new = NewPromotion {
        id: os::entropy::uuid(),
        from: source.id.to_string(),
        release: plan.release.to_string(),
        how: options.how(),
    };
    let release = controller.clone().repeating().call(&endpoints::PROMOTE, &id, &new)?;
    made(context, &controller, &target, &release, &options)
}

/// Warns of values that are built into the code, with the command that avoids them.
fn offer_build(target: &App, plan: &Promotion) {
    if plan.embedded.is_empty() {
        return;
    }
    let (from, to) = (&plan.from, &target.name);
    term::note(&format!(
        "warning: the build of {from} has probably written these variables into the code, so {to} does not get its own values: {}",
        plan.embedded.join(", ")
    ));
    if plan.commit.is_some() {
        term::note(&format!(
            "`slipway promote --from {from} --to {to} --build` builds {} with the config of {to}",
            plan.code
        ));
    }
}

fn describe(target: &App, plan: &Promotion) -> Vec<String> {
    let replaces = plan.replaces.as_ref().map_or_else(|| "its first code".to_owned(), |old| format!("replaces {old}"));
    let mut lines = vec![format!("{} v{} ({}) -> {} ({replaces})", plan.from, plan.version, plan.code, target.name)];
    let line =
        |sign: char| move |one: &CommitSummary| format!("  {sign} {:.7} {} ({})", one.id, one.subject, one.author);
    match &plan.commits {
        Some(range) => {
            lines.extend(range.added.iter().map(line('+')).chain(range.removed.iter().map(line('-'))));
            lines.extend(range.is_partial.then(|| "  and possibly more".to_owned()));
            let is_same = range.added.is_empty() && range.removed.is_empty();
            lines.extend(is_same.then(|| "  another build of the same commit".to_owned()));
        }
        None if plan.replaces.is_some() => {
            lines.push(format!("  no commits to list: the repository of {} does not have both", plan.from))
        }
        None => {}
    }
    lines
}
