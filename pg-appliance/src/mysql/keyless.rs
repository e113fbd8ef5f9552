//! Lets a standby apply changes of tables that have no key.
//!
//! The log has each changed row, and without a key the standby reads the whole table to find it. When a standby is behind and does
//! that, it abandons the transaction, indexes the table's columns, and applies the transaction again. The index exists only on that
//! standby, and is dropped before it becomes primary, so apps see the schema that they defined.

use std::collections::BTreeSet;
use std::thread::JoinHandle;

use super::Server;
use super::gtid::Gtid;
use super::session::{Session, identifier, literal};
use crate::error::{Error, Result, Tried as _};
use crate::site::{self, Site};

const INDEX: &str = "slipway_replay";

/// A scrub can hold a lock for longer than a session waits by default, and a timeout would count as a refusal.
const LOCK_WAIT: &str = "wait 3600";

/// A file in the data directory that exists while a table may have the index. Searching all tables for it is slow.
const MARKER: &str = "replay-indexes";

/// InnoDB's limits for an index: 3,072 bytes in all and 767 for a column, at four bytes a character.
const COLUMNS_MAX: usize = 15;
const CHARS_MAX: usize = 700;
const COLUMN_CHARS_MAX: usize = 191;

/// The types that an ordinary index cannot have.
const SPATIAL: [&str; 5] = ["geometry", "point", "linestring", "polygon", "vector"];

/// The indexing on one running server.
#[derive(Debug, Default)]
pub(super) struct Indexing {
    /// It returns the tables that the server has refused to index.
    thread: Option<JoinHandle<Result<Vec<String>>>>,
    refused: BTreeSet<String>,
    /// The position after which the applier was seen to search a table that cannot be indexed now.
    pub(super) searches_after: Option<Gtid>,
}

/// The state of [`Indexing`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Idle,
    Running,
    /// It has just ended, and has left the applier stopped.
    Ended,
}

impl Indexing {
    pub(super) fn poll(&mut self) -> Result<Progress> {
        if let Some(ended) = self.thread.take_if(|thread| thread.is_finished()) {
            self.refused.extend(ended.join().expect("a panic aborts")?);
            return Ok(Progress::Ended);
        }
        Ok(if self.thread.is_some() { Progress::Running } else { Progress::Idle })
    }
}

/// The parts of an index, from the name, the type and the length of each column.
fn parts(columns: &[Vec<String>]) -> Vec<String> {
    let is_plain = |column: &&Vec<String>| SPATIAL.iter().all(|kind| !column[1].contains(kind));
    let chosen = Vec::from_iter(columns.iter().filter(is_plain).take(COLUMNS_MAX));
    let share = (CHARS_MAX / chosen.len().max(1)).min(COLUMN_CHARS_MAX);
    let mut parts = Vec::new();
    for column in &chosen {
        let name = identifier(&column[0]);
        let kind = column[1].as_str();
        let length: usize = column[2].parse().unwrap_or(0);
        if kind.ends_with("text") || kind.ends_with("blob") {
            // Their lengths are in bytes.
            parts.push(format!("{name}({})", share.min(length / 4)));
        } else if (kind.ends_with("char") || kind.ends_with("binary")) && length > share {
            parts.push(format!("{name}({share})"));
        } else {
            parts.push(name);
        }
    }
    parts
}

