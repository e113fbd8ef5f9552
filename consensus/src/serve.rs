//! etcd v3's JSON API: client connections, served on the member's thread.
//!
//! A request is read completely and passed to the member, and the response is written when it is ready. The
//! connection's next request waits until then. A watch occupies its connection. Nothing here blocks.
//!
//! One difference from etcd, which has not affected any client: unary errors carry a Content-Length and no trailers.

mod convert;
pub(crate) mod http;
mod reply;
pub(crate) mod rpc;
mod snapshot;
mod watch;

pub(crate) use self::convert::key_range;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use consensus_core::store::watch::{WatchReply, WatcherId};
use mio::{Registry, Token};
use slab::Slab;
use stdx::Instant;
use store_client::wire::{CallFailure, StreamError, StreamReply};

use self::http::{Next, Request, Requests};
use self::rpc::{Call, Form};
use self::watch::Watch;
use crate::access::Access;
use crate::limits::{CLIENTS_MAX, WATCH_BACKLOG_BYTES};
use crate::member::{ClientRequest, ClientResponse, Member, Refusal, ResponseHeader, Ticket};
use crate::metrics::Metrics;
use crate::permissions::Permissions;
use crate::stream::{Got, Stream};

/// The etcd release whose API this implements. Clients choose paths by it.
const VERSION: &[u8] = br#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#;

/// Idle timeout of a connection, between requests or within one.
const IDLE: Duration = Duration::from_secs(600);

/// See [`State::Closing`].
const DISCARD_BYTES_MAX: usize = 16 * 1024 * 1024;

pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";

/// An error response of the etcd API.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Denial {
    code: u32,
    message: String,
}

impl From<Refusal> for Denial {
    fn from(refusal: Refusal) -> Denial {
        Denial { code: refusal.code(), message: refusal.to_string() }
    }
}

impl Denial {
    pub(crate) fn new(code: u32, message: &str) -> Denial {
        Denial { code, message: message.to_owned() }
    }

    fn invalid(message: impl Into<String>) -> Denial {
        Denial { code: 3, message: message.into() }
    }

    pub(crate) fn forbidden() -> Denial {
        Denial::new(7, "etcdserver: permission denied")
    }

    /// The body of a unary response.
    pub(crate) fn into_json(self) -> Vec<u8> {
        let failure = CallFailure { error: self.message.clone(), message: self.message, code: self.code };
        serde_json::to_vec(&failure).unwrap_or_default()
    }

    /// The HTTP status of the gRPC code, as grpc-gateway maps it.
    pub(crate) fn status(&self) -> u16 {
        match self.code {
            3 | 11 => 400,
            16 => 401,
            7 => 403,
            5 => 404,
            8 => 429,
            9 => 412,
            14 => 503,
            4 => 504,
            _ => 500,
        }
    }

    fn in_stream(self) -> StreamError {
        let status = self.status();
        StreamError {
            grpc_code: self.code,
            http_code: status,
            message: self.message,
            http_status: http1::reason(status).to_owned(),
        }
    }
}

#[derive(Debug)]
enum State {
    /// Waits for a request, or for the rest of one.
    Reading,
    /// Waits for the member's response.
    Pending { form: Form, keeps: bool },
    /// Streams a watch.
    Watching(Box<Watch>),
    /// Waits for a snapshot that includes this entry.
    Downloading(u64),
    /// Sends the remaining output, then closes. First discards up to this many bytes of a rejected request, because a
    /// client whose connection broke would not read the error.
    Closing { discards: usize },
}

#[derive(Debug)]
struct Client {
    stream: Stream,
    requests: Requests,
    state: State,
    /// Distinguishes this client from earlier ones in the same slot.
    serial: u32,
    /// There may be something to read that was not read yet.
    readable: bool,
    access: Option<Arc<Access>>,
    /// The client's permissions; `None` means unrestricted.
    permissions: Option<Permissions>,
    active_at: Instant,
}

