//! The exchange phase: from choosing a backend to the end of the response.

use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use http1::{BodyLength, HeadParser, Limits, Method, Parsed, RequestHead, ResponseHead, Version};
use stdx::Instant;

use super::answer::Fault;
use super::gzip::Gzip;
use super::rewrite::{self, Wants};
use super::wire::{Coding, Flow};
use super::{BackendProtocol, Carrier, Connection, Effect, Phase, Proto, Reuse, Session, Side, Upstream};
use crate::guard::Health;
use crate::limits::{H2C_HALF_CLOSE_WAIT, RATE_MIN};
use crate::{BackendId, Choice, Entry, preamble};

/// One request and its response.
#[derive(Debug)]
pub(super) struct Exchange {
    /// As sent to a backend.
    pub(super) head: RequestHead,
    /// The client's.
    pub(super) version: Version,
    pub(super) wants: Wants,
    /// Whether the client announced that no request follows.
    pub(super) is_last: bool,
    pub(super) started: Instant,
    pub(super) tried: Vec<BackendId>,
    /// Whether a backend refused it before it waited.
    pub(super) was_refused: bool,
    /// Whether a backend closed a new connection without responding to it. It gets one more backend, and does not wait for it.
    pub(super) was_dropped: bool,
    /// When its backend is stopped, if that is known.
    pub(super) leaves: Option<Instant>,
    pub(super) entry: Option<Rc<Entry>>,
    /// The credential with which it passed the route's login.
    pub(super) login: Option<alloc::sync::Arc<types::login::LoginCredential>>,
    /// Whether it counts among the route's requests.
    pub(super) has_entered: bool,
    /// The backend that its client sticks to.
    pub(super) mark: Option<u64>,
    pub(super) choice: Option<Choice>,
    connection: Connection,
    pub(super) request: Flow,
    has_content: bool,
    /// The backend takes no more of the request.
    pub(super) request_stopped: bool,
    parser: HeadParser,
    pub(super) response: Option<Flow>,
    /// Whether a byte of a response came.
    pub(super) answered: bool,
    /// Whether the head of the final response came.
    pub(super) has_final_head: bool,
    /// Whether the backend's connection broke instead of ending.
    pub(super) reset: bool,
    /// The last failure of a backend connection, as the shell described it.
    pub(super) backend_error: Option<String>,
    /// The position of the response in the output, until the shell has had a chance to write it.
    pub(super) unsent_from: Option<usize>,
    /// The time of the client's FIN.
    pub(super) left_at: Option<Instant>,
    /// Whether the client's FIN was passed on to the backend.
    is_half_closed: bool,
    /// Whether the framing of a response head was only tolerated.
    is_irregular: bool,
    backend_keeps: bool,
    /// Those of the response.
    drops_trailers: bool,
}

impl Exchange {
    pub(super) fn new(
        head: RequestHead,
        version: Version,
        body: BodyLength,
        wants: Wants,
        limits: &Limits,
        now: Instant,
    ) -> Exchange {
        let coding = if body == BodyLength::Chunked { Coding::Chunked } else { Coding::Plain };
        Exchange {
            head,
            version,
            is_last: !wants.keep_alive,
            wants,
            started: now,
            tried: Vec::new(),
            was_refused: false,
            was_dropped: false,
            leaves: None,
            entry: None,
            login: None,
            has_entered: false,
            mark: None,
            choice: None,
            connection: Connection::Fresh,
            request: Flow::new(body, coding, limits),
            has_content: body != BodyLength::None,
            request_stopped: false,
            parser: HeadParser::new(),
            response: None,
            answered: false,
            has_final_head: false,
            reset: false,
            backend_error: None,
            unsent_from: None,
            left_at: None,
            is_half_closed: false,
            is_irregular: false,
            backend_keeps: false,
            drops_trailers: false,
        }
    }

    /// Approximate memory of the request head, here and in its record. With HTTP/2 header compression, a few bytes can expand to
    /// 32 KiB.
    pub(super) fn head_bytes(&self) -> usize {
        self.head.headers.written_bytes() + 2 * self.head.target.as_str().len()
    }

