//! `redis`: an app's Redis.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use types::datastore::Kind;

use super::chosen::{Chosen, Passed, Verb, Which};
use super::snapshots::{Load, Rollback};
use crate::support::context::Context;

#[derive(Debug, Args)]
pub(crate) struct Redis {
    #[command(flatten)]
    which: Which,
    #[command(subcommand)]
    verb: Option<RedisVerb>,
}

#[derive(Debug, Subcommand)]
enum RedisVerb {
    /// Run redis-cli, logged in as the app
    Cli(Passed),
    /// Write all data to standard output, as an RDB file
    Dump,
    /// Replace all data with an RDB file from standard input, or with a backup. A file that cannot be loaded changes nothing
    Restore(Load),
    /// Replace all data with that of a backup; `fork --at` restores a copy instead
    #[command(hide = true)]
    Rollback(Rollback),
    /// Restart it on the latest stack
    Upgrade,
    #[command(flatten)]
    Any(Box<Verb>),
}

/// `redis-cli` removes the mark that ends the transfer only from a file.
const DUMP: &str = r#"redis-cli --no-auth-warning -u "$URL" --rdb /tmp/dump.rdb >/tmp/log 2>&1 ||
    { cat /tmp/log >&2; echo 'after NOPERM, run `slipway redis restart` and try again' >&2; exit 1; }
cat /tmp/dump.rdb"#;

pub(crate) fn redis(context: &Context, args: Redis) -> Result<ExitCode> {
    let verb = args.verb.unwrap_or(RedisVerb::Any(Box::new(Verb::Info)));
    if let RedisVerb::Any(verb) = &verb
        && let Some(done) = verb.without_quorum(context, Kind::Redis, &args.which)
    {
        return done;
    }
    let chosen = Chosen::find(context, Kind::Redis, args.which)?;
    let no_arguments = Passed { args: Vec::new() };
    match verb {
        RedisVerb::Cli(passed) => return chosen.client(r#"redis-cli --no-auth-warning -u "$URL""#, passed),
        RedisVerb::Dump => return chosen.dump_with(DUMP, no_arguments),
        RedisVerb::Restore(load) => {
            let port = Passed { args: vec![api::datastore::STATUS_PORT.to_string()] };
            return chosen.load_with(api::dumps::REDIS_RESTORE, &load, port);
        }
        RedisVerb::Rollback(args) => chosen.rollback(&args),
        RedisVerb::Upgrade => chosen.update(None),
        RedisVerb::Any(verb) => chosen.any(*verb),
    }
    .map(|()| ExitCode::SUCCESS)
}
