//! The routing state of one worker: its routes and backends, and the progress it can report as an observer.

use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::rc::Rc;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use stdx::{Instant, Rng};
use types::app::Share;
use types::audience::{Admission, Audience};
use types::login::RETURN_PATH;
use types::outcomes::ReleaseCounts;
use types::route::{READY_WITHOUT_PATH, Route};
use types::{ReleaseId, RouteId, ServiceName};

use crate::outcomes::Outcomes;
use crate::queue::Queue;
use crate::{Backend, BackendId, BackendState, Balance, Entry, Guard, Load, Logins, Record, Table};

/// Path prefix of ACME http-01 challenges (RFC 8555 8.3).
const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// The path at which a router tells load balancers whether to send it requests, under any host name.
const READINESS: &str = "/.well-known/slipway-ready";

/// An instance as discovery holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The instance's service.
    pub service: ServiceName,
    /// The instance's id within the service.
    pub id: String,
    /// The instance's address.
    pub addr: SocketAddr,
    /// The release that the instance runs, if any.
    pub release: Option<ReleaseId>,
    /// Drain timeout, counted from when the change is received; `None` while the instance takes new requests.
    pub drains: Option<Duration>,
    /// Revision of the first registration. The oldest instance leads.
    pub since: u64,
}

impl Instance {
    /// Creates an instance that is up and has no release.
    #[must_use]
    pub fn up(service: ServiceName, id: String, addr: SocketAddr) -> Instance {
        Instance { service, id, addr, release: None, drains: None, since: 0 }
    }
}

/// A change to the routing state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A route was added or updated.
    Route(Arc<Guard>),
    /// A route was removed.
    RouteGone(RouteId),
    /// An instance was added or updated at this revision.
    Instance(Instance, u64),
    /// An instance was removed.
    InstanceGone(ServiceName, String),
    /// The full set of services that should have backends.
    DesiredServices(BTreeSet<ServiceName>),
    /// The full set of traffic splits between releases, by service.
    Shares(BTreeMap<ServiceName, Share>),
    /// All instance changes up to this revision have been delivered.
    Seen(u64),
    /// The full set of chosen leaders, by service.
    Leaders(BTreeMap<ServiceName, String>),
    /// The full set of ACME http-01 responses, by token.
    Challenges(BTreeMap<String, String>),
    /// The full set of services of which no backend can start.
    Blocked(BTreeSet<ServiceName>),
    /// Whether this router's host takes visitors.
    Ready(bool),
    /// The ids of all hosts that take visitors.
    LiveHosts(Arc<BTreeSet<String>>),
    /// Whether this host is cut off, so that the store's last word on its readiness no longer holds.
    Withdrawn(bool),
    /// All that is needed to check logins.
    Logins(Arc<Logins>),
    /// The visitors that apps admit, by the apps' ids.
    Audience(Arc<BTreeMap<String, Audience>>),
}

impl Change {
    /// Creates the change that adds or updates a route.
    #[must_use]
    pub fn route(route: Route) -> Change {
        Change::Route(Arc::new(Guard::new(route)))
    }
}

/// The key of a route lookup.
#[derive(Clone, Copy, Debug)]
pub enum RouteQuery<'a> {
    /// A request.
    Url {
        /// The host, without a port.
        host: &'a str,
        /// The path, without a query.
        path: &'a str,
    },
    /// A connection to that port.
    Port(u16),
}

/// Result of a route lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A route.
    Route(Rc<Entry>),
    /// The response to an ACME challenge.
    Challenge(String),
    /// The response to a readiness check.
    Ready(bool),
    /// The last step of a login, on the host of this route.
    Login(Rc<Entry>),
    /// The path has a `..` segment, and the host of this route also has path routes.
    DotSegment(Rc<Entry>),
    /// No route matches.
    Nothing,
}

/// The input for choosing a backend.
#[derive(Clone, Copy, Debug)]
pub struct BackendQuery<'a> {
    /// The request's route.
    pub route: &'a Route,
    /// Backends that already refused the request.
    pub tried: &'a [BackendId],
    /// The backend named by the client's sticky cookie.
    pub mark: Option<u64>,
}

/// The revisions that a worker has applied and drained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress {
    /// The worker has applied every instance change up to this revision.
    pub seen: u64,
    /// Every backend marked draining at or below that revision has no request in flight here.
    pub drained: u64,
}

/// A backend for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The chosen backend.
    pub backend: BackendId,
    /// Where to connect.
    pub addr: SocketAddr,
    /// The backend's sticky cookie value, which is the same in every router.
    pub mark: u64,
}

/// The reason a request cannot be assigned to a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unroutable {
    /// The service has no untried backend that accepts requests.
    NoBackend,
    /// The service should have backends, but no untried one is up.
    Starting,
    /// The service should have backends, but none can start.
    Blocked,
    /// The service is starting and its wait queue is full.
    Crowded,
}

