//! The etcd API's calls: from a path and JSON to a member request, and from its response to JSON.

use consensus_core::raft::{Change, Member as Description, MemberId, MemberRole};
use consensus_core::store::command::{Command, Outcome};
use consensus_core::store::lease::NO_LEASE;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use store_client::wire::{
    Bytes, CompactionRequest, DeleteRangeRequest, Header, HeaderReply, Int, LeaseGrantRequest, LeaseReply,
    LeaseRequest, PutRequest, RangeRequest, StreamReply, TxnRequest, WatchCreate, WatchRequest,
};

use super::Denial;
use super::convert::{command_of_delete, command_of_put, query_of, txn_of, unsigned};
use super::reply::{
    alarms, cut, delete_reply, header, int, member_list, put_reply, range_reply, status_reply, txn_reply,
};
use crate::member::{ClientRequest, ClientResponse, Freshness, LeaderRequest, Refusal, ResponseHeader};
use crate::permissions::marked;

/// A parsed call.
#[derive(Debug)]
pub(crate) enum Call {
    /// A request to the member, and the format of its response.
    ClientRequest(ClientRequest, Form),
    /// Watch keys.
    Watch(Box<WatchCreate>),
    /// Send a snapshot.
    Snapshot,
    /// Exchange a name and password for a token.
    Authenticate { name: String, password: String },
    /// There is nothing to do.
    Nothing,
}

/// The format of a response, with the fields that only the request has.
#[derive(Clone, Debug)]
pub(crate) enum Form {
    Plain,
    /// A range that ends after so many bytes.
    Page(usize),
    KeepAlive(Int),
    TimeToLive {
        id: Int,
        keys: bool,
    },
    MemberList,
    /// A change that concerns this member.
    MemberChanged(Int),
    Alarms,
    Health,
    Metrics,
    /// For callers in this process.
    Header,
}

