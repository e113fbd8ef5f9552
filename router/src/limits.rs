//! Limits of the router's shell, each with its reason.

use std::time::Duration;

/// Capacity of a worker's inbox. Senders block while it is full.
pub(crate) const INBOX_MAX: usize = 1024;

/// Minimum memory of an open connection: its session and the kernel's socket. Measured, see `docs/network.md`.
pub(crate) const SESSION_BYTES: usize = 4 * 1024;

/// Extra memory of a TLS connection: its keys and incomplete records.
pub(crate) const TLS_SESSION_BYTES: usize = 12 * 1024;

/// Plain bytes that TLS takes at once: all that a session can have pending.
pub(crate) const TLS_BUFFER_BYTES: usize =
    router_core::limits::LARGE_BUFFER_BYTES + router_core::limits::OUTPUT_BYTES_MAX;

/// Extra memory of a backend connection.
pub(crate) const UPSTREAM_BYTES: usize = 4 * 1024;

/// Kernel memory of a stalled connection: the initial socket buffer for each direction.
pub(crate) const STALLED_BYTES: usize = 128 * 1024;

/// Memory limit assumed when none is configured.
pub(crate) const MEMORY_UNLIMITED: u64 = 1 << 30;

/// File descriptors reserved for logs, the API and the store.
pub(crate) const FILES_RESERVED: u64 = 256;

/// Time an active connection may be silent under memory pressure before it is shed.
pub(crate) const SHED_IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// Each shedding pass closes one in this many connections.
pub(crate) const SHED_SHARE: usize = 32;

/// Delay before the next shedding pass after one that found nothing to close.
pub(crate) const SHED_PAUSE: Duration = Duration::from_millis(10);

/// Unused buffers that a worker keeps. One is in use only while bytes are moved or stalled.
pub(crate) const BUFFERS_KEPT: usize = 64;

/// Capacity of a pipe.
pub(crate) const PIPE_BYTES: usize = 512 * 1024;

/// Pipes of a worker. One is in use only while its reader is slow, and takes two files.
pub(crate) const PIPES_MAX: usize = 16;

/// How long a router may take to hand its listeners over.
pub(crate) const HANDOVER_WAIT: Duration = Duration::from_secs(5);

/// Maximum request subscribers, and maximum queued requests for each.
pub(crate) const TAPS_MAX: usize = 64;
pub(crate) const TAPPED_MAX: usize = 256;

/// Maximum request subscribers of one app, which leaves slots for other apps.
pub(crate) const APP_TAPS_MAX: usize = 8;

/// An address that uses more than 1/N of the connections' memory has its connections shed first.
pub(crate) const GREEDY_SHARE: usize = 8;

/// Idle connections kept per backend and worker.
pub(crate) const IDLE_PER_BACKEND_MAX: usize = 1024;

/// Idle timeout of a pooled backend connection. It is below the defaults of common servers (gunicorn 2 s, Node.js 5 s), so the
/// backend never closes a connection just as a request is sent on it.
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
pub(crate) const LOG_BATCHES_MAX: usize = 32;

/// A batch is handed over when it is that long, which just fits into a pipe, or so old.
pub(crate) const LOG_BATCH_BYTES: usize = 60 * 1024;
pub(crate) const LOG_DELAY: Duration = Duration::from_millis(20);

/// Of a path or a host that much is logged.
pub(crate) const LOG_VALUE_BYTES_MAX: usize = 1024;

/// Idle time before TCP keepalive probes to a client. It is below the timeouts of firewalls and NAT, so that web sockets survive.
pub(crate) const KEEPALIVE_SECONDS: u32 = 60;

/// Idle time before TCP keepalive probes to a backend, and the interval between probes.
pub(crate) const UPSTREAM_KEEPALIVE_SECONDS: u32 = 10;

/// Unanswered keepalive probes after which a backend connection is dead.
pub(crate) const UPSTREAM_KEEPALIVE_TRIES: u32 = 3;

/// The time between two reports to the store while there is something new: they cost a disk write each.
pub(crate) const REPORT_GAP: Duration = Duration::from_millis(20);

/// Interval between load samples. A request that starts waiting triggers one immediately.
pub(crate) const LOADS_GAP: Duration = Duration::from_secs(2);

/// Retry interval after a failed load report.
pub(crate) const LOADS_RETRY: Duration = Duration::from_millis(200);

/// Minimum averaging window for requests in flight. In a shorter one, a single request would look like a flood.
pub(crate) const LOADS_SPAN: Duration = Duration::from_secs(1);

/// Interval between load reports while traffic continues at a steady level.
pub(crate) const LOADS_AGAIN: Duration = Duration::from_secs(15);

/// Writes of one transaction; a store refuses more than 128.
pub(crate) const TXN_OPS_MAX: usize = 100;

/// Drain timeout of an instance whose host, of an earlier version, sets none.
pub(crate) const DRAIN_DEFAULT: Duration = Duration::from_secs(30);

/// How long the report outlives a router that died.
pub(crate) const OBSERVER_TTL: Duration = Duration::from_secs(6);
