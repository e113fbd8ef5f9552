//! Converts the MEMORY tables of a replicated primary to InnoDB.
//!
//! A restart empties such a table on one member alone, and a copy has none of its rows. The next update of a missing row would
//! stop that standby for all tables.

use std::thread::JoinHandle;

use super::Server;
use super::session::{Session, identifier};
use crate::error::{Error, Result, Tried as _};
use crate::site::Site;

/// Listing all tables is slow, so it is done only after the server has counted a statement that can make one.
const DEFINITIONS: &str = "show global status where variable_name in ('Com_create_table', 'Com_alter_table')";

/// Also counts a statement that had begun, but not ended, before the last search.
const SEARCHES_AFTER_CHANGE: u8 = 2;

const TABLES: &str = "select table_schema, table_name from information_schema.tables where engine = 'MEMORY' \
                      and table_schema not in ('information_schema', 'performance_schema') and table_type = 'BASE TABLE'";

/// The state of the conversions on one primary.
#[derive(Debug, Default)]
pub(super) struct Conversions {
    /// The result of [`DEFINITIONS`] at the last search.
    counts: Vec<Vec<String>>,
    searches_due: u8,
    /// It returns whether no table is left.
    thread: Option<JoinHandle<bool>>,
}

impl Conversions {
    /// Start a search if one is due. It has a thread, because its statements wait for the sync.
    pub(super) fn tend(&mut self, site: &Site, server: &mut Server) -> Result<()> {
        if let Some(ended) = self.thread.take_if(|thread| thread.is_finished())
            && ended.join().expect("a panic aborts")
        {
            self.searches_due -= 1;
        }
        if self.thread.is_some() {
            return Ok(());
        }
        let counts = server.query(DEFINITIONS)?.rows;
        if counts != self.counts {
            self.counts = counts;
            self.searches_due = SEARCHES_AFTER_CHANGE;
        }
        if self.searches_due > 0 {
            let site = Site::new(&site.options);
            let body = move || convert_all(&site).unwrap_or(false);
            self.thread = Some(os::thread::spawn("memory-tables", body).tried("start a thread")?);
        }
        Ok(())
    }
}

fn convert_all(site: &Site) -> Result<bool> {
    let mut session = Session::open(&super::socket(site))?;
    session.query("set sql_log_bin = 1")?;
    let mut is_complete = true;
    for table in session.query_without_timeout(site, TABLES)?.rows {
        let name = Vec::from_iter(table.iter().map(|part| identifier(part))).join(".");
        // Every later statement on the table would queue behind a long wait for its lock.
        match session
            .query_without_timeout(site, &format!("alter table {name} wait 1 engine = InnoDB, row_format = default"))
        {
            Ok(_) => log::info!(table:% = name; "a MEMORY table is now InnoDB, so that it can be replicated"),
            Err(Error::Refused { said, .. }) => {
                log::warn!(table:% = name, error:% = said; "a MEMORY table was not converted to InnoDB; retrying");
                is_complete = false;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(is_complete)
}
