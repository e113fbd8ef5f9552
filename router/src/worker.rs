//! One event loop with its listeners, sessions and backend connections. All state here belongs to one thread.

mod accept;
mod drive;
mod h2_clients;
mod shed;
mod upstream;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http2::StreamId;
use mio::{Events, Poll, Registry, Token, Waker};
use router_core::{
    BackendId, BufferPool, Change, Due, Effect, Event, Load, Peer, Progress, RoutingState, Session, Settings,
};
use rustls::ServerConfig;
use slab::Slab;
use stdx::{Instant, Rng};
use types::outcomes::ReleaseCounts;
use types::route::ClientTimeouts;
use types::{ReleaseId, ServiceName};

use self::accept::Listeners;
use self::h2_clients::Multiplexed;
use self::upstream::{Idle, Upstream};
use crate::access::{Tap, Writer};
use crate::budget::{Budget, Pressure};
use crate::limits::{BUFFERS_KEPT, CLOCK_GAP, CLOCK_STEP_MS, EVENTS_MAX};
use crate::link::Link;
use crate::listener::Listener;
use crate::metrics::{Counts, Survey};
use crate::pipe::{Pipe, Pipes};
use crate::timers::Timers;

/// A message to a worker.
#[derive(Debug)]
pub(crate) enum Message {
    /// Changes of routes and backends.
    Changes(Arc<Vec<Change>>),
    /// Replace the worker's listeners.
    Listeners(Vec<Listener>),
    /// Replace the timeouts of client connections.
    Timeouts(ClientTimeouts),
    /// Replace the trusted proxies.
    Proxies(types::route::TrustedProxies),
    /// Reply with the worker's counters.
    Survey(SyncSender<Survey>),
    /// Reply with how these releases have answered, in their order.
    Outcomes(Arc<Vec<ReleaseId>>, SyncSender<Vec<ReleaseCounts>>),
    /// Reply with the load of each service.
    Loads(SyncSender<BTreeMap<ServiceName, Load>>),
    /// Drop this, which shows that the earlier messages were handled.
    Flush(SyncSender<()>),
    /// Subscribe to the requests of a route.
    Tap(Tap),
    /// Finish in-flight requests, for at most this long.
    Finish(Duration),
}

/// A worker's progress, published to the other threads.
#[derive(Debug, Default)]
pub(crate) struct SharedProgress {
    seen: AtomicU64,
    drained: AtomicU64,
    /// Grows whenever a service's wait queue becomes empty or non-empty.
    pub(crate) waits: AtomicU64,
    /// The worker's counters when it ended.
    pub(crate) last_survey: OnceLock<Survey>,
}

impl SharedProgress {
    pub(crate) fn progress(&self) -> Progress {
        // Drained first: it never runs ahead of the revision seen that is read after it.
        let drained = self.drained.load(Ordering::Acquire);
        Progress { seen: self.seen.load(Ordering::Acquire), drained }
    }
}

/// The resources that a worker starts with.
pub(crate) struct Parts {
    pub(crate) poll: Poll,
    pub(crate) inbox: Receiver<Message>,
    pub(crate) shared: Arc<SharedProgress>,
    pub(crate) settings: Settings,
    pub(crate) tls: Arc<ServerConfig>,
    pub(crate) access: Writer,
    pub(crate) budget: Budget,
    /// Signalled when the progress has changed.
    pub(crate) progress_changed: SyncSender<()>,
}

/// A client's connection, by its place among those of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    Down(usize),
    H2(usize),
}

impl Client {
    /// As a small number, for timers and tokens.
    fn key(self) -> usize {
        match self {
            Client::Down(index) => index << 1,
            Client::H2(index) => index << 1 | 1,
        }
    }

    fn of(key: usize) -> Client {
        if key & 1 == 0 { Client::Down(key >> 1) } else { Client::H2(key >> 1) }
    }
}

/// The source of a readiness event.
#[derive(Clone, Copy)]
enum Source {
    Listener(usize),
    Client(Client),
    Up(usize),
    Inbox,
}

