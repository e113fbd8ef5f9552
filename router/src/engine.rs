//! The workers together: start, tell, ask, finish.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use mio::{Poll, Waker};
use router_core::session::Proto;
use router_core::{Backend, BackendState, Change, Load, Mirror, Progress, Proxies, Settings};
use serde::Serialize;
use types::ServiceName;
use types::app::Share;
use types::route::Route;

use crate::access::{self, AccessLog};
use crate::certificates::{Certificates, Shelf};
use crate::limits::INBOX_MAX;
use crate::listener;
use crate::metrics;
use crate::room::Room;
use crate::worker::{self, Bound, Message, Parts, Shown};

/// Where clients connect, and what they speak through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listen {
    /// Port zero is chosen once for all workers.
    pub addr: SocketAddr,
    /// Plain TCP, or TLS.
    pub proto: Proto,
}

/// What the data plane is told when it starts.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// Where clients connect.
    pub listen: Vec<Listen>,
    /// Worker threads; zero for one per core.
    pub workers: usize,
    /// Waits and limits of sessions.
    pub settings: Settings,
    /// Who is believed in what it says of its clients.
    pub proxies: Proxies,
    /// Whether requests are logged.
    pub access_log: AccessLog,
    /// Memory that the program may use, if there is a limit.
    pub memory_bytes: Option<u64>,
}

/// Why the data plane did not start.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A port could not be had.
    #[error("listen on {addr}")]
    Listen {
        /// Which.
        addr: SocketAddr,
        /// What the kernel said.
        source: io::Error,
    },
    /// TLS cannot be spoken.
    #[error("make the settings of TLS")]
    Tls(#[from] api::tls::TlsError),
    /// No event loop.
    #[error("make an event loop")]
    Loop {
        /// What the kernel said.
        source: io::Error,
    },
    /// No thread.
    #[error("start a worker thread")]
    Thread {
        /// What the kernel said.
        source: io::Error,
    },
}

/// A backend as one or all workers see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackendView {
    /// Of which service.
    pub service: String,
    /// Which instance.
    pub instance: String,
    /// Where it listens.
    pub address: String,
    /// `up`, `draining` or `gone`.
    pub state: &'static str,
    /// Requests it has now.
    pub in_flight: u64,
    /// Requests it was given.
    pub requests: u64,
    /// Refused connections since the last good one.
    pub refusals: u32,
}

impl BackendView {
    pub(crate) fn of(backend: &Backend) -> BackendView {
        BackendView {
            service: backend.service.to_string(),
            instance: backend.instance.clone(),
            address: backend.addr.to_string(),
            state: match backend.state {
                BackendState::Up => "up",
                BackendState::Draining(_) => "draining",
                BackendState::Gone => "gone",
            },
            in_flight: backend.in_flight,
            requests: backend.requests,
            refusals: backend.refusals,
        }
    }

    fn add(&mut self, other: &BackendView) {
        self.in_flight += other.in_flight;
        self.requests += other.requests;
        self.refusals = self.refusals.max(other.refusals);
    }
}

struct Handle {
    inbox: SyncSender<Message>,
    waker: Waker,
    shown: Arc<Shown>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "worker {:?}", self.shown.progress())
    }
}

/// The running data plane.
#[derive(Debug)]
pub struct Engine {
    addrs: Vec<SocketAddr>,
    workers: Vec<Handle>,
    /// The thread that writes the access log; it ends after the workers.
    log: Mutex<Option<JoinHandle<()>>>,
    mirror: Mutex<Mirror>,
    certificates: Arc<Shelf>,
    news: Mutex<Option<Receiver<()>>>,
    wake_news: SyncSender<()>,
    is_open: AtomicBool,
}

impl Engine {
    /// Take the ports and start the workers, with no routes. Connections are taken from [`Engine::open`] on.
    ///
    /// # Errors
    /// When a port, a thread or an event loop cannot be had.
    pub fn start(options: &EngineOptions) -> Result<Engine, EngineError> {
        let files = os::file::allow_open();
        let count = match options.workers {
            0 => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            count => count,
        };
        let mut addrs = Vec::new();
        let mut doors: Vec<Vec<Bound>> = (0..count).map(|_| Vec::new()).collect();
        for Listen { mut addr, proto } in options.listen.iter().copied() {
            for listeners in &mut doors {
                let failed = |source| EngineError::Listen { addr, source };
                let listener = listener::bound(addr).map_err(failed)?;
                addr = listener.local_addr().map_err(failed)?;
                listeners.push(Bound { listener, proto });
            }
            addrs.push(addr);
        }
        let certificates = Arc::new(Shelf::default());
        let tls = api::tls::for_names(certificates.clone())?;
        let (wake_news, news) = sync_channel(1);
        let settings = Arc::new(options.settings.clone());
        let proxies = Arc::new(options.proxies.clone());
        let room = Room::share(options.memory_bytes, files, count);
        let (writers, log) =
            access::start(options.access_log, count).map_err(|source| EngineError::Thread { source })?;
        let mut workers = Vec::new();
        for (number, (listeners, access)) in doors.into_iter().zip(writers).enumerate() {
            let poll = Poll::new().map_err(|source| EngineError::Loop { source })?;
            let waker = worker::waker(&poll).map_err(|source| EngineError::Loop { source })?;
            let (inbox, messages) = sync_channel(INBOX_MAX);
            let shown = Arc::new(Shown::default());
            let parts = Parts {
                poll,
                listeners,
                inbox: messages,
                shown: Arc::clone(&shown),
                settings: Arc::clone(&settings),
                proxies: Arc::clone(&proxies),
                tls: Arc::clone(&tls),
                access,
                room,
                seed: os::entropy::seed(),
                news: wake_news.clone(),
            };
            let thread = os::thread::spawn(&format!("router-{number}"), move || {
                if let Err(error) = worker::run(parts) {
                    // Without its loop the worker's share of the connections would hang for ever.
                    panic!("router worker {number} lost its event loop: {error}");
                }
            })
            .map_err(|source| EngineError::Thread { source })?;
            workers.push(Handle { inbox, waker, shown, thread: Mutex::new(Some(thread)) });
        }
        Ok(Engine {
            addrs,
            workers,
            log: Mutex::new(log),
            mirror: Mutex::new(Mirror::new()),
            certificates,
            news: Mutex::new(Some(news)),
            wake_news,
            is_open: AtomicBool::new(false),
        })
    }

