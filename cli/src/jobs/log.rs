//! `log`: an app's logs.

use anyhow::Result;
use api::controller::{self as endpoints, LogMessage, LogStream};
use clap::Args;
use os::clock::WallTime;
use rpc::CallError;
use rpc::client::Query;
use types::AppId;

use crate::jobs::local::LocalApp;
use crate::support::context::Context;
use crate::support::term::{self, Format};

/// The default number of lines.
const LINES: u64 = 200;

/// The most lines that the controller returns.
const LINES_MAX: u64 = 10_000;

#[derive(Debug, Args)]
pub(crate) struct Log {
    /// Keep printing new lines
    #[arg(short, long)]
    follow: bool,
    /// Number of recent lines; default: 200, or 10000 with --since
    #[arg(short = 'n', long)]
    lines: Option<u64>,
    /// Only lines of this recent period, such as 10m or 1h
    #[arg(long, value_name = "TIME", value_parser = types::units::millis)]
    since: Option<u64>,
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
}

pub(crate) fn log(context: &Context, args: &Log) -> Result<()> {
    if let Some(local) = LocalApp::without_quorum(context)? {
        return show_local(context, &local, &local.app.id, args);
    }
    let controller = context.controller()?;
    let app = context.app(&controller)?;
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
    // A quiet app is quiet for as long as it likes.
    let controller = if args.follow { controller.timeout(None) } else { controller };
    print_all(context, args, |query| Ok(Box::new(controller.lines(endpoint, path, query, &())?)))
}

/// Print the lines of an app's jobs on this host.
pub(crate) fn show_local(context: &Context, local: &LocalApp, app: &AppId, args: &Log) -> Result<()> {
    let host = if args.follow { local.host.clone().timeout(None) } else { local.host.clone() };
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
    let limit = args.lines.unwrap_or(if args.since.is_some() { LINES_MAX } else { LINES });
    let lines = limit.to_string();
    let mut query = vec![("lines", lines.as_str())];
    if args.follow {
        query.push(("follow", "true"));
    }
    if args.requests {
        query.push(("requests", "true"));
    }
    if let Some(kind) = &args.kind {
        query.push(("process_type", kind));
    }
    if let Some(job) = &args.job {
        query.push(("job_id", job.rsplit('.').next().unwrap_or(job)));
    }
    query.push(("stream_types", if args.init { "stdout,stderr,init" } else { "stdout,stderr" }));
    let cutoff =
        args.since.map(|since| WallTime::from_unix_millis(os::clock::wall().unix_millis().saturating_sub(since)));
    let mut is_cut = cutoff.is_some() && args.lines.is_none();
    for (count, message) in (1..).zip(open(&query)?) {
        let message = message?;
        if cutoff.zip(WallTime::parse(&message.timestamp)).is_some_and(|(cutoff, time)| time < cutoff) {
            is_cut = false;
            continue;
        }
        print(&message, args, context.format)?;
        if is_cut && count == limit {
            term::note(&format!("only the last {limit} lines were searched; the period may have earlier ones"));
        }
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
