//! The peer proxy: local sockets that forward to APIs on other hosts, through the [gateway](crate::gateway) of each.
//!
//! ```text
//! RUN_DIR/hosts/HOST.sock              the API of that host
//! RUN_DIR/hosts/HOST-blobs.sock        a system service on that host
//! RUN_DIR/services/NAME/other.sock     a system service wherever it runs: here if it does, else at the first host that responds
//! ```
//! A client cannot tell where a socket leads, so no other component knows how hosts are reached. A host that lacks a service fails
//! the handshake before any data is sent, so trying the next host is always safe.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use host_api::paths;
use host_types::{ApiError, Code, HostId};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use os::signal::Shutdown;
use os::socket::{PeerFilter, SocketName};
use rpc::remote;
use rpc::services::connect_first;
use rpc::tls::Connector;

use crate::accept::{Connections, Limit, Listener};
use crate::pump::{OnEnd, pump};

/// The gateway target of a host's API.
pub const HOST: &str = "host";

/// The wait for a service that runs nowhere: it may be restarting.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before all hosts are tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The gateway target of a system service.
#[must_use]
pub fn service(name: &str) -> String {
    format!("service/{name}")
}

/// The system service that a gateway target names.
#[must_use]
pub fn service_of(target: &str) -> Option<&str> {
    target.strip_prefix("service/")
}

/// Another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its gateway, as `ADDRESS:PORT`.
    pub gateway: String,
    /// Whether it is believed to be up. Hosts that are down are tried last.
    pub is_present: bool,
    /// The services that it is not meant to run. They get no socket for this host, so that no client waits for them.
    pub lacks: Vec<&'static str>,
}

/// The destination of a socket.
#[derive(Clone, Debug)]
enum Destination {
    /// A target on one host.
    Host(HostId, String),
    /// A system service on any host.
    Anywhere(String),
}

struct Socket {
    listener: UnixListener,
    name: SocketName,
    destination: Destination,
}

struct State {
    peers: BTreeMap<HostId, Peer>,
    sockets: BTreeMap<u64, Socket>,
    serial: u64,
    /// The host that responded last, by service.
    last: BTreeMap<String, HostId>,
}

struct Shared {
    run_dir: PathBuf,
    connector: Connector,
    /// Services that are addressed by host as well.
    by_host: Vec<String>,
    /// The local processes that may use other hosts' APIs.
    visitors: PeerFilter,
    epoll: Epoll,
    state: Mutex<State>,
}

/// The sockets that forward to other hosts. Clones share them.
#[derive(Clone)]
pub struct PeerProxy {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for PeerProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeerProxy({})", self.shared.run_dir.display())
    }
}

impl PeerProxy {
    /// Proxy `services` to any host that runs them, and `by_host` to each specific host, until `shutdown`. Only processes that match
    /// `visitors` may use the host APIs. The set of peers starts empty.
    ///
    /// # Errors
    /// If a socket or a thread cannot be created.
    pub fn open(
        run_dir: &Path,
        connector: Connector,
        services: &[&str],
        by_host: &[&str],
        visitors: PeerFilter,
        shutdown: &Shutdown,
    ) -> io::Result<PeerProxy> {
        let state = State { peers: BTreeMap::new(), sockets: BTreeMap::new(), serial: 0, last: BTreeMap::new() };
        let proxy = PeerProxy {
            shared: Arc::new(Shared {
                run_dir: run_dir.to_path_buf(),
                connector,
                by_host: by_host.iter().map(ToString::to_string).collect(),
                visitors,
                epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?,
                state: Mutex::new(state),
            }),
        };
        for name in services {
            let socket = paths::service_anywhere(run_dir, name);
            proxy.shared.offer(&mut proxy.shared.state(), &socket, Destination::Anywhere((*name).to_owned()))?;
        }
        let (shared, shutdown) = (Arc::clone(&proxy.shared), shutdown.clone());
        os::thread::spawn("peer-proxy", move || shared.serve(&shutdown))?;
        Ok(proxy)
    }

    /// Replace the set of other hosts.
    ///
    /// # Errors
    /// If a socket cannot be created; the other hosts still get theirs.
    pub fn set_peers(&self, peers: BTreeMap<HostId, Peer>) -> io::Result<()> {
        let mut state = self.shared.state();
        let mut wanted = BTreeMap::new();
        for (host, peer) in &peers {
            wanted.insert((host.clone(), HOST.to_owned()), paths::host_socket_of(&self.shared.run_dir, host));
            for name in self.shared.by_host.iter().filter(|name| !peer.lacks.contains(&name.as_str())) {
                wanted
                    .insert((host.clone(), service(name)), paths::service_socket_at(&self.shared.run_dir, name, host));
            }
        }
        state.peers = peers;
        let mut closed = Vec::new();
        for (number, socket) in &state.sockets {
            if let Destination::Host(host, target) = &socket.destination
                && wanted.remove(&(host.clone(), target.clone())).is_none()
            {
                closed.push(*number);
            }
        }
        for socket in closed.iter().filter_map(|number| state.sockets.remove(number)) {
            let _ = self.shared.epoll.delete(&socket.listener);
            socket.name.remove();
        }
        let mut done = Ok(());
        for ((host, target), socket) in wanted {
            done = done.and(self.shared.offer(&mut state, &socket, Destination::Host(host, target)));
        }
        done
    }
}

