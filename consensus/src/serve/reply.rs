//! Converts the store's responses to the etcd API's.

use consensus_core::raft::{Member as Description, MemberId, MemberRole, Membership};
use consensus_core::store::command::{DeleteReply, KeyValue, OpReply, PutReply, RangeReply, TxnReply};
use serde::Serialize;
use store_client::wire::{
    Bytes, DeleteRangeReply, Header, Int, KeyValue as WireKeyValue, PutReply as WirePutReply, RangeReply as WireRange,
    ResponseOp, TxnReply as WireTxnReply,
};

use crate::member::{MemberStatus, Refusal, ResponseHeader};

/// The etcd release whose API this implements. Clients choose paths by it.
const VERSION: &str = "3.4.23";

pub(super) fn int(number: u64) -> Int {
    Int(number.cast_signed())
}

pub(super) fn header(heading: &ResponseHeader) -> Header {
    Header {
        cluster_id: int(heading.cluster_id),
        member_id: int(heading.member_id),
        revision: int(heading.revision),
        raft_term: int(heading.term),
    }
}

/// Inside a transaction there is only the revision.
fn inner(revision: u64) -> Header {
    Header { revision: int(revision), ..Header::default() }
}

pub(super) fn key_value(kv: KeyValue) -> WireKeyValue {
    WireKeyValue {
        key: Bytes(kv.key.to_vec()),
        create_revision: int(kv.create_revision),
        mod_revision: int(kv.mod_revision),
        version: int(kv.version),
        value: Bytes(kv.value.to_vec()),
        lease: Int(kv.lease),
    }
}

/// Drop the keys after the one at which a reply reaches `bytes`. Until here, values are only references.
pub(super) fn cut(mut found: RangeReply, bytes: usize) -> RangeReply {
    let mut sum = 0;
    let last = found.kvs.iter().position(|kv| {
        sum += kv.key.len() + kv.value.len();
        sum >= bytes
    });
    let kept = last.map_or(found.kvs.len(), |last| last + 1);
    found.more |= kept < found.kvs.len();
    found.kvs.truncate(kept);
    found
}

pub(super) fn range_reply(found: RangeReply, header: Header) -> WireRange {
    WireRange { header, kvs: found.kvs.into_iter().map(key_value).collect(), more: found.more, count: int(found.count) }
}

pub(super) fn put_reply(done: PutReply, heading: &ResponseHeader) -> WirePutReply {
    let header = header(&ResponseHeader { revision: done.revision, ..*heading });
    WirePutReply { header, prev_kv: done.previous.map(key_value) }
}

pub(super) fn delete_reply(done: DeleteReply, heading: &ResponseHeader) -> DeleteRangeReply {
    delete_with(done, |revision| header(&ResponseHeader { revision, ..*heading }))
}

fn delete_with(done: DeleteReply, header: impl Fn(u64) -> Header) -> DeleteRangeReply {
    DeleteRangeReply {
        header: header(done.revision),
        deleted: int(done.deleted),
        prev_kvs: done.previous.into_iter().map(key_value).collect(),
    }
}

pub(super) fn txn_reply(done: TxnReply, heading: &ResponseHeader) -> WireTxnReply {
    let header = header(&ResponseHeader { revision: done.revision, ..*heading });
    WireTxnReply { header, succeeded: done.succeeded, responses: done.replies.into_iter().map(op_reply).collect() }
}

fn op_reply(reply: OpReply) -> ResponseOp {
    let none = ResponseOp::default();
    match reply {
        OpReply::Range(found) => {
            let header = inner(found.revision);
            ResponseOp { response_range: Some(range_reply(found, header)), ..none }
        }
        OpReply::Put(done) => {
            let put = WirePutReply { header: inner(done.revision), prev_kv: done.previous.map(key_value) };
            ResponseOp { response_put: Some(put), ..none }
        }
        OpReply::Delete(done) => ResponseOp { response_delete_range: Some(delete_with(done, inner)), ..none },
        OpReply::Txn(done) => {
            let txn = WireTxnReply {
                header: inner(done.revision),
                succeeded: done.succeeded,
                responses: done.replies.into_iter().map(op_reply).collect(),
            };
            ResponseOp { response_txn: Some(txn), ..none }
        }
    }
}

/// `/v3/maintenance/status`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StatusReply {
    header: Header,
    version: &'static str,
    #[serde(skip_serializing_if = "is_zero")]
    db_size: Int,
    #[serde(skip_serializing_if = "is_zero")]
    leader: Int,
    #[serde(skip_serializing_if = "is_zero")]
    raft_index: Int,
    #[serde(skip_serializing_if = "is_zero")]
    raft_term: Int,
    #[serde(skip_serializing_if = "is_zero")]
    raft_applied_index: Int,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    errors: Vec<&'static str>,
    #[serde(skip_serializing_if = "is_zero")]
    db_size_in_use: Int,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
}

fn is_zero(number: &Int) -> bool {
    number.0 == 0
}

pub(super) fn status_reply(status: &MemberStatus, heading: &ResponseHeader) -> StatusReply {
    let mut errors = Vec::new();
    if status.is_removed {
        errors.push("removed from the cluster");
    } else if status.raft.leader.is_none() {
        errors.push("etcdserver: no leader");
    }
    if status.full.is_some() {
        errors.push("NOSPACE");
    }
    StatusReply {
        header: header(heading),
        version: VERSION,
        db_size: int(status.disk_bytes),
        leader: int(status.raft.leader.map_or(0, |MemberId(id)| id)),
        raft_index: int(status.raft.commit),
        raft_term: int(status.raft.term),
        raft_applied_index: int(status.raft.applied),
        errors,
        db_size_in_use: int(status.store.bytes),
        is_learner: status.is_learner,
    }
}

/// `/v3/maintenance/alarm`.
#[derive(Debug, Serialize)]
pub(super) struct AlarmReply {
    header: Header,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    alarms: Vec<Alarm>,
}

#[derive(Debug, Serialize)]
struct Alarm {
    #[serde(rename = "memberID")]
    member: Int,
    alarm: &'static str,
}

/// An alarm ends by itself when there is space again.
pub(super) fn alarms(status: &MemberStatus, heading: &ResponseHeader) -> AlarmReply {
    let alarm = |_: &Refusal| Alarm { member: int(heading.member_id), alarm: "NOSPACE" };
    AlarmReply { header: header(heading), alarms: status.full.iter().map(alarm).collect() }
}

/// `/v3/cluster/member/list`.
#[derive(Debug, Serialize)]
pub(super) struct MemberList {
    header: Header,
    /// The one that was added.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<WireMember>,
    members: Vec<WireMember>,
}

#[derive(Debug, Serialize)]
struct WireMember {
    #[serde(rename = "ID")]
    id: Int,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "peerURLs", skip_serializing_if = "Vec::is_empty")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs", skip_serializing_if = "Vec::is_empty")]
    client_urls: Vec<String>,
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
}

pub(super) fn member_list(membership: &Membership, heading: &ResponseHeader, changed: Option<Int>) -> MemberList {
    let wire = |(MemberId(id), member): (&MemberId, &Description)| WireMember {
        id: int(*id),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.role == MemberRole::Learner,
    };
    let changed = changed.and_then(|id| membership.members.get_key_value(&MemberId(id.0.cast_unsigned())));
    MemberList {
        header: header(&ResponseHeader { revision: 0, ..*heading }),
        member: changed.map(wire),
        members: membership.members.iter().map(wire).collect(),
    }
}
