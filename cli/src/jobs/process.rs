//! `process`: an app's process types, with their commands, limits, ports and placement. A change creates and deploys a release.

use anyhow::Result;
use api::controller::{self as endpoints, NewRelease};
use appspec::next_release::{self, ProcessSettings, Settings};
use clap::{Args, Subcommand};
use rpc::Client;
use stdx::IntoTree as _;
use types::app::Priority;
use types::app::{App, ArtifactKind, ProcessSpec};
use types::process::Overrides;
use types::{ApiError, Fault, ProcessType};

use super::port::{self, PortChange, PortFlags};
use super::{limit, place, scheduler};
use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Processes {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the process types with their commands, or with another kind of settings
    List {
        /// The settings to show
        #[arg(value_enum, default_value_t)]
        settings: Subject,
    },
    /// Change the command, limits, ports or placement of a process type, or add one with one job
    Set(Box<Set>),
    /// Remove a process type, and stop its jobs; its volumes stay
    Remove {
        /// The process type
        #[arg(value_name = "TYPE")]
        kind: ProcessType,
        #[command(flatten)]
        options: DeployOptions,
    },
    /// Give all process types whose scheduler this app is back to the built-in scheduler
    HandBack,
}

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
enum Subject {
    #[default]
    Commands,
    Limits,
    Ports,
    Placement,
}

#[derive(Debug, Args)]
struct Set {
    /// The process type
    #[arg(value_name = "TYPE")]
    kind: ProcessType,
    /// Limits (memory=512M cpu=1.5 processes=200 files=4096 disk=2G, or size=large for memory and CPU together) and shutdown
    /// settings (drain=60s signal=INT grace=20s); the value `default` resets one
    #[arg(value_name = "NAME=VALUE")]
    pairs: Vec<String>,
    /// Add or change a port. The first port is the service's, and jobs get it in PORT. Default: the only one
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    port_flags: PortFlags,
    /// Remove a port
    #[arg(long, value_name = "PORT")]
    remove_port: Option<u16>,
    /// Require a host tag, as set by `slipway host tags`; NAME= removes one
    #[arg(long = "tag", value_name = "NAME=VALUE")]
    tags: Vec<String>,
    /// Priority when capacity is short: `low`, `normal` or `high`
    #[arg(long)]
    priority: Option<Priority>,
    /// Let this app choose the hosts of new jobs; `default` is the built-in scheduler. It needs no release, and no other setting goes with it
    #[arg(long, value_name = "APP")]
    scheduler: Option<String>,
    #[command(flatten)]
    command: CommandFlags,
    /// First return to the command of the image or the Procfile, and to the image's health check
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    options: DeployOptions,
}

/// The flags that decide how a process type starts.
#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct CommandFlags {
    /// Program that replaces the image's ENTRYPOINT and CMD; '' for none
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Run an image below an init that forwards signals and reaps orphans
    #[arg(long, conflicts_with = "no_init")]
    init: bool,
    /// Run an image's entry point as PID 1, which is the default
    #[arg(long)]
    no_init: bool,
    /// Ignore the image's HEALTHCHECK
    #[arg(long)]
    no_healthcheck: bool,
    /// Arguments that replace the image's CMD and follow its ENTRYPOINT, or that replace the Procfile's command
    #[arg(last = true, value_name = "ARGS")]
    arguments: Vec<String>,
}

impl CommandFlags {
    pub(crate) fn settings(&self) -> ProcessSettings {
        let program = |program: &String| Vec::from_iter((!program.is_empty()).then(|| program.clone()));
        let overrides = Overrides {
            entrypoint: self.entrypoint.as_ref().map(program),
            command: (!self.arguments.is_empty()).then(|| self.arguments.clone()),
        };
        ProcessSettings {
            overrides,
            init: (self.init || self.no_init).then_some(self.init),
            image_check: self.no_healthcheck.then_some(false),
            ..ProcessSettings::default()
        }
    }
}

pub(crate) fn process(context: &Context, args: Processes) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    match args.verb.unwrap_or(Verb::List { settings: Subject::Commands }) {
        Verb::List { settings } => match settings {
            Subject::Commands => list(context, &controller, &app),
            Subject::Limits => limit::list(context, &context.configured(&controller, &app)?),
            Subject::Ports => port::show(context, &controller, &app),
            Subject::Placement => place::list(context, &controller, &app, None),
        },
        Verb::Set(args) => set(context, &controller, &app, &args),
        Verb::HandBack => scheduler::hand_back(context, &controller, &app),
        Verb::Remove { kind, options } => {
            release::change(context, &controller, &app, &options, &format!("process remove {kind}"), |new| {
                remove(new, &kind)
            })
        }
    }
}

