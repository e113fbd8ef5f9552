//! Limits and timeouts of a session, each with its reason.

use core::time::Duration;

use http1::Limits;
use stdx::Instant;
use types::route::ClientTimeouts;

use crate::Proxies;

/// The size of a read buffer in bytes. An active session has two, and an idle one none.
pub const BUFFER_BYTES: usize = 16 * 1024;

/// Size of the buffer for a peer that sends bulk data. It needs a quarter of the system calls.
pub const LARGE_BUFFER_BYTES: usize = 64 * 1024;

/// The maximum number of large buffers in use by one worker's sessions; stalled sessions keep theirs.
pub const LARGE_BUFFERS_MAX: usize = 64;

/// Maximum bytes of generated output that may be pending: heads, small chunks and the router's own responses.
pub const OUTPUT_BYTES_MAX: usize = 16 * 1024;

/// Body data shorter than this is copied after the head, so that both are sent in one write. Longer data is written directly from its read
/// buffer.
pub const COPY_BYTES_MAX: usize = 2 * 1024;

/// The maximum number of bytes read and discarded after the last frame of an HTTP/2 connection. Its client has no upload left.
pub const LINGER_BYTES_MAX: u64 = 256 * 1024;

/// Time for which the rest of an upload is discarded after the last response. Many clients read only when they have sent
/// everything, and a TCP reset would make them lose the response.
pub const DISCARD_WAIT: Duration = Duration::from_secs(30);

/// Time for which such an upload may pause.
pub const DISCARD_IDLE_WAIT: Duration = Duration::from_secs(5);

/// Idle timeout of an exchange with an HTTP/2 backend after its client has closed the sending side. HTTP/2 cannot pass that on
/// except by cancelling the request.
pub const H2C_HALF_CLOSE_WAIT: Duration = Duration::from_secs(1);

/// A client's request id is kept if its length is in this range.
pub const REQUEST_ID_BYTES: core::ops::RangeInclusive<usize> = 20..=200;

/// Tunnels to a stopping backend are closed during the last quarter of its drain time, capped at this window.
pub const LEAVE_WINDOW: Duration = Duration::from_secs(10);

/// Minimum time for the two ends of a tunnel to finish their closing handshake.
pub const LEAVE_MIN: Duration = Duration::from_millis(500);

/// Tunnels are closed within this time after a router's shutdown begins. Ordinary requests get longer.
pub const TUNNELS_FINISH: Duration = Duration::from_secs(30);

/// The maximum number of requests per service and worker that wait for the service's first backend.
pub const HELD_MAX: usize = 256;

/// Time during which requests fail immediately after one timed out waiting for a backend, so that a broken app fails fast. It
/// matches `Retry-After`.
pub const FAIL_FAST: Duration = Duration::from_secs(5);

/// The maximum length of a DNS name.
pub const HOST_BYTES_MAX: usize = 253;

/// Minimum size worth splicing. Smaller content is faster to copy than to send through a pipe.
pub const SPLICE_BYTES_MIN: usize = BUFFER_BYTES;

/// Minimum average transfer rate of a client after its first timeout period, in bytes per second. It is far below any real link,
/// and far above the trickle with which an attacker could occupy all of an app's workers.
pub const RATE_MIN: u64 = 100;

/// Advances the time until which a slow client counts as active, by the credit for `bytes`.
pub(crate) fn earned(until: Instant, bytes: u64, now: Instant) -> Instant {
    until.after(Duration::from_millis(bytes * 1000 / RATE_MIN)).min(now)
}

/// Maximum size of a PROXY protocol header. Cloud load balancers add a few hundred bytes of their own.
pub const PREAMBLE_BYTES_MAX: usize = 2048;

/// Counter slots of a rate-limited route, shared by all addresses: 32 KiB. With 100 flooding addresses, one legitimate client in
/// 400 is affected.
pub const RATE_SLOTS: usize = 4096;

/// The time for which an open circuit breaker rejects all requests.
pub const BREAKER_PAUSE: Duration = Duration::from_secs(1);

/// Consecutive 502, 503 or 504 responses after which a backend is ejected, provided at least half of the service's backends
/// remain.
pub const OUTLIER_FAILURES: u32 = 5;

/// Ejection time of an outlier. One more failure afterwards ejects it again.
pub const OUTLIER_PAUSE: Duration = Duration::from_secs(10);

/// Minimum size worth compressing. Smaller content already fits in one packet.
pub const COMPRESSED_BYTES_MIN: u64 = 1024;

