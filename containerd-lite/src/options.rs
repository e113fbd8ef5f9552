//! The configuration of the host agent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use host_types::{AppName, HostId};
use net::Network;
use os::signal::Shutdown;
use os::socket::PeerFilter;
use store_client::StoreClient;

use crate::container_spec::SocketView;
use crate::trash::Trash;

/// Configuration and dependencies of a host agent.
#[derive(Clone, Debug)]
pub struct Options {
    /// The id of this host.
    pub host: HostId,
    /// The Slipway version that is running.
    pub version: String,
    /// The failure zone; empty if not configured.
    pub zone: String,
    /// Tags that placement constraints can match.
    pub tags: BTreeMap<String, String>,
    /// The address of services that use the host network.
    pub address: IpAddr,
    /// All addresses of this host.
    pub addresses: Vec<IpAddr>,
    /// The addresses at which visitors reach this host.
    pub public_addresses: Vec<IpAddr>,
    /// The port of the TLS gateway for other hosts. Without one, they cannot reach this host.
    pub door: Option<u16>,
    /// The directory of all persistent state.
    pub data_dir: PathBuf,
    /// The directory of the platform's sockets.
    pub run_dir: PathBuf,
    /// The parent cgroup of all jobs.
    pub cgroup_root: String,
    /// The platform's binary, run by shims and system jobs.
    pub binary: PathBuf,
    /// The job network. Without one, only jobs that do not need it can run.
    pub net: Option<Network>,
    /// The store.
    pub store: StoreClient,
    /// Maps a system app to the platform sockets that its jobs can access.
    pub sight: fn(&AppName) -> SocketView,
    /// The trash, which is purged before an app is stopped for disk space. Layer 0 alone has none.
    pub trash: Option<&'static dyn Trash>,
    /// The authorizer for clients of this host's API.
    pub visitors: PeerFilter,
    /// Stops the daemon's threads; jobs keep running.
    pub shutdown: Shutdown,
    /// The operator's environment, for package manager settings.
    pub operator_env: BTreeMap<String, String>,
    /// The operator's home directory, for package manager settings.
    pub operator_home: PathBuf,
}
