//! Tests whether an external etcd takes the requests that the built-in store takes. No test leaves a key behind.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_core::store::check::TXN_OPS_MAX;
use rpc::client::{CallError, Client};
use serde_json::Value;
use store_client::wire::{
    Bytes, Compare, CompareResult, Int, LeaseGrantRequest, LeaseRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};
use store_client::{endpoints, maintenance, prefix_end};

use super::Etcd;
use crate::limits::REQUEST_BYTES_MAX;

/// The shortest lease that the platform takes. With a longer one, the loss of a host would be noticed later than it says.
const LEASE_SECONDS: i64 = 3;

/// The part of the largest request that etcd's own framing takes, with room to spare.
const FRAMING_BYTES: usize = 4096;

/// The free space that a new cluster needs for its first apps and ten minutes of history.
const FREE_BYTES_MIN: u64 = 256 << 20;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The result of [`Etcd::check`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The version of etcd.
    pub version: String,
    /// The number of its members.
    pub members: usize,
    /// The addresses that cannot be used, each with the reason.
    pub failing: BTreeMap<String, String>,
    /// Its quota in bytes, if it says.
    pub quota_bytes: Option<u64>,
    /// The settings that are too tight.
    pub limitations: Vec<Limitation>,
}

/// A setting of etcd that is too tight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limitation {
    /// The observation.
    pub problem: String,
    /// The change to etcd that removes it.
    pub remedy: String,
}

/// An external etcd cannot be used at all.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// No member has responded with a leader.
    #[error("no member of etcd can be used: {0}")]
    Unreachable(String),
    /// The addresses are of several clusters.
    #[error("{0} and {1} are members of different etcd clusters")]
    Mixed(String, String),
    /// A request has failed.
    #[error("etcd refused to {action}: {cause}")]
    Refused {
        /// The purpose of the request.
        action: &'static str,
        /// The error of etcd.
        cause: String,
    },
}

/// The innermost reason for a failed call.
pub(super) fn cause(error: &CallError) -> String {
    if is_forbidden(error) {
        return "permission denied; the user needs the role root".to_owned();
    }
    let text = match error {
        CallError::Connect { source, .. } | CallError::Lost { source, .. } => match source.kind() {
            std::io::ErrorKind::WouldBlock => "it does not respond".to_owned(),
            _ => source.to_string(),
        },
        other => other.to_string(),
    };
    let inner = text.find('{').and_then(|at| serde_json::from_slice::<Value>(&text.as_bytes()[at..]).ok());
    inner.and_then(|reply| reply["message"].as_str().map(str::to_owned)).unwrap_or(text)
}

pub(super) fn is_forbidden(error: &CallError) -> bool {
    matches!(error, CallError::Refused(refusal) if refusal.code.status() == 403)
}

fn refused(action: &'static str) -> impl Fn(CallError) -> CheckError {
    move |error| CheckError::Refused { action, cause: cause(&error) }
}

impl Etcd {
    /// A client of the first member that has a leader, with its status.
    fn reach(&self, failing: &mut BTreeMap<String, String>) -> Result<(Client, maintenance::StatusReply), CheckError> {
        let mut first: Option<(String, Client, maintenance::StatusReply)> = None;
        for remote in self.remote.each() {
            let (address, client) = (remote.addresses(), Client::remote(&remote).timeout(Some(TIMEOUT)));
            match (maintenance::status(&client), &first) {
                (Err(error), _) => drop(failing.insert(address, cause(&error))),
                (Ok(status), _) if status.leader.0 == 0 => drop(failing.insert(address, "it has no leader".to_owned())),
                (Ok(status), None) => first = Some((address, client, status)),
                (Ok(status), Some((other, _, known))) if known.header.cluster_id != status.header.cluster_id => {
                    return Err(CheckError::Mixed(other.clone(), address));
                }
                (Ok(_), Some(_)) => {}
            }
        }
        let reasons =
            || Vec::from_iter(failing.iter().map(|(address, reason)| format!("{address}: {reason}"))).join("; ");
        first.map(|(_, client, status)| (client, status)).ok_or_else(|| CheckError::Unreachable(reasons()))
    }

    fn key(&self, key: &str) -> Bytes {
        format!("{}{key}", self.prefix()).as_str().into()
    }

