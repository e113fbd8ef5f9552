//! A running member: its directory, its thread and its sockets.

mod run;
mod start;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;

use consensus_core::raft::MemberId;
use mio::Waker;
use os::socket::SocketName;
use rpc::tls::TlsFiles;

use self::run::Run;
pub use self::start::{StartError, invite, is_new};
pub(crate) use self::start::{read_identity, write_identity, write_whole};
use crate::access::Access;
use crate::limits::REQUEST_TIMEOUT;
use crate::member::{ClientRequest, ClientResponse, Refusal, ResponseHeader, Settings};
use crate::permissions::{ClientAuthorizer, PeerAuthorizer};
use crate::snapshot::SnapshotError;
use crate::stream::Listener;
use crate::transport::Dialed;
use crate::wal::Identity;

/// A member's startup options.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory for the log and snapshots. It is created if needed, and locked against other processes.
    pub data_dir: PathBuf,
    /// The human-readable name. It also identifies a member that rejoins after losing its disk.
    pub name: String,
    /// The cluster id. 0 means the id on disk, or a random one at the first start.
    pub cluster_id: u64,
    /// The member id. 0 has the same meaning as for `cluster_id`.
    pub member_id: u64,
    /// The client URLs to publish in the member list.
    pub client_urls: Vec<String>,
    /// The address to listen on for peers. Without one, the member is standalone.
    pub peer_listen: Option<SocketAddr>,
    /// The `host:port` to advertise to peers. Defaults to the listen address if empty.
    pub peer_address: String,
    /// The addresses of the other members of a new cluster.
    pub peers: Vec<String>,
    /// Certificates for traffic between members, which is unprotected without them.
    pub peer_tls: Option<TlsFiles>,
    /// Decides which certificates may connect as members. Without it, all valid ones may.
    pub peer_authorizer: Option<PeerAuthorizer>,
    /// Bytes that the member returns to every [probe](crate::probe), also from peers that it does not authorize.
    pub announcement: Vec<u8>,
    /// A member's timeouts and limits.
    pub settings: Settings,
}

impl Options {
    /// Default options for a standalone member.
    #[must_use]
    pub fn new(data_dir: &Path, name: &str) -> Options {
        let quota_bytes = store_client::maintenance::quota_bytes(os::memory::total_bytes().unwrap_or(u64::MAX));
        let settings = Settings { quota_bytes, ..Settings::default() };
        Options {
            data_dir: data_dir.to_path_buf(),
            name: name.to_owned(),
            cluster_id: 0,
            member_id: 0,
            client_urls: Vec::new(),
            peer_listen: None,
            peer_address: String::new(),
            peers: Vec::new(),
            peer_tls: None,
            peer_authorizer: None,
            announcement: Vec::new(),
            settings,
        }
    }
}

/// A listener for clients or peers, with its TLS and access settings.
#[derive(Debug)]
struct Acceptor {
    listener: Listener,
    tls: Option<Arc<rustls::ServerConfig>>,
    access: Option<Arc<Access>>,
    authorizer: Option<ClientAuthorizer>,
    for_peers: bool,
}

impl Acceptor {
    fn new(listener: Listener) -> Acceptor {
        Acceptor { listener, tls: None, access: None, authorizer: None, for_peers: false }
    }
}

/// An input for the member's thread.
#[derive(Debug)]
enum Input {
    ClientRequest { ask: ClientRequest, reply: SyncSender<(ResponseHeader, ClientResponse)> },
    Listen(Acceptor),
    Dialed { to: MemberId, dialed: Box<Dialed> },
    SnapshotWritten(Result<u64, SnapshotError>),
    Stop,
}

/// The input queue of the member's thread.
#[derive(Clone, Debug)]
struct Queue {
    inputs: SyncSender<Input>,
    waker: Arc<Waker>,
}

impl Queue {
    fn push(&self, input: Input) -> Result<(), Refusal> {
        self.inputs.send(input).map_err(|_| Refusal::Stopped)?;
        // A poll that cannot be woken is that of a thread that ended.
        self.waker.wake().map_err(|_| Refusal::Stopped)
    }
}

/// A handle for in-process requests. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Inbox {
    queue: Queue,
}