impl Source {
    fn token(self) -> Token {
        Token(match self {
            Source::Listener(index) => index << 2,
            Source::Client(client) => client.key() << 2 | 1,
            Source::Up(index) => index << 2 | 2,
            Source::Inbox => 3,
        })
    }

    fn of(Token(token): Token) -> Source {
        match token & 3 {
            0 => Source::Listener(token >> 2),
            1 => Source::Client(Client::of(token >> 2)),
            2 => Source::Up(token >> 2),
            _ => Source::Inbox,
        }
    }
}

/// The transport between a session and its client.
enum Transport {
    Link(Link),
    /// A stream of the HTTP/2 connection with this key.
    Stream(usize, StreamId),
}

/// A session with its connections.
struct Down {
    transport: Transport,
    /// Whether the PROXY header has yet to arrive.
    awaits_preamble: bool,
    session: Session,
    /// Its connection to a backend.
    up: Option<usize>,
    /// The backend its request is placed at.
    placed: Option<BackendId>,
    /// Spliced data pending for each side.
    pipes: [Option<Box<Pipe>>; 2],
    /// Whether it is among those that have not had their turn to the end.
    is_due: bool,
    /// Memory use, as counted in the worker's total.
    cost: usize,
}

const _: () = assert!(size_of::<Down>() <= 496, "an idle connection costs this, and is to cost no more than in nginx");

struct Worker {
    registry: Registry,
    listeners: Listeners,
    downs: Slab<Down>,
    h2_clients: Slab<Multiplexed>,
    ups: Slab<Upstream>,
    idle: Idle,
    routing: RoutingState,
    buffers: BufferPool,
    pipes: Pipes,
    timers: Timers,
    settings: Arc<Settings>,
    tls: Arc<ServerConfig>,
    shared: Arc<SharedProgress>,
    counts: Counts,
    access: Writer,
    progress_changed: SyncSender<()>,
    rng: Rng,
    now: Instant,
    /// Clients that have more work without a new readiness event.
    due: VecDeque<Client>,
    /// Both are kept for their memory.
    effects: Vec<Effect>,
    events: VecDeque<Event>,
    budget: Budget,
    /// Memory use of all connections.
    cost: usize,
    /// When it is worth looking again for connections that can be closed.
    shed_after: Instant,
    finish_by: Option<Instant>,
    /// When the wall clock is read again.
    clock_due: Instant,
}

/// Runs the event loop until shutdown is requested and no connection is left.
pub(crate) fn run(parts: Parts) -> io::Result<()> {
    let Parts { mut poll, inbox, shared, settings, tls, access, budget, progress_changed } = parts;
    let mut rng = Rng::new(os::entropy::seed());
    let mut worker = Worker {
        registry: poll.registry().try_clone()?,
        listeners: Listeners::default(),
        downs: Slab::new(),
        h2_clients: Slab::new(),
        ups: Slab::new(),
        idle: Idle::default(),
        routing: RoutingState::new(rng.fork(1), settings.held_wait),
        buffers: BufferPool::new(BUFFERS_KEPT),
        pipes: Pipes::default(),
        timers: Timers::new(),
        settings: Arc::new(settings),
        tls,
        shared,
        counts: Counts::default(),
        access,
        progress_changed,
        rng,
        now: os::clock::now(),
        due: VecDeque::new(),
        effects: Vec::new(),
        events: VecDeque::new(),
        budget,
        cost: 0,
        shed_after: Instant::START,
        finish_by: None,
        clock_due: Instant::START,
    };
    let mut events = Events::with_capacity(EVENTS_MAX);
    loop {
        match poll.poll(&mut events, worker.poll_timeout()) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        }
        worker.now = os::clock::now();
        worker.read_clock();
        // All first: no request is to get a pooled connection whose end is further down the list.
        events.iter().for_each(|event| worker.note(event));
        inbox.try_iter().try_for_each(|message| worker.handle_message(message))?;
        events.iter().for_each(|event| worker.take(Source::of(event.token())));
        worker.turn();
        if worker.finish_by.is_some_and(|by| worker.counts.open == 0 || worker.now >= by) {
            worker.deliver_all(&Event::Shed);
            worker.access.finish();
            worker.shared.last_survey.get_or_init(|| Survey::of(worker.now, &worker.routing, &worker.counts));
            // A finished worker must not hold back any drain.
            worker.shared.seen.store(u64::MAX, Ordering::Release);
            worker.shared.drained.store(u64::MAX, Ordering::Release);
            return Ok(());
        }
    }
}

