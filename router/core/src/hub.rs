//! A worker's routes and backends as one machine, and what it may report to those who wait for it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::rc::Rc;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use stdx::{Instant, Rng};
use types::app::Share;
use types::route::Route;
use types::{ReleaseId, RouteId, ServiceName};

use crate::queue::Queue;
use crate::{Backend, BackendId, BackendState, Balance, Entry, Guard, Load, Record, Table};

/// Where an authority of ACME asks whether a name is ours (RFC 8555 8.3).
const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// An instance as discovery holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Of which service.
    pub service: ServiceName,
    /// Its id within the service.
    pub id: String,
    /// Where it listens.
    pub addr: SocketAddr,
    /// The release that it runs, if it is of one.
    pub release: Option<ReleaseId>,
    /// How long it finishes what it has, from the moment it is told; none while it takes new requests.
    pub drains: Option<Duration>,
    /// The revision at which it first came: the oldest leads.
    pub since: u64,
}

impl Instance {
    /// One that takes requests, and of which nothing else is known.
    #[must_use]
    pub fn up(service: ServiceName, id: String, addr: SocketAddr) -> Instance {
        Instance { service, id, addr, release: None, drains: None, since: 0 }
    }
}

/// One difference between the store now and before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A route is there.
    Route(Arc<Guard>),
    /// A route is gone.
    RouteGone(RouteId),
    /// An instance is there, in that state since that revision.
    Instance(Instance, u64),
    /// An instance is gone.
    InstanceGone(ServiceName, String),
    /// The services that are to have backends, all of them.
    Wanted(BTreeSet<ServiceName>),
    /// How requests are shared between releases, of all services where they are.
    Shares(BTreeMap<ServiceName, Share>),
    /// All changes of instances up to that revision were given.
    Seen(u64),
    /// The instances that were chosen to lead, of all services where one was.
    Leaders(BTreeMap<ServiceName, String>),
    /// What to answer to each token of ACME's http-01, all of them.
    Challenges(BTreeMap<String, String>),
}

impl Change {
    /// That a route is there.
    #[must_use]
    pub fn route(route: Route) -> Change {
        Change::Route(Arc::new(Guard::new(route)))
    }
}

/// What a route is looked for by.
#[derive(Clone, Copy, Debug)]
pub enum Wanted<'a> {
    /// A request.
    Url {
        /// Without a port.
        host: &'a str,
        /// Without a query.
        path: &'a str,
    },
    /// A connection to that port.
    Port(u16),
}

/// What there is for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A route.
    Route(Rc<Entry>),
    /// This proof for an authority.
    Challenge(String),
    /// Nothing.
    Nothing,
}

/// What a backend is chosen by.
#[derive(Clone, Copy, Debug)]
pub struct Ask<'a> {
    /// The request's route.
    pub route: &'a Route,
    /// Those that have refused it.
    pub tried: &'a [BackendId],
    /// The one that its client sticks to.
    pub mark: Option<u64>,
}

/// What a worker has taken in and finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress {
    /// It acts on every instance as of that revision.
    pub seen: u64,
    /// Every backend marked draining at or below that revision has no request in flight here.
    pub drained: u64,
}

/// A backend for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// Which.
    pub backend: BackendId,
    /// Where to connect.
    pub addr: SocketAddr,
    /// What a cookie calls it, the same in every router.
    pub mark: u64,
}

/// Why a request cannot be placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unroutable {
    /// The service has no backend that takes requests and was not tried.
    NoBackend,
    /// The service is to have backends, and none that was not tried is up.
    Starting,
    /// The same, and too many requests wait for one already.
    Crowded,
}

/// What a worker must do after it took in changes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// They get no more requests: idle connections to them must be closed before the progress is reported.
    pub retired: Vec<BackendId>,
    /// They are stopped after that time: sessions with requests there must be told.
    pub leaving: Vec<(BackendId, Duration)>,
    /// Sessions whose requests waited for a backend that may be there now.
    pub awaited: Vec<usize>,
}

/// How a connection attempt or a request at a backend ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// As it should, as far as the backend is concerned.
    Done,
    /// It could not be reached.
    Refused,
}

/// The routes and backends of one worker.
#[derive(Debug)]
pub struct Hub {
    table: Table,
    balance: Balance,
    wanted: BTreeSet<ServiceName>,
    challenges: BTreeMap<String, String>,
    queue: Queue,
    seen: u64,
    rng: Rng,
}

impl Hub {
    /// Nothing known yet. Requests that find no backend wait for one at most for `held_wait`.
    #[must_use]
    pub fn new(rng: Rng, held_wait: Duration) -> Hub {
        let (table, balance, queue) = (Table::new(), Balance::new(), Queue::new(held_wait));
        Hub { table, balance, wanted: BTreeSet::new(), challenges: BTreeMap::new(), queue, seen: 0, rng }
    }

