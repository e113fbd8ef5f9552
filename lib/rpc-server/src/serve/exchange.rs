//! One request and its response on a connection.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use host_types::{ApiError, Code};
use http1::{BodyReader, Headers, Limits, Method, RequestHead, ResponseHead};
use rpc::wire::{BODY_BYTES_MAX, Wire, read_bounded};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::grpc::{self, Dialect};

/// The most bytes of an unread body that are discarded; with more, the connection is closed.
const LEFTOVER_BYTES_MAX: u64 = 256 * 1024;

/// The write timeout of a response.
pub(super) const WRITE_STALL: Duration = Duration::from_secs(60);

/// One request and its response.
#[derive(Debug)]
pub struct Exchange<'a> {
    wire: &'a mut Option<Wire<UnixStream>>,
    body: BodyReader,
    /// The body, between [`Exchange::peek_json`] and its next read as JSON.
    peeked: Option<Vec<u8>>,
    expects_continue: bool,
    /// A response to HEAD has no body, even for an error: the client would read it as the next response.
    wants_content: bool,
    /// Git and browsers send credentials only after a challenge.
    demands_login: bool,
    /// Set for a gRPC call, whose errors are sent as its status.
    pub(super) grpc: Option<Dialect>,
    /// Whether the connection is closed after this response.
    pub(super) is_last: bool,
    /// Further header fields of the response.
    fields: Vec<(&'static str, String)>,
    reply: Reply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    None,
    /// Chunks are being sent.
    Open,
    Whole,
    /// The connection's framing is lost.
    Broken,
}

/// Deserialize JSON; an error names the field. Every body is read here, so that its type is compiled for one deserializer only.
fn read<Q: DeserializeOwned>(body: &[u8]) -> Result<Q, ApiError> {
    let mut input = serde_json::Deserializer::from_slice(body);
    let read = serde_path_to_error::deserialize(&mut input).map_err(invalid_body)?;
    expect_end(&mut input).map(|()| read)
}

fn invalid_body(error: serde_path_to_error::Error<serde_json::Error>) -> ApiError {
    let path = error.path().to_string();
    let inner = error.into_inner();
    let code = if inner.is_data() { Code::Validation } else { Code::Syntax };
    if path != "." && inner.is_data() {
        return ApiError::invalid(&path, &format!("is not valid: {inner}"));
    }
    ApiError::new(code, format!("the body is not valid: {inner}"))
}

fn expect_end(input: &mut serde_json::Deserializer<serde_json::de::SliceRead<'_>>) -> Result<(), ApiError> {
    input.end().map_err(|error| ApiError::new(Code::Syntax, format!("the body is not valid: {error}")))
}

/// The error for a request without a body, from that for `{}`.
fn missing_body(error: &ApiError) -> ApiError {
    let cause = error.message.trim_start_matches("the body is not valid: ");
    ApiError::new(Code::Syntax, format!("a JSON body is needed: {cause}"))
}

