//! The limits of this crate, each with its reason.

use std::time::Duration;

/// Calls that wait for the owner thread; more block their callers, who are the host's own threads.
pub(crate) const CALLS_MAX: usize = 64;

/// Quarantine time of a released address: longer than routers and DNS caches remember it.
pub(crate) const ADDRESS_REST: Duration = Duration::from_secs(60);

/// The smallest network that still holds jobs, and the largest whose circle is searched in no time.
pub(crate) const PREFIX_BITS: std::ops::RangeInclusive<u8> = 16..=29;

/// Host ports open to jobs; each is a rule.
pub(crate) const HOST_PORTS_MAX: usize = 32;

/// The MTU when the uplink is unknown.
pub(crate) const MTU_DEFAULT: u32 = 1500;

/// VXLAN overhead per packet: the Ethernet, IPv4, UDP and VXLAN headers.
pub(crate) const OVERLAY_BYTES: u32 = 50;

/// Buffer size for the kernel's replies to one batch of rules.
pub(crate) const NFT_REPLY_BYTES: usize = 64 * 1024;

/// Timeout for a netlink reply; the kernel replies immediately or not at all.
pub(crate) const NETLINK_WAIT: Duration = Duration::from_secs(10);

/// Minimum time between two readings of the kernel's notifications. Jobs can be unfiltered for this long after a flush.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// Minimum time between two checks of links and routes. Every start of a job causes one.
pub(crate) const CHECK_GAP: Duration = Duration::from_millis(500);

/// Interval of checks without a notification, for the settings that send none.
pub(crate) const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Delay before a failed repair is tried again.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Notifications read in one tick, so that a flood cannot starve calls.
pub(crate) const EVENTS_PER_TICK_MAX: usize = 4_096;

/// Attempts to write our table and read it back while other programs commit transactions. The next tick goes on.
pub(crate) const REPLACE_TRIES: u32 = 3;

/// Polling interval for iptables-legacy, on hosts that use it.
pub(crate) const LEGACY_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for another firewall's program. `firewall-cmd` waits while firewalld reloads.
pub(crate) const TOOL_TIMEOUT: Duration = Duration::from_secs(20);

/// Failures in a row after which another firewall is tried only every [`TOOL_RETRY_INTERVAL`].
pub(crate) const TOOL_TRIES_QUICK: u32 = 10;
pub(crate) const TOOL_RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// The kernel's limit for an interface alias.
pub(crate) const ALIAS_BYTES_MAX: usize = 255;

/// Timeout of one probe attempt. It includes one retransmission of a SYN.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Receive buffer for trace messages: a packet causes one for each rule that it matches.
pub(crate) const TRACE_BUFFER_BYTES: usize = 4 << 20;

/// Time for a dead job's veth pair to disappear with its namespace before it is removed explicitly. Removing it
/// immediately makes the kernel wait twice, which delays every starting job.
pub(crate) const BURIAL_WAIT: Duration = Duration::from_secs(2);

/// The reaper's longest sleep when nothing is dying; any message wakes it.
pub(crate) const REAPER_WAIT: Duration = Duration::from_secs(3_600);

/// Timeout for a new veth pair to pass packets. That takes well below a millisecond, or longer when many links change.
pub(crate) const LIVE_WAIT: Duration = Duration::from_secs(5);

/// Timeout for a host on the same segment to respond before its traffic falls back to the overlay.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// Consecutive lost pings after which a path counts as blocked.
pub(crate) const ECHO_TRIES: u32 = 3;

/// WireGuard overhead per packet: the IPv4 and UDP headers, its own header, and the authentication tag.
pub(crate) const TUNNEL_BYTES: u32 = 60;

/// Seconds between keepalive packets, which hold a NAT's mapping open. Many NATs forget an idle one after 30 s.
pub(crate) const KEEPALIVE_SECONDS: u16 = 25;

/// Seconds after a handshake at which WireGuard rejects its session. A working tunnel has a new one by then.
pub(crate) const SESSION_SECONDS: u64 = 180;

/// Peers in one netlink message, whose attributes hold at most 64 KiB.
pub(crate) const PEERS_PER_MESSAGE: usize = 128;