/// Follow-up actions for a worker after it has applied changes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// Backends that get no more requests. Their idle connections must be closed before progress is reported.
    pub retired: Vec<BackendId>,
    /// Backends that will be stopped after the given time. Sessions with requests on them must be notified.
    pub leaving: Vec<(BackendId, Duration)>,
    /// Sessions whose queued requests may now have a backend.
    pub awaited: Vec<usize>,
    /// Whether logins, routes or the visitors of apps have changed. Sessions that have lost their access must be told.
    pub has_new_access: bool,
}

/// How a connection attempt or a request at a backend ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The backend was not at fault.
    Done,
    /// The backend was unreachable.
    Refused,
}

/// The routes and backends of one worker.
#[derive(Debug)]
pub struct RoutingState {
    table: Table,
    balance: Balance,
    outcomes: Outcomes,
    wanted: BTreeSet<ServiceName>,
    blocked: BTreeSet<ServiceName>,
    challenges: BTreeMap<String, String>,
    is_ready: bool,
    is_withdrawn: bool,
    /// `None` without a store.
    live_hosts: Option<Arc<BTreeSet<String>>>,
    queue: Queue,
    seen: u64,
    rng: Rng,
}

impl RoutingState {
    /// Creates an empty state. Requests that find no backend wait up to `held_wait` for one.
    #[must_use]
    pub fn new(rng: Rng, held_wait: Duration) -> RoutingState {
        let (table, balance, queue) = (Table::new(), Balance::new(), Queue::new(held_wait));
        RoutingState {
            table,
            balance,
            outcomes: Outcomes::default(),
            wanted: BTreeSet::new(),
            blocked: BTreeSet::new(),
            challenges: BTreeMap::new(),
            is_ready: true,
            is_withdrawn: false,
            live_hosts: None,
            queue,
            seen: 0,
            rng,
        }
    }

    /// Applies a change and adds the resulting actions to `due`.
    pub fn apply(&mut self, change: Change, due: &mut Due) {
        match change {
            Change::Route(route) => {
                self.table.put(route);
                due.has_new_access = true;
            }
            Change::RouteGone(id) => self.table.remove(&id),
            // Treated as removed, so that no drain waits for its requests.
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
            Change::DesiredServices(services) => {
                self.balance.forget_all_but(&services);
                self.outcomes.forget_all_but(&services);
                self.wanted = services;
            }
            Change::Shares(shares) => self.balance.share(shares),
            Change::Leaders(leaders) => {
                let before = self.balance.lead(leaders.clone());
                let services: BTreeSet<&ServiceName> = before.keys().chain(leaders.keys()).collect();
                due.awaited.extend(services.into_iter().flat_map(|service| self.queue.awaited(service)));
            }
            Change::Challenges(challenges) => self.challenges = challenges,
            Change::Blocked(services) => {
                due.awaited.extend(services.difference(&self.blocked).flat_map(|service| self.queue.awaited(service)));
                self.blocked = services;
            }
            Change::Ready(is_ready) => self.is_ready = is_ready,
            Change::LiveHosts(hosts) => self.live_hosts = Some(hosts),
            Change::Withdrawn(is_withdrawn) => self.is_withdrawn = is_withdrawn,
            Change::Logins(logins) => {
                self.table.logins.borrow_mut().replace(logins);
                due.has_new_access = true;
            }
            Change::Audience(apps) => {
                self.table.set_visitors(apps);
                due.has_new_access = true;
            }
            Change::Seen(revision) => self.seen = self.seen.max(revision),
        }
    }

    /// Looks up a route.
    #[must_use]
    pub fn find(&self, wanted: RouteQuery<'_>) -> Found {
        let entry = match wanted {
            RouteQuery::Url { path: READINESS, .. } => return Found::Ready(self.is_ready && !self.is_withdrawn),
            RouteQuery::Url { path, .. } if path.starts_with(READY_WITHOUT_PATH) => {
                let is_left_out =
                    self.live_hosts.as_ref().is_some_and(|live| !live.contains(&path[READY_WITHOUT_PATH.len()..]));
                return Found::Ready(self.is_ready && !self.is_withdrawn && is_left_out);
            }
            RouteQuery::Url { host, path: RETURN_PATH } => {
                return self.table.find(host, "/").cloned().map_or(Found::Nothing, Found::Login);
            }
            RouteQuery::Url { host, path } => {
                match path.strip_prefix(CHALLENGES).and_then(|token| self.challenges.get(token)) {
                    Some(proof) => return Found::Challenge(proof.clone()),
                    None => match self.table.find(host, path) {
                        // The host's route would cover the path, if its meaning were certain.
                        None => return self.table.find(host, "/").cloned().map_or(Found::Nothing, Found::DotSegment),
                        found => found,
                    },
                }
            }
            RouteQuery::Port(port) => self.table.find_port(port),
        };
        entry.cloned().map_or(Found::Nothing, Found::Route)
    }