impl Inbox {
    /// Send a request and wait for the response. Watches need a socket connection.
    ///
    /// # Errors
    /// If the request is refused.
    pub fn ask(&self, ask: ClientRequest) -> Result<(ResponseHeader, ClientResponse), Refusal> {
        let (reply, answer) = sync_channel(1);
        self.queue.push(Input::ClientRequest { ask, reply })?;
        // Longer than the member's own timeout, so that the caller gets the member's error.
        match answer.recv_timeout(REQUEST_TIMEOUT * 2) {
            Ok((_, ClientResponse::Refused(refusal))) => Err(refusal),
            Ok(answer) => Ok(answer),
            Err(RecvTimeoutError::Timeout) => Err(Refusal::TimedOut),
            Err(RecvTimeoutError::Disconnected) => Err(Refusal::Stopped),
        }
    }
}

/// One running member.
#[derive(Debug)]
pub struct Replica {
    queue: Queue,
    thread: JoinHandle<()>,
    identity: Identity,
}

/// A failure to listen for clients.
#[derive(Debug, thiserror::Error)]
#[error("listen on {place}")]
pub struct ListenError {
    /// The socket path or address.
    pub place: String,
    /// The underlying error.
    pub source: std::io::Error,
}

impl Replica {
    /// Recover from disk and start. A standalone member leads at once. A member of a new cluster blocks here until it
    /// finds its peers.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn open(options: Options) -> Result<Replica, StartError> {
        Replica::open_until(options, &|| false)
    }

    /// As [`Replica::open`], but stops waiting for peers when `stop` returns true.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn open_until(options: Options, stop: &dyn Fn() -> bool) -> Result<Replica, StartError> {
        let started = start::start(options, stop)?;
        let identity = started.identity;
        let run = Run::new(started).map_err(StartError::Thread)?;
        let queue = run.queue();
        let thread = os::thread::spawn("store", move || run.run()).map_err(StartError::Thread)?;
        Ok(Replica { queue, thread, identity })
    }

    /// A handle for in-process requests.
    #[must_use]
    pub fn inbox(&self) -> Inbox {
        Inbox { queue: self.queue.clone() }
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.identity.cluster_id
    }

    /// The member's id.
    #[must_use]
    pub fn member_id(&self) -> u64 {
        self.identity.member_id
    }

    /// Serve etcd's JSON API on a unix socket until the member is closed.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn serve(&self, socket: &Path) -> Result<SocketName, ListenError> {
        self.serve_authorized(socket, ClientAuthorizer::new(|_| None))
    }

    /// As [`Replica::serve`], with `authorizer` assigning each client process its permissions.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn serve_authorized(&self, socket: &Path, authorizer: ClientAuthorizer) -> Result<SocketName, ListenError> {
        let failed = |source| ListenError { place: socket.display().to_string(), source };
        let (listener, name) = os::socket::listen(socket).map_err(failed)?;
        let listener = Listener::unix(listener).map_err(failed)?;
        self.listen(Acceptor { authorizer: Some(authorizer), ..Acceptor::new(listener) }).map_err(failed)?;
        Ok(name)
    }

    /// Serve etcd's JSON API on `listener` until the member is closed. `tls` enables TLS, and `access` requires a
    /// token.
    ///
    /// # Errors
    /// If the socket cannot be used.
    pub fn serve_tcp(
        &self,
        listener: TcpListener,
        tls: Option<Arc<rustls::ServerConfig>>,
        access: Option<Access>,
    ) -> Result<(), ListenError> {
        let place = listener.local_addr().map_or_else(|_| "a socket".to_owned(), |address| address.to_string());
        let acceptor = |listener| Acceptor { tls, access: access.map(Arc::new), ..Acceptor::new(listener) };
        let told = Listener::tcp(listener).and_then(|listener| self.listen(acceptor(listener)));
        told.map_err(|source| ListenError { place, source })
    }

    fn listen(&self, acceptor: Acceptor) -> std::io::Result<()> {
        self.queue.push(Input::Listen(acceptor)).map_err(std::io::Error::other)
    }

    /// Transfer leadership, sync pending writes and stop. Acknowledged writes are already on disk.
    pub fn close(self) {
        let _ = self.queue.push(Input::Stop);
        // A panic of its thread ended the process or was reported by the test that caused it.
        let _ = self.thread.join();
    }
}
