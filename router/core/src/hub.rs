//! A worker's routes and backends as one machine, and what it may report to those who wait for it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use stdx::{Instant, Rng};
use types::app::Share;
use types::route::Route;
use types::{ReleaseId, RouteId, ServiceName};

use crate::queue::Queue;
use crate::{Backend, BackendId, BackendState, Balance, Load, Table};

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
}

/// One difference between the store now and before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A route is there.
    Route(Route),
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
}

/// Why a request cannot be placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unroutable {
    /// No route covers its host and path.
    NoRoute,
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
    queue: Queue,
    seen: u64,
    rng: Rng,
}

impl Hub {
    /// Nothing known yet. Requests that find no backend wait for one at most for `held_wait`.
    #[must_use]
    pub fn new(rng: Rng, held_wait: Duration) -> Hub {
        let (table, balance, queue) = (Table::new(), Balance::new(), Queue::new(held_wait));
        Hub { table, balance, wanted: BTreeSet::new(), queue, seen: 0, rng }
    }

    /// Take in a change. What must be done because of it is added to `due`.
    pub fn apply(&mut self, change: Change, due: &mut Due) {
        match change {
            Change::Route(route) => self.table.put(route),
            Change::RouteGone(id) => self.table.remove(&id),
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
            Change::Seen(revision) => self.seen = self.seen.max(revision),
        }
    }

    /// Place a request. Pair each success with [`Hub::close`].
    ///
    /// # Errors
    /// Says what is missing.
    pub fn open(&mut self, now: Instant, host: &str, path: &str, tried: &[BackendId]) -> Result<Choice, Unroutable> {
        let service = self.table.find(host, path).ok_or(Unroutable::NoRoute)?;
        match self.balance.open(now, service, tried, &mut self.rng) {
            Some((backend, addr)) => Ok(Choice { backend, addr }),
            None if self.wanted.contains(service) => Err(Unroutable::Starting),
            None => Err(Unroutable::NoBackend),
        }
    }

    /// Let a request wait for a backend: `key` comes back in [`Due::awaited`]. Pair each success with [`Hub::unqueue`].
    ///
    /// # Errors
    /// When there is nothing to wait for, or no room.
    pub fn queue(&mut self, now: Instant, host: &str, path: &str, key: usize) -> Result<(), Unroutable> {
        let service = self.table.find(host, path).ok_or(Unroutable::NoRoute)?;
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

    /// Whether the backend gets requests.
    #[must_use]
    pub fn is_up(&self, backend: BackendId) -> bool {
        self.balance.get(backend).is_some_and(|backend| backend.state == BackendState::Up)
    }

    /// What may be reported.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let drained = self.balance.draining_since().map_or(self.seen, |busy| self.seen.min(busy.saturating_sub(1)));
        Progress { seen: self.seen, drained }
    }

    /// Every route.
    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.table.iter()
    }

    /// Every backend.
    pub fn backends(&self) -> impl Iterator<Item = (BackendId, &Backend)> {
        self.balance.iter()
    }
}

#[cfg(test)]
mod tests;
