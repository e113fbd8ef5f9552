//! `releases`, `rollback` and `restart`, and the shared code that creates a release.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use api::controller::{self as endpoints, NewDeployment, NewPlan, NewRelease};
use appspec::next_release;
use clap::{Args, Subcommand};
use rpc::{CallError, Client};
use types::app::{App, ArtifactKind, Deployment, DeploymentStatus, Map, ProcessSpec, Release};
use types::retention::rollback_target;
use types::{ApiError, Code, Fault, ProcessType};

use crate::apps::compose::{members, revisions};
use crate::releases::deployments::{DeployOptions, RolloutOptions, end};
use crate::releases::{history, hold, patch, verdict};
use crate::support::context::Context;
use crate::support::plan;
use crate::support::term::{self, Format};

/// Tries of one change against changes by others.
const TRIES_MAX: u32 = 20;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Releases {
    /// Number of recent releases
    #[arg(short = 'n', long, default_value_t = 20)]
    lines: usize,
    #[command(subcommand)]
    verb: Option<ReleasesVerb>,
}

#[derive(Debug, Subcommand)]
enum ReleasesVerb {
    /// Show the changes between two releases
    Diff {
        /// The older release, as v3; default: the one before the newer
        from: Option<String>,
        /// The newer release; default: the current one
        to: Option<String>,
        /// Also print the values of variables
        #[arg(long)]
        show: bool,
    },
    /// Show a release's artifact and source
    Show {
        /// Release id, or a number as v3; default: the current one
        release: Option<String>,
    },
    /// Apply a JSON merge patch to the current release, and deploy the result
    Update {
        /// JSON with any of env, files, meta and processes; null removes a value. `-` is standard input
        file: PathBuf,
        #[command(flatten)]
        options: DeployOptions,
    },
    /// Delete releases that are not current and have no jobs
    Delete {
        /// Release id, or a number as v3
        #[arg(required = true)]
        release: Vec<String>,
    },
    /// Show or change retention: releases=100 builds=20; `default` resets a value
    Keep {
        /// NAME=NUMBER
        #[arg(value_name = "NAME=NUMBER")]
        pairs: Vec<String>,
        /// Set the default for all apps; also accepts events=NUMBER and event-days=NUMBER
        #[arg(long)]
        all_apps: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Rollback {
    /// Release id, or a number as v3; for a project, a revision as r3. Default: the previous one
    release: Option<String>,
    #[command(flatten)]
    options: DeployOptions,
    #[command(flatten)]
    care: RolloutOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Restart {
    #[command(flatten)]
    options: DeployOptions,
}

/// Replace all jobs by new ones, as a deployment does it.
pub(crate) fn restart(context: &Context, args: &Restart) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let mut apps = Vec::new();
    for service in members::of(&controller, &app)?.iter().filter(|service| service.desired > 0) {
        apps.push(controller.call(&endpoints::APP, &[service.app.as_str()], &())?);
    }
    if apps.is_empty() {
        if context.deployed(&controller, &app)?.artifacts.is_empty() {
            return Err(Fault::NothingToRun.error(format!("{} has nothing to restart yet", app.name)).into());
        }
        apps.push(app);
    }
    let now = os::clock::wall().to_string();
    for app in &apps {
        change(context, &controller, app, &args.options, "restart", |new| {
            new.meta.insert("restarted-at".to_owned(), now.clone());
            Ok(())
        })?;
    }
    Ok(())
}

fn diff(context: &Context, from: Option<&str>, to: Option<&str>, show: bool) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let named = [("from", from), ("to", to), ("values", show.then_some("1"))];
    let query: Vec<(&str, &str)> = named.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let changes = controller.call_query(&endpoints::CHANGES, &[app.id.as_str()], &query, &())?;
    if context.format == Format::Json {
        return term::json(&changes);
    }
    let from = changes.from.map_or_else(|| "nothing".to_owned(), |from| format!("v{from}"));
    term::out(&format!("{} {from} -> v{}", app.name, changes.to));
    plan::differences(&changes.differences);
    if changes.differences.is_empty() {
        term::note("they are the same");
    }
    Ok(())
}

pub(crate) fn releases(context: &Context, args: &Releases) -> Result<()> {
    match &args.verb {
        Some(ReleasesVerb::Diff { from, to, show }) => return diff(context, from.as_deref(), to.as_deref(), *show),
        Some(ReleasesVerb::Show { release }) => return history::show(context, release.as_deref()),
        Some(ReleasesVerb::Update { file, options }) => return patch::update(context, file, options),
        Some(ReleasesVerb::Delete { release }) => return history::delete(context, release),
        Some(ReleasesVerb::Keep { pairs, all_apps }) => return history::keep(context, pairs, *all_apps),
        None => {}
    }
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    // Scripts get the releases of a project's own app, and its revisions from `project releases`.
    if context.format != Format::Json
        && let Some((project, _)) = revisions::of_app(&controller, &app)?
    {
        return revisions::list(context, project, args.lines);
    }
    let mut releases = controller.call(&endpoints::APP_RELEASES, &[app.id.as_str()], &())?;
    if context.format == Format::Json {
        return term::json(&releases);
    }
    releases.retain(|release| app.release.as_ref() == Some(&release.id) || !types::compose::is_internal(release));
    if releases.is_empty() {
        term::note(&format!("{} has no releases yet; `git push slipway main` creates the first", app.name));
    }
    let deployments = controller.call(&endpoints::DEPLOYMENTS, &[app.id.as_str()], &())?;
    let rows: Vec<Vec<String>> = releases
        .iter()
        .take(args.lines)
        .map(|release| {
            let age = term::age_of(release.created_at.as_deref());
            let (by, what) = (release.created_by.clone(), release.description.clone());
            vec![format!("v{}", release.version), age, by, what, verdict::of_release(&app, release, &deployments)]
        })
        .collect();
    term::table(&["RELEASE", "AGE", "BY", "WHAT", ""], &rows);
    if releases.len() > rows.len() {
        term::note(&format!("`slipway releases -n {}` lists the older ones too", releases.len()));
    }
    Ok(())
}

pub(crate) fn rollback(context: &Context, args: &Rollback) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    if let Some(project) = types::compose::home_of(&app) {
        let wanted = match args.release.as_deref() {
            Some(name) if revisions::number(name).is_none() => {
                Some(revisions::with_commit_of(&controller, &app, &named(&controller, &app, name)?)?)
            }
            other => other.map(str::to_owned),
        };
        revisions::rollback(context, project, wanted.as_deref(), args.options.dry_run)?;
        hold::note_rollback(&controller, &app);
        return Ok(());
    }
    let mut current = context.deployed(&controller, &app)?;
    let deployments = controller.call(&endpoints::DEPLOYMENTS, &[app.id.as_str()], &())?;
    let releases = controller.call(&endpoints::APP_RELEASES, &[app.id.as_str()], &())?;
    let is_coming = |one: &&Deployment| !one.status.is_final() && one.status != DeploymentStatus::RollingBack;
    if args.options.queue
        && let Some(last) = deployments.iter().find(is_coming)
    {
        let pending = controller.call(&endpoints::RELEASE, &[last.new_release.as_str()], &())?;
        let is_repeated = match &args.release {
            Some(wanted) => find(&app, &releases, wanted)?.original_version() == pending.original_version(),
            None => pending.original_version() <= current.original_version(),
        };
        if is_repeated {
            return follow_pending(context, &controller, &app, &pending, &args.options);
        }
        // A queued rollback goes back from the release ahead of it.
        current = pending;
    }
    if args.release.is_none()
        && !args.options.queue
        && !args.options.replace
        && let Some(coming) = deployments.iter().find(is_coming)
    {
        let text = format!("deployment {} of app {} is in progress", coming.id, app.name);
        let hint = format!(
            "`slipway deployments cancel --app {0}` goes back to v{1}, which is still current; --replace goes back to the release before v{1}",
            app.name, current.version
        );
        return Err(Fault::DeploymentUnderWay.error(text).hint(hint).into());
    }
    let target = match &args.release {
        Some(wanted) => find(&app, &releases, wanted)?,
        None => rollback_target(&releases, &deployments, Some(&current.id)).ok_or_else(|| {
            let text = format!("{} has no release before v{} that was deployed", app.name, current.version);
            Fault::NoReleaseBefore.error(text)
        })?,
    };
    if target.id == current.id {
        let text = format!("v{} is the current release already", current.version);
        return Err(Fault::Conflict.error(text).hint("`slipway restart` replaces its jobs").into());
    }
    if args.options.dry_run {
        let new = NewPlan { deploy: target.id.to_string(), ..NewPlan::default() };
        return plan::show(context, &controller, &app, &new);
    }
    term::step(&format!("Rolling back {} from v{} to v{}", app.name, current.version, target.version));
    verdict::warn_of(target, &deployments);
    let resources = controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?;
    let options = args.options.with(&args.care);
    let request = NewDeployment { id: target.id.to_string(), deployment: os::entropy::uuid(), how: options.how() };
    let start = os::clock::now();
    let deployment = controller.clone().repeating().call(&endpoints::DEPLOY, &[app.id.as_str()], &request)?;
    // The list of releases has no values.
    let deployed = controller.call(&endpoints::RELEASE, &[deployment.new_release.as_str()], &())?;
    note_variables(&resources, &current.env, &deployed.env);
    if deployed.id != target.id {
        term::note(&format!(
            "credentials were rotated or a database was moved in after v{}, so v{} is a copy of it with the current ones",
            target.version, deployed.version
        ));
    }
    end(context, &controller, &app, &deployed, deployment, &options, start)?;
    hold::note_rollback(&controller, &app);
    revisions::note_service_rollback(&controller, &app);
    Ok(())
}

