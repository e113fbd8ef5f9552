//! Lookups through the indexes of `api::indexes`.
//!
//! An earlier version changes rows without their entries. The event counter shows that it has, and until the leader has repaired the
//! indexes, each lookup scans its table instead.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::index::{Entry, Index};
use store_client::table::{Row, Table};
use types::ApiError;

use crate::records::change::{self, Indexes};

/// The entries that are read at once where one may be enough.
const FEW: usize = 8;

/// An index with its table.
pub(crate) struct Lookup<'a, T: 'static> {
    store: &'a StoreClient,
    table: &'a Table<T>,
    index: &'a Index<T>,
    is_complete: bool,
}

/// Whether every row has its entries.
pub(crate) fn is_complete(store: &StoreClient) -> Result<bool, ApiError> {
    Ok(change::indexes(store)? == Indexes::Complete)
}

/// The rows that `index` has under `key`, in the order of their ids.
pub(crate) fn rows<T: Serialize + DeserializeOwned>(
    store: &StoreClient,
    table: &Table<T>,
    index: &Index<T>,
    key: &str,
) -> Result<Vec<Row<T>>, ApiError> {
    Lookup::new(store, table, index)?.rows(&[key])
}

impl<'a, T: Serialize + DeserializeOwned> Lookup<'a, T> {
    pub(crate) fn new(store: &'a StoreClient, table: &'a Table<T>, index: &'a Index<T>) -> Result<Self, ApiError> {
        Ok(Lookup { store, table, index, is_complete: is_complete(store)? })
    }

    /// The entries under any of `keys`.
    pub(crate) fn entries(&self, keys: &[impl AsRef<str>]) -> Result<Vec<Entry>, ApiError> {
        let keys: BTreeSet<&str> = keys.iter().map(AsRef::as_ref).into_set();
        if !self.is_complete && !keys.is_empty() {
            return Ok(self.table.entries_by_scan(self.store, self.index, &keys)?);
        }
        Ok(keys.iter().flat_map(|key| self.index.entries(self.store, key, usize::MAX)).collect::<Result<_, _>>()?)
    }

    /// The rows under any of `keys`, each once, in the order of their ids.
    pub(crate) fn rows(&self, keys: &[impl AsRef<str>]) -> Result<Vec<Row<T>>, ApiError> {
        let mut rows: Vec<Row<T>> =
            self.table.fetch(self.store, self.index, self.entries(keys)?).collect::<Result<_, _>>()?;
        rows.sort_by(|one, other| one.id.cmp(&other.id));
        rows.dedup_by(|one, other| one.id == other.id);
        Ok(rows)
    }

    /// The first row under `key` that is wanted. No more rows are read than that takes.
    pub(crate) fn find(
        &self,
        key: &str,
        mut is_wanted: impl FnMut(&Row<T>) -> Result<bool, ApiError>,
    ) -> Result<Option<Row<T>>, ApiError> {
        let mut entries: Box<dyn Iterator<Item = _>> = match self.is_complete {
            true => Box::new(self.index.entries(self.store, key, FEW)),
            false => Box::new(self.entries(&[key])?.into_iter().map(Ok)),
        };
        loop {
            let some: Vec<Entry> = entries.by_ref().take(FEW).collect::<Result<_, _>>()?;
            if some.is_empty() {
                return Ok(None);
            }
            for row in self.table.fetch(self.store, self.index, some) {
                let row = row?;
                if is_wanted(&row)? {
                    return Ok(Some(row));
                }
            }
        }
    }
}