    /// The number of this cluster's keys that begin with `start`.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn count(&self, start: &str) -> Result<u64, CheckError> {
        let (client, _) = self.reach(&mut BTreeMap::new())?;
        let range_end = prefix_end(&format!("{}{start}", self.prefix())).into();
        let request = RangeRequest { key: self.key(start), range_end, count_only: true, ..RangeRequest::default() };
        let reply = client.call(&endpoints::RANGE, &[], &request).map_err(refused("read keys"))?;
        Ok(reply.count.0.cast_unsigned())
    }

    /// Test the version, the size of requests and transactions, the shortest lease, and the free space.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn check(&self) -> Result<Findings, CheckError> {
        let mut findings = Findings::default();
        let (client, status) = self.reach(&mut findings.failing)?;
        findings.members = maintenance::members(&client).map_err(refused("list its members"))?.members.len();
        findings.quota_bytes = super::monitor::quota_bytes(&client);
        let mut limit = |problem: String, remedy: String| findings.limitations.push(Limitation { problem, remedy });
        let numbers = Vec::from_iter(status.version.split('.').map_while(|part| part.parse::<u32>().ok()));
        if numbers < vec![3, 4] {
            limit(format!("it has version {}", status.version), "upgrade it to 3.4 or later".to_owned());
        }
        let used = status.db_size.0.cast_unsigned();
        if let Some(quota) = findings.quota_bytes.filter(|quota| quota.saturating_sub(used) < FREE_BYTES_MIN) {
            let problem = format!("it uses {} MB of its quota of {} MB", used >> 20, quota >> 20);
            limit(problem, format!("free {} MB, or raise --quota-backend-bytes", FREE_BYTES_MIN >> 20));
        }
        self.try_puts(&client, 1, 1).map_err(refused("write a key"))?;
        if let Err(error) = self.try_puts(&client, TXN_OPS_MAX, 1) {
            let problem = format!("it refuses a transaction of {TXN_OPS_MAX} operations ({})", cause(&error));
            limit(problem, format!("set --max-txn-ops to {TXN_OPS_MAX} or more"));
        }
        if let Err(error) = self.try_puts(&client, 1, REQUEST_BYTES_MAX - FRAMING_BYTES) {
            let problem = format!("it refuses a request of {} kB ({})", REQUEST_BYTES_MAX >> 10, cause(&error));
            limit(problem, format!("set --max-request-bytes to {REQUEST_BYTES_MAX} or more"));
        }
        let request = LeaseGrantRequest { ttl: Int(LEASE_SECONDS), id: Int(0) };
        let lease = client.call(&endpoints::LEASE_GRANT, &[], &request).map_err(refused("grant a lease"))?;
        // It expires by itself otherwise.
        let _ = client.call(&endpoints::LEASE_REVOKE, &[], &LeaseRequest { id: lease.id, keys: false });
        if lease.ttl.0 > LEASE_SECONDS {
            let problem = format!("its shortest lease is {} s, and failovers need {LEASE_SECONDS} s", lease.ttl.0);
            limit(problem, format!("set --election-timeout to {} or less", LEASE_SECONDS * 2_000 / 3));
        }
        // etcd checks the permission before the revision, which it never reaches.
        if self.compacts
            && maintenance::compact(&client, i64::MAX.cast_unsigned()).is_err_and(|error| is_forbidden(&error))
        {
            limit(
                "it does not let this user compact".to_owned(),
                "give the user the role root, or add compact=false to --store".to_owned(),
            );
        }
        Ok(Findings { version: status.version, ..findings })
    }

    /// Send puts in the branch of a transaction that is never taken. etcd checks their size and permissions all the same.
    fn try_puts(&self, client: &Client, count: usize, value_bytes: usize) -> Result<(), CallError> {
        let never = Compare {
            key: self.key("check"),
            result: CompareResult::Less,
            version: Some(Int(0)),
            ..Compare::default()
        };
        let put = |number| {
            let put = PutRequest {
                key: self.key(&format!("check/{number}")),
                value: vec![0; value_bytes].into(),
                ..PutRequest::default()
            };
            RequestOp { request_put: Some(put), ..RequestOp::default() }
        };
        let txn = TxnRequest { compare: vec![never], success: (0..count).map(put).collect(), failure: Vec::new() };
        client.call(&endpoints::TXN, &[], &txn).map(drop)
    }
}
