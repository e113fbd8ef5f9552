//! Applies a route's policy to an exchange: admission, added headers and timeouts.

use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use data_encoding::{BASE64, HEXLOWER};
use http1::{Headers, Method};
use sha2::{Digest as _, Sha256};
use stdx::Instant;
use types::app::Map;
use types::audience::Audience;
use types::route::Policy;

use super::answer::Fault;
use super::exchange::Exchange;
use super::login::{self, Secrets};
use super::rewrite::add;
use super::{Connection, Effect, Phase, Proto, Record, Session};
use crate::{BackendQuery, Entry, Found, RouteQuery, RoutingState};

/// The cookie of sticky routes, up to its value.
const COOKIE: &str = "slipway_backend=";

/// Whether a request has the password that its route requires. The header is removed, so that the app cannot learn the password.
fn take_password(visitors: &Audience, headers: &mut Headers) -> bool {
    let Some(required) = &visitors.password_sha256 else { return true };
    let given = headers.get_str("authorization").and_then(|value| value.split_once(' '));
    let given = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
    let login = given.and_then(|(_, login)| BASE64.decode(login.trim().as_bytes()).ok()).unwrap_or_default();
    let password = login.splitn(2, |byte| *byte == b':').nth(1);
    headers.remove("authorization");
    // Digests are compared, so timing reveals nothing useful.
    password.is_some_and(|password| HEXLOWER.encode(&Sha256::digest(password)) == *required)
}

/// The protocol used towards a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackendProtocol {
    /// The session's bytes as they are: HTTP/1.1 or raw TCP.
    Plain,
    /// HTTP/2 without TLS.
    H2c,
}

