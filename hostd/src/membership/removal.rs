//! Shuts down a host that was removed from its cluster, since other hosts have taken over its jobs. The host learns of its removal
//! from the store, even if it was off at the time, and a marker file keeps it from starting again.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use api::trust::HOSTS;
use containerd_lite::Agent;
use os::file::Durability;
use os::signal::Shutdown;
use store_client::{Repeat, StoreClient, Txn};
use types::{ApiError, Fault};

use crate::config::Config;
use crate::membership::members::Members;
use crate::tls::ca;

/// Interval between checks of the roster.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Interval between reads of the store while the roster lists this host. A member that is removed may never see its row deleted.
const READ_INTERVAL: Duration = Duration::from_secs(14);

const REMOVED: &str = "this host was removed from its cluster";

fn mark(config: &Config) -> PathBuf {
    config.data_dir.join("removed")
}

/// Fails if this host was removed.
pub fn check(config: &Config) -> Result<()> {
    if mark(config).exists() {
        return Err(error(&std::fs::read_to_string(mark(config)).unwrap_or_default()).into());
    }
    Ok(())
}

/// The error for this host's removal. `reason` is empty after `host remove`, and otherwise names a recovery.
pub(crate) fn error(reason: &str) -> ApiError {
    if reason.is_empty() {
        return Fault::HostRemoved.error(REMOVED);
    }
    Fault::HostRemoved.error(format!("{REMOVED}: {reason}")).hint(
        "its data is untouched: copy the volumes that you need from its data directory. To rejoin: `slipway host stop \
         --purge`, then `slipway join TOKEN@ADDRESS`",
    )
}

/// Writes the marker file, unless it exists.
pub(crate) fn note(config: &Config) {
    if !mark(config).exists() {
        note_because(config, "");
    }
}

/// Writes the marker file with the reason that [`check`] reports.
pub(crate) fn note_because(config: &Config, reason: &str) {
    log::error!("{}; stopping all jobs", error(reason).message);
    if let Err(error) = os::file::replace(&mark(config), reason.as_bytes(), 0o600, Durability::Synced) {
        log::error!(error:% = os::text::chain(&error); "cannot record the removal of this host");
    }
}

/// Stops all jobs, if the agent has started, and then the daemon.
pub(crate) fn stop(agent: Option<&Agent>, shutdown: &Shutdown) {
    if let Some(Err(error)) = agent.map(|agent| agent.stop_all(&mut |step| log::info!("{step}"))) {
        log::error!(error:% = os::text::chain(&error); "cannot stop all jobs of this host");
    }
    shutdown.ask();
}

/// Whether an external store says that this machine is no member, because its name is gone or has another key. The built-in store
/// refuses such a machine itself.
pub(crate) fn is_removed_from_etcd(config: &Config, store: &StoreClient) -> bool {
    if config.store.is_none() || config.port.is_none() {
        return false;
    }
    let Ok(Some(own)) = ca::registered_key(config) else { return false };
    match HOSTS.get(store, &[config.host.as_str()]) {
        Ok(row) => row.is_none_or(|row| !row.value.key.is_empty() && !row.value.key.eq_ignore_ascii_case(&own)),
        Err(_) => false,
    }
}

/// Deletes the record that a removed host has written while it could not know of its removal.
fn withdraw(config: &Config, store: &StoreClient) {
    let id = [config.host.as_str()];
    let txn = Txn::new().if_absent(&HOSTS.key(&id)).delete(&api::cell::HOSTS.key(&id));
    if let Err(error) = store.txn(txn, Repeat::Harmless) {
        log::warn!(error:% = os::text::chain(&error); "cannot delete the record of this host");
    }
}

/// Stops all jobs and the daemon once this host is removed.
pub(crate) fn watch(config: &Config, members: &Members, store: &StoreClient, agent: &Agent, shutdown: &Shutdown) {
    let own = config.host.as_str();
    let mut read_at = os::clock::now();
    while !shutdown.wait_for(os::clock::until_turn(CHECK_INTERVAL)) {
        if os::clock::now() < read_at && members.lists(&config.host) {
            continue;
        }
        let is_gone = match HOSTS.get(store, &[own]) {
            Ok(row) => {
                read_at = os::clock::now().after(READ_INTERVAL);
                members.is_removed(row.is_some()) || is_removed_from_etcd(config, store)
            }
            Err(error) => error.is_removed(),
        };
        if !is_gone {
            continue;
        }
        note(config);
        if config.store.is_some() {
            withdraw(config, store);
        }
        stop(Some(agent), shutdown);
    }
}
