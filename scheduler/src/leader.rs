//! Leader election: one key under a lease. Its holder commits, and the other schedulers only watch.

use host_api::cell::{LEADERS, Leader};
use host_types::JobId;
use store_client::{Change, LeaseId, Record, Repeat, StoreClient, StoreError, Txn};

/// The leader key as last seen in the store, and whether this process holds it.
#[derive(Debug)]
pub(crate) struct Leadership {
    name: String,
    job: JobId,
    key: String,
    /// The last known leader, and the revision at which it took the key.
    holder: Option<(JobId, u64)>,
    /// The revision at which this process took the key.
    taken: Option<u64>,
}

impl Leadership {
    pub(crate) fn new(name: &str, job: &JobId) -> Leadership {
        Leadership { name: name.to_owned(), job: job.clone(), key: LEADERS.key(&[name]), holder: None, taken: None }
    }

    /// Replace the state after a watch reset.
    pub(crate) fn reset(&mut self, records: &[Record]) {
        self.holder = None;
        records.iter().for_each(|record| self.see(record));
    }

    pub(crate) fn hear(&mut self, change: &Change) {
        match change {
            Change::Put(record) => self.see(record),
            Change::Deleted { key, .. } if *key == self.key => self.holder = None,
            Change::Deleted { .. } => {}
        }
    }

    fn see(&mut self, record: &Record) {
        if record.key == self.key {
            self.holder = LEADERS.decode(record).ok().map(|row| (row.value.job, row.revision));
        }
    }

    /// The revision at which this process became leader, while it still leads.
    pub(crate) fn since(&self) -> Option<u64> {
        let (_, revision) = self.holder.as_ref()?;
        self.taken.filter(|taken| taken == revision)
    }

    /// Take the key if it is free or was held by an earlier run of this job, which has ended because a host runs a job
    /// only once at a time. Returns whether this process leads.
    pub(crate) fn claim(&mut self, store: &StoreClient, lease: LeaseId) -> Result<bool, StoreError> {
        if self.since().is_some() {
            return Ok(true);
        }
        let free = match &self.holder {
            None => 0,
            Some((job, revision)) if *job == self.job => *revision,
            Some(_) => return Ok(false),
        };
        let leader = Leader { job: self.job.clone() };
        let txn = Txn::new().if_unchanged(&self.key, free).put_leased(&self.key, LEADERS.encode(&leader), Some(lease));
        let outcome = store.txn(txn, Repeat::Harmless)?;
        if outcome.succeeded {
            log::info!(scheduler:% = self.name, revision = outcome.revision; "became the leader");
            self.taken = Some(outcome.revision);
            self.holder = Some((self.job.clone(), outcome.revision));
        }
        Ok(outcome.succeeded)
    }

    /// Whether another scheduler holds the key.
    pub(crate) fn is_taken(&self) -> bool {
        self.holder.as_ref().is_some_and(|(job, _)| *job != self.job)
    }

    /// Free the key if this process holds it.
    pub(crate) fn resign(&mut self, store: &StoreClient) -> Result<(), StoreError> {
        if let Some(since) = self.since() {
            store.txn(Txn::new().if_unchanged(&self.key, since).delete(&self.key), Repeat::Harmless)?;
            log::info!(scheduler:% = self.name; "resigned, because this host is unfit");
            self.taken = None;
        }
        Ok(())
    }

    /// Lead without a store.
    #[cfg(test)]
    pub(crate) fn assume(&mut self, revision: u64) {
        self.taken = Some(revision);
        self.holder = Some((self.job.clone(), revision));
    }

    /// The lease is gone, and the key with it.
    pub(crate) fn lose(&mut self) {
        self.taken = None;
    }
}
