//! Leader election: the candidate whose lease holds a key leads, and its [`Term`] fences its writes.
//!
//! A leader that was frozen or cut off may believe that it leads long after another has taken over. Every write through
//! [`Term::store`] therefore compares the key's revision in the same transaction, and the store refuses it once the term is over.

use std::time::Duration;

use os::signal::Shutdown;

use super::wire::TxnReply;
use super::{Change, LeaseId, LeaseKeeper, Record, Repeat, StoreClient, StoreError, Txn, WatchEvent, endpoints};

/// The pause after a failed attempt to take the key.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The time for which a resignation is retried. If the store stays unreachable, the lease expires by itself.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);

/// One candidate's part in an election.
#[derive(Clone, Debug)]
pub struct Election {
    store: StoreClient,
    key: String,
    /// The key's value while this candidate leads.
    candidate: Vec<u8>,
    /// The time after which a leader that has died is replaced.
    ttl: Duration,
    is_unique: bool,
    must_resign: bool,
}

impl Election {
    /// An election for `key`, whose value names the leader.
    #[must_use]
    pub fn new(store: &StoreClient, key: String, candidate: Vec<u8>, ttl: Duration) -> Election {
        Election { store: store.clone(), key, candidate, ttl, is_unique: false, must_resign: false }
    }

    /// Declare that this candidate never runs twice at once. A key with its value was then left by an earlier run, and is taken
    /// without waiting for that run's lease.
    #[must_use]
    pub fn unique(self) -> Election {
        Election { is_unique: true, ..self }
    }

    /// Keep the key after a term's end until [`Term::resign`], so that the leader can clean up before the next one begins.
    #[must_use]
    pub fn until_resigned(self) -> Election {
        Election { must_resign: true, ..self }
    }

    /// Lead, unless another candidate does. The term ends at the latest with `shutdown`.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn take(&self, shutdown: &Shutdown) -> Result<Option<Term>, StoreError> {
        let holder = self.store.get(&self.key)?;
        if holder.as_ref().is_some_and(|record| self.is_rival(record)) {
            return Ok(None);
        }
        let end = Shutdown::new();
        let release = if self.must_resign { Shutdown::new() } else { end.clone() };
        let term = self.begin(holder.map_or(0, |record| record.revision), (&end, &release), shutdown);
        if !matches!(term, Ok(Some(_))) {
            // This frees the key if a response was lost after the write.
            release.ask();
            end.ask();
        }
        term
    }

    /// Wait until this candidate leads. Returns `None` at shutdown.
    #[must_use]
    pub fn campaign(&self, shutdown: &Shutdown) -> Option<Term> {
        while !shutdown.asked() {
            match self.take(shutdown) {
                Ok(Some(term)) => return Some(term),
                Ok(None) => watch_while(&self.store, &self.key, shutdown, |record| self.is_rival(record)),
                Err(error) => {
                    log::debug!(key:% = self.key, error:% = os::text::chain(&error); "election failed; retrying");
                    shutdown.wait_for(RETRY_INTERVAL);
                }
            }
        }
        None
    }

    fn is_rival(&self, holder: &Record) -> bool {
        !self.is_unique || holder.value != self.candidate
    }

    /// Write the key if it is still at revision `seen`.
    fn begin(
        &self,
        seen: u64,
        (end, release): (&Shutdown, &Shutdown),
        shutdown: &Shutdown,
    ) -> Result<Option<Term>, StoreError> {
        let expired = end.clone();
        let on_expiry = move |_| {
            expired.ask();
            Ok(())
        };
        let lease = LeaseKeeper::start(&self.store, self.ttl, release, on_expiry)?.id();
        let txn = Txn::new().if_unchanged(&self.key, seen).put_leased(&self.key, self.candidate.clone(), Some(lease));
        let taken = self.store.txn(txn, Repeat::Harmless)?;
        if !taken.succeeded {
            return Ok(None);
        }
        let fence = Fence { key: self.key.clone(), since: taken.revision, end: end.clone() };
        let no_thread =
            |error: std::io::Error| StoreError::Refused { code: super::EXHAUSTED, message: error.to_string() };
        let (store, watched) = (self.store.clone(), fence.clone());
        os::thread::spawn("term-watch", move || {
            watch_while(&store, &watched.key, &watched.end, |record| record.revision <= watched.since);
            watched.end.ask();
        })
        .map_err(no_thread)?;
        let (shutdown, end) = (shutdown.clone(), end.clone());
        os::thread::spawn("term", move || {
            shutdown.wait_either(&end);
            end.ask();
        })
        .map_err(no_thread)?;
        Ok(Some(Term {
            store: StoreClient { fence: Some(fence.clone()), ..self.store.clone() },
            fence,
            lease,
            release: release.clone(),
        }))
    }
}

