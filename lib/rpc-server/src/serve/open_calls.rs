//! The calls in progress. Long ones, such as streams and terminals, are authorized again, so that revoking a token ends them. No
//! tenant gets more than a share of the threads, of their time, or of the memory that bodies take.

use std::collections::BTreeMap;
use std::net::Shutdown as Side;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use host_types::access::{Principal, Role};
use host_types::{ApiError, AppId, Code};
use rpc::endpoint::Needs;
use stdx::Instant;

use super::Call;
use super::grpc::Dialect;
use super::pace::Pace;

/// The interval between checks of an open call. Two of them are within the ten seconds in which a revocation ends it.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The open calls of the tokens of one app, and those among them with a large body, or one of unknown length.
const TENANT_CALLS_MAX: usize = 128;
const TENANT_LARGE_CALLS_MAX: usize = 8;
const SMALL_BODY_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct OpenCalls {
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    last: u64,
    calls: BTreeMap<u64, Entry>,
    pace: Pace,
}

#[derive(Debug)]
struct Entry {
    call: Arc<Call>,
    needs: Needs,
    stream: UnixStream,
    since: Instant,
    is_large: bool,
}

/// The app that a call counts against, unless its caller has a role for all apps.
fn tenant(call: &Call) -> Option<&AppId> {
    call.by().grant.apps.first()
}

fn is_large(call: &Call) -> bool {
    let length = call.header("content-length").and_then(|length| length.parse::<u64>().ok());
    // gRPC has limits of its own.
    Dialect::of(&call.head).is_none() && (length > Some(SMALL_BODY_BYTES) || call.header("transfer-encoding").is_some())
}

/// A call in progress. Dropping this unregisters it.
pub(super) struct Registration<'a> {
    calls: &'a OpenCalls,
    number: u64,
    /// The CPU time of its thread at the start.
    cpu: Duration,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let cpu = os::clock::thread_cpu().saturating_sub(self.cpu);
        let mut open = self.calls.open();
        if let Some(app) = open.calls.remove(&self.number).as_ref().and_then(|entry| tenant(&entry.call)) {
            open.pace.charge(app, cpu, os::clock::now());
        }
    }
}

impl OpenCalls {
    fn open(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Register a call, and wait for its tenant's turn.
    pub(super) fn add(
        &self,
        call: &Arc<Call>,
        needs: Needs,
        stream: &UnixStream,
    ) -> Result<Registration<'_>, ApiError> {
        let no_file = |error| ApiError::retryable(Code::Unavailable, format!("too many open connections: {error}"));
        let stream = stream.try_clone().map_err(no_file)?;
        let entry = Entry { call: Arc::clone(call), needs, stream, since: os::clock::now(), is_large: is_large(call) };
        let mut open = self.open();
        if let Some(app) = tenant(call) {
            let own = || open.calls.values().filter(|other| tenant(&other.call) == Some(app));
            let is_over = own().count() >= TENANT_CALLS_MAX
                || (entry.is_large && own().filter(|other| other.is_large).count() >= TENANT_LARGE_CALLS_MAX);
            if is_over {
                let text = format!(
                    "an app's tokens may have {TENANT_CALLS_MAX} requests open, {TENANT_LARGE_CALLS_MAX} of them with a large body"
                );
                return Err(ApiError::retryable(Code::RateLimited, text).hint("wait for the others to end"));
            }
        }
        open.last += 1;
        let number = open.last;
        open.calls.insert(number, entry);
        let delay = tenant(call).map(|app| open.pace.delay(app, os::clock::now()));
        drop(open);
        delay.filter(|delay| !delay.is_zero()).into_iter().for_each(os::clock::pause);
        Ok(Registration { calls: self, number, cpu: os::clock::thread_cpu() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open().calls.is_empty()
    }

    /// Disconnect the calls that are no longer authorized. A call continues if the check itself fails.
    pub(super) fn check(&self, gate: impl Fn(Needs, &Call) -> Result<Principal, ApiError>) {
        let now = os::clock::now();
        let old: Vec<(u64, Arc<Call>, Needs)> = self
            .open()
            .calls
            .iter()
            .filter(|(_, entry)| now.since(entry.since) >= CHECK_INTERVAL)
            .map(|(number, entry)| (*number, Arc::clone(&entry.call), entry.needs))
            .collect();
        for (number, call, needs) in old {
            // A user's call may have been filtered by a role that they have lost since, or be about an app that they no longer see.
            let origin = &call.by().origin;
            let is_user = origin.ownership.user_id.is_some();
            let refusal = match gate(if is_user { Needs::Some(Role::AppRead) } else { needs }, &call) {
                Ok(now) if now.origin.revocations == origin.revocations => continue,
                // The removal of an OpenID rule counts for all users of the provider.
                Ok(_) if gate(needs, &call).is_ok_and(|now| now.grant.includes(&call.by().grant)) => continue,
                Ok(_) => ApiError::new(Code::Forbidden, "the user's roles have changed"),
                Err(refusal) => refusal,
            };
            if !matches!(refusal.code, Code::Unauthorized | Code::Forbidden) {
                continue;
            }
            // A gRPC call gets the refusal as its status. It is disconnected if it is still open at the next check.
            if Dialect::of(&call.head).is_some() && call.refusal.set(refusal.clone()).is_ok() {
                log::info!(by:% = call.by().name, path:% = call.path(); "call ended: {}", refusal.message);
                continue;
            }
            if let Some(entry) = self.open().calls.get(&number) {
                log::info!(by:% = call.by().name, path:% = call.path(); "connection cut: {}", refusal.message);
                // The handler sees a closed connection.
                let _ = entry.stream.shutdown(Side::Both);
            }
        }
    }
}
