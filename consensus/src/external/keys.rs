//! Adds a cluster's prefix to the keys of requests, and removes it from those of responses.

use store_client::prefix_end;
use store_client::wire::{Bytes, DeleteRangeReply, KeyValue, PutReply, RangeReply, TxnReply, TxnRequest, WatchReply};

/// The start of all keys of one cluster. An empty one changes nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct Prefix(String);

impl Prefix {
    pub(super) fn new(text: String) -> Prefix {
        Prefix(text)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// An empty key stays empty, so that etcd rejects it.
    pub(super) fn add(&self, key: &mut Bytes) {
        if !key.0.is_empty() {
            key.0.splice(..0, self.0.bytes());
        }
    }

    /// A range without an end ends with the prefix.
    pub(super) fn add_to_range(&self, key: &mut Bytes, end: &mut Bytes) {
        if key.0.is_empty() && !end.0.is_empty() {
            // A watch takes that for the first key.
            key.0.push(0);
        }
        self.add(key);
        if end.0 == [0] {
            end.0 = prefix_end(&self.0);
        } else {
            self.add(end);
        }
    }

    pub(super) fn add_to_txn(&self, txn: &mut TxnRequest) {
        for compare in &mut txn.compare {
            self.add_to_range(&mut compare.key, &mut compare.range_end);
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            if let Some(range) = &mut op.request_range {
                self.add_to_range(&mut range.key, &mut range.range_end);
            }
            if let Some(put) = &mut op.request_put {
                self.add(&mut put.key);
            }
            if let Some(delete) = &mut op.request_delete_range {
                self.add_to_range(&mut delete.key, &mut delete.range_end);
            }
            if let Some(inner) = &mut op.request_txn {
                self.add_to_txn(inner);
            }
        }
    }

    /// Returns whether the key had the prefix.
    pub(super) fn strip(&self, key: &mut Bytes) -> bool {
        let has_prefix = key.0.starts_with(self.0.as_bytes());
        if has_prefix {
            key.0.drain(..self.0.len());
        }
        has_prefix
    }

    fn strip_all<'a>(&self, records: impl IntoIterator<Item = &'a mut KeyValue>) {
        for record in records {
            self.strip(&mut record.key);
        }
    }

    pub(super) fn strip_range(&self, reply: &mut RangeReply) {
        self.strip_all(&mut reply.kvs);
    }

    pub(super) fn strip_put(&self, reply: &mut PutReply) {
        self.strip_all(&mut reply.prev_kv);
    }

    pub(super) fn strip_delete(&self, reply: &mut DeleteRangeReply) {
        self.strip_all(&mut reply.prev_kvs);
    }

    pub(super) fn strip_txn(&self, reply: &mut TxnReply) {
        for response in &mut reply.responses {
            response.response_range.iter_mut().for_each(|range| self.strip_range(range));
            response.response_put.iter_mut().for_each(|put| self.strip_put(put));
            response.response_delete_range.iter_mut().for_each(|delete| self.strip_delete(delete));
            response.response_txn.iter_mut().for_each(|inner| self.strip_txn(inner));
        }
    }

    pub(super) fn strip_watch(&self, reply: &mut WatchReply) {
        for event in &mut reply.events {
            self.strip(&mut event.kv.key);
            self.strip_all(&mut event.prev_kv);
        }
    }
}
