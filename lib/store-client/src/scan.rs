//! Reads of a range in pages that are bounded in rows and in bytes.

use std::collections::BTreeSet;

use super::wire::{Int, RangeReply, RangeRequest, RequestOp, SortOrder, TxnRequest};
use super::{OUT_OF_RANGE, Record, Repeat, StoreClient, StoreError, endpoints, prefix_end, unsigned};

/// The most records of a page.
const PAGE_ROWS: i64 = 1_000;

/// A page ends with the record at which it reaches this size.
pub const PAGE_BYTES: usize = 1 << 20;

/// Attempts at a listing whose revision is compacted between pages.
const LIST_TRIES_MAX: u32 = 4;

/// The parts of a range that one transaction counts, and the least keys of each.
const PARTS_MAX: usize = 100;
const PART_KEYS_MIN: usize = 32;

/// The records of a range in the order of their keys, read a page at a time.
///
/// All pages are of the first page's revision. If that is compacted in between, the scan goes on at the current one: it still
/// yields every record that exists throughout exactly once.
#[derive(Debug)]
#[must_use = "a scan reads nothing until it is iterated"]
pub struct Scan {
    store: StoreClient,
    /// The request for the next page; none after the last.
    request: Option<RangeRequest>,
    page: std::vec::IntoIter<Record>,
    /// Whether a compacted revision is an error.
    is_snapshot: bool,
    revision: u64,
}

impl StoreClient {
    /// The records whose keys begin with `prefix`.
    pub fn scan(&self, prefix: &str) -> Scan {
        self.scan_between(prefix, &prefix_end(prefix))
    }

    /// The records from the key `start` up to the key `end`, which is excluded.
    pub fn scan_between(&self, start: &str, end: &[u8]) -> Scan {
        let request = RangeRequest {
            key: start.into(),
            range_end: end.into(),
            limit: Int(PAGE_ROWS),
            max_bytes: Int(i64::try_from(PAGE_BYTES).unwrap_or(i64::MAX)),
            ..self.read()
        };
        let is_snapshot = self.revision != 0;
        Scan { store: self.clone(), request: Some(request), page: Vec::new().into_iter(), is_snapshot, revision: 0 }
    }

    /// The results of `pick` for the records whose keys begin with `prefix`, all as of one revision, and that revision. Only a page
    /// of the records themselves is in memory at a time.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn select<T>(
        &self,
        prefix: &str,
        mut pick: impl FnMut(Record) -> Result<Option<T>, StoreError>,
    ) -> Result<(Vec<T>, u64), StoreError> {
        let mut tries = 1;
        loop {
            let mut scan = Scan { is_snapshot: true, ..self.scan(prefix) };
            match scan.by_ref().filter_map(|record| record.and_then(&mut pick).transpose()).collect() {
                Err(StoreError::Refused { code: OUT_OF_RANGE, .. }) if tries < LIST_TRIES_MAX => tries += 1,
                picked => return Ok((picked?, scan.revision)),
            }
        }
    }

    /// The deleted ones among sorted keys, which must include every key that exists under `prefix` at this client's revision. Parts
    /// of the range are counted, and only those that lack a key are read.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn deleted_among<'a>(&self, prefix: &str, keys: &[&'a str]) -> Result<Vec<&'a str>, StoreError> {
        let parts = Vec::from_iter(keys.chunks(keys.len().div_ceil(PARTS_MAX).max(PART_KEYS_MIN)));
        let end =
            |nth: usize| parts.get(nth + 1).map_or_else(|| prefix_end(prefix), |next| next[0].as_bytes().to_vec());
        let count = |nth: usize| {
            let range =
                RangeRequest { key: parts[nth][0].into(), range_end: end(nth).into(), count_only: true, ..self.read() };
            RequestOp { request_range: Some(range), ..RequestOp::default() }
        };
        let request = TxnRequest { success: (0..parts.len()).map(count).collect(), ..TxnRequest::default() };
        let mut responses = self.call(&endpoints::TXN, &request, Repeat::Harmless)?.responses.into_iter();
        let mut deleted = Vec::new();
        for (nth, part) in parts.iter().enumerate() {
            let count = responses.next().and_then(|response| usize::try_from(response.response_range?.count.0).ok());
            if count != Some(part.len()) {
                let present = self.scan_between(part[0], &end(nth)).keys_only().map(|record| Ok(record?.key));
                let present = present.collect::<Result<BTreeSet<String>, StoreError>>()?;
                deleted.extend(part.iter().filter(|key| !present.contains(**key)));
            }
        }
        Ok(deleted)
    }
}

impl Scan {
    /// Begin with the last key.
    pub fn backwards(self) -> Scan {
        self.with(|request| request.sort_order = SortOrder::Descend)
    }

    /// Leave the values out.
    pub fn keys_only(self) -> Scan {
        self.with(|request| request.keys_only = true)
    }

    /// Leave out the records that were last written at `revision` or before.
    pub fn newer_than(self, revision: u64) -> Scan {
        // Without a filter, the store stops collecting at the end of a page.
        let least = if revision == 0 { 0 } else { i64::try_from(revision + 1).unwrap_or(i64::MAX) };
        self.with(|request| request.min_mod_revision = Int(least))
    }

    /// Read only `rows` records at first, for a caller that may need no more. Later pages grow.
    pub fn expecting(self, rows: usize) -> Scan {
        self.with(|request| request.limit = Int(i64::try_from(rows).unwrap_or(i64::MAX).clamp(1, PAGE_ROWS)))
    }

    fn with(mut self, change: impl FnOnce(&mut RangeRequest)) -> Scan {
        self.request.as_mut().map(change);
        self
    }

    fn read(&self, request: &mut RangeRequest) -> Result<RangeReply, StoreError> {
        loop {
            match self.store.call(&endpoints::RANGE, request, Repeat::Harmless) {
                Err(StoreError::Refused { code: OUT_OF_RANGE, .. }) if !self.is_snapshot && request.revision.0 != 0 => {
                    request.revision = Int(0);
                }
                // etcd and older members know no limit in bytes.
                Err(error) if error.is_reply_too_large() && request.limit.0 > 1 => {
                    request.limit = Int((request.limit.0 / 16).max(1));
                }
                read => return read,
            }
        }
    }

    fn turn_page(&mut self, mut request: RangeRequest) -> Result<(), StoreError> {
        let reply = self.read(&mut request)?;
        if request.revision.0 == 0 {
            request.revision = reply.header.revision;
        }
        self.revision = unsigned(request.revision);
        if let Some(last) = reply.kvs.last().filter(|_| reply.more) {
            match request.sort_order {
                SortOrder::Descend => request.range_end = last.key.clone(),
                _ => request.key = [last.key.0.as_slice(), &[0]].concat().into(),
            }
            let bytes: usize = reply.kvs.iter().map(|kv| kv.key.0.len() + kv.value.0.len()).sum();
            let fitting = (reply.kvs.len() * PAGE_BYTES / bytes.max(1)).min(reply.kvs.len() * 8);
            request.limit = Int(i64::try_from(fitting).unwrap_or(PAGE_ROWS).clamp(1, PAGE_ROWS));
            self.request = Some(request);
        }
        self.page = Vec::from_iter(reply.kvs.into_iter().map(Record::from)).into_iter();
        Ok(())
    }
}

impl Iterator for Scan {
    type Item = Result<Record, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.page.next() {
                return Some(Ok(record));
            }
            let request = self.request.take()?;
            if let Err(error) = self.turn_page(request) {
                return Some(Err(error));
            }
        }
    }
}
