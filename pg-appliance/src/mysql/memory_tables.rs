//! Converts the MEMORY tables of a replicated primary to InnoDB.
//!
//! A restart empties such a table on one member alone, and a copy has none of its rows. The next update of a missing row would
//! stop that standby for all tables.

use std::thread::JoinHandle;

use super::session::{Session, identifier};
use crate::error::{Error, Result, Tried as _};
use crate::site::Site;

/// Listing all tables is slow, so it is done only after the server has counted a statement that can make one.
const DEFINITIONS: [&str; 2] = ["Com_create_table", "Com_alter_table"];

/// Also counts a statement that had begun, but not ended, before the last search.
const SEARCHES_AFTER_CHANGE: u8 = 2;

const TABLES: &str = "select table_schema, table_name from information_schema.tables where engine = 'MEMORY' \
                      and table_schema not in ('information_schema', 'performance_schema') and table_type = 'BASE TABLE'";

/// The state of the conversions on one primary.
#[derive(Debug, Default)]
pub(super) struct Conversions {
    /// It has the searches' state while it runs.
    thread: Option<JoinHandle<Searches>>,
}

#[derive(Debug, Default)]
struct Searches {
    /// The counts of [`DEFINITIONS`] at the last one.
    counts: Vec<Vec<String>>,
    due: u8,
}

impl Conversions {
    /// Look for such tables on a thread. Even its first query can wait behind a commit, and so for the naming of a new sync.
    pub(super) fn tend(&mut self, site: &Site) -> Result<()> {
        if self.thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return Ok(());
        }
        let mut searches = self.thread.take().map(|ended| ended.join().expect("a panic aborts")).unwrap_or_default();
        let site = Site::new(&site.options);
        let body = move || {
            if let Err(error) = searches.step(&site) {
                log::debug!(error:% = os::text::chain(&error); "MEMORY tables were not looked for; retrying");
            }
            searches
        };
        self.thread = Some(os::thread::spawn("memory-tables", body).tried("start a thread")?);
        Ok(())
    }
}

impl Searches {
    fn step(&mut self, site: &Site) -> Result<()> {
        let mut session = Session::open(&super::socket(site))?;
        let mut counts = Vec::new();
        for name in DEFINITIONS {
            counts.extend(session.query(&format!("show global status like '{name}'"))?.rows);
        }
        if counts != self.counts {
            *self = Searches { counts, due: SEARCHES_AFTER_CHANGE };
        }
        if self.due > 0 && convert_all(site, &mut session)? {
            self.due -= 1;
        }
        Ok(())
    }
}

/// Returns whether no table is left.
fn convert_all(site: &Site, session: &mut Session) -> Result<bool> {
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
