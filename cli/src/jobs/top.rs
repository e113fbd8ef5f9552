//! `top`: the live resource use of jobs, or with `--by` an app's requests.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::Result;
use api::controller::{self as endpoints, JobUsage, Usage as Told};
use api::overview::{ANSWER_MAX, ask_all};
use clap::Args;
use rpc::Client;
use serde::Serialize;
use stdx::Instant;
use types::units::format_size;
use types::{HostId, JobId};

use crate::support::context::{Context, no_app};
use crate::support::term::{self, Format};

mod requests;

/// The refresh interval, over which CPU use is averaged.
pub(crate) const LOOK: Duration = Duration::from_secs(2);

/// The span of a single look.
const LOOK_ONCE: Duration = Duration::from_millis(500);

/// Timeout for the controller, which itself waits for hosts.
const CONTROLLER_MAX: Duration = Duration::from_secs(8);

/// The escape sequence that clears the screen.
pub(crate) const CLEAR: &str = "\u{1b}[H\u{1b}[J";

#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Show the jobs of all apps, including the platform's; the default if no app is selected
    #[arg(short = 'A', long)]
    all: bool,
    /// Print once and exit
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    requests: requests::Options,
}

/// A job's use during one interval.
#[derive(Debug, Serialize)]
struct Usage {
    id: JobId,
    host: HostId,
    app: String,
    #[serde(rename = "type")]
    process_type: String,
    state: String,
    /// Thousandths of a core.
    cpu_milli: u64,
    /// Its CPU limit in thousandths of a core, if it has one.
    cpu_limit_milli: Option<u32>,
    memory_bytes: u64,
    memory_limit_bytes: Option<u64>,
    restarts: u32,
    started_ms: u64,
}

/// The CPU time of jobs, and when it was read.
type Seen = BTreeMap<JobId, (Instant, u64)>;

pub(crate) fn top(context: &Context, args: &Top) -> Result<()> {
    if args.requests.is_given() {
        return requests::show(context, &args.requests);
    }
    // One that is missing is not waited for: hosts can tell as well.
    let controller = if context.lacks_quorum()? { None } else { Some(context.controller()?) };
    let mut controller = controller.map(|client| client.patience(Duration::ZERO).timeout(Some(CONTROLLER_MAX)));
    let app = if args.all { None } else { context.app_name().ok() };
    let is_once = args.once || context.format == Format::Json || !std::io::stdout().is_terminal();
    let mut seen = Seen::new();
    let mut look = || -> Result<(Vec<Usage>, Vec<HostId>)> {
        let Told { jobs, missing } = ask(context, &mut controller, app.as_deref())?;
        Ok((since(jobs, &mut seen), missing))
    };
    let mut pause = if look()?.0.is_empty() || is_once { LOOK_ONCE } else { LOOK };
    loop {
        os::clock::pause(pause);
        pause = LOOK;
        let (usages, missing) = look()?;
        if context.format == Format::Json {
            return term::json(&usages);
        }
        if !is_once {
            term::out_bytes(CLEAR.as_bytes());
        }
        if usages.is_empty() {
            term::note(&app.as_ref().map_or("nothing runs".to_owned(), |app| format!("{app} runs no jobs")));
        }
        for host in missing {
            term::note(&format!("{host} does not answer: its jobs are missing here"));
        }
        let rows: Vec<Vec<String>> = usages.iter().map(|usage| row(usage, app.is_none())).collect();
        term::table(&["JOB", "STATE", "CPU", "MEMORY", "RESTARTS", "AGE", "HOST"], &rows);
        if is_once {
            return Ok(());
        }
    }
}

fn row(usage: &Usage, has_app: bool) -> Vec<String> {
    let cores = |milli: u64| format!("{}.{:02}", milli / 1000, milli % 1000 / 10);
    let of = |text: String, limit: Option<String>| limit.map_or(text.clone(), |limit| format!("{text} of {limit}"));
    let name = format!("{}.{}", usage.process_type, usage.id.short());
    vec![
        if has_app { format!("{}/{name}", usage.app) } else { name },
        usage.state.clone(),
        of(cores(usage.cpu_milli), usage.cpu_limit_milli.map(|milli| cores(milli.into()))),
        of(format_size(usage.memory_bytes), usage.memory_limit_bytes.map(format_size)),
        usage.restarts.to_string(),
        term::age(usage.started_ms),
        usage.host.to_string(),
    ]
}

/// Get the jobs' usage from the controller. If that is down, root queries the hosts.
fn ask(context: &Context, controller: &mut Option<Client>, app: Option<&str>) -> Result<Told> {
    let Some(asked) = controller.as_ref() else { return ask_hosts(context, app) };
    let answer = match app {
        Some(app) => asked.call(&endpoints::USAGE, &[app], &()),
        None => asked.call(&endpoints::ALL_USAGE, &[], &()),
    };
    match (answer, app) {
        (Err(error), Some(app)) if error.is_not_found() => Err(no_app(asked, app).into()),
        (Err(error), _) if error.is_retryable() && !context.is_remote()? => {
            // It would be waited for at each look.
            *controller = None;
            ask_hosts(context, app)
        }
        (answer, _) => Ok(answer?),
    }
}

fn ask_hosts(context: &Context, app: Option<&str>) -> Result<Told> {
    let config = context.config()?;
    let hosts = context.local_host()?.known_hosts(context.config_flag())?;
    let mut told = Told::default();
    for (host, answer) in ask_all(&config.run_dir, hosts, ANSWER_MAX, |host| host.call(&api::host::JOBS, &[], &())) {
        match answer {
            Ok(jobs) => told.jobs.extend(jobs.into_iter().map(JobUsage::from)),
            // Without its own daemon this host reaches no other.
            Err(error) if host == config.host => return Err(error.into()),
            Err(_) => told.missing.push(host),
        }
    }
    told.jobs.retain(|job| app.is_none_or(|app| job.app_name.as_str() == app));
    Ok(told)
}

/// The usage since the last poll, highest first.
fn since(jobs: Vec<JobUsage>, seen: &mut Seen) -> Vec<Usage> {
    let now = os::clock::now();
    let last = std::mem::take(seen);
    seen.extend(jobs.iter().filter_map(|job| Some((job.id.clone(), (now, job.cpu_us?)))));
    let mut usages: Vec<Usage> = jobs.into_iter().map(|job| usage(job, now, &last)).collect();
    usages.sort_by_key(|usage| (std::cmp::Reverse((usage.cpu_milli, usage.memory_bytes)), usage.id.clone()));
    usages
}

fn usage(job: JobUsage, now: Instant, last: &Seen) -> Usage {
    let cpu_milli = last.get(&job.id).zip(job.cpu_us).map(|((then, before), cpu_us)| {
        let span_us = u64::try_from(now.since(*then).as_micros()).unwrap_or(u64::MAX).max(1);
        // A job that was restarted in place begins anew.
        cpu_us.saturating_sub(*before).saturating_mul(1000) / span_us
    });
    Usage {
        id: job.id,
        host: job.host_id,
        app: job.app_name.to_string(),
        process_type: job.process_type.to_string(),
        state: job.state,
        cpu_milli: cpu_milli.unwrap_or(0),
        cpu_limit_milli: job.cpu_limit_milli,
        memory_bytes: job.memory_bytes.unwrap_or(0),
        memory_limit_bytes: job.memory_limit_bytes,
        restarts: job.restarts,
        started_ms: job.started_ms,
    }
}
