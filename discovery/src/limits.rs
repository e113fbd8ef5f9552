//! The limits of this crate, each with its reason.

use std::time::Duration;

/// TTL of local DNS records. It is shorter than the delay before a job address is reused.
pub(crate) const DNS_TTL_SECONDS: u32 = 1;

/// The largest UDP answer: fits every path without fragments (DNS flag day 2020).
pub(crate) const DNS_UDP_BYTES_MAX: usize = 1232;

/// Maximum UDP response for a client without EDNS (RFC 1035 4.2.1).
pub(crate) const DNS_UDP_BYTES_PLAIN: usize = 512;

/// Addresses in one answer; a client needs a few, and a service may have thousands.
pub(crate) const DNS_ANSWERS_MAX: usize = 128;

/// A label cannot be longer (RFC 1035 2.3.4); nor a whole name than 255.
pub(crate) const DNS_LABEL_BYTES_MAX: usize = 63;
/// See [`DNS_LABEL_BYTES_MAX`].
pub(crate) const DNS_NAME_BYTES_MAX: usize = 255;

/// Queries on their way to the host's resolvers. Each holds a socket.
pub(crate) const FORWARDS_MAX: usize = 512;

/// Maximum forwarded queries per client, so that one job cannot use up the shared limit.
pub(crate) const FORWARDS_PER_CLIENT_MAX: usize = 64;

/// Timeout of one upstream resolver before the next is tried.
pub(crate) const FORWARD_TRY: Duration = Duration::from_secs(2);

/// Attempts over all resolvers before the client gets a failure; libc gives up after 10 s.
pub(crate) const FORWARD_TRIES_MAX: u32 = 4;

/// The timeout of each try for `NAME.internal`. All tries end before libc's first timeout of 5 s, so that the client goes on with its
/// search list while the host's resolvers are unreachable.
pub(crate) const FORWARD_TRY_SEARCHED: Duration = Duration::from_secs(1);

/// The `search` line of a job's `resolv.conf`, with its newline: musl ignores a longer line altogether.
pub(crate) const SEARCH_LINE_BYTES_MAX: usize = 255;

/// TCP connections to the resolver at once, and of one client. Each holds a thread.
pub(crate) const TCP_CONNECTIONS_MAX: usize = 64;
/// See [`TCP_CONNECTIONS_MAX`].
pub(crate) const TCP_CONNECTIONS_PER_CLIENT_MAX: usize = 8;

/// Idle timeout of a TCP connection, and its maximum number of queries.
pub(crate) const TCP_IDLE: Duration = Duration::from_secs(5);
/// See [`TCP_IDLE`].
pub(crate) const TCP_QUESTIONS_MAX: u32 = 128;

/// The kernel's buffer for UDP queries, which arrive while the daemon starts. It holds some 5,000.
pub(crate) const UDP_BUFFER_BYTES: usize = 2 << 20;

/// UDP queries that wait for a starting resolver. More are dropped, and their clients send them again.
pub(crate) const HELD_QUERIES_MAX: usize = 4_096;

/// TCP connections that wait for a starting resolver.
pub(crate) const HELD_CONNECTIONS_MAX: usize = 512;

/// How long a query waits for a starting resolver: libc gives up after this time.
pub(crate) const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval at which waiting queries and connections are tried again.
pub(crate) const HOLD_RETRY: Duration = Duration::from_millis(10);

/// The time after the view is loaded during which clients wait at a limit. They arrive in a burst then, through no fault of theirs.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(5);

/// How long UDP queries are still answered after shutdown. The daemon normally exits sooner, and a lost query costs its client 5 s.
pub(crate) const UDP_LINGER: Duration = Duration::from_secs(5);

/// Interval between reads of the host's resolver configuration.
pub(crate) const RESOLV_CONF_CHECK: Duration = Duration::from_secs(2);

/// Resolvers taken from it: as many as libc takes.
pub(crate) const UPSTREAMS_MAX: usize = 3;

/// Jobs checked at once on one host. Each probe under way holds a socket.
pub(crate) const CHECKS_MAX: usize = 4096;

/// Capacity of the checker's command queue. When it is full, the caller (the host's own thread) blocks.
pub(crate) const CHECK_COMMANDS_MAX: usize = 256;

/// How much of an HTTP answer is read to find its status.
pub(crate) const PROBE_HEAD_BYTES_MAX: usize = 16 * 1024;

/// Default TTL of an external instance.
pub(crate) const OUTSIDE_TTL: Duration = Duration::from_secs(10);

/// Maximum TTL of an external instance, which has no health check.
pub(crate) const OUTSIDE_TTL_MAX: Duration = Duration::from_secs(3_600);

/// Maximum leases of external instances that one host caches.
pub(crate) const ANNOUNCED_MAX: usize = 10_000;

/// Maximum metadata size of one instance; every watcher of the service receives it.
pub(crate) const META_BYTES_MAX: usize = 4 * 1024;

/// Maximum size of a service's data.
pub(crate) const DATA_BYTES_MAX: usize = 256 * 1024;

/// Interval at which a waiting thread checks for shutdown.
pub(crate) const SHUTDOWN_CHECK: Duration = Duration::from_millis(200);

const _: () = assert!(FORWARDS_PER_CLIENT_MAX < FORWARDS_MAX);
const _: () = assert!(TCP_CONNECTIONS_PER_CLIENT_MAX < TCP_CONNECTIONS_MAX);
const _: () = assert!(DNS_UDP_BYTES_PLAIN < DNS_UDP_BYTES_MAX);

/// Time an operation waits for a lost lease to be replaced before it fails.
pub(crate) const LEASE_WAIT: Duration = Duration::from_secs(10);
