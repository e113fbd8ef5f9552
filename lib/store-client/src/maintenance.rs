//! Maintenance calls: membership, status, compaction and snapshots.

use std::collections::BTreeMap;

use rpc::client::{CallError, Client};
use rpc::endpoint::{Endpoint, Lines};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::classify;
use super::wire::{Bytes, CompactionRequest, Header, HeaderReply, Int, StreamReply};

/// One member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberInfo {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: Int,
    /// Its name.
    pub name: String,
    /// Its URLs for other members.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Its URLs for clients.
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    /// Whether it is a non-voting learner.
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
}

/// All members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberList {
    /// The response header.
    pub header: Header,
    /// The members.
    pub members: Vec<MemberInfo>,
}

/// The status of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StatusReply {
    /// The response header, with the member's id and revision.
    pub header: Header,
    /// The etcd version that it implements.
    pub version: String,
    /// Bytes on disk.
    pub db_size: Int,
    /// Bytes of keys and values.
    pub db_size_in_use: Int,
    /// The leader's id; 0 if there is none.
    pub leader: Int,
    /// The last entry that was applied.
    pub raft_applied_index: Int,
    /// Its alarms and errors.
    pub errors: Vec<String>,
    /// The findings of a host's proxy to an external etcd. Members do not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalStore>,
}

/// The state of an external etcd, as one host sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExternalStore {
    /// The size of its database file in bytes, with the data of all its users.
    pub file_bytes: u64,
    /// The size of that file at which it refuses writes; 0 if it does not say.
    pub quota_bytes: u64,
    /// The configured addresses that failed their last check, each with the reason.
    pub failing: BTreeMap<String, String>,
    /// Its alarms, such as `NOSPACE`.
    pub alarms: Vec<String>,
}

/// The default quota for keys and values on a machine with this much memory. All of them are in memory with 50 % overhead, and are
/// held twice while a snapshot is installed.
#[must_use]
pub fn quota_bytes(memory_bytes: u64) -> u64 {
    (memory_bytes / 4).min(8 << 30)
}

#[derive(Debug, Serialize)]
struct ById {
    #[serde(rename = "ID")]
    id: Int,
}

#[derive(Debug, Serialize)]
struct Target {
    #[serde(rename = "targetID")]
    target: Int,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Piece {
    blob: Bytes,
}

/// Call an endpoint, and turn the dialect's JSON errors into API errors.
fn call<Q: Serialize, R: DeserializeOwned>(
    client: &Client,
    endpoint: &Endpoint<Q, R>,
    request: &Q,
) -> Result<R, CallError> {
    client.call(endpoint, &[], request).map_err(|error| match error {
        CallError::Refused(_) => CallError::Refused(classify(error).into()),
        other => other,
    })
}

/// Get a member's status.
///
/// # Errors
/// As [`Client::call`].
pub fn status(client: &Client) -> Result<StatusReply, CallError> {
    call(client, &Endpoint::<(), StatusReply>::post("/v3/maintenance/status"), &())
}

/// The desired number of voters. It is odd, because one more would survive no more failures, and at most five, because
/// each write waits for a majority.
#[must_use]
pub fn voters_wanted(members: usize) -> usize {
    match members {
        0..3 => 1,
        3..5 => 3,
        _ => 5,
    }
}

/// List the members.
///
/// # Errors
/// As [`Client::call`].
pub fn members(client: &Client) -> Result<MemberList, CallError> {
    call(client, &Endpoint::<(), MemberList>::post("/v3/cluster/member/list"), &())
}

/// Remove a member.
///
/// # Errors
/// As [`Client::call`].
pub fn remove(client: &Client, id: Int) -> Result<MemberList, CallError> {
    call(client, &Endpoint::<ById, MemberList>::post("/v3/cluster/member/remove"), &ById { id })
}

/// Promote a learner to a voter.
///
/// # Errors
/// As [`Client::call`].
pub fn promote(client: &Client, id: Int) -> Result<MemberList, CallError> {
    call(client, &Endpoint::<ById, MemberList>::post("/v3/cluster/member/promote"), &ById { id })
}

/// Discard the history before `revision`.
///
/// # Errors
/// As [`Client::call`].
pub fn compact(client: &Client, revision: u64) -> Result<HeaderReply, CallError> {
    let request = CompactionRequest { revision: Int(revision.cast_signed()), physical: false };
    call(client, &super::endpoints::COMPACTION, &request)
}

/// Transfer leadership to a member; by default to the most up-to-date one.
///
/// # Errors
/// As [`Client::call`].
pub fn move_leader(client: &Client, to: Option<Int>) -> Result<HeaderReply, CallError> {
    let endpoint = Endpoint::<Target, HeaderReply>::post("/v3/maintenance/transfer-leadership");
    call(client, &endpoint, &Target { target: to.unwrap_or(Int(0)) })
}

/// Download a snapshot in chunks. A truncated one ends with an error.
///
/// # Errors
/// As [`Client::lines`].
pub fn snapshot(client: &Client) -> Result<impl Iterator<Item = Result<Vec<u8>, CallError>>, CallError> {
    let endpoint = Endpoint::<(), Lines<StreamReply<Piece>>>::post("/v3/maintenance/snapshot");
    let lines = client.lines(&endpoint, &[], &[], &())?;
    Ok(lines.map(|line| line.map(|reply| reply.result.unwrap_or_default().blob.0)))
}
