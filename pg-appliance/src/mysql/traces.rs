//! Removes the original values that a scrub command leaves in a copy, wherever an app's login could read them.

use api::controller::Rows;

use super::server::Server;
use super::session::identifier;
use crate::error::Result;

const OTHER_DATABASES: &str = "select schema_name from information_schema.schemata \
    where binary schema_name not in ('app', 'mysql', 'sys', 'information_schema', 'performance_schema') order by 1";

const VERSIONED_TABLES: &str =
    "select table_name from information_schema.tables where table_schema = 'app' and table_type = 'SYSTEM VERSIONED'";

/// Returns the names of the other databases, which are now empty.
pub(super) fn clear(server: &mut Server) -> Result<Rows> {
    let others = server.query(OTHER_DATABASES)?.rows;
    // The app's tables may refer to theirs.
    server.query("set session foreign_key_checks = 0")?;
    for name in others.concat() {
        server.execute(&format!("create or replace database {}", identifier(&name)))?;
    }
    for table in server.query(VERSIONED_TABLES)?.rows.concat() {
        server.execute(&format!("delete history from app.{}", identifier(&table)))?;
    }
    // The optimizer's trace shows histograms.
    server.query("delete from mysql.column_stats")?;
    server.execute("flush tables")?;
    Ok(Rows { columns: vec!["database".to_owned()], rows: others })
}