impl Session {
    /// Returns the key for the route lookup.
    #[must_use]
    pub fn route_query(&self) -> Option<RouteQuery<'_>> {
        let record = self.record.as_deref()?;
        Some(match self.peer.proto {
            Proto::Tcp => RouteQuery::Port(self.peer.port),
            Proto::Http | Proto::Https => RouteQuery::Url { host: &record.host, path: &record.path },
        })
    }

    /// Returns the input for choosing a backend.
    #[must_use]
    pub fn backend_query(&self) -> Option<BackendQuery<'_>> {
        let exchange = self.exchange.as_deref()?;
        Some(BackendQuery { route: exchange.entry.as_ref()?.route(), tried: &exchange.tried, mark: exchange.mark })
    }

    /// Returns the protocol for the backend connection. Web sockets always use HTTP/1.1, which all their servers support.
    #[must_use]
    pub fn backend_protocol(&self) -> BackendProtocol {
        let is_h2c = |exchange: &Exchange| {
            exchange.policy().is_some_and(|policy| policy.h2c) && exchange.wants.upgrade.is_none()
        };
        if self.exchange.as_deref().is_some_and(is_h2c) { BackendProtocol::H2c } else { BackendProtocol::Plain }
    }

    pub(super) fn routed(&mut self, now: Instant, found: Found, effects: &mut Vec<Effect>) {
        let (Phase::Opening, Some(exchange), Some(record)) = (self.phase, &mut self.exchange, &mut self.record) else {
            return;
        };
        let entry = match found {
            _ if exchange.entry.is_some() => return,
            Found::Route(entry) => entry,
            Found::Challenge(proof) => return self.reply(now, 200, ("Content-Type", "text/plain"), &proof, effects),
            Found::Ready(is_ready) => {
                let (status, text) = if is_ready { (200, "ready\n") } else { (503, "not ready\n") };
                return self.reply(now, status, ("Cache-Control", "no-store"), text, effects);
            }
            Found::Login(entry) => return self.finish_login(now, &entry, effects),
            Found::DotSegment(entry) => {
                record.entry = Some(entry);
                return self.answer(now, Fault::DotSegment, effects);
            }
            Found::Nothing => return self.answer(now, Fault::NoRoute, effects),
        };
        (exchange.entry, record.entry) = (Some(Rc::clone(&entry)), Some(Rc::clone(&entry)));
        let policy = &entry.route().policy;
        let visitors = &entry.admission.visitors;
        if entry.admission.is_closed {
            return self.answer(now, Fault::Closed, effects);
        }
        let client = exchange.client(record);
        if !entry.admission.admits(client) {
            return self.answer(now, Fault::Address(client), effects);
        }
        let needs_tls = || {
            visitors.login && !login::is_private(exchange, &record.host) && !login::is_exempt(visitors, &record.path)
        };
        if !exchange.wants.is_secure && (policy.https_only || needs_tls()) {
            if record.host.is_empty() {
                return self.answer(now, Fault::Bad(http1::Error::HostMissing), effects);
            }
            // A proxy in front has ports of its own.
            let port = Some(self.settings.https_port).filter(|port| *port != 443 && !exchange.wants.is_proxied);
            let port = port.map_or(String::new(), |port| format!(":{port}"));
            let url = format!(
                "https://{}{port}{}",
                record.host,
                exchange.head.target.path_and_query().trim_start_matches('*')
            );
            return self.reply(now, 308, ("Location", &url), "", effects);
        }
        if exchange.head.method == Method::Options && !take_hop(&mut exchange.head.headers) {
            return self.reply(now, 200, ("Allow", super::answer::METHODS), "", effects);
        }
        let secrets = Secrets::take(&mut exchange.head.headers, visitors.login);
        if !visitors.login || self.pass_login(now, &entry, secrets, effects) {
            self.admit(now, &entry, effects);
        }
    }

    /// Whether the exchange was admitted, and would now be refused.
    #[must_use]
    pub fn has_lost_access(&self, routing: &RoutingState) -> bool {
        let (Some(exchange), Some(record), Some(query)) = (self.exchange.as_deref(), &self.record, self.route_query())
        else {
            return false;
        };
        let (Some(entry), true) = (&exchange.entry, exchange.has_entered) else { return false };
        let admission = routing.admission(entry, query);
        let visitors = &admission.visitors;
        let password = &visitors.password_sha256;
        !admission.admits(exchange.client(record))
            || (password.is_some() && *password != entry.admission.visitors.password_sha256)
            || (visitors.login && exchange.login.is_none() && !login::is_exempt(visitors, &record.path))
            || (visitors.login && self.has_lost_login(visitors))
    }

    /// Applies the route's limits and request headers, and asks for a backend.
    fn admit(&mut self, now: Instant, entry: &Entry, effects: &mut Vec<Effect>) {
        let (Some(exchange), Some(record)) = (&mut self.exchange, &self.record) else { return };
        let policy = &entry.route().policy;
        let entered = match policy.maintenance {
            _ if !take_password(&entry.admission.visitors, &mut exchange.head.headers) => Err(Fault::Password),
            true => Err(Fault::Maintenance),
            false if exchange.is_too_large() => Err(Fault::TooLarge),
            false => entry.guard.enter(now, record.client).map_err(Fault::Guarded),
        };
        if let Err(fault) = entered {
            return self.answer(now, fault, effects);
        }
        exchange.has_entered = true;
        exchange.mark = entry.route().sticky.then(|| mark(&exchange.head.headers)).flatten();
        impose(&policy.request_headers, &mut exchange.head.headers);
        if entry.route().disable_keep_alives && exchange.wants.upgrade.is_none() {
            add(&mut exchange.head.headers, "Connection", "close");
        }
        effects.push(Effect::Open(exchange.allowed()));
    }

    pub(super) fn connect_wait(&self) -> Duration {
        self.wait(|policy| policy.connect_timeout_ms, self.settings.connect_wait)
    }

    pub(super) fn queue_wait(&self) -> Duration {
        self.wait(|policy| policy.queue_timeout_ms, self.settings.held_wait)
    }

    /// Returns the route's timeout, or the default.
    pub(super) fn wait(&self, own: fn(&Policy) -> Option<u64>, usual: Duration) -> Duration {
        self.exchange.as_ref().and_then(|exchange| own(exchange.policy()?)).map_or(usual, Duration::from_millis)
    }
}

