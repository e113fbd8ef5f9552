//! Serves one client from an external etcd, one request after the other.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use http1::{BodyReader, Limits, Method, RequestHead};
use os::stream::{PollFd, PollFlags, poll};
use rpc::wire::Wire;
use serde_json::{Value, json};
use store_client::maintenance::StatusReply;

use super::keys::Prefix;
use super::members::{Members, Registration};
use super::request::{self, Decision, Failure, Kind};
use crate::limits::REQUEST_TIMEOUT;
use crate::permissions::Permissions;
use crate::serve::http::{self, Next, Request, Requests};
use crate::serve::{Denial, JSON, TEXT};

/// The time for which a member may be silent in a call that another can answer as well. It is a third of the shortest lease.
const QUICK_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for the other calls. etcd itself gives up after seven seconds, and a large read takes long.
const SLOW_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause before a request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The largest response, as for the store's clients. They read fewer rows after this error.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

const READ_BYTES: usize = 16 * 1024;

/// A connection to a member.
struct Upstream<'a> {
    member: usize,
    wire: Wire<UnixStream>,
    _registration: Registration<'a>,
}

struct Connection<'a> {
    client: &'a UnixStream,
    prefix: &'a Prefix,
    members: &'a Members,
    upstream: Option<Upstream<'a>>,
}

/// A request as etcd gets it.
struct Outgoing<'a> {
    method: &'a Method,
    path: &'a str,
    kind: Kind,
    body: Vec<u8>,
}

/// A response of etcd.
enum Incoming {
    Whole(u16, Vec<u8>),
    Stream(BodyReader),
}

pub(super) fn serve(
    mut client: &UnixStream,
    permissions: Option<Permissions>,
    prefix: &Prefix,
    members: &Members,
) -> io::Result<()> {
    let mut connection = Connection { client, prefix, members, upstream: None };
    let (mut requests, mut bytes) = (Requests::default(), vec![0; READ_BYTES]);
    loop {
        match requests.next(None) {
            Next::Request(request) => {
                if !connection.respond(&request, permissions)? {
                    return Ok(());
                }
                continue;
            }
            Next::Refuse(status, reason) => return connection.reply(status, TEXT, reason.as_bytes()),
            Next::Deny(denial) => return connection.reply(denial.status(), JSON, &denial.into_json()),
            Next::Continue => client.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?,
            Next::More => {}
        }
        match client.read(&mut bytes)? {
            0 => return Ok(()),
            count => requests.input.extend_from_slice(&bytes[..count]),
        }
    }
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error.to_string())
}

/// Whether an idle connection has been closed.
fn is_closed(stream: &UnixStream) -> bool {
    !matches!(poll(&mut [PollFd::new(&stream.as_fd(), PollFlags::IN)], Some(Duration::ZERO)), Ok(0))
}

