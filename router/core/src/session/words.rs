//! What a session and its shell say to each other.

use alloc::boxed::Box;

use stdx::Instant;

use super::Record;
#[cfg(doc)]
use super::Session;
use crate::{Choice, Ends, Found, Unroutable};

/// Which connection of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// To the client.
    Down,
    /// To the backend.
    Up,
}

impl Side {
    /// Where bytes from this one go.
    #[must_use]
    pub const fn other(self) -> Side {
        match self {
            Side::Down => Side::Up,
            Side::Up => Side::Down,
        }
    }
}

/// What the client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proto {
    /// HTTP as it is.
    Http,
    /// HTTP in TLS.
    Https,
    /// Whatever it likes.
    Tcp,
}

/// What a session's client has for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carrier {
    /// A whole connection.
    Connection,
    /// A stream of HTTP/2.
    Stream,
}

/// Who is on the other end of the downstream connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// Its connection, or what a balancer says of that.
    pub ends: Ends,
    /// The port of ours that it came to.
    pub port: u16,
    /// What it speaks.
    pub proto: Proto,
    /// Through what.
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

/// Which connection to a backend will do, and which one it became.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// One that carried requests before.
    Reused,
    /// A new one.
    Fresh,
}

/// Whether a connection to a backend can carry another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// It can.
    Keep,
    /// It must be closed.
    Close,
}

/// What can happen to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The next bytes are the client's own. On a TCP route the backend may be the first to speak, so none are waited for.
    Begin,
    /// `n` bytes were put into a pipe, as [`Session::pipeable`] allowed.
    Piped {
        /// From there.
        side: Side,
        /// More than zero.
        n: usize,
    },
    /// What there is for [`Session::wanted`].
    Routed(Found),
    /// `n` bytes were read into [`Session::space`].
    Filled {
        /// From there.
        side: Side,
        /// More than zero.
        n: usize,
    },
    /// `n` bytes of [`Session::pending`] or [`Session::piped`] were written.
    Wrote {
        /// To there.
        side: Side,
        /// More than zero.
        n: usize,
    },
    /// That peer sends no more.
    Eof(Side),
    /// That connection broke.
    Failed(Side),
    /// The backend has called the request off, as servers of gRPC do at the deadline that a client has set.
    Cancelled,
    /// That peer takes no more; what it has sent may still be read.
    Unwritable(Side),
    /// A backend was found; a connection to it is being made.
    Chosen(Choice),
    /// The connection is there.
    Opened(Connection),
    /// The backend chosen last cannot be reached.
    Refused,
    /// No backend can be chosen.
    Unroutable(Unroutable),
    /// It waits for a backend among others.
    Queued,
    /// It cannot wait for one.
    NotQueued(Unroutable),
    /// There may be a backend now.
    Retry,
    /// The backend of its request will be stopped.
    Leave {
        /// Then.
        by: Instant,
    },
    /// Its client is not stalled: it took bytes then, of streams whose turn came first.
    Moved(Instant),
    /// Time has passed.
    Tick,
    /// The router is ending: finish what is under way.
    Shutdown {
        /// What is left then is cut.
        by: Instant,
    },
    /// There is no room for this connection: answer its first request with that.
    TurnAway,
    /// Its room is needed: end what is under way, with an answer where one can still be given.
    Shed,
}

/// What the shell must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The client speaks HTTP/2: its connection and [`Session::unread`] go to a [`Trunk`](crate::Trunk). The session is over.
    Multiplex,
    /// Look for [`Session::wanted`].
    Route,
    /// Choose a backend for [`Session::ask`] and connect; a reused connection will do if it says so.
    Open(Connection),
    /// Let [`Session::ask`] wait for a backend, if it can.
    Queue,
    /// Give up the attempt under way: the backend counts as refusing.
    Abandon,
    /// The request has left its backend; take the connection away.
    Release(Reuse),
    /// Send no more to that side.
    ShutdownWrite(Side),
    /// That side is about to be closed, and must not take that for a proper end. What it has not taken yet is dropped.
    Reset(Side),
    /// An exchange is over.
    Record(Box<Record>),
    /// Close the downstream connection. The session is over.
    Close,
}
