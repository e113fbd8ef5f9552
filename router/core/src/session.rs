//! One downstream connection and its current exchange.

mod answer;
mod cause;
mod end;
mod event;
mod exchange;
mod frames;
mod gzip;
mod hold;
mod login;
mod policy;
mod record;
mod rewrite;
mod splice;
mod text;
mod tunnel;
mod wire;

use alloc::boxed::Box;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use http1::{BodyLength, HeadParser, Method, Parsed, RequestHead, Version};
use stdx::{Instant, Machine, Rng};

use self::answer::Fault;
pub use self::event::{Carrier, Connection, Effect, Event, Peer, Proto, Reuse, Side};
use self::exchange::Exchange;
pub use self::policy::BackendProtocol;
pub use self::record::Record;
use self::tunnel::Tunnel;
use self::wire::Wire;
use crate::limits::{DISCARD_IDLE_WAIT, DISCARD_WAIT, SPLICE_BYTES_MIN, earned};
use crate::{Buffer, BufferPool, Ends, Settings};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    Head,
    Opening,
    Held,
    Exchange,
    Tunnel,
    Answering,
    Lingering,
    Closed,
}

/// Shedding order under memory pressure, cheapest to close first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShedPriority {
    /// The last response has been sent.
    Done,
    /// No request is in progress; clients expect such connections to close.
    Idle,
    /// A request head is partly received.
    ReadingHead,
    /// The client is waiting for all or part of a response.
    Served,
    /// The connection was upgraded. Silence is normal, and the client would have to start over.
    Tunnel,
}

/// Whether a connection to a backend belongs to the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Upstream {
    None,
    /// Waited for.
    Queued,
    /// Chosen, not yet connected.
    Opening,
    Open,
}

/// Start and deadline of the router's shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ending {
    since: Instant,
    by: Instant,
}

/// The state machine of one downstream connection. Most connections are idle, so state needed only by active ones is boxed.
#[derive(Debug)]
pub struct Session {
    settings: Arc<Settings>,
    peer: Peer,
    ids: Rng,
    phase: Phase,
    upstream: Upstream,
    down: Wire,
    up: Wire,
    /// Only while a head comes in pieces.
    parser: Option<Box<HeadParser>>,
    exchange: Option<Box<Exchange>>,
    record: Option<Box<Record>>,
    /// When the phase began.
    since: Instant,
    /// When a byte last moved.
    activity: Instant,
    /// Whether it has carried a request.
    was_used: bool,
    /// Whether the connection outlives the answer being sent.
    keeps: bool,
    /// Whether the router is ending.
    last: Option<Box<Ending>>,
    /// Whether the connection is rejected for lack of capacity.
    turned_away: bool,
    /// Whether the client may still be sending a request that was already answered.
    is_discarding: bool,
    tunnel: Option<Box<Tunnel>>,
}

impl Session {
    /// A session for a newly accepted connection.
    #[must_use]
    pub fn new(settings: Arc<Settings>, peer: Peer, ids: Rng, now: Instant) -> Session {
        Session {
            settings,
            peer,
            ids,
            phase: Phase::Idle,
            upstream: Upstream::None,
            down: Wire::default(),
            up: Wire::default(),
            parser: None,
            exchange: None,
            record: None,
            since: now,
            activity: now,
            was_used: false,
            keeps: false,
            last: None,
            turned_away: false,
            is_discarding: false,
            tunnel: None,
        }
    }

    /// Returns buffer space for bytes from `side`. Empty when [`Session::wants_read`] is false.
    pub fn space(&mut self, side: Side, pool: &mut BufferPool) -> &mut [u8] {
        if !self.wants_read(side) {
            return &mut [];
        }
        if self.phase != Phase::Tunnel {
            self.wire(side.other()).prepare(pool);
        }
        let most = self.readable(side);
        let space = self.wire(side).input.space(pool);
        let len = space.len().min(most);
        &mut space[..len]
    }