    /// Whether the request may be sent twice: it has no body and an idempotent method.
    pub(super) fn is_repeatable(&self) -> bool {
        self.request.is_moved() && self.request.bytes == 0 && self.head.method.is_idempotent()
    }

    /// Note that the chosen backend has failed. Returns whether the route allows another attempt.
    fn note_failed_attempt(&mut self, default_max: usize) -> bool {
        self.tried.extend(self.choice.take().map(|choice| choice.backend));
        self.tried.len() < self.policy().and_then(|policy| policy.attempts).map_or(default_max, usize::from)
    }
}

impl Session {
    pub(super) fn chosen(&mut self, choice: Choice) {
        let Some(exchange) = self.exchange.as_mut().filter(|_| self.phase == Phase::Opening) else { return };
        exchange.choice = Some(choice);
        self.upstream = Upstream::Opening;
        if let Some(record) = &mut self.record {
            record.backend = Some(choice.backend);
        }
    }

    pub(super) fn opened(&mut self, now: Instant, connection: Connection) {
        let Some(exchange) = self.exchange.as_mut().filter(|_| self.upstream == Upstream::Opening) else { return };
        exchange.connection = connection;
        exchange.backend_error = None;
        if let Some(record) = &mut self.record {
            record.connect = Some(now.since(exchange.started));
        }
        self.up.eof = false;
        self.upstream = Upstream::Open;
        if let Some(version) = exchange.policy().and_then(|policy| policy.proxy_protocol) {
            preamble::encode(version, self.peer.ends, self.up.out());
        }
        if self.peer.proto == Proto::Tcp {
            return self.enter_tunnel(now, "tcp");
        }
        http1::encode_request(&exchange.head, self.up.out());
        self.enter(now, Phase::Exchange);
    }

    pub(super) fn refused(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(exchange) = self.exchange.as_mut().filter(|_| self.phase == Phase::Opening) else { return };
        if exchange.note_failed_attempt(self.settings.attempts_max) {
            self.since = now;
            effects.push(Effect::Open(exchange.allowed()));
        } else {
            self.queue(now, effects);
        }
    }

    /// Whether the client's connection can outlive a response that begins now.
    pub(super) fn may_keep(&self) -> bool {
        let is_in_step =
            self.exchange.as_ref().is_some_and(|exchange| exchange.wants.keep_alive && exchange.request.is_read());
        is_in_step && self.last.is_none() && !self.down.eof
    }

    /// Reports `health` to the route's circuit breaker if the exchange has that outcome. A success counts at the response head,
    /// since the body may last for hours; a failure counts at the end.
    pub(super) fn note_health(&self, now: Instant, health: Health) {
        if let Some(entry) =
            self.record.as_ref().filter(|record| record.health() == health).and_then(|record| record.entry.as_ref())
        {
            entry.guard.note(now, health);
        }
    }

    /// Whether an answer of our own can still be given.
    pub(super) fn is_unanswered(&self) -> bool {
        self.down.is_flushed() && self.exchange.as_ref().is_some_and(|exchange| exchange.response.is_none())
    }

    pub(super) fn answered(&mut self) {
        if let Some(exchange) = &mut self.exchange {
            exchange.answered = true;
        }
    }

    /// The backend takes no more; it may have answered before it stopped.
    pub(super) fn stop_request(&mut self) {
        self.up.discard_output(&mut self.down.input);
        if let Some(exchange) = &mut self.exchange {
            exchange.request_stopped = true;
            // The kernel reports a reset only once, and the next read would look like a clean end.
            exchange.reset |= self.phase == Phase::Tunnel && !self.up.eof;
        }
    }

