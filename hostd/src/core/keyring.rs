//! Decides each host's next step in creating, rotating and retiring the keyring's keys.
//!
//! A rotation adds a key to the record in the store. Every host fetches the key and reports that it holds it. The leader then
//! activates it, reseals all stored values, and drops unused keys from the record. Each host finally deletes them from its file.

use std::collections::BTreeSet;
use std::time::Duration;

use api::keyring::{KeyRecord, KeyringRecord, ROUTERS};
use stdx::Instant;
use stdx::IntoTree as _;
use types::ApiError;

use super::membership::leader;

/// Time for which sweeps must find nothing to reseal before keys are retired: a write may be based on an earlier read.
const SETTLE_TIME: Duration = Duration::from_secs(20);

/// Interval between sweeps of a settled keyring that still has values it cannot open: their key may have been restored.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Age at which a pending key that no present host holds counts as lost with the host that created it.
const LOST_AFTER_MS: u64 = 60_000;

/// Time for which a retired key stays in the file: a value sealed with it may still be on its way into the store.
const DELETE_DELAY: Duration = Duration::from_secs(30);

/// The owner for which the keys of the cluster itself are sealed. Stored values depend on this text.
pub(crate) const CLUSTER_OWNER: &str = "the cluster itself";

/// A host of the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) joined_ms: u64,
    /// The keys that it has reported holding.
    pub(crate) keys: BTreeSet<String>,
    pub(crate) is_present: bool,
}

/// One host's view of the keyring.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// This host's id.
    pub(crate) own: String,
    /// The keys in its file.
    pub(crate) held: BTreeSet<String>,
    /// The record in the store, once there is one.
    pub(crate) record: Option<KeyringRecord>,
    pub(crate) hosts: Vec<Member>,
    /// Whether the running controller can open sealed values.
    pub(crate) is_enabled: bool,
}

/// One action. Repeating it, or running it on two hosts at once, is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Create the record of a cluster that has none.
    Create,
    /// Request missing keys from other hosts.
    Fetch,
    /// Publish the ids of this host's keys.
    Report,
    /// Make this the key that seals.
    Activate(String),
    /// Reseal values that are plain or sealed with another key, and retire unused keys.
    Sweep,
    /// Delete retired keys from the file, once no job on this host needs them.
    Prune,
}

/// The key for new values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Sealing {
    /// Not read yet, or about to be decided.
    #[default]
    Unknown,
    /// None: hosts of an older version could not open sealed values.
    Nothing,
    /// This key.
    With(String),
}

impl View {
    fn leads(&self) -> bool {
        let present = self.hosts.iter().filter(|host| host.is_present);
        leader(present.map(|host| (host.joined_ms, host.id.as_str()))) == Some(self.own.as_str())
    }

    /// Whether every host that starts jobs could open values sealed with `key`. The first key also waits for absent hosts, which may
    /// return with a version that cannot open any. Later keys do not, since a returning host fetches the keys it lacks.
    fn is_everywhere(&self, key: &str, is_first: bool) -> bool {
        self.held.contains(key)
            && self.hosts.iter().filter(|host| is_first || host.is_present).all(|host| host.keys.contains(key))
    }

    pub(crate) fn sealing(&self) -> Sealing {
        match &self.record {
            Some(record) if !record.seals.is_empty() => Sealing::With(record.seals.clone()),
            // This host is about to report its keys; another host that reports none is of an older version.
            _ if self.hosts.iter().any(|host| host.keys.is_empty() && host.id != self.own) => Sealing::Nothing,
            _ => Sealing::Unknown,
        }
    }

    /// Keys in this host's file that the record does not list.
    fn retired(&self) -> BTreeSet<String> {
        let is_listed = |id: &str| self.record.as_ref().is_some_and(|record| lists(record, id));
        self.held.iter().filter(|id| !is_listed(id)).cloned().into_set()
    }
}

fn lists(record: &KeyringRecord, id: &str) -> bool {
    record.keys.iter().any(|key| key.id == id)
}

/// The keys created after the active one.
fn pending(record: &KeyringRecord) -> impl DoubleEndedIterator<Item = &str> {
    let at = record.keys.iter().position(|key| key.id == record.seals).map_or(0, |at| at + 1);
    record.keys[at..].iter().map(|key| key.id.as_str())
}

/// The steps that are due, in order.
pub(crate) fn plan(view: &View) -> Vec<Step> {
    // A host that is not in the member list yet changes nothing.
    let Some(own) = view.hosts.iter().find(|host| host.id == view.own) else { return Vec::new() };
    let Some(record) = &view.record else { return vec![Step::Create] };
    let mut steps = Vec::new();
    if record.keys.iter().any(|key| !view.held.contains(&key.id)) {
        steps.push(Step::Fetch);
    }
    if own.keys != view.held {
        steps.push(Step::Report);
    }
    if view.leads() {
        let is_first = record.seals.is_empty();
        let may_activate = view.is_enabled || !is_first;
        match pending(record).rev().find(|key| may_activate && view.is_everywhere(key, is_first)) {
            Some(key) => steps.push(Step::Activate(key.to_owned())),
            None if view.held.contains(&record.seals) && (!record.settled || record.keys.len() > 1) => {
                steps.push(Step::Sweep);
            }
            None => {}
        }
    }
    if !view.retired().is_empty() {
        steps.push(Step::Prune);
    }
    steps
}

