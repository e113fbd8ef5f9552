//! The loop that keeps this host's keyring in step with the cluster's: it executes the steps that `core::keyring` plans.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::cell::PRESENCE;
use api::keyring::{KEYS, KEYS_TARGET, KeyRecord, KeyringRecord, RING, RING_ID};
use api::objects::{SEALS_SETTING, SETTINGS};
use api::trust::{HOSTS, HostRecord};
use containerd_lite::Agent;
use containerd_lite::secrets::{SecretError, keys_in_use, ring, ring_file};
use os::signal::Shutdown;
use rpc::Client;
use rpc::remote::Remote;
use stdx::IntoTree as _;
use store_client::{Changed, Repeat, StoreClient, Txn};
use trust::Keyring;
use types::{ApiError, Code};

use super::file::{ensure, key_ids, key_record, save};
use super::sweep::{self, Mode};
use crate::config::Config;
use crate::core::keyring::{self as decide, Member, Sealing, Step, Timers, View};
use crate::membership::members::Members;
use crate::tls::ca;

/// Interval between checks of the keyring's file, and of the store if it has changed.
const POLL: Duration = Duration::from_secs(3);

/// Poll interval during a change.
const FAST_POLL: Duration = Duration::from_millis(300);

/// Timeout for fetching keys from another host.
const KEYS_WAIT: Duration = Duration::from_secs(5);

/// The name of the keyring's warning in the host's status.
const CONDITION: &str = "keys";

pub(super) struct Keeper {
    config: Config,
    pub(super) path: PathBuf,
    pub(super) store: StoreClient,
    members: Members,
    sealing: Mutex<Sealing>,
    /// Held while keys are added to the file or deleted from it.
    file_lock: Mutex<()>,
}

impl Keeper {
    pub(super) fn new(config: &Config, members: &Members, store: &StoreClient) -> Keeper {
        Keeper {
            config: config.clone(),
            path: ring_file(&config.data_dir),
            store: store.clone(),
            members: members.clone(),
            sealing: Mutex::default(),
            file_lock: Mutex::default(),
        }
    }

    pub(super) fn ring(&self) -> Result<Keyring, SecretError> {
        ring(&self.path)
    }

