//! The role of a datastore member, and the tools that run inside its job.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use api::keyring::Confidential;
use clap::{Args, Subcommand};
use cli::support::term;
use pg_appliance::{Appliance, ArchiveLocation, Options, Postgres, Redis, Whose};
use types::ProcessType;
use types::datastore::Kind;

/// Exit status for a failed WAL fetch. Above 125 Postgres aborts the recovery; a lower status means the end of the WAL.
const LOG_UNKNOWN: u8 = 200;

#[derive(Debug, Args)]
pub(crate) struct Member {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Database engine
    #[arg(long, env = "DATASTORE_KIND")]
    kind: String,
    /// Member slot
    #[arg(long, env = "SLIPWAY_PROCESS_TYPE")]
    seat: ProcessType,
    /// Memory limit of the job in bytes
    #[arg(long, env = "SLIPWAY_MEMORY_BYTES")]
    memory_bytes: u64,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a request of the controller; request and response are JSON
    Tool { tool: String },
    /// Write the latest backup to standard output, in the engine's own format
    Export,
    /// Fetch a WAL file from the archive (Postgres's restore_command)
    Log {
        #[arg(long)]
        parent: bool,
        #[arg(long, default_value_t = 0)]
        history: u64,
        epoch: u64,
        file: String,
        path: PathBuf,
    },
}

pub(super) fn run(args: Member) -> Result<ExitCode> {
    let is_log = matches!(args.verb, Some(Verb::Log { .. }));
    match run_member(args) {
        Err(error) if is_log => {
            term::note(&format!("{error:#}"));
            Ok(LOG_UNKNOWN.into())
        }
        result => result,
    }
}

/// A drill's job has no slot, and takes one that no member has.
fn slot_of(process_type: &ProcessType) -> Option<u8> {
    if process_type.as_str() == api::datastore::DRILL { Some(0) } else { api::datastore::slot_of(process_type) }
}

fn run_member(args: Member) -> Result<ExitCode> {
    let secret = |name: &str| std::env::var(name).ok().map(Confidential);
    let options = Options {
        seat: slot_of(&args.seat).context("the process type does not name a datastore member")?,
        member_api: api::paths::member_api_socket(api::paths::RUN_DIR.as_ref()),
        volume: "/data".into(),
        memory: "/dev/shm".into(),
        memory_bytes: args.memory_bytes,
        secret: secret("DATASTORE_SECRET").context("DATASTORE_SECRET is not set")?,
        archive: ArchiveLocation {
            url: secret("BACKUP_URL"),
            key: secret("BACKUP_KEY").context("BACKUP_KEY is not set")?,
        },
        parent: ArchiveLocation { url: secret("FORK_URL"), key: secret("FORK_KEY").unwrap_or_default() },
    };
    match Kind::parse(&args.kind).context("there is no such kind of datastore")? {
        Kind::Postgres => run_engine::<Postgres>(options, args.verb),
        Kind::Redis => run_engine::<Redis>(options, args.verb),
        Kind::Mysql => run_engine::<pg_appliance::Mysql>(options, args.verb),
    }
}

fn run_engine<A: Appliance>(options: Options, verb: Option<Verb>) -> Result<ExitCode> {
    match verb {
        None => pg_appliance::run::<A>(options, &super::log_and_listen(log::LevelFilter::Info)?)?,
        Some(Verb::Tool { tool }) => {
            term::json(
                &pg_appliance::run_tool::<A>(options, serde_json::from_str(&tool)?)
                    .map_err(|error| os::text::chain(&error)),
            )?;
        }
        Some(Verb::Export) => {
            let mut out = std::io::BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
            pg_appliance::export::<A>(options, &mut out)?;
            std::io::Write::flush(&mut out)?;
        }
        Some(Verb::Log { parent, history, epoch, file, path }) => {
            let whose = if parent { Whose::Parent } else { Whose::Own };
            let is_there = pg_appliance::fetch_log(options, (whose, history), epoch, &file, &path)?;
            return Ok(u8::from(!is_there).into());
        }
    }
    Ok(ExitCode::SUCCESS)
}
