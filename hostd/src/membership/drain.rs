//! Changes the records of hosts, and starts and stops their drains. The scheduler and the controller do the rest.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use api::cell::{CLAIMS, HOSTS, PRESENCE};
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn};
use types::host::{Host, HostState};
use types::job::Lifecycle;
use types::reservation::{Reservations, Work};
use types::{Fault, HostId};

use crate::config::Config;

/// Attempts at changing a record that others change concurrently.
const TRIES_MAX: u32 = 8;

/// The record of a host.
pub fn known(store: &StoreClient, host: &str) -> Result<Row<Host>> {
    if let Some(row) = HOSTS.get(store, &[host])? {
        return Ok(row);
    }
    let (rows, _) = HOSTS.list(store, &[])?;
    let names: Vec<&str> = rows.iter().map(|row| row.id.as_str()).collect();
    Err(Fault::HostNotFound.error(format!("there is no host {host}; the cluster has {}", names.join(", "))).into())
}

/// Changes a host's record with compare-and-swap.
pub fn change(store: &StoreClient, host: &str, act: impl Fn(&mut Host)) -> Result<Host> {
    for _ in 0..TRIES_MAX {
        let row = known(store, host)?;
        let mut value = row.value;
        act(&mut value);
        let txn = Txn::new().if_unchanged(&HOSTS.key(&[host]), row.revision);
        if store.txn(HOSTS.put_in(txn, &[host], &value), Repeat::Harmless)?.succeeded {
            return Ok(value);
        }
    }
    bail!(Fault::Conflict.error(format!("the record of {host} keeps changing")).hint("try again"))
}

/// An operator's choice outlasts a restart of the host.
fn set_state(record: &mut Host, state: HostState) {
    record.state = state;
    record.restarting = false;
}

/// The hosts other than `host` that are present and take jobs.
pub fn others_open(store: &StoreClient, host: &str) -> Result<Vec<HostId>> {
    let present: BTreeSet<String> = PRESENCE.list(store, &[])?.0.into_iter().map(|row| row.id).into_set();
    let is_open = |row: &Row<Host>| row.id != host && row.value.state == HostState::Up && present.contains(&row.id);
    Ok(HOSTS.list(store, &[])?.0.into_iter().filter(is_open).map(|row| row.value.id).collect())
}

/// Refuses a drain that could never end, because reservations keep a host's services off all others.
fn check_reservations(store: &StoreClient, host: &HostId, others: &[HostId]) -> Result<()> {
    let hosts = HOSTS.select(store, |row| Some(row.value))?;
    let reservations = Reservations::new(&hosts, &|other| others.contains(&other.id));
    for claim in CLAIMS.list(store, &[host.as_str()])?.0 {
        let spec = &claim.value.spec;
        if spec.lifecycle != Lifecycle::Batch && !others.iter().any(|other| reservations.admits(other, Work::of(spec)))
        {
            let text = format!("reservations leave {}/{} no other host than {host}", spec.app_name, spec.process_type);
            return Err(Fault::HostReserved.error(text).into());
        }
    }
    Ok(())
}

/// Marks a host as draining. Returns its id, and the hosts that take over.
pub fn start(config: &Config, store: &StoreClient, host: &str) -> Result<(HostId, Vec<HostId>)> {
    let id = known(store, host)?.value.id;
    // An absent host takes over nothing, and with all others drained not even the schedulers would run.
    let others = others_open(store, host)?;
    if others.is_empty() {
        let text = format!("there is no other host that could take the jobs of {host}");
        return Err(Fault::NoOtherHost.error(text).into());
    }
    check_reservations(store, &id, &others)?;
    if PRESENCE.get(store, &[host])?.is_some() {
        // First, since the drain stops the host's blob store.
        super::copies::spread_blobs(config, &id, &others)?;
    }
    change(store, host, |record| set_state(record, HostState::Draining))?;
    Ok((id, others))
}

/// Lets a host take jobs again.
pub fn stop(store: &StoreClient, host: &str) -> Result<()> {
    change(store, host, |record| set_state(record, HostState::Up)).map(drop)
}
