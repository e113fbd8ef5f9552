//! Every maximum of the shell and its reason.

use std::time::Duration;

/// Messages that may wait for a worker; whoever sends changes waits when it is behind.
pub(crate) const INBOX_MAX: usize = 1024;

/// What an open connection costs at least: its session, and the kernel's socket. Measured, see `docs/network.md`.
pub(crate) const SESSION_BYTES: usize = 4 * 1024;

/// What TLS adds to a connection: its keys, and the records that are not whole yet.
pub(crate) const TLS_SESSION_BYTES: usize = 12 * 1024;

/// Plain bytes that TLS takes at once: all that a session can have pending.
pub(crate) const TLS_BUFFER_BYTES: usize =
    router_core::limits::LARGE_BUFFER_BYTES + router_core::limits::OUTPUT_BYTES_MAX;

/// What a connection to a backend adds.
pub(crate) const UPSTREAM_BYTES: usize = 4 * 1024;

/// What the kernel may hold for a connection whose bytes are not taken: its first buffer for each direction.
pub(crate) const STALLED_BYTES: usize = 128 * 1024;

/// Memory taken for granted when nobody says how much there is.
pub(crate) const MEMORY_UNLIMITED: u64 = 1 << 30;

/// Files that are no connections of clients: logs, the API, the store.
pub(crate) const FILES_RESERVED: u64 = 256;

/// How long a connection may be silent in the middle of something while others need its room.
pub(crate) const SHED_PATIENCE: Duration = Duration::from_millis(500);

/// Of so many connections one is closed at a time when room is needed.
pub(crate) const SHED_SHARE: usize = 32;

/// The time between two looks for connections that can be closed, when the last one found none.
pub(crate) const SHED_PAUSE: Duration = Duration::from_millis(10);

/// Unused buffers that a worker keeps. One is in use only while bytes are moved or stalled.
pub(crate) const BUFFERS_KEPT: usize = 64;

/// What a pipe moves at once.
pub(crate) const PIPE_BYTES: usize = 512 * 1024;

/// Pipes of a worker. One is in use only while its reader is slow, and takes two files.
pub(crate) const PIPES_MAX: usize = 16;

/// How long a router may take to hand its listeners over.
pub(crate) const HANDOVER_WAIT: Duration = Duration::from_secs(5);

/// Those who watch requests at a time, and the requests that wait for each of them.
pub(crate) const TAPS_MAX: usize = 64;
pub(crate) const TAPPED_MAX: usize = 256;

/// ... and those who watch the routes of one app, which must leave places for others.
pub(crate) const APP_TAPS_MAX: usize = 8;

/// An address that has more than one of so many parts of the room loses its own connections first, when room is needed.
pub(crate) const GREEDY_SHARE: usize = 8;

/// Idle connections kept per backend and worker.
pub(crate) const IDLE_PER_BACKEND_MAX: usize = 1024;

/// How long a connection to a backend may be idle. Below what the usual servers allow theirs (gunicorn 2 s,
/// Node.js 5 s): then the backend never closes one just when a request is sent on it.
pub(crate) const IDLE_UPSTREAM: Duration = Duration::from_millis(1500);

/// Connections accepted before the others get their turn.
pub(crate) const ACCEPT_BATCH: usize = 64;

/// Read-and-write rounds of one session before the others get their turn.
pub(crate) const ROUNDS_MAX: usize = 16;

/// How often the wall clock is read, and by how much it must have been set for that to be no rounding.
pub(crate) const CLOCK_GAP: Duration = Duration::from_secs(1);
pub(crate) const CLOCK_STEP_MS: u64 = 3;

/// Kernel events taken at once.
pub(crate) const EVENTS_MAX: usize = 512;

/// Connections waiting in the kernel to be accepted.
pub(crate) const BACKLOG: i32 = 4096;

/// Wait after the kernel refused a connection for want of descriptors or memory.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Batches of log lines that may wait to be written.
pub(crate) const LOG_BATCHES_MAX: usize = 64;

/// A batch is handed over when it is that long, or so old.
pub(crate) const LOG_BATCH_BYTES: usize = 32 * 1024;
pub(crate) const LOG_DELAY: Duration = Duration::from_millis(20);

/// Of a path or a host that much is logged.
pub(crate) const LOG_VALUE_BYTES_MAX: usize = 1024;

/// After so much silence the kernel asks whether a client is still there. Below what firewalls and address
/// translation forget a connection after, so that web sockets outlive it.
pub(crate) const KEEPALIVE_SECONDS: u32 = 60;

/// After so much silence, and then as often again, the kernel asks whether a backend's host is still there.
pub(crate) const UPSTREAM_KEEPALIVE_SECONDS: u32 = 10;

/// So many questions without an answer, and it is not.
pub(crate) const UPSTREAM_KEEPALIVE_TRIES: u32 = 3;

/// The time between two reports to the store while there is something new: they cost a disk write each.
pub(crate) const REPORT_GAP: Duration = Duration::from_millis(20);

/// The time between two looks at what services have to do, unless somebody begins to wait.
pub(crate) const LOADS_GAP: Duration = Duration::from_secs(2);

/// ... and when the store did not take the last one.
pub(crate) const LOADS_RETRY: Duration = Duration::from_millis(200);

/// Requests in flight are averaged over at least this: over less, one request would look like a flood.
pub(crate) const LOADS_SPAN: Duration = Duration::from_secs(1);

/// How often it is told that there still are requests while their number stays about the same.
pub(crate) const LOADS_AGAIN: Duration = Duration::from_secs(15);

/// Writes of one transaction; a store refuses more than 128.
pub(crate) const TXN_OPS_MAX: usize = 100;

/// What a draining instance has when its host does not say: it is one of an earlier version.
pub(crate) const DRAIN_UNTOLD: Duration = Duration::from_secs(30);

/// How long the report outlives a router that died.
pub(crate) const OBSERVER_TTL: Duration = Duration::from_secs(6);