impl<'a> Exchange<'a> {
    pub(super) fn new(
        wire: &'a mut Option<Wire<UnixStream>>,
        head: &RequestHead,
    ) -> Result<Exchange<'a>, http1::Error> {
        let body = BodyReader::new(http1::request_body(head)?, &Limits::STANDARD);
        let expects_continue = http1::expects_continue(head)?;
        if let Some(wire) = wire.as_ref() {
            // A failure here shows again, and is handled, at the next write.
            let _ = wire.stream.set_write_timeout(Some(WRITE_STALL));
        }
        let wants_content = head.method != Method::Head;
        let grpc = Dialect::of(head);
        Ok(Exchange {
            wire,
            body,
            peeked: None,
            expects_continue,
            wants_content,
            demands_login: false,
            grpc,
            is_last: false,
            fields: Vec::new(),
            reply: Reply::None,
        })
    }

    /// The connection, until it is upgraded or closed.
    pub(super) fn socket(&self) -> Option<&UnixStream> {
        self.wire.as_ref().map(|wire| &wire.stream)
    }

    /// The request body as a stream.
    pub fn body(&mut self) -> impl Read + '_ {
        BodyRead { exchange: self }
    }

    /// The body as JSON. An empty body is tried as `null`, then as `{}`.
    ///
    /// # Errors
    /// If it is too large or does not deserialize to `Q`; the message names the field.
    pub fn json_body<Q: DeserializeOwned>(&mut self) -> Result<Q, ApiError> {
        let value = self.peek_json();
        self.peeked = None;
        value
    }

    fn whole_body(&mut self) -> Result<Vec<u8>, ApiError> {
        self.peeked.take().map_or_else(|| read_bounded(&mut self.body(), BODY_BYTES_MAX), Ok)
    }

    /// The body as JSON, which can then be read as JSON once more.
    ///
    /// # Errors
    /// As [`Exchange::json_body`].
    pub fn peek_json<Q: DeserializeOwned>(&mut self) -> Result<Q, ApiError> {
        let body = self.whole_body()?;
        let body = self.peeked.insert(body);
        if body.is_empty() {
            return read(b"null").or_else(|_| read(b"{}")).map_err(|error| missing_body(&error));
        }
        // Some clients send a JSON body with every request, also where none is expected.
        read(body).or_else(|error| read(b"null").map_err(|_| error))
    }

    /// The body as JSON, after `check` has validated and possibly rewritten it.
    ///
    /// # Errors
    /// Those of the check, and of [`Exchange::json_body`].
    pub fn json_body_if<Q: DeserializeOwned>(
        &mut self,
        check: impl Fn(&mut serde_json::Value) -> Result<(), ApiError>,
    ) -> Result<Q, ApiError> {
        let mut value = read(&self.whole_body()?)?;
        check(&mut value)?;
        read(value.to_string().as_bytes())
    }

    /// Respond with JSON.
    ///
    /// # Errors
    /// If the value cannot be serialized.
    pub fn json<R: Serialize>(&mut self, status: u16, reply: &R) -> Result<(), ApiError> {
        let body = serde_json::to_vec(reply)
            .map_err(|error| ApiError::new(Code::Internal, format!("cannot serialize the response: {error}")))?;
        self.whole(status, "application/json", &body);
        Ok(())
    }

    /// Respond with a JSON array. A long one is sent in parts as its items come, so that it is never in memory whole.
    ///
    /// # Errors
    /// The first error among the items. After the first part, it cuts the response short.
    pub fn json_list<R: Serialize>(
        &mut self,
        items: impl Iterator<Item = Result<R, ApiError>>,
    ) -> Result<(), ApiError> {
        const PART_BYTES: usize = 1 << 20;
        let (mut body, mut is_streamed) = (vec![b'['], false);
        for (at, item) in items.enumerate() {
            body.extend((at > 0).then_some(b','));
            serde_json::to_writer(&mut body, &item?)
                .map_err(|error| ApiError::new(Code::Internal, format!("cannot serialize the response: {error}")))?;
            if body.len() >= PART_BYTES {
                if !std::mem::replace(&mut is_streamed, true) {
                    drop(self.stream("application/json"));
                }
                if self.resume_stream().write_all(&body).is_err() {
                    return Ok(());
                }
                body.clear();
            }
        }
        body.push(b']');
        match is_streamed {
            true => drop(self.resume_stream().write_all(&body)),
            false => self.whole(200, "application/json", &body),
        }
        Ok(())
    }

    /// Add a header field to the response, before it begins. Bytes that a field cannot have are left out.
    pub fn add_header(&mut self, name: &'static str, value: &str) {
        self.fields.push((name, value.replace(|c: char| c != ' ' && !c.is_ascii_graphic(), "").trim().to_owned()));
    }

    /// An early response closes the connection, and must announce that so that the client does not reuse it.
    fn head(&self, status: u16, content_type: &str) -> ResponseHead {
        let mut head = head(status, content_type);
        self.fields.iter().for_each(|(name, value)| header(&mut head.headers, name, value));
        if self.is_last || !self.body.is_done() {
            header(&mut head.headers, "Connection", "close");
        }
        if self.demands_login {
            header(&mut head.headers, "WWW-Authenticate", "Basic realm=\"slipway\"");
        }
        if self.grpc.is_some_and(|dialect| dialect != Dialect::Native) {
            grpc::allow_pages(&mut head.headers);
        }
        head
    }

    /// Whether any of the reply was sent.
    pub(super) fn has_begun(&self) -> bool {
        self.reply != Reply::None
    }

    /// Reply with these fields and no content.
    pub(super) fn empty(&mut self, content_type: &str, fields: &Headers) {
        let mut head = self.head(200, content_type);
        header(&mut head.headers, "Content-Length", "0");
        for (name, value) in fields.iter() {
            head.headers.append(name, value).expect("it is a header already");
        }
        let mut bytes = Vec::new();
        http1::encode_response(&head, &mut bytes);
        self.reply = Reply::Whole;
        self.send(&bytes);
    }

    /// Respond with these bytes.
    pub fn whole(&mut self, status: u16, content_type: &str, body: &[u8]) {
        let mut head = self.head(status, content_type);
        header(&mut head.headers, "Content-Length", &body.len().to_string());
        let mut bytes = Vec::with_capacity(body.len() + 200);
        http1::encode_response(&head, &mut bytes);
        if self.wants_content {
            bytes.extend_from_slice(body);
        }
        self.reply = Reply::Whole;
        self.send(&bytes);
    }

    /// Respond to HEAD with the headers for a body of `len` bytes.
    pub fn head_only(&mut self, content_type: &str, len: u64) {
        let mut head = self.head(200, content_type);
        header(&mut head.headers, "Content-Length", &len.to_string());
        let mut bytes = Vec::with_capacity(200);
        http1::encode_response(&head, &mut bytes);
        self.reply = Reply::Whole;
        self.send(&bytes);
    }

    /// Respond with `len` bytes from `content`.
    ///
    /// # Errors
    /// When `content` fails or ends early; the connection is then closed, so the client sees it too.
    pub fn copy(&mut self, content_type: &str, len: u64, content: &mut dyn Read) -> io::Result<()> {
        let mut head = self.head(200, content_type);
        header(&mut head.headers, "Content-Length", &len.to_string());
        let mut bytes = Vec::with_capacity(200);
        http1::encode_response(&head, &mut bytes);
        self.reply = Reply::Broken;
        let Some(wire) = self.wire.as_mut() else { return Err(io::ErrorKind::NotConnected.into()) };
        wire.stream.write_all(&bytes)?;
        let sent = io::copy(&mut content.take(len), &mut wire.stream)?;
        if sent < len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.reply = Reply::Whole;
        Ok(())
    }

    /// Begin a chunked response. Each write is sent at once as one chunk.
    pub fn stream(&mut self, content_type: &str) -> impl Write + '_ {
        let mut head = self.head(200, content_type);
        header(&mut head.headers, "Transfer-Encoding", "chunked");
        let mut bytes = Vec::with_capacity(200);
        http1::encode_response(&head, &mut bytes);
        self.reply = Reply::Open;
        self.send(&bytes);
        Chunks { exchange: self }
    }

    /// Continue the response that [`Exchange::stream`] began.
    pub fn resume_stream(&mut self) -> impl Write + '_ {
        Chunks { exchange: self }
    }

    /// Whether the client has disconnected. Idle streams poll this.
    #[must_use]
    pub fn client_gone(&self) -> bool {
        use std::os::fd::AsFd;
        let Some(wire) = self.wire.as_ref() else { return true };
        if self.reply == Reply::Broken {
            return true;
        }
        let mut waiting = [nix::poll::PollFd::new(wire.stream.as_fd(), nix::poll::PollFlags::POLLHUP)];
        let seen = nix::poll::poll(&mut waiting, nix::poll::PollTimeout::ZERO);
        seen.is_ok_and(|count| count > 0)
    }

    /// Close the connection after this response, because the server is stopping.
    pub fn hang_up(&mut self) {
        self.reply = Reply::Broken;
    }

    /// Reply with a stream of JSON lines, or of events that have them.
    pub(super) fn lines<R: Serialize>(
        &mut self,
        form: Form,
        answer: impl FnOnce(&mut LineWriter<'_, 'a, R>) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let mut out = LineWriter { exchange: self, form, heard: os::clock::now(), rewrite: None };
        let result = answer(&mut out);
        match result {
            Ok(()) => {
                // No line at all is an empty stream, not an empty reply.
                out.begin();
                out.end();
                Ok(())
            }
            Err(error) if form == Form::Events && self.reply == Reply::Open => {
                let words = error.to_string().replace('\n', " ");
                // Whoever has gone away needs no reason.
                let _ = write!(self.resume_stream(), "event: error\ndata: {words}\n\n");
                Ok(())
            }
            failed => failed,
        }
    }

    /// Upgrade the connection to `protocol`. Returns the stream and the bytes already received on it.
    ///
    /// # Errors
    /// If the client has disconnected.
    pub fn upgrade(&mut self, protocol: &str) -> Result<(UnixStream, Vec<u8>), ApiError> {
        let gone = || ApiError::new(Code::Internal, "the client disconnected before the upgrade");
        // An unread body would otherwise be taken for the first bytes of the new protocol.
        io::copy(&mut self.body().take(LEFTOVER_BYTES_MAX), &mut io::sink()).map_err(|_| gone())?;
        let mut head = ResponseHead::new(101);
        header(&mut head.headers, "Connection", "Upgrade");
        header(&mut head.headers, "Upgrade", protocol);
        self.fields.iter().for_each(|(name, value)| header(&mut head.headers, name, value));
        let mut bytes = Vec::new();
        http1::encode_response(&head, &mut bytes);
        let mut wire = self.wire.take().ok_or_else(gone)?;
        self.reply = Reply::Broken;
        wire.stream.write_all(&bytes).map_err(|_| gone())?;
        let (stream, early) = wire.into_parts();
        stream.set_read_timeout(None).and_then(|()| stream.set_write_timeout(None)).map_err(|_| gone())?;
        Ok((stream, early))
    }

    fn send(&mut self, bytes: &[u8]) {
        let sent = self.wire.as_mut().map(|wire| wire.stream.write_all(bytes));
        if !matches!(sent, Some(Ok(()))) {
            self.reply = Reply::Broken;
        }
    }

    /// Respond with an error in plain text, for clients that display the body.
    pub fn fail_plainly(&mut self, error: &ApiError) {
        self.demands_login = error.code == Code::Unauthorized;
        let text = format!("{}\n{}\n", error.told(), error.advice());
        self.whole(error.code.status(), "text/plain; charset=utf-8", text.as_bytes());
    }

    /// Reply with an error, in the form that the state of the reply still allows.
    pub(super) fn fail(&mut self, error: &ApiError) {
        if let (Some(dialect), Reply::None | Reply::Open) = (self.grpc, self.reply) {
            return grpc::end(self, dialect, Some(error));
        }
        match self.reply {
            Reply::None => {
                self.demands_login = error.code == Code::Unauthorized;
                let body = serde_json::to_vec(error).unwrap_or_default();
                self.whole(error.code.status(), "application/json", &body);
            }
            Reply::Open => {
                #[derive(Serialize)]
                struct Failed<'a> {
                    error: &'a ApiError,
                }
                let mut line = serde_json::to_vec(&Failed { error }).unwrap_or_default();
                line.push(b'\n');
                let mut bytes = Vec::new();
                http1::encode_chunk(&line, &mut bytes);
                self.send(&bytes);
            }
            Reply::Whole | Reply::Broken => {}
        }
    }

    pub(super) fn end_stream(&mut self, trailers: Option<&Headers>) {
        if self.reply == Reply::Open {
            let mut bytes = Vec::new();
            http1::encode_last_chunk(trailers, &mut bytes);
            self.reply = Reply::Whole;
            self.send(&bytes);
        }
    }

    /// End the response; returns whether the connection can be reused.
    pub(super) fn finish(mut self) -> bool {
        self.end_stream(None);
        if self.reply == Reply::None {
            self.whole(200, "application/json", b"");
        }
        if self.reply != Reply::Whole || (self.expects_continue && !self.body.is_done()) {
            return false;
        }
        if self.body.is_done() {
            return true;
        }
        self.expects_continue = false;
        // The client was told that this is the end. Reading on for a while lets it send what it has begun.
        let _ = io::copy(&mut self.body().take(LEFTOVER_BYTES_MAX), &mut io::sink());
        false
    }
}