/// The maximum number of responses that a worker compresses at once, at 350 KiB each. Further ones are sent uncompressed.
pub const COMPRESSORS_MAX: usize = 16;

/// Limits and timeouts for the sessions of one worker.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Limits of requests. Responses are read with [`Limits::TOLERANT`].
    pub http: Limits,
    /// Timeout for a request head, from its first byte or, on a new connection, from the accept.
    pub head_wait: Duration,
    /// Keep-alive timeout between requests.
    pub idle_wait: Duration,
    /// Idle timeout while reading a request body.
    pub body_wait: Duration,
    /// Timeout for a backend to appear: longer than most apps take to start, and shorter than the timeouts of clients and
    /// proxies.
    pub held_wait: Duration,
    /// Interval at which a waiting request retries, even without a notification.
    pub retry_wait: Duration,
    /// Timeout of one connection attempt to a backend.
    pub connect_wait: Duration,
    /// Timeout from the end of the request to the head of the response.
    pub response_wait: Duration,
    /// Idle timeout while reading a response body.
    pub stream_wait: Duration,
    /// Timeout for a client that reads nothing.
    pub write_wait: Duration,
    /// Idle timeout of a tunnel, in both directions.
    pub tunnel_wait: Duration,
    /// Keep-alive timeout during shutdown. A client learns of the shutdown from its next response; most send a request within
    /// this time.
    pub last_idle_wait: Duration,
    /// Timeout for the client to close after the last response.
    pub linger_wait: Duration,
    /// Timeout for an exchange to end after the client has closed its sending side.
    pub half_close_wait: Duration,
    /// The maximum number of backends tried for one request.
    pub attempts_max: usize,
    /// Proxies whose forwarding headers are trusted.
    pub proxies: Proxies,
    /// The `X-Forwarded-*` headers that those proxies set, besides `-For` and `-Proto`. Any other comes from a visitor.
    pub trusted_headers: alloc::vec::Vec<alloc::string::String>,
    /// Load balancers that begin each connection with a PROXY protocol header. No other peer may send one.
    pub balancers: Proxies,
    /// Target port of redirects to HTTPS.
    pub https_port: u16,
    /// Wall time at [`stdx::Instant::START`], for `Date` and `X-Request-Start`.
    pub unix_millis_at_start: u64,
}

impl Settings {
    /// Defaults in line with public HTTP servers, with timeouts longer than the heartbeats of streams and web sockets.
    pub const STANDARD: Settings = Settings {
        http: Limits::STANDARD,
        head_wait: Duration::from_millis(ClientTimeouts::STANDARD.header_timeout_ms),
        idle_wait: Duration::from_millis(ClientTimeouts::STANDARD.keepalive_timeout_ms),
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
        trusted_headers: alloc::vec::Vec::new(),
        balancers: Proxies::NONE,
        https_port: 443,
        unix_millis_at_start: 0,
    };

    /// The trusted proxies.
    #[must_use]
    pub fn trusted_proxies(&self) -> types::route::TrustedProxies {
        types::route::TrustedProxies {
            trusted_proxies: self.proxies.0.clone(),
            trusted_headers: self.trusted_headers.clone(),
            proxy_protocol_from: self.balancers.0.clone(),
        }
    }

    /// Replaces them.
    pub fn set_proxies(&mut self, trusted: types::route::TrustedProxies) {
        self.proxies = Proxies(trusted.trusted_proxies);
        self.trusted_headers = trusted.trusted_headers;
        self.balancers = Proxies(trusted.proxy_protocol_from);
    }

    /// Replaces the timeouts that the operator can set.
    pub fn set_timeouts(&mut self, timeouts: ClientTimeouts) {
        self.head_wait = Duration::from_millis(timeouts.header_timeout_ms);
        self.idle_wait = Duration::from_millis(timeouts.keepalive_timeout_ms);
    }
}

const _: () = {
    assert!(COPY_BYTES_MAX <= OUTPUT_BYTES_MAX / 2, "a copied run must fit behind a head");
    assert!(Limits::STANDARD.head_bytes_max >= BUFFER_BYTES, "a buffer must not refuse a legal head");
};

/// The cookies and tokens that a worker remembers as verified. It forgets all of them when it has more.
pub(crate) const VERIFIED_MAX: usize = 4_096;

/// The time for which a browser keeps the nonce of a login that it has begun, in seconds.
pub(crate) const NONCE_AGE_S: u64 = 3_600;

/// The longest path and query to which a login returns. It passes through the URLs of the dashboard and of its provider.
pub(crate) const RETURN_BYTES_MAX: usize = 1_500;