/// The tables that the applier uses and that need the index, each with its statement. There are none while it uses a table whose
/// changes cannot be rolled back. Also returns whether one that needs the index cannot get it.
fn statements(server: &mut Server) -> Result<(Vec<(String, String)>, bool)> {
    let mut found = Vec::new();
    let (mut can_roll_back, mut has_keyless) = (true, false);
    for table in server.query("show open tables where in_use > 0")?.rows {
        let [schema, name, ..] = table.as_slice() else { continue };
        let is_it = format!("table_schema = {} and table_name = {}", literal(schema), literal(name));
        let engine = server.query(&format!("select engine from information_schema.tables where {is_it}"))?;
        can_roll_back &= engine.first() == "InnoDB";
        let keys = server.query(&format!(
            "select index_name from information_schema.statistics where {is_it} group by index_name \
             having index_name = '{INDEX}' or (max(non_unique) = 0 and max(nullable) = '')"
        ))?;
        let full_name = format!("{}.{}", identifier(schema), identifier(name));
        has_keyless |= keys.rows.is_empty();
        if !keys.rows.is_empty() || server.indexing.refused.contains(&full_name) {
            continue;
        }
        let columns = server.query(&format!(
            "select column_name, data_type, character_maximum_length from information_schema.columns \
             where {is_it} and is_generated = 'NEVER' order by ordinal_position"
        ))?;
        let statement =
            format!("alter table {full_name} {LOCK_WAIT} add index {INDEX} ({})", parts(&columns.rows).join(", "));
        found.push((full_name, statement));
    }
    if !can_roll_back {
        found.clear();
    }
    let is_stuck = has_keyless && found.is_empty();
    Ok((found, is_stuck))
}

/// Stop the applier and begin to index, if it is searching a table without a key. Returns whether it was.
pub(super) fn start(site: &Site, server: &mut Server) -> Result<bool> {
    let searching =
        "select id from information_schema.processlist where user = 'system user' and state like '%find_row%'";
    let appliers = server.query(searching)?.rows.concat();
    if appliers.is_empty() {
        return Ok(false);
    }
    let (statements, is_stuck) = statements(server)?;
    if statements.is_empty() {
        server.indexing.searches_after = if is_stuck { Some(server.position()?) } else { None };
        return Ok(false);
    }
    site::write(&site.database().join(MARKER), "")?;
    let site = Site::new(&site.options);
    let body = move || {
        let mut session = Session::open(&super::socket(&site))?;
        // `STOP SLAVE` alone would wait for the end of the transaction.
        for id in appliers {
            // It may have ended by itself.
            let _ = session.query(&format!("kill connection {id}"));
        }
        session.query_without_timeout(&site, "stop slave sql_thread")?;
        let mut refused = Vec::new();
        for (table, statement) in statements {
            log::info!(table:% = table; "indexing a table without a key on this standby, to apply its changes");
            match session.query_without_timeout(&site, &statement) {
                Ok(_) => {}
                Err(Error::Refused { said, .. }) => {
                    log::warn!(table:% = table, error:% = said; "the table cannot be indexed; give it a primary key");
                    refused.push(table);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(refused)
    };
    server.indexing.thread = Some(os::thread::spawn("index", body).tried("start a thread")?);
    Ok(true)
}

/// Drop the indexes while the applier is stopped. Returns whether there may have been any. One of them can make a change of its
/// table's schema fail.
pub(super) fn drop_all(site: &Site, server: &mut Server) -> Result<bool> {
    let marker = site.database().join(MARKER);
    if !marker.exists() {
        return Ok(false);
    }
    let indexed = format!(
        "select distinct table_schema, table_name from information_schema.statistics where index_name = '{INDEX}'"
    );
    for table in server.execute(&indexed)?.rows {
        let name = Vec::from_iter(table.iter().map(|part| identifier(part))).join(".");
        match server.execute(&format!("alter table {name} {LOCK_WAIT} drop index {INDEX}")) {
            Ok(_) => {}
            // A foreign key has come to depend on it.
            Err(Error::Refused { said, .. }) => log::warn!(table:% = name, error:% = said; "the index {INDEX} stays"),
            Err(error) => return Err(error),
        }
    }
    os::file::remove_if_exists(&marker)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(columns: &[[&str; 3]]) -> String {
        parts(&Vec::from_iter(columns.iter().map(|column| column.map(str::to_owned).to_vec()))).join(", ")
    }

    #[test]
    fn index_has_a_prefix_of_long_columns_and_fits_the_limits() {
        let mixed = [["a`", "int", ""], ["g", "multipoint", ""], ["e", "enum", "900"], ["t", "tinytext", "255"]];
        assert_eq!(index(&mixed), "`a```, `e`, `t`(63)");
        assert_eq!(index(&[["u", "varchar", "2000"], ["c", "char", "8"]]), "`u`(191), `c`");
        assert_eq!(index(&[["j", "longtext", "4294967295"]; 40]), ["`j`(46)"; 15].join(", "));
    }
}