impl Connection<'_> {
    fn reply(&mut self, status: u16, content_type: &str, body: &[u8]) -> io::Result<()> {
        let mut out = Vec::with_capacity(body.len() + 128);
        http::reply(status, content_type, body, true, &mut out);
        self.client.write_all(&out)
    }

    /// Returns whether the connection takes another request.
    fn respond(&mut self, request: &Request, permissions: Option<Permissions>) -> io::Result<bool> {
        let (method, path) = (&request.head.method, request.head.target.path());
        let decision = match method {
            Method::Get if ["/version", "/health", "/metrics"].contains(&path) => {
                Ok(Decision::Forward(Kind::Report, Vec::new()))
            }
            Method::Post => request::decide(path, &request.body, permissions, self.prefix),
            _ => Err(Denial::new(5, "Not Found")),
        };
        let outcome = match decision {
            Ok(Decision::Respond(body)) => Ok((200, body)),
            Ok(Decision::Forward(kind, body)) => match self.send(&Outgoing { method, path, kind, body }) {
                Ok(Incoming::Stream(reader)) => return self.stream(kind, reader).map(|()| false),
                Ok(Incoming::Whole(200, body)) => self.convert(kind, body).map(|body| (200, body)),
                Ok(Incoming::Whole(status, body)) => Ok((status, body)),
                Err(denial) => self.substitute(kind).map(|body| (200, body)).ok_or(denial),
            },
            Err(denial) => Err(denial),
        };
        let (status, body) = outcome.unwrap_or_else(|denial| (denial.status(), denial.into_json()));
        self.reply(status, if request.is_get() { TEXT } else { JSON }, &body)?;
        Ok(request.keeps())
    }

    fn convert(&self, kind: Kind, body: Vec<u8>) -> Result<Vec<u8>, Denial> {
        if kind == Kind::Members {
            self.members.state().list = serde_json::from_slice(&body).ok();
        }
        if kind != Kind::Status {
            return request::response(kind, body, self.prefix);
        }
        let status: StatusReply = serde_json::from_slice(&body).unwrap_or_default();
        let mut findings = self.members.findings();
        findings.file_bytes = status.db_size.0.cast_unsigned();
        // etcd writes `memberID:1 alarm:NOSPACE `.
        let alarms = status.errors.iter().filter_map(|error| error.split_once("alarm:"));
        findings.alarms = alarms.map(|(_, name)| name.trim().to_owned()).collect();
        findings.alarms.dedup();
        let Ok(Value::Object(mut whole)) = serde_json::from_slice(&body) else { return Ok(body) };
        whole.insert("external".to_owned(), json!(findings));
        Ok(Value::Object(whole).to_string().into_bytes())
    }

    /// The response of a built-in member that is cut off from the others, for the calls that it would answer.
    fn substitute(&self, kind: Kind) -> Option<Vec<u8>> {
        match kind {
            Kind::Status => {
                let (errors, external) = (vec!["etcdserver: no leader".to_owned()], Some(self.members.findings()));
                serde_json::to_vec(&StatusReply { errors, external, ..StatusReply::default() }).ok()
            }
            Kind::Members => serde_json::to_vec(&self.members.known()).ok(),
            _ => None,
        }
    }

    /// Send a request to one member after the other, for as long as the built-in store would wait for a leader.
    fn send(&mut self, request: &Outgoing<'_>) -> Result<Incoming, Denial> {
        let kind = request.kind;
        let is_local = matches!(kind, Kind::Status | Kind::Members | Kind::Report);
        let deadline = os::clock::now().after(if is_local { QUICK_TIMEOUT * 3 / 2 } else { REQUEST_TIMEOUT });
        let mut reason = "no member responds".to_owned();
        while os::clock::now() < deadline && !(is_local && self.members.are_silent()) {
            let member = self.members.state().current;
            let failure;
            (reason, failure) = match self.connect(member, kind) {
                Err(error) => (error.to_string(), Failure::NotDone),
                Ok(()) => match self.exchange(request) {
                    Ok(Incoming::Whole(status, body)) if status != 200 && *request.method == Method::Post => {
                        match request::failure(status, &body) {
                            (_, Failure::Final) => return Ok(Incoming::Whole(status, body)),
                            failure => failure,
                        }
                    }
                    Ok(incoming) => return Ok(incoming),
                    Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                        self.upstream = None;
                        return Err(Denial::new(3, &format!("the body is over {RESPONSE_BYTES_MAX} bytes")));
                    }
                    Err(error) => (error.to_string(), Failure::Unknown),
                },
            };
            reason = format!("{}: {reason}", self.members.remotes[member].addresses());
            self.upstream = None;
            // Every other connection would follow to the next member.
            if failure != Failure::TokenExpired {
                self.members.leave(member);
            }
            if failure == Failure::Unknown && !kind.is_repeatable() {
                return Err(Denial::new(14, &format!("etcdserver: request timed out, possibly due to {reason}")));
            }
            os::clock::pause(RETRY_PAUSE);
        }
        Err(Denial::new(14, &format!("etcdserver: no leader can be reached; {reason}")))
    }

    fn connect(&mut self, member: usize, kind: Kind) -> io::Result<()> {
        self.upstream.take_if(|upstream| upstream.member != member || is_closed(&upstream.wire.stream));
        if self.upstream.is_none() {
            let (stream, registration) = self.members.connect(member, kind.is_quick().then_some(QUICK_TIMEOUT))?;
            self.upstream = Some(Upstream { member, wire: Wire::new(stream), _registration: registration });
        }
        Ok(())
    }

    fn exchange(&mut self, request: &Outgoing<'_>) -> io::Result<Incoming> {
        let Upstream { member, wire, .. } = self.upstream.as_mut().ok_or(ErrorKind::NotConnected)?;
        let mut head = RequestHead::new(request.method.clone(), request.path).map_err(invalid)?;
        head.headers.set("Host", self.members.remotes[*member].addresses()).map_err(invalid)?;
        head.headers.set("Content-Length", request.body.len().to_string()).map_err(invalid)?;
        if request.kind.needs_leader() {
            // A member without a leader then refuses at once, before any effect, and ends a watch that would miss changes.
            head.headers.set("Grpc-Metadata-Hasleader", "true").map_err(invalid)?;
        }
        let mut bytes = Vec::with_capacity(request.body.len() + 256);
        http1::encode_request(&head, &mut bytes);
        bytes.extend_from_slice(&request.body);
        wire.stream.set_read_timeout(Some(if request.kind.is_quick() { QUICK_TIMEOUT } else { SLOW_TIMEOUT }))?;
        wire.stream.write_all(&bytes)?;
        let head = wire.response()?;
        let mut reader =
            BodyReader::new(http1::response_body(&head, request.method).map_err(invalid)?, &Limits::STANDARD);
        if head.status == 200 && request.kind.is_stream() {
            return Ok(Incoming::Stream(reader));
        }
        let (mut body, mut piece) = (Vec::new(), vec![0; READ_BYTES]);
        loop {
            match wire.body(&mut reader, &mut piece)? {
                0 => return Ok(Incoming::Whole(head.status, body)),
                count if body.len() + count > RESPONSE_BYTES_MAX => return Err(ErrorKind::FileTooLarge.into()),
                count => body.extend_from_slice(&piece[..count]),
            }
        }
    }

    /// Pass on the messages of a stream, until it ends or the client leaves.
    fn stream(&mut self, kind: Kind, mut reader: BodyReader) -> io::Result<()> {
        let Upstream { wire, _registration, .. } = self.upstream.take().ok_or(ErrorKind::NotConnected)?;
        let (mut member, mut input) = wire.into_parts();
        self.client.write_all(http::STREAM_HEAD)?;
        let (mut message, mut piece) = (Vec::new(), vec![0; READ_BYTES]);
        while !reader.is_done() {
            let step = reader.read(&input).map_err(invalid)?;
            for part in input[step.content].split_inclusive(|byte| *byte == b'\n') {
                message.extend_from_slice(part);
                if message.pop_if(|last| *last == b'\n').is_some() && !message.is_empty() {
                    let line = request::response(kind, std::mem::take(&mut message), self.prefix);
                    let mut out = Vec::new();
                    http::line(&line.map_err(|_| invalid("etcd sent a malformed message"))?, &mut out);
                    self.client.write_all(&out)?;
                }
            }
            input.drain(..step.consumed);
            if step.consumed > 0 || step.done {
                continue;
            }
            let mut ends = [PollFd::new(&member, PollFlags::IN), PollFd::new(&self.client, PollFlags::IN)];
            match poll(&mut ends, None) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                polled => polled?,
            };
            // Nothing else is expected on a stream than its end.
            if !ends[1].revents().is_empty() {
                return Ok(());
            }
            match member.read(&mut piece)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => input.extend_from_slice(&piece[..count]),
            }
        }
        self.client.write_all(b"0\r\n\r\n")
    }
}