/// Parse a request body. An empty one counts as `{}`.
pub(crate) fn parse<Q: DeserializeOwned>(bytes: &[u8]) -> Result<Q, Denial> {
    let bytes = if bytes.iter().all(u8::is_ascii_whitespace) { b"{}" } else { bytes };
    serde_json::from_slice(bytes).map_err(|error| {
        if error.is_eof() {
            return Denial::invalid("unexpected EOF");
        }
        let text = error.to_string();
        // Where in the JSON it stands is of no use to a client that made it by program.
        let cut = text.rfind(" at line ").unwrap_or(text.len());
        Denial::invalid(&text[..cut])
    })
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct MemberRequest {
    #[serde(rename = "ID")]
    id: Int,
    #[serde(rename = "peerURLs", alias = "peer_urls")]
    peer_urls: Vec<String>,
    /// Ours: etcd learns it from the member itself.
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TransferRequest {
    #[serde(rename = "targetID", alias = "target_id", alias = "targetId")]
    target: Int,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Credentials {
    name: String,
    password: String,
}

/// The call that a path names; `None` if it names none.
pub(crate) fn call(path: &str, body: &[u8]) -> Option<Result<Call, Denial>> {
    let path = ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|prefix| path.strip_prefix(prefix))?;
    let plain = |ask| Call::ClientRequest(ask, Form::Plain);
    Some(match path {
        "kv/range" => parse::<RangeRequest>(body).and_then(range),
        "kv/put" => parse::<PutRequest>(body).map(|put| plain(ClientRequest::Write(Command::Put(command_of_put(put))))),
        "kv/deleterange" => parse::<DeleteRangeRequest>(body)
            .map(|delete| plain(ClientRequest::Write(Command::Delete(command_of_delete(delete))))),
        "kv/txn" => parse::<TxnRequest>(body).and_then(|txn| txn_of(txn, 0)).map(|txn| {
            plain(if txn.writes() { ClientRequest::Write(Command::Txn(txn)) } else { ClientRequest::ReadTxn(txn) })
        }),
        "kv/compaction" => parse::<CompactionRequest>(body).and_then(|request| {
            Ok(plain(ClientRequest::Write(Command::Compact { revision: unsigned(request.revision)? })))
        }),
        "lease/grant" => parse::<LeaseGrantRequest>(body).map(|request| plain(ClientRequest::Write(grant(&request)))),
        "lease/revoke" | "kv/lease/revoke" => {
            parse::<LeaseRequest>(body).map(|request| plain(ClientRequest::Write(Command::Revoke { id: request.id.0 })))
        }
        "lease/keepalive" | "kv/lease/keepalive" => parse::<LeaseRequest>(body)
            .map(|request| Call::ClientRequest(ClientRequest::KeepAlive(request.id.0), Form::KeepAlive(request.id))),
        "lease/timetolive" | "kv/lease/timetolive" => parse::<LeaseRequest>(body).map(|request| {
            let form = Form::TimeToLive { id: request.id, keys: request.keys };
            Call::ClientRequest(ClientRequest::TimeToLive(request.id.0), form)
        }),
        "lease/leases" | "kv/lease/leases" => parse::<IgnoredAny>(body).map(|_| plain(ClientRequest::Leases)),
        "watch" => parse::<WatchRequest>(body).and_then(|request| match request.create_request {
            Some(create) => Ok(Call::Watch(Box::new(create))),
            None => Err(Denial::invalid("a watch begins with create_request")),
        }),
        "auth/authenticate" => {
            parse::<Credentials>(body).map(|Credentials { name, password }| Call::Authenticate { name, password })
        }
        _ => return admin_call(path, body),
    })
}

fn admin_call(path: &str, body: &[u8]) -> Option<Result<Call, Denial>> {
    let lead = |ask, form| Call::ClientRequest(ClientRequest::Lead(ask), form);
    let change = |change, id| lead(LeaderRequest::Change(change), Form::MemberChanged(id));
    let id = |number: Int| MemberId(number.0.cast_unsigned());
    let described = |request: MemberRequest| Description {
        role: MemberRole::Learner,
        name: request.name,
        peer_urls: request.peer_urls,
        client_urls: Vec::new(),
    };
    Some(match path {
        "maintenance/status" => {
            parse::<IgnoredAny>(body).map(|_| Call::ClientRequest(ClientRequest::Status, Form::Plain))
        }
        "maintenance/alarm" => {
            parse::<IgnoredAny>(body).map(|_| Call::ClientRequest(ClientRequest::Status, Form::Alarms))
        }
        // Nothing grows that would have to be made small again.
        "maintenance/defragment" => parse::<IgnoredAny>(body).map(|_| Call::Nothing),
        "maintenance/snapshot" => parse::<IgnoredAny>(body).map(|_| Call::Snapshot),
        "maintenance/transfer-leadership" => parse::<TransferRequest>(body).map(|request| {
            let to = Some(id(request.target)).filter(|to| to.0 != 0);
            lead(LeaderRequest::MoveLeader(to), Form::Header)
        }),
        "cluster/member/list" => {
            parse::<IgnoredAny>(body).map(|_| Call::ClientRequest(ClientRequest::Members, Form::MemberList))
        }
        "cluster/member/add" => parse::<MemberRequest>(body).map(|request| {
            // A new member always starts as a learner, and is promoted once it has caught up and is needed.
            let new = fresh_id();
            change(Change::AddLearner { id: MemberId(new), member: described(request) }, int(new))
        }),
        "cluster/member/remove" => {
            parse::<MemberRequest>(body).map(|request| change(Change::Remove(id(request.id)), request.id))
        }
        "cluster/member/promote" => {
            parse::<MemberRequest>(body).map(|request| change(Change::Promote(id(request.id)), request.id))
        }
        "cluster/member/update" => parse::<MemberRequest>(body).map(|request| {
            let (member, number) = (id(request.id), request.id);
            change(Change::Update { id: member, member: described(request) }, number)
        }),
        _ => return None,
    })
}

/// Positive as a signed number, because that is how some clients read it; and never 0.
fn fresh_id() -> u64 {
    (os::entropy::seed() >> 1).max(1)
}

fn range(request: RangeRequest) -> Result<Call, Denial> {
    let freshness = if request.serializable { Freshness::Local } else { Freshness::Linearizable };
    let form = usize::try_from(request.max_bytes.0).ok().filter(|bytes| *bytes > 0).map_or(Form::Plain, Form::Page);
    Ok(Call::ClientRequest(ClientRequest::Range(query_of(request)?, freshness), form))
}

/// The shortest time to live, in seconds: one and a half of etcd's default election time, rounded up.
const TTL_SECONDS_MIN: u64 = 2;

fn grant(request: &LeaseGrantRequest) -> Command {
    // etcd raises any TTL that is too short, including zero and negative ones.
    let ttl = u64::try_from(request.ttl.0).unwrap_or(0).max(TTL_SECONDS_MIN);
    // Without a mark: see `Permissions::leases`.
    let id = if request.id.0 == NO_LEASE { marked(fresh_id().cast_signed() | 0x100, 0) } else { request.id.0 };
    Command::Grant { id, ttl }
}

/// `/v3/lease/timetolive`.
#[derive(Debug, Serialize)]
struct TimeToLiveReply {
    header: Header,
    #[serde(rename = "ID")]
    id: Int,
    #[serde(rename = "TTL", skip_serializing_if = "is_zero")]
    ttl: Int,
    #[serde(rename = "grantedTTL", skip_serializing_if = "is_zero")]
    granted: Int,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<Bytes>,
}

fn is_zero(number: &Int) -> bool {
    *number == Int(0)
}

/// `/v3/lease/leases`.
#[derive(Debug, Serialize)]
struct LeasesReply {
    header: Header,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    leases: Vec<LeaseName>,
}

#[derive(Debug, Serialize)]
struct LeaseName {
    #[serde(rename = "ID")]
    id: Int,
}

fn json(reply: &impl Serialize, out: &mut Vec<u8>) -> Result<(), Denial> {
    serde_json::to_writer(out, reply).map_err(|error| Denial { code: 13, message: error.to_string() })
}

/// Append the JSON of a response.
pub(crate) fn print(
    form: &Form,
    heading: &ResponseHeader,
    answer: ClientResponse,
    out: &mut Vec<u8>,
) -> Result<(), Denial> {
    let at = |revision| header(&ResponseHeader { revision, ..*heading });
    match (form, answer) {
        (_, ClientResponse::Refused(refusal)) => Err(refusal.into()),
        (_, ClientResponse::Outcome(outcome)) => outcome_of(outcome, heading, out),
        (Form::Page(bytes), ClientResponse::Range(found)) => {
            json(&range_reply(cut(found, *bytes), header(heading)), out)
        }
        (_, ClientResponse::Range(found)) => json(&range_reply(found, header(heading)), out),
        (_, ClientResponse::Txn(done)) => json(&txn_reply(done, heading), out),
        (Form::KeepAlive(id), ClientResponse::KeptAlive(ttl)) => {
            let reply = LeaseReply { header: header(heading), id: *id, ttl: int(ttl.unwrap_or(0)) };
            json(&StreamReply { result: Some(reply), error: None }, out)
        }
        (Form::TimeToLive { id, keys }, ClientResponse::TimeToLive(found)) => {
            let (granted, left, attached) = found.unwrap_or_default();
            let ttl = if granted == 0 { Int(-1) } else { int(left) };
            let keys = attached.iter().filter(|_| *keys).map(|key| Bytes(key.to_vec())).collect();
            json(&TimeToLiveReply { header: header(heading), id: *id, ttl, granted: int(granted), keys }, out)
        }
        (_, ClientResponse::Leases(ids)) => {
            let leases = ids.into_iter().map(|id| LeaseName { id: Int(id) }).collect();
            json(&LeasesReply { header: header(heading), leases }, out)
        }
        (Form::Alarms, ClientResponse::Status(status)) => json(&alarms(&status, heading), out),
        (_, ClientResponse::Status(status)) => json(&status_reply(&status, heading), out),
        (Form::Header, ClientResponse::Members(_)) => json(&HeaderReply { header: at(heading.revision) }, out),
        (Form::MemberChanged(id), ClientResponse::Members(members)) => {
            json(&member_list(&members, heading, Some(*id)), out)
        }
        (_, ClientResponse::Members(members)) => json(&member_list(&members, heading, None), out),
        // Any other pairing of request and response is a bug.
        (_, other) => Err(Denial { code: 13, message: format!("unexpected answer {other:?}") }),
    }
}

fn outcome_of(outcome: Outcome, heading: &ResponseHeader, out: &mut Vec<u8>) -> Result<(), Denial> {
    let at = |revision| header(&ResponseHeader { revision, ..*heading });
    match outcome {
        Outcome::Put(done) => json(&put_reply(done, heading), out),
        Outcome::Delete(done) => json(&delete_reply(done, heading), out),
        Outcome::Txn(done) => json(&txn_reply(done, heading), out),
        Outcome::Compacted { revision } | Outcome::Revoked { revision } => {
            json(&HeaderReply { header: at(revision) }, out)
        }
        Outcome::Granted { id, ttl, .. } => {
            json(&LeaseReply { header: header(heading), id: Int(id), ttl: int(ttl) }, out)
        }
        Outcome::Failed(failure) => Err(Refusal::from(failure).into()),
    }
}
