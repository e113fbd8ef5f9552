//! Decides how the router handles every byte and every backend.
//!
//! Has no sockets, clocks, threads or store: the shell in `router` reads, writes, connects and feeds changes. Three machines, all
//! owned by one worker thread:
//!
//! - [`Session`]: one downstream connection, or one stream of HTTP/2, and the exchange on it. It owns the buffers.
//! - [`H2Connection`]: a downstream HTTP/2 connection.
//! - [`RoutingState`]: the worker's routes ([`Table`]) and backends ([`Balance`]), and the revision it may report as drained.
//!
//! ```text
//!            +--------- next request on the connection ----------+
//!            v                                                    |
//!  Idle -> Head -> Opening <-> (refused: next backend) -> Exchange -> Tunnel
//!            |        |  ^                                  |          |
//!            |        |  +--> Held (no backend yet) --+     |          |
//!            +--------+--> Answering (our own page) <-+-----+-> Lingering -> Closed
//! ```
//! Edges walked by `tests/scripts/*.txt`; all of them at random by `tests/it/sim.rs`.
//!
//! Reading and writing are levels, not effects: after each event the shell calls [`Session::wants_read`] and
//! [`Session::pending`]. A wake-up can then never be lost, and no effect names a range that a later one moves.
//!
//! Invariants:
//! - Every message is parsed, validated and re-encoded; no byte of a peer's framing is passed on.
//! - A request goes to a second backend only if the connection was refused, or if it is idempotent, has no body, and its
//!   connection closed without a byte of a response. After a new connection has closed that way, it is repeated only once.
//! - Memory per session is bounded by [`Settings`], whatever the peers send and however slowly they read.
//! - Every phase has a deadline.
//! - A web socket is ended by this router only between two frames, and only when its backend or the router must stop.
//! - `open` and `close` of the routing state pair up, so in-flight counts return to zero with the last session.
//!
//! Failure model: a peer's fault ends its exchange with a status and a code; other sessions are unaffected.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod balance;
pub mod buffer;
mod guard;
pub mod h2_connection;
pub mod limits;
mod logins;
pub mod mirror;
mod outcomes;
pub mod preamble;
pub mod proxies;
mod queue;
pub mod routing;
pub mod session;
pub mod table;

pub use balance::{Backend, BackendId, BackendState, Balance, Load};
pub use buffer::{Buffer, BufferPool};
pub use guard::{Guard, subscriber};
pub use h2_connection::H2Connection;
pub use limits::Settings;
pub use logins::Logins;
pub use mirror::Mirror;
pub use preamble::{Ends, Preamble};
pub use proxies::Proxies;
pub use routing::{
    BackendQuery, Change, Choice, Due, Found, Instance, Outcome, Progress, RouteQuery, RoutingState, Unroutable,
};
pub use session::{BackendProtocol, Connection, Effect, Event, Peer, Record, Reuse, Session, ShedPriority, Side};
pub use table::{Entry, Table};
pub use types::route::is_forwarding_header;
