//! Copies and compares the source's tables, sequences and large objects.

use std::collections::BTreeMap;

use pg_appliance_core::move_in::{Column, Snapshot, Table, literal};
use serde::Deserialize;
use types::units::format_size;

use super::psql::Psql;
use super::{computing, end_earlier_sessions, slot};
use crate::move_in::{Context, Result, listed, note_other_clients};

/// The bytes between two reports of progress.
const REPORT_BYTES: u64 = 32 << 20;

/// The large objects in pieces of 1 MB. The number 262144 opens one for reading.
const LARGE_OBJECTS: &str = "(select oid, start, lo_get(oid, start, 1048576) from pg_largeobject_metadata, \
    generate_series(0, lo_lseek64(lo_open(oid, 262144), 0, 2), 1048576) as start)";

/// The operators of keys may be in the schema of an extension.
const WITH_EXTENSIONS: &str = "select set_config('search_path', current_setting('search_path') || ', ' || \
    string_agg(distinct extnamespace::regnamespace::text, ', '), false) from pg_extension;";

/// The facts about a table that only the shell needs.
#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts of the catalog")]
pub(super) struct Details {
    name: String,
    pub(super) bytes: u64,
    /// The number of its file, which changes when the table is rewritten or replaced.
    pub(super) file: u64,
    pub(super) is_logged: bool,
    pub(super) is_readable: bool,
    pub(super) has_replica_trigger: bool,
    is_referenced: bool,
    columns: Vec<(String, bool, bool, bool)>,
}

/// The relations of the source, by their quoted names.
#[derive(Deserialize)]
pub(super) struct Catalog {
    #[serde(skip)]
    pub(super) tables: BTreeMap<String, Table>,
    #[serde(skip)]
    pub(super) details: BTreeMap<String, Details>,
    #[serde(rename = "tables")]
    listed: Vec<Details>,
    sequences: Vec<String>,
    /// The materialized views that have rows, oldest first.
    views: Vec<String>,
    /// The tables with row security.
    secured: Vec<String>,
    /// Those of them whose policies do not bind their owner.
    pub(super) unforced: Vec<String>,
    /// Those of the latter whose policies bind the app's user, who is not their owner there.
    pub(super) restricting: Vec<String>,
    pub(super) has_large_objects: bool,
    is_utf8: bool,
}

impl Catalog {
    pub(super) fn read(source: &mut Psql) -> Result<Catalog> {
        source.run("set quote_all_identifiers = on;")?;
        let mut catalog: Catalog = source.json(include_str!("catalog.sql"))?;
        source.run("set quote_all_identifiers = off;")?;
        for mut details in std::mem::take(&mut catalog.listed) {
            let column = |(name, is_key, is_identity, is_generated)| Column { name, is_key, is_identity, is_generated };
            let columns = std::mem::take(&mut details.columns).into_iter().map(column).collect();
            let table = Table { name: details.name.clone(), columns, is_referenced: details.is_referenced };
            catalog.tables.insert(table.name.clone(), table);
            catalog.details.insert(details.name.clone(), details);
        }
        Ok(catalog)
    }
}

/// A session on each server.
pub(super) struct Copier {
    pub(super) source: Psql,
    pub(super) target: Psql,
    pub(super) catalog: Catalog,
}

impl Copier {
    pub(super) fn open(context: &Context) -> Result<Copier> {
        // The new database first: a job that was replaced has no login there, and must not touch the source.
        let mut target = Psql::target(context)?;
        let mut source = Psql::source(context)?;
        end_earlier_sessions(context, &mut target)?;
        end_earlier_sessions(context, &mut source)?;
        Ok(Copier { catalog: Catalog::read(&mut source)?, source, target })
    }

    /// Let statements find the operators of the extensions that the schema has brought.
    pub(super) fn find_extensions(&mut self) -> Result<()> {
        self.target.run(WITH_EXTENSIONS)
    }

    /// Read the source under one snapshot, until [`Copier::end_snapshot`].
    pub(super) fn begin_snapshot(&mut self) -> Result<Snapshot> {
        self.begin_snapshot_after("")
    }

    /// The same, after a `lock` statement, which takes none.
    pub(super) fn begin_snapshot_after(&mut self, lock: &str) -> Result<Snapshot> {
        self.source.run(&format!("begin isolation level repeatable read read only; {lock}"))?;
        self.source.parsed("select txid_current_snapshot()", Snapshot::parse)
    }

    pub(super) fn end_snapshot(&mut self) -> Result<()> {
        self.source.run("commit;")
    }

