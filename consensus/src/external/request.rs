//! Decides what etcd gets of a client's request, and what the client gets of the response.

use consensus_core::store::command::Command;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use store_client::wire::{
    Bytes, DeleteRangeRequest, Int, LeaseGrantRequest, LeaseRequest, PutRequest, RangeRequest, StreamReply, TxnRequest,
    WatchReply, WatchRequest,
};

use super::keys::Prefix;
use crate::member::{ClientRequest, Freshness};
use crate::permissions::Permissions;
use crate::serve::Denial;
use crate::serve::rpc::{Call, Form, call, parse};

/// The calls, as far as the proxy treats them differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Range,
    /// A read that a member answers without a quorum.
    StaleRange,
    ReadTxn,
    Txn,
    Put,
    Delete,
    Grant,
    Revoke,
    KeepAlive,
    TimeToLive,
    Watch,
    Snapshot,
    Status,
    Members,
    /// A `GET`, or a list of alarms.
    Report,
    /// Any other call of an unrestricted client.
    Other,
}

impl Kind {
    /// Whether it does no harm if etcd gets it twice. A second grant has the same id, and would fail.
    pub(super) fn is_repeatable(self) -> bool {
        !matches!(self, Kind::Txn | Kind::Put | Kind::Delete | Kind::Grant | Kind::Revoke | Kind::Other)
    }

    /// Whether another member should be asked as soon as one is silent.
    pub(super) fn is_quick(self) -> bool {
        matches!(self, Kind::KeepAlive | Kind::Status | Kind::Members)
    }

    pub(super) fn needs_leader(self) -> bool {
        !matches!(self, Kind::StaleRange | Kind::Snapshot | Kind::Status | Kind::Members | Kind::Report | Kind::Other)
    }

    pub(super) fn is_stream(self) -> bool {
        matches!(self, Kind::Watch | Kind::Snapshot)
    }
}

/// The fate of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Send this body to etcd.
    Forward(Kind, Vec<u8>),
    /// Respond with this body.
    Respond(Vec<u8>),
}

fn text(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("messages have only strings as keys")
}

fn rewritten<T: Serialize + DeserializeOwned>(body: &[u8], change: impl FnOnce(&mut T)) -> Result<Vec<u8>, Denial> {
    let mut message = parse(body)?;
    change(&mut message);
    Ok(text(&message))
}

/// Decide about a `POST`.
pub(super) fn decide(
    path: &str,
    body: &[u8],
    permissions: Option<Permissions>,
    prefix: &Prefix,
) -> Result<Decision, Denial> {
    let Some(mut call) = call(path, body).transpose()? else {
        // Calls that the built-in store lacks, such as those for locks, have keys that would get no prefix.
        if permissions.is_some() || !prefix.as_str().is_empty() {
            return Err(Denial::new(5, "Not Found"));
        }
        return Ok(Decision::Forward(Kind::Other, body.to_vec()));
    };
    if let Some(permissions) = permissions {
        // These do nothing in the built-in store. In etcd they defragment a member, and test a password.
        let is_privileged = matches!(call, Call::Nothing | Call::Authenticate { .. });
        let is_allowed = !is_privileged && permissions.admit(&mut call);
        if let (false, Call::ClientRequest(ClientRequest::KeepAlive(id), _)) = (is_allowed, &call) {
            // A job that an earlier version started has a lease without its tag. It gets a new one if that has expired.
            return Ok(Decision::Respond([text(&json!({ "result": { "ID": Int(*id) } })), b"\n".into()].concat()));
        }
        if !is_allowed {
            return Err(Denial::forbidden());
        }
    }
    let (ask, form) = match call {
        Call::ClientRequest(ask, form) => (ask, form),
        Call::Watch(mut create) => {
            if create.key.0.is_empty() {
                create.key.0.push(0);
            }
            prefix.add_to_range(&mut create.key, &mut create.range_end);
            // The parts of a split event could not be told from whole ones.
            create.fragment = false;
            return Ok(Decision::Forward(Kind::Watch, text(&WatchRequest { create_request: Some(*create) })));
        }
        Call::Snapshot => return Ok(Decision::Forward(Kind::Snapshot, Vec::new())),
        Call::Nothing | Call::Authenticate { .. } => return Ok(Decision::Forward(Kind::Other, body.to_vec())),
    };
    let lease = |id, keys| text(&LeaseRequest { id: Int(id), keys });
    let txn = || rewritten(body, |txn: &mut TxnRequest| prefix.add_to_txn(txn));
    let (kind, body) = match (ask, form) {
        (ClientRequest::Range(_, freshness), _) => {
            let body = rewritten(body, |range: &mut RangeRequest| {
                prefix.add_to_range(&mut range.key, &mut range.range_end);
                range.max_bytes = Int(0);
            })?;
            (if freshness == Freshness::Local { Kind::StaleRange } else { Kind::Range }, body)
        }
        (ClientRequest::ReadTxn(_), _) => (Kind::ReadTxn, txn()?),
        (ClientRequest::Write(Command::Txn(_)), _) => (Kind::Txn, txn()?),
        (ClientRequest::Write(Command::Put(_)), _) => {
            (Kind::Put, rewritten(body, |put: &mut PutRequest| prefix.add(&mut put.key))?)
        }
        (ClientRequest::Write(Command::Delete(_)), _) => {
            let add = |delete: &mut DeleteRangeRequest| prefix.add_to_range(&mut delete.key, &mut delete.range_end);
            (Kind::Delete, rewritten(body, add)?)
        }
        (ClientRequest::Write(Command::Grant { id, ttl }), _) => {
            (Kind::Grant, text(&LeaseGrantRequest { id: Int(id), ttl: Int(ttl.cast_signed()) }))
        }
        (ClientRequest::Write(Command::Revoke { id }), _) => (Kind::Revoke, lease(id, false)),
        (ClientRequest::KeepAlive(id), _) => (Kind::KeepAlive, lease(id, false)),
        (ClientRequest::TimeToLive(id), form) => {
            (Kind::TimeToLive, lease(id, matches!(form, Form::TimeToLive { keys: true, .. })))
        }
        // With a body, this call sets and clears alarms.
        (ClientRequest::Status, Form::Alarms) if permissions.is_none() => (Kind::Other, body.to_vec()),
        (ClientRequest::Status, Form::Alarms) => (Kind::Report, b"{}".into()),
        (ClientRequest::Status, _) => (Kind::Status, b"{}".into()),
        (ClientRequest::Members, _) => (Kind::Members, b"{}".into()),
        (
            ClientRequest::Write(Command::Compact { .. })
            | ClientRequest::Leases
            | ClientRequest::Lead(_)
            | ClientRequest::Watch { .. },
            _,
        ) => (Kind::Other, body.to_vec()),
    };
    Ok(Decision::Forward(kind, body))
}