impl Worker {
    /// Returns the poll timeout.
    fn poll_timeout(&self) -> Option<Duration> {
        if !self.due.is_empty() {
            return Some(Duration::ZERO);
        }
        let next =
            [self.timers.next(), self.idle.next_expiry(), self.finish_by, self.listeners.due(), self.access.due()];
        next.into_iter().flatten().min().map(|at| at.since(self.now))
    }

    fn note(&mut self, event: &mio::event::Event) {
        let link = match Source::of(event.token()) {
            Source::Client(Client::Down(index))
                if let Some(Down { transport: Transport::Link(link), .. }) = self.downs.get_mut(index) =>
            {
                link
            }
            Source::Client(Client::H2(key)) if let Some(multiplexed) = self.h2_clients.get_mut(key) => {
                &mut multiplexed.link
            }
            Source::Up(key) if let Some(up) = self.ups.get_mut(key) => &mut up.link,
            _ => return,
        };
        link.socket.note(event);
    }

    fn take(&mut self, source: Source) {
        match source {
            Source::Listener(index) => self.listeners.mark_ready(index),
            Source::Client(Client::Down(index)) => self.drive(index),
            Source::Client(Client::H2(key)) => self.wake_h2(key),
            Source::Up(key) => self.upstream_event(key),
            Source::Inbox => {}
        }
        self.shed_to_budget();
    }

    /// Handles a message. It fails only if the worker cannot continue; a requester that has given up is ignored.
    fn handle_message(&mut self, message: Message) -> io::Result<()> {
        match message {
            Message::Changes(changes) => {
                let mut due = Due::default();
                changes.iter().for_each(|change| self.routing.apply(change.clone(), &mut due));
                self.follow_up(due);
            }
            Message::Listeners(listeners) => self.set_listeners(listeners)?,
            Message::Timeouts(timeouts) => {
                self.change_settings(|settings| settings.set_timeouts(timeouts));
                // Open connections get their new deadlines.
                self.deliver_all(&Event::Tick);
                self.due.extend(self.h2_clients.iter().map(|(key, _)| Client::H2(key)));
            }
            Message::Proxies(proxies) => self.change_settings(|settings| settings.set_proxies(proxies)),
            Message::Survey(reply) => drop(reply.try_send(Survey::of(self.now, &self.routing, &self.counts))),
            Message::Outcomes(releases, reply) => {
                let late =
                    Vec::from_iter(self.downs.iter().filter_map(|(_, down)| down.session.late_request(self.now)));
                drop(reply.try_send(releases.iter().map(|release| self.routing.outcomes(release, &late)).collect()));
            }
            Message::Loads(reply) => drop(reply.try_send(self.routing.loads(self.now))),
            Message::Flush(marker) => drop(marker),
            Message::Tap(tap) => self.access.tap(tap),
            Message::Finish(wait) => {
                self.set_listeners(Vec::new())?;
                let by = *self.finish_by.insert(self.now.after(wait));
                self.deliver_all(&Event::Shutdown { by });
                self.due.extend(self.h2_clients.iter().map(|(key, _)| Client::H2(key)));
            }
        }
        Ok(())
    }

    /// Applies backend changes to the connections.
    fn follow_up(&mut self, due: Due) {
        due.retired.into_iter().for_each(|backend| self.close_idle(backend));
        for (backend, time) in due.leaving {
            let by = self.now.after(time);
            let there = self.downs.iter().filter(|(_, down)| down.placed == Some(backend));
            let there: Vec<usize> = there.map(|(index, _)| index).collect();
            self.deliver(&there, &Event::Leave { by });
        }
        if due.has_new_access {
            let lost = self.downs.iter().filter(|(_, down)| down.session.has_lost_access(&self.routing));
            let lost = Vec::from_iter(lost.map(|(index, _)| index));
            // All are told before any is driven, which could give its index to another session.
            lost.iter().for_each(|index| self.feed(*index, Event::AccessEnded));
            lost.iter().for_each(|index| self.drive(*index));
        }
        self.deliver(&due.awaited, &Event::Retry);
    }

