//! The API client, for unix sockets and remote addresses.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use host_types::{ApiError, Code};
use http1::{BodyReader, Limits, Method, RequestHead, ResponseHead};
use os::signal::Shutdown;
use os::stream::{AsFd as _, LocalStream, PollFd, PollFlags};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::endpoint::{Endpoint, Lines, percent_encode};
use crate::remote::Remote;
use crate::services;
use crate::wire::{BODY_BYTES_MAX, Wire, read_bounded};

mod consent;
mod edit;

pub use consent::Consenter;

/// Idle connections kept for the next call.
const POOL_MAX: usize = 8;

/// Default response timeout.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait before a connection is tried again.
const AGAIN: Duration = Duration::from_millis(20);

/// So much of a request's body is written together with its head.
const WITH_HEAD_BYTES_MAX: usize = 64 << 10;

/// A JSON reply above this is refused rather than kept in memory.
const REPLY_BYTES_MAX: u64 = 64 << 20;

const _: () = assert!(BODY_BYTES_MAX < REPLY_BYTES_MAX, "a list of objects is larger than one object");

/// Query parameters.
pub type Query<'a> = &'a [(&'a str, &'a str)];

/// A client for one API. Cheap to clone; clones share a pool of idle connections.
#[derive(Clone, Debug)]
pub struct Client {
    target: Target,
    pool: Arc<Mutex<Vec<Wire<LocalStream>>>>,
    timeout: Option<Duration>,
    patience: Duration,
    repeat: Repeat,
    /// Sent with each call.
    headers: Arc<Vec<(&'static str, String)>>,
    flag: Option<(RequestFilter, Arc<AtomicBool>)>,
    consenter: Option<Arc<dyn Consenter>>,
}

/// Selects requests by their method, and by their path with its query.
pub type RequestFilter = fn(&Method, &str) -> bool;

/// Whether a request is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Safe to repeat.
    Harmless,
    /// Possibly unsafe to repeat.
    Harmful,
}

#[derive(Clone, Debug)]
enum Target {
    Socket(PathBuf),
    Service {
        dir: PathBuf,
        name: String,
    },
    Remote(Remote),
    /// There was one connection.
    Given,
}

/// A failed API call.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The connection failed, so no request was sent.
    #[error("connect to {}", target.display())]
    Connect {
        /// The socket, or the directory of a service's sockets.
        target: PathBuf,
        /// The kernel's error.
        source: io::Error,
    },
    /// The connection was lost, so the call may or may not have taken effect.
    #[error("call {path}")]
    Lost {
        /// The request path.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The server returned an error.
    #[error(transparent)]
    Refused(#[from] ApiError),
    /// The response is malformed.
    #[error("read the reply of {path}")]
    Decode {
        /// The request path.
        path: String,
        /// The parse error.
        source: serde_json::Error,
    },
}

impl CallError {
    /// The API error code, if the server rejected the call.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        match self {
            CallError::Refused(error) => Some(error.code),
            _ => None,
        }
    }

    /// Whether the server responded with "not found".
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.code() == Some(Code::NotFound)
    }

    /// Whether a retry may succeed. A call whose connection was lost may already have taken effect.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            CallError::Connect { .. } | CallError::Lost { .. } => true,
            CallError::Refused(error) => error.retryable,
            CallError::Decode { .. } => false,
        }
    }
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> ApiError {
        match error {
            CallError::Refused(error) => error,
            CallError::Connect { .. } | CallError::Lost { .. } => {
                ApiError::retryable(Code::Unavailable, os::text::chain(&error))
            }
            CallError::Decode { .. } => ApiError::new(Code::Internal, os::text::chain(&error)),
        }
    }
}

/// A response with a streamed body.
#[derive(Debug)]
pub struct Response {
    /// Status and headers.
    pub head: ResponseHead,
    wire: Option<Wire<LocalStream>>,
    body: BodyReader,
    pool: Arc<Mutex<Vec<Wire<LocalStream>>>>,
}

impl Client {
    /// A client for the API on `socket`. Connects on first use.
    #[must_use]
    pub fn socket(socket: &Path) -> Client {
        Client::new(Target::Socket(socket.to_path_buf()))
    }

    /// A client for a system service. Uses the first of the service's jobs that accepts a connection, trying local jobs first.
    #[must_use]
    pub fn service(run_dir: &Path, name: &str) -> Client {
        Client::new(Target::Service { dir: services::service_dir(run_dir, name), name: name.to_owned() })
    }

