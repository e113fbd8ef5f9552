//! The inputs of operations: request bodies that the leader works from, sealed and in parts that fit into a row.
//!
//! An input is written before its operation's record, and deleted with the step that needs it last. Its id starts with the time,
//! so one that no record came for is found by its age.

use api::controller::{Author, InputPart};
use api::keyring::Confidential;
use api::objects::INPUTS;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::{Repeat, Txn};
use types::access::Principal;
use types::{ApiError, Code};

use crate::limits::OPERATION_AGE;
use crate::records::change::Caller;
use crate::records::change::{event_key, json};
use crate::records::secrets;
use crate::records::state::Controller;

const PART_BYTES: usize = 256 * 1024;

/// The owner of these values for the keyring, which takes anything of the form of an id.
const OWNER: &str = "operation-inputs";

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
    let text = json(value);
    let mut rest = text.as_str();
    let mut number = 0;
    while !rest.is_empty() {
        let (part, after) = rest.split_at(rest.floor_char_boundary(PART_BYTES));
        // The mark keeps a part that is stored without a key from looking sealed.
        let mut part = format!("={part}");
        secrets::seal_texts(controller, OWNER, std::iter::once(&mut part))?;
        INPUTS.put(
            &controller.store,
            &[id, &event_key(item), &event_key(number)],
            &InputPart(Confidential(part)),
            None,
        )?;
        (rest, number) = (after, number + 1);
    }
    Ok(())
}

pub(crate) fn get<T: DeserializeOwned>(controller: &Controller, id: &str, item: u64) -> Result<T, ApiError> {
    let mut text = String::new();
    for row in INPUTS.list(&controller.store, &[id, &event_key(item)])?.0 {
        let mut part = row.value.0.0;
        secrets::open_texts(controller, OWNER, std::iter::once(&mut part))?;
        text.push_str(part.strip_prefix('=').unwrap_or_default());
    }
    // An item that was written again may be shorter, so that parts of the earlier one follow it.
    let first = serde_json::Deserializer::from_str(&text).into_iter().next().and_then(Result::ok);
    first.ok_or_else(|| {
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