    /// The visitors that would be admitted now in place of an exchange that began under `entry`.
    pub(crate) fn admission(&self, entry: &Entry, query: RouteQuery<'_>) -> Cow<'_, Admission> {
        let current = match query {
            RouteQuery::Url { host, path } => self.table.find(host, path),
            RouteQuery::Port(port) => self.table.find_port(port),
        };
        match current {
            Some(current) if current.route().parent_ref == entry.route().parent_ref => {
                Cow::Borrowed(&current.admission)
            }
            // An exchange outlasts its route.
            _ => Cow::Owned(self.table.admission(entry.route()).unwrap_or_else(|| entry.admission.clone())),
        }
    }

    /// Assigns a request to a backend. Pair each success with [`RoutingState::close`].
    ///
    /// # Errors
    /// When no backend is available.
    pub fn open(&mut self, now: Instant, ask: BackendQuery<'_>) -> Result<Choice, Unroutable> {
        match self.choose(now, ask).and_then(|backend| self.balance.open(now, backend)) {
            Some(mut choice) => {
                choice.addr.set_port(ask.route.policy.target_port.unwrap_or(choice.addr.port()));
                Ok(choice)
            }
            None if self.blocked.contains(&ask.route.service) => Err(Unroutable::Blocked),
            None if self.wanted.contains(&ask.route.service) => Err(Unroutable::Starting),
            None => Err(Unroutable::NoBackend),
        }
    }

    fn choose(&mut self, now: Instant, BackendQuery { route, tried, mark }: BackendQuery<'_>) -> Option<BackendId> {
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

    /// Record a finished exchange in the counters of its route and its backend.
    ///
    /// A request that was refused before it was routed gets the route that it names, so that its app's log has it. It is not
    /// counted for that route, or any stranger could raise the app's error rate.
    pub fn record(&mut self, now: Instant, record: &mut Record) {
        if let Some(entry) = &record.entry {
            record.count(&mut entry.tally.borrow_mut());
        } else if let Some(Found::Route(entry)) = record.unrouted_query().map(|query| self.find(query)) {
            record.entry = Some(entry);
        }
        if let Some(backend) = record.backend.and_then(|id| self.balance.get(id)) {
            self.outcomes.record(now, backend, record);
        }
        self.balance.record(now, record);
    }

    /// The outcomes of a release's requests. `late` are the requests of all releases that have waited too long, and have not ended.
    #[must_use]
    pub fn outcomes(&self, release: &ReleaseId, late: &[&Record]) -> ReleaseCounts {
        let is_own = |backend: &Backend| backend.release.as_ref() == Some(release);
        let own = late.iter().filter(|record| record.backend.and_then(|id| self.balance.get(id)).is_some_and(is_own));
        let mut counts = self.outcomes.of(release, own.copied());
        for (id, backend) in self.balance.iter().filter(|(_, backend)| is_own(backend)) {
            // These statuses are the router's own, or those of a proxy in front of the app.
            let failed: u64 = [499, 502, 504].iter().filter_map(|status| backend.tally.statuses.get(status)).sum();
            let waiting = late.iter().filter(|record| record.backend == Some(id)).count() as u64;
            counts.responses.insert(backend.instance.clone(), backend.tally.requests() - failed);
            counts.unanswered.insert(backend.instance.clone(), failed + waiting);
        }
        counts
    }

    /// Queues a request until its service has a backend; `key` is then returned in [`Due::awaited`]. Pair each success with
    /// [`RoutingState::unqueue`].
    ///
    /// # Errors
    /// When the service expects no backends, or the queue refuses the request.
    pub fn queue(&mut self, now: Instant, route: &Route, key: usize) -> Result<(), Unroutable> {
        if !self.wanted.contains(&route.service) {
            return Err(Unroutable::NoBackend);
        }
        self.queue.join(now, &route.service, key, route.policy.queue_timeout_ms.map(Duration::from_millis))
    }

    /// Remove the request from the queue, if it is queued.
    pub fn unqueue(&mut self, now: Instant, key: usize) {
        self.queue.leave(now, key);
    }

    /// Returns a counter that grows whenever a service's wait queue becomes empty or non-empty.
    #[must_use]
    pub fn waits(&self) -> u64 {
        self.queue.turns()
    }

    /// Returns the load counters of each service since this worker started.
    #[must_use]
    pub fn loads(&self, now: Instant) -> BTreeMap<ServiceName, Load> {
        let mut loads = self.balance.loads(now);
        for (service, count) in self.queue.counts() {
            loads.entry(service.clone()).or_default().waiting = count;
        }
        loads
    }

    /// Record that the backend accepted a connection.
    pub fn connected(&mut self, backend: BackendId) {
        self.balance.connected(backend);
    }

    /// End a request assigned to `backend`. Returns whether its connection may be reused.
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

    /// Returns the progress that may be reported.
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
