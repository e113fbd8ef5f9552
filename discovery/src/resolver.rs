//! The DNS resolver for the host's jobs: answers cluster names from memory, and forwards other names to the host's resolvers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use os::signal::Shutdown;

use crate::core::upstream::search_line;
use crate::watch::View;

mod aliases;
pub mod delegation;
mod forward;
mod public;
mod sockets;
mod stub;
mod tcp;
mod udp;
mod upstreams;

pub use aliases::Aliases;
pub use public::NameServer;
pub use sockets::Sockets;
pub use stub::lookup;
use upstreams::Upstreams;

/// Configuration of a resolver.
#[derive(Debug)]
pub struct Options {
    /// The sockets, on the bridge's address and port 53.
    pub sockets: Sockets,
    /// The file that names the host's own resolvers, as in resolv.conf(5); read again every two seconds.
    pub resolv_conf: PathBuf,
    /// Upstream resolvers that override the file, for hosts that list none there.
    pub upstreams: Vec<SocketAddr>,
    /// The services to resolve.
    pub view: View,
    /// The names that only some clients resolve.
    pub aliases: Aliases,
    /// Stops the resolver's threads.
    pub shutdown: Shutdown,
}

/// Why a resolver could not be started.
#[derive(Debug, thiserror::Error)]
pub enum ResolverError {
    /// The address is unavailable or in use.
    #[error("listen for DNS over {transport} on {address}")]
    Listen {
        /// `UDP` or `TCP`.
        transport: &'static str,
        /// The listening address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// A thread could not be started.
    #[error("start the resolver")]
    Thread {
        /// The OS error.
        source: io::Error,
    },
}

/// A running resolver. It stops on shutdown, not when this handle is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolver {
    address: SocketAddr,
}

impl Resolver {
    /// Serves until shutdown.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn start(options: Options) -> Result<Resolver, ResolverError> {
        let Options { sockets, resolv_conf, upstreams, view, aliases, shutdown } = options;
        let Sockets { address, udp: socket, tcp: listener } = sockets;
        let upstreams = Upstreams::new(resolv_conf, upstreams, address.ip());
        let tcp = tcp::Server::new(listener, view.clone(), aliases.clone(), upstreams.clone(), shutdown.clone());
        let udp = udp::Server::new(socket, view, aliases, upstreams, shutdown);
        os::thread::spawn("dns-tcp", move || tcp.run()).map_err(|source| ResolverError::Thread { source })?;
        os::thread::spawn("dns-udp", move || udp.run()).map_err(|source| ResolverError::Thread { source })?;
        Ok(Resolver { address })
    }

    /// Returns the `/etc/resolv.conf` of a job that uses the resolver at `address`, given the host's file. A name without a dot
    /// is tried as a service first, so that `http://blog-web` works; the timeouts allow for the resolver's own retries.
    #[must_use]
    pub fn client_config(address: IpAddr, host_config: &str) -> String {
        let (search, left_out) = search_line(host_config);
        if !left_out.is_empty() {
            log::warn!(domains = left_out.join(" "); "search domains of the host are invalid or too long for a job's resolv.conf");
        }
        format!("nameserver {address}\n{search}\noptions timeout:5 attempts:2\n")
    }

    /// Returns the listening address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}
