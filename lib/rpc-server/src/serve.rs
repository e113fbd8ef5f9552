//! Serves an API on a unix socket: one thread per connection, one table of endpoints.
//!
//! `docs/decisions/0002-own-api-server.md` explains why this is not a library's server.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use host_types::access::Principal;
use host_types::harm::Harm;
use host_types::{ApiError, Code};
use http1::{Method, RequestHead};
use os::signal::Shutdown;
use os::socket::{PeerFilter, SocketName};
use os::stream::{PollFd, PollFlags};
use rpc::endpoint::{Endpoint, Lines, Needs, Raw, percent_decode};
use rpc::wire::Wire;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::accept::{Connections, Limit};

mod exchange;
mod grpc;
mod open_calls;
mod pace;
mod streams;

use exchange::Form;
pub use exchange::{Exchange, LineWriter};
pub use grpc::Rpc;
use open_calls::OpenCalls;

/// The most open connections; more wait in the kernel's backlog. Each costs a thread with a small stack.
const CONNECTIONS_MAX: usize = 1_024;

/// The longest idle time between requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The time after a shutdown for which a [replaceable](Service::replaceable) service waits for the first request of a connection,
/// which may be a network round trip away, and for a further one, which a client sends right after a response.
const FIRST_REQUEST_WAIT: Duration = Duration::from_secs(2);
const NEXT_REQUEST_WAIT: Duration = Duration::from_millis(250);

/// A request without its body.
#[derive(Clone, Debug)]
pub struct Call {
    /// The values of the path's parameters, in order.
    pub params: Vec<String>,
    /// The peer credentials, on a unix socket.
    pub peer: Option<os::socket::Peer>,
    query: Vec<(String, String)>,
    head: RequestHead,
    by: Principal,
    /// Set when the caller's authorization ends during the call.
    refusal: OnceLock<ApiError>,
}

impl Call {
    fn new(head: RequestHead, params: Vec<String>, exchange: &Exchange<'_>) -> Call {
        let query = parse_query(head.target.query().unwrap_or(""));
        let peer = exchange.socket().and_then(os::socket::Peer::of);
        Call { params, peer, query, head, by: Principal::operator(""), refusal: OnceLock::new() }
    }

    /// A call for work that outlives its request. `request` is that request's method and path, separated by a space.
    #[must_use]
    pub fn on_behalf_of(by: Principal, request: &str) -> Option<Call> {
        let (method, path) = request.split_once(' ')?;
        let head = RequestHead::new(Method::parse(method)?, path).ok()?;
        Some(Call { params: Vec::new(), peer: None, query: Vec::new(), head, by, refusal: OnceLock::new() })
    }

    /// A copy with these path parameters, for calls that name their objects in the body.
    #[must_use]
    pub fn with_params(&self, params: &[&str]) -> Call {
        Call { params: params.iter().map(ToString::to_string).collect(), ..self.clone() }
    }

    /// A copy whose accepted harms are these.
    #[must_use]
    pub fn with_harms(&self, harms: Vec<Harm>) -> Call {
        let mut call = self.clone();
        call.by.origin.harms = harms;
        call
    }

    /// The authenticated caller.
    #[must_use]
    pub fn by(&self) -> &Principal {
        &self.by
    }

    /// The method.
    #[must_use]
    pub fn method(&self) -> &Method {
        &self.head.method
    }

    /// The value of the path's `index`th parameter.
    #[must_use]
    pub fn param(&self, index: usize) -> &str {
        self.params.get(index).map_or("", String::as_str)
    }

    /// The first query value of that name.
    #[must_use]
    pub fn query(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// All query parameters, as name and value.
    pub fn queries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.query.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Whether the query has that name with no value, `1` or `true`.
    #[must_use]
    pub fn flag(&self, name: &str) -> bool {
        self.query(name).is_some_and(|value| matches!(value, "" | "1" | "true"))
    }

    /// The query value of that name as a number.
    ///
    /// # Errors
    /// If the value is not a number.
    pub fn number(&self, name: &str) -> Result<Option<u64>, ApiError> {
        let parse = |text: &str| text.parse().map_err(|_| ApiError::invalid(name, "is not a number"));
        self.query(name).map(parse).transpose()
    }

    /// The first header of that name.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get_str(name)
    }

