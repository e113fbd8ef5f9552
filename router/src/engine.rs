//! The engine: starts the workers, sends them changes, queries them and shuts them down.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use mio::{Poll, Waker};
use router_core::session::Proto;
use router_core::{Change, Load, Mirror, Progress, Settings};
use types::app::Share;
use types::outcomes::ReleaseCounts;
use types::route::{ClientTimeouts, Route, RouteKind};
use types::{ReleaseId, ServiceName};

use crate::access::{self, AccessLog, Tap};
use crate::budget::Budget;
use crate::certificates::{CertStore, Certificates};
use crate::limits::INBOX_MAX;
use crate::listener::Ports;
use crate::metrics::{BackendView, Survey};
use crate::worker::{self, Message, Parts, SharedProgress};

/// ALPN protocols in order of preference. The last is for ACME validation (RFC 8737).
const PROTOCOLS: [&[u8]; 4] = [http2::ALPN, b"http/1.1", b"http/1.0", b"acme-tls/1"];

/// A listening address and its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listen {
    /// The address to bind. For port 0, one port is chosen and shared by all workers.
    pub addr: SocketAddr,
    /// Plain TCP, or TLS.
    pub proto: Proto,
}

/// The address families that a listener on `0.0.0.0` accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Families {
    /// IPv4 clients only.
    #[default]
    AsWritten,
    /// IPv6 clients too, where the machine has IPv6.
    Both,
}

/// Startup options of the data plane.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// Listening addresses.
    pub listen: Vec<Listen>,
    /// Whether `0.0.0.0` also stands for `[::]`, for these listeners and for TCP routes.
    pub families: Families,
    /// Worker threads; zero for one per core.
    pub workers: usize,
    /// Timeouts and limits of sessions.
    pub settings: Settings,
    /// Whether requests are logged.
    pub access_log: AccessLog,
    /// Memory that the program may use, if there is a limit.
    pub memory_bytes: Option<u64>,
}

/// Why the data plane did not start.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A port could not be bound.
    #[error("listen on {addr}")]
    Listen {
        /// The listening address.
        addr: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// The TLS configuration could not be created.
    #[error("create the TLS configuration")]
    Tls(#[from] rpc::tls::TlsError),
    /// An event loop could not be created.
    #[error("create an event loop")]
    Loop {
        /// The OS error.
        source: io::Error,
    },
    /// A thread could not be started.
    #[error("start a worker thread")]
    Thread {
        /// The OS error.
        source: io::Error,
    },
}

struct Handle {
    inbox: SyncSender<Message>,
    waker: Waker,
    shared: Arc<SharedProgress>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "worker {:?}", self.shared.progress())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    Open,
    Finishing,
}

/// The state last sent to the workers. Its lock is held while sending, so that all workers receive changes in one order.
#[derive(Debug)]
struct State {
    mirror: Mirror,
    ports: Ports,
    phase: Phase,
}

/// The running data plane.
#[derive(Debug)]
pub struct Engine {
    workers: Vec<Handle>,
    /// The thread that writes the access log; it ends after the workers.
    log: Mutex<Option<JoinHandle<()>>>,
    state: Mutex<State>,
    certificates: Arc<CertStore>,
    progress_changed: Mutex<Option<Receiver<()>>>,
    signal_progress: SyncSender<()>,
}

impl Engine {
    /// Binds the ports and starts the workers with no routes. Connections are accepted only after [`Engine::open`].
    ///
    /// # Errors
    /// When a port, a thread or an event loop is unavailable.
    pub fn start(options: &EngineOptions) -> Result<Engine, EngineError> {
        Engine::succeed(options, Vec::new())
    }