    /// Whether the session is ready to read from that side.
    #[must_use]
    pub fn wants_read(&self, side: Side) -> bool {
        let (wire, open) = match side {
            Side::Down if self.phase == Phase::Answering => (&self.down, !self.keeps),
            Side::Down => (&self.down, self.phase != Phase::Closed),
            Side::Up => (&self.up, self.upstream == Upstream::Open),
        };
        open && !wire.eof && !wire.input.is_full() && self.piped(side.other()) == 0
    }

    /// Returns the bytes to write to `side`, as two slices in order.
    #[must_use]
    pub fn pending(&self, side: Side) -> [&[u8]; 2] {
        match side {
            Side::Down if self.phase == Phase::Closed => [&[], &[]],
            Side::Up if self.upstream != Upstream::Open => [&[], &[]],
            Side::Down => self.down.pending(&self.up.input),
            Side::Up => self.up.pending(&self.down.input),
        }
    }

    /// Whether the sending side to the client closes as soon as the pending bytes are written.
    #[must_use]
    pub fn ends_with_pending(&self) -> bool {
        let response = self.exchange.as_ref().and_then(|exchange| exchange.response.as_ref());
        !self.keeps && (self.phase == Phase::Answering || response.is_some_and(wire::Flow::is_moved))
    }

    /// Return empty buffers to the pool.
    pub fn release(&mut self, pool: &mut BufferPool) {
        self.down.release(pool);
        self.up.release(pool);
    }

    /// Return all buffers to the pool, when the session has ended.
    pub fn recycle(&mut self, pool: &mut BufferPool) {
        self.down.input.recycle(pool);
        self.up.input.recycle(pool);
        self.release(pool);
    }

    /// Replaces the session's settings.
    pub fn adopt(&mut self, settings: Arc<Settings>) {
        self.settings = settings;
    }

    /// Returns the client.
    #[must_use]
    pub fn peer(&self) -> Peer {
        self.peer
    }

    /// Replaces the connection's addresses with those from a PROXY header.
    pub fn locate(&mut self, ends: Ends) {
        self.peer.ends = ends;
    }

    /// Returns the unconsumed bytes from the client.
    #[must_use]
    pub fn unread(&self) -> &[u8] {
        self.down.input.filled()
    }

