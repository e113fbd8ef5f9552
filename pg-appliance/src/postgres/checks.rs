//! Measures sessions, transaction IDs, sequences and checksum failures.

use std::path::PathBuf;

use api::controller::Rows;
use os::file::Durability;
use pg_appliance_core::checks::{Sample, Usage};
use types::datastore::IntegerKey;

use super::APP;
use super::server::Server;
use super::sql::Session;
use crate::error::{Error, Result, refused};
use crate::figures::{self, number};
use crate::site::Site;

const KEY_COLUMNS: &str = include_str!("sql/key_columns.sql");

/// The words in which `pg_basebackup` reports a damaged page.
pub(super) const CHECKSUM_ERRORS: [&str; 2] = ["checksum error", "checksum verification failed"];

/// The files with the time of the last checksum failure, and with the start of the last read of all pages that had none.
/// A crash resets the server's own count. They are beside the database, so that a new copy has neither.
const FAILED: &str = "current/checksum-failed";
const INTACT: &str = "current/checksum-intact";

pub(super) fn sample(server: &mut Server) -> Result<Sample> {
    let [used, limit, xid_age, oldest_database] = server.row(include_str!("sql/usage.sql"))?;
    Ok(Sample {
        connections: Usage { used: number(&used)?, limit: number(&limit)? },
        sessions: figures::sessions(server.query(include_str!("sql/activity.sql"))?)?,
        xid_age: number(&xid_age)?,
        // The app cannot vacuum the server's own databases. Autovacuum does, once nothing holds it back.
        oldest_database: Some(oldest_database)
            .filter(|name| ![APP, "postgres", "template0", "template1"].contains(&name.as_str())),
        ..Sample::default()
    })
}

pub(super) fn end_session(server: &mut Server, id: u32) -> Result<Rows> {
    let own = server.query(&format!(
        "select pid from pg_stat_activity where pid = {id} and backend_type = 'client backend' \
         and usename not in ('postgres', 'replicator')"
    ))?;
    if !own.rows.is_empty() && server.row(&format!("select pg_terminate_backend({id}, 5000)"))? != ["t"] {
        return Err(refused("the database", format!("session {id} was told to end, but has not done so within 5 s")));
    }
    Ok(own)
}

/// The fullest key of the app's database. Other databases are left alone, because a session would keep test runners from
/// dropping or copying them.
pub(super) fn fullest_key(server: &mut Server) -> Result<Option<IntegerKey>> {
    if !server.databases()?.iter().any(|name| name == APP) {
        return Ok(None);
    }
    // A replication session takes no connection from the app.
    let mut session = Session::admin(&server.socket(), APP, &[("replication", "database")])?;
    let Some(row) = session.query(&[KEY_COLUMNS, include_str!("sql/fullest_key.sql")].concat())?.rows.pop() else {
        return Ok(None);
    };
    let [id, schema, name, percent] = figures::columns(row)?;
    let id: u32 = number(&id)?;
    let mut key = IntegerKey { percent: number(&percent)?, sequence: Some([schema, name]), ..IntegerKey::default() };
    let columns = session.query(&format!(
        "{KEY_COLUMNS} select nspname, relname, attname from narrow join pg_class on pg_class.oid = table_id \
         join pg_namespace on pg_namespace.oid = relnamespace where sequence_id = {id} order by is_foreign, 1, 2, 3"
    ))?;
    figures::add_columns(&mut key, columns)?;
    Ok(Some(key))
}

fn path(site: &Site, name: &str) -> PathBuf {
    site.options.volume.join(name)
}

fn read_time(site: &Site, name: &str) -> Result<u64> {
    let text = os::file::read_if_exists(&path(site, name))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&text).parse().unwrap_or(0))
}

/// A full disk must fail neither the check nor a backup.
fn write_time(site: &Site, name: &str, unix_ms: u64) {
    if let Err(error) = os::file::replace(&path(site, name), unix_ms.to_string().as_bytes(), 0o600, Durability::Synced)
    {
        log::warn!(error:% = os::text::chain(&error); "cannot record the state of the checksums");
    }
}

/// Record the outcome of a read of all pages that began at this time. The server does not count a file's only failure in one.
pub(super) fn note_full_read(site: &Site, began_ms: u64, outcome: &Result<()>) {
    match outcome {
        Ok(()) if path(site, FAILED).exists() => write_time(site, INTACT, began_ms),
        Err(Error::Refused { said, .. }) if CHECKSUM_ERRORS.iter().any(|words| said.contains(words)) => {
            write_time(site, FAILED, os::clock::wall().unix_millis());
        }
        _ => {}
    }
}

pub(super) fn has_checksum_failure(site: &Site, server: &mut Server) -> Result<bool> {
    let [counted_ms] = server.row(
        "select coalesce(extract(epoch from max(checksum_last_failure)) * 1000, 0)::bigint from pg_stat_database",
    )?;
    let counted_ms: u64 = number(&counted_ms)?;
    let recorded_ms = read_time(site, FAILED)?;
    if counted_ms > recorded_ms {
        write_time(site, FAILED, counted_ms);
    }
    Ok(counted_ms.max(recorded_ms) > read_time(site, INTACT)?)
}
