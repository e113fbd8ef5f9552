//! `builds` and `rebuild`: list builds, start one from stored source, and follow a build's output.

use std::io::{BufRead, BufReader, Read, Write};
use std::time::Duration;

use anyhow::Result;
use api::controller::{self as endpoints, Build, BuildEvent, NewBuild};
use clap::{Args, Subcommand};
use rpc::Client;
use rpc::client::Body;
use serde::Deserialize;
use types::app::App;
use types::{ApiError, Fault};

use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Builds {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List builds, newest first
    List,
    /// Print a build's output
    Log {
        /// The build ID or a prefix of it. Default: the latest build
        build: Option<String>,
    },
    /// Cancel a running build; the current release keeps running
    Cancel {
        /// The build ID or a prefix of it. Default: the latest build
        build: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Rebuild {
    /// A commit ID or tag in the app's repository. Default: the source of the current release
    commit: Option<String>,
    #[command(flatten)]
    cache: CacheFlags,
    /// Deploy and keep the release even if it answers worse than the running one
    #[arg(long)]
    accept_worse: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CacheFlags {
    /// Build with an empty cache
    #[arg(long)]
    pub(crate) no_cache: bool,
    /// Fetch the latest version of each buildpack URL instead of the pinned one
    #[arg(long)]
    pub(crate) update_buildpacks: bool,
}

pub(crate) fn rebuild(context: &Context, args: Rebuild) -> Result<()> {
    let CacheFlags { no_cache, update_buildpacks } = args.cache;
    start(
        context,
        &NewBuild {
            commit: args.commit,
            no_cache,
            update_buildpacks,
            accept_worse: args.accept_worse,
            ..NewBuild::default()
        },
    )
}

/// Starts a build of source that the cluster has or fetches, and follows it.
pub(crate) fn start(context: &Context, new: &NewBuild) -> Result<()> {
    let controller = context.controller()?;
    start_for(context, &controller, &context.app(&controller)?, new)
}

/// The same for another app than the selected one.
pub(super) fn start_for(context: &Context, controller: &Client, app: &App, new: &NewBuild) -> Result<()> {
    let new = serde_json::to_vec(new)?;
    let create = &endpoints::BUILD_CREATE;
    let headers = [("Content-Type", "application/json")];
    follow(context, controller.request(&create.method, &create.fill(&[app.id.as_str()]), &headers, Body::Bytes(&new))?)
}

/// A line of a build's response stream.
#[derive(Deserialize)]
#[serde(untagged)]
enum StreamLine {
    Event(BuildEvent),
    Failed { error: ApiError },
}

/// Prints a build's output to standard error, and with `--json` its record to standard output. Fails if the build does.
pub(crate) fn follow(context: &Context, response: impl Read) -> Result<()> {
    for line in BufReader::new(response).lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            // A closed standard error must not cancel the build.
            Ok(StreamLine::Event(BuildEvent::Output(text))) => drop(std::io::stderr().write_all(text.as_bytes())),
            Ok(StreamLine::Event(BuildEvent::Result(result))) => {
                if context.format == Format::Json {
                    term::json(&result.build)?;
                }
                return result.error.map_or(Ok(()), |error| Err(error.into()));
            }
            Ok(StreamLine::Failed { error }) => return Err(error.into()),
            // An event from a newer version, or a line that was cut off.
            Err(_) => {}
        }
    }
    let error = Fault::Unavailable.error("the connection was lost before the build ended, which cancels the build");
    Err(error.hint("`slipway builds` shows how it ended").into())
}

pub(crate) fn builds(context: &Context, args: Builds) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let builds = controller.call(&endpoints::BUILDS, &[app.id.as_str()], &())?;
    let latest = builds.first().map(|build| build.id.clone());
    let or_latest = |id: Option<String>| {
        id.or(latest).ok_or_else(|| Fault::NothingToRun.error(format!("{} has no builds yet", app.name)))
    };
    match args.verb.unwrap_or(Verb::List) {
        Verb::List if context.format == Format::Json => term::json(&builds)?,
        Verb::List if builds.is_empty() => term::note("no builds yet; next: git push slipway main"),
        Verb::List => term::table(
            &["BUILD", "STATUS", "COMMIT", "RELEASE", "AGE", "TOOK", "BY", "DESCRIPTION"],
            &Vec::from_iter(builds.into_iter().map(row)),
        ),
        Verb::Cancel { build } => {
            let id = or_latest(build)?;
            controller.call(&endpoints::BUILD_CANCEL, &[app.id.as_str(), &id], &())?;
            term::out(&format!("Requested the cancellation of build {id:.8}"));
        }
        Verb::Log { build } => {
            let id = or_latest(build)?;
            let log = &endpoints::BUILD_LOG;
            let text = std::io::read_to_string(controller.request(
                &log.method,
                &log.fill(&[app.id.as_str(), &id]),
                &[],
                Body::None,
            )?)?;
            term::out_bytes(text.as_bytes());
        }
    }
    Ok(())
}

fn row(build: Build) -> Vec<String> {
    let took = build.phases.iter().map(|phase| Duration::from_millis(phase.millis)).reduce(Duration::saturating_add);
    vec![
        format!("{:.8}", build.id),
        format!("{:?}", build.status).to_lowercase(),
        format!("{:.7}", build.commit),
        build.version.map(|version| format!("v{version}")).unwrap_or_default(),
        term::age_of(Some(&build.created_at)),
        took.map(term::duration).unwrap_or_default(),
        build.created_by,
        build.error.or(build.setup_error).unwrap_or(build.subject),
    ]
}
