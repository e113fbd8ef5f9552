//! Evaluates the cluster's conditions and delivers their alerts, on the one host that holds the lease for it.
//!
//! This runs in the daemon so that it reports a broken controller or scheduler too.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use api::cell::HOSTS;
use api::health::{CONDITIONS, EVALUATED, LEADER, TRANSITIONS};
use api::objects::LATEST;
use api::overview::{CLUSTER_STATUS, HostClients};
use api::probes::NETWORK_CHANGES;
use containerd_lite::Agent;
use health::core::tracker::{self, Update};
use health::{History, Tables};
use os::signal::Shutdown;
use rpc_server::Service;
use stdx::IntoTree as _;
use store_client::{Election, Repeat, StoreClient, Term, Txn};
use types::HostId;

use crate::config::Config;
use crate::network::tenant::TenantNetwork;

mod probes;

/// Interval between evaluations, and the pause after one that failed.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between the records that evaluations take place.
const RECORD_INTERVAL_MS: u64 = 25_000;

/// The time for which connections to the hosts are used. A firewall that refuses new ones does not end them.
const CONNECTIONS_AGE: Duration = Duration::from_mins(2);

/// The time after which another host takes over from one that has died.
const LEASE_TTL: Duration = Duration::from_secs(8);

/// Timeout of one request to the store.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Observations that may fail in a row before another host gets the chance to lead. Alerts are delivered meanwhile.
const FAILURES_MAX: u32 = 3;

/// Conditions that are written in one transaction, with two writes each.
const UPDATES_PER_TXN: usize = 40;

/// The hosts' clients, which are replaced after [`CONNECTIONS_AGE`].
struct RenewedClients {
    clients: HostClients,
    since: stdx::Instant,
}

impl RenewedClients {
    fn new(config: &Config) -> RenewedClients {
        RenewedClients { clients: HostClients::new(&config.run_dir), since: os::clock::now() }
    }

    fn get(&mut self) -> &HostClients {
        if os::clock::now().since(self.since) >= CONNECTIONS_AGE {
            (self.clients, self.since) = (HostClients::new(self.clients.run_dir()), os::clock::now());
        }
        &self.clients
    }
}

/// Add the status of the cluster, and the changes that call for probes, to the host API.
pub(crate) fn serve(
    service: Service<Agent>,
    config: &Config,
    network: &net::Network,
    tables: &Arc<Tables>,
) -> Service<Agent> {
    let network = network.clone();
    let run_dir = config.run_dir.clone();
    let tables = Arc::clone(tables);
    service
        .on(&CLUSTER_STATUS, move |_, _, known| health::status_with(&run_dir, &tables, known))
        .on(&NETWORK_CHANGES, move |_, _, ()| Ok(network.foreign_changes().ok().flatten()))
}

/// Competes for the lease, and works while it holds it, until `shutdown`.
pub(crate) fn start(
    config: &Config,
    network: &TenantNetwork,
    store: &StoreClient,
    tables: Arc<Tables>,
    shutdown: &Shutdown,
) -> Result<()> {
    let config = config.clone();
    let network = network.clone();
    let store = store.clone().retry_timeout(STORE_TIMEOUT);
    let shutdown = shutdown.clone();
    let election = Election::new(&store, LEADER.key(&[LATEST]), LEADER.encode(&config.host), LEASE_TTL);
    os::thread::spawn("health", move || {
        while let Some(term) = election.campaign(&shutdown) {
            let ended = lead(&config, &network, &store, &tables, &term);
            term.resign();
            if let Err(error) = &ended {
                log::warn!(error:% = format!("{error:#}"); "this host does not evaluate conditions");
            }
            // Other hosts get the first chance to lead.
            shutdown.wait_for(if ended.is_ok() { RETRY_INTERVAL } else { RETRY_INTERVAL * 2 });
        }
    })?;
    Ok(())
}

