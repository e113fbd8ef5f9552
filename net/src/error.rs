//! Network errors, each naming the operation and its object.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use host_types::JobId;

use crate::core::ipam::Exhausted;
use crate::core::subnet::Subnet;

/// Why an operation on the network failed.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// An option is invalid.
    #[error("network option {option} is not valid: {why}")]
    Option {
        /// The option's name.
        option: &'static str,
        /// The problem and the accepted values.
        why: String,
    },
    /// The kernel rejected a netlink request.
    #[error("{action} {subject}")]
    Netlink {
        /// The operation that failed, e.g. `add link`.
        action: &'static str,
        /// The link, address or route.
        subject: String,
        /// The OS error.
        source: io::Error,
    },
    /// The kernel rejected the packet filter rules; none of the batch was applied.
    #[error("apply {op} to nft table {table}")]
    Rules {
        /// The table.
        table: String,
        /// The first rejected operation.
        op: String,
        /// The OS error.
        source: io::Error,
    },
    /// Another firewall's program failed.
    #[error("run `{command}`: {why}")]
    Tool {
        /// The command line.
        command: String,
        /// Its exit status and error output, or why it did not run.
        why: String,
        /// Its exit code.
        code: Option<i32>,
    },
    /// The bridge's alias is too short to record more interfaces.
    #[error("too many interfaces: jobs get no replies through {} until net.ipv4.ip_forward is set to 1", names.join(", "))]
    TooManyInterfaces {
        /// The interfaces whose forwarding stays off.
        names: Vec<String>,
    },
    /// A kernel setting could not be written.
    #[error("write {value} to {}", path.display())]
    Sysctl {
        /// The setting's path.
        path: PathBuf,
        /// The value that was written.
        value: String,
        /// The OS error.
        source: io::Error,
    },
    /// The network namespace of a job could not be entered, usually because its process has exited.
    #[error("{action} the network namespace of process {pid}")]
    Namespace {
        /// The operation that failed.
        action: &'static str,
        /// A process in the namespace.
        pid: i32,
        /// The OS error.
        source: io::Error,
    },
    /// An interface of that name exists and does not belong to this network.
    #[error("{name} exists and is not a bridge: choose another bridge name or remove it")]
    NotABridge {
        /// The interface.
        name: String,
    },
    /// The kernel was built without WireGuard, or its module is not installed.
    #[error("the kernel has no WireGuard")]
    NoWireguard,
    /// Another program has the port of a tunnel.
    #[error("UDP port {port} is in use by another program")]
    PortTaken {
        /// The port.
        port: u16,
    },
    /// Other hosts cannot be configured without an overlay.
    #[error("there is no overlay on this host")]
    NoOverlay,
    /// The address range is already in use on this host.
    #[error("subnet {subnet} overlaps {other} on {link}: choose another subnet")]
    Overlap {
        /// The requested subnet.
        subnet: Subnet,
        /// The existing subnet.
        other: Subnet,
        /// The interface.
        link: String,
    },
    /// The subnet is full.
    #[error("give job {job} an address")]
    Exhausted {
        /// The job.
        job: JobId,
        /// The exhausted subnet.
        source: Exhausted,
    },
    /// Two live jobs claim one address.
    #[error("adopt {address} for job {job}: it is held by another job or outside the subnet")]
    Conflict {
        /// The job.
        job: JobId,
        /// The address.
        address: Ipv4Addr,
    },
    /// The owner thread could not be started.
    #[error("start the network thread")]
    Thread {
        /// The OS error.
        source: io::Error,
    },
    /// The network was torn down.
    #[error("the network was torn down")]
    Closed,
}
