//! `mysql`: an app's MariaDB.

use std::process::ExitCode;

use anyhow::Result;
use api::controller::Tool;
use clap::{Args, Subcommand};
use types::datastore::Kind;

use super::chosen::{Chosen, Passed, Verb, Which};
use super::snapshots::{Load, Rollback};
use crate::support::context::Context;

#[derive(Debug, Args)]
pub(crate) struct Mysql {
    #[command(flatten)]
    which: Which,
    #[command(subcommand)]
    verb: Option<MysqlVerb>,
}

#[derive(Debug, Subcommand)]
enum MysqlVerb {
    /// Run the mariadb client, logged in as the app. It runs in the cluster, so pass files on standard input
    #[command(alias = "cli")]
    Console(Passed),
    /// Write a consistent SQL dump to standard output
    Dump(Passed),
    /// Load an SQL dump of MySQL or MariaDB from standard input. It replaces tables of the same names. Or return to a backup
    Restore {
        #[command(flatten)]
        load: Load,
        #[command(flatten)]
        passed: Passed,
    },
    /// Replace all data with that of a backup; `fork --at` restores a copy instead
    #[command(hide = true)]
    Rollback(Rollback),
    /// Show running statements, open transactions and the number of idle connections
    Top {
        /// End this session instead, and roll its transaction back
        #[arg(long, value_name = "ID")]
        kill: Option<u32>,
    },
    /// Restart it on the latest stack
    Upgrade,
    #[command(flatten)]
    Any(Box<Verb>),
}

/// Names the tables whose values a dump rounds, and the history and the databases that it leaves out.
const WARNINGS: &str = r#"mariadb --defaults-file=/tmp/login.cnf --batch --skip-column-names >&2 --execute "
    select concat('warning: a dump keeps six digits of the FLOAT columns in ', group_concat(distinct table_name separator ', '),
        '; a backup keeps all') from information_schema.columns
    where table_schema = 'app' and data_type = 'float' and numeric_scale is null having count(*) > 0;
    select concat('warning: this dump has only the database app, and not ', group_concat(schema_name separator ', '), '; a backup has all')
    from information_schema.schemata where left(schema_name, 4) = 'app_' having count(*) > 0;
    select concat('warning: a dump has no history of ', group_concat(table_name separator ', '), '; a backup has it')
    from information_schema.tables where table_schema = 'app' and table_type = 'SYSTEM VERSIONED' having count(*) > 0"
"#;

const DUMP: &str = "mariadb-dump --defaults-file=/tmp/login.cnf --single-transaction --routines --events --hex-blob \
                    --no-tablespaces app";

pub(crate) fn mysql(context: &Context, args: Mysql) -> Result<ExitCode> {
    let verb = args.verb.unwrap_or(MysqlVerb::Any(Box::new(Verb::Info)));
    if let MysqlVerb::Any(verb) = &verb
        && let Some(done) = verb.without_quorum(context, Kind::Mysql, &args.which)
    {
        return done;
    }
    let chosen = Chosen::find(context, Kind::Mysql, args.which)?;
    let logged_in = |script: &str| format!("{}{script}", api::dumps::MYSQL_LOGIN);
    match verb {
        MysqlVerb::Console(passed) => {
            return chosen.client(&logged_in("mariadb --defaults-file=/tmp/login.cnf --database=app"), passed);
        }
        MysqlVerb::Dump(passed) => return chosen.dump_with(&logged_in(&[WARNINGS, DUMP].concat()), passed),
        MysqlVerb::Restore { load, passed } if load.is_from_backup() && !passed.args.is_empty() => {
            Err(crate::support::failure::invalid("the client's arguments apply to a dump, not to a backup").into())
        }
        MysqlVerb::Restore { load, passed } => {
            return chosen.load_with(&logged_in(api::dumps::MYSQL_RESTORE), &load, passed);
        }
        MysqlVerb::Rollback(args) => chosen.rollback(&args),
        MysqlVerb::Top { kill: Some(id) } => chosen.end_session(id),
        MysqlVerb::Top { kill: None } => chosen.print(Tool::Sessions),
        MysqlVerb::Upgrade => chosen.update(None),
        MysqlVerb::Any(verb) => chosen.any(*verb),
    }
    .map(|()| ExitCode::SUCCESS)
}
