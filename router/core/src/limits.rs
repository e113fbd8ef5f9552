//! Every maximum and every wait of a session, and its reason.

use core::time::Duration;

use http1::Limits;
use stdx::Instant;

use crate::Proxies;

/// Bytes of a read buffer. Two of them per session under way, none for an idle one.
pub const BUFFER_BYTES: usize = 16 * 1024;

/// Bytes of the buffer of a side that sends much at once: a fourth of the calls to the kernel.
pub const LARGE_BUFFER_BYTES: usize = 64 * 1024;

/// Large buffers that the sessions of a worker have at a time; those that stall keep theirs.
pub const LARGE_BUFFERS_MAX: usize = 64;

/// Bytes that may wait in front of a passed-through run: heads, small chunks, our own answers.
pub const OUTPUT_BYTES_MAX: usize = 16 * 1024;

/// Runs of content below this are copied behind the head, to leave in one write; longer ones go out of the
/// buffer they were read into.
pub const COPY_BYTES_MAX: usize = 2 * 1024;

/// Interim responses per exchange, so that a backend cannot send them for ever.
pub const INTERIM_MAX: u8 = 8;

/// Bytes read and thrown away after the last answer, so that the client gets to read it before a reset.
pub const LINGER_BYTES_MAX: u64 = 256 * 1024;

/// Request ids of clients are kept between these lengths.
pub const REQUEST_ID_BYTES: core::ops::RangeInclusive<usize> = 20..=200;

/// Tunnels to a backend that is stopped are ended within the last part of its time, a quarter of it and at most this.
pub const LEAVE_WINDOW: Duration = Duration::from_secs(10);

/// What the two ends of a tunnel have at least to say goodbye.
pub const LEAVE_MIN: Duration = Duration::from_millis(500);

/// Tunnels are ended so long after a router was asked to end, while whole requests have longer.
pub const TUNNELS_FINISH: Duration = Duration::from_secs(30);

/// Requests of one service that may wait in a worker for its first backend.
pub const HELD_MAX: usize = 256;

/// After requests waited in vain, none waits for so long: a broken app answers at once that it is. As `Retry-After` says.
pub const HOPELESS: Duration = Duration::from_secs(5);

/// The longest name that DNS has.
pub const HOST_BYTES_MAX: usize = 253;

/// Less is copied sooner than it goes through a pipe.
pub const SPLICE_BYTES_MIN: usize = BUFFER_BYTES;

/// Bytes in a second that a client must send or take on average, once its first wait is over: far below any real line, and far
/// above the one byte now and then with which anybody could keep all of an app's workers.
pub const RATE_MIN: u64 = 100;

/// Up to when a client that is waited for counts as moving, after so many more bytes.
pub(crate) fn earned(until: Instant, bytes: u64, now: Instant) -> Instant {
    until.after(Duration::from_millis(bytes * 1000 / RATE_MIN)).min(now)
}

/// What a balancer may say before a connection's first byte. Those of clouds add some hundred bytes of their own.
pub const PREAMBLE_BYTES_MAX: usize = 2048;

/// Counts that a route with a rate has for all addresses: 32 KiB. Of a hundred that flood it, one good client in 400 notices.
pub const RATE_SLOTS: usize = 4096;

/// How long an open circuit lets nothing through.
pub const BREAKER_PAUSE: Duration = Duration::from_secs(1);

/// After so many answers of 502, 503 or 504 in a row a backend is passed over, if at least half of its kind are left.
pub const OUTLIER_FAILURES: u32 = 5;

/// ... for so long. One more failure then is enough to pass it over again.
pub const OUTLIER_PAUSE: Duration = Duration::from_secs(10);

/// Less content fits into one packet as it is.
pub const COMPRESSED_BYTES_MIN: u64 = 1024;

/// Responses that a worker compresses at a time, at 350 KiB each. Others go as they are.
pub const COMPRESSORS_MAX: usize = 16;

/// What one worker allows its sessions.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Of message heads and chunked bodies.
    pub http: Limits,
    /// From the first byte of a head to its end; on a new connection from the start.
    pub head_wait: Duration,
    /// Between requests on a connection.
    pub idle_wait: Duration,
    /// Without a byte of a request body.
    pub body_wait: Duration,
    /// For a backend, when there is none: as long as most apps take to start, and less than clients and proxies wait.
    pub held_wait: Duration,
    /// Between two looks for one, whatever is told of it.
    pub retry_wait: Duration,
    /// For one connection attempt to a backend.
    pub connect_wait: Duration,
    /// From the end of the request to the head of the response.
    pub response_wait: Duration,
    /// Without a byte of a response body.
    pub stream_wait: Duration,
    /// Without the client taking a byte.
    pub write_wait: Duration,
    /// Without a byte either way in a tunnel.
    pub tunnel_wait: Duration,
    /// Between requests on a connection, once the router is ending. Its client learns of that with its next answer; most
    /// ask again within this time.
    pub last_idle_wait: Duration,
    /// For the client to close after the last answer.
    pub linger_wait: Duration,
    /// For an exchange to end after the client has closed its sending side.
    pub half_close_wait: Duration,
    /// Backends tried for one request.
    pub attempts_max: usize,
    /// Who is believed in what its requests say of its clients.
    pub proxies: Proxies,
    /// Who begins each connection with the PROXY protocol. Nobody else may.
    pub balancers: Proxies,
    /// Where redirects to HTTPS lead.
    pub https_port: u16,
    /// Wall time at [`stdx::Instant::START`], for `Date` and `X-Request-Start`.
    pub unix_millis_at_start: u64,
}

impl Settings {
    /// What public HTTP servers use, with waits that outlive the heartbeats of streams and web sockets.
    pub const STANDARD: Settings = Settings {
        http: Limits::STANDARD,
        head_wait: Duration::from_secs(15),
        idle_wait: Duration::from_secs(60),
        body_wait: Duration::from_secs(30),
        held_wait: Duration::from_secs(30),
        retry_wait: Duration::from_secs(1),
        connect_wait: Duration::from_secs(2),
        response_wait: Duration::from_secs(60),
        stream_wait: Duration::from_secs(300),
        write_wait: Duration::from_secs(60),
        tunnel_wait: Duration::from_secs(3600),
        last_idle_wait: Duration::from_secs(10),
        linger_wait: Duration::from_secs(2),
        half_close_wait: Duration::from_secs(30),
        attempts_max: 4,
        proxies: Proxies::NONE,
        balancers: Proxies::NONE,
        https_port: 443,
        unix_millis_at_start: 0,
    };
}

const _: () = {
    assert!(COPY_BYTES_MAX <= OUTPUT_BYTES_MAX / 2, "a copied run must fit behind a head");
    assert!(Limits::STANDARD.head_bytes_max >= BUFFER_BYTES, "a buffer must not refuse a legal head");
};