    /// The request path, without the query.
    #[must_use]
    pub fn path(&self) -> &str {
        self.head.target.path()
    }
}

type Respond<S> = dyn Fn(&S, &Call, &mut Exchange<'_>) -> Result<(), ApiError> + Send + Sync;

type Gate<S> = dyn Fn(&S, Needs, &Call) -> Result<Principal, ApiError> + Send + Sync;

type Assess<S> = fn(&S, &Call, &mut Exchange<'_>) -> Result<Vec<Harm>, ApiError>;

struct Entry<S> {
    method: Method,
    segments: Vec<&'static str>,
    needs: Needs,
    respond: Box<Respond<S>>,
}

/// A table of endpoints over one shared state.
pub struct Service<S> {
    state: Arc<S>,
    entries: Vec<Entry<S>>,
    /// Handles the requests that match no entry.
    fallback: Option<Box<Respond<S>>>,
    /// The paths of the gRPC methods.
    rpcs: Vec<&'static str>,
    gate: Box<Gate<S>>,
    assess: Assess<S>,
    /// Receives the errors of the endpoints' handlers.
    on_error: fn(&S, &Call, &ApiError),
    /// Calls in progress, tracked only if there is an authorizer.
    open_calls: Option<OpenCalls>,
    is_replaceable: bool,
}

impl<S> std::fmt::Debug for Service<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Service({} endpoints)", self.entries.len())
    }
}

