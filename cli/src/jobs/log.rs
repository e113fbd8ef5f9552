//! `log`: an app's logs.

use anyhow::{Result, bail};
use api::controller::{self as endpoints, LogMessage, LogStream};
use clap::Args;
use os::clock::WallTime;
use rpc::CallError;
use rpc::client::Query;
use types::{AppId, Fault};

use crate::jobs::local::LocalApp;
use crate::support::context::Context;
use crate::support::term::{self, Format};

mod project;
pub(crate) mod retention;
mod search;

use crate::apps::compose::members;
use search::Search;

/// The default number of lines.
const LINES: u64 = 200;

#[derive(Debug, Args)]
pub(crate) struct Log {
    /// Keep printing new lines
    #[arg(short, long, conflicts_with_all = ["until", "before"])]
    follow: bool,
    /// Number of recent lines, at most 10000; default: 200, or all with --since
    #[arg(short = 'n', long, conflicts_with = "all")]
    lines: Option<u64>,
    #[command(flatten)]
    search: Search,
    /// Only this process type
    #[arg(short = 't', long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Only this job, by id or a prefix of it
    #[arg(short, long)]
    job: Option<String>,
    /// Omit timestamps and sources
    #[arg(short, long)]
    raw: bool,
    /// Print the jobs' standard error to standard error
    #[arg(short, long)]
    split_stderr: bool,
    /// Include the platform's messages about the jobs
    #[arg(short, long)]
    init: bool,
    /// Include the routers' line for each request
    #[arg(long, conflicts_with = "job")]
    requests: bool,
    /// Replace the secret values of the app's config variables with their names
    #[arg(long)]
    masked: bool,
}

impl Log {
    /// A quiet app, or a search that finds nothing, sends nothing for any length of time.
    fn may_be_silent(&self) -> bool {
        self.follow || self.search.is_given()
    }
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Logs {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    log: Log,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Show or set the size and age up to which logs are kept
    Keep(retention::LogRetention),
}

pub(crate) fn log(context: &Context, Logs { verb, log: args }: &Logs) -> Result<()> {
    if let Some(Verb::Keep(limits)) = verb {
        return retention::run(context, limits);
    }
    if !args.masked
        && let Some(local) = LocalApp::without_quorum(context)?
    {
        return show_local(context, &local, &local.app.id, args);
    }
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    if args.masked {
        // A controller from before users ignores the query.
        let known = controller.call(&endpoints::HOST_PORT_RULE, &[], &());
        known.map_err(|error| crate::data::resource::explain_old_controller(error, "masked logs"))?;
    }
    let services = members::of(&controller, &app)?;
    if !services.is_empty() {
        let controller = if args.may_be_silent() { controller.timeout(None) } else { controller };
        return print_all(context, args, |query| {
            project::open(&controller, &services, query, args.search.is_forward())
        });
    }
    show(context, controller, &endpoints::LOG, &[app.id.as_str()], args)
}

/// Print the lines of a log endpoint.
pub(crate) fn show(
    context: &Context,
    controller: rpc::Client,
    endpoint: &rpc::Endpoint<(), rpc::endpoint::Lines<LogMessage>>,
    path: &[&str],
    args: &Log,
) -> Result<()> {
    let controller = if args.may_be_silent() { controller.timeout(None) } else { controller };
    print_all(context, args, |query| Ok(Box::new(controller.lines(endpoint, path, query, &())?)))
}

/// Print the lines of an app's jobs on this host.
pub(crate) fn show_local(context: &Context, local: &LocalApp, app: &AppId, args: &Log) -> Result<()> {
    let host = if args.may_be_silent() { local.host.clone().timeout(None) } else { local.host.clone() };
    print_all(context, args, |query| match host.lines(&api::host::APP_LOG, &[app.as_str()], query, &()) {
        Err(CallError::Connect { .. }) => {
            if args.follow {
                term::note("the daemon waits for a quorum, so new lines cannot be followed");
            }
            let stored = context.local_host()?.stored_log(context.config_flag(), app, query)?;
            Ok(Box::new(stored.into_iter().map(Ok)))
        }
        lines => Ok(Box::new(lines?)),
    })
}

/// The lines of a log.
type Messages = Box<dyn Iterator<Item = Result<LogMessage, CallError>>>;

/// Print the lines that `open` returns for the query that `args` describe.
fn print_all(context: &Context, args: &Log, open: impl FnOnce(Query<'_>) -> Result<Messages>) -> Result<()> {
    let limit = args.lines.or((!args.search.is_unlimited()).then_some(LINES));
    let mut values = args.search.queries(os::clock::wall());
    values.extend(limit.map(|limit| ("lines", limit.to_string())));
    let mut query: Vec<(&str, &str)> = values.iter().map(|(name, value)| (*name, value.as_str())).collect();
    if args.follow {
        query.push(("follow", "true"));
    }
    if args.requests {
        query.push(("requests", "true"));
    }
    if args.masked {
        query.push(("masked", "true"));
    }
    if let Some(kind) = &args.kind {
        query.push(("process_type", kind));
    }
    if let Some(job) = &args.job {
        query.push(("job_id", job.rsplit('.').next().unwrap_or(job)));
    }
    query.push(("stream_types", if args.init { "stdout,stderr,init" } else { "stdout,stderr" }));
    let since = values.iter().find(|(name, _)| *name == "since").and_then(|(_, time)| WallTime::parse(time));
    let mut count = 0;
    let mut edge = None;
    for message in open(&query)? {
        let message = message?;
        let is_notice = message.job_id.is_empty();
        if is_notice && args.search.is_given() && context.format != Format::Json {
            term::note(&message.msg);
            continue;
        }
        // A controller that gives no cursors has ignored the search.
        if !is_notice && message.cursor.is_none() {
            if args.search.needs_cursors() {
                bail!(
                    Fault::NotSupported
                        .error("this cluster's version cannot search logs")
                        .hint("upgrade the cluster first")
                );
            }
            if since.zip(WallTime::parse(&message.timestamp)).is_some_and(|(since, time)| time < since) {
                continue;
            }
        }
        print(&message, args, context.format)?;
        if message.cursor.is_some() && (edge.is_none() || args.search.is_forward()) {
            edge = message.cursor;
        }
        count += u64::from(!is_notice);
    }
    if let Some(cursor) = edge.filter(|_| Some(count) == limit && args.search.is_given() && !args.follow) {
        let (side, flag) = if args.search.is_forward() { ("later", "--after") } else { ("earlier", "--before") };
        term::note(&format!("there may be {side} lines; for the next page, repeat the command with {flag} {cursor}"));
    }
    Ok(())
}

fn print(message: &LogMessage, args: &Log, format: Format) -> Result<()> {
    if format == Format::Json {
        term::out_verbatim(&serde_json::to_string(message)?);
        return Ok(());
    }
    let line = if args.raw {
        message.msg.clone()
    } else {
        let job = types::JobId::parse(&message.job_id);
        let short = job.as_ref().map_or(message.job_id.as_str(), |id| id.short());
        format!("{} {}[{}.{short}]: {}", message.timestamp, message.source, message.process_type, message.msg)
    };
    if args.split_stderr && message.stream == LogStream::Stderr {
        term::note(&line);
    } else {
        term::out_verbatim(&line);
    }
    Ok(())
}