    /// Take in a change. What must be done because of it is added to `due`.
    pub fn apply(&mut self, change: Change, due: &mut Due) {
        match change {
            Change::Route(route) => self.table.put(route),
            Change::RouteGone(id) => self.table.remove(&id),
            // Nobody waits for the requests of one that is gone.
            Change::Instance(instance, _) if instance.drains.is_some() && !self.table.drains(&instance.service) => {
                due.retired.extend(self.balance.remove(&instance.service, &instance.id));
            }
            Change::Instance(instance, revision) => {
                let state = instance.drains.map_or(BackendState::Up, |_| BackendState::Draining(revision));
                let retired = self.balance.put(&instance, state);
                due.retired.extend(retired);
                match instance.drains {
                    None => due.awaited.extend(self.queue.awaited(&instance.service)),
                    Some(time) => due.leaving.extend(retired.map(|backend| (backend, time))),
                }
            }
            Change::InstanceGone(service, id) => due.retired.extend(self.balance.remove(&service, &id)),
            Change::Wanted(services) => {
                self.balance.forget_all_but(&services);
                self.wanted = services;
            }
            Change::Shares(shares) => self.balance.share(shares),
            Change::Leaders(leaders) => {
                let before = self.balance.lead(leaders.clone());
                let services: BTreeSet<&ServiceName> = before.keys().chain(leaders.keys()).collect();
                due.awaited.extend(services.into_iter().flat_map(|service| self.queue.awaited(service)));
            }
            Change::Challenges(challenges) => self.challenges = challenges,
            Change::Seen(revision) => self.seen = self.seen.max(revision),
        }
    }

    /// Look for a route.
    #[must_use]
    pub fn find(&self, wanted: Wanted<'_>) -> Found {
        let entry = match wanted {
            Wanted::Url { host, path } => {
                match path.strip_prefix(CHALLENGES).and_then(|token| self.challenges.get(token)) {
                    Some(proof) => return Found::Challenge(proof.clone()),
                    None => self.table.find(host, path),
                }
            }
            Wanted::Port(port) => self.table.find_port(port),
        };
        entry.cloned().map_or(Found::Nothing, Found::Route)
    }

    /// Place a request. Pair each success with [`Hub::close`].
    ///
    /// # Errors
    /// Says what is missing.
    pub fn open(&mut self, now: Instant, ask: Ask<'_>) -> Result<Choice, Unroutable> {
        match self.choose(now, ask).and_then(|backend| self.balance.open(now, backend)) {
            Some(choice) => Ok(choice),
            None if self.wanted.contains(&ask.route.service) => Err(Unroutable::Starting),
            None => Err(Unroutable::NoBackend),
        }
    }

    fn choose(&mut self, now: Instant, Ask { route, tried, mark }: Ask<'_>) -> Option<BackendId> {
        let weights = &route.policy.weights;
        if let Some(mark) = mark.filter(|_| !route.leader) {
            let known =
                weights.keys().chain([&route.service]).find_map(|service| self.balance.marked(now, service, mark));
            if known.is_some_and(|backend| !tried.contains(&backend)) {
                return known;
            }
        }
        let (lot, mut sum) = (self.rng.below(100), 0);
        let drawn = weights.iter().find_map(|(service, percent)| {
            sum += u64::from(*percent);
            (lot < sum).then_some(service)
        });
        // The part of a service that has no backend goes to the route's own.
        drawn.into_iter().chain([&route.service]).find_map(|service| match route.leader {
            true => self.balance.leader(service).filter(|leader| !tried.contains(leader)),
            false => self.balance.choose(now, service, tried, &mut self.rng),
        })
    }

    /// An exchange is over: count it for its route and its backend.
    pub fn record(&mut self, now: Instant, record: &Record) {
        if let Some(entry) = &record.entry {
            record.count(&mut entry.tally.borrow_mut());
        }
        self.balance.record(now, record);
    }

    /// Let a request wait for a backend: `key` comes back in [`Due::awaited`]. Pair each success with [`Hub::unqueue`].
    ///
    /// # Errors
    /// When there is nothing to wait for, or no room.
    pub fn queue(&mut self, now: Instant, service: &ServiceName, key: usize) -> Result<(), Unroutable> {
        if !self.wanted.contains(service) {
            return Err(Unroutable::NoBackend);
        }
        self.queue.join(now, service, key)
    }

    /// The request no longer waits, if it did.
    pub fn unqueue(&mut self, now: Instant, key: usize) {
        self.queue.leave(now, key);
    }

    /// Grows whenever the first request begins to wait for a service, or the last one ends to.
    #[must_use]
    pub fn waits(&self) -> u64 {
        self.queue.turns()
    }

    /// What each service has had to do since this worker began.
    #[must_use]
    pub fn loads(&self, now: Instant) -> BTreeMap<ServiceName, Load> {
        let mut loads = self.balance.loads(now);
        for (service, count) in self.queue.counts() {
            loads.entry(service.clone()).or_default().waiting = count;
        }
        loads
    }

    /// The backend took a connection.
    pub fn connected(&mut self, backend: BackendId) {
        self.balance.connected(backend);
    }

    /// The request placed at `backend` has left it. Whether its connection may be kept for another one.
    pub fn close(&mut self, now: Instant, backend: BackendId, outcome: Outcome) -> bool {
        if outcome == Outcome::Refused {
            self.balance.refused(now, backend);
        }
        self.balance.close(now, backend)
    }

    /// A backend, as long as it is known.
    #[must_use]
    pub fn backend(&self, backend: BackendId) -> Option<&Backend> {
        self.balance.get(backend)
    }

    /// What may be reported.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let drained = self.balance.draining_since().map_or(self.seen, |busy| self.seen.min(busy.saturating_sub(1)));
        Progress { seen: self.seen, drained }
    }

    /// Every route.
    pub fn routes(&self) -> impl Iterator<Item = &Entry> {
        self.table.iter()
    }

    /// Every backend.
    pub fn backends(&self) -> impl Iterator<Item = (BackendId, &Backend)> {
        self.balance.iter()
    }
}

#[cfg(test)]
mod tests;