/// All connections of clients.
#[derive(Debug)]
pub(crate) struct Clients {
    open: Slab<Client>,
    registry: Registry,
    /// Held by each thread that sends a snapshot.
    downloads: Arc<()>,
    serial: u32,
    out: Vec<u8>,
    body: Vec<u8>,
    /// The read buffer.
    scratch: Vec<u8>,
    sweep_at: Instant,
    delay: watch::Delay,
}

/// The ticket of a connection's requests: its slot and its serial number.
fn ticket(key: usize, serial: u32) -> Ticket {
    (key as u64) << 33 | u64::from(serial) << 1
}

fn place(ticket: Ticket) -> (usize, u32) {
    (usize::try_from(ticket >> 33).unwrap_or(usize::MAX), u32::try_from((ticket >> 1) & 0xffff_ffff).unwrap_or(0))
}

impl Clients {
    pub(crate) fn new(registry: Registry) -> Clients {
        Clients {
            open: Slab::new(),
            registry,
            downloads: Arc::new(()),
            serial: 0,
            out: Vec::new(),
            body: Vec::new(),
            scratch: Vec::new(),
            sweep_at: Instant::START,
            delay: watch::Delay::of_environment(),
        }
    }

    pub(crate) fn accept(
        &mut self,
        now: Instant,
        mut stream: Stream,
        access: Option<Arc<Access>>,
        permissions: Option<Permissions>,
        token: impl Fn(usize) -> Token,
    ) -> io::Result<()> {
        if self.open.len() >= CLIENTS_MAX {
            return Err(io::Error::other("too many connections"));
        }
        self.serial = self.serial.wrapping_add(1);
        let place = self.open.vacant_entry();
        stream.register(&self.registry, token(place.key()))?;
        place.insert(Client {
            stream,
            requests: Requests::default(),
            state: State::Reading,
            serial: self.serial,
            readable: false,
            access,
            permissions,
            active_at: now,
        });
        Ok(())
    }

    /// Handle a connection that became readable or writable.
    pub(crate) fn ready(&mut self, now: Instant, key: usize, member: &mut Member, metrics: &mut Metrics) {
        let Some(client) = self.open.get_mut(key) else { return };
        client.active_at = now;
        client.readable = true;
        if client.stream.flush().is_err() {
            return self.close(key, member);
        }
        self.go_on(now, key, member, metrics);
    }

    /// Take requests for as long as there are any and none waits for its response.
    fn go_on(&mut self, now: Instant, key: usize, member: &mut Member, metrics: &mut Metrics) {
        while let Some(client) = self.open.get_mut(key) {
            match &client.state {
                // Stop reading requests from a client that does not read its responses.
                State::Reading if client.stream.backlog() > WATCH_BACKLOG_BYTES => return,
                State::Reading => {
                    match client.requests.next(client.access.as_deref().filter(|_| !client.stream.is_certified())) {
                        Next::Request(request) => {
                            metrics.requests += 1;
                            self.take(now, key, request, member);
                            continue;
                        }
                        Next::Refuse(status, why) => {
                            self.reply(key, status, TEXT, why.as_bytes(), false);
                            self.discard_and_close(key);
                            continue;
                        }
                        Next::Deny(denial) => {
                            self.deny(key, denial, false);
                            self.discard_and_close(key);
                            continue;
                        }
                        Next::Continue if client.stream.send(b"HTTP/1.1 100 Continue\r\n\r\n").is_err() => {
                            return self.close(key, member);
                        }
                        Next::More | Next::Continue => {}
                    }
                }
                State::Closing { discards: 0 } if client.stream.backlog() == 0 => return self.close(key, member),
                // Pipelined input stays in the socket until the response is sent.
                State::Pending { .. } => return,
                State::Watching(_) => {
                    if client.stream.backlog() < WATCH_BACKLOG_BYTES {
                        self.watch_on(key, member);
                    }
                }
                State::Downloading(_) => {}
                State::Closing { .. } => {}
            }
            let Some(client) = self.open.get_mut(key) else { return };
            if !client.readable {
                return;
            }
            let got = client.stream.read(&mut client.requests.input, &mut self.scratch);
            client.readable = matches!(got, Ok(Got::Some));
            if let State::Closing { discards } = &mut client.state {
                *discards = discards.saturating_sub(client.requests.input.len());
            }
            if !matches!(client.state, State::Reading) {
                // A stream ends with its connection; nothing else is expected on it.
                client.requests.input.clear();
            }
            if !matches!(got, Ok(Got::All | Got::Some)) {
                return self.close(key, member);
            }
        }
    }