    /// Replace the rows of a table, and run `record` in the same transaction. `place` is its place among the tables, in words.
    pub(super) fn copy_table(&mut self, context: &Context, name: &str, place: &str, record: &str) -> Result<()> {
        let table = &self.catalog.tables[name];
        let columns = table.stored_columns();
        let rows = if columns.is_empty() { name.to_owned() } else { format!("{name} ({columns})") };
        let activity = format!("copying {} ({place})", listed([&table.name]));
        context.report.working(&activity);
        self.target.send(&format!("begin; {}", table.emptying()))?;
        let mut reported = 0;
        self.source.pump(&rows, &mut self.target, &rows, &mut |bytes| {
            if bytes >= reported + REPORT_BYTES {
                reported = bytes;
                context.report.working(&format!("{activity}: {}", format_size(bytes)));
            }
        })?;
        self.target.run(&format!("{record} commit;"))
    }

    /// Whether a table has the same rows on both servers, by their number and the sum of their hashes.
    pub(super) fn is_equal(&mut self, context: &Context, name: &str) -> Result<bool> {
        let table = &self.catalog.tables[name];
        context.report.working(&format!("comparing {}", listed([&table.name])));
        let row = format!("row({})::text", table.stored_columns());
        let text = if self.catalog.is_utf8 { row } else { format!("md5(convert_to({row}, 'UTF8'))") };
        let query = format!("select count(*), sum(hashtextextended({text} collate \"C\", 0)) from only {name}");
        // The return to it releases the table's lock, for which a migration would wait, and keeps the snapshot.
        self.source.send("savepoint unlocked;")?;
        self.source.ask(&query)?;
        // The names of types and tables in values depend on it.
        self.target.run("begin; set local search_path = '';")?;
        let ours = self.target.rows(&query)?;
        self.target.run("commit;")?;
        let theirs = self.source.answer()?;
        self.source.run("rollback to unlocked; release unlocked;")?;
        Ok(theirs == ours)
    }

    /// Replace all large objects. The log does not have them.
    pub(super) fn copy_large_objects(&mut self) -> Result<()> {
        self.target.run(
            "begin; select lo_unlink(oid) from pg_largeobject_metadata; \
             create temporary table pieces (id oid, start bigint, content bytea) on commit drop;",
        )?;
        self.source.pump(LARGE_OBJECTS, &mut self.target, "pg_temp.pieces", &mut |_| {})?;
        self.target.run(
            "select lo_create(id) from pg_temp.pieces where start = 0; \
             select lo_put(id, start, content) from pg_temp.pieces; commit;",
        )
    }

    /// Give each sequence the value that it has now. No snapshot covers sequences.
    pub(super) fn copy_sequences(&mut self) -> Result<()> {
        /// The server's stack limits the length of a union.
        const PER_QUERY: usize = 200;
        let mut sql = "begin;\n".to_owned();
        for names in self.catalog.sequences.chunks(PER_QUERY) {
            let of_one = |name: &String| format!("select {}, last_value, is_called from {name}", literal(name));
            for row in self.source.rows(&Vec::from_iter(names.iter().map(of_one)).join(" union all "))? {
                let arguments = Vec::from_iter(row.iter().map(|value| literal(value))).join(", ");
                sql += &format!("select setval({arguments});\n");
            }
        }
        self.target.run(&format!("{sql}commit;"))
    }

    pub(super) fn refresh_views(&mut self, context: &Context) -> Result<()> {
        for name in &self.catalog.views {
            context.report.working(&format!("refreshing {}", listed([name])));
            // A view may depend on the database's time zone, which this session does not use.
            let refreshed = self.target.run(&format!(
                "begin; set local timezone to default; set local datestyle to default; refresh materialized view {name}; commit;"
            ));
            refreshed.map_err(|error| computing(&format!("the materialized view {}", listed([name])), error))?;
        }
        Ok(())
    }

    pub(super) fn analyze(&mut self, context: &Context) -> Result<()> {
        context.report.working("gathering statistics for the planner");
        self.target.run("analyze;")
    }

    /// Run `enable` or `disable` for the tables with row security. It may bind their owner too, and so this job.
    ///
    /// The app owns them here, so policies that have bound it on the source are forced.
    pub(super) fn set_row_security(&mut self, verb: &str) -> Result<()> {
        let Catalog { secured, restricting, .. } = &self.catalog;
        let changes = secured.iter().map(|name| (name, verb)).chain(restricting.iter().map(|name| (name, "force")));
        let statements = changes.map(|(name, verb)| format!("alter table {name} {verb} row level security;\n"));
        self.target.run(&String::from_iter(statements))
    }

    /// Warn of the sessions that could still write to the source.
    pub(super) fn note_other_clients(&mut self, context: &Context) -> Result<()> {
        let clients = self.source.rows(&format!(
            "select distinct usename || coalesce(' at ' || host(client_addr), '') from pg_stat_activity \
             where datname = current_database() and backend_type = 'client backend' and application_name <> {}",
            slot(context)
        ))?;
        note_other_clients(context, &clients.concat());
        Ok(())
    }
}