/// Respond to a malformed request; the connection is then closed.
pub(super) fn refuse(wire: &mut Wire<UnixStream>, refusal: http1::Error) {
    let error = ApiError::new(Code::Syntax, refusal.to_string());
    let body = serde_json::to_vec(&error).unwrap_or_default();
    let mut head = head(refusal.status(), "application/json");
    header(&mut head.headers, "Content-Length", &body.len().to_string());
    header(&mut head.headers, "Connection", "close");
    let mut bytes = Vec::new();
    http1::encode_response(&head, &mut bytes);
    bytes.extend(body);
    // The peer is told if it still listens.
    let _ = wire.stream.write_all(&bytes);
}

fn head(status: u16, content_type: &str) -> ResponseHead {
    let mut head = ResponseHead::new(status);
    header(&mut head.headers, "Content-Type", content_type);
    head
}

pub(super) fn header(headers: &mut Headers, name: &str, value: &str) {
    headers.append(name, value).expect("our own header values are valid");
}

struct BodyRead<'e, 'a> {
    exchange: &'e mut Exchange<'a>,
}

impl Read for BodyRead<'_, '_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let exchange = &mut *self.exchange;
        let Some(wire) = exchange.wire.as_mut() else { return Err(io::ErrorKind::NotConnected.into()) };
        if std::mem::take(&mut exchange.expects_continue) && !exchange.body.is_done() {
            wire.stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        wire.body(&mut exchange.body, out)
    }
}