    /// Whether the request could be retried if its backend connection turns out to be dead.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        self.exchange.as_ref().is_some_and(|exchange| exchange.is_repeatable())
    }

    /// The memory held by the session's buffers, in bytes.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let head = self.exchange.as_ref().map_or(0, |exchange| exchange.head_bytes());
        self.down.held_bytes() + self.up.held_bytes() + head
    }

    /// Returns the shed priority and the time of the last activity or, for an incomplete head, of its first byte.
    #[must_use]
    pub fn shed_priority(&self) -> (ShedPriority, Instant) {
        match self.phase {
            Phase::Lingering | Phase::Closed => (ShedPriority::Done, self.since),
            Phase::Idle => (ShedPriority::Idle, self.activity),
            Phase::Head => (ShedPriority::ReadingHead, self.since),
            Phase::Opening | Phase::Held | Phase::Exchange | Phase::Answering => (ShedPriority::Served, self.activity),
            Phase::Tunnel => (ShedPriority::Tunnel, self.activity),
        }
    }

    /// Whether the session has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Whether no exchange is in progress.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.phase == Phase::Idle
    }

    fn wire(&mut self, side: Side) -> &mut Wire {
        match side {
            Side::Down => &mut self.down,
            Side::Up => &mut self.up,
        }
    }

    fn enter(&mut self, now: Instant, phase: Phase) {
        self.phase = phase;
        self.since = now;
        self.activity = now;
    }

    fn advance(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        while match self.phase {
            Phase::Idle => self.leave_idle(now, effects),
            Phase::Head => self.read_head(now, effects),
            Phase::Exchange => self.exchange_step(now, effects),
            Phase::Tunnel => self.tunnel_step(now, effects),
            Phase::Answering => self.finish_answer(now, effects),
            Phase::Lingering => self.linger_step(effects),
            // The client has left: its request must not hold a queue slot, nor be sent when the app is up.
            Phase::Held if self.down.eof && (self.peer.proto != Proto::Tcp || self.down.input.is_empty()) => {
                self.abort(now, 499, "client_closed", effects);
                false
            }
            Phase::Opening | Phase::Held | Phase::Closed => false,
        } {}
    }

    fn leave_idle(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        if !self.down.input.is_empty() {
            self.enter(now, Phase::Head);
            return true;
        }
        if self.down.eof {
            self.close(effects);
        }
        false
    }

    fn read_head(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        let is_preface = !self.was_used && self.unread().iter().zip(http2::PREFACE).all(|(a, b)| a == b);
        // With TLS, HTTP/2 is negotiated in the handshake (RFC 9113 3.3).
        if is_preface && self.peer.proto == Proto::Http && !self.down.eof {
            if self.unread().len() >= http2::PREFACE.len() {
                self.phase = Phase::Closed;
                effects.push(Effect::Multiplex);
            }
            return false;
        }
        let mut parser = self.parser.take().map_or(HeadParser::new(), |begun| *begun);
        match parser.request(self.down.input.filled(), &self.settings.http) {
            Ok(Parsed::Incomplete) => {
                self.parser = Some(Box::new(parser));
                if self.down.input.is_full() {
                    self.down.input.grow(self.settings.http.head_bytes_max);
                }
                if self.down.eof {
                    self.close(effects);
                }
                false
            }
            Ok(Parsed::Complete { head, consumed }) => {
                self.down.input.consume(consumed);
                self.was_used = true;
                self.begin(now, head, effects);
                true
            }
            // Neither a path nor a version: whatever it speaks, it could read no answer (RFC 9113 3.4).
            Err(error @ http1::Error::RequestLine) if !self.was_used && !self.unread().contains(&b'/') => {
                self.record = Some(self.new_record(None));
                self.explain("the connection does not begin with an HTTP request");
                self.abort(now, error.status(), Fault::Bad(error).code(), effects);
                true
            }
            Err(error) => {
                self.was_used = true;
                self.answer(now, Fault::Bad(error), effects);
                true
            }
        }
    }

    fn begin(&mut self, now: Instant, mut head: RequestHead, effects: &mut Vec<Effect>) {
        self.record = Some(self.new_record(Some(&head)));
        self.enter(now, Phase::Opening);
        let body = match http1::request_body(&head).and_then(|body| http1::expects_continue(&head).map(|_| body)) {
            Ok(body) => body,
            Err(error) => return self.answer(now, Fault::Bad(error), effects),
        };
        // TRACE would show a script the cookies it may not read.
        if matches!(head.method, Method::Connect | Method::Trace) {
            return self.answer(now, Fault::Method, effects);
        }
        if self.turned_away {
            return self.answer(now, Fault::Overloaded, effects);
        }
        let version = head.version;
        let Some(record) = &mut self.record else { return };
        let wants = rewrite::request(&mut head, body, &record.request_id, &self.peer, &self.settings, now);
        record.client = wants.client.unwrap_or(record.client);
        // RFC 9110 7.4.
        let is_misdirected =
            !wants.is_secure && head.target.as_str().get(..6).is_some_and(|start| start.eq_ignore_ascii_case("https:"));
        self.exchange = Some(Box::new(Exchange::new(head, version, body, wants, &self.settings.http, now)));
        if is_misdirected { self.answer(now, Fault::Misdirected, effects) } else { effects.push(Effect::Route) }
    }

    /// A connection to a TCP route's port is an implicit tunnel request.
    fn begin_tcp(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let head = RequestHead::new(Method::Connect, &format!("tcp:{}", self.peer.port)).expect("a host and a port");
        let mut record = self.new_record(Some(&head));
        record.host = head.target.as_str().into();
        let exchange =
            Exchange::new(head, Version::Http11, BodyLength::None, rewrite::Wants::default(), &self.settings.http, now);
        (self.record, self.exchange) = (Some(record), Some(Box::new(exchange)));
        self.enter(now, Phase::Opening);
        if self.turned_away { self.answer(now, Fault::Overloaded, effects) } else { effects.push(Effect::Route) }
    }

    fn new_record(&mut self, head: Option<&RequestHead>) -> Box<Record> {
        let id = rewrite::request_id(head, &mut self.ids);
        let unread = self.unread();
        let (method, (host, path)) = match head {
            Some(head) => {
                let host = head.authority().ok().flatten().map(|authority| authority.host);
                (Some(head.method.clone()), (host, Some(head.target.path())))
            }
            None => (unread.starts_with(b"HEAD ").then_some(Method::Head), http1::guess_destination(unread)),
        };
        Box::new(Record { method, ..Record::new(&self.peer, host, path, id) })
    }

    fn filled(&mut self, now: Instant, side: Side, n: usize) {
        // Bytes sent after the request are not progress: a trickle could otherwise hold a backend forever.
        let is_ahead = side == Side::Down
            && self.phase == Phase::Exchange
            && self.exchange.as_ref().is_some_and(|exchange| exchange.request.is_read() || exchange.request_stopped);
        // Nor are interim responses that no client receives, which would otherwise have no end.
        let is_unheard = side == Side::Up
            && self.phase == Phase::Exchange
            && self.exchange.as_ref().is_some_and(|exchange| {
                !exchange.has_final_head && (self.down.eof || exchange.version != http1::Version::Http11)
            });
        // Nor is it progress that more piles up for a client that does not read.
        if !is_ahead && !is_unheard && self.down.is_flushed() {
            self.activity = now;
        }
        // A head gets its space through `grow`, even when no large buffer is left.
        let has_head = side == Side::Down || self.exchange.as_ref().is_some_and(|exchange| exchange.response.is_some());
        let is_content = self.phase == Phase::Tunnel || (self.phase == Phase::Exchange && has_head);
        let wire = self.wire(side);
        wire.is_bulk = n >= SPLICE_BYTES_MIN;
        wire.input.fill(n);
        if is_content && wire.input.is_full() {
            wire.input.widen();
        }
        if side == Side::Up {
            self.answered();
        }
    }

    fn eof(&mut self, now: Instant, side: Side) {
        self.wire(side).eof = true;
        if side == Side::Down {
            self.activity = now;
        }
    }

    fn failed(&mut self, now: Instant, side: Side, effects: &mut Vec<Effect>) {
        match (side, self.phase) {
            (Side::Down, Phase::Idle | Phase::Lingering) => self.close(effects),
            (Side::Down, _) => self.abort(now, 499, "client_closed", effects),
            (Side::Up, _) => {
                self.up.eof = true;
                if let Some(exchange) = &mut self.exchange {
                    exchange.reset = true;
                }
            }
        }
    }

    fn shed(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        match self.phase {
            Phase::Idle | Phase::Lingering | Phase::Closed => self.close(effects),
            Phase::Head => {
                self.answer(now, Fault::Overloaded, effects);
            }
            Phase::Opening | Phase::Held | Phase::Exchange if self.is_unanswered() => {
                self.answer(now, Fault::Overloaded, effects);
            }
            _ => self.fail(now, Fault::Overloaded, effects),
        }
    }

    fn tick(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        match self.phase {
            Phase::Idle => self.linger(now, effects),
            Phase::Head => self.answer(now, Fault::HeadTimeout, effects),
            Phase::Opening => {
                self.note_error(Side::Up, format!("no connection within {:?} (connect_timeout)", self.connect_wait()));
                self.upstream = Upstream::None;
                effects.push(Effect::Abandon);
                self.refused(now, effects);
            }
            Phase::Held => self.held_timeout(now, effects),
            Phase::Exchange => self.exchange_timeout(now, effects),
            Phase::Tunnel => self.tunnel_timeout(now, effects),
            Phase::Answering => self.abort_stalled(now, effects),
            Phase::Lingering => self.close(effects),
            Phase::Closed => {}
        }
    }
}

