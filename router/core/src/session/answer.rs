//! The router's own responses. Each error page states the failure and a next step.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use http1::{BodyLength, Error, Method, ResponseHead, Version};
use stdx::Instant;

use super::login::Denial;
use super::rewrite::{self, add};
use super::{Effect, Phase, Proto, Record, Reuse, Session};
use crate::guard::Refusal;

/// The standard methods that are forwarded. Unknown methods are forwarded too.
pub(super) const METHODS: &str = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS";

/// Why the router answers by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The request is refused.
    Bad(Error),
    /// The method is not for a gateway.
    Method,
    /// An `https` URL was requested without TLS.
    Misdirected,
    /// The head did not come in time.
    HeadTimeout,
    /// The body did not come in time.
    RequestTimeout,
    /// No route.
    NoRoute,
    /// The path has a `..` segment, so its route is uncertain.
    DotSegment,
    /// No backend, and none is wanted.
    NoBackend,
    /// No backend yet.
    Starting,
    /// No backend, and none can start.
    Blocked,
    /// No backend yet, and the wait queue is full.
    Crowded,
    /// No backend took a connection.
    Refused,
    /// The backend closed without an answer.
    Gone,
    /// The backend's answer is malformed.
    Invalid(Error),
    /// The backend switched to a protocol that the client did not offer.
    Upgrade,
    /// The backend answered a WebSocket request of an HTTP/2 client with a success instead of switching.
    NoUpgrade,
    /// The backend did not answer in time.
    BackendTimeout,
    /// The router is out of capacity.
    Overloaded,
    /// The route is in maintenance mode.
    Maintenance,
    /// The client's address is not admitted, or is not known.
    Address(Option<core::net::IpAddr>),
    /// The route admits nobody.
    Closed,
    /// The request lacks the route's password.
    Password,
    /// The route's login does not admit the request.
    Login(Denial),
    /// More content than the route allows.
    TooLarge,
    /// A limit of the route.
    Guarded(Refusal),
}

impl Fault {
    pub(super) fn status(self) -> u16 {
        match self {
            Fault::Bad(error) => error.status(),
            Fault::Login(Denial::Role | Denial::Origin) | Fault::Address(_) | Fault::Closed => 403,
            Fault::Password | Fault::Login(_) => 401,
            Fault::Method => 405,
            Fault::Misdirected => 421,
            Fault::HeadTimeout | Fault::RequestTimeout => 408,
            Fault::NoRoute | Fault::DotSegment => 404,
            Fault::NoBackend | Fault::Starting | Fault::Blocked | Fault::Crowded | Fault::Overloaded => 503,
            Fault::Refused | Fault::Gone | Fault::Invalid(_) | Fault::Upgrade | Fault::NoUpgrade => 502,
            Fault::BackendTimeout => 504,
            Fault::TooLarge => 413,
            Fault::Guarded(Refusal::Rate) => 429,
            Fault::Maintenance | Fault::Guarded(_) => 503,
        }
    }