/// The client's form of a successful response, or of one message of a stream.
pub(super) fn response(kind: Kind, body: Vec<u8>, prefix: &Prefix) -> Result<Vec<u8>, Denial> {
    if prefix.as_str().is_empty() {
        return Ok(body);
    }
    match kind {
        Kind::Range | Kind::StaleRange => rewritten(&body, |reply| prefix.strip_range(reply)),
        Kind::ReadTxn | Kind::Txn => rewritten(&body, |reply| prefix.strip_txn(reply)),
        Kind::Put => rewritten(&body, |reply| prefix.strip_put(reply)),
        Kind::Delete => rewritten(&body, |reply| prefix.strip_delete(reply)),
        Kind::Watch => rewritten(&body, |reply: &mut StreamReply<WatchReply>| {
            reply.result.iter_mut().for_each(|result| prefix.strip_watch(result));
        }),
        Kind::TimeToLive => rewritten(&body, |reply: &mut Value| {
            if let Some(listed) = reply.get_mut("keys") {
                let mut keys: Vec<Bytes> = serde_json::from_slice(&text(listed)).unwrap_or_default();
                keys.retain_mut(|key| prefix.strip(key));
                *listed = json!(keys);
            }
        }),
        _ => Ok(body),
    }
}

/// The meaning of an error of etcd for the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// It has had no effect, and may succeed on another member.
    NotDone,
    /// It has had no effect, and may succeed with a new token. The member is healthy.
    TokenExpired,
    /// It may have had an effect.
    Unknown,
    /// The client gets the error as it is.
    Final,
}

/// The message of an error response, and its meaning. Streams and versions of etcd have it in different places.
pub(super) fn failure(status: u16, body: &[u8]) -> (String, Failure) {
    const NOT_DONE: [&str; 3] =
        ["etcdserver: no leader", "raft proposal dropped", "etcdserver: rpc not supported for learner"];
    let reply: Value = serde_json::from_slice(body).unwrap_or_default();
    let message = reply["message"].as_str().or(reply["error"]["message"].as_str());
    let message = message.map_or_else(|| format!("HTTP status {status}"), str::to_owned);
    let failure = if status == 401 || message.starts_with("etcdserver: revision of auth store is old") {
        Failure::TokenExpired
    } else if NOT_DONE.iter().any(|known| message.starts_with(known)) {
        Failure::NotDone
    } else if matches!(status, 502..=504) || message.contains("context deadline exceeded") {
        Failure::Unknown
    } else {
        Failure::Final
    };
    (message, failure)
}