    pub(super) fn exchange_step(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        let Some(exchange) = self.exchange.as_deref_mut() else { return false };
        if !exchange.request_stopped && self.upstream == Upstream::Open {
            // Some servers take trailers for headers.
            let imposed = || exchange.entry.iter().flat_map(|entry| entry.route().policy.request_headers.keys());
            let passes = |name: &str| {
                !exchange.wants.drops_trailers
                    && rewrite::is_clients(name)
                    && !rewrite::is_of_proxies(name)
                    && !imposed().any(|own| rewrite::equal_folded(name, own))
            };
            let broken = exchange.request.pump(&mut self.down, &mut self.up, passes).err().map(Fault::Bad);
            if let Some(fault) = broken.or_else(|| exchange.is_too_large().then_some(Fault::TooLarge)) {
                self.fail(now, fault, effects);
                return true;
            }
            let cut_off = self.down.eof && self.down.input.is_empty() && !exchange.request.is_read();
            if cut_off {
                self.abort(now, 499, "client_closed", effects);
                return true;
            }
        }
        let has_response = exchange.response.is_some();
        // A client that reads only after its upload would never take a response larger than the socket's buffer.
        if exchange.request_stopped && has_response && !exchange.request.is_read() {
            self.discard_input();
        }
        let has_moved =
            if has_response { self.move_response(now, effects) } else { self.read_response_head(now, effects) };
        if !has_moved && self.down.eof {
            if let Some(exchange) = self.exchange.as_deref_mut() {
                exchange.left_at.get_or_insert(now);
            }
            self.pass_half_close(effects);
        }
        has_moved
    }

    /// Passes the client's FIN on after the request. Only the backend knows whether it serves such clients or takes them as gone.
    fn pass_half_close(&mut self, effects: &mut Vec<Effect>) {
        // A stream's input ends with its response, and an HTTP/2 backend needs the connection in both directions.
        let applies = self.peer.carrier == Carrier::Connection && self.backend_protocol() == BackendProtocol::Plain;
        let Some(exchange) = self.exchange.as_deref_mut().filter(|_| applies) else { return };
        // After an upgrade, the client's remaining bytes have yet to be forwarded.
        let is_sent = exchange.request.is_moved()
            && self.up.is_flushed()
            && (exchange.wants.upgrade.is_none() || self.down.input.is_empty());
        if is_sent && self.upstream == Upstream::Open && !core::mem::replace(&mut exchange.is_half_closed, true) {
            effects.push(Effect::ShutdownWrite(Side::Up));
        }
    }

    fn read_response_head(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        // Interim responses are limited only by the client's reading.
        let Some(exchange) = self.exchange.as_deref_mut().filter(|_| self.down.has_room()) else { return false };
        match exchange.parser.response(self.up.input.filled(), &Limits::TOLERANT) {
            Ok(Parsed::Incomplete) if self.up.eof => {
                self.backend_gone(now, effects);
                true
            }
            Ok(Parsed::Incomplete) => {
                if self.up.input.is_full() {
                    self.up.input.grow(Limits::TOLERANT.head_bytes_max);
                }
                false
            }
            Ok(Parsed::Complete { head, consumed }) => {
                self.up.input.consume(consumed);
                self.take_response_head(now, head, effects);
                true
            }
            Err(error) => {
                self.answer(now, Fault::Invalid(error), effects);
                true
            }
        }
    }

