//! `stack`: updates the base layers of apps, and rebases slugs onto them.

mod report;
mod update_all;

use anyhow::{Context as _, Result};
use api::controller::{self as endpoints, NewArtifact};
use api::host::{StackLayer, StackProgress};
use clap::{Args, Subcommand};
use os::clock::WallTime;
use rpc::Client;
use types::app::{App, Artifact, ArtifactKind};
use types::stack::{Distribution, LayerName, META_LAYERS, META_REBASED_FROM, META_REBASES};
use types::{ApiError, Digest, Fault};

use crate::apps::export::QUIET_MAX;
use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Stack {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Rebuild the stack layers from current packages; with --all, also update every app, database and host
    Update {
        /// Also rebase all apps
        #[arg(long, conflicts_with_all = ["all", "cancel"])]
        rebase: bool,
        #[command(flatten)]
        all: update_all::Options,
    },
    /// Set the weekly window in which the cluster updates itself
    Set {
        /// window="Sun 03:00 ZONE"|weekly|off; downtime=allow|refuse, for anything with a single copy; check=6h|off, for the mirrors
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<String>,
    },
    /// Deploy the app's current slug on the latest layers; `slipway rollback` undoes it
    Rebase {
        /// Rebase all apps, one at a time
        #[arg(long)]
        all: bool,
    },
}

pub(crate) fn stack(context: &Context, args: &Stack) -> Result<()> {
    let controller = context.controller()?.timeout(Some(QUIET_MAX));
    let mut stack = controller.call_query(&endpoints::STACK, &[], &[("layers", "1")], &())?;
    let mut updates = None;
    match &args.verb {
        None => updates = report::read(&controller)?,
        Some(Verb::Set { settings }) => return report::set(context, &controller, settings),
        Some(Verb::Update { all, .. }) if all.is_chosen() => return update_all::run(context, &controller, all),
        Some(Verb::Rebase { all: false }) => return rebase(context, &controller, &context.app(&controller)?),
        Some(Verb::Rebase { all: true }) => return rebase_all(context, &controller),
        Some(Verb::Update { rebase, .. }) => {
            stack = update(&controller, stack)?;
            if *rebase {
                return rebase_all(context, &controller);
            }
            term::note("apps stay on their layers until they are pushed; to move them now: slipway stack rebase --all");
        }
    }
    if context.format == Format::Json {
        let mut shown = serde_json::to_value(&stack)?;
        if let Some(updates) = &updates {
            shown["updates"] = serde_json::to_value(updates)?;
        }
        return term::json(&shown);
    }
    let when = Some(stack.generation)
        .filter(|millis| *millis > 0)
        .map(|millis| WallTime::from_unix_millis(millis).to_string());
    term::out(&format!("Updated  {}", when.as_deref().unwrap_or("never")));
    for (distribution, layers) in &stack.distributions {
        let names = Vec::from_iter(layers.iter().map(ToString::to_string));
        term::out(&format!("Layers   {} ({distribution})", names.join(" ")));
    }
    updates.iter().for_each(report::print);
    Ok(())
}

/// Create a layer unless it exists, and print the progress.
pub(crate) fn layer(controller: &Client, name: &str, query: &[(&str, &str)]) -> Result<StackLayer> {
    let mut ready = None;
    for progress in controller.lines(&endpoints::STACK_LAYER, &[name], query, &())? {
        match progress.map_err(ApiError::from)? {
            StackProgress::Step(step) => term::note(&format!("       {step}")),
            StackProgress::Ready(layer) => ready = Some(layer),
        }
    }
    ready.with_context(|| format!("the stack layer {name} was not made"))
}

