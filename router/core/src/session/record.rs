//! The record of a finished exchange.

use alloc::rc::Rc;
use alloc::string::String;
use core::net::IpAddr;
use core::time::Duration;

use http1::{HostAndPort, Method};
use stdx::{Instant, Rng};
use types::traffic::Tally;

use super::{Peer, Phase, Session, rewrite};
use crate::guard::Health;
use crate::outcomes;
use crate::{BackendId, Entry, RouteQuery};

/// One exchange, for the access log and the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The request's method, if it was parsed.
    pub method: Option<Method>,
    /// The path without the query, which may contain secrets.
    pub path: String,
    /// The requested host; empty if none.
    pub host: String,
    /// The status sent; 499 if the client disconnected first.
    pub status: u16,
    /// Whether the response is a stream of server-sent events.
    pub is_event_stream: bool,
    /// From the end of the request's head to the end of the exchange.
    pub service: Duration,
    /// The time for which the backend gave no answer after the client had left.
    pub unanswered_after: Duration,
    /// The time taken to get a backend connection; `None` if there was none.
    pub connect: Option<Duration>,
    /// The time taken to get the head of the backend's response; `None` if it did not come.
    pub responded: Option<Duration>,
    /// Content bytes sent to the client.
    pub bytes_out: u64,
    /// Content bytes received from the client.
    pub bytes_in: u64,
    /// The id given to the request.
    pub request_id: String,
    /// Stable error code, if the exchange failed.
    pub code: Option<&'static str>,
    /// The exact cause of that failure.
    pub cause: Option<String>,
    /// The last backend that the request was sent to.
    pub backend: Option<BackendId>,
    /// The matched route.
    pub entry: Option<Rc<Entry>>,
    /// The client's address. Behind trusted proxies, it is the address that they report.
    pub client: IpAddr,
    /// `http`, `https`, `h2`, `h2c` or `tcp`.
    pub protocol: &'static str,
}

impl Record {
    pub(super) fn new(peer: &Peer, host: Option<&str>, path: Option<&str>, request_id: String) -> Record {
        Record {
            method: None,
            path: path.unwrap_or("-").into(),
            host: host.unwrap_or("").into(),
            status: 0,
            is_event_stream: false,
            service: Duration::ZERO,
            unanswered_after: Duration::ZERO,
            connect: None,
            responded: None,
            bytes_out: 0,
            bytes_in: 0,
            request_id,
            code: None,
            cause: None,
            backend: None,
            entry: None,
            client: peer.ends.client.ip(),
            protocol: peer.protocol(),
        }
    }

    /// The record of a request or a connection that TLS or HTTP/2 refused before a session could read it. The authority and the
    /// target are the client's unchecked words.
    #[must_use]
    pub fn refused(
        peer: &Peer,
        (authority, target): (&str, &str),
        status: u16,
        cause: String,
        ids: &mut Rng,
    ) -> Record {
        let host = HostAndPort::parse(authority).ok().map(|authority| authority.host);
        let path = target.split(['?', '#']).next();
        let path = path.filter(|path| path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic()));
        let record = Record::new(peer, host, path, rewrite::request_id(None, ids));
        Record { status, code: Some("bad_request"), cause: Some(cause), ..record }
    }

    /// Returns the key of the route whose app should see this record, if the request was refused before it was routed.
    #[must_use]
    pub fn unrouted_query(&self) -> Option<RouteQuery<'_>> {
        let path = if self.path.starts_with('/') { &self.path } else { "/" };
        let is_unrouted = self.entry.is_none() && self.code.is_some() && !self.host.is_empty();
        (is_unrouted && self.protocol != "tcp").then_some(RouteQuery::Url { host: &self.host, path })
    }

    /// Add it to a tally.
    pub fn count(&self, tally: &mut Tally) {
        let stays_open = self.status == 101 || self.is_event_stream;
        tally.count(self.status, (!stays_open).then_some(self.service), (self.bytes_in, self.bytes_out));
        tally.maintenance += u64::from(self.code == Some("maintenance"));
    }

    /// A 500 is a fault of the app's code, which no other backend would mend.
    pub(crate) fn health(&self) -> Health {
        match (self.backend, self.code, self.status) {
            (None, ..) => Health::Unknown,
            (_, Some(code), _) if !code.starts_with("backend_") => Health::Unknown,
            (_, Some(_), _) | (_, None, 502..=504) => Health::Failing,
            _ => Health::Healthy,
        }
    }
}

impl Session {
    /// The record of a request for which the backend has sent no response in time.
    #[must_use]
    pub fn late_request(&self, now: Instant) -> Option<&Record> {
        let (exchange, record) = (self.exchange.as_deref()?, self.record.as_deref()?);
        let waited = now.since(exchange.started).saturating_sub(record.connect?);
        let awaits_head = self.phase == Phase::Exchange && !exchange.has_final_head && exchange.request.is_read();
        if awaits_head && outcomes::is_late(waited, exchange.request.bytes) { Some(record) } else { None }
    }
}
