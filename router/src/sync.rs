//! Syncs routes and instances from the store to the workers, and reports the workers' progress and load to the store.
//!
//! A router registers as an observer before it reads the instances, and accepts connections only after that. No instance is
//! therefore stopped while a newly started router still sends requests to it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use api::discovery::{
    BLOCKED, INSTANCES, InstanceState, LOADS, OBSERVERS, Observer, SERVICES, SHARES, WANTED, observer_interval,
};
use api::objects::ROUTES;
use api::router::{PROXIES, TIMEOUTS, TIMEOUTS_ROW, VISITORS};
use os::signal::Shutdown;
use os::text::chain;
use router_core::{Change, Instance, Logins, Progress};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::Instant;
use store_client::table::{Row, RowChange, Table, TableEvent, TableWatch};
use store_client::{LeaseId, LeaseKeeper, Repeat, StoreClient, StoreError, Txn};
use types::host::STORE_FORMAT;
use types::route::{Route, TrustedProxies};
use types::{HostId, RouteId, ServiceName};

use crate::limits::{DRAIN_DEFAULT, LOADS_GAP, LOADS_RETRY, OBSERVER_TTL, REPORT_GAP, TXN_OPS_MAX};
use crate::loads::Loads;
use crate::{Engine, Options, RunError};

/// The threads that keep the workers and the store in step.
pub(crate) struct Sync {
    threads: Vec<JoinHandle<()>>,
}

impl Sync {
    /// Wait for the threads to see the shutdown.
    pub(crate) fn finish(self) {
        for thread in self.threads {
            // A panic aborts the program, so there is no failed thread to report.
            let _ = thread.join();
        }
    }
}

/// State of a thread that watches a table.
struct Follower {
    name: &'static str,
    store: StoreClient,
    engine: Arc<Engine>,
    shutdown: Shutdown,
    host: Option<HostId>,
    /// The proxies that the router's flags name.
    own_proxies: TrustedProxies,
    /// Whether the workers have received the initial listing.
    has_listed: Arc<AtomicBool>,
}

impl Follower {
    /// The barrier covers every table.
    fn watch<T: Serialize + DeserializeOwned + Send + 'static>(&self, table: &Table<T>) -> TableWatch<T> {
        table.watch(&self.store, &[], &self.shutdown).acknowledged(self.name)
    }

    fn listed(&self) {
        if !self.has_listed.swap(true, Ordering::AcqRel) {
            self.engine.signal_progress();
        }
    }
}

type Follow = fn(&Follower);

/// The watch threads, with their names.
const TABLES: [(&str, Follow); 11] = [
    ("routes", follow_routes),
    ("instances", follow_instances),
    ("formations", follow_wanted),
    ("shares", follow_shares),
    ("leaders", follow_leaders),
    ("timeouts", follow_timeouts),
    ("blocked", follow_blocked),
    ("readiness", follow_readiness),
    ("logins", follow_logins),
    ("visitors", follow_visitors),
    ("proxies", follow_proxies),
];

/// Watches the store, and starts accepting clients once all tables are loaded.
pub(crate) fn start(
    engine: &Arc<Engine>,
    store: &StoreClient,
    options: &Options,
    shutdown: &Shutdown,
) -> Result<Sync, RunError> {
    let spawn = |what: &'static str, body: Box<dyn FnOnce() + Send>| {
        os::thread::spawn(what, body).map_err(|source| RunError::Thread { what, source })
    };
    let (mut threads, mut begin, mut listed) = (Vec::new(), Vec::new(), Vec::new());
    for (what, follow) in TABLES {
        let follower = Follower {
            name: what,
            store: store.clone(),
            engine: Arc::clone(engine),
            shutdown: shutdown.clone(),
            host: options.job.host(),
            own_proxies: options.settings.trusted_proxies(),
            has_listed: Arc::default(),
        };
        listed.push(Arc::clone(&follower.has_listed));
        let (go, gone) = sync_channel::<()>(1);
        begin.push(go);
        // The channel closes without a message if the shutdown came first.
        threads.push(spawn(what, Box::new(move || gone.recv().into_iter().for_each(|()| follow(&follower))))?);
    }
    if let Some(progress_changed) = engine.take_progress_signal() {
        let (engine, shutdown, id) = (Arc::clone(engine), shutdown.clone(), options.job.to_string());
        let reporter = Reporter {
            store: store.clone(),
            engine,
            id,
            shutdown,
            listed,
            loads: Loads::default(),
            observers: (0, Instant::START),
        };
        threads.push(spawn("observer", Box::new(move || reporter.run(&progress_changed, begin)))?);
    }
    Ok(Sync { threads })
}

