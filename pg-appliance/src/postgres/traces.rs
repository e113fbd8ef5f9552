//! Removes the original values that a scrub command leaves in a copy, wherever an app's login could read them.
//!
//! Deleted rows stay in the files. No extension that an app may install can read those.

use api::controller::Rows;

use super::APP;
use super::server::Server;
use super::sql::Session;
use crate::error::Result;
use crate::site::Site;

/// Returns the names of the other databases, which are now empty: the command's URL leads only to the app's.
pub(super) fn clear(site: &Site, server: &mut Server) -> Result<Rows> {
    let others = server.query(include_str!("sql/other_databases.sql"))?.rows;
    // Autovacuum gives way, but only after the usual timeout for locks.
    let open = |server: &Server, database| Session::admin(&server.socket(), database, &[("lock_timeout", "1min")]);
    let mut session = open(server, "postgres")?;
    for name in others.iter().filter_map(|row| row.first()) {
        session.query(&format!("alter database {name} is_template false"))?;
        session.query_without_timeout(site, &format!("drop database {name} with (force)"))?;
        session.query_without_timeout(site, &format!("create database {name} owner {APP}"))?;
    }
    if server.databases()?.iter().any(|name| name == APP) {
        let mut session = open(server, APP)?;
        for statement in session.query(include_str!("sql/materialized_views.sql"))?.rows.concat() {
            // A view is refreshed as its owner, whose functions may count on the usual path.
            let refresh = format!("set local search_path = public, extensions; {statement}");
            // The scrubbed values may violate a view's unique index. Such a view is emptied.
            if session.query_without_timeout(site, &refresh).is_err() {
                session = open(server, APP)?;
                session.query_without_timeout(site, &format!("{statement} with no data"))?;
            }
        }
        // ANALYZE alone keeps the statistics of a table that is empty now.
        session.query("delete from pg_catalog.pg_statistic; delete from pg_catalog.pg_statistic_ext_data")?;
        session.query_without_timeout(site, "analyze")?;
    }
    // The texts of statements can have values too.
    session.query("select slipway.pg_stat_statements_reset()")?;
    Ok(Rows { columns: vec!["database".to_owned()], rows: others })
}
