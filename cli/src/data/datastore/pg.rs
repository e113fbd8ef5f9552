//! `pg`: an app's PostgreSQL.

use std::process::ExitCode;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, DatastoreChange, NewArtifact, Rows, Tool};
use clap::{Args, Subcommand};
use types::app::{ArtifactKind, Map};
use types::datastore::{Kind, PostgresSpec};
use types::stack::PostgresServer;
use types::{ArtifactId, Fault};

use super::chosen::{Chosen, Passed, Verb, Which, moment};
use crate::data::resource::{build_layers, path};
use crate::support::context::{Context, pair};
use crate::support::input::{Consent, confirm};
use crate::support::term;

mod login;
mod proxy;

/// Timeout for members to apply a change of logins or of the server's size, which may need a restart.
const APPLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(180);

#[derive(Debug, Args)]
pub(crate) struct Pg {
    #[command(flatten)]
    which: Which,
    #[command(subcommand)]
    verb: Option<PgVerb>,
}

#[derive(Debug, Subcommand)]
enum PgVerb {
    /// Run psql, logged in as the app. It runs in the cluster, so pass files on standard input
    Psql(Passed),
    /// Write a dump to standard output, in the custom format of `pg_dump`
    Dump(Passed),
    /// Load a dump from standard input, in one transaction: custom format, which replaces tables of the same names, or plain SQL. Or return to a point in time
    Restore {
        /// Return to this time, such as 2026-03-01T14:30:00Z, with an offset or a time zone; `now` rebuilds damaged data, and `fork --at` restores a copy instead
        #[arg(long, value_name = "TIME", conflicts_with = "args")]
        at: Option<String>,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        passed: Passed,
    },
    #[command(flatten)]
    Any(Verb),
    /// Show active sessions with the locks that they wait for, and the number of idle ones
    Top {
        /// Show the statements with the most total time instead
        #[arg(long)]
        slow: bool,
        /// Count only this recent period, up to 24h, such as 10m or 1h
        #[arg(long, value_name = "DURATION", requires = "slow")]
        since: Option<String>,
        /// End this session instead, and roll its transaction back
        #[arg(long, value_name = "PID", conflicts_with = "slow")]
        kill: Option<u32>,
    },
    /// Restore the database to a point in time; `fork --at` restores a copy instead
    #[command(hide = true)]
    Pitr {
        /// The time to restore: 2026-03-01T14:30:00Z, or with an offset or a time zone
        time: String,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Upgrade to another major version, or restart the members on the latest stack
    Upgrade(Upgrade),
    /// List, add or remove additional logins
    Login {
        #[command(subcommand)]
        verb: Option<login::Verb>,
    },
    /// Forward a local port to the primary, for programs on this machine
    Proxy {
        /// Port on 127.0.0.1; 0 picks a free one
        #[arg(long, default_value_t = 15432)]
        port: u16,
    },
}

#[derive(Debug, Args)]
struct Upgrade {
    /// Rehearse the upgrade to this major version on a copy, then upgrade. Writes wait meanwhile
    #[arg(long = "version", value_name = "N", conflicts_with = "image")]
    target: Option<String>,
    /// Stop after the rehearsal
    #[arg(long, conflicts_with = "major")]
    rehearse: bool,
    /// Also use the PostgreSQL binaries of this image: postgres:17
    #[arg(long, value_name = "NAME")]
    image: Option<image::Reference>,
    /// Upgrade to the version of the last rehearsal or of the image. Writes wait meanwhile
    #[arg(long)]
    major: bool,
}

/// `chosen` is set by `database.sh`.
const DUMP: &str = r#"[ -n "$chosen" ] || psql -d "$URL" -XAtc "
    select 'warning: this dump has only the database ' || current_database() || ', and not ' || string_agg(datname, ', ' order by datname)
        || '; add -- -d NAME to dump one of those'
    from pg_database where not datistemplate and datname not in (current_database(), 'postgres') having count(*) > 0" >&2
pg_dump -d "$URL" --format=custom --no-owner --no-acl"#;

/// Serve `dump` and `logs` from the member on this host, if the store has no quorum.
fn without_quorum(context: &Context, args: &Pg) -> Result<Option<ExitCode>> {
    let which = args.which.resource.as_deref();
    match &args.verb {
        Some(PgVerb::Dump(passed)) => crate::data::local::dump(context, which, &passed.args),
        Some(PgVerb::Any(Verb::Logs(log))) => crate::data::local::logs(context, Kind::Postgres, which, log),
        _ => Ok(None),
    }
}

pub(crate) fn pg(context: &Context, args: Pg) -> Result<ExitCode> {
    use std::io::IsTerminal as _;
    if let Some(code) = without_quorum(context, &args)? {
        return Ok(code);
    }
    let chosen = Chosen::find(context, Kind::Postgres, args.which)?;
    let no_terminal = |hint| Fault::Validation.error("a dump is not for a terminal").hint(hint);
    match args.verb.unwrap_or(PgVerb::Any(Verb::Info)) {
        PgVerb::Psql(passed) => return chosen.client(r#"psql -d "$URL""#, passed),
        PgVerb::Restore { at: None, .. } if std::io::stdin().is_terminal() => {
            bail!(no_terminal("slipway pg restore < FILE"))
        }
        PgVerb::Dump(passed) => {
            return chosen.dump_with(DUMP, passed);
        }
        PgVerb::Restore { at: None, consent, passed } => return restore(&chosen, consent, passed),
        PgVerb::Any(Verb::Set { settings }) => set(&chosen, settings),
        PgVerb::Any(verb) => chosen.any(verb),
        PgVerb::Top { kill: Some(id), .. } => chosen.end_session(id),
        PgVerb::Top { slow, since, .. } => top(&chosen, slow, since.as_deref()),
        PgVerb::Restore { at: Some(time), consent: Consent { yes }, .. } | PgVerb::Pitr { time, yes } => {
            restore_to(&chosen, &time, Consent { yes })
        }
        PgVerb::Upgrade(args) => upgrade(&chosen, &args),
        PgVerb::Login { verb } => login::run(&chosen, verb),
        PgVerb::Proxy { port } => proxy::run(&chosen, port),
    }
    .map(|()| ExitCode::SUCCESS)
}

fn top(chosen: &Chosen<'_>, slow: bool, since: Option<&str>) -> Result<()> {
    match since {
        Some(period) => chosen.print_slow(period)?,
        None => chosen.print(if slow { Tool::Slow } else { Tool::Sessions })?,
    }
    if chosen.controller.call(&endpoints::DATASTORE, &path(&chosen.resource), &())?.view.wanted.members > 1 {
        term::note(
            "this covers the primary only, not the read URL; `slipway pg logs` has the slow statements of all members",
        );
    }
    Ok(())
}

/// Return to a point in time. The controller resolves `now`, since the app still writes.
fn restore_to(chosen: &Chosen<'_>, typed: &str, consent: Consent) -> Result<()> {
    let is_now = typed == "now";
    let time = if is_now { chosen.now()? } else { moment(typed)? };
    chosen.check_may_restore()?;
    let latest_ms = chosen.reaches(time)?;
    if !consent.yes {
        let action = if is_now {
            format!("stopping {} and rebuilding it from its backups", chosen.name())
        } else {
            format!("undoing all commits to {} since {time}", chosen.name())
        };
        confirm(&action, chosen.app.name.as_str())?;
    }
    let time: &dyn std::fmt::Display = if is_now { &typed } else { &time };
    chosen.admit_restore(time)?;
    prepare_undo(chosen, latest_ms)?;
    chosen.go_back(time, Some(chosen.now()?))
}

/// Make the present data restorable. That needs a backup of the current epoch; the latest ended at `latest_ms`.
fn prepare_undo(chosen: &Chosen<'_>, latest_ms: u64) -> Result<()> {
    let view = chosen.controller.call(&endpoints::DATASTORE, &path(&chosen.resource), &())?.view;
    if view.serving().is_some() && view.state.is_some_and(|state| latest_ms < state.epoch) {
        chosen.back_up_for_undo()?;
    }
    Ok(())
}

fn spec(chosen: &Chosen<'_>) -> Result<PostgresSpec> {
    Ok(chosen.controller.call(&endpoints::DATASTORE, &path(&chosen.resource), &())?.view.wanted.postgres)
}

/// Wait until the primary's summary shows a change that was accepted.
fn await_summary(chosen: &Chosen<'_>, change: &str, shows: impl Fn(&Rows) -> bool) -> Result<()> {
    let deadline = os::clock::now().after(APPLY_TIMEOUT);
    while !chosen.tool(Tool::Summary).is_ok_and(|summary| shows(&summary)) {
        if os::clock::now() >= deadline {
            let error =
                Fault::DatastoreNotReady.error(format!("{change} is stored, but the primary has not applied it yet"));
            bail!(error.hint("the primary keeps trying; `slipway pg logs` shows why it fails"));
        }
        os::clock::pause(std::time::Duration::from_millis(250));
    }
    Ok(())
}

fn set(chosen: &Chosen<'_>, settings: Vec<String>) -> Result<()> {
    let pairs = settings.iter().map(|text| pair(text).map(|(name, value)| (name.to_owned(), value.to_owned())));
    let named: Map = pairs.collect::<Result<_, _>>()?;
    if named.get("postgis").is_some_and(|value| types::units::switch(value) == Ok(true))
        && let Some(major) =
            chosen.tool(Tool::Summary)?.major_version().filter(|major| PostgresServer::MAJORS.contains(major))
    {
        build_layers(&chosen.controller, &spec(chosen)?.layers(PostgresServer { major, has_postgis: true }))?;
    }
    chosen.any(Verb::Set { settings })?;
    if ["memory", "max_connections", "shared_buffers"].iter().any(|name| named.contains_key(*name)) {
        await_summary(chosen, "the setting", |summary| summary.values("pending").next().is_none())?;
    }
    Ok(())
}

/// An artifact with the newest client programs, which read the dumps of all versions.
fn newest_clients(chosen: &Chosen<'_>) -> Result<ArtifactId> {
    let new = NewArtifact {
        id: os::entropy::uuid(),
        kind: ArtifactKind::Stack,
        layers: build_layers(&chosen.controller, &PostgresSpec::default().layers(PostgresServer::DEFAULT))?,
        size: 0,
        meta: Map::new(),
        image: None,
        app: chosen.app.id.to_string(),
    };
    Ok(chosen.controller.call(&endpoints::ARTIFACT_CREATE, &[], &new)?.id)
}

fn restore(chosen: &Chosen<'_>, consent: Consent, passed: Passed) -> Result<ExitCode> {
    let name = chosen.app.name.as_str();
    consent.confirm_beside_input(&format!("replacing tables of {name} with those of a dump"), name)?;
    chosen.announce("before_load")?;
    // Printed first, because it is needed most after an interruption.
    let latest_ms = chosen.reaches(chosen.now()?).unwrap_or(0);
    match prepare_undo(chosen, latest_ms) {
        Ok(()) => chosen.note_undo_of_load(chosen.now()?),
        Err(error) => term::note(&format!("warning: this cannot be undone: {error:#}")),
    }
    // A server from an image may be newer than any layer.
    let major = chosen.tool(Tool::Summary).ok().and_then(|summary| summary.major_version());
    let is_older = major.is_some_and(|major| major < PostgresServer::DEFAULT.major);
    let clients = is_older.then(|| newest_clients(chosen)).transpose().unwrap_or_else(|error| {
        term::note(&format!("using the server's own pg_restore, because the newest is unavailable: {error:#}"));
        None
    });
    chosen.client_on(clients, api::dumps::POSTGRES_RESTORE.trim_end(), passed, crate::jobs::run::Input::Forwarded)
}

fn upgrade(chosen: &Chosen<'_>, args: &Upgrade) -> Result<()> {
    if args.rehearse {
        term::note(
            "warning: to get new programs, the members restart one at a time, also for a rehearsal; the primary may move",
        );
    }
    match args.target.as_deref().map(PostgresServer::parse_major).transpose()? {
        Some(major) => {
            let summary = chosen.tool(Tool::Summary)?;
            if summary.major_version().is_some_and(|running| running < major) {
                let has_postgis = summary.values("postgis").next().is_some();
                build_layers(&chosen.controller, &spec(chosen)?.layers(PostgresServer { major, has_postgis }))?;
            }
            chosen.change(&format!("Installing PostgreSQL {major}"), &DatastoreChange::Install(major))?;
        }
        None => chosen.update(args.image.as_ref())?,
    }
    let summary = chosen.tool(Tool::Summary)?;
    let Some(target) = summary.values("upgrade").next() else {
        let newest = PostgresServer::DEFAULT.major;
        term::note(&format!("the database runs PostgreSQL {}", summary.values("version").next().unwrap_or_default()));
        if args.target.is_none() && summary.major_version().is_some_and(|running| running < newest) {
            term::note(&format!("no newer major version is installed; next: slipway pg upgrade --version {newest}"));
        }
        return Ok(());
    };
    // The rehearsal restores a backup, and for a moment after a restore or an upgrade there is none of the new data.
    if summary.values("warning").any(|text| text.contains("no backup of the current data")) {
        term::step("Creating a backup");
        chosen.tool(Tool::Backup)?;
    }
    term::step(&format!("Rehearsing the upgrade to PostgreSQL {target} on a copy"));
    chosen.tool(Tool::Rehearse)?.rows.iter().for_each(|row| term::note(&format!("       {}", row.join(" "))));
    if args.rehearse || !(args.major || args.target.is_some()) {
        term::note("next: slipway pg upgrade --major");
        return Ok(());
    }
    chosen.change(&format!("Upgrading to PostgreSQL {target}"), &DatastoreChange::Upgrade)?;
    chosen.tool(Tool::Analyze)?;
    term::note(&format!("the database runs PostgreSQL {target}"));
    Ok(())
}