fn follow_routes(follower: &Follower) {
    for event in follower.watch(&ROUTES) {
        let engine = &follower.engine;
        match event {
            TableEvent::Reset { rows, .. } => engine.list_routes(rows.into_values().map(|row| row.value).collect()),
            TableEvent::Changes { changes, .. } => engine.apply(changes.into_iter().filter_map(route_change).collect()),
        }
        follower.listed();
    }
}

/// Watches the services that should have instances, to distinguish a starting or sleeping app from one scaled to zero.
fn follow_wanted(follower: &Follower) {
    let mut wanted = BTreeMap::new();
    for event in follower.watch(&WANTED) {
        event.apply(&mut wanted);
        follower.engine.want(wanted.values().flat_map(|row| row.value.iter().cloned()).collect());
        follower.listed();
    }
}

fn follow_blocked(follower: &Follower) {
    let mut blocked = BTreeMap::new();
    for event in follower.watch(&BLOCKED) {
        event.apply(&mut blocked);
        follower
            .engine
            .apply(vec![Change::Blocked(blocked.keys().filter_map(|name| ServiceName::parse(name).ok()).collect())]);
        follower.listed();
    }
}

fn follow_readiness(follower: &Follower) {
    let mut live = BTreeMap::new();
    for event in follower.watch(&api::entry::LIVE) {
        event.apply(&mut live);
        let is_ready = follower.host.as_ref().is_some_and(|host| live.contains_key(host.as_str()));
        follower
            .engine
            .apply(vec![Change::Ready(is_ready), Change::LiveHosts(Arc::new(live.keys().cloned().collect()))]);
        follower.listed();
    }
}

fn follow_logins(follower: &Follower) {
    let mut rows = BTreeMap::new();
    for event in follower.watch(&api::dashboard::LOGINS) {
        event.apply(&mut rows);
        let mut entropy = [0; 32];
        os::entropy::fill(&mut entropy);
        let logins = Logins::new(rows.values().map(|row| row.value.clone()), entropy);
        follower.engine.apply(vec![Change::Logins(Arc::new(logins))]);
        follower.listed();
    }
}

fn follow_visitors(follower: &Follower) {
    let mut rows = BTreeMap::new();
    for event in follower.watch(&VISITORS) {
        event.apply(&mut rows);
        let apps = rows.values().map(|row| (row.id.clone(), row.value.clone())).collect();
        follower.engine.apply(vec![Change::Audience(Arc::new(apps))]);
        follower.listed();
    }
}

fn follow_proxies(follower: &Follower) {
    let mut rows = BTreeMap::new();
    for event in follower.watch(&PROXIES) {
        event.apply(&mut rows);
        follower.engine.set_proxies(rows.get(TIMEOUTS_ROW).map_or(&follower.own_proxies, |row| &row.value));
        follower.listed();
    }
}

fn follow_shares(follower: &Follower) {
    let mut shares = BTreeMap::new();
    for event in follower.watch(&SHARES) {
        event.apply(&mut shares);
        let named = shares.values().filter_map(|row| Some((ServiceName::parse(&row.id).ok()?, row.value.clone())));
        follower.engine.share(named.collect());
        follower.listed();
    }
}