struct Chunks<'e, 'a> {
    exchange: &'e mut Exchange<'a>,
}

impl Write for Chunks<'_, '_> {
    fn write(&mut self, content: &[u8]) -> io::Result<usize> {
        if content.is_empty() {
            return Ok(0);
        }
        let mut bytes = Vec::with_capacity(content.len() + 32);
        http1::encode_chunk(content, &mut bytes);
        self.exchange.send(&bytes);
        if self.exchange.reply == Reply::Broken {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(content.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// How a stream of lines is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Lines,
    /// As the data of server-sent events.
    Events,
}

/// The interval of the comments that keep an event stream alive for clients and proxies.
const HEARTBEAT: Duration = Duration::from_secs(15);

type Rewrite<R> = Box<dyn Fn(&R) -> R>;

/// Writes JSON lines, each sent at once.
pub struct LineWriter<'e, 'a, R> {
    exchange: &'e mut Exchange<'a>,
    form: Form,
    /// When something was sent last.
    heard: stdx::Instant,
    rewrite: Option<Rewrite<R>>,
}

impl<R> std::fmt::Debug for LineWriter<'_, '_, R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LineWriter").field("form", &self.form).finish_non_exhaustive()
    }
}

impl<R: Serialize> LineWriter<'_, '_, R> {
    /// Pass every later item through a function before it is sent.
    pub fn rewrite(&mut self, rewrite: impl Fn(&R) -> R + 'static) {
        self.rewrite = Some(Box::new(rewrite));
    }