impl<S: Send + Sync + 'static> Service<S> {
    /// A service without endpoints.
    #[must_use]
    pub fn new(state: Arc<S>) -> Service<S> {
        let gate = Box::new(|_: &S, _, _: &Call| Ok(Principal::operator("root")));
        Service {
            state,
            entries: Vec::new(),
            fallback: None,
            rpcs: Vec::new(),
            gate,
            assess: |_, _, _| Ok(Vec::new()),
            on_error: |_, _, _| {},
            open_calls: None,
            is_replaceable: false,
        }
    }

    /// Serve one more request on each connection after the shutdown, also on those that wait in the backlog. A client cannot
    /// repeat a request that it has sent to a closing connection, because it may have taken effect. For a role whose
    /// successor is already running, and that ends with [`Listening::finish_within`].
    #[must_use]
    pub fn replaceable(mut self) -> Service<S> {
        self.is_replaceable = true;
        self
    }

    /// Wait until a request arrives or the client closes. Returns false if the connection is to be closed instead.
    fn wait_request(&self, stream: &UnixStream, shutdown: &Shutdown, last_wait: Duration) -> bool {
        let arrives = || {
            let mut fds = [PollFd::new(stream, PollFlags::IN)];
            os::stream::poll(&mut fds, Some(last_wait)).is_ok_and(|ready| ready > 0)
        };
        shutdown.wait_readable(stream.as_fd(), IDLE_TIMEOUT) || (self.is_replaceable && shutdown.asked() && arrives())
    }

    /// Authenticate and authorize each call with `gate`, and again every three seconds while it lasts. Without this, every client of
    /// the socket is root.
    #[must_use]
    pub fn guarded(
        mut self,
        gate: impl Fn(&S, Needs, &Call) -> Result<Principal, ApiError> + Send + Sync + 'static,
    ) -> Service<S> {
        self.gate = Box::new(gate);
        self.open_calls = Some(OpenCalls::default());
        self
    }

    /// Pass each authorized request to `assess` before its handler. It refuses the request, or returns the harms that it accepts.
    #[must_use]
    pub fn assessed(mut self, assess: Assess<S>) -> Service<S> {
        self.assess = assess;
        self
    }

    /// Pass each error of an endpoint's handler to `report`, before the caller gets it.
    #[must_use]
    pub fn on_error(mut self, report: fn(&S, &Call, &ApiError)) -> Service<S> {
        self.on_error = report;
        self
    }

    /// Handle an endpoint that responds with JSON.
    #[must_use]
    pub fn on<Q, R>(
        self,
        endpoint: &Endpoint<Q, R>,
        answer: impl Fn(&S, &Call, Q) -> Result<R, ApiError> + Send + Sync + 'static,
    ) -> Service<S>
    where
        Q: DeserializeOwned + 'static,
        R: Serialize + 'static,
    {
        self.raw(endpoint, move |state, call, exchange| {
            let body = exchange.json_body::<Q>()?;
            let reply = answer(state, call, body)?;
            exchange.json(200, &reply)
        })
    }

    /// Handle an endpoint that responds with a stream of JSON lines. An error before the first line is an ordinary error response.
    /// A client that accepts `text/event-stream` gets each line as the `data` of an event `{event: message, data}`, and `{event:
    /// eof}` at the end.
    #[must_use]
    pub fn lines<Q, R>(
        self,
        endpoint: &Endpoint<Q, Lines<R>>,
        answer: impl Fn(&S, &Call, Q, &mut LineWriter<'_, '_, R>) -> Result<(), ApiError> + Send + Sync + 'static,
    ) -> Service<S>
    where
        Q: DeserializeOwned + 'static,
        R: Serialize + 'static,
    {
        self.raw(endpoint, move |state, call, exchange| {
            let body = exchange.json_body::<Q>()?;
            let accept = call.header("accept").unwrap_or("");
            let form = if accept.contains("text/event-stream") { Form::Events } else { Form::Lines };
            exchange.lines(form, |out| answer(state, call, body, out))
        })
    }

    /// Handle a gRPC method, also as gRPC-Web. A service that has one also accepts HTTP/2, for those methods only.
    #[must_use]
    pub fn rpc(
        mut self,
        endpoint: &Endpoint<Raw, Raw>,
        answer: impl Fn(&S, &Call, &mut Rpc<'_, '_>) -> Result<(), ApiError> + Send + Sync + 'static,
    ) -> Service<S> {
        self.rpcs.push(endpoint.path);
        let preflight = Endpoint::<(), Raw>::new(Method::Options, endpoint.path).needs(Needs::Nothing);
        let service = self.raw(&preflight, |_, _, exchange| {
            grpc::preflight(exchange);
            Ok(())
        });
        service.raw(endpoint, move |state, call, exchange| grpc::serve(call, exchange, |rpc| answer(state, call, rpc)))
    }

    /// Handle an endpoint with direct access to the exchange: uploads, downloads, other stream formats, upgrades.
    #[must_use]
    pub fn raw<Q, R>(
        mut self,
        endpoint: &Endpoint<Q, R>,
        respond: impl Fn(&S, &Call, &mut Exchange<'_>) -> Result<(), ApiError> + Send + Sync + 'static,
    ) -> Service<S> {
        self.entries.push(Entry {
            method: endpoint.method.clone(),
            segments: endpoint.path.split('/').skip(1).collect(),
            needs: endpoint.needs,
            respond: Box::new(respond),
        });
        self
    }

    /// Handle all requests that match no endpoint. They are not authorized.
    #[must_use]
    pub fn otherwise(
        mut self,
        respond: impl Fn(&S, &Call, &mut Exchange<'_>) -> Result<(), ApiError> + Send + Sync + 'static,
    ) -> Service<S> {
        self.fallback = Some(Box::new(respond));
        self
    }

    /// Route and handle one request.
    fn answer(&self, head: RequestHead, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
        let path = head.target.path().to_owned();
        if exchange.grpc.is_some() && !self.rpcs.contains(&path.as_str()) {
            return Err(ApiError::new(Code::NoSuchEndpoint, format!("unknown method {path}")));
        }
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        let mut other_method = false;
        for entry in &self.entries {
            let Some(params) = match_path(&entry.segments, &segments) else { continue };
            if entry.method != head.method {
                other_method = true;
                continue;
            }
            let mut call = Call::new(head, params, exchange);
            call.by = (self.gate)(&self.state, entry.needs, &call)?;
            let call = Arc::new(call);
            let registration = match (&self.open_calls, exchange.socket()) {
                (Some(open_calls), Some(socket)) => Some(open_calls.add(&call, entry.needs, socket)),
                _ => None,
            };
            let _registration = registration.transpose()?;
            let outcome = match (self.assess)(&self.state, &call, exchange) {
                Ok(harms) if harms.is_empty() => (entry.respond)(&self.state, &call, exchange),
                Ok(harms) => (entry.respond)(&self.state, &call.with_harms(harms), exchange),
                Err(error) => Err(error),
            };
            return outcome.inspect_err(|error| (self.on_error)(&self.state, &call, error));
        }
        if let Some(respond) = &self.fallback {
            return respond(&self.state, &Call::new(head, Vec::new(), exchange), exchange);
        }
        if other_method {
            return Err(ApiError::new(Code::MethodNotAllowed, format!("{} is not allowed on {path}", head.method)));
        }
        Err(ApiError::new(Code::NoSuchEndpoint, format!("unknown endpoint {path}")))
    }

    fn answer_or_fail(&self, head: RequestHead, exchange: &mut Exchange<'_>) {
        let path = head.target.path().to_owned();
        if let Err(error) = self.answer(head, exchange) {
            if error.code == Code::Internal {
                log::error!(path:% = path, error:% = error; "request failed");
            }
            exchange.fail(&error);
        }
    }

    fn reauthorize(&self, shutdown: &Shutdown) {
        let Some(open_calls) = &self.open_calls else { return };
        // Open calls may outlast the shutdown by a long time.
        while !shutdown.wait_for(os::clock::until_turn(open_calls::CHECK_INTERVAL)) || !open_calls.is_empty() {
            if shutdown.asked() {
                os::clock::pause(open_calls::CHECK_INTERVAL);
            }
            open_calls.check(|needs, call| (self.gate)(&self.state, needs, call));
        }
    }

    /// Serve one TCP connection until it ends.
    pub fn serve_connection(self: &Arc<Self>, stream: std::net::TcpStream, shutdown: &Shutdown) {
        // Only operations common to all stream sockets are used.
        let _ = connection(
            self,
            std::os::fd::OwnedFd::from(stream).into(),
            true,
            &Connections::new("api-conn", Limit::None),
            shutdown,
        );
    }

    /// Serve `socket` on a new thread until `shutdown`.
    ///
    /// # Errors
    /// If the socket or a thread cannot be created.
    pub fn listen(self, socket: &Path, shutdown: &Shutdown) -> Result<Listening, ListenError> {
        self.listen_to(PeerFilter::all(), socket, shutdown)
    }

    /// As [`Service::listen`], but all requests of processes outside `visitors` are forbidden.
    ///
    /// # Errors
    /// As [`Service::listen`].
    pub fn listen_to(self, visitors: PeerFilter, socket: &Path, shutdown: &Shutdown) -> Result<Listening, ListenError> {
        let failed = |source| ListenError { socket: socket.to_path_buf(), source };
        let (listener, name) = os::socket::listen(socket).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let shutdown = shutdown.clone();
        let service = Arc::new(self);
        let connections = Connections::new("api-conn", Limit::Queue(CONNECTIONS_MAX));
        if service.open_calls.is_some() {
            let (service, until) = (Arc::clone(&service), shutdown.clone());
            os::thread::spawn("api-gate", move || service.reauthorize(&until)).map_err(failed)?;
        }
        let accepted = connections.clone();
        let thread = os::thread::spawn("api-accept", move || {
            let handler = |stream: UnixStream| {
                let is_admitted = visitors.admit(&stream);
                let service = Arc::clone(&service);
                let accepted = accepted.clone();
                let shutdown = shutdown.clone();
                move || connection(&service, stream, is_admitted, &accepted, &shutdown)
            };
            accepted.accept(&listener, &shutdown, |stream| Some(handler(stream)));
            // From here on the kernel refuses clients, which then try the successor's socket.
            let refuse = || nix::sys::socket::shutdown(listener.as_raw_fd(), nix::sys::socket::Shutdown::Read);
            if service.is_replaceable && refuse().is_ok() {
                while let Ok((stream, _)) = listener.accept() {
                    if let Err(error) = accepted.spawn(handler(stream)) {
                        log::warn!(error:% = error; "failed to accept a connection");
                    }
                }
            }
        });
        Ok(Listening { name, thread: thread.map_err(failed)?, connections })
    }
}

/// A running service. Its shutdown stops it; dropping this does not.
#[derive(Debug)]
pub struct Listening {
    name: SocketName,
    thread: std::thread::JoinHandle<()>,
    connections: Connections,
}

impl Listening {
    /// Wait for the shutdown, then remove the socket unless a successor has replaced it.
    pub fn finish(self) {
        // A panic aborts the program, so there is no failed thread to report.
        let _ = self.thread.join();
        self.name.remove();
    }

    /// As [`Listening::finish`], then wait up to `grace` for open requests. Idle connections close by themselves.
    pub fn finish_within(self, grace: Duration) {
        let connections = self.connections.clone();
        self.finish();
        let _ = os::clock::wait_for(grace, || (connections.open() == 0).then_some(()));
    }
}

/// A failure to listen.
#[derive(Debug, thiserror::Error)]
#[error("listen on {}", socket.display())]
pub struct ListenError {
    /// The socket's path.
    pub socket: PathBuf,
    /// The cause.
    pub source: io::Error,
}

fn connection<S: Send + Sync + 'static>(
    service: &Arc<Service<S>>,
    stream: UnixStream,
    is_admitted: bool,
    connections: &Connections,
    shutdown: &Shutdown,
) -> io::Result<()> {
    stream.set_read_timeout(Some(IDLE_TIMEOUT))?;
    let mut wire = Wire::new(stream);
    if is_admitted && !service.rpcs.is_empty() {
        match service.wait_request(&wire.stream, shutdown, FIRST_REQUEST_WAIT).then(|| wire.begins_with(http2::PREFACE))
        {
            Some(Ok(true)) => {
                streams::serve(service, wire, connections, shutdown);
                return Ok(());
            }
            Some(Ok(false)) => {}
            Some(Err(_)) | None => return Ok(()),
        }
    }
    let mut wire = Some(wire);
    let mut last_wait = FIRST_REQUEST_WAIT;
    while let Some(open) = wire.as_mut() {
        // The client has sent nothing yet, so it can use another server.
        if !open.has_unread() && !service.wait_request(&open.stream, shutdown, last_wait) {
            break;
        }
        last_wait = NEXT_REQUEST_WAIT;
        let head = match open.request() {
            Ok(Some(Ok(head))) => head,
            Ok(Some(Err(refusal))) => {
                exchange::refuse(open, refusal);
                break;
            }
            Ok(None) | Err(_) => break,
        };
        let is_last = service.is_replaceable && shutdown.asked();
        let keep = http1::keep_alive(head.version, &head.headers) && !is_last;
        let mut exchange = match Exchange::new(&mut wire, &head) {
            Ok(exchange) => exchange,
            Err(refusal) => {
                if let Some(open) = wire.as_mut() {
                    exchange::refuse(open, refusal);
                }
                break;
            }
        };
        exchange.is_last = is_last;
        match is_admitted {
            true => service.answer_or_fail(head, &mut exchange),
            false => exchange.fail(&ApiError::new(Code::Forbidden, "jobs of this app may not use this API")),
        }
        if !exchange.finish() || !keep {
            break;
        }
    }
    Ok(())
}

/// The values of the `:name` segments of a pattern, if the segments of a path match it.
#[must_use]
pub fn match_path(pattern: &[&str], path: &[&str]) -> Option<Vec<String>> {
    if pattern.len() != path.len() {
        return None;
    }
    let mut params = Vec::new();
    for (expected, got) in pattern.iter().zip(path) {
        if expected.starts_with(':') {
            if got.is_empty() {
                return None;
            }
            params.push(percent_decode(got)?);
        } else if expected != got {
            return None;
        }
    }
    Some(params)
}

fn parse_query(query: &str) -> Vec<(String, String)> {
    let decode = |text: &str| percent_decode(&text.replace('+', " "));
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .filter_map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((decode(key)?, decode(value)?))
        })
        .collect()
}

#[cfg(test)]
mod tests;