fn follow_leaders(follower: &Follower) {
    let mut services = BTreeMap::new();
    for event in follower.watch(&SERVICES) {
        event.apply(&mut services);
        let chosen = services
            .values()
            .filter_map(|row| Some((ServiceName::parse(&row.id).ok()?, row.value.leader.as_ref()?.to_string())));
        follower.engine.apply(vec![Change::Leaders(chosen.collect())]);
        follower.listed();
    }
}

fn follow_timeouts(follower: &Follower) {
    let mut rows = BTreeMap::new();
    for event in follower.watch(&TIMEOUTS) {
        event.apply(&mut rows);
        if let Some(row) = rows.get(TIMEOUTS_ROW) {
            follower.engine.set_timeouts(row.value);
        }
        follower.listed();
    }
}

fn route_change(change: RowChange<Route>) -> Option<Change> {
    match change {
        RowChange::Put(row) => Some(Change::route(row.value)),
        RowChange::Deleted { id, .. } => RouteId::parse(&id).ok().map(Change::RouteGone),
    }
}

fn follow_instances(follower: &Follower) {
    for event in follower.watch(&INSTANCES) {
        let engine = &follower.engine;
        match event {
            TableEvent::Reset { rows, revision } => {
                let instances = rows.into_values().filter_map(|row| instance(&row).map(|found| (found, row.revision)));
                engine.list_instances(instances.collect(), revision);
            }
            TableEvent::Changes { changes, revision } => {
                let mut changes: Vec<Change> = changes.into_iter().filter_map(instance_change).collect();
                changes.push(Change::Seen(revision));
                engine.apply(changes);
            }
        }
        follower.listed();
    }
}

fn instance_change(change: RowChange<api::discovery::Instance>) -> Option<Change> {
    match change {
        RowChange::Put(row) => instance(&row).map(|found| Change::Instance(found, row.revision)),
        RowChange::Deleted { id, .. } => {
            let (service, instance) = id.split_once('/')?;
            Some(Change::InstanceGone(ServiceName::parse(service).ok()?, instance.to_owned()))
        }
    }
}

fn instance(row: &Row<api::discovery::Instance>) -> Option<Instance> {
    let Ok(addr) = row.value.address.parse::<SocketAddr>() else {
        log::warn!(instance:% = row.id, address:% = row.value.address; "instance with an invalid address skipped");
        return None;
    };
    let time = row.value.drain_ms.map_or(DRAIN_DEFAULT, Duration::from_millis);
    Some(Instance {
        service: row.value.service.clone(),
        id: row.value.job.to_string(),
        addr,
        release: row.value.release.clone(),
        drains: (row.value.state == InstanceState::Draining).then_some(time),
        since: row.created,
    })
}

/// Reports the workers' progress and load to the store, under a lease.
struct Reporter {
    store: StoreClient,
    engine: Arc<Engine>,
    id: String,
    shutdown: Shutdown,
    /// Of each table, whether the workers know it.
    listed: Vec<Arc<AtomicBool>>,
    loads: Loads,
    /// The number of observers, and the time at which they are counted again.
    observers: (usize, Instant),
}

