//! Events and effects exchanged between a session and its shell.

use alloc::boxed::Box;

use stdx::Instant;

use super::Record;
#[cfg(doc)]
use super::Session;
use crate::{Choice, Ends, Found, Unroutable};

/// One of a session's two connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// To the client.
    Down,
    /// To the backend.
    Up,
}

impl Side {
    /// Returns the opposite side.
    #[must_use]
    pub const fn other(self) -> Side {
        match self {
            Side::Down => Side::Up,
            Side::Up => Side::Down,
        }
    }
}

/// The client's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proto {
    /// Plain HTTP.
    Http,
    /// HTTP in TLS.
    Https,
    /// Raw TCP.
    Tcp,
}

/// The transport of a session's client side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carrier {
    /// A whole connection.
    Connection,
    /// A stream of HTTP/2.
    Stream,
}

/// The client of a session.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// Addresses of the connection, from the socket or from a PROXY header.
    pub ends: Ends,
    /// The local port that accepted the connection.
    pub port: u16,
    /// The client's protocol.
    pub proto: Proto,
    /// Whether the session has a connection or an HTTP/2 stream.
    pub carrier: Carrier,
}

impl Peer {
    pub(super) const fn protocol(&self) -> &'static str {
        match (self.proto, self.carrier) {
            (Proto::Http, Carrier::Connection) => "http",
            (Proto::Https, Carrier::Connection) => "https",
            (Proto::Http, Carrier::Stream) => "h2c",
            (Proto::Https, Carrier::Stream) => "h2",
            (Proto::Tcp, _) => "tcp",
        }
    }
}

/// The kind of backend connection that is allowed, or that was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// A pooled connection that has carried earlier requests.
    Reused,
    /// A new connection.
    Fresh,
}

/// Whether a connection to a backend can carry another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// The connection can be pooled.
    Keep,
    /// The connection must be closed.
    Close,
}

/// Input events of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Client data begins. On a TCP route the backend may send first, so the session does not wait for input.
    Begin,
    /// `n` bytes were put into a pipe, as [`Session::pipeable`] allowed.
    Piped {
        /// The source side.
        side: Side,
        /// More than zero.
        n: usize,
    },
    /// The result of the lookup for [`Session::route_query`].
    Routed(Found),
    /// `n` bytes were read into [`Session::space`].
    Filled {
        /// The source side.
        side: Side,
        /// More than zero.
        n: usize,
    },
    /// `n` bytes of [`Session::pending`] or [`Session::piped`] were written.
    Wrote {
        /// The destination side.
        side: Side,
        /// More than zero.
        n: usize,
    },
    /// That peer has closed its write side.
    Eof(Side),
    /// That connection broke.
    Failed(Side),
    /// The backend cancelled the request, as gRPC servers do at the client's deadline.
    Cancelled,
    /// The peer accepts no more data; its input can still be read.
    Unwritable(Side),
    /// A backend was chosen, and a connection to it is being opened.
    Chosen(Choice),
    /// The backend connection is established.
    Opened(Connection),
    /// The last chosen backend is unreachable.
    Refused,
    /// No backend can be chosen.
    Unroutable(Unroutable),
    /// The request was queued to wait for a backend.
    Queued,
    /// The request could not be queued.
    NotQueued(Unroutable),
    /// There may be a backend now.
    Retry,
    /// The request's backend is about to be stopped.
    Leave {
        /// The time at which the backend stops.
        by: Instant,
    },
    /// The client is not stalled: at this time it read data of other streams that were scheduled first.
    Moved(Instant),
    /// A timer tick.
    Tick,
    /// The router is shutting down: finish the current exchange.
    Shutdown {
        /// The time at which unfinished exchanges are aborted.
        by: Instant,
    },
    /// The router is out of capacity: respond to the first request with an overload error.
    TurnAway,
    /// The session's memory is needed: abort the exchange, with an error response if one can still be sent.
    Shed,
    /// Abort the exchange, because of [`Session::has_lost_access`].
    AccessEnded,
}

/// Actions for the shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The client uses HTTP/2: move its connection and [`Session::unread`] to an [`H2Connection`](crate::H2Connection). The
    /// session ends.
    Multiplex,
    /// Look up the route for [`Session::route_query`].
    Route,
    /// Choose a backend for [`Session::backend_query`] and connect, reusing a pooled connection if allowed.
    Open(Connection),
    /// Queue [`Session::backend_query`] until a backend is available, if possible.
    Queue,
    /// Abort the current connection attempt, and count it as refused by the backend.
    Abandon,
    /// The request is finished with its backend; detach the backend connection.
    Release(Reuse),
    /// Shut down the write half of that side.
    ShutdownWrite(Side),
    /// Reset that side, so that the peer does not mistake the close for a clean end. Unsent data is dropped.
    Reset(Side),
    /// Record a finished exchange.
    Record(Box<Record>),
    /// Close the downstream connection. The session is over.
    Close,
}
