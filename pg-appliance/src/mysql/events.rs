//! Keeps scheduled events running across a failover.
//!
//! A standby marks every replicated event as `SLAVESIDE_DISABLED`, whether or not its owner has disabled it. The primary therefore
//! lists the disabled ones in a replicated table, and its successor enables the others.

use std::path::Path;

use super::Server;
use super::session::{Session, identifier};
use crate::error::Result;

/// Run on each member, without the binary log.
pub(super) const CREATE_TABLE: &str = "create table if not exists mysql.disabled_events \
    (db char(64), name char(64), primary key (db, name)) engine = innodb collate = utf8mb3_bin";

const DISABLED: &str = "select db, name collate utf8mb3_bin from mysql.event where status = 'DISABLED'";

pub(super) fn is_list_current(server: &mut Server) -> Result<bool> {
    let listed = server.query("select db, name from mysql.disabled_events order by 1, 2")?;
    Ok(listed.rows == server.query(&format!("{DISABLED} order by 1, 2"))?.rows)
}

/// Write the list. The commit waits for the sync.
pub(super) fn write_list(socket: &Path) -> Result<()> {
    let mut session = Session::open(socket)?;
    let insert = format!("insert into mysql.disabled_events {DISABLED}");
    let statements = ["set sql_log_bin = 1", "begin", "delete from mysql.disabled_events", &insert, "commit"];
    statements.iter().try_for_each(|sql| session.query(sql).map(drop))
}

/// On a new primary: give each replicated event the status that it had.
pub(super) fn adopt(server: &mut Server) -> Result<()> {
    let found = server.query(
        "select substring_index(definer, '@', 1), e.db, e.name, if(d.db is null, 'enable', 'disable') from mysql.event e \
         left join mysql.disabled_events d on d.db = e.db and d.name = e.name collate utf8mb3_bin \
         where status = 'SLAVESIDE_DISABLED' and definer regexp '^u[0-9]+@%$'",
    )?;
    for row in &found.rows {
        let [user, database, name, status] = row.as_slice() else { continue };
        let [database, name] = [database, name].map(|part| identifier(part));
        // Without the definer, the event would run as the administrator.
        if let Err(error) = server.query(&format!("alter definer = {user} event {database}.{name} {status}")) {
            log::warn!(event:% = name, error:% = error; "a scheduled event was not taken over");
        }
    }
    Ok(())
}