    /// Stable, for programs and for searching a log.
    pub(super) fn code(self) -> &'static str {
        match self {
            Fault::Bad(_) | Fault::Misdirected => "bad_request",
            Fault::Method => "method_not_allowed",
            Fault::HeadTimeout | Fault::RequestTimeout => "request_timeout",
            Fault::NoRoute | Fault::DotSegment => "no_such_app",
            Fault::NoBackend => "no_backend",
            Fault::Starting => "app_starting",
            Fault::Blocked => "app_blocked",
            Fault::Crowded => "app_starting_crowded",
            Fault::Refused => "backend_refused",
            Fault::Gone => "backend_closed",
            Fault::Invalid(_) | Fault::Upgrade | Fault::NoUpgrade => "backend_invalid",
            Fault::BackendTimeout => "backend_timeout",
            Fault::Overloaded => "overloaded",
            Fault::Maintenance => "maintenance",
            Fault::Address(_) | Fault::Closed => "address_refused",
            Fault::Password => "password_required",
            Fault::Login(Denial::Role | Denial::Origin) => "login_refused",
            Fault::Login(_) => "login_required",
            Fault::TooLarge => "content_too_large",
            Fault::Guarded(Refusal::Rate) => "route_rate",
            Fault::Guarded(Refusal::Busy) => "route_busy",
            Fault::Guarded(Refusal::CircuitOpen) => "circuit_open",
        }
    }

    pub(super) fn what(self, host: &str) -> String {
        match self {
            Fault::Bad(error) => format!("the request was refused: {error}"),
            Fault::Misdirected => "an https URL was requested without TLS".into(),
            Fault::Method => "CONNECT and TRACE are not supported".into(),
            Fault::HeadTimeout | Fault::RequestTimeout => "the request did not arrive in time".into(),
            Fault::DotSegment => "the path has a .. segment, which matches no route on a host with path routes".into(),
            Fault::NoRoute if host.is_empty() => "the request names no host".into(),
            Fault::NoRoute => format!("no app has the route {host:?}"),
            Fault::NoBackend => "the app has no running web job".into(),
            Fault::Blocked => "the app is down: no host can run its web jobs".into(),
            Fault::Starting => "the app is starting: none of its web jobs is up yet".into(),
            Fault::Crowded => "the app is starting, and its queue of waiting requests is full".into(),
            Fault::Refused => "the app does not accept connections".into(),
            Fault::Gone => "the app closed the connection without a response".into(),
            Fault::Invalid(_) | Fault::Upgrade | Fault::NoUpgrade => "the app's response is not valid HTTP".into(),
            Fault::BackendTimeout => "the app did not respond in time".into(),
            Fault::Overloaded => "the router has more connections than it has memory for".into(),
            Fault::Maintenance => "the app is down for maintenance".into(),
            Fault::Address(Some(client)) => format!("the app does not admit the address {client}"),
            Fault::Address(None) => "the proxy in front has reported no valid address of the client".into(),
            Fault::Closed => "the app is private, and this route admits nobody".into(),
            Fault::Password => "the app requires a password".into(),
            Fault::Login(Denial::Anonymous) => "the app requires a login".into(),
            Fault::Login(Denial::Token) => "the token is unknown, or has ended".into(),
            Fault::Login(Denial::Nonce) => "this sign-in did not start in this browser, or took too long".into(),
            Fault::Login(Denial::Role) => "you have no role that this app admits".into(),
            Fault::Login(Denial::Origin) => "the app takes changes only from its own pages".into(),
            Fault::TooLarge => "the request body exceeds the app's size limit".into(),
            Fault::Guarded(Refusal::Rate) => "too many requests have come from your address".into(),
            Fault::Guarded(Refusal::Busy) => "the app has reached its limit of concurrent requests".into(),
            Fault::Guarded(Refusal::CircuitOpen) => "the app keeps failing, and is given time to recover".into(),
        }
    }

    fn hint(self) -> &'static str {
        match self {
            Fault::Bad(_) | Fault::Misdirected => "correct the request and send it again",
            Fault::Method => "use another method",
            Fault::HeadTimeout | Fault::RequestTimeout => "try again on a faster connection",
            Fault::DotSegment => "resolve the segment in the client, as browsers do",
            Fault::NoRoute => "check the name, or add it with `slipway route add HOST` in the app's directory",
            Fault::NoBackend => "see `slipway ps`; start one with `slipway scale web=1`",
            Fault::Blocked => "see `slipway ps` for the reason",
            Fault::Starting => "try again in a few seconds; if this persists, see `slipway ps` and `slipway log`",
            Fault::Maintenance => "try again later",
            Fault::Address(_) | Fault::Closed => "use a network that the app admits, or ask one of its admins",
            Fault::Password => "send it by basic authentication, with any user name",
            Fault::Login(Denial::Anonymous | Denial::Token) => {
                "open it in a browser, or send a valid token as `Authorization: Bearer TOKEN`"
            }
            Fault::Login(Denial::Nonce) => "allow cookies, and open the app's address again",
            Fault::Login(Denial::Role) => "ask an admin of the app for one",
            Fault::Login(Denial::Origin) => "send a token, or exempt the path with the route's `login_exempt`",
            Fault::TooLarge => "send a smaller body",
            Fault::Crowded | Fault::Overloaded | Fault::Guarded(_) => "try again in a few seconds",
            Fault::Refused => "it must listen on 0.0.0.0 at the port in $PORT; see `slipway log`",
            Fault::Invalid(_) | Fault::Upgrade | Fault::NoUpgrade => "see the cause in `slipway log --requests`",
            Fault::Gone | Fault::BackendTimeout => "see `slipway log` for the app's output",
        }
    }
}