    pub(super) fn lock_file(&self) -> MutexGuard<'_, ()> {
        self.file_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn sealing(&self) -> Sealing {
        self.sealing.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The record in the store, with its revision.
    pub(super) fn record(&self) -> Result<(KeyringRecord, u64), ApiError> {
        let row = RING.get(&self.store, &[RING_ID])?;
        let row = row.ok_or_else(|| ApiError::retryable(Code::Unavailable, "the cluster has no keyring yet"))?;
        Ok((row.value, row.revision))
    }

    /// Replaces the record if it is still at `revision`. Returns whether it did.
    pub(super) fn write(&self, revision: u64, record: &KeyringRecord) -> Result<bool, ApiError> {
        let txn = Txn::new().if_unchanged(&RING.key(&[RING_ID]), revision);
        Ok(self.store.txn(RING.put_in(txn, &[RING_ID], record), Repeat::Harmless)?.succeeded)
    }

    /// The changes that can call for a step.
    pub(super) fn changes(&self, shutdown: &Shutdown) -> std::io::Result<Changed> {
        self.store.changed(&[RING.prefix(), HOSTS.prefix(), PRESENCE.prefix()], shutdown)
    }

    pub(super) fn run(&self, agent: &Agent, changed: &Changed, shutdown: &Shutdown) {
        let mut timers = Timers::default();
        let mut pace = Duration::ZERO;
        // The keys that this host had when no step was left.
        let mut settled = None;
        while !shutdown.wait_for(os::clock::until_turn(pace)) {
            if !changed.take() && settled.is_some() && settled == self.ring().ok().as_ref().map(key_ids) {
                continue;
            }
            settled = None;
            pace = match self.poll(&mut timers, &mut settled, agent) {
                Ok(pace) => pace,
                Err(error) => {
                    log::debug!(error:% = format!("{error:#}"); "keyring maintenance failed; retrying");
                    FAST_POLL * 3
                }
            };
        }
    }

    /// Every host with the keys that it has reported. A standalone host is in no member list.
    pub(super) fn hosts(&self, ring: &Keyring) -> Result<Vec<Member>> {
        if self.config.port.is_none() {
            return Ok(vec![Member {
                id: self.config.host.to_string(),
                joined_ms: 0,
                keys: key_ids(ring),
                is_present: true,
            }]);
        }
        let (present, _) = PRESENCE.list(&self.store, &[])?;
        let hosts = HOSTS.list(&self.store, &[])?.0.into_iter().map(|row| Member {
            is_present: present.iter().any(|host| host.id == row.id),
            joined_ms: row.value.joined_ms,
            keys: row.value.ring.into_iter().into_set(),
            id: row.id,
        });
        Ok(hosts.collect())
    }

    /// Runs the steps that are due. Returns the delay until the next poll.
    fn poll(&self, timers: &mut Timers, settled: &mut Option<BTreeSet<String>>, agent: &Agent) -> Result<Duration> {
        let ring = self.ring();
        if let Err(error) = &ring {
            agent.set_condition(CONDITION, Some(os::text::chain(error)));
        }
        let ring = ring?;
        let record = RING.get(&self.store, &[RING_ID])?.map(|row| row.value);
        let seals = record.as_ref().is_some_and(|record| !record.seals.is_empty());
        let view = View {
            is_enabled: seals || SETTINGS.get(&self.store, &[SEALS_SETTING])?.is_some(),
            own: self.config.host.to_string(),
            held: key_ids(&ring),
            record,
            hosts: self.hosts(&ring)?,
        };
        *self.sealing.lock().unwrap_or_else(PoisonError::into_inner) = view.sealing();
        let steps = decide::plan(&view);
        if !steps.contains(&Step::Fetch) {
            agent.set_condition(CONDITION, None);
        }
        // The setting that lets the first key seal is among many others, and is not watched.
        *settled = (steps.is_empty() && seals && !view.hosts.is_empty()).then(|| view.held.clone());
        let mut pace = POLL;
        for step in steps {
            log::debug!(step:? = step; "keyring step");
            pace = pace.min(self.execute(step, &view, timers, agent)?);
        }
        Ok(if view.hosts.is_empty() { FAST_POLL } else { pace })
    }

    fn execute(&self, step: Step, view: &View, timers: &mut Timers, agent: &Agent) -> Result<Duration> {
        match step {
            Step::Create => self.create(),
            Step::Fetch => self.fetch(view, agent),
            Step::Report => self.report(view),
            Step::Activate(key) => {
                let (record, revision) = self.record()?;
                if let Some(record) = decide::activate(&record, &key)
                    && self.write(revision, &record)?
                {
                    log::info!(key; "key activated");
                }
                Ok(Duration::ZERO)
            }
            Step::Sweep => self.sweep(view, timers),
            Step::Prune => self.prune(view, timers),
        }
    }

    fn create(&self) -> Result<Duration> {
        let _lock = self.lock_file();
        ensure(&self.config)?;
        let ring = self.ring()?;
        let record =
            KeyringRecord { keys: ring.keys().iter().map(key_record).collect(), seals: String::new(), settled: false };
        // If another host was first, this key is pruned later.
        let txn = Txn::new().if_absent(&RING.key(&[RING_ID]));
        self.store.txn(RING.put_in(txn, &[RING_ID], &record), Repeat::Harmless)?;
        Ok(Duration::ZERO)
    }

    /// Fetches missing keys: this host was down when they were created, or has lost its file.
    fn fetch(&self, view: &View, agent: &Agent) -> Result<Duration> {
        let listed = || view.record.iter().flat_map(|record| &record.keys).map(|key| key.id.clone());
        let before = view.held.len();
        let mut missing: BTreeSet<String> = listed().filter(|key| !view.held.contains(key)).into_set();
        if self.config.port.is_some() {
            let connector = ca::files(&self.config).client()?.to(KEYS_TARGET);
            for gateway in self.members.gateways() {
                let client =
                    Client::remote(&Remote::new(vec![gateway.clone()], connector.clone())).timeout(Some(KEYS_WAIT));
                match client.call(&KEYS, &[], &()) {
                    Ok(given) => {
                        let _lock = self.lock_file();
                        let mut ring = self.ring()?;
                        let given = given.0.parse::<Keyring>()?;
                        ring.add(given.keys());
                        save(&self.path, &ring)?;
                        missing.retain(|key| ring.key(key).is_none());
                    }
                    Err(error) => log::debug!(gateway, error:% = os::text::chain(&error); "cannot fetch keys"),
                }
                if missing.is_empty() {
                    log::info!("this host has all keys of the cluster again");
                    return Ok(Duration::ZERO);
                }
            }
        }
        let ids = missing.into_iter().collect::<Vec<_>>().join(", ");
        agent.set_condition(
            CONDITION,
            Some(format!(
                "no reachable host has the key {ids}: config variables sealed with it cannot be read. Restore the file {} from a copy, or set them again",
                self.path.display()
            )),
        );
        Ok(if self.ring()?.keys().len() > before { Duration::ZERO } else { POLL })
    }

    fn report(&self, view: &View) -> Result<Duration> {
        let id = [self.config.host.as_str()];
        if let Some(row) = HOSTS.get(&self.store, &id)? {
            let record = HostRecord { ring: view.held.iter().cloned().collect(), ..row.value };
            let txn = Txn::new().if_unchanged(&HOSTS.key(&id), row.revision);
            self.store.txn(HOSTS.put_in(txn, &id, &record), Repeat::Harmless)?;
        }
        Ok(Duration::ZERO)
    }

    fn sweep(&self, view: &View, timers: &mut Timers) -> Result<Duration> {
        let (record, revision) = self.record()?;
        let began = os::clock::now();
        if !timers.is_sweep_due(&record, began) {
            return Ok(POLL);
        }
        let found = sweep::sweep(&self.store, &self.ring()?, &record.seals, Mode::Reseal)?;
        if timers.swept(found.changed, began, os::clock::now()) {
            let used = found.values.into_keys().into_set();
            let settled = decide::retire(&record, &used, &view.hosts, os::clock::wall().unix_millis());
            if settled != record && self.write(revision, &settled)? {
                log::info!(key = record.seals, keys = settled.keys.len(); "everything is sealed with the newest key");
            }
        } else if found.changed > 0 {
            log::info!(rows = found.changed, key = record.seals; "values resealed");
            return Ok(FAST_POLL);
        }
        Ok(POLL)
    }

    /// Deletes the retired keys that neither a job on this host nor a stored value needs.
    fn prune(&self, view: &View, timers: &mut Timers) -> Result<Duration> {
        if !timers.is_prune_due(view, os::clock::now()) {
            return Ok(POLL);
        }
        let _lock = self.lock_file();
        let (record, revision) = self.record()?;
        let mut ring = self.ring()?;
        let held: Vec<KeyRecord> = ring.keys().iter().map(key_record).collect();
        let of_jobs = keys_in_use(&self.config.data_dir).context("list the keys that this host's jobs need")?;
        let unneeded = decide::unneeded(&record, &held, &of_jobs);
        if unneeded.is_empty() {
            return Ok(POLL);
        }
        let used = sweep::sweep(&self.store, &ring, &record.seals, Mode::Count)?.values.into_keys().into_set();
        if let Some(record) = decide::reinstate(&record, &held, &used) {
            self.write(revision, &record)?;
            timers.restart_prune();
            return Ok(FAST_POLL);
        }
        ring.keep(|id| !unneeded.contains(id));
        save(&self.path, &ring)?;
        log::info!(count = unneeded.len(); "retired keys deleted");
        Ok(POLL)
    }
}
