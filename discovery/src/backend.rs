//! Service registry backends: Slipway's store, etcd, ZooKeeper, or mDNS among the machines of a network segment.
//!
//! ```text
//! socket:/run/slipway/store.sock        our store; an etcd by etcd+http://HOST:PORT,... or etcd+https://...?ca=FILE
//! zookeeper://HOST:PORT,HOST:PORT/PATH
//! mdns:
//! ```

mod mdns;
mod store;
mod zookeeper;

use std::path::PathBuf;
use std::thread::JoinHandle;

use host_api::discovery::{Instance, ServiceRecord};
use host_types::ServiceName;
use os::signal::Shutdown;
use rpc::remote::{Remote, RemoteError};
use store_client::{StoreClient, StoreError};

use crate::core::registry::Event;
use crate::zookeeper::ZookeeperError;

/// An error of a backend.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The backend address is malformed.
    #[error(
        "{text:?} is not a discovery backend: use socket:PATH, etcd+http://HOST:PORT, zookeeper://HOST:PORT or mdns:"
    )]
    Address {
        /// The given address.
        text: String,
    },
    /// The etcd addresses are invalid.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// A store request failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A ZooKeeper request failed.
    #[error(transparent)]
    Zookeeper(#[from] ZookeeperError),
    /// An mDNS operation failed.
    #[error("{action} by mDNS")]
    Mdns {
        /// The attempted operation.
        action: &'static str,
        /// Why it failed.
        source: mdns_sd::Error,
    },
    /// The backend does not support the operation.
    #[error("{backend} has no {what}")]
    Unsupported {
        /// Name of the backend.
        backend: &'static str,
        /// The missing feature.
        what: &'static str,
    },
    /// The service was modified concurrently.
    #[error("service {service} was modified concurrently")]
    Conflict {
        /// The modified service.
        service: ServiceName,
    },
    /// An instance address is not `IP:PORT`.
    #[error("{address:?} is not IP:PORT")]
    InstanceAddress {
        /// The given address.
        address: String,
    },
    /// A thread could not be started.
    #[error("start a thread")]
    Thread(#[from] std::io::Error),
}

/// Events until shutdown: a full snapshot first, then each change.
pub type Events = Box<dyn Iterator<Item = Event> + Send>;

/// A service registry.
pub trait Backend: Send + Sync + std::fmt::Debug {
    /// Registers an instance until the returned guard is dropped, or until a few seconds after this program dies.
    ///
    /// # Errors
    /// See [`BackendError`].
    fn register(&self, instance: &Instance) -> Result<Registered, BackendError>;

    /// Watch these services, or all services if the list is empty.
    ///
    /// # Errors
    /// See [`BackendError`].
    fn watch(&self, services: &[ServiceName], shutdown: &Shutdown) -> Result<Events, BackendError>;

    /// Returns the service's own record and its index, which is 0 if there is no record.
    ///
    /// # Errors
    /// See [`BackendError`].
    fn service(&self, service: &ServiceName) -> Result<(ServiceRecord, u64), BackendError>;

    /// Writes the service's record if its index is still `index`, and returns the new index.
    ///
    /// # Errors
    /// [`BackendError::Conflict`] when the index has changed.
    fn set_service(&self, service: &ServiceName, record: &ServiceRecord, index: u64) -> Result<u64, BackendError>;
}

/// An instance that stays registered until this is dropped.
#[derive(Debug)]
pub struct Registered {
    stop: Shutdown,
    keeper: Option<JoinHandle<()>>,
}

impl Registered {
    /// `keep` must deregister the instance and return when its shutdown is requested.
    fn start(keep: impl FnOnce(&Shutdown) + Send + 'static) -> Result<Registered, BackendError> {
        let stop = Shutdown::new();
        let asked = stop.clone();
        let keeper = os::thread::spawn("registration", move || keep(&asked))?;
        Ok(Registered { stop, keeper: Some(keeper) })
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.stop.ask();
        if let Some(keeper) = self.keeper.take() {
            // A keeper that panicked leaves the instance to its lease.
            let _ = keeper.join();
        }
    }
}

/// Opens the backend at `address`. Without an address, it opens Slipway's store at the given default socket.
///
/// # Errors
/// When the address is malformed or the backend is unusable.
pub fn open(address: Option<&str>, default_socket: PathBuf) -> Result<Box<dyn Backend>, BackendError> {
    let Some(text) = address else { return Ok(Box::new(store::Store(StoreClient::new(&default_socket)))) };
    if let Some(path) = text.strip_prefix("socket:") {
        return Ok(Box::new(store::Store(StoreClient::new(path.as_ref()))));
    }
    if let Some(url) = text.strip_prefix("etcd+") {
        return Ok(Box::new(store::Store(StoreClient::remote(&Remote::parse(url)?))));
    }
    if let Some(rest) = text.strip_prefix("zookeeper://") {
        let (addresses, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = path.trim_matches('/');
        let root = if path.is_empty() { "/slipway".to_owned() } else { format!("/{path}") };
        return Ok(Box::new(zookeeper::Zookeeper { addresses: addresses.to_owned(), root }));
    }
    if text == "mdns:" {
        return Ok(Box::new(mdns::Segment));
    }
    Err(BackendError::Address { text: text.to_owned() })
}