    fn take(&mut self, now: Instant, key: usize, request: Request, member: &mut Member) {
        let Some(client) = self.open.get_mut(key) else { return };
        let to = ticket(key, client.serial);
        let (path, keeps) = (request.head.target.path(), request.keeps());
        if request.is_get() {
            let form = match path {
                "/version" => return self.reply(key, 200, JSON, VERSION, keeps),
                "/health" => Form::Health,
                "/metrics" => Form::Metrics,
                _ if rpc::call(path, b"").is_some() => {
                    return self.reply(key, 405, TEXT, b"Method Not Allowed\n", keeps);
                }
                _ => return self.reply(key, 404, TEXT, b"Not Found\n", keeps),
            };
            client.state = State::Pending { form, keeps };
            return member.ask(now, to, ClientRequest::Status);
        }
        let mut call = match (rpc::call(path, &request.body), request.denied) {
            (None, _) => return self.reply(key, 404, TEXT, b"Not Found\n", keeps),
            (_, Some(denial)) | (Some(Err(denial)), None) => return self.deny(key, denial, keeps),
            (Some(Ok(call)), None) => call,
        };
        if client.permissions.is_some_and(|permissions| !permissions.admit(&mut call)) {
            return self.deny(key, Denial::forbidden(), keeps);
        }
        match call {
            Call::ClientRequest(ask, form) => {
                client.state = State::Pending { form, keeps };
                member.ask(now, to, ask);
            }
            Call::Watch(create) => self.watch(key, *create, member),
            Call::Snapshot => self.download(key, member),
            Call::Nothing => self.reply(key, 200, JSON, b"{}", keeps),
            Call::Authenticate { name, password } => {
                let token = match &client.access {
                    Some(access) => access.authenticate(&name, &password),
                    None => Err(Access::not_enabled()),
                };
                match token {
                    Ok(token) => self.reply(key, 200, JSON, &token, keeps),
                    Err(denial) => self.deny(key, denial, keeps),
                }
            }
        }
    }

