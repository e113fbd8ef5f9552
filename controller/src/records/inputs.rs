//! The inputs of operations: request bodies that the leader works from, sealed and in parts that fit into a row.
//!
//! An input is written before its operation's record, and deleted with the step that needs it last. Its id starts with the time,
//! so one that no record came for is found by its age.

use api::controller::Author;
use api::objects::INPUTS;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::{Repeat, Txn};
use types::access::Principal;
use types::{ApiError, Code};

use crate::limits::OPERATION_AGE;
use crate::records::change::Caller;
use crate::records::change::event_key;
use crate::records::sealed_json::SealedJson;
use crate::records::state::Controller;

const SEALED: SealedJson = SealedJson { table: INPUTS, owner: "operation-inputs" };

pub(crate) fn author(caller: &Caller) -> Author {
    let Principal { name, grant, ends_ms, origin } = caller.principal.clone();
    Author { name, grant, ends_ms, origin, request: caller.request.clone() }
}

/// The caller for whom an operation makes its changes.
pub(crate) fn caller(author: &Author) -> Caller {
    let Author { name, grant, ends_ms, origin, request } = author.clone();
    Caller { principal: Principal { name, grant, ends_ms, origin }, request }
}

pub(crate) fn new_id() -> String {
    format!("{}-{}", event_key(os::clock::wall().unix_millis()), os::entropy::uuid())
}

fn prefix(id: &[&str]) -> String {
    format!("{}/", INPUTS.key(id))
}

/// Store an item of an input.
pub(crate) fn put(controller: &Controller, id: &str, item: u64, value: &impl Serialize) -> Result<(), ApiError> {
    SEALED.put(controller, [id, &event_key(item)], value)
}

pub(crate) fn get<T: DeserializeOwned>(controller: &Controller, id: &str, item: u64) -> Result<T, ApiError> {
    SEALED.get(controller, &controller.store, [id, &event_key(item)])?.ok_or_else(|| {
        ApiError::new(Code::Conflict, "the operation's input has expired, or the key that sealed it was retired")
            .hint("run the command again")
    })
}

pub(crate) fn delete(txn: Txn, id: &str) -> Txn {
    txn.delete_prefix(&prefix(&[id]))
}

pub(crate) fn delete_item(txn: Txn, id: &str, item: u64) -> Txn {
    txn.delete_prefix(&prefix(&[id, &event_key(item)]))
}

/// Delete the inputs that are older than any operation.
pub(crate) fn expire(controller: &Controller) -> Result<(), ApiError> {
    let limit_ms = os::clock::wall().unix_millis().saturating_sub(OPERATION_AGE.as_secs() * 1_000);
    let until = INPUTS.key(&[&event_key(limit_ms)]);
    for record in controller.store.scan_between(INPUTS.prefix(), until.as_bytes()).keys_only() {
        let key = record?.key;
        let id = key[INPUTS.prefix().len()..].split('/').next().unwrap_or_default();
        controller.store.txn(delete(Txn::new(), id), Repeat::Harmless)?;
    }
    Ok(())
}