    /// Like [`Engine::start`], with the listeners of a predecessor.
    pub(crate) fn succeed(options: &EngineOptions, inherited: Vec<TcpListener>) -> Result<Engine, EngineError> {
        let files = os::file::allow_open();
        let count = match options.workers {
            0 => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            count => count,
        };
        let mut ports = Ports::new(count, options.families, inherited);
        ports.configure(&options.listen)?;
        let certificates = Arc::new(CertStore::default());
        let mut tls = rpc::tls::for_names(certificates.clone())?;
        tls.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
        let (signal_progress, progress_changed) = sync_channel(1);
        let budget = Budget::share(options.memory_bytes, files, count);
        let (writers, log) =
            access::start(options.access_log, count).map_err(|source| EngineError::Thread { source })?;
        let mut workers = Vec::new();
        for (number, access) in writers.into_iter().enumerate() {
            let poll = Poll::new().map_err(|source| EngineError::Loop { source })?;
            let waker = worker::waker(&poll).map_err(|source| EngineError::Loop { source })?;
            let (inbox, messages) = sync_channel(INBOX_MAX);
            let shared = Arc::new(SharedProgress::default());
            let parts = Parts {
                poll,
                inbox: messages,
                shared: Arc::clone(&shared),
                settings: options.settings.clone(),
                tls: Arc::new(tls.clone()),
                access,
                budget,
                progress_changed: signal_progress.clone(),
            };
            let thread = os::thread::spawn(&format!("router-{number}"), move || {
                if let Err(error) = worker::run(parts) {
                    // Without its loop the worker's share of the connections would hang for ever.
                    panic!("router worker {number} lost its event loop: {error}");
                }
            })
            .map_err(|source| EngineError::Thread { source })?;
            workers.push(Handle { inbox, waker, shared, thread: Mutex::new(Some(thread)) });
        }
        Ok(Engine {
            workers,
            log: Mutex::new(log),
            state: Mutex::new(State { mirror: Mirror::new(), ports, phase: Phase::Starting }),
            certificates,
            progress_changed: Mutex::new(Some(progress_changed)),
            signal_progress,
        })
    }

    /// Starts accepting connections. Call it once the routes are loaded.
    pub fn open(&self) {
        let mut state = self.state();
        if state.phase == Phase::Starting {
            state.phase = Phase::Open;
            self.send_listeners(&mut state);
        }
    }

    /// Replaces the listeners. Established connections are unaffected.
    ///
    /// # Errors
    /// When a port cannot be bound; nothing has changed then.
    pub fn listen(&self, listen: &[Listen]) -> Result<(), EngineError> {
        let mut state = self.state();
        if state.phase != Phase::Finishing {
            state.ports.configure(listen)?;
            self.route_ports(&mut state);
            self.send_listeners(&mut state);
        }
        Ok(())
    }

    /// Retries binding the TCP route ports that were in use. Returns those still unavailable.
    pub fn mend(&self) -> BTreeSet<u16> {
        let mut state = self.state();
        if !state.ports.missing.is_empty() {
            self.route_ports(&mut state);
        }
        state.ports.missing.clone()
    }

    /// The lowest port of a TCP route that could not be bound.
    pub(crate) fn missing_port(&self) -> Option<u16> {
        self.state().ports.missing.first().copied()
    }

    pub(crate) fn sockets(&self) -> Vec<Arc<mio::net::TcpListener>> {
        self.state().ports.sockets()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn route_ports(&self, state: &mut State) {
        let wanted =
            state.mirror.routes().filter(|route| route.kind == RouteKind::Tcp).map(|route| route.port).collect();
        if state.phase != Phase::Finishing && state.ports.route(&wanted) {
            self.send_listeners(state);
        }
    }

    fn send_listeners(&self, state: &mut State) {
        if state.phase == Phase::Open {
            let mut shares = state.ports.open().into_iter();
            self.broadcast(|| Message::Listeners(shares.next().unwrap_or_default()));
        }
    }

    /// Serves these certificates from the next handshake on.
    pub fn certify(&self, certificates: Certificates) {
        self.certificates.put(certificates);
    }

    /// Whether connections are being accepted.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.state().phase != Phase::Starting
    }

    /// The listening addresses, with the ports that were actually bound.
    #[must_use]
    pub fn addrs(&self) -> Vec<SocketAddr> {
        self.state().ports.addrs()
    }

    /// How many workers there are.
    #[must_use]
    pub fn workers(&self) -> usize {
        self.workers.len()
    }