    /// Send the success status before the first line, so that a client can tell a quiet stream from a stuck server. Later calls
    /// keep an idle event stream alive.
    pub fn begin(&mut self) {
        let is_new = self.exchange.reply == Reply::None;
        if self.form == Form::Lines {
            if is_new {
                drop(self.exchange.stream("application/json"));
            }
            return;
        }
        if is_new {
            drop(self.exchange.stream("text/event-stream"));
        }
        if is_new || os::clock::now().since(self.heard) >= HEARTBEAT {
            self.heard = os::clock::now();
            // No empty line after it: Flynn's clients take that for an event. One that is gone is noticed by what comes next.
            let _ = self.exchange.resume_stream().write_all(b":\n");
        }
    }

    /// Send one line. The first also sends the success status.
    ///
    /// # Errors
    /// If the client has disconnected.
    pub fn send(&mut self, item: &R) -> Result<(), ApiError> {
        let failed = |error| ApiError::new(Code::Internal, format!("cannot serialize a line: {error}"));
        let rewritten = self.rewrite.as_ref().map(|rewrite| rewrite(item));
        let mut line = serde_json::to_vec(rewritten.as_ref().unwrap_or(item)).map_err(failed)?;
        if self.form == Form::Events {
            line = [b"data: {\"event\":\"message\",\"data\":", line.as_slice(), b"}\n"].concat();
        }
        line.push(b'\n');
        let gone = |_| ApiError::new(Code::Unavailable, "the client disconnected");
        self.begin();
        self.heard = os::clock::now();
        Chunks { exchange: self.exchange }.write_all(&line).map_err(gone)
    }

    /// End the stream before the handler returns, for handlers that then exit the process.
    pub fn end(&mut self) {
        if self.form == Form::Events && self.exchange.reply == Reply::Open {
            // Whoever has gone away needs no end.
            let _ = self.exchange.resume_stream().write_all(b"data: {\"event\":\"eof\"}\n\n");
        }
        self.exchange.end_stream(None);
    }

    /// Whether the client has disconnected.
    #[must_use]
    pub fn client_gone(&self) -> bool {
        self.exchange.client_gone()
    }
}
