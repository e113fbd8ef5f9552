//! The next steps for the findings of a database. The first command of each can be run as it is.
//!
//! Tenants choose the names of tables, and an operator may paste a command into a shell. A name therefore gets into a
//! command only if it has no character that a shell or SQL would interpret.

use types::datastore::{Datastore, IntegerKey, Kind, LongSession, PostgresSpec, Wraparound};
use types::units::format_limit;

/// The greatest value of the setting `max_connections`.
const CONNECTIONS_MAX: u32 = 1_500;

pub(super) struct Remedies<'a> {
    wanted: &'a Datastore,
    /// One of the apps that use it.
    app: &'a str,
}

impl<'a> Remedies<'a> {
    pub(super) fn new(wanted: &'a Datastore, app: &'a str) -> Remedies<'a> {
        Remedies { wanted, app }
    }

    fn command(&self, verb: &str) -> String {
        let engine = self.wanted.kind.engine().command;
        format!("slipway {engine} {verb} --app {} --resource {:.8}", self.app, self.wanted.app.as_str())
    }

    /// The command that runs each of these scripts in a transaction of its own.
    fn sql(&self, scripts: &[&str]) -> String {
        let (verb, flag) = if self.wanted.kind == Kind::Mysql { ("console", "-e") } else { ("psql", "-c") };
        let arguments = String::from_iter(scripts.iter().map(|script| format!(" {flag} '{script}'")));
        format!("{} --{arguments}", self.command(verb))
    }

    pub(super) fn more_connections(&self, limit: u32, memory_bytes: u64) -> String {
        let alternative = match self.wanted.kind {
            Kind::Postgres => "connect through the pool's URL",
            Kind::Mysql | Kind::Redis => "make the app's connection pools smaller",
        };
        format!("{}; otherwise {alternative}", self.raise_limit(limit, memory_bytes))
    }

    fn raise_limit(&self, limit: u32, memory_bytes: u64) -> String {
        let (reserved, bytes_each) = match self.wanted.kind {
            Kind::Postgres => (PostgresSpec::RESERVED_CONNECTIONS, 4 << 20),
            Kind::Mysql | Kind::Redis => (0, 6 << 20),
        };
        if limit.saturating_add(reserved) >= CONNECTIONS_MAX {
            return "the limit cannot be raised".to_owned();
        }
        let count = (limit * 2 + reserved).min(CONNECTIONS_MAX);
        let mut settings = format!("set max_connections={count}");
        let needed_bytes = u64::from(count) * bytes_each;
        if needed_bytes > memory_bytes {
            settings += &format!(" memory={}", format_limit(needed_bytes.next_multiple_of(256 << 20)));
        }
        let restarts = self.wanted.kind == Kind::Postgres || needed_bytes > memory_bytes;
        let cost = if restarts { ", with a restart" } else { "" };
        format!("`{}` raises the limit{cost}", self.command(&settings))
    }

    /// The connections that apps may have, if the plan sets them.
    fn usable_connections(&self) -> Option<u32> {
        Some(self.wanted.postgres.max_connections?.saturating_sub(PostgresSpec::RESERVED_CONNECTIONS))
    }

    pub(super) fn larger_pool(&self, memory_bytes: u64) -> String {
        let size =
            self.wanted.settings.get("pool_size").and_then(|size| size.parse().ok()).unwrap_or(PostgresSpec::POOL_SIZE);
        let top = format!("`{}` shows the transactions that fill it", self.command("top"));
        match self.usable_connections() {
            // A quarter stays for the other URLs.
            Some(usable) if size >= usable * 3 / 4 => format!("{}; {top}", self.raise_limit(usable, memory_bytes)),
            usable => {
                let size = (size * 2).min(usable.map_or(u32::MAX, |usable| usable * 3 / 4));
                format!("`{}` enlarges the pool; {top}", self.command(&format!("set pool_size={size}")))
            }
        }
    }

    pub(super) fn more_readers(&self, memory_bytes: u64) -> String {
        let close = "make the app keep fewer connections to that URL";
        match self.usable_connections() {
            Some(usable) => format!("{}; otherwise {close}", self.raise_limit(usable, memory_bytes)),
            None => close.to_owned(),
        }
    }

    pub(super) fn more_memory(&self, memory_bytes: u64) -> String {
        format!(
            "`{}` doubles the memory, with a restart; for a cache, `{}` evicts old keys instead",
            self.command(&format!("set memory={}", format_limit(memory_bytes.saturating_mul(2)))),
            self.command("set maxmemory_policy=allkeys-lru")
        )
    }

    pub(super) fn end_session(&self, session: LongSession) -> String {
        let Some(id) = session.id else {
            let top = format!("`{}` shows the statements that wait", self.command("top"));
            if self.wanted.kind != Kind::Mysql || session.is_maintenance {
                return top;
            }
            let restart = self.command("restart");
            return format!(
                "a client may have run LOCK TABLES; `{restart}` ends all sessions and their locks, and {top}"
            );
        };
        if session.has_rivals {
            return format!(
                "MariaDB does not say which open transaction holds it; `{}` lists them, and its option --kill ends one",
                self.command("top")
            );
        }
        // A client could not connect while the waiting statements hold all connections.
        let command = self.command(&format!("top --kill {id}"));
        let end = format!("`{command}` ends session {id}, and rolls its transaction back");
        if session.is_maintenance && !session.is_overdue {
            format!("wait for that work to finish; or {end}")
        } else {
            end
        }
    }

    pub(super) fn vacuum(&self, wraparound: &Wraparound) -> String {
        let mut scripts =
            Vec::from_iter(wraparound.session.map(|id| format!("select pg_terminate_backend({id}, 5000)")));
        match &wraparound.database {
            Some(name) if name.chars().all(IntegerKey::is_plain) => scripts.push(format!(r#"\c "{name}""#)),
            Some(_) => return "end its oldest transaction, and run VACUUM (FREEZE) in that database".to_owned(),
            None => {}
        }
        scripts.push("vacuum (freeze)".to_owned());
        let command = self.sql(&Vec::from_iter(scripts.iter().map(String::as_str)));
        match wraparound.session {
            Some(_) => format!("`{command}` ends that session and frees them"),
            None => format!("`{command}` frees them while the app runs"),
        }
    }

    pub(super) fn widen(&self, key: &IntegerKey) -> String {
        let mut names = key.columns.iter().flatten().chain(key.sequence.iter().flatten());
        if !names.all(|name| name.chars().all(IntegerKey::is_plain)) {
            return "change the key, its sequence and the columns that refer to it to bigint".to_owned();
        }
        let mut statements = Vec::new();
        match (&key.sequence, key.columns.as_slice()) {
            (Some([schema, sequence]), columns) => {
                for [schema, table, column] in columns {
                    statements.push(format!(r#"alter table "{schema}"."{table}" alter "{column}" type bigint"#));
                }
                statements.push(format!(r#"alter sequence "{schema}"."{sequence}" as bigint no maxvalue"#));
            }
            (None, [[schema, table, column]]) if key.has_attributes => {
                return format!(
                    "in a migration, change {schema}.{table}.{column} to bigint, and keep its other attributes"
                );
            }
            (None, [[schema, table, column]]) => {
                let sign = if key.is_unsigned { " unsigned" } else { "" };
                statements.push("set sql_mode = ansi_quotes, max_statement_time = 0".to_owned());
                statements.push(format!(
                    r#"alter table "{schema}"."{table}" modify "{column}" bigint{sign} not null auto_increment"#
                ));
            }
            // MariaDB changes no column of a foreign key, and would leave the keys dropped if a later statement failed.
            (None, columns) => {
                let names = Vec::from_iter(columns.iter().map(|column| column.join("."))).join(", ");
                let names = if key.has_more_columns { names + " and others" } else { names };
                return format!(
                    "in a migration, drop the foreign keys between {names}, change those columns to bigint, and add the foreign keys again"
                );
            }
        }
        let script = statements.join("; ");
        let (command, views) = match key.sequence {
            Some(_) => (
                self.sql(&["set statement_timeout = 0", &script]),
                ", and a view of these columns must be dropped first",
            ),
            None => (self.sql(&[&script]), ""),
        };
        let rest = if key.has_more_columns { ", and the next command then covers more columns" } else { "" };
        format!("`{command}` widens it{rest}; each table is locked while it is rewritten{views}")
    }

    pub(super) fn replace_primary(&self) -> String {
        if self.wanted.members > 1 {
            return format!(
                "`{}` makes a checked standby the primary; then check that host's disk",
                self.command("switchover")
            );
        }
        format!(
            "`{}` rebuilds the data from the last backup and the log, with downtime; then check that host's disk",
            self.command("restore --at now")
        )
    }

    pub(super) fn replace_standby(&self) -> String {
        format!(
            "the standby checks all its data, and is copied again if it is damaged; `{}` shows its progress",
            self.command("info")
        )
    }
}