/// The record with `new` added, or `None` if this host holds a pending key: that rotation is still in progress.
pub(crate) fn rotate(record: &KeyringRecord, held: &BTreeSet<String>, new: KeyRecord) -> Option<KeyringRecord> {
    if pending(record).any(|key| held.contains(key)) {
        return None;
    }
    let keys = record.keys.iter().cloned().chain([new]).collect();
    Some(KeyringRecord { keys, settled: false, ..record.clone() })
}

/// The record with `key` active, or `None` if it is not pending: another leader may have superseded or retired it since the plan.
pub(crate) fn activate(record: &KeyringRecord, key: &str) -> Option<KeyringRecord> {
    pending(record).any(|id| id == key).then(|| KeyringRecord {
        seals: key.to_owned(),
        settled: false,
        ..record.clone()
    })
}

/// The record after a complete sweep, without the keys that nothing needs. `used` are the keys of stored values. A pending key stays
/// while a present host holds it, or while it is too new to have been reported.
pub(crate) fn retire(record: &KeyringRecord, used: &BTreeSet<String>, hosts: &[Member], now_ms: u64) -> KeyringRecord {
    let is_held = |id: &String| hosts.iter().any(|host| host.is_present && host.keys.contains(id));
    let is_needed = |key: &&KeyRecord| {
        let is_new = key.created_ms > now_ms.saturating_sub(LOST_AFTER_MS);
        let is_coming = pending(record).any(|id| id == key.id) && (is_new || is_held(&key.id));
        key.id == record.seals || used.contains(&key.id) || is_coming
    };
    KeyringRecord { keys: record.keys.iter().filter(is_needed).cloned().collect(), settled: true, ..record.clone() }
}

/// The keys in this host's file that neither the record nor a job on this host needs.
pub(crate) fn unneeded(record: &KeyringRecord, held: &[KeyRecord], of_jobs: &BTreeSet<String>) -> BTreeSet<String> {
    held.iter().map(|key| &key.id).filter(|id| !lists(record, id) && !of_jobs.contains(*id)).cloned().into_set()
}

/// The record with retired keys listed again, if a late write stored a value sealed with one; otherwise `None`, and unneeded keys may
/// be deleted. They go before the active key, so that none is activated again.
pub(crate) fn reinstate(record: &KeyringRecord, held: &[KeyRecord], used: &BTreeSet<String>) -> Option<KeyringRecord> {
    let mut late = held.iter().filter(|key| !lists(record, &key.id) && used.contains(&key.id)).peekable();
    late.peek()?;
    Some(KeyringRecord { keys: late.chain(&record.keys).cloned().collect(), settled: false, ..record.clone() })
}

/// Checks an owner for which the controller opens values: an app, a resource, the routers or the backups. The owner of the cluster's own keys is
/// not a valid id, so the controller can never open those.
pub(crate) fn open_owner(owner: &str) -> Result<&str, ApiError> {
    match types::AppId::parse(owner) {
        Err(error) if ![ROUTERS, api::backup_tables::OWNER].contains(&owner) => {
            Err(ApiError::invalid("owner", error.rule))
        }
        _ => Ok(owner),
    }
}

/// Checks an owner for which the controller seals values. It also seals the key of an ACME binding, which it cannot open again.
pub(crate) fn seal_owner(owner: &str) -> Result<&str, ApiError> {
    if owner == api::acme::OWNER { Ok(owner) } else { open_owner(owner) }
}

/// The delays before keys are retired and deleted.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// The active key that `last_sweep` and `clean_since` refer to.
    key: String,
    last_sweep: Option<Instant>,
    /// The first of an unbroken series of sweeps that changed nothing.
    clean_since: Option<Instant>,
    /// The retired keys in this host's file, and the time since which that set is unchanged.
    retired: Option<(BTreeSet<String>, Instant)>,
}

impl Timers {
    /// Whether to sweep now. A new active key restarts the settling.
    pub(crate) fn is_sweep_due(&mut self, record: &KeyringRecord, now: Instant) -> bool {
        if self.key != record.seals {
            *self = Timers { key: record.seals.clone(), retired: self.retired.take(), ..Timers::default() };
        }
        let interval = if record.settled { RETRY_INTERVAL } else { SETTLE_TIME / 4 };
        self.last_sweep.is_none_or(|last| now >= last.after(interval))
    }

    /// Records a sweep that rewrote `changed` rows. Returns whether keys may be retired.
    pub(crate) fn swept(&mut self, changed: u64, began: Instant, ended: Instant) -> bool {
        self.last_sweep = Some(ended);
        if changed > 0 {
            self.clean_since = None;
            return false;
        }
        began.since(*self.clean_since.get_or_insert(began)) >= SETTLE_TIME
    }

    /// Whether this host's retired keys have waited long enough to be deleted.
    pub(crate) fn is_prune_due(&mut self, view: &View, now: Instant) -> bool {
        let retired = view.retired();
        match &self.retired {
            Some((keys, since)) if *keys == retired => now.since(*since) >= DELETE_DELAY,
            _ => {
                self.retired = Some((retired, now));
                false
            }
        }
    }

    /// Restarts the delay before deletion, after keys were reinstated.
    pub(crate) fn restart_prune(&mut self) {
        self.retired = None;
    }
}

#[cfg(test)]
mod tests;
