//! Keeps the host's leases from expiring while its daemon restarts.
//!
//! The presence of the host, its instances and its datastore members are held by leases of a few seconds, which only the daemon
//! renews. Their expiry takes the host's jobs out of DNS and the routers, replaces them, and fails databases over. So before a
//! planned exit, their keys move to one longer lease. The next daemon writes all of them again under its own leases, and if none
//! comes, they expire that much later.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::cell::PRESENCE;
use api::datastore::LIVE_MEMBERS;
use api::discovery::INSTANCES;
use stdx::IntoTree as _;
use store_client::{LeaseId, Record, Repeat, StoreClient, Txn};
use types::HostId;

use crate::config::Config;

/// The resolver's port on the gateway of jobs.
pub(crate) const DNS_PORT: u16 = 53;

/// The time that a restart may take. It also delays the failover if the host dies at that very moment.
const RESTART_TTL: Duration = Duration::from_secs(15);

/// Timeout of each call to the store. Without a quorum no lease expires, and the exit must not wait for one.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// Keys that are moved in one transaction. The store allows 128 operations.
const KEYS_PER_TXN: usize = 100;

/// The state of the daemon whose leases are extended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Daemon {
    /// It has stopped serving, and is about to exit.
    Exiting,
    /// It is about to be stopped by another program, which may fail to do so.
    Running,
}

/// Prepares a daemon of an earlier version for its restart, which must follow at once. Does nothing for a daemon that prepares
/// its own exit.
///
/// # Errors
/// If the kernel or the store rejects a change. The restart is still safe for data, but requests may fail during it.
pub fn prepare(config: &Config) -> Result<()> {
    let silenced = net::silence_resolver(&crate::bootstrap::bridge(config), &config.instance, DNS_PORT);
    if silenced.context("make DNS queries wait")? {
        extend_own_leases(config, Daemon::Running).context("extend the host's leases")?;
    }
    Ok(())
}

/// Prepares this daemon's exit. Call it after the member API has stopped, and before the store does.
pub(crate) fn before_exit(config: &Config) {
    if let Err(error) = extend_own_leases(config, Daemon::Exiting) {
        log::warn!(error:% = format!("{error:#}"); "leases not extended: a slow restart counts as the loss of this host");
    }
}

fn extend_own_leases(config: &Config, daemon: Daemon) -> Result<()> {
    // The store of a standalone host stops with its daemon, and starts all leases again.
    let is_standalone = config.port.is_none() && config.store.is_none();
    let has_leader = || api::overview::store(&config.run_dir).is_ok_and(|store| store.leader.is_some());
    if is_standalone || !containerd_lite::has_running_jobs(&config.data_dir) || !has_leader() {
        return Ok(());
    }
    let store = StoreClient::new(&api::paths::store_socket(&config.run_dir)).retry_timeout(STORE_TIMEOUT);
    extend_leases(&store, &config.host, daemon)
}

fn extend_leases(store: &StoreClient, host: &HostId, daemon: Daemon) -> Result<()> {
    let is_own =
        |record: &Record| INSTANCES.decode(record).is_ok_and(|row| row.value.job.host().as_ref() == Some(host));
    let instances = store.select(INSTANCES.prefix(), |record| Ok(Some(record).filter(is_own)))?.0.into_iter();
    let presence = store.get(&PRESENCE.key(&[host.as_str()]))?;
    let mut records: BTreeMap<String, Record> =
        instances.chain(presence).map(|record| (record.key.clone(), record)).into_map();
    let mut leases = Vec::new();
    // The members of datastores are found through their instances, which share their lease.
    while let Some(key) = records.keys().next().cloned() {
        if let Some(lease) = store.lease_of(&key)? {
            let info = store.lease_info(lease)?;
            let mut held = Vec::new();
            for key in &info.keys {
                held.extend(records.remove(key).map_or_else(|| store.get(key), |record| Ok(Some(record)))?);
            }
            leases.extend((info.ttl < RESTART_TTL).then_some((lease, held)));
        }
        records.remove(&key);
    }
    let longer = store.lease_grant(RESTART_TTL)?;
    let mut outcome = Ok(());
    for (lease, held) in leases {
        outcome = outcome.and(move_keys(store, &held, longer));
        // An owner that can still renew its lease would leave its keys to expire. Without the lease, it writes them again.
        if daemon == Daemon::Running || held.iter().any(|record| record.key.starts_with(LIVE_MEMBERS.prefix())) {
            let is_moved = |record: &Record| store.lease_of(&record.key).is_ok_and(|now| now == Some(longer));
            if held.iter().any(is_moved) {
                store.lease_revoke(lease)?;
            }
        }
    }
    outcome
}

/// Puts the records under `lease`, unless they have changed.
fn move_keys(store: &StoreClient, records: &[Record], lease: LeaseId) -> Result<()> {
    for part in records.chunks(KEYS_PER_TXN) {
        let txn = part.iter().fold(Txn::new(), |txn, record| {
            txn.if_unchanged(&record.key, record.revision).put_leased(&record.key, record.value.clone(), Some(lease))
        });
        ensure!(store.txn(txn, Repeat::Harmless)?.succeeded, "a key changed while its lease was extended");
    }
    Ok(())
}

#[cfg(test)]
mod tests;