    /// A client for a remote API.
    #[must_use]
    pub fn remote(remote: &Remote) -> Client {
        Client::new(Target::Remote(remote.clone()))
    }

    /// A client that uses one existing connection and cannot reconnect.
    #[must_use]
    pub fn connected(stream: LocalStream) -> Client {
        let client = Client::new(Target::Given);
        client.pool.lock().unwrap_or_else(PoisonError::into_inner).push(Wire::new(stream));
        client
    }

    fn new(target: Target) -> Client {
        let (timeout, patience) = (Some(REPLY_TIMEOUT), Duration::ZERO);
        Client {
            target,
            pool: Arc::default(),
            timeout,
            patience,
            repeat: Repeat::Harmful,
            headers: Arc::default(),
            flag: None,
            consenter: None,
        }
    }

    /// Set `flag` with each request that `filter` selects.
    #[must_use]
    pub fn flagging(mut self, filter: RequestFilter, flag: &Arc<AtomicBool>) -> Client {
        self.flag = Some((filter, Arc::clone(flag)));
        self
    }

    /// Add a header to every request.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: String) -> Client {
        Arc::make_mut(&mut self.headers).push((name, value));
        self
    }

    /// Set the timeout for a response, and for a pause within one.
    #[must_use]
    pub fn timeout(mut self, limit: Option<Duration>) -> Client {
        self.timeout = limit;
        self
    }

    /// Retry failed connection attempts for this long, since the service may be being replaced.
    #[must_use]
    pub fn patience(mut self, limit: Duration) -> Client {
        self.patience = limit;
        self
    }

    /// Treat JSON calls as idempotent: a call whose connection broke is repeated until the connect retry period ends.
    #[must_use]
    pub fn repeating(mut self) -> Client {
        self.repeat = Repeat::Harmless;
        self
    }

    /// Call an endpoint that returns JSON.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn call<Q: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, R>,
        params: &[&str],
        body: &Q,
    ) -> Result<R, CallError> {
        self.call_query(endpoint, params, &[], body)
    }

    /// As [`Client::call`], with a query.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn call_query<Q: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, R>,
        params: &[&str],
        query: Query<'_>,
        body: &Q,
    ) -> Result<R, CallError> {
        let path = with_query(endpoint.fill(params), query);
        let text = self.exchange_json(&endpoint.method, &path, &encode(&path, body)?)?;
        let text: &[u8] = if text.is_empty() { b"null" } else { &text };
        serde_json::from_slice(text).map_err(|source| CallError::Decode { path, source })
    }

    /// The part of a call that does not depend on its types, and so is compiled once.
    fn exchange_json(&self, method: &Method, path: &str, json: &[u8]) -> Result<Vec<u8>, CallError> {
        let deadline = os::clock::now().after(self.patience);
        // A read-only request is safe to repeat.
        let is_harmless = self.repeat == Repeat::Harmless || *method == Method::Get;
        loop {
            match self.send_json(method, path, json).and_then(|mut response| response.text(path)) {
                Err(CallError::Lost { .. }) if is_harmless && os::clock::now() < deadline => {
                    os::clock::pause(AGAIN);
                }
                answer => return answer,
            }
        }
    }

    /// Call an endpoint that returns a stream of JSON lines.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn lines<Q: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, Lines<R>>,
        params: &[&str],
        query: Query<'_>,
        body: &Q,
    ) -> Result<LineReader<R>, CallError> {
        let path = with_query(endpoint.fill(params), query);
        let response = self.send_json(&endpoint.method, &path, &encode(&path, body)?)?;
        Ok(LineReader { path, input: io::BufReader::new(response), line: Vec::new(), item: std::marker::PhantomData })
    }

    /// Upgrade the connection to `protocol`; returns the stream and any bytes already received.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn upgrade<Q: Serialize, R>(
        &self,
        endpoint: &Endpoint<Q, R>,
        params: &[&str],
        query: Query<'_>,
        protocol: &str,
        body: &Q,
    ) -> Result<(LocalStream, Vec<u8>), CallError> {
        let path = with_query(endpoint.fill(params), query);
        let json = encode(&path, body)?;
        let headers = [("Content-Type", "application/json"), ("Connection", "Upgrade"), ("Upgrade", protocol)];
        let response = self.send(&endpoint.method, &path, &headers, Body::json(&json))?;
        if response.head.status != 101 {
            return Err(response.refusal(&path));
        }
        let Some(wire) = response.wire else { return Err(lost(&path, io::ErrorKind::NotConnected.into())) };
        let (stream, early) = wire.into_parts();
        stream.set_read_timeout(None).map_err(|source| lost(&path, source))?;
        Ok((stream, early))
    }

    /// Send an arbitrary request. A status of 400 or above is returned as an error.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn request(
        &self,
        method: &Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Body<'_>,
    ) -> Result<Response, CallError> {
        let response = self.send(method, path, headers, body)?;
        if response.head.status >= 400 {
            return Err(response.refusal(path));
        }
        Ok(response)
    }

    /// Send any request, possibly to a third-party server, and return the response regardless of its status.
    ///
    /// # Errors
    /// If no response was received.
    pub fn ask(
        &self,
        method: &Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Body<'_>,
    ) -> Result<(u16, Response), CallError> {
        self.send(method, path, headers, body).map(|response| (response.head.status, response))
    }

    fn send_json(&self, method: &Method, path: &str, json: &[u8]) -> Result<Response, CallError> {
        match &self.consenter {
            Some(user) if *method != Method::Get => self.request_with_consent(user.as_ref(), method, path, json),
            _ => self.request(method, path, &[("Content-Type", "application/json")], Body::json(json)),
        }
    }

    fn send(
        &self,
        method: &Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Body<'_>,
    ) -> Result<Response, CallError> {
        if let Some((filter, flag)) = &self.flag
            && filter(method, path)
        {
            flag.store(true, Ordering::Relaxed);
        }
        let failed = |source| lost(path, source);
        let mut head = RequestHead::new(method.clone(), path)
            .map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidInput, error.to_string())))?;
        let mut add = |name: &str, value: &str| {
            head.headers
                .append(name, value)
                .map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidInput, error.to_string())))
        };
        // Third-party servers route by the `Host` header.
        if !headers.iter().any(|(name, _)| *name == "Host") {
            add("Host", "slipway")?;
        }
        for (name, value) in
            headers.iter().copied().chain(self.headers.iter().map(|(name, value)| (*name, value.as_str())))
        {
            add(name, value)?;
        }
        match &body {
            Body::None if matches!(method, Method::Get | Method::Head | Method::Delete) => {}
            Body::None => add("Content-Length", "0")?,
            Body::Bytes(bytes) => add("Content-Length", &bytes.len().to_string())?,
            Body::Reader(_) => add("Transfer-Encoding", "chunked").and_then(|()| add("Expect", "100-continue"))?,
        }
        let mut bytes = Vec::with_capacity(256);
        http1::encode_request(&head, &mut bytes);
        // A small body goes in one write with the head. The copy of a large one would stay with the allocator.
        let content = if let Body::Bytes(content) = body { content } else { &[] };
        let (first, rest) = content.split_at(content.len().min(WITH_HEAD_BYTES_MAX));
        bytes.extend_from_slice(first);
        // The body is sent only after `100 Continue`, so until then an upload can be retried like a read.
        let can_repeat = matches!(body, Body::Reader(_)) || *method == Method::Get;
        let deadline = os::clock::now().after(self.patience);
        let (mut wire, mut head) = loop {
            let mut wire = self.connection()?;
            let sent = wire
                .stream
                .set_read_timeout(self.timeout)
                .and_then(|()| [&bytes[..], rest].into_iter().try_for_each(|part| wire.stream.write_all(part)));
            // A server may refuse before it has read everything: its reply says more than our broken pipe.
            match wire.any_response() {
                Ok(head) => break (wire, head),
                Err(_) if can_repeat && os::clock::now() < deadline => os::clock::pause(AGAIN),
                Err(source) => return Err(failed(sent.err().unwrap_or(source))),
            }
        };
        if head.is_interim() {
            let sent = if let Body::Reader(content) = body { send_chunks(&mut wire.stream, content) } else { Ok(()) };
            head = match sent {
                // The server waits for the rest: it learns from the closed connection that there is none.
                Err(Unsent::Content(source)) => return Err(failed(source)),
                Err(Unsent::Stream(source)) => wire.response().map_err(|_| failed(source))?,
                Ok(()) => wire.response().map_err(failed)?,
            };
        }
        let length = http1::response_body(&head, method)
            .map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidData, error.to_string())))?;
        let body = BodyReader::new(length, &Limits::STANDARD);
        Ok(Response { head, wire: Some(wire), body, pool: Arc::clone(&self.pool) })
    }

    fn connection(&self) -> Result<Wire<LocalStream>, CallError> {
        while let Some(wire) = self.pool.lock().unwrap_or_else(PoisonError::into_inner).pop() {
            if is_quiet(&wire.stream) {
                return Ok(wire);
            }
        }
        let deadline = os::clock::now().after(self.patience);
        loop {
            let (target, connected) = match &self.target {
                Target::Socket(socket) => (socket.clone(), os::stream::connect(socket)),
                Target::Service { dir, name } => (dir.clone(), connect_any(dir, name)),
                Target::Remote(remote) => (PathBuf::from(remote.addresses()), remote.connect()),
                Target::Given => (PathBuf::from("whoever was there"), Err(io::ErrorKind::NotConnected.into())),
            };
            match connected {
                Ok(stream) => return Ok(Wire::new(stream)),
                Err(source) if os::clock::now() >= deadline => {
                    return Err(CallError::Connect { target, source });
                }
                // Nothing was sent yet, so trying again is harmless.
                Err(_) => os::clock::pause(AGAIN),
            }
        }
    }
}