impl AsFd for Shared {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.0.as_fd()
    }
}

/// All sockets as one listener. Level-triggered epoll takes the ready ones in turn.
impl Listener for Shared {
    type Connection = (UnixStream, Destination);

    fn accept(&self) -> io::Result<Self::Connection> {
        let mut events = [EpollEvent::empty()];
        let ready = self.epoll.wait(&mut events, EpollTimeout::ZERO).unwrap_or(0);
        let state = self.state();
        let socket = events[..ready].first().and_then(|event| state.sockets.get(&event.data()));
        let socket = socket.ok_or(io::ErrorKind::WouldBlock)?;
        Ok((socket.listener.accept()?.0, socket.destination.clone()))
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn offer(&self, state: &mut State, socket: &Path, destination: Destination) -> io::Result<()> {
        let (listener, name) = os::socket::listen(socket)?;
        listener.set_nonblocking(true)?;
        state.serial += 1;
        self.epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, state.serial))?;
        state.sockets.insert(state.serial, Socket { listener, name, destination });
        Ok(())
    }

    fn serve(self: &Arc<Shared>, shutdown: &Shutdown) {
        Connections::new("peer-conn", Limit::None).accept(&**self, shutdown, |(near, destination)| {
            if matches!(&destination, Destination::Host(_, target) if target == HOST) && !self.visitors.admit(&near) {
                log::warn!("denied a system job access to another host's API");
                return None;
            }
            let shared = Arc::clone(self);
            let shutdown = shutdown.clone();
            Some(move || match &destination {
                Destination::Host(host, target) => shared.carry_to(&near, host, target),
                Destination::Anywhere(name) => shared.carry_anywhere(&near, name, &shutdown),
            })
        });
        for socket in std::mem::take(&mut self.state().sockets).into_values() {
            socket.name.remove();
        }
    }

    fn carry_to(&self, near: &UnixStream, host: &HostId, target: &str) -> io::Result<()> {
        let gateway = self.state().peers.get(host).map(|peer| peer.gateway.clone());
        match gateway.ok_or(io::ErrorKind::NotFound.into()).and_then(|gateway| self.dial(&gateway, target)) {
            Ok(far) => far.carry(near),
            Err(error) => refuse(near, &format!("host {host} is unreachable: {error}")),
        }
    }

    fn carry_anywhere(&self, near: &UnixStream, name: &str, shutdown: &Shutdown) -> io::Result<()> {
        let deadline = os::clock::now().after(SERVICE_TIMEOUT);
        let target = service(name);
        loop {
            if let Ok(here) = connect_first(&paths::sockets_here(&self.run_dir, name)) {
                return pump(near, &here, OnEnd::CloseBoth);
            }
            for (host, gateway) in self.candidates(name) {
                if let Ok(far) = self.dial(&gateway, &target) {
                    self.state().last.insert(name.to_owned(), host);
                    return far.carry(near);
                }
            }
            if shutdown.wait_for(RETRY_INTERVAL) || os::clock::now() >= deadline {
                return refuse(near, &format!("no reachable host runs {name}"));
            }
        }
    }

    /// The gateways to try: first the one that responded last, last those that seem to be down.
    fn candidates(&self, name: &str) -> Vec<(HostId, String)> {
        let state = self.state();
        let last = state.last.get(name);
        let mut peers: Vec<_> = state.peers.iter().collect();
        peers.sort_by_key(|(host, peer)| (!peer.is_present, Some(*host) != last));
        peers.into_iter().map(|(host, peer)| (host.clone(), peer.gateway.clone())).collect()
    }

    fn dial(&self, gateway: &str, target: &str) -> io::Result<remote::TlsConnection> {
        remote::TlsConnection::dial(gateway, &self.connector.to(target))
    }
}

/// Respond with an API error, which tells the client that its request had no effect.
fn refuse(mut near: &UnixStream, why: &str) -> io::Result<()> {
    let error = ApiError::retryable(Code::Unavailable, why).hint("`slipway status` lists the hosts");
    let body = serde_json::to_vec(&error)?;
    let head = format!(
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    near.write_all(&[head.as_bytes(), &body].concat())
}