    /// Handle the member's response.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        to: Ticket,
        heading: &ResponseHeader,
        answer: ClientResponse,
        member: &mut Member,
        metrics: &mut Metrics,
    ) {
        let (key, serial) = place(to);
        let Some(client) = self.open.get_mut(key).filter(|client| client.serial == serial) else { return };
        let State::Pending { form, keeps } = std::mem::replace(&mut client.state, State::Reading) else { return };
        let mut body = std::mem::take(&mut self.body);
        body.clear();
        match (&form, &answer) {
            (Form::Health, ClientResponse::Status(status)) => {
                let led = status.raft.leader.is_some();
                let text: &[u8] = if led { br#"{"health":"true"}"# } else { br#"{"health":"false"}"# };
                self.reply(key, if led { 200 } else { 503 }, TEXT, text, keeps);
            }
            (Form::Metrics, ClientResponse::Status(status)) => {
                let text = metrics.render(status, self.open.len());
                self.reply(key, 200, metrics::CONTENT_TYPE, text.as_bytes(), keeps);
            }
            _ => match rpc::print(&form, heading, answer, &mut body) {
                Ok(()) if matches!(form, Form::KeepAlive(_)) => self.one_line(key, &body, keeps),
                Ok(()) => self.reply(key, 200, JSON, &body, keeps),
                // A stream that has not begun has a status still.
                Err(denial) if matches!(form, Form::KeepAlive(_)) => {
                    let status = denial.status();
                    let error = StreamReply::<()> { result: None, error: Some(denial.in_stream()) };
                    self.reply(key, status, JSON, &serde_json::to_vec(&error).unwrap_or_default(), keeps);
                }
                Err(denial) => self.deny(key, denial, keeps),
            },
        }
        body.shrink_to(64 * 1024);
        self.body = body;
        self.go_on(now, key, member, metrics);
    }

    /// Send a watch reply, which is serialized once for all its watchers.
    pub(crate) fn send_events(
        &mut self,
        to: &[WatcherId],
        heading: &ResponseHeader,
        reply: WatchReply,
        member: &mut Member,
    ) {
        let next = match &reply {
            WatchReply::Events { next, .. } => Some(*next),
            WatchReply::Compacted { .. } => None,
        };
        let mut message = std::mem::take(&mut self.body);
        message.clear();
        watch::print(heading, reply, &mut message);
        for id in to {
            let (key, serial) = place(*id);
            if self.open.get(key).is_some_and(|client| client.serial == serial) {
                self.told(key, next, &message, member);
            }
        }
        message.shrink_to(64 * 1024);
        self.body = message;
    }

    fn reply(&mut self, key: usize, status: u16, content_type: &str, body: &[u8], keeps: bool) {
        self.out.clear();
        http::reply(status, content_type, body, keeps, &mut self.out);
        self.send(key);
        self.end_unless(key, keeps);
    }

    /// A stream of one message.
    fn one_line(&mut self, key: usize, message: &[u8], keeps: bool) {
        self.out.clear();
        self.out.extend_from_slice(http::STREAM_HEAD);
        http::line(message, &mut self.out);
        self.out.extend_from_slice(b"0\r\n\r\n");
        self.send(key);
        self.end_unless(key, keeps);
    }

    /// Close the connection after the response, unless it is keep-alive.
    fn end_unless(&mut self, key: usize, keeps: bool) {
        if !keeps && let Some(client) = self.open.get_mut(key) {
            client.state = State::Closing { discards: 0 };
        }
    }

    /// See [`State::Closing`].
    fn discard_and_close(&mut self, key: usize) {
        if let Some(client) = self.open.get_mut(key) {
            client.state = State::Closing { discards: DISCARD_BYTES_MAX };
        }
    }

    fn deny(&mut self, key: usize, denial: Denial, keeps: bool) {
        let status = denial.status();
        // A restarted member answers on a new connection.
        let keeps = keeps && denial != Denial::from(Refusal::Stopped);
        self.reply(key, status, JSON, &denial.into_json(), keeps);
    }

    /// Send the content of `out`.
    fn send(&mut self, key: usize) {
        if let Some(client) = self.open.get_mut(key)
            && client.stream.send(&self.out).is_err()
        {
            // The next read detects the closed connection.
            client.state = State::Closing { discards: 0 };
            client.readable = true;
        }
        self.out.shrink_to(256 * 1024);
    }

    fn close(&mut self, key: usize, member: &mut Member) {
        if let Some(client) = self.open.try_remove(key)
            && matches!(client.state, State::Watching(_))
        {
            member.unwatch(ticket(key, client.serial));
        }
    }

    /// Periodic work: close idle connections and send progress notifications to watchers.
    pub(crate) fn sweep(&mut self, now: Instant, member: &mut Member) {
        self.send_delayed(now, member);
        if now < self.sweep_at {
            return;
        }
        self.sweep_at = now.after(IDLE / 20);
        let sleeps = |client: &Client| {
            now.since(client.active_at) > IDLE && matches!(client.state, State::Reading | State::Closing { .. })
        };
        let asleep: Vec<usize> = self.open.iter().filter(|(_, client)| sleeps(client)).map(|(key, _)| key).collect();
        asleep.into_iter().for_each(|key| self.close(key, member));
        self.notify(now, member);
    }

    /// When to sweep; never without connections.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let sweep_at = self.delay.deadline().map_or(self.sweep_at, |due| due.min(self.sweep_at));
        (!self.open.is_empty()).then_some(sweep_at)
    }

    /// Shut down: send finished responses, and fail pending requests with the reason.
    pub(crate) fn stop(&mut self) {
        let waiting = |client: &Client| matches!(client.state, State::Pending { .. });
        let keys: Vec<usize> = self.open.iter().filter(|(_, client)| waiting(client)).map(|(key, _)| key).collect();
        for key in keys {
            self.deny(key, Refusal::Stopped.into(), false);
        }
        self.open.clear();
    }
}

#[cfg(test)]
mod tests;
