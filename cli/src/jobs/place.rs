//! `place`: the host tags that a process type requires, and its priority.

use anyhow::Result;
use api::controller::{self as endpoints, NewRelease, NewScale};
use clap::Args;
use stdx::IntoTree as _;
use types::app::{App, Priority};
use types::rollout::WhenBusy;
use types::scheduling::BUILT_IN;
use types::{ApiError, ProcessType};

use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Placement {
    /// The process type; default: list all
    #[arg(value_name = "TYPE")]
    kind: Option<ProcessType>,
    /// Required host tags, as set by `slipway host tags`; NAME= removes one
    #[arg(value_name = "NAME=VALUE", requires = "kind")]
    tags: Vec<String>,
    /// Priority when capacity is short: `low`, `normal` or `high`
    #[arg(long, requires = "kind")]
    priority: Option<Priority>,
    #[command(flatten)]
    options: DeployOptions,
}

pub(crate) fn place(context: &Context, args: &Placement) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let Some(kind) = args.kind.as_ref().filter(|_| !args.tags.is_empty() || args.priority.is_some()) else {
        return list(context, &controller, &app, args.kind.as_ref());
    };
    let mut said = args.tags.clone();
    said.extend(args.priority.map(|priority| format!("priority {priority}")));
    let tags = parse(&args.tags)?;
    let edit = |new: &mut NewRelease| release::process(new, kind).map(|process| apply(process, &tags, args.priority));
    remove_scaled(context, &controller, (&app, kind), &tags, &args.options, edit)?;
    release::change(context, &controller, &app, &args.options, &format!("place {kind} {}", said.join(" ")), edit)
}

pub(super) fn parse(tags: &[String]) -> Result<Vec<(&str, &str)>> {
    Ok(tags.iter().map(|tag| crate::support::context::pair(tag)).collect::<Result<_, _>>()?)
}

/// Remove the tags of these names that were set by scaling, since they would hide these, unless `edit` refuses the change.
pub(super) fn remove_scaled(
    context: &Context,
    controller: &rpc::Client,
    (app, kind): (&App, &ProcessType),
    tags: &[(&str, &str)],
    options: &DeployOptions,
    edit: impl Fn(&mut NewRelease) -> Result<(), ApiError>,
) -> Result<()> {
    let mut scaled = app.tags.get(kind).cloned().unwrap_or_default();
    if tags.iter().filter_map(|(name, _)| scaled.remove(*name)).count() == 0 {
        return Ok(());
    }
    crate::support::plan::check(context, controller, app, options.how(), |new| {
        edit(new)?;
        // They would conflict with those that are about to be removed.
        release::process(new, kind)?.tags.retain(|name, _| tags.iter().all(|(own, _)| own != name));
        Ok(())
    })?;
    term::note(&format!("this replaces tags that {kind} was scaled with"));
    if !options.dry_run {
        let when_busy = if options.follows() { WhenBusy::Queue } else { WhenBusy::Refuse };
        let new = NewScale { new_tags: [(kind.clone(), scaled)].into(), when_busy, ..NewScale::default() };
        controller.call(&endpoints::SCALE, &[app.id.as_str(), endpoints::CURRENT], &new)?;
    }
    Ok(())
}

/// A tag with an empty value is removed.
pub(super) fn apply(process: &mut types::app::ProcessSpec, tags: &[(&str, &str)], priority: Option<Priority>) {
    process.priority = priority.unwrap_or(process.priority);
    for (name, value) in tags {
        process.tags.remove(*name);
        if !value.is_empty() {
            process.tags.insert((*name).to_owned(), (*value).to_owned());
        }
    }
}

pub(super) fn list(context: &Context, controller: &rpc::Client, app: &App, only: Option<&ProcessType>) -> Result<()> {
    let release = &context.configured(controller, app)?;
    let schedulers = super::scheduler::of_app(controller, app)?;
    let scheduler = |kind| schedulers.processes.get(kind).map_or(BUILT_IN, types::AppName::as_str);
    let processes = release.processes.iter().filter(|(kind, _)| only.is_none_or(|only| only == *kind));
    if context.format == Format::Json {
        let all: std::collections::BTreeMap<_, _> = processes
            .map(|(kind, process)| {
                let tags = app.tags_for(release, kind);
                (kind, serde_json::json!({ "tags": tags, "priority": process.priority, "scheduler": scheduler(kind) }))
            })
            .into_map();
        return term::json(&all);
    }
    let columns = if schedulers.processes.is_empty() { 3 } else { 4 };
    let rows: Vec<Vec<String>> = processes
        .map(|(kind, process)| {
            let tags: Vec<String> =
                app.tags_for(release, kind).iter().map(|(name, value)| format!("{name}={value}")).collect();
            let hosts = if tags.is_empty() { "any".to_owned() } else { tags.join(" ") };
            let mut row = vec![kind.to_string(), hosts, process.priority.to_string(), scheduler(kind).to_owned()];
            row.truncate(columns);
            row
        })
        .collect();
    term::table(&["TYPE", "HOSTS", "PRIORITY", "SCHEDULER"][..columns], &rows);
    if !schedulers.schedules.is_empty() {
        term::note(&format!("{} is the scheduler of {}", app.name, schedulers.schedules.join(", ")));
    }
    Ok(())
}