    /// Give every worker these changes, in order.
    pub fn apply(&self, changes: Vec<Change>) {
        let mut state = self.state();
        let mut changes = changes;
        changes.retain(|change| state.mirror.apply(change));
        self.send(&mut state, changes);
    }

    /// Replace the routes with a full listing.
    pub fn list_routes(&self, routes: Vec<Route>) {
        let mut state = self.state();
        let changes = state.mirror.list_routes(routes);
        self.send(&mut state, changes);
    }

    /// Sets the services that should have instances.
    pub fn want(&self, services: BTreeSet<ServiceName>) {
        self.apply(vec![Change::DesiredServices(services)]);
    }

    /// Sets how these services split requests between releases. All other services have no split.
    pub fn share(&self, shares: BTreeMap<ServiceName, Share>) {
        self.apply(vec![Change::Shares(shares)]);
    }

    /// Replace the instances with a full listing at `revision`, in which each instance has its own revision.
    pub fn list_instances(&self, instances: Vec<(router_core::Instance, u64)>, revision: u64) {
        let mut state = self.state();
        let mut changes = state.mirror.list_instances(instances);
        changes.push(Change::Seen(revision));
        self.send(&mut state, changes);
    }

    /// Returns the revisions that all workers have applied and drained.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let all = || self.workers.iter().map(|worker| worker.shared.progress());
        Progress {
            seen: all().map(|progress| progress.seen).min().unwrap_or(0),
            drained: all().map(|progress| progress.drained).min().unwrap_or(0),
        }
    }

    /// Returns the channel that signals progress changes. Only the first caller gets it.
    pub(crate) fn take_progress_signal(&self) -> Option<Receiver<()>> {
        self.progress_changed.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// As if the progress had changed.
    pub(crate) fn signal_progress(&self) {
        let _ = self.signal_progress.try_send(());
    }

    /// The routes as last given.
    #[must_use]
    pub fn routes(&self) -> Vec<Route> {
        self.state().mirror.routes().cloned().collect()
    }

    /// The backends, summed over the workers.
    #[must_use]
    pub fn backends(&self) -> Vec<BackendView> {
        self.survey().backends.into_values().collect()
    }

    pub(crate) fn survey(&self) -> Survey {
        self.ask(Message::Survey).into_iter().reduce(Survey::with).unwrap_or_default()
    }

    /// The counters of all workers, also after they have ended. `None` if one did not respond.
    pub(crate) fn complete_survey(&self) -> Option<Survey> {
        let ended: Option<Vec<Survey>> =
            self.workers.iter().map(|worker| worker.shared.last_survey.get().cloned()).collect();
        let surveys = ended.unwrap_or_else(|| self.ask(Message::Survey));
        (surveys.len() == self.workers.len()).then(|| surveys.into_iter().fold(Survey::default(), Survey::with))
    }

    /// The outcomes of these releases' requests, summed over the workers. `None` if one did not respond.
    pub(crate) fn outcomes(&self, releases: Vec<ReleaseId>) -> Option<BTreeMap<ReleaseId, ReleaseCounts>> {
        let releases = Arc::new(releases);
        let answers = self.ask(|reply| Message::Outcomes(Arc::clone(&releases), reply));
        if answers.len() < self.workers.len() {
            return None;
        }
        let mut all: BTreeMap<ReleaseId, ReleaseCounts> = BTreeMap::new();
        for (release, counts) in answers.iter().flat_map(|answer| releases.iter().zip(answer)) {
            if !counts.paths.is_empty() {
                all.entry(release.clone()).or_default().add(counts);
            }
        }
        Some(all)
    }

    /// Selects from the routes without copying them.
    pub(crate) fn map_routes<T>(&self, select: impl FnMut(&Route) -> Option<T>) -> Vec<T> {
        self.state().mirror.routes().filter_map(select).collect()
    }

    /// Replaces the timeouts of client connections, also of those that are open.
    pub(crate) fn set_timeouts(&self, timeouts: ClientTimeouts) {
        self.broadcast(|| Message::Timeouts(timeouts));
    }

    /// Replaces the trusted proxies, for the next request of each connection.
    pub(crate) fn set_proxies(&self, proxies: &types::route::TrustedProxies) {
        self.broadcast(|| Message::Proxies(proxies.clone()));
    }

    /// Subscribes to the requests of a route.
    pub(crate) fn tap(&self, tap: &Tap) {
        self.broadcast(|| Message::Tap(tap.clone()));
    }

    pub(crate) fn route(&self, id: &str) -> Option<Route> {
        self.state().mirror.routes().find(|route| route.id.as_str() == id).cloned()
    }

    /// Returns the load of each service, summed over the workers. `None` if a worker did not respond, because its counters would
    /// look like a spike in the next sample.
    #[must_use]
    pub fn loads(&self) -> Option<BTreeMap<ServiceName, Load>> {
        let answers = self.ask(Message::Loads);
        if answers.len() < self.workers.len() {
            return None;
        }
        let mut all: BTreeMap<ServiceName, Load> = BTreeMap::new();
        for (service, load) in answers.into_iter().flatten() {
            all.entry(service).or_default().add(&load);
        }
        Some(all)
    }

    /// A counter that grows whenever a service's wait queue becomes empty or non-empty.
    pub(crate) fn waits(&self) -> u64 {
        self.workers.iter().map(|worker| worker.shared.waits.load(std::sync::atomic::Ordering::Acquire)).sum()
    }

    /// Waits for at most `limit` until every worker has handled the messages so far, or has ended. Returns whether all have.
    pub(crate) fn flush(&self, limit: Duration) -> bool {
        let deadline = os::clock::now().after(limit);
        let (marker, dropped) = sync_channel(0);
        for worker in &self.workers {
            let send = || match worker.inbox.try_send(Message::Flush(marker.clone())) {
                Ok(()) | Err(TrySendError::Disconnected(_)) => Some(()),
                Err(TrySendError::Full(_)) => None,
            };
            if os::clock::wait_for(deadline.since(os::clock::now()), send).is_none() {
                return false;
            }
            let _ = worker.waker.wake();
        }
        drop(marker);
        dropped.recv_timeout(deadline.since(os::clock::now())) == Err(RecvTimeoutError::Disconnected)
    }

    /// The answers of the workers to one question.
    fn ask<T>(&self, question: impl Fn(SyncSender<T>) -> Message) -> Vec<T> {
        let (reply, answers) = sync_channel(self.workers.len());
        for worker in &self.workers {
            // One that does not take it has no answer either.
            let _ = worker.inbox.try_send(question(reply.clone()));
            let _ = worker.waker.wake();
        }
        drop(reply);
        self.workers.iter().map_while(|_| answers.recv_timeout(Duration::from_secs(1)).ok()).collect()
    }

    /// All counters, in the Prometheus text format.
    #[must_use]
    pub fn metrics(&self) -> String {
        let routes = self.state().mirror.routes().count();
        self.survey().render(routes)
    }

    /// Requests answered so far.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.survey().all.requests()
    }

    /// Stops accepting, finishes in-flight requests for at most `wait`, and stops the workers.
    pub fn finish(&self, wait: Duration) {
        {
            // The workers have the listeners alone then, and close each when they have emptied it.
            let mut state = self.state();
            (state.phase, state.ports) = (Phase::Finishing, Ports::default());
            self.broadcast(|| Message::Finish(wait));
        }
        for thread in self.workers.iter().map(|worker| &worker.thread).chain([&self.log]) {
            let thread = thread.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(thread) = thread {
                // A panic aborts the program, so there is no failed thread to report.
                let _ = thread.join();
            }
        }
    }

    fn send(&self, state: &mut State, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let changes = Arc::new(changes);
        self.broadcast(|| Message::Changes(Arc::clone(&changes)));
        if changes.iter().any(|change| matches!(change, Change::Route(_) | Change::RouteGone(_))) {
            self.route_ports(state);
        }
    }

    fn broadcast(&self, mut message: impl FnMut() -> Message) {
        for worker in &self.workers {
            // A worker ends only with the program, and then nobody needs to know.
            let _ = worker.inbox.send(message());
            let _ = worker.waker.wake();
        }
    }
}