/// Connect to whichever socket in `dir` has a listener; those of dead jobs have none.
fn connect_any(dir: &Path, name: &str) -> io::Result<LocalStream> {
    match services::sockets_in(dir) {
        none if none.is_empty() => match std::fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(error),
            _ => Err(io::Error::new(io::ErrorKind::NotFound, format!("no job of {name} is running"))),
        },
        sockets => services::connect_first(&sockets),
    }
}

/// Nothing has arrived on an idle connection: the server has not closed it.
fn is_quiet(stream: &LocalStream) -> bool {
    os::stream::poll(&mut [PollFd::new(stream, PollFlags::IN)], Some(Duration::ZERO)).is_ok_and(|count| count == 0)
}

/// Why a body was not sent to its end.
enum Unsent {
    /// Reading the source failed.
    Content(io::Error),
    /// Writing to the connection failed.
    Stream(io::Error),
}

fn send_chunks(stream: &mut LocalStream, content: &mut dyn Read) -> Result<(), Unsent> {
    let mut buffer = vec![0; 64 * 1024];
    let mut bytes = Vec::with_capacity(buffer.len() + 32);
    loop {
        let got = match content.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            got => got.map_err(Unsent::Content)?,
        };
        bytes.clear();
        if got == 0 {
            http1::encode_last_chunk(None, &mut bytes);
            return stream.write_all(&bytes).map_err(Unsent::Stream);
        }
        http1::encode_chunk(&buffer[..got], &mut bytes);
        stream.write_all(&bytes).map_err(Unsent::Stream)?;
    }
}

