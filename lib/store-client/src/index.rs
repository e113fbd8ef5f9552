//! Secondary indexes, which are written in the same transaction as their rows.
//!
//! An entry's key is the index's prefix, a key of the row, and the row's id. Its value is the row's size, so that a limit in
//! bytes needs no row, and so that rows can be fetched in batches of a known size.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::scan::PAGE_BYTES;
use crate::table::{Row, Table};
use crate::wire::{RangeRequest, RequestOp, TxnRequest};
use crate::{Record, Repeat, StoreClient, StoreError, Txn, TxnOutcome, endpoints};

/// Reads or repairs in one transaction, of the 128 operations that the store allows.
const BATCH_ROWS: usize = 64;

/// The separator of an entry's key and its row's id. Both may have slashes, and neither has this.
const SEPARATOR: &str = "//";

/// An index of a table, which must name it in [`Table::indexed`].
#[derive(Debug)]
pub struct Index<T> {
    prefix: &'static str,
    keys: fn(&T) -> Vec<String>,
}

/// An entry of an index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The key under which the row is found.
    pub key: String,
    /// The row's id.
    pub id: String,
    /// The row's stored size.
    pub bytes: usize,
}

impl<T> Index<T> {
    /// The index under `prefix`, which ends with `/`. `keys` returns the keys of a row, whose parts are joined with `/`.
    #[must_use]
    pub const fn new(prefix: &'static str, keys: fn(&T) -> Vec<String>) -> Index<T> {
        Index { prefix, keys }
    }

    /// The prefix.
    #[must_use]
    pub const fn prefix(&self) -> &'static str {
        self.prefix
    }

    pub(crate) fn entry_keys(&self, id: &str, value: &T) -> impl Iterator<Item = String> {
        (self.keys)(value).into_iter().map(move |key| format!("{}{key}{SEPARATOR}{id}", self.prefix))
    }

    fn entry(&self, record: &Record) -> Entry {
        let rest = record.key.strip_prefix(self.prefix).unwrap_or(&record.key);
        let (key, id) = rest.split_once(SEPARATOR).unwrap_or(("", rest));
        let bytes = str::from_utf8(&record.value).ok().and_then(|text| text.parse().ok());
        Entry { key: key.to_owned(), id: id.to_owned(), bytes: bytes.unwrap_or(PAGE_BYTES) }
    }

    /// The entries whose key is `key` or begins with it and a slash, a page at a time. The first page has `expected` entries.
    pub fn entries(
        &self,
        store: &StoreClient,
        key: &str,
        expected: usize,
    ) -> impl Iterator<Item = Result<Entry, StoreError>> + use<T> {
        let index = Index { prefix: self.prefix, keys: self.keys };
        store.scan(&format!("{}{key}/", self.prefix)).expecting(expected).map(move |record| Ok(index.entry(&record?)))
    }
}

