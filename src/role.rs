//! The roles of this binary: the entry points of system jobs.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use cli::Exit;
use hostd::config;
use os::signal::Shutdown;
use types::JobId;
use types::stack::BuildLimits;

mod member;

/// Commands that the platform starts as jobs.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the controller: the API and the deployer
    #[command(hide = true)]
    Controller(Controller),
    /// Run a scheduler
    #[command(hide = true)]
    Scheduler(JobArgs),
    /// Run the router as a standalone reverse proxy
    Router(Router),
    /// Run the blob store
    #[command(hide = true)]
    Blobs(JobArgs),
    /// Run the git receiver, or one of its hooks for sshd
    #[command(hide = true)]
    Gitd(Gitd),
    /// Run the web dashboard
    #[command(hide = true, name = api::dashboard::APP)]
    DashboardServer(JobArgs),
    /// Run a datastore member
    #[command(hide = true)]
    Member(member::Member),
    /// Move a database in, by the controller's orders
    #[command(hide = true)]
    MoveInJob {
        #[command(subcommand)]
        verb: Option<MoveInVerb>,
    },
    /// Build the source on standard input
    #[command(hide = true)]
    Builder,
    /// Fetch an image for the git receiver, whose requests arrive on standard input
    #[command(hide = true)]
    Puller,
    /// Contact a connected repository for the git receiver, whose request arrives on standard input
    #[command(hide = true)]
    RepoJob,
    /// Perform the step of a Dockerfile on standard input
    #[command(hide = true)]
    BuildStep,
    /// Write stack layers to the file that a release ships
    #[command(hide = true)]
    PackLayers {
        /// Directory in which they are built, unless it has them
        dir: PathBuf,
        /// The file
        file: PathBuf,
        /// Names of layers
        #[arg(required = true, value_parser = |name: &str| types::stack::Layer::try_from(name.to_owned()))]
        layers: Vec<types::stack::Layer>,
    },
    /// Run the container runtime standalone, as an OCI runtime: see `slipway oci --help`
    #[command(disable_help_flag = true)]
    Oci {
        /// Arguments as in the OCI runtime specification and runc
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Start a process type, or a command, of the slug in /app
    #[command(hide = true)]
    Start {
        /// A process type of the slug
        process_type: Option<String>,
        /// Command to run instead of a process type
        #[arg(last = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
}

/// The settings that a host passes to every system job.
#[derive(Debug, Args)]
pub(crate) struct JobArgs {
    /// Id of this job
    #[arg(long, env = "SLIPWAY_JOB", value_name = "ID")]
    job: JobId,
    /// Directory of the platform's sockets
    #[arg(long, env = "SLIPWAY_RUN_DIR", default_value = api::paths::RUN_DIR, value_name = "DIR")]
    run_dir: PathBuf,
    /// Mount point of the job's volume
    #[arg(long, env = "SLIPWAY_VOLUME", default_value = "/data", value_name = "DIR")]
    volume: PathBuf,
    /// Log level: error, warn, info or debug
    #[arg(long, env = "SLIPWAY_LOG", default_value = "info", value_name = "LEVEL")]
    log: log::LevelFilter,
}

#[derive(Debug, Args)]
pub(crate) struct Controller {
    #[command(flatten)]
    role: JobArgs,
    /// Serve apps at NAME.DOMAIN
    #[arg(long, env = "SLIPWAY_DOMAIN", value_name = "DOMAIN")]
    domain: String,
    /// HTTP port of the routers
    #[arg(long, env = "SLIPWAY_HTTP_PORT", default_value_t = 0, value_name = "PORT")]
    http_port: u16,
    /// HTTPS port
    #[arg(long, env = "SLIPWAY_HTTPS_PORT", value_name = "PORT")]
    https_port: Option<u16>,
    /// SSH port of the git receiver
    #[arg(long, env = "SLIPWAY_SSH_PORT", default_value_t = 0, value_name = "PORT")]
    ssh_port: u16,
}

#[derive(Debug, Args)]
pub(crate) struct Router {
    /// Configuration file for standalone use; see docs/router.md
    #[arg(long, value_name = "FILE", required_unless_present = "job")]
    config: Option<PathBuf>,
    /// Id of this job
    #[arg(long, hide = true, env = "SLIPWAY_JOB", value_name = "ID")]
    job: Option<JobId>,
    /// Directory of the platform's sockets
    #[arg(long, hide = true, env = "SLIPWAY_RUN_DIR", default_value = api::paths::RUN_DIR, value_name = "DIR")]
    run_dir: PathBuf,
    /// Log level: error, warn, info or debug
    #[arg(long, env = "SLIPWAY_LOG", default_value = "info", value_name = "LEVEL")]
    log: log::LevelFilter,
    /// HTTP port
    #[arg(long, hide = true, env = "SLIPWAY_HTTP_PORT", value_name = "PORT", default_value_t = 80)]
    http_port: u16,
    /// HTTPS port
    #[arg(long, hide = true, env = "SLIPWAY_HTTPS_PORT", value_name = "PORT")]
    https_port: Option<u16>,
    /// Proxies whose forwarding headers are trusted
    #[arg(long, hide = true, env = "SLIPWAY_TRUSTED_PROXIES", value_delimiter = ',', value_name = "ADDRESSES")]
    trusted_proxies: Vec<String>,
    /// Further forwarding headers that those proxies set
    #[arg(long, hide = true, env = "SLIPWAY_TRUSTED_HEADERS", value_delimiter = ',', value_name = "NAMES")]
    trusted_headers: Vec<String>,
    /// Load balancers that use the PROXY protocol
    #[arg(long, hide = true, env = "SLIPWAY_PROXY_PROTOCOL_FROM", value_delimiter = ',', value_name = "ADDRESSES")]
    proxy_protocol_from: Vec<String>,
    /// Memory limit in bytes, which determines the connection limit
    #[arg(long, hide = true, env = "SLIPWAY_MEMORY_BYTES", value_name = "BYTES")]
    memory_bytes: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct Gitd {
    #[command(subcommand)]
    verb: Option<GitdVerb>,
    /// Id of this job
    #[arg(long, env = "SLIPWAY_JOB", value_name = "ID")]
    job: Option<JobId>,
    /// Directory of the platform's sockets
    #[arg(long, env = "SLIPWAY_RUN_DIR", default_value = api::paths::RUN_DIR, value_name = "DIR")]
    run_dir: PathBuf,
    /// Mount point of the job's volume
    #[arg(long, env = "SLIPWAY_VOLUME", default_value = "/data", value_name = "DIR")]
    volume: PathBuf,
    /// SSH port
    #[arg(long, env = "SLIPWAY_SSH_PORT", default_value_t = 2222, value_name = "PORT")]
    ssh_port: u16,
    /// HTTP port of the router
    #[arg(long, env = "SLIPWAY_HTTP_PORT", default_value_t = 80, value_name = "PORT")]
    http_port: u16,
    /// Maximum size of one app's repository, in MiB
    #[arg(long, env = "REPOSITORY_MIB", default_value_t = gitd::REPOSITORY_BYTES_MAX >> 20, value_parser = mebibytes(gitd::REPOSITORY_BYTES_MAX))]
    repository_mib: u64,
    /// Build timeout in seconds
    #[arg(long, env = "BUILD_SECONDS", default_value_t = BuildLimits::default().seconds)]
    build_seconds: u64,
    /// Maximum disk usage of a build, in MiB
    #[arg(long, env = "BUILD_DISK_MIB", default_value_t = BuildLimits::default().disk_bytes >> 20, value_parser = mebibytes(1 << 40))]
    build_disk_mib: u64,
}

fn mebibytes(bytes_max: u64) -> clap::builder::RangedU64ValueParser {
    (1..=bytes_max >> 20).into()
}

#[derive(Debug, Subcommand)]
pub(crate) enum MoveInVerb {
    /// Pass an order to the job, and print its report
    Order,
    /// Pass a dump on standard input to the job
    Upload,
}

#[derive(Debug, Subcommand)]
enum GitdVerb {
    /// Print the authorized_keys line of a registered key (sshd's AuthorizedKeysCommand)
    AuthorizedKeys { fingerprint: String },
    /// Explain to an unauthenticated client why its keys were rejected (sshd's PAM hook)
    #[command(name = "stranger")]
    Unauthenticated,
    /// Run the git command that a client requested (sshd's forced command)
    Shell { key: types::KeyId },
}

/// Stages that the runtime and the supervisor start by themselves: single-threaded, before everything else.
pub(crate) fn hidden_stage(args: &[OsString]) -> Option<ExitCode> {
    runtime::init_stage();
    match args {
        [_, verb, dir] if verb == "shim" => Some(containerd_lite::shim::main(Path::new(dir))),
        // This process stays beside the app's, and the command line's parser would leave 3 MB in it.
        [_, verb, name]
            if verb == "start"
                && let Some(name) = name.to_str().filter(|name| !name.starts_with('-')) =>
        {
            Some(start(Vec::new(), Some(name.to_owned())).unwrap_or_else(|error| cli::report(&error).into()))
        }
        [_, verb, rest @ ..] if verb == "oci" => Some(runtime::oci::main(rest.to_vec())),
        // Engines are given a runtime by the path of a program: a link of this name is one.
        [name, rest @ ..] if Path::new(name).file_name().is_some_and(|name| name == "containerd-lite") => {
            Some(runtime::oci::main(rest.to_vec()))
        }
        _ => None,
    }
}

/// Runs a role until it exits.
pub(crate) fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Controller(args) => {
            let shutdown = begin(args.role.log)?;
            let options = controller::Options {
                run_dir: args.role.run_dir,
                job: args.role.job,
                domain: args.domain,
                http_port: args.http_port,
                https_port: args.https_port,
                ssh_port: args.ssh_port,
                garbage_every: controller::GARBAGE_EVERY,
            };
            controller::run(options, &shutdown).context("controller")?;
        }
        Command::Scheduler(args) => {
            let shutdown = begin(args.log)?;
            let options = scheduler::Options { run_dir: args.run_dir, job: args.job, name: "scheduler".to_owned() };
            scheduler::run(options, shutdown).context("scheduler")?;
        }
        Command::Router(args) => router(args)?,
        Command::Blobs(args) => {
            let shutdown = begin(args.log)?;
            let socket = api::paths::service_socket(&args.run_dir, api::blobs::SERVICE, &args.job);
            let copies = args.job.host().map(|host| blobs::Copies::new(&args.run_dir, host));
            blobs::run(blobs::Options { dir: args.volume, socket, copies }, &shutdown).context("blobs")?;
        }
        Command::DashboardServer(args) => {
            let shutdown = begin(args.log)?;
            dashboard::run(&args.run_dir, &shutdown).context("dashboard")?;
        }
        Command::Gitd(args) => return gitd(args),
        Command::Member(args) => return member::run(args),
        Command::MoveInJob { verb: None } => {
            os::log::init(log::LevelFilter::Info);
            pg_appliance::move_in::run()
        }
        Command::MoveInJob { verb: Some(MoveInVerb::Order) } => {
            cli::support::term::json(&pg_appliance::move_in::deliver()?)?
        }
        Command::MoveInJob { verb: Some(MoveInVerb::Upload) } => pg_appliance::move_in::upload()?,
        Command::Builder => return Ok(build()),
        Command::Puller => gitd::serve_pull()?,
        Command::RepoJob => forge::job::run(&mut std::io::stdin().lock(), &mut std::io::stdout().lock())?,
        Command::BuildStep => {
            let has_succeeded = dockerfile::step::main(&mut std::io::stdin().lock(), &mut std::io::stdout())?;
            return Ok(if has_succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        Command::PackLayers { dir, file, layers } => {
            let options = containerd_lite::stack::StackOptions::of_host(dir);
            containerd_lite::stack::bundle::pack(&options, &layers, &file, &mut cli::support::term::note)?;
        }
        // Taken by `hidden_stage`, unless flags of ours stood before it.
        Command::Oci { args } => return Ok(runtime::oci::main(args)),
        Command::Start { command, process_type } => return start(command, process_type),
    }
    Ok(Exit::Success.into())
}

fn router(args: Router) -> Result<()> {
    let shutdown = log_and_listen(args.log)?;
    if let Some(file) = args.config {
        // Other proxies reload on SIGHUP. This one watches its file, and must survive the signal.
        signal_hook::flag::register(signal_hook::consts::SIGHUP, std::sync::Arc::default())?;
        return Ok(router::run_standalone(&file, ROUTER_DRAIN, &shutdown)?);
    }
    let any = std::net::SocketAddr::from((std::net::Ipv4Addr::UNSPECIFIED, args.http_port));
    let options = router::Options {
        listen: vec![any],
        listen_tls: args.https_port.map(|port| (any.ip(), port).into()),
        run_dir: args.run_dir,
        job: args.job.context("SLIPWAY_JOB is not set: the router runs as a job, or with --config")?,
        workers: 0,
        settings: router::Settings {
            proxies: config::proxies(&args.trusted_proxies)?,
            trusted_headers: args.trusted_headers,
            balancers: config::proxies(&args.proxy_protocol_from)?,
            ..router::Settings::STANDARD
        },
        access_log: router::AccessLog::Logfmt,
        memory_bytes: args.memory_bytes,
        drain_wait: ROUTER_DRAIN,
    };
    router::run(&options, &shutdown).context("router")
}

/// Drain timeout of a router that is stopping, long enough for uploads. Its successor is already serving.
const ROUTER_DRAIN: std::time::Duration = std::time::Duration::from_secs(120);

fn build() -> ExitCode {
    let (stdin, stdout, stderr) = (std::io::stdin(), std::io::stdout(), std::io::stderr());
    match buildpack_runner::run(&mut stdin.lock(), &mut stdout.lock(), &mut stderr.lock()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(code) => ExitCode::from(code.exit_code()),
    }
}

fn start(command: Vec<String>, process_type: Option<String>) -> Result<ExitCode> {
    let target = match process_type {
        Some(kind) => buildpack_runner::Target::Type(kind),
        None => buildpack_runner::Target::Command(command),
    };
    Ok(buildpack_runner::launch(&target)?.into())
}

/// The start of a role that is idle most of the time, and for which memory counts more than the allocator's speed.
fn begin(level: log::LevelFilter) -> Result<Shutdown> {
    let shutdown = log_and_listen(level)?;
    hostd::trim_heap(&shutdown)?;
    Ok(shutdown)
}

fn log_and_listen(level: log::LevelFilter) -> Result<Shutdown> {
    // The parser of the command line has been freed.
    runtime::give_heap_back();
    os::log::init(level);
    let shutdown = Shutdown::new();
    shutdown.on_signals().context("wait for signals")?;
    Ok(shutdown)
}

fn gitd(args: Gitd) -> Result<ExitCode> {
    match args.verb {
        Some(GitdVerb::AuthorizedKeys { fingerprint }) => Ok(ExitCode::from(gitd::shell::authorized_keys(fingerprint))),
        Some(GitdVerb::Unauthenticated) => {
            gitd::unauthenticated::explain();
            Ok(Exit::Success.into())
        }
        Some(GitdVerb::Shell { key }) => Ok(ExitCode::from(gitd::shell::run(key))),
        None => {
            let shutdown = begin(log::LevelFilter::Info)?;
            let options = gitd::Options {
                run_dir: args.run_dir,
                data_dir: args.volume,
                job: args.job.context("SLIPWAY_JOB is not set: the git receiver runs as a job")?,
                ssh_port: args.ssh_port,
                http_port: args.http_port,
                repository_bytes: args.repository_mib << 20,
                build: BuildLimits {
                    seconds: args.build_seconds,
                    disk_bytes: args.build_disk_mib << 20,
                    ..BuildLimits::default()
                },
            };
            gitd::run(options, &shutdown).context("git receiver")?;
            Ok(Exit::Success.into())
        }
    }
}