/// The body of a request.
#[expect(missing_debug_implementations, reason = "a reader has none")]
pub enum Body<'a> {
    /// No body.
    None,
    /// A body held in memory.
    Bytes(&'a [u8]),
    /// A body streamed from a reader, with chunked encoding.
    Reader(&'a mut dyn Read),
}

impl<'a> Body<'a> {
    /// `()` is no body at all.
    fn json(json: &'a [u8]) -> Body<'a> {
        if json == b"null" { Body::None } else { Body::Bytes(json) }
    }
}

impl Response {
    /// The whole body, if it is not too large for memory.
    fn text(&mut self, path: &str) -> Result<Vec<u8>, CallError> {
        read_bounded(self, REPLY_BYTES_MAX).map_err(|error| match error.code {
            Code::TooLarge => CallError::Refused(error),
            _ => lost(path, io::Error::new(io::ErrorKind::UnexpectedEof, error.message)),
        })
    }

    fn refusal(mut self, path: &str) -> CallError {
        let status = self.head.status;
        let text = match self.text(path) {
            Ok(text) => text,
            Err(error) => return error,
        };
        CallError::Refused(serde_json::from_slice(&text).unwrap_or_else(|_| {
            // Flynn's form of "not found" has no body.
            let code = match status {
                404 => Code::NotFound,
                401 => Code::Unauthorized,
                503 => Code::Unavailable,
                _ => Code::Internal,
            };
            let text = String::from_utf8_lossy(&text);
            let said = if text.is_empty() { http1::reason(status) } else { text.trim() };
            ApiError { retryable: status == 503, ..ApiError::new(code, format!("{path}: {status} {said}")) }
        }))
    }
}

impl Read for Response {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Some(wire) = self.wire.as_mut() else { return Ok(0) };
        let got = wire.body(&mut self.body, out);
        match &got {
            Ok(_) if self.body.is_done() => self.give_back(),
            Ok(_) => {}
            Err(error) if is_timeout(error) => {}
            Err(_) => self.wire = None,
        }
        got
    }
}

impl Response {
    fn give_back(&mut self) {
        let keep = http1::keep_alive(self.head.version, &self.head.headers) && self.head.status != 101;
        let Some(wire) = self.wire.take() else { return };
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        if keep && pool.len() < POOL_MAX {
            pool.push(wire);
        }
    }
}

/// Reads a stream of JSON lines; each is one item.
#[derive(Debug)]
pub struct LineReader<R> {
    path: String,
    input: io::BufReader<Response>,
    line: Vec<u8>,
    item: std::marker::PhantomData<fn() -> R>,
}

impl<R: DeserializeOwned> LineReader<R> {
    /// Wait until data may be readable or shutdown is requested; false for the latter.
    #[must_use]
    pub fn wait(&self, shutdown: &Shutdown) -> bool {
        let Some(wire) = self.input.get_ref().wire.as_ref() else { return true };
        // Bytes that were read already, be they only framing, do not show on the descriptor.
        if !self.input.buffer().is_empty() || wire.has_unread() {
            return true;
        }
        while !shutdown.asked() {
            if shutdown.wait_readable(wire.stream.as_fd(), Duration::from_secs(3_600)) {
                return true;
            }
        }
        false
    }

    /// The next item, or `Quiet` if none arrives within `limit`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn next_within(&mut self, limit: Duration) -> Result<Polled<R>, CallError> {
        if let Some(wire) = self.input.get_ref().wire.as_ref() {
            wire.stream.set_read_timeout(Some(limit)).map_err(|source| lost(&self.path, source))?;
        }
        self.read_line()
    }

    fn read_line(&mut self) -> Result<Polled<R>, CallError> {
        use std::io::BufRead;
        #[derive(serde::Deserialize)]
        struct Failed {
            error: ApiError,
        }
        match self.input.read_until(b'\n', &mut self.line) {
            Ok(0) if self.line.is_empty() => return Ok(Polled::End),
            Ok(_) => {}
            // A partial line is kept for the next call.
            Err(error) if is_timeout(&error) => return Ok(Polled::Quiet),
            Err(source) => return Err(lost(&self.path, source)),
        }
        let line = std::mem::take(&mut self.line);
        if line.starts_with(b"{\"error\":")
            && let Ok(failed) = serde_json::from_slice::<Failed>(&line)
        {
            return Err(CallError::Refused(failed.error));
        }
        let parsed = serde_json::from_slice(&line);
        parsed.map(Polled::Item).map_err(|source| CallError::Decode { path: self.path.clone(), source })
    }
}