/// The type and the content of an answer, in the form that the client accepts.
fn page(fault: Fault, record: &Record, accept: &str) -> (&'static str, String) {
    const HTML: &str = "text/html; charset=utf-8";
    let (status, reason) = (fault.status(), http1::reason(fault.status()));
    // Host and id hold no byte that means anything in HTML or JSON, but for the quotes around the host.
    let (what, hint, code, id) = (fault.what(&record.host), fault.hint(), fault.code(), &record.request_id);
    if accept.contains("json") && !accept.contains("text/html") {
        let known = format!(r#""title":"{reason}","status":{status},"detail":{what:?}"#);
        return (
            "application/problem+json",
            format!("{{{known},\"code\":{code:?},\"hint\":{hint:?},\"request_id\":{id:?}}}\n"),
        );
    }
    let pages = record.entry.as_ref().map(|entry| &entry.route().policy.pages);
    if let Some(own) = pages.and_then(|pages| pages.get(code).or_else(|| pages.get(&format!("{status}")))) {
        return (HTML, own.replace("{{code}}", code).replace("{{request_id}}", id));
    }
    if !accept.contains("text/html") {
        return (
            "text/plain; charset=utf-8",
            format!("{status} {reason}\n{what}\n{hint}\ncode {code}, request {id}\n"),
        );
    }
    let content = format!(
        "<!doctype html><meta charset=utf-8><title>{status} {reason}</title>\
         <body style=\"font:16px/1.5 system-ui;max-width:40em;margin:4em auto;padding:0 1em\">\
         <h1>{status} {reason}</h1><p>{what}<p>{hint}<p><small>code {code}, request {id}</small>\n"
    );
    (HTML, content)
}

impl Session {
    /// Answer by ourselves. Only while no byte of a response was sent.
    pub(super) fn answer(&mut self, now: Instant, fault: Fault, effects: &mut Vec<Effect>) {
        if self.record.is_none() {
            self.record = Some(self.new_record(None));
        }
        self.explain(self.cause(fault));
        if self.peer.proto == Proto::Tcp {
            return self.abort(now, fault.status(), fault.code(), effects);
        }
        let Some(mut record) = self.record.take() else { return };
        record.code = Some(fault.code());
        let accept = self.exchange.as_ref().and_then(|exchange| exchange.head.headers.get_str("accept"));
        let (kind, content) = page(fault, &record, accept.unwrap_or(""));
        let mut head = ResponseHead::new(fault.status());
        let more = match head.status {
            401 if fault != Fault::Password => Some(("WWW-Authenticate", "Bearer")),
            401 => Some(("WWW-Authenticate", r#"Basic realm="Any user name", charset="UTF-8""#)),
            405 => Some(("Allow", METHODS)),
            429 => Some(("Retry-After", "1")),
            503 => Some(("Retry-After", "5")),
            _ => None,
        };
        let always = [
            ("Content-Type", kind),
            ("Cache-Control", "no-store"),
            ("X-Request-Id", &record.request_id),
            ("X-Slipway-Error", fault.code()),
        ];
        always.into_iter().chain(more).for_each(|(name, value)| add(&mut head.headers, name, value));
        self.record = Some(record);
        if let Some(exchange) = &mut self.exchange {
            exchange.wants.keep_alive &=
                !matches!(fault, Fault::Bad(_) | Fault::RequestTimeout | Fault::Overloaded | Fault::TooLarge);
        }
        self.send_own(now, head, &content, effects);
    }

    /// Sends a response of the router's own that is not an error.
    pub(super) fn reply(
        &mut self,
        now: Instant,
        status: u16,
        field: (&str, &str),
        content: &str,
        effects: &mut Vec<Effect>,
    ) {
        let mut head = ResponseHead::new(status);
        add(&mut head.headers, field.0, field.1);
        self.send_own(now, head, content, effects);
    }

    pub(super) fn send_own(&mut self, now: Instant, mut head: ResponseHead, content: &str, effects: &mut Vec<Effect>) {
        self.let_go(now, Reuse::Close, effects);
        self.keeps = self.may_keep();
        let exchange = self.exchange.as_deref().inspect(|exchange| exchange.dress(&mut head.headers));
        let version = exchange.map_or(Version::Http11, |exchange| exchange.version);
        rewrite::date(&mut head.headers, &self.settings, now);
        rewrite::response(&mut head, BodyLength::Length(content.len() as u64), version, self.keeps);
        http1::encode_response(&head, self.down.out());
        if let Some(record) = &mut self.record {
            let content = if record.method == Some(Method::Head) { "" } else { content };
            self.down.out().extend_from_slice(content.as_bytes());
            (record.status, record.bytes_out) = (head.status, content.len() as u64);
        }
        // `since` stays: the service time of a refused head counts from its first byte.
        (self.phase, self.activity) = (Phase::Answering, now);
    }

    pub(super) fn finish_answer(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        if !self.keeps {
            self.discard_input();
        }
        let is_sent = self.down.is_flushed();
        if is_sent {
            self.finish(now, effects);
        }
        is_sent
    }
}

#[cfg(test)]
mod tests;