    fn take_response_head(&mut self, now: Instant, mut head: ResponseHead, effects: &mut Vec<Effect>) {
        let (keeps, backend_protocol) = (self.may_keep(), self.backend_protocol());
        let Some(exchange) = self.exchange.as_deref_mut() else { return };
        if head.is_interim() {
            exchange.is_irregular |= head.is_irregular;
            if exchange.version == Version::Http11 {
                http1::strip_hop_by_hop(&mut head.headers);
                head.headers.remove("content-length");
                head.version = Version::Http11;
                http1::encode_response(&head, self.down.out());
            }
            return;
        }
        if head.status == 101 {
            return self.begin_tunnel(now, head, effects);
        }
        // On a stream, a success would mean that the tunnel is open (RFC 8441 5).
        if self.peer.carrier == Carrier::Stream && exchange.wants.upgrade.is_some() && head.status < 300 {
            return self.answer(now, Fault::NoUpgrade, effects);
        }
        let body = match http1::tolerant_response_body(&mut head, &exchange.head.method) {
            Ok(body) => body,
            Err(error) => return self.answer(now, Fault::Invalid(error), effects),
        };
        exchange.is_irregular |= head.is_irregular;
        exchange.backend_keeps = body != BodyLength::UntilClose && http1::keep_alive(head.version, &head.headers);
        exchange.backend_keeps &= exchange.allowed() == Connection::Reused;
        // Servers leave content unread that they do not expect or need, and would take it for the start of the next client's request.
        let may_be_unread =
            head.status >= 300 || matches!(exchange.head.method, Method::Get | Method::Head | Method::Options);
        exchange.backend_keeps &=
            !(may_be_unread && exchange.has_content && backend_protocol == BackendProtocol::Plain);
        exchange.drops_trailers = rewrite::strip(&mut head);
        rewrite::date(&mut head.headers, &self.settings, now);
        exchange.dress(&mut head.headers);
        exchange.stick(&mut head.headers);
        let entry = exchange.entry.as_deref().filter(|_| exchange.version == Version::Http11);
        let gzip = entry.and_then(|entry| Gzip::begin(entry, &exchange.head.headers, &mut head, body));
        let sent = if gzip.is_some() { BodyLength::Chunked } else { body };
        let sending = rewrite::response(&mut head, sent, exchange.version, keeps);
        self.keeps = sending.keeps;
        if let Some(record) = &mut self.record {
            record.status = head.status;
            record.responded = Some(now.since(exchange.started));
            record.is_event_stream =
                head.headers.get_str("content-type").is_some_and(|kind| kind.starts_with("text/event-stream"));
        }
        exchange.has_final_head = true;
        exchange.unsent_from = Some(self.down.position());
        http1::encode_response(&head, self.down.out());
        exchange.response.insert(Flow::new(body, sending.coding, &Limits::TOLERANT)).gzip = gzip;
        self.note_health(now, Health::Healthy);
    }

    fn move_response(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        let Some(exchange) = self.exchange.as_deref_mut() else { return false };
        let Some(flow) = exchange.response.as_mut() else { return false };
        if let Err(error) = flow.pump(&mut self.up, &mut self.down, |_| !exchange.drops_trailers) {
            self.fail(now, Fault::Invalid(error), effects);
            return true;
        }
        if self.up.eof && self.up.input.is_empty() && !flow.is_read() {
            // Where the close delimits the body, a reset must still count as a failure.
            if exchange.reset || flow.end_of_input().is_err() {
                self.backend_closed(now, effects);
            }
            return true;
        }
        exchange.unsent_from = None;
        let (read, moved, bytes) = (flow.is_read(), flow.is_moved(), flow.bytes);
        if let Some(record) = &mut self.record {
            record.bytes_out = bytes;
        }
        if read {
            self.leave_backend(now, effects);
        }
        if moved && self.down.is_flushed() {
            self.finish(now, effects);
            return true;
        }
        false
    }

    /// The response was read to its end: the backend has done its part.
    fn leave_backend(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(exchange) = self.exchange.as_deref_mut() else { return };
        let all_sent = exchange.request.is_moved() && self.up.is_flushed() && !exchange.request_stopped;
        // More bytes than the response had would be taken for the answer to the next request.
        let in_step = self.up.input.len() == self.down.passing() && !self.up.eof;
        let is_irregular = exchange.is_irregular || exchange.response.as_ref().is_some_and(Flow::is_irregular);
        let is_sound = all_sent && in_step && !is_irregular && !exchange.is_half_closed;
        let reuse = if exchange.backend_keeps && is_sound { Reuse::Keep } else { Reuse::Close };
        exchange.request_stopped = true;
        self.let_go(now, reuse, effects);
    }

    /// The backend's connection ended before the response did. After a client's FIN, that is how servers abandon a request.
    fn backend_closed(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.exchange.as_ref().is_some_and(|exchange| exchange.is_half_closed) {
            self.explain("the client closed its connection, and then the app did");
            self.abort(now, 499, "client_closed", effects);
        } else {
            self.fail(now, Fault::Gone, effects);
        }
    }