impl<T: Serialize + DeserializeOwned> Table<T> {
    /// The entries that `index` should have for some `keys`, found by a scan of the table. This serves while the index is
    /// incomplete.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn entries_by_scan(
        &self,
        store: &StoreClient,
        index: &Index<T>,
        keys: &BTreeSet<&str>,
    ) -> Result<Vec<Entry>, StoreError> {
        let is_wanted = |key: &String| {
            let ends = key.match_indices('/').map(|(end, _)| end).chain([key.len()]);
            ends.map(|end| &key[..end]).any(|start| keys.contains(start))
        };
        let mut entries = Vec::new();
        for record in store.scan(self.prefix()) {
            let record = record?;
            let (row, bytes) = (self.decode(&record)?, record.value.len());
            let wanted = (index.keys)(&row.value).into_iter().filter(is_wanted);
            entries.extend(wanted.map(|key| Entry { key, id: row.id.clone(), bytes }));
        }
        entries.sort();
        Ok(entries)
    }

    /// The rows of some entries of `index`, in their order, fetched a page at a time. A row that is gone, or that has other keys
    /// by now, is left out.
    pub fn fetch<'a>(
        &'a self,
        store: &'a StoreClient,
        index: &'a Index<T>,
        entries: Vec<Entry>,
    ) -> impl Iterator<Item = Result<Row<T>, StoreError>> + 'a {
        batches(entries).flat_map(move |batch| match self.fetch_batch(store, &batch) {
            Ok(rows) => {
                let current = batch
                    .iter()
                    .zip(rows)
                    .filter_map(|(entry, row)| row.filter(|row| (index.keys)(&row.value).contains(&entry.key)));
                Vec::from_iter(current.map(Ok))
            }
            Err(error) => vec![Err(error)],
        })
    }

    fn fetch_batch(&self, store: &StoreClient, batch: &[Entry]) -> Result<Vec<Option<Row<T>>>, StoreError> {
        let read = |entry: &Entry| RequestOp {
            request_range: Some(RangeRequest { key: self.key(&[&entry.id]).as_str().into(), ..store.read() }),
            ..RequestOp::default()
        };
        let request = TxnRequest { success: batch.iter().map(read).collect(), ..TxnRequest::default() };
        let outcome = TxnOutcome::from(store.call(&endpoints::TXN, &request, Repeat::Harmless)?);
        outcome.read.iter().map(|found| found.first().map(|record| self.decode(record)).transpose()).collect()
    }

    /// Add the missing entries of this table's indexes, and delete those without a row; returns the number of repairs. A
    /// version without these indexes leaves such gaps. Writers may go on meanwhile.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn repair_indexes(&self, store: &StoreClient) -> Result<usize, StoreError> {
        let mut repairs = 0;
        for index in self.indexes() {
            repairs += self.add_entries(store, index)? + self.delete_entries(store, index)?;
        }
        Ok(repairs)
    }

    fn add_entries(&self, store: &StoreClient, index: &Index<T>) -> Result<usize, StoreError> {
        let (mut added, mut batch) = (0, Vec::new());
        for record in store.scan(self.prefix()) {
            let record = record?;
            let Some(row) = self.readable(&record) else { continue };
            for key in index.entry_keys(&row.id, &row.value) {
                batch.push((key, record.value.len()));
            }
            while batch.len() >= BATCH_ROWS {
                added += add_missing(store, batch.drain(..BATCH_ROWS))?;
            }
        }
        Ok(added + add_missing(store, batch.into_iter())?)
    }

    fn delete_entries(&self, store: &StoreClient, index: &Index<T>) -> Result<usize, StoreError> {
        let mut deleted = 0;
        let mut records = store.scan(index.prefix).peekable();
        while records.peek().is_some() {
            let page: Vec<Record> = records.by_ref().take(BATCH_ROWS).collect::<Result<_, _>>()?;
            let mut page_records = page.iter();
            for batch in batches(page.iter().map(|record| index.entry(record)).collect()) {
                for ((entry, row), record) in batch.iter().zip(self.fetch_batch(store, &batch)?).zip(&mut page_records)
                {
                    if !row.as_ref().is_some_and(|row| (index.keys)(&row.value).contains(&entry.key)) {
                        let txn = Txn::new().if_unchanged(&self.key(&[&entry.id]), row.map_or(0, |row| row.revision));
                        deleted += usize::from(store.txn(txn.delete(&record.key), Repeat::Harmless)?.succeeded);
                    }
                }
            }
        }
        Ok(deleted)
    }
}

/// Write those of some entries that are absent, each given with its row's size; returns their number.
fn add_missing(store: &StoreClient, entries: impl Iterator<Item = (String, usize)>) -> Result<usize, StoreError> {
    let entries = Vec::from_iter(entries);
    let read = |key: &str| RequestOp {
        request_range: Some(RangeRequest { key: key.into(), ..RangeRequest::default() }),
        ..RequestOp::default()
    };
    let request = TxnRequest { success: entries.iter().map(|(key, _)| read(key)).collect(), ..TxnRequest::default() };
    let present = TxnOutcome::from(store.call(&endpoints::TXN, &request, Repeat::Harmless)?).read;
    let missing =
        Vec::from_iter(entries.iter().zip(present).filter(|(_, found)| found.is_empty()).map(|(entry, _)| entry));
    // The entry of a row that was deleted meanwhile is deleted again in the second pass.
    let txn = missing.iter().fold(Txn::new(), |txn, (key, bytes)| txn.put(key, bytes.to_string()));
    if !txn.is_empty() {
        store.txn(txn, Repeat::Harmless)?;
    }
    Ok(missing.len())
}

/// Consecutive entries whose rows fit a page together.
fn batches(entries: Vec<Entry>) -> impl Iterator<Item = Vec<Entry>> {
    let mut entries = entries.into_iter();
    std::iter::from_fn(move || {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_ROWS
            && bytes < PAGE_BYTES
            && let Some(entry) = entries.next()
        {
            bytes += entry.bytes;
            batch.push(entry);
        }
        (!batch.is_empty()).then_some(batch)
    })
}
