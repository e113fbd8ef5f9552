//! A copy of a table that is brought up to date on each read, by transferring only the rows that have changed.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::table::Table;
use crate::{StoreClient, StoreError};

/// The rows of one table, by id.
#[derive(Debug)]
pub struct TableCache<T> {
    rows: BTreeMap<String, T>,
    /// The revision at which the rows were complete; 0 before that.
    revision: u64,
}

impl<T> Default for TableCache<T> {
    fn default() -> TableCache<T> {
        TableCache { rows: BTreeMap::new(), revision: 0 }
    }
}

impl<T: Serialize + DeserializeOwned> TableCache<T> {
    /// The current rows of `table`, which must be the same in every call.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn read(&mut self, table: &Table<T>, store: &StoreClient) -> Result<&BTreeMap<String, T>, StoreError> {
        let known = std::mem::take(&mut self.revision);
        if known > 0
            && let Some((changed, count)) = store.changed_after(table.prefix(), known)?
        {
            for record in &changed.records {
                let row = table.decode(record)?;
                self.rows.insert(row.id, row.value);
            }
            // The copy now has every row that exists, so it has more only if some were deleted.
            if self.rows.len() as u64 == count && changed.revision >= known {
                self.revision = changed.revision;
                return Ok(&self.rows);
            }
        }
        let (rows, revision) = table.list(store, &[])?;
        self.rows = rows.into_iter().map(|row| (row.id, row.value)).collect();
        self.revision = revision;
        Ok(&self.rows)
    }
}
