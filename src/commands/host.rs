//! `host`: manage this machine's daemon and the cluster's hosts. Without a subcommand it runs the daemon in the foreground.

use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::host::{self as endpoints, HostJob, HostStatus};
use clap::{Args, Subcommand};
use cli::jobs::ps::why;
use cli::jobs::{exec, run};
use cli::support::context::named;
use cli::support::input::Consent;
use cli::support::term::{self, Format};
use cli::{Context, Exit};
use hostd::config::Config;
use hostd::log_file;
use rpc::Client;
use rpc::endpoint::Endpoint;

use crate::host_config::HostConfig as _;

mod handover;
pub(crate) mod members;
mod ports;
mod recover;
mod start;
mod stop;
mod unit;

pub(crate) use ports::{check_cluster_ports, check_ports, is_ours};
pub(crate) use start::{restart, start};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Host {
    /// Use an external etcd cluster instead of the built-in store, e.g. etcd+http://10.0.0.1:2379,10.0.0.2:2379
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start the daemon in the background; under systemd, also at every boot
    Start {
        /// Wait until every system app is up, and up to 10 s for new voters of the store
        #[arg(long)]
        wait: bool,
    },
    /// Restart the daemon with this binary; jobs keep running
    Restart,
    /// Prepare a daemon of an earlier version for a restart by systemd; the package runs this
    #[command(hide = true)]
    PrepareRestart,
    /// Install the build that `slipway upgrade` has requested; the daemon runs this
    #[command(hide = true)]
    InstallBuild {
        /// Path of the installed binary
        binary: std::path::PathBuf,
    },
    /// Stop all jobs in order, then the daemon; data is kept, and the host starts again at boot
    Stop(stop::Stop),
    /// Show the status of this host
    Status,
    /// List the hosts of the cluster
    List,
    /// Move a host's jobs, volumes and datastores to other hosts, and place no new jobs on it
    Drain {
        /// Host id
        host: String,
        /// Do not wait until the host is empty
        #[arg(long)]
        no_wait: bool,
    },
    /// Allow jobs on a drained host again
    Undrain {
        /// Host id
        host: String,
    },
    /// Show or set a host's placement tags; NAME= removes one
    Tags {
        /// Host id
        host: String,
        /// Tags to set; `zone` is the failure zone, across which jobs are spread. `reserved-for=builds,datastores,app:NAME` keeps the host for
        /// that work, and with `reserved-fallback=true` it goes to other hosts while this one is not up
        #[arg(value_name = "NAME=VALUE")]
        tags: Vec<String>,
    },
    /// Remove a host from the cluster permanently
    Remove {
        /// Host id
        host: String,
        /// Remove it even if it runs jobs, holds the only copy of a volume, or a new host cannot vote yet
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Continue the cluster on this host after most hosts are lost permanently
    Recover(recover::Recover),
    /// List the jobs of all apps on this host
    Ps {
        /// Include jobs that ended recently
        #[arg(short = 'A', long)]
        all: bool,
    },
    /// Run a command inside a running job, attached to this terminal
    #[command(trailing_var_arg = true)]
    Exec {
        /// Do not allocate a terminal
        #[arg(long)]
        no_tty: bool,
        /// Job id or a prefix of it
        job: String,
        /// Command and arguments
        #[arg(required = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Freeze a job's processes
    Pause {
        /// Job id or a prefix of it
        job: String,
    },
    /// Resume a paused job
    Resume {
        /// Job id or a prefix of it
        job: String,
    },
    /// Show the daemon's log, or a job's
    Log {
        /// Job id or a prefix of it [default: the daemon's log]
        job: Option<String>,
        /// Keep printing new lines
        #[arg(short, long)]
        follow: bool,
        /// Number of recent lines to show
        #[arg(short = 'n', long, default_value_t = 100)]
        lines: usize,
    },
}

pub(crate) fn host(context: &Context, args: Host) -> Result<ExitCode> {
    let config = context.host_config()?;
    match args.verb {
        None => hostd::run(&Config { store: args.store.or(config.store.clone()), ..config }, &crate::PROGRAM.build()),
        Some(Verb::Exec { no_tty, job, command }) => return exec_here(&config, &job, command, !no_tty),
        Some(Verb::Start { wait }) => start(&config, wait),
        Some(Verb::Restart) => restart(&config),
        Some(Verb::PrepareRestart) => hostd::restart::prepare(&config),
        Some(Verb::InstallBuild { binary }) => hostd::upgrade::installer::run(&config, &binary),
        Some(Verb::Stop(args)) => stop::stop(&config, &args),
        Some(Verb::Status) => status(context, &config),
        Some(Verb::List) => members::list(context, &config),
        Some(Verb::Drain { host, no_wait }) => members::drain(&config, &host, !no_wait),
        Some(Verb::Undrain { host }) => members::undrain(&config, &host),
        Some(Verb::Tags { host, tags }) => members::tags::run(context, &config, &host, &tags),
        Some(Verb::Remove { host, force, consent }) => members::remove(&config, &host, force, consent),
        Some(Verb::Recover(args)) => recover::recover(&config, &args),
        Some(Verb::Ps { all }) => ps(context, &config, all),
        Some(Verb::Pause { job }) => set_paused(context, &config, &endpoints::PAUSE, &job),
        Some(Verb::Resume { job }) => set_paused(context, &config, &endpoints::RESUME, &job),
        Some(Verb::Log { job, follow, lines }) => log(context, &config, job, follow, lines),
    }?;
    Ok(Exit::Success.into())
}

fn client(config: &Config) -> Client {
    Client::socket(&api::paths::host_socket(&config.run_dir))
}

fn query_status(config: &Config) -> Option<HostStatus> {
    client(config).timeout(Some(Duration::from_secs(2))).call(&endpoints::STATUS, &[], &()).ok()
}

fn status(context: &Context, config: &Config) -> Result<()> {
    hostd::removal::check(config)?;
    let status = client(config).call(&endpoints::STATUS, &[], &()).map_err(|error| match start::no_quorum(config) {
        Some(waiting) => anyhow::Error::from(waiting).context("the daemon waits for a quorum"),
        None => error.into(),
    })?;
    if context.format == Format::Json {
        return term::json(&status);
    }
    let gigabytes = |bytes: u64| format!("{}.{} GB", bytes / 1_000_000_000, bytes / 100_000_000 % 10);
    term::out(&format!("Host      {}  {}", status.host.id, status.status));
    term::out(&format!("Version   {}", status.host.version));
    term::out(&format!("Started   {} ago, pid {}", term::age(status.host.started_ms), status.pid));
    term::out(&format!("Jobs      {} up, {} not up", status.jobs_up, status.jobs_not_up));
    term::out(&format!("Memory    {}", gigabytes(status.host.capacity.memory_bytes)));
    term::out(&format!("Disk      {} free of {}", gigabytes(status.disk_free_bytes), gigabytes(status.disk_bytes)));
    term::out(&format!("Apps      {}", config.url(&format!("NAME.{}", config.domain))));
    for warning in &status.warnings {
        term::out(&format!("Warning   {warning}"));
    }
    Ok(())
}

fn ps(context: &Context, config: &Config, all: bool) -> Result<()> {
    let query: &[(&str, &str)] = if all { &[("all", "1")] } else { &[] };
    let jobs = client(config).call_query(&endpoints::JOBS, &[], query, &())?;
    if context.format == Format::Json {
        return term::json(&jobs);
    }
    let rows: Vec<Vec<String>> = jobs
        .iter()
        .map(|job| {
            let reason = match &job.status.state {
                types::job::JobState::Down(reason) => Some(reason.told()),
                _ => job.status.last_exit.as_ref().map(|exit| format!("before: {}", exit.told())),
            };
            vec![
                format!("{}/{}.{}", job.spec.app_name, job.spec.process_type, job.id.short()),
                if job.status.paused { "paused" } else { job.status.state.word() }.to_owned(),
                term::age(job.status.started_ms),
                job.status.restarts.to_string(),
                job.memory_bytes.map_or_else(|| "-".to_owned(), |bytes| format!("{} MB", bytes / 1_000_000)),
                job.status.address.clone().unwrap_or_else(|| "-".to_owned()),
                why(reason.as_deref(), &job.status.limits),
            ]
        })
        .collect();
    term::table(&["JOB", "STATE", "AGE", "RESTARTS", "MEMORY", "ADDRESS", "WHY"], &rows);
    Ok(())
}

/// `ps` prints `APP/TYPE.ID`.
fn id_of(typed: &str) -> &str {
    typed.rsplit(['.', '/']).next().unwrap_or(typed)
}

fn exec_here(config: &Config, typed: &str, args: Vec<String>, may_tty: bool) -> Result<ExitCode> {
    let tty = may_tty && run::has_terminal();
    let program = exec::start(&client(config), &endpoints::EXEC, &[id_of(typed)], args, tty)?;
    let status = run::stay(program.stream, program.early.into_inner(), tty)?;
    run::end::decode(status);
    Ok(run::code(status))
}

fn set_paused(context: &Context, config: &Config, endpoint: &Endpoint<(), HostJob>, typed: &str) -> Result<()> {
    let job = client(config).call(endpoint, &[id_of(typed)], &()).map_err(|error| named(error, "job", typed))?;
    if context.format == Format::Json {
        return term::json(&job);
    }
    let done = if job.status.paused { "Paused" } else { "Resumed" };
    term::out(&format!("{done} {}/{}.{}", job.spec.app_name, job.spec.process_type, job.id.short()));
    Ok(())
}

fn log(context: &Context, config: &Config, job: Option<String>, follow: bool, lines: usize) -> Result<()> {
    let Some(job) = job else { return daemon_log(&log_file(config), follow, lines) };
    let id = id_of(&job);
    let count = lines.to_string();
    let mut query = vec![("lines", count.as_str()), ("stream_types", "stdout,stderr,init")];
    if follow {
        query.push(("follow", "true"));
    }
    let client = if follow { client(config).timeout(None) } else { client(config) };
    let messages = client.lines(&endpoints::JOB_LOG, &[id], &query, &()).map_err(|error| named(error, "job", &job))?;
    for message in messages {
        let message = message?;
        match context.format {
            Format::Json => term::out_verbatim(&serde_json::to_string(&message)?),
            Format::Table => term::out(&format!("{} {}", message.timestamp, message.msg)),
        }
    }
    Ok(())
}

fn daemon_log(path: &Path, follow: bool, lines: usize) -> Result<()> {
    term::out_bytes(last_lines(path, lines)?.as_bytes());
    if !follow {
        return Ok(());
    }
    let mut file = std::fs::File::open(path)?;
    let mut at = file.seek(SeekFrom::End(0))?;
    loop {
        os::clock::pause(Duration::from_millis(200));
        if std::fs::metadata(path)?.len() < at {
            // The log was rotated.
            file = std::fs::File::open(path)?;
        }
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        at = file.stream_position()?;
        term::out_bytes(&text);
    }
}

fn last_lines(path: &Path, lines: usize) -> Result<String> {
    let text = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    let from = all.len().saturating_sub(lines);
    Ok(all[from..].iter().map(|line| format!("{line}\n")).collect())
}