    fn backend_gone(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(exchange) = self.exchange.as_deref_mut() else { return };
        let mut may_repeat = !exchange.answered && !exchange.is_half_closed && exchange.is_repeatable();
        // A pooled connection may only have been stale. The end of a new one means that the backend has failed.
        if may_repeat && exchange.connection == Connection::Fresh {
            may_repeat = !exchange.was_dropped && exchange.note_failed_attempt(self.settings.attempts_max);
            exchange.was_dropped = true;
        }
        if !may_repeat {
            return self.backend_closed(now, effects);
        }
        exchange.choice = None;
        exchange.leaves = None;
        exchange.reset = false;
        exchange.request_stopped = false;
        exchange.parser = HeadParser::new();
        self.let_go(now, Reuse::Close, effects);
        self.up.eof = false;
        self.enter(now, Phase::Opening);
        effects.push(Effect::Open(Connection::Fresh));
    }

    /// Returns the timeout that applies to the exchange now, and the name of its setting.
    pub(super) fn exchange_wait(&self) -> (Duration, &'static str) {
        let settings = &self.settings;
        let is_sent =
            |exchange: &Exchange| (exchange.request.is_moved() && self.up.is_flushed()) || exchange.request_stopped;
        match self.exchange.as_deref() {
            _ if !self.down.is_flushed() => (settings.write_wait, "download rate"),
            Some(exchange) if exchange.response.is_some() => {
                let wait =
                    self.wait(|policy| policy.stream_timeout_ms.or(policy.idle_timeout_ms), settings.stream_wait);
                let is_inherited = exchange
                    .policy()
                    .is_some_and(|policy| policy.stream_timeout_ms.is_none() && policy.idle_timeout_ms.is_some());
                (wait, if is_inherited { "idle_timeout" } else { "stream_timeout" })
            }
            Some(exchange) if is_sent(exchange) => {
                (self.wait(|policy| policy.response_timeout_ms, settings.response_wait), "response_timeout")
            }
            _ => (self.wait(|policy| policy.idle_timeout_ms, settings.body_wait), "idle_timeout"),
        }
    }

    pub(super) fn exchange_deadline(&self) -> Instant {
        let Some(exchange) = &self.exchange else { return self.since };
        let (wait, _) = self.exchange_wait();
        let mut deadline = self.activity.after(wait);
        // gRPC streams can be nearly idle for hours.
        let is_upload = exchange.request.plain_bytes_left() > 0
            || !(exchange.request.is_read() || self.backend_protocol() == BackendProtocol::H2c);
        if exchange.response.is_none() && is_upload && self.up.is_flushed() {
            deadline = deadline.min(self.since.after(wait + Duration::from_secs(exchange.request.bytes / RATE_MIN)));
        }
        if !self.down.eof {
            return deadline;
        }
        let is_cancellable = self.backend_protocol() == BackendProtocol::H2c && self.down.is_flushed();
        deadline.min(self.activity.after(if is_cancellable {
            H2C_HALF_CLOSE_WAIT
        } else {
            self.settings.half_close_wait
        }))
    }

    pub(super) fn exchange_timeout(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(exchange) = &self.exchange else { return };
        let backend_is_late = exchange.request_stopped || exchange.request.is_moved() || !self.up.is_flushed();
        if self.down.eof {
            self.abort(now, 499, "client_closed", effects);
        } else if !self.down.is_flushed() || (exchange.response.is_some() && !backend_is_late) {
            self.abort_stalled(now, effects);
        } else {
            self.fail(now, if backend_is_late { Fault::BackendTimeout } else { Fault::RequestTimeout }, effects);
        }
    }

    /// The protocol the client offered to change to, as text.
    pub(super) fn offered_upgrade(&self) -> Option<String> {
        let offered = self.exchange.as_ref()?.wants.upgrade.as_deref()?;
        core::str::from_utf8(offered).ok().map(String::from)
    }
}
