//! Leases, and the thread that renews one.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use os::signal::Shutdown;

use rpc::endpoint::Endpoint;
use serde::Deserialize;

use super::wire::{Bytes, Int, LeaseRequest, RangeRequest};
use super::{Repeat, StoreClient, StoreError, endpoints, unsigned};

/// A lease. Its keys are deleted when it expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId(pub i64);

/// The TTL of a lease, and the keys that it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// The TTL that it was granted with; zero if it has expired.
    pub ttl: Duration,
    /// The keys that expire with it.
    pub keys: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TimeToLiveReply {
    #[serde(rename = "grantedTTL")]
    granted_ttl: Int,
    keys: Vec<Bytes>,
}

impl StoreClient {
    /// The lease of a key, if the key exists and has one.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn lease_of(&self, key: &str) -> Result<Option<LeaseId>, StoreError> {
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        let reply = self.call(&endpoints::RANGE, &request, Repeat::Harmless)?;
        Ok(reply.kvs.first().map(|found| found.lease.0).filter(|id| *id != 0).map(LeaseId))
    }

    /// Describe a lease.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn lease_info(&self, lease: LeaseId) -> Result<LeaseInfo, StoreError> {
        const TIME_TO_LIVE: Endpoint<LeaseRequest, TimeToLiveReply> = Endpoint::post("/v3/lease/timetolive");
        let reply = self.call(&TIME_TO_LIVE, &LeaseRequest { id: Int(lease.0), keys: true }, Repeat::Harmless)?;
        let keys = reply.keys.iter().map(|key| String::from_utf8_lossy(&key.0).into_owned()).collect();
        Ok(LeaseInfo { ttl: Duration::from_secs(unsigned(reply.granted_ttl)), keys })
    }
}

/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Renews a lease until shutdown. If it expires, a new one is granted and `renewed` is called until it succeeds, so that the owner
/// can write its keys again.
#[derive(Clone, Debug)]
pub struct LeaseKeeper {
    current: Arc<Mutex<LeaseId>>,
    replaced: Arc<Condvar>,
}

impl LeaseKeeper {
    /// Grant a lease of `ttl`, renew it until `shutdown`, then revoke it.
    ///
    /// # Errors
    /// If the first lease is not granted, or the thread cannot be started.
    pub fn start(
        store: &StoreClient,
        ttl: Duration,
        shutdown: &Shutdown,
        renewed: impl Fn(LeaseId) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<LeaseKeeper, StoreError> {
        let keeper = LeaseKeeper { current: Arc::new(Mutex::new(store.lease_grant(ttl)?)), replaced: Arc::default() };
        let (keep, store, shutdown) = (keeper.clone(), store.clone().retry_timeout(ttl), shutdown.clone());
        let started = os::thread::spawn("lease", move || keep.run(&store, ttl, &shutdown, &renewed));
        started.map(|_| keeper).map_err(|source| StoreError::Refused { code: 8, message: source.to_string() })
    }

    /// The current lease.
    #[must_use]
    pub fn id(&self) -> LeaseId {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current lease, once it is not `known`. It may return `known` after some seconds, so that the caller can end.
    #[must_use]
    pub fn wait_for_other(&self, known: LeaseId) -> LeaseId {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.replaced.wait_timeout_while(current, Duration::from_secs(10), |current| *current == known);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn run(
        &self,
        store: &StoreClient,
        ttl: Duration,
        shutdown: &Shutdown,
        renewed: &dyn Fn(LeaseId) -> Result<(), StoreError>,
    ) {
        let turn = || os::clock::until_turn(ttl / 4);
        let mut wait = turn();
        let mut needs_keys = false;
        while !shutdown.wait_for(wait) {
            match store.lease_keepalive(self.id()) {
                Ok(true) => wait = turn(),
                Ok(false) => {
                    if let Ok(lease) = store.lease_grant(ttl) {
                        log::warn!("the lease expired; granted a new one");
                        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = lease;
                        self.replaced.notify_all();
                        needs_keys = true;
                        wait = turn();
                    }
                }
                Err(error) => {
                    log::debug!(error:% = os::text::chain(&error); "failed to renew a lease; retrying");
                    wait = RETRY_INTERVAL;
                }
            }
            if needs_keys {
                match renewed(self.id()) {
                    Ok(()) => needs_keys = false,
                    Err(error) => {
                        log::warn!(error:% = os::text::chain(&error); "failed to restore the keys of a lease; retrying");
                        wait = RETRY_INTERVAL;
                    }
                }
            }
        }
        // If the store is unreachable, the lease expires by itself.
        let _ = store.clone().retry_timeout(Duration::ZERO).lease_revoke(self.id());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;
    use crate::endpoints;
    use crate::wire::{Int, LeaseReply};

    #[test]
    fn owner_of_a_new_lease_is_called_until_its_keys_are_there() {
        let dir = testkit::TempDir::new("lease");
        let (socket, shutdown, asked) = (dir.path().join("store"), Shutdown::new(), Arc::new(AtomicU32::new(0)));
        let reply = |id| LeaseReply { id: Int(id), ttl: Int(9), ..LeaseReply::default() };
        let store = rpc_server::Service::new(Arc::clone(&asked))
            .on(&endpoints::LEASE_GRANT, move |_, _, _| Ok(reply(7)))
            .raw(&endpoints::LEASE_KEEPALIVE, move |asked, _, exchange| {
                // The first lease is gone when it is to be kept; the next stays.
                let ttl = if asked.fetch_add(1, Ordering::SeqCst) == 0 { 0 } else { 9 };
                exchange.json(200, &serde_json::json!({ "result": { "ID": "7", "TTL": ttl.to_string() } }))
            })
            .listen(&socket, &shutdown)
            .unwrap();
        let calls = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&calls);
        let renewed = move |_| match counted.fetch_add(1, Ordering::SeqCst) {
            0 | 1 => Err(StoreError::Refused { code: 14, message: "no leader".to_owned() }),
            _ => Ok(()),
        };
        let _keeper =
            LeaseKeeper::start(&StoreClient::new(&socket), Duration::from_secs(1), &shutdown, renewed).unwrap();
        testkit::wait_until("the third call", Duration::from_secs(20), || {
            (calls.load(Ordering::SeqCst) == 3).then_some(())
        });
        let kept = asked.load(Ordering::SeqCst);
        testkit::wait_until("the lease to be kept", Duration::from_secs(20), || {
            (asked.load(Ordering::SeqCst) > kept + 2).then_some(())
        });
        assert_eq!(calls.load(Ordering::SeqCst), 3);
        shutdown.ask();
        store.finish();
    }
}
