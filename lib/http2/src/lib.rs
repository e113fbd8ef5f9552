//! The one HTTP/2 codec (RFC 9113, RFC 7541, RFC 8441): it presents each stream as an HTTP/1.1 connection that carries one exchange.
//!
//! The crate has no sockets, clocks or threads. HTTP/1.1 code handles HTTP/2 through it, so requests of both versions are
//! validated in one place: `docs/decisions/0013-http2-as-pipes.md`.
//!
//! ```text
//!   the wire: frames                               each stream: HTTP/1.1
//!   ---- receive ---->  +------------+  -- read -->    server: the request     client: the response
//!   <--- pending -----  | Connection |  <-- write --   server: the response    client: the request
//!                       +------------+  -- event -->   the streams that need attention
//! ```
//!
//! Entry point: [`Connection`]. A message with `Content-Length` keeps it, any other with content is chunked and may have trailers.
//! A web socket (`CONNECT` with `:protocol`) is read as an upgrade, and the `101` that answers it is sent as `200`.
//!
//! Invariants:
//! - **Nothing is smuggled.** Heads are built by `http1`, which checks each name and value; framing is made here, from frames;
//!   content that contradicts its announced length ends its stream; nothing follows the one message of a stream.
//! - **Everything is bounded.** A window opens only as its stream is read; the socket is not read while a large backlog waits to be
//!   written to it; a stream counts until its user closes it, also after a reset.
//! - **Frames without content are rate-limited** by a budget that time and real work refill. Exceeding it closes the connection.
//!
//! Failure model: a malformed message resets its stream; a connection-level protocol violation is an [`Error`], after which only the
//! GOAWAY frame is left to be written.
//!
//! Tested by cases for each section of the RFCs (`tests/it/rfc.rs`), floods (`floods.rs`), a client and a server with bytes split at
//! random (`pair.rs`), and mutation (`fuzz.rs`); against other implementations in the router's tests.
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

mod budget;
mod connection;
mod error;
mod frame;
mod hpack;
pub mod limits;
mod message;
mod stream;

pub use connection::{Connection, Read, Reset, StreamEvent};
pub use error::{Code, Error, RefusedRequest, Violation};
pub use frame::{PREFACE, StreamId};

/// The protocol's ALPN identifier.
pub const ALPN: &[u8] = b"h2";