    /// Take connections from now on: it is known where they lead.
    pub fn open(&self) {
        let _ = self.ask(Message::Open);
        self.is_open.store(true, Ordering::Release);
    }

    /// Show these certificates from the next handshake on.
    pub fn certify(&self, certificates: Certificates) {
        self.certificates.put(certificates);
    }

    /// Whether connections are taken.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Where clients connect, with the ports that were chosen.
    #[must_use]
    pub fn addrs(&self) -> &[SocketAddr] {
        &self.addrs
    }

    /// How many workers there are.
    #[must_use]
    pub fn workers(&self) -> usize {
        self.workers.len()
    }

    /// Give every worker these changes, in order.
    pub fn apply(&self, changes: Vec<Change>) {
        let mut mirror = self.mirror.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changes = changes;
        changes.retain(|change| mirror.apply(change));
        self.send(changes);
    }

    /// Make the routes those of a whole listing.
    pub fn list_routes(&self, routes: Vec<Route>) {
        let mut mirror = self.mirror.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = mirror.list_routes(routes);
        self.send(changes);
    }

    /// Say which services are to have instances.
    pub fn want(&self, services: BTreeSet<ServiceName>) {
        self.apply(vec![Change::Wanted(services)]);
    }

    /// Say how the releases of services share their requests; those of all others are alike.
    pub fn share(&self, shares: BTreeMap<ServiceName, Share>) {
        self.apply(vec![Change::Shares(shares)]);
    }

    /// Make the instances those of a whole listing at `revision`, each with the revision it is of.
    pub fn list_instances(&self, instances: Vec<(router_core::Instance, u64)>, revision: u64) {
        let mut mirror = self.mirror.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changes = mirror.list_instances(instances);
        changes.push(Change::Seen(revision));
        self.send(changes);
    }

    /// What all workers have taken in and finished.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let all = || self.workers.iter().map(|worker| worker.shown.progress());
        Progress {
            seen: all().map(|progress| progress.seen).min().unwrap_or(0),
            drained: all().map(|progress| progress.drained).min().unwrap_or(0),
        }
    }

    /// Where it is told that the progress has changed. Only the first caller gets it.
    pub(crate) fn take_news(&self) -> Option<Receiver<()>> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// As if the progress had changed.
    pub(crate) fn wake_news(&self) {
        let _ = self.wake_news.try_send(());
    }

    /// The routes as last given.
    #[must_use]
    pub fn routes(&self) -> Vec<Route> {
        let mirror = self.mirror.lock().unwrap_or_else(PoisonError::into_inner);
        mirror
            .snapshot()
            .into_iter()
            .filter_map(|c| if let Change::Route(route) = c { Some(route) } else { None })
            .collect()
    }

    /// The backends, summed over the workers.
    #[must_use]
    pub fn backends(&self) -> Vec<BackendView> {
        let mut all: Vec<BackendView> = Vec::new();
        for part in self.ask(Message::Backends) {
            for view in part {
                let same = |known: &&mut BackendView| {
                    (&known.service, &known.instance, &known.address) == (&view.service, &view.instance, &view.address)
                };
                match all.iter_mut().find(same) {
                    Some(known) => known.add(&view),
                    None => all.push(view),
                }
            }
        }
        all.sort_by(|a, b| (&a.service, &a.instance).cmp(&(&b.service, &b.instance)));
        all
    }

    /// What each service has had to do, summed over the workers. None when one has not answered: what it did until now would count as
    /// done all at once the next time.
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

    /// Grows when requests begin to wait for a service, or end to.
    pub(crate) fn waits(&self) -> u64 {
        self.workers.iter().map(|worker| worker.shown.waits.load(Ordering::Acquire)).sum()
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

    /// Every counter, as Prometheus reads it.
    #[must_use]
    pub fn metrics(&self) -> String {
        let parts: Vec<&metrics::Metrics> = self.workers.iter().map(|worker| &worker.shown.metrics).collect();
        metrics::render(&parts, self.routes().len(), self.backends().len())
    }

    /// Requests answered so far.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.workers.iter().map(|worker| worker.shown.metrics.requests()).sum()
    }

    /// Accept no more, finish what is in flight for at most `wait`, and end the workers.
    pub fn finish(&self, wait: Duration) {
        self.tell(|| Message::Finish(wait));
        for thread in self.workers.iter().map(|worker| &worker.thread).chain([&self.log]) {
            let thread = thread.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(thread) = thread {
                // A panic aborts the program, so there is no failed thread to report.
                let _ = thread.join();
            }
        }
    }

    fn send(&self, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let changes = Arc::new(changes);
        self.tell(|| Message::Changes(Arc::clone(&changes)));
    }

    fn tell(&self, message: impl Fn() -> Message) {
        for worker in &self.workers {
            // A worker ends only with the program, and then nobody needs to know.
            let _ = worker.inbox.send(message());
            let _ = worker.waker.wake();
        }
    }
}