fn set(context: &Context, controller: &Client, app: &App, args: &Set) -> Result<()> {
    let Set { kind, pairs, options, .. } = args;
    limit::apply_all(&mut ProcessSpec::default(), pairs)?;
    let number = match args.port {
        None if args.port_flags != PortFlags::default() => Some(port::only_port(context, controller, app, kind)?),
        number => number,
    };
    let port = number
        .map(|number| PortChange::new(number, &args.port_flags)?.beside_detected(controller, app, kind))
        .transpose()?;
    let tags = place::parse(&args.tags)?;
    let mut said = pairs.clone();
    said.extend(number.map(|number| format!("port {number}")));
    said.extend(args.remove_port.map(|number| format!("without port {number}")));
    said.extend(args.tags.iter().map(|tag| format!("tag {tag}")));
    said.extend(args.priority.map(|priority| format!("priority {priority}")));
    if let Some(name) = &args.scheduler {
        if !said.is_empty() || args.reset || args.command != CommandFlags::default() || options.dry_run {
            return Err(invalid("--scheduler creates no release, so it goes with no other setting and has no dry run")
                .hint("run two commands")
                .into());
        }
        return scheduler::set(context, controller, (app, kind), name);
    }
    let settings = Settings { main_type: Some(kind.clone()), main: args.command.settings(), ..Settings::default() };
    // Only a command adds a type, so that a mistyped name with a limit starts no job.
    let sets_command = said.is_empty() || args.reset || args.command != CommandFlags::default();
    let description = format!("process set {kind} {}", said.join(" "));
    let edit = |new: &mut NewRelease| {
        if sets_command {
            if release::artifact_kind(controller, &new.artifacts)? == Some(ArtifactKind::Slug) {
                check_for_slug(new, kind, &settings.main)?;
            }
            if let Some(spec) = new.processes.get_mut(kind).filter(|_| args.reset) {
                spec.args.clear();
                spec.overrides = Overrides::default();
                spec.image_check = None;
            }
            settings.apply(new, None)?;
        }
        if said.is_empty() {
            return Ok(());
        }
        let process = release::process(new, kind)?;
        // They were all parsed above.
        drop(limit::apply_all(process, pairs));
        place::apply(process, &tags, args.priority);
        args.remove_port.map(|number| port::remove(&mut process.ports, number)).transpose()?;
        port.iter().for_each(|port| port.apply(&mut process.ports));
        Ok(())
    };
    place::remove_scaled(context, controller, (app, kind), &tags, options, edit)?;
    release::change(context, controller, app, options, description.trim_end(), edit)?;
    port.iter().for_each(|port| port.explain(controller, app, kind));
    Ok(())
}

fn check_for_slug(new: &NewRelease, kind: &ProcessType, settings: &ProcessSettings) -> Result<(), ApiError> {
    if settings.init == Some(false) || settings.image_check.is_some() {
        return Err(invalid("--no-init and --no-healthcheck apply to images, and a buildpack built this app"));
    }
    if !new.processes.contains_key(kind) && settings.overrides.is_empty() {
        return Err(invalid(format!("the Procfile has no command for {kind}"))
            .hint(format!("give one: `slipway process set {kind} -- COMMAND`")));
    }
    Ok(())
}

fn remove(new: &mut NewRelease, kind: &ProcessType) -> Result<(), ApiError> {
    next_release::add_default_type(&mut new.processes);
    if new.processes.remove(kind).is_none() {
        return Err(ApiError::not_found("process type", kind.as_str()));
    }
    if new.processes.keys().all(|other| other.as_str() == "release") {
        let hint =
            format!("`slipway scale {kind}=0` stops its jobs; `slipway process set TYPE -- ARGS` adds another type");
        return Err(Fault::Conflict.error(format!("{kind} is the app's only process type")).hint(hint));
    }
    Ok(())
}

fn list(context: &Context, controller: &Client, app: &App) -> Result<()> {
    let release = context.configured(controller, app)?;
    let artifact = release.artifacts.first().map(|id| controller.call(&endpoints::ARTIFACT, &[id.as_str()], &()));
    let artifact = artifact.transpose()?;
    let image = artifact.as_ref().and_then(|artifact| artifact.image.as_ref());
    let has_init = |spec: &ProcessSpec| match release.artifacts.is_empty() {
        true => spec.init,
        false => Some(image.is_none() || spec.init != Some(false)),
    };
    if context.format == Format::Json {
        let shown = |kind: &ProcessType, spec: &ProcessSpec| {
            serde_json::json!({
                "command": spec.command_line(image),
                "command_line": release.shown_command(kind, artifact.as_ref()),
                "overrides": spec.overrides,
                "init": has_init(spec),
            })
        };
        return term::json(&release.processes.iter().map(|(kind, spec)| (kind, shown(kind, spec))).into_map());
    }
    let row = |(kind, spec): (&ProcessType, &ProcessSpec)| {
        let command = release.shown_command(kind, artifact.as_ref()).unwrap_or_else(|| "default".to_owned());
        let init = has_init(spec).map_or("default", |has_init| if has_init { "yes" } else { "no" });
        vec![kind.to_string(), init.to_owned(), command]
    };
    term::table(&["TYPE", "INIT", "COMMAND"], &Vec::from_iter(release.processes.iter().map(row)));
    Ok(())
}