/// The result of reading a stream with a timeout.
#[derive(Debug)]
pub enum Polled<R> {
    /// An item.
    Item(R),
    /// The timeout expired.
    Quiet,
    /// The stream ended.
    End,
}

impl<R: DeserializeOwned> Iterator for LineReader<R> {
    type Item = Result<R, CallError>;

    fn next(&mut self) -> Option<Result<R, CallError>> {
        match self.read_line() {
            Ok(Polled::Item(item)) => Some(Ok(item)),
            Ok(Polled::End) => None,
            Ok(Polled::Quiet) => Some(Err(lost(&self.path, io::ErrorKind::TimedOut.into()))),
            Err(error) => Some(Err(error)),
        }
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

fn lost(path: &str, source: io::Error) -> CallError {
    // The kernel reports a timeout as "resource temporarily unavailable", which is misleading.
    let source =
        if is_timeout(&source) { io::Error::new(io::ErrorKind::TimedOut, "no answer in time") } else { source };
    CallError::Lost { path: path.to_owned(), source }
}

fn encode<Q: Serialize>(path: &str, body: &Q) -> Result<Vec<u8>, CallError> {
    serde_json::to_vec(body).map_err(|source| CallError::Decode { path: path.to_owned(), source })
}

/// Append query parameters to a path.
#[must_use]
pub fn with_query(mut path: String, query: Query<'_>) -> String {
    for (at, (key, value)) in query.iter().enumerate() {
        path.push(if at == 0 { '?' } else { '&' });
        path.push_str(&percent_encode(key));
        path.push('=');
        path.push_str(&percent_encode(value));
    }
    path
}