impl Machine for Session {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        if self.phase == Phase::Closed {
            return;
        }
        match event {
            Event::Begin if (self.peer.proto, self.phase) == (Proto::Tcp, Phase::Idle) => self.begin_tcp(now, effects),
            Event::Begin => {}
            Event::Routed(found) => self.routed(now, found, effects),
            Event::Piped { side, n } => {
                self.activity = now;
                self.take_piped(side, n);
            }
            Event::Filled { side, n } => self.filled(now, side, n),
            Event::Wrote { side, n } => {
                self.count_tunnel(side, n);
                let (wire, other): (&mut Wire, &mut Buffer) = match side {
                    Side::Down => (&mut self.down, &mut self.up.input),
                    Side::Up => (&mut self.up, &mut self.down.input),
                };
                wire.wrote(n, other);
                self.activity = if self.down.is_flushed() { now } else { earned(self.activity, n as u64, now) };
            }
            Event::Eof(side) => self.eof(now, side),
            Event::Failed(side) => self.failed(now, side, effects),
            // HTTP/1.1 cannot signal a cancellation.
            Event::Cancelled if self.peer.carrier == Carrier::Connection => self.failed(now, Side::Up, effects),
            Event::Cancelled => {
                effects.push(Effect::Reset(Side::Down));
                self.abort(now, 499, "cancelled", effects);
            }
            Event::Unwritable(Side::Down) => self.failed(now, Side::Down, effects),
            Event::Unwritable(Side::Up) => self.stop_request(),
            Event::Chosen(choice) => self.chosen(choice),
            Event::Opened(connection) => self.opened(now, connection),
            Event::Refused => {
                self.upstream = Upstream::None;
                self.refused(now, effects);
            }
            Event::Unroutable(why) => self.unroutable(now, why, effects),
            Event::Queued => self.queued(now),
            Event::NotQueued(why) => self.not_queued(now, why, effects),
            Event::Retry => self.retry(now, effects),
            Event::Leave { by } => self.leave(now, by),
            Event::Moved(at) => self.activity = self.activity.max(at),
            Event::Tick => self.tick(now, effects),
            Event::Shutdown { by } => {
                self.last = Some(Box::new(Ending { since: now, by }));
                self.plan_leave(now);
            }
            Event::TurnAway => self.turned_away = true,
            Event::Shed => self.shed(now, effects),
            Event::AccessEnded if self.exchange.is_some() => {
                self.explain("the visitor's access has ended");
                self.abort(now, 401, Fault::Login(login::Denial::Anonymous).code(), effects);
            }
            Event::AccessEnded => {}
        }
        self.advance(now, effects);
        self.check_invariants();
    }

    fn deadline(&self) -> Option<Instant> {
        let settings = &self.settings;
        Some(match self.phase {
            Phase::Idle if self.last.is_some() => self.activity.after(settings.last_idle_wait),
            Phase::Idle if !self.was_used => self.activity.after(settings.head_wait),
            Phase::Idle => self.activity.after(settings.idle_wait),
            Phase::Head => self.since.after(settings.head_wait),
            Phase::Opening => self.since.after(self.connect_wait()),
            Phase::Held => self.held_deadline(),
            Phase::Exchange => self.exchange_deadline(),
            Phase::Tunnel => self.tunnel_deadline(),
            Phase::Answering => self.activity.after(settings.write_wait),
            Phase::Lingering if self.is_discarding => {
                self.activity.after(DISCARD_IDLE_WAIT).min(self.since.after(DISCARD_WAIT))
            }
            Phase::Lingering => self.since.after(settings.linger_wait),
            Phase::Closed => return None,
        })
    }
}

impl Session {
    fn check_invariants(&self) {
        debug_assert!(
            !matches!(self.phase, Phase::Idle | Phase::Head | Phase::Lingering | Phase::Closed)
                || self.upstream == Upstream::None,
            "{:?} holds a backend",
            self.phase
        );
        debug_assert!(!matches!(self.phase, Phase::Exchange | Phase::Opening) || self.exchange.is_some());
        debug_assert!(self.phase != Phase::Idle || self.down.is_flushed(), "idle with unsent output");
    }
}
