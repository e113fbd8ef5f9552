//! Measures sessions and `AUTO_INCREMENT` columns.

use api::controller::Rows;
use pg_appliance_core::checks::{Sample, Usage};
use types::datastore::IntegerKey;

use super::server::Server;
use super::session::literal;
use crate::error::Result;
use crate::figures::{self, columns, number};

pub(super) fn sample(server: &mut Server) -> Result<Sample> {
    // The limit applies to each account, and there are two during a rotation.
    let mut usage = server.query(
        "select ifnull(max(connections), 0), @@global.max_user_connections from (select count(*) as connections \
         from information_schema.processlist where user regexp '^u[0-9]+$' group by user) accounts",
    )?;
    let [used, limit] = columns(usage.rows.pop().unwrap_or_default())?;
    let mut sessions = figures::sessions(server.query(include_str!("activity.sql"))?)?;
    // The server lists the holders of row locks, but not those of metadata locks.
    for session in &mut sessions {
        session.is_holder_unknown = session.waiting_s.is_some() && session.blocked_by.is_empty();
    }
    Ok(Sample { connections: Usage { used: number(&used)?, limit: number(&limit)? }, sessions, ..Sample::default() })
}

pub(super) fn end_session(server: &mut Server, id: u32) -> Result<Rows> {
    let own = server
        .query(&format!("select id from information_schema.processlist where id = {id} and user regexp '^u[0-9]+$'"))?;
    if !own.rows.is_empty() {
        server.query(&format!("kill {id}"))?;
    }
    Ok(own)
}

pub(super) fn fullest_key(server: &mut Server) -> Result<Option<IntegerKey>> {
    let Some(row) = server.query(include_str!("fullest_key.sql"))?.rows.pop() else { return Ok(None) };
    let [schema, table, column, is_unsigned, has_attributes, percent] = columns(row)?;
    let referring = server.query(&format!(
        "select distinct table_schema, table_name, column_name from information_schema.key_column_usage \
         where table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema') \
         and referenced_table_schema = {} and referenced_table_name = {} and referenced_column_name = {} order by 1, 2, 3",
        literal(&schema),
        literal(&table),
        literal(&column)
    ))?;
    let mut key = IntegerKey {
        percent: number(&percent)?,
        columns: vec![[schema, table, column]],
        is_unsigned: is_unsigned == "1",
        has_attributes: has_attributes == "1",
        ..IntegerKey::default()
    };
    figures::add_columns(&mut key, referring)?;
    Ok(Some(key))
}
