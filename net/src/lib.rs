//! The job network of one host: every job gets an address and outbound access, and is isolated from everything else.
//!
//! The crate does not depend on the store, HTTP or the runtime: a job is its id and the pid of a process in its network
//! namespace. All state is managed through netlink; programs are run only for firewalld, iptables-legacy and the text
//! of a rule.
//!
//! Entry points: [`Network::open`] creates or adopts the bridge and the rules, [`Network::attach`] connects a job,
//! [`Network::reconcile`] removes interfaces that no live job owns, [`Network::meet`] sets the other hosts,
//! [`Network::link`] allows traffic between jobs, and [`Network::teardown`] removes everything. [`Network::restrict`]
//! applies the operator's policy, and [`Network::probe`] tests the network from inside. A job without a network needs
//! only [`raise_loopback`]. [`Network::translate`] gives jobs fixed addresses for other services, and [`Network::namespace`]
//! lets a thread connect as a job would. [`Network::encrypt`] sets the WireGuard tunnels to other hosts.
//!
//! ```text
//!  job's namespace            host's namespace
//!  eth0 100.100.7.5/32 ====== veth "sv..." -- bridge 100.100.7.1/24 -- routing + nft -- uplink (masqueraded)
//! ```
//!
//! Invariants:
//! - A job's only neighbour is the gateway: its address is a /32, bridge ports are isolated, and MAC addresses are
//!   configured statically (permanent neighbours, static forwarding entries, no learning, no flooding). So every packet
//!   passes the host's rules, and no job can impersonate another.
//! - The rules are replaced in one transaction; there is no moment without them.
//! - The kernel is the only record: names are derived from job ids, and addresses from MAC addresses. A restarted
//!   daemon adopts the existing state and interrupts no connection.
//! - Kernel state is compared with the desired state whenever it changes, and restored (`owner::repair`, `table`).
//! - Without the plain transport, packets to and from other hosts' jobs pass through a tunnel or are dropped, even if the
//!   tunnel's interface or route is missing.
//! - The host's other traffic is neither allowed nor blocked. In other firewalls we add only rules that carry our name
//!   and accept our own traffic (`exempt`); our table still filters that traffic.
//!
//! Failure model: a failed operation is undone, and its error names the step and the object. A link, table or address
//! that is already gone counts as removed. The owner thread ends only when the last [`Network`] is dropped; dropping
//! leaves jobs connected.
//!
//! Tests: `core` by unit tests that print the rules; the rest as root in their own network namespaces (`tests/it/root.rs`).
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod bridge;
pub mod core;
mod error;
mod events;
mod exempt;
mod forwarding;
mod group_namespace;
mod inbox;
mod limits;
mod netlink;
mod netns;
mod network;
mod nft;
mod options;
mod overlay;
mod owner;
mod ping;
mod probe;
mod reset;
mod routes;
mod sysctl;
mod table;
mod tool;
mod tunnel;
mod upgrade;
mod wireguard;

pub use crate::core::firewall::{ANY_PORT, Access, Grants};
pub use crate::core::overlay::Neighbour;
pub use crate::core::subnet::Subnet;
pub use crate::core::tunnel::{PrivateKey, PublicKey, Transports, Tunnel, TunnelPeer};
pub use error::NetError;
pub use group_namespace::GroupNamespace;
pub use netns::raise_loopback;
pub use network::{Attachment, Network, Reach, Reconciled, own_addresses, remove, uplink_address};
pub use options::{Options, Overlay};
pub use ping::ping;
pub use probe::{ProbeListener, ProbeTargets};
pub use reset::reset_connections;
pub use routes::{HostRoute, routes};
pub use tunnel::TunnelStatus;
pub use upgrade::silence_resolver;
pub use wireguard::has_wireguard;