/// Work until the term ends. Its watches and threads end with it.
fn lead(config: &Config, network: &TenantNetwork, unfenced: &StoreClient, tables: &Tables, term: &Term) -> Result<()> {
    log::info!("this host evaluates the cluster's conditions");
    let (store, end) = (term.store(), term.end());
    let history = History::follow(store, end)?;
    let probes = probes::start(config, store, end)?;
    let mut clients = RenewedClients::new(config);
    start_alerts(config, network, unfenced, term)?;
    let mut recorded_ms = 0;
    let mut failures = 0;
    loop {
        let mut seen = match observe(clients.get(), store, tables) {
            Ok(seen) => seen,
            Err(error) if failures == FAILURES_MAX => return Err(error),
            Err(error) => {
                log::warn!(error:% = format!("{error:#}"); "cannot observe the cluster; retrying");
                failures += 1;
                if end.wait_for(RETRY_INTERVAL) {
                    return Ok(());
                }
                continue;
            }
        };
        failures = 0;
        // A daemon that is stopping does not answer itself.
        if end.asked() {
            return Ok(());
        }
        history.complete(&mut seen);
        seen.probes.clone_from(&probes.lock().unwrap_or_else(PoisonError::into_inner));
        let stored = api::health::tracked(store)?.into_iter().map(|row| (row.condition.id.clone(), row)).into_map();
        for updates in tracker::plan(&stored, &health::core::check(&seen)).chunks(UPDATES_PER_TXN) {
            write(store, updates)?;
        }
        if seen.now_ms.abs_diff(recorded_ms) >= RECORD_INTERVAL_MS {
            EVALUATED.put(store, &[LATEST], &seen.now_ms, None)?;
            recorded_ms = seen.now_ms;
        }
        if end.wait_for(os::clock::until_turn(EVALUATION_INTERVAL)) {
            return Ok(());
        }
    }
}

fn observe(clients: &HostClients, store: &StoreClient, tables: &Tables) -> Result<health::Observation> {
    let records = store.scan(HOSTS.prefix()).keys_only().collect::<Result<Vec<_>, _>>()?;
    let ids = records.iter().filter_map(|record| HostId::parse(record.key.strip_prefix(HOSTS.prefix())?).ok());
    let seen = health::observe::<anyhow::Error>(clients, store, tables, ids.into_set())?;
    ensure!(seen.objects.is_some(), "the store has no leader");
    Ok(seen)
}

fn write(store: &StoreClient, updates: &[Update]) -> Result<()> {
    // The revision orders the outbox whatever the hosts' clocks do. Since it guards the write, a repeated request cannot add a
    // transition again after it was consumed.
    let marker = EVALUATED.key(&[LATEST]);
    let (mut txn, revision) = match store.get(&marker)? {
        Some(record) => (Txn::new().if_unchanged(&marker, record.revision), record.revision),
        None => (Txn::new().if_absent(&marker), 0),
    };
    for (number, Update { id, row, transition }) in updates.iter().enumerate() {
        txn = match row {
            Some(row) => CONDITIONS.put_in(txn, &[id], row),
            None => txn.delete(&CONDITIONS.key(&[id])),
        };
        if let Some(transition) = transition {
            log::info!(condition = id.as_str(), change:? = transition.change, evidence = transition.condition.evidence.as_str(); "a condition changed");
            txn = TRANSITIONS.put_in(txn, &[&format!("{revision:020}-{number:03}")], transition);
        }
    }
    let txn = EVALUATED.put_in(txn, &[LATEST], &os::clock::wall().unix_millis());
    ensure!(store.txn(txn, Repeat::Harmless)?.succeeded, "the conditions changed during their evaluation");
    Ok(())
}

fn start_alerts(config: &Config, network: &TenantNetwork, store: &StoreClient, term: &Term) -> Result<()> {
    let config = config.clone();
    let network = network.clone();
    let store = store.clone();
    let term = term.clone();
    os::thread::spawn("alerts", move || {
        crate::alerts::run(&config, &store, &network, &term);
        // Conditions without alerts would look like a working monitor.
        term.end().ask();
    })?;
    Ok(())
}