/// The release with this id, or this number as `v3`.
fn find<'a>(app: &App, releases: &'a [Release], name: &str) -> Result<&'a Release, ApiError> {
    let found = releases.iter().find(|release| release.id.as_str() == name || format!("v{}", release.version) == name);
    found.ok_or_else(|| Fault::ReleaseNotFound.error(format!("{} has no release {name}", app.name)))
}

/// An app's release with the values of its variables.
pub(crate) fn named(controller: &Client, app: &App, name: &str) -> Result<Release> {
    let releases = controller.call(&endpoints::APP_RELEASES, &[app.id.as_str()], &())?;
    Ok(controller.call(&endpoints::RELEASE, &[find(app, &releases, name)?.id.as_str()], &())?)
}

/// The kind of code in a release with these artifacts.
pub(crate) fn artifact_kind(controller: &Client, artifacts: &[String]) -> Result<Option<ArtifactKind>, ApiError> {
    let first = artifacts.first().map(|id| controller.call(&endpoints::ARTIFACT, &[id.as_str()], &()));
    Ok(first.transpose()?.map(|artifact| artifact.kind))
}

/// Create and deploy an edited copy of the app's latest release, including one that is still being deployed.
/// A concurrent change is never overwritten: the edit is applied again on top of it.
pub(crate) fn change(
    context: &Context,
    controller: &Client,
    app: &App,
    options: &DeployOptions,
    description: &str,
    edit: impl Fn(&mut NewRelease) -> Result<(), ApiError>,
) -> Result<()> {
    let mut tries = TRIES_MAX;
    loop {
        tries -= 1;
        let coming = context.coming(controller, app)?;
        // Looked at last: a deployment that ends in between is no longer in the way.
        let app = controller.call(&endpoints::APP, &[app.id.as_str()], &())?;
        let before = NewRelease { how: options.how(), ..next_release::copy(&app, coming.as_ref(), description) };
        let mut after = before.clone();
        edit(&mut after)?;
        let pending = coming.filter(|release| Some(&release.id) != app.release.as_ref());
        if after == before && options.is_step {
            return Ok(());
        }
        // A pending release may fail, so this is still a change. Unless it may follow, the controller refuses it, with advice.
        if after == before && (pending.is_none() || options.follows()) {
            let mut is_deployed = true;
            if pending.is_some() {
                let current = next_release::copy(&app, context.release(controller, &app)?.as_ref(), description);
                let mut edited = current.clone();
                is_deployed = edit(&mut edited).is_ok() && edited == current;
            }
            let (Some(pending), false) = (&pending, is_deployed) else {
                term::note("nothing to change");
                // A script may be repeating a change that some host had not confirmed.
                if !options.dry_run {
                    crate::support::barrier::await_cluster(controller);
                }
                return Ok(());
            };
            if !options.replace || !has_queue(controller, &app)? {
                return follow_pending(context, controller, &app, pending, options);
            }
        }
        if options.dry_run {
            return plan::show(context, controller, &app, &NewPlan { release: Some(after), ..NewPlan::default() });
        }
        match controller.clone().repeating().call(&endpoints::RELEASE_CREATE, &[], &after) {
            Ok(new) => {
                if let Some(pending) = pending
                    && options.replace
                {
                    term::note(&format!(
                        "v{} includes the code and settings of v{}, whose deployment it replaces",
                        new.version, pending.version
                    ));
                }
                return made(context, controller, &app, &new, options);
            }
            Err(CallError::Refused(error)) if error.code == Code::PreconditionFailed && tries > 0 => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn has_queue(controller: &Client, app: &App) -> Result<bool> {
    let all = controller.call(&endpoints::DEPLOYMENTS, &[app.id.as_str()], &())?;
    Ok(all.iter().any(|deployment| deployment.progress.queued && !deployment.status.is_final()))
}

/// End a repeated command with the deployment that has its change already.
pub(super) fn follow_pending(
    context: &Context,
    controller: &Client,
    app: &App,
    pending: &Release,
    options: &DeployOptions,
) -> Result<()> {
    term::note(&format!("v{} has this change, and is not deployed yet", pending.version));
    if options.dry_run { Ok(()) } else { made(context, controller, app, pending, options) }
}

/// One process type of a new release.
pub(crate) fn process<'a>(new: &'a mut NewRelease, kind: &ProcessType) -> Result<&'a mut ProcessSpec, ApiError> {
    next_release::process(new, kind)
}

/// Follow the deployment that was made with a release.
pub(super) fn made(
    context: &Context,
    controller: &Client,
    app: &App,
    release: &Release,
    options: &DeployOptions,
) -> Result<()> {
    let start = os::clock::now();
    let deployments = controller.call(&endpoints::DEPLOYMENTS, &[app.id.as_str()], &())?;
    let deployment = deployments
        .into_iter()
        .find(|deployment| deployment.new_release == release.id)
        .with_context(|| format!("v{} has no deployment; `slipway deployments` lists them", release.version))?;
    end(context, controller, app, release, deployment, options, start)
}

/// Name the variables that a rollback changes, since one may be a secret that was replaced, and warn if it removes the URL of a resource.
fn note_variables(resources: &[types::provider::Resource], from: &Map, to: &Map) {
    let changed = Vec::from_iter(to.keys().filter(|name| from.get(*name) != to.get(*name)).map(String::as_str));
    if !changed.is_empty() {
        term::note(&format!("back to their earlier values: {}", changed.join(", ")));
    }
    next_release::lost_resources(resources, from, to).for_each(|warning| term::note(&warning));
    next_release::detached_datastores(resources, from, to).iter().for_each(|warning| term::note(warning));
}
