//! Parses the rows of the checks' queries, which have the same columns for PostgreSQL and MariaDB.

use std::str::FromStr;

use api::controller::Rows;
use pg_appliance_core::checks::{Session, Work};
use types::datastore::IntegerKey;

use crate::error::{Result, refused};

pub(crate) fn number<T: FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| refused("the database", format!("it reported {text:?} instead of a number")))
}

/// The values of a row that must have `N`.
pub(crate) fn columns<const N: usize>(row: Vec<String>) -> Result<[String; N]> {
    row.try_into().map_err(|_| refused("the database", "it reported other columns than were queried"))
}

pub(crate) fn sessions(rows: Rows) -> Result<Vec<Session>> {
    let mut sessions = Vec::new();
    for row in rows.rows {
        let [id, work, open_s, idle_s, waiting_s, blocked_by, xid_age] = columns(row)?;
        sessions.push(Session {
            id: number(&id)?,
            work: match work.as_str() {
                "platform" => Work::Platform,
                "dump" => Work::Dump,
                "load" => Work::Load,
                "schema" => Work::SchemaChange,
                _ => Work::App,
            },
            open_s: number(&open_s)?,
            idle_s: number(&idle_s)?,
            waiting_s: if waiting_s.is_empty() { None } else { Some(number(&waiting_s)?) },
            blocked_by: blocked_by.split_whitespace().map(number).collect::<Result<_>>()?,
            is_holder_unknown: false,
            xid_age: number(&xid_age)?,
        });
    }
    Ok(sessions)
}

/// Add the schema, table and name of each row to the key's columns.
pub(crate) fn add_columns(key: &mut IntegerKey, rows: Rows) -> Result<()> {
    for row in rows.rows {
        key.columns.push(columns(row)?);
    }
    Ok(())
}