/// Nothing changes for builds before all layers that apps run on are made.
fn update(controller: &Client, mut stack: endpoints::Stack) -> Result<endpoints::Stack> {
    stack.generation = os::clock::wall().unix_millis().max(stack.generation + 1);
    let all = stack
        .distributions
        .iter()
        .flat_map(|(distribution, layers)| layers.iter().map(move |layer| (distribution, layer)));
    for (distribution, wanted) in all {
        let name = wanted.to_string();
        term::step(&format!("Making the stack layer {name} ({distribution})"));
        let distribution = ("distribution", distribution.as_str());
        let made = layer(controller, &name, &[distribution, ("generation", &stack.generation.to_string())]);
        let new = match made.map_err(anyhow::Error::downcast::<ApiError>) {
            Ok(new) => new.packages,
            // One app's package that is gone must not keep all others from their fixes.
            Err(Ok(error)) if matches!(error.fault(), Fault::PackageUnavailable | Fault::VersionUnavailable) => {
                term::note(&format!("       not updated: {}", error.message));
                continue;
            }
            Err(Ok(error)) => return Err(error.into()),
            Err(Err(error)) => return Err(error),
        };
        let old = layer(controller, &name, &[distribution])?.packages;
        let changed: Vec<_> = new.iter().filter(|(package, version)| old.get(*package) != Some(version)).collect();
        for (package, version) in &changed {
            term::note(&format!(
                "       {package} {} -> {version}",
                old.get(*package).map_or("(none)", String::as_str)
            ));
        }
        term::note(&format!("       {} of {} packages have changed", changed.len(), new.len()));
    }
    Ok(controller.call(&endpoints::STACK_SET, &[], &stack)?)
}

/// One that fails goes back by itself, and does not keep the others from their fixes.
fn rebase_all(context: &Context, controller: &Client) -> Result<()> {
    let mut failed = Vec::new();
    for app in controller.call_query(&endpoints::APPS, &[], &[("system", "none")], &())? {
        if let Err(error) = rebase(context, controller, &app) {
            term::note(&format!("{}: {error:#}", app.name));
            failed.push(app.name.to_string());
        }
    }
    match failed.is_empty() {
        true => Ok(()),
        false => Err(Fault::DeployFailed
            .error(format!("not rebased: {}", failed.join(", ")))
            .hint("a push builds them on the new stack")
            .into()),
    }
}

fn rebase(context: &Context, controller: &Client, app: &App) -> Result<()> {
    let id = context.release(controller, app)?.and_then(|release| release.artifacts.into_iter().next());
    let artifact = id.map(|id| controller.call(&endpoints::ARTIFACT, &[id.as_str()], &())).transpose()?;
    let Some(old) = artifact.filter(|artifact| artifact.meta.contains_key(META_LAYERS)) else {
        term::note(&format!("{} runs nothing that was pushed", app.name));
        return Ok(());
    };
    if let Some(base) = old.stack_layers().first() {
        // Refused if the base would be of another release of the distribution.
        let query = [("distribution", Distribution::of(&old.meta).as_str()), ("replaces", base.as_str())];
        layer(controller, LayerName::Run.as_str(), &query)?;
    }
    let layers = layers_here(controller, &old)?;
    if layers == old.layers {
        term::note(&format!("{} is on the latest stack", app.name));
        return Ok(());
    }
    term::step(&format!("Rebasing {}", app.name));
    let build = old.build_id().to_owned();
    let Artifact { id, kind, size, mut meta, .. } = old;
    meta.insert(META_REBASED_FROM.to_owned(), build);
    let new = NewArtifact { id: os::entropy::uuid(), kind, layers, size, meta, image: None, app: app.id.to_string() };
    let new = controller.call(&endpoints::ARTIFACT_CREATE, &[], &new)?.id;
    release::change(context, controller, app, &DeployOptions::default(), "rebase on the latest stack", |release| {
        // A concurrent push is not overwritten.
        if let Some(slug) = release.artifacts.iter_mut().find(|one| *one == id.as_str()) {
            *slug = new.to_string();
            release.meta.extend(release.expects.clone().map(|current| (META_REBASES.to_owned(), current)));
        }
        Ok(())
    })
}

/// An artifact's layers in this cluster. Missing stack layers are created.
pub(crate) fn layers_here(controller: &Client, artifact: &Artifact) -> Result<Vec<Digest>> {
    let Some(names) = artifact.meta.get(META_LAYERS).filter(|_| artifact.kind != ArtifactKind::Image) else {
        if artifact.kind == ArtifactKind::Slug {
            term::note("it was pushed to an older version: if it does not start here, push it again");
        }
        return Ok(artifact.layers.clone());
    };
    let query = [("distribution", Distribution::of(&artifact.meta).as_str())];
    let mut layers = Vec::new();
    for name in names.split(',').filter(|name| !name.is_empty()) {
        layers.push(layer(controller, name, &query)?.digest_as(name)?);
    }
    layers.extend(artifact.own_layers().iter().cloned());
    Ok(layers)
}