impl Reporter {
    /// Runs until shutdown. `begin` starts the table watches.
    fn run(mut self, progress_changed: &Receiver<()>, begin: Vec<SyncSender<()>>) {
        let Some(keeper) = self.first_lease() else { return };
        let quick = self.store.clone().retry_timeout(Duration::from_millis(500));
        let (mut is_open, mut reported): (bool, Option<(Observer, LeaseId)>) = (false, None);
        // From here on, a host that stops an instance waits for this router.
        while !self.report(&quick, Observer { store_format: STORE_FORMAT, ..Observer::default() }, keeper.id()) {
            if self.shutdown.wait_for(REPORT_GAP) {
                return;
            }
        }
        for go in begin {
            // A thread that is gone went with the shutdown.
            let _ = go.try_send(());
        }
        let (mut loads_at, mut waits, mut gap_from) = (Instant::START, 0, Instant::START);
        let (mut report_at, mut is_due) = (Instant::START, false);
        while !self.shutdown.asked() {
            // Workers signal their progress and each request that starts waiting.
            let next = if is_due { loads_at.min(report_at) } else { loads_at };
            let wait = if is_open { next.since(os::clock::now()) } else { Duration::from_millis(200) };
            match progress_changed.recv_timeout(wait) {
                Ok(()) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let (Progress { seen, drained, .. }, lease) = (self.engine.progress(), keeper.id());
            let progress =
                Observer { seen, drained, missing_port: self.engine.missing_port(), store_format: STORE_FORMAT };
            // Before the first listing there is nothing to report, nor when all workers have ended.
            is_due = progress.seen > 0 && progress.seen < u64::MAX && reported != Some((progress, lease));
            if is_due && os::clock::now() >= report_at {
                let start = os::clock::now();
                if self.report(&quick, progress, lease) {
                    (reported, is_due) = (Some((progress, lease)), false);
                }
                report_at = start.after(observer_interval(self.observers(&quick)));
            }
            if !is_open && reported.is_some() && self.listed.iter().all(|listed| listed.load(Ordering::Acquire)) {
                self.engine.open();
                is_open = true;
            }
            let (now, waiting) = (os::clock::now(), self.engine.waits());
            if now >= loads_at || waiting != waits {
                (loads_at, waits) = (now.after(os::clock::until_turn(LOADS_GAP)), waiting);
                self.engine.mend();
                if !self.report_loads(&quick, now, lease) {
                    // Waiting requests must not be delayed by a full interval.
                    loads_at = now.after(LOADS_RETRY);
                }
            }
            // Only a series of reports is slowed down, so that the first waiting request is reported at once.
            os::clock::pause(gap_from.after(REPORT_GAP).since(now));
            gap_from = os::clock::now();
        }
    }

    /// The number of observers, as of a minute ago at most.
    fn observers(&mut self, store: &StoreClient) -> usize {
        let now = os::clock::now();
        if now >= self.observers.1 {
            self.observers =
                (OBSERVERS.count(store, &[]).unwrap_or(self.observers.0), now.after(Duration::from_mins(1)));
        }
        self.observers.0
    }

    fn report(&self, store: &StoreClient, row: Observer, lease: LeaseId) -> bool {
        let done = OBSERVERS.put(store, &[&self.id], &row, Some(lease));
        if let Err(error) = &done {
            log::debug!(error:% = chain(error); "progress not reported; trying again");
        }
        done.is_ok()
    }

    fn report_loads(&mut self, store: &StoreClient, now: Instant, lease: LeaseId) -> bool {
        let Some(loads) = self.engine.loads() else { return false };
        let rows = self.loads.updates(now, os::clock::wall().unix_millis(), lease, loads);
        for part in rows.chunks(TXN_OPS_MAX) {
            let txn = part.iter().fold(Txn::new(), |txn, (service, row)| {
                let key = LOADS.key(&[service.as_str(), &self.id]);
                match row {
                    Some(row) => txn.put_leased(&key, LOADS.encode(row), Some(lease)),
                    None => txn.delete(&key),
                }
            });
            if let Err(error) = store.txn(txn, Repeat::Harmless) {
                log::debug!(error:% = chain(&error); "loads not reported; trying again");
                return false;
            }
            self.loads.reported(now, lease, part);
        }
        true
    }

    fn first_lease(&self) -> Option<LeaseKeeper> {
        let patient = self.store.clone().retry_timeout(Duration::from_secs(1));
        while !self.shutdown.asked() {
            let again = Arc::clone(&self.engine);
            match LeaseKeeper::start(&patient, OBSERVER_TTL, &self.shutdown, move |_| {
                again.signal_progress();
                Ok(())
            }) {
                Ok(keeper) => return Some(keeper),
                Err(StoreError::Unreachable(_)) => {}
                Err(error) => {
                    log::warn!(error:% = chain(&error); "lease not granted; trying again");
                    os::clock::pause(Duration::from_millis(200));
                }
            }
        }
        None
    }
}
