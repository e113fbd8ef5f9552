//! The entry point of visitors. Each host decides whether it takes them, and keeps a row in [`LIVE`] while it does. The name servers,
//! the operator's hook and the routers' readiness path all follow those rows.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use api::cell::{HOSTS, PRESENCE};
use api::discovery::OBSERVERS;
use api::entry::{LIVE, Live};
use containerd_lite::Agent;
use os::signal::Shutdown;
use store_client::{Pending, Repeat, StoreClient, Txn};
use types::host::HostState;

use crate::config::Config;

pub(crate) mod check;
mod cut_off;
mod hook;
pub(crate) mod names;

/// Interval between looks for the hook's file.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after the store has failed.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// This host's public addresses: the configured ones, and for another IP version that of its interfaces.
///
/// # Errors
/// If the interfaces cannot be listed.
pub fn public_addresses(config: &Config) -> Result<Vec<IpAddr>> {
    let advertised = if let IpAddr::V4(address) = config.reached_at()? { Some(address) } else { None };
    let uplink = net::uplink_address()?;
    let others = net::own_addresses(&crate::bootstrap::bridge(config))?;
    let own = Vec::from_iter(advertised.into_iter().chain(uplink).chain(others));
    // The file is absent where IPv6 is turned off.
    let mut found =
        crate::core::entry::public_addresses(&own, &std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default());
    // Without a default route, nobody outside gets a response from the IPv4 address.
    if uplink.is_none() && found.iter().any(IpAddr::is_ipv6) {
        found.retain(IpAddr::is_ipv6);
    }
    found.retain(|own| config.public_addresses.iter().all(|given| given.is_ipv4() != own.is_ipv4()));
    found.extend(&config.public_addresses);
    found.sort();
    Ok(found)
}

/// Keeps this host's row, and runs the hook when it is this host's turn, until `shutdown`.
pub(crate) fn follow(config: &Config, agent: &Agent, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let id = [config.host.as_str()];
    let routers = OBSERVERS.key(&[&format!("{}-", config.host)]);
    let changed = store.changed_for("readiness", &[&HOSTS.key(&id), &PRESENCE.key(&id), &routers], shutdown)?;
    hook::start(config, agent, store, shutdown)?;
    let (config, store, shutdown) = (config.clone(), store.clone(), shutdown.clone());
    os::thread::spawn("entry", move || {
        let (mut written, mut had_hook, mut is_due) = (None, false, false);
        let mut pending = Pending::default();
        loop {
            is_due |= changed.wait(if is_due { RETRY_DELAY } else { IDLE_INTERVAL });
            let live = Live { has_hook: hook::path(&config).exists() };
            if shutdown.asked() {
                return;
            }
            if is_due | (std::mem::replace(&mut had_hook, live.has_hook) != live.has_hook) {
                pending.merge(changed.pending());
                let updated = update(&config, &store, &routers, live, &mut written);
                is_due = updated
                    .inspect_err(
                        |error| log::debug!(error:% = format!("{error:#}"); "readiness not recorded; retrying"),
                    )
                    .is_err();
            }
            if !is_due {
                pending.clear();
            }
        }
    })?;
    Ok(())
}

/// The revision of the host's presence, whose lease holds the row, and the row.
type Written = (u64, Option<Live>);

fn update(
    config: &Config,
    store: &StoreClient,
    routers: &str,
    live: Live,
    written: &mut Option<Written>,
) -> Result<()> {
    let id = [config.host.as_str()];
    // A router reports often, so these reads stay on this host.
    let local = store.clone().stale();
    let Some(presence) = PRESENCE.get(&local, &id)? else { return Ok(()) };
    let is_up = HOSTS.get(&local, &id)?.is_some_and(|row| row.value.state == HostState::Up);
    let observers = OBSERVERS.rows(local.scan(routers)).collect::<Result<Vec<_>, _>>()?;
    let wanted = (presence.revision, (is_up && observers.iter().any(|row| row.value.seen > 0)).then_some(live));
    if *written == Some(wanted) {
        return Ok(());
    }
    let (presence_key, key) = (PRESENCE.key(&id), LIVE.key(&id));
    let txn = Txn::new().if_unchanged(&presence_key, presence.revision);
    let txn = match wanted.1 {
        Some(live) => txn.put_leased(&key, LIVE.encode(&live), store.lease_of(&presence_key)?),
        None => txn.delete(&key),
    };
    let outcome = store.txn(txn, Repeat::Harmless)?;
    ensure!(outcome.succeeded, "the host's presence has changed");
    store.note_derived(outcome.revision);
    *written = Some(wanted);
    Ok(())
}