    /// Delivers an event to sessions and drives them.
    fn deliver(&mut self, indices: &[usize], event: &Event) {
        for index in indices {
            self.feed(*index, event.clone());
            self.drive(*index);
        }
    }

    fn deliver_all(&mut self, event: &Event) {
        let all: Vec<usize> = self.downs.iter().map(|(index, _)| index).collect();
        self.deliver(&all, event);
    }

    /// A host's clock is often set only after its router has started.
    fn read_clock(&mut self) {
        if self.now >= self.clock_due {
            self.clock_due = self.now.after(CLOCK_GAP);
            let at_start = os::clock::wall().unix_millis().saturating_sub(self.now.millis());
            if at_start.abs_diff(self.settings.unix_millis_at_start) >= CLOCK_STEP_MS {
                self.change_settings(|settings| settings.unix_millis_at_start = at_start);
            }
        }
    }

    fn change_settings(&mut self, change: impl FnOnce(&mut Settings)) {
        change(Arc::make_mut(&mut self.settings));
        self.downs.iter_mut().for_each(|(_, down)| down.session.adopt(Arc::clone(&self.settings)));
        self.h2_clients.iter_mut().for_each(|(_, client)| client.h2.adopt(Arc::clone(&self.settings)));
    }

    /// Runs the work that is due at the end of every loop iteration.
    fn turn(&mut self) {
        self.accept_all();
        for key in self.timers.take_due(self.now) {
            match Client::of(key) {
                Client::Down(index) => self.tick(index),
                Client::H2(key) => self.wake_h2(key),
            }
        }
        for _ in 0..self.due.len() {
            match self.due.pop_front() {
                Some(Client::Down(index)) => self.resume(index),
                Some(Client::H2(key)) => self.drive_h2(key),
                None => {}
            }
            self.shed_to_budget();
        }
        self.expire_idle();
        self.counts.log_lost += self.access.flush(self.now);
        self.publish();
    }

    fn tick(&mut self, index: usize) {
        if let Some(Down { transport: Transport::Stream(key, id), .. }) = self.downs.get(index)
            && let Some(at) = self.h2_clients.get(*key).and_then(|multiplexed| multiplexed.h2.moved_before(*id))
        {
            self.feed(index, Event::Moved(at));
        }
        self.deliver(&[index], &Event::Tick);
    }

    fn publish(&self) {
        let (progress, waits) = (self.routing.progress(), self.routing.waits());
        if self.shared.progress() != progress || self.shared.waits.load(Ordering::Relaxed) != waits {
            self.shared.seen.store(progress.seen, Ordering::Release);
            self.shared.drained.store(progress.drained, Ordering::Release);
            self.shared.waits.store(waits, Ordering::Release);
            // A full channel means that a signal is already pending.
            let _ = self.progress_changed.try_send(());
        }
    }

    /// A session for a new connection or stream. It is the caller's to drive.
    fn add_down(&mut self, transport: Transport, peer: Peer, pressure: Pressure) -> usize {
        let awaits_preamble =
            matches!(transport, Transport::Link(_)) && self.settings.balancers.contains(peer.ends.client.ip());
        let session = Session::new(Arc::clone(&self.settings), peer, self.rng.fork(0), self.now);
        let pipes = [None, None];
        let index = self.downs.insert(Down {
            transport,
            awaits_preamble,
            session,
            up: None,
            placed: None,
            pipes,
            is_due: false,
            cost: 0,
        });
        if let Some(by) = self.finish_by {
            self.feed(index, Event::Shutdown { by });
        }
        if pressure > Pressure::None {
            self.counts.shed += 1;
            self.feed(index, Event::TurnAway);
        }
        if !awaits_preamble {
            self.feed(index, Event::Begin);
        }
        index
    }
}

/// A waker for the loop behind `poll`.
pub(crate) fn waker(poll: &Poll) -> io::Result<Waker> {
    Waker::new(poll.registry(), Source::Inbox.token())
}