impl Exchange {
    /// The address that lists are compared with, unless a trusted proxy has reported something that is none.
    fn client(&self, record: &Record) -> Option<core::net::IpAddr> {
        if self.wants.is_client_unknown { None } else { Some(record.client) }
    }

    pub(super) fn policy(&self) -> Option<&Policy> {
        self.entry.as_ref().map(|entry| &entry.route().policy)
    }

    /// Whether it may share a connection with other requests. One that has named its client is that client's alone.
    pub(super) fn allowed(&self) -> Connection {
        let is_own = |entry: &Entry| entry.route().disable_keep_alives || entry.route().policy.proxy_protocol.is_some();
        if self.head.method == Method::Connect || self.entry.as_deref().is_some_and(is_own) {
            Connection::Fresh
        } else {
            Connection::Reused
        }
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.policy().and_then(|policy| policy.body_bytes).is_some_and(|most| self.request.bytes_known() > most)
    }

    /// Adds the route's response headers, to a backend's response or the router's own.
    pub(super) fn dress(&self, headers: &mut Headers) {
        let Some(policy) = self.policy() else { return };
        if let Some(seconds) =
            policy.hsts_s.filter(|_| self.wants.is_secure && !headers.contains("strict-transport-security"))
        {
            add(headers, "Strict-Transport-Security", format!("max-age={seconds}"));
        }
        // A cache in front of the routers would serve the response to strangers.
        let has_guard = |visitors: &Audience| visitors.password_sha256.is_some() || !visitors.allow.is_empty();
        if self.login.is_some()
            || (self.has_entered && self.entry.as_ref().is_some_and(|entry| has_guard(&entry.admission.visitors)))
        {
            add(headers, "Cache-Control", "private");
        }
        impose(&policy.response_headers, headers);
    }

    /// Sets the sticky cookie for the backend that responded.
    pub(super) fn stick(&self, headers: &mut Headers) {
        let (Some(entry), Some(choice)) = (&self.entry, self.choice) else { return };
        if entry.route().sticky && self.mark != Some(choice.mark) {
            let path = Some(entry.prefix()).filter(|path| !path.is_empty() && !path.contains(';')).unwrap_or("/");
            let secure = if self.wants.is_secure { "; Secure" } else { "" };
            // A path that no header can hold leaves the client free.
            let _ = headers.append("Set-Cookie", format!("{COOKIE}{:x}; Path={path}; HttpOnly{secure}", choice.mark));
        }
    }
}

fn impose(rules: &Map, headers: &mut Headers) {
    for (name, value) in rules {
        headers.retain(|other, _| !super::rewrite::equal_folded(other, name));
        if !value.is_empty() {
            // Policies are checked where they are made; a header that is none is left out.
            let _ = headers.append(name, value);
        }
    }
}

/// Browsers send the cookie of the longest path first.
fn mark(headers: &Headers) -> Option<u64> {
    let mut cookies = headers.get_all("cookie").flat_map(|line| line.split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(COOKIE.as_bytes()))?;
    u64::from_str_radix(str::from_utf8(value).ok()?, 16).ok()
}

/// Count this hop; whether the request may go further (RFC 9110 7.6.2).
fn take_hop(headers: &mut Headers) -> bool {
    let hops = match headers.get_str("max-forwards").map(str::parse::<u64>) {
        Some(Ok(hops)) => hops,
        Some(Err(error)) if *error.kind() == core::num::IntErrorKind::PosOverflow => u64::MAX,
        _ => return true,
    };
    hops > 0 && headers.set("Max-Forwards", format!("{}", hops - 1)).is_ok()
}