/// Wait while `key` exists and `holds` is true of it, or until `shutdown`.
fn watch_while(store: &StoreClient, key: &str, shutdown: &Shutdown, holds: impl Fn(&Record) -> bool) {
    let _ = store.watch(key, shutdown).all(|event| match event {
        WatchEvent::Reset { records, .. } => records.iter().any(|record| record.key == key && holds(record)),
        WatchEvent::Changes { changes, .. } => changes.iter().all(|change| match change {
            Change::Put(record) => record.key != key || holds(record),
            Change::Deleted { key: deleted, .. } => deleted != key,
        }),
    });
}

/// The condition of every write in a term.
#[derive(Clone, Debug)]
pub(super) struct Fence {
    key: String,
    /// The revision at which the leader wrote the key.
    since: u64,
    end: Shutdown,
}

impl Fence {
    /// Run a transaction that has no effect once the term is over.
    pub(super) fn txn(&self, store: &StoreClient, txn: Txn, repeat: Repeat) -> Result<TxnReply, StoreError> {
        let request = txn.if_unchanged(&self.key, self.since).or_read(&self.key).into_request();
        let mut reply = store.call(&endpoints::TXN, &request, repeat)?;
        if !reply.succeeded {
            let holder = reply.responses.pop().and_then(|response| response.response_range?.kvs.pop());
            self.check(holder.map(Record::from).as_ref())?;
        }
        Ok(reply)
    }

    fn check(&self, holder: Option<&Record>) -> Result<(), StoreError> {
        if holder.is_some_and(|record| record.revision == self.since) {
            return Ok(());
        }
        self.end.ask();
        Err(StoreError::Deposed { key: self.key.clone() })
    }
}

impl StoreClient {
    /// Confirm that this client's term lasts, before an action outside the store, which no transaction can fence. A client without
    /// a term passes.
    ///
    /// # Errors
    /// [`StoreError::Deposed`] if the term is over.
    pub fn check_term(&self) -> Result<(), StoreError> {
        self.fence.as_ref().map_or(Ok(()), |fence| fence.check(self.get(&fence.key)?.as_ref()))
    }
}

/// One candidate's time as the leader. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Term {
    store: StoreClient,
    fence: Fence,
    lease: LeaseId,
    /// Ends the renewal of the lease.
    release: Shutdown,
}

impl Term {
    /// A client whose writes fail with [`StoreError::Deposed`] once the term is over.
    #[must_use]
    pub fn store(&self) -> &StoreClient {
        &self.store
    }

    /// Requested when the term ends. Requesting it ends the term.
    #[must_use]
    pub fn end(&self) -> &Shutdown {
        &self.fence.end
    }

    /// The revision at which the term began. A view of the store at this revision has all writes of earlier leaders.
    #[must_use]
    pub fn since(&self) -> u64 {
        self.fence.since
    }

    /// The term's lease, for keys that must not outlive it.
    #[must_use]
    pub fn lease(&self) -> LeaseId {
        self.lease
    }

    /// Fence one transaction of another client.
    #[must_use]
    pub fn guard(&self, txn: Txn) -> Txn {
        txn.if_unchanged(&self.fence.key, self.fence.since)
    }

    /// End the term, and return when the key is free.
    pub fn resign(&self) {
        self.fence.end.ask();
        self.release.ask();
        let _ = self.store.clone().retry_timeout(RESIGN_TIMEOUT).lease_revoke(self.lease);
    }
}
