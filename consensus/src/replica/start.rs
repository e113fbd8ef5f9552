//! Startup from a data directory: identity, peers and recovery.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus_core::raft::{Member as Description, MemberId, MemberRole, Membership, SnapshotMeta};
use consensus_core::store::Store;
use consensus_core::store::snapshot::SnapshotReader;
use rpc::tls::TlsError;

use super::Options;
use crate::bootstrap::{self, Bootstrapped, Joiner, PeerTls};
use crate::disk::{Directory, Disk};
use crate::limits::LAST_WRITES;
use crate::member::{Member, OpenError, Settings};
use crate::permissions::PeerAuthorizer;
use crate::snapshot::{SnapshotError, SnapshotWriter};
use crate::wal::{Identity, WalError};

const IDENTITY_FILE: &str = "identity";

/// The last known peer addresses, one per line.
const PEERS_FILE: &str = "peers";

/// Unreadable data is moved here, replacing any from an earlier incident.
const DAMAGED_DIR: &str = "damaged";

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory cannot be used.
    #[error("{action} {}", path.display())]
    Directory {
        /// The operation that failed.
        action: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another process is using the data directory.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The directory's content cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The initial snapshot cannot be written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The TLS certificates for peer connections are unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The peer listener cannot be opened.
    #[error("listen for other members on {address}")]
    Listen {
        /// The listen address.
        address: std::net::SocketAddr,
        /// The underlying error.
        source: io::Error,
    },
    /// A stop was requested before the peers were found.
    #[error("stopped while waiting for the other members of a new cluster")]
    Stopped,
    /// The thread or its poller could not be created.
    #[error("start a thread")]
    Thread(#[source] io::Error),
}

/// Everything that the member's thread needs.
#[derive(Debug)]
pub(super) struct Started {
    pub(super) identity: Identity,
    pub(super) member: Member,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) description: Description,
    pub(super) peer_listener: Option<TcpListener>,
    pub(super) peer_tls: Option<PeerTls>,
    pub(super) peer_authorizer: Option<PeerAuthorizer>,
    pub(super) announcement: Vec<u8>,
    /// Held for as long as the member runs.
    pub(super) lock: File,
}

fn directory_error(error: os::file::FileError) -> StartError {
    StartError::Directory { action: error.action, path: error.path, source: error.source }
}

pub(super) fn start(options: Options, stop: &dyn Fn() -> bool) -> Result<Started, StartError> {
    let dir = options.data_dir.clone();
    os::file::make_dir(&dir, 0o700).map_err(directory_error)?;
    let lock = lock(&dir)?;
    let peer_tls = match &options.peer_tls {
        Some(files) => Some(PeerTls { server: files.server()?, client: files.client()? }),
        None => None,
    };
    let peer_listener = match options.peer_listen {
        Some(address) => {
            let listener = os::socket::listen_tcp(address).map_err(|source| StartError::Listen { address, source })?;
            Some(listener)
        }
        None => None,
    };
    let description = describe(&options, peer_listener.as_ref());
    let disk: Arc<dyn Disk> = Arc::new(Directory::new(&dir));
    let open = |identity, first: &Membership| {
        Member::open(
            options.settings.clone(),
            identity,
            Arc::clone(&disk),
            first,
            os::clock::now(),
            os::entropy::seed(),
        )
    };
    let others = Others { options: &options, listener: peer_listener.as_ref(), tls: peer_tls.as_ref(), stop };
    let (mut identity, first) = others.identity(&description, &disk)?;
    let opened = if others.are_known() && is_bare(&*disk) {
        // Without this, the member would start an empty store and serve from it.
        Err(OpenError::Wal(WalError::Missing { path: dir.clone() }))
    } else {
        open(identity, &first)
    };
    let member = match opened {
        Err(error) if error.is_damage() && others.are_known() => {
            log::error!(
                error:% = os::text::chain(&error);
                "the store's data is damaged; moving it aside and recovering from the other members"
            );
            put_aside(&dir)?;
            let (anew, first) = others.identity(&description, &disk)?;
            identity = anew;
            open(identity, &first)?
        }
        opened => opened?,
    };
    let peer_authorizer = options.peer_authorizer.clone();
    let announcement = options.announcement.clone();
    Ok(Started {
        identity,
        member,
        disk,
        dir,
        description,
        peer_listener,
        peer_tls,
        peer_authorizer,
        announcement,
        lock,
    })
}

/// Whether an existing member has neither log nor snapshot.
fn is_bare(disk: &dyn Disk) -> bool {
    let holds = |name: &String| name.starts_with("wal-") || name.starts_with("snapshot-");
    disk.list().is_ok_and(|names| !names.iter().any(holds))
}

fn describe(options: &Options, listener: Option<&TcpListener>) -> Description {
    let bound = listener.and_then(|listener| listener.local_addr().ok()).map(|address| address.to_string());
    let address = if options.peer_address.is_empty() { bound } else { Some(options.peer_address.clone()) };
    let scheme = if options.peer_tls.is_some() { "https" } else { "http" };
    Description {
        role: MemberRole::Voter,
        name: options.name.clone(),
        peer_urls: address.iter().map(|address| format!("{scheme}://{address}")).collect(),
        client_urls: options.client_urls.clone(),
    }
}

fn lock(dir: &Path) -> Result<File, StartError> {
    let path = dir.join("lock");
    let failed = |source| StartError::Directory { action: "lock", path: path.clone(), source };
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path).map_err(failed)?;
    let taken = os::clock::wait_for(LAST_WRITES, || match file.try_lock() {
        Err(TryLockError::WouldBlock) => None,
        taken => Some(taken),
    });
    match taken {
        Some(Ok(())) => Ok(file),
        Some(Err(TryLockError::Error(source))) => Err(failed(source)),
        Some(Err(TryLockError::WouldBlock)) | None => Err(StartError::InUse { path: dir.to_path_buf() }),
    }
}

/// How the other members can be found.
struct Others<'a> {
    options: &'a Options,
    listener: Option<&'a TcpListener>,
    tls: Option<&'a PeerTls>,
    stop: &'a dyn Fn() -> bool,
}

impl Others<'_> {
    /// The peer addresses: from the options, or else from the last run.
    fn addresses(&self) -> Vec<String> {
        if !self.options.peers.is_empty() {
            return self.options.peers.clone();
        }
        let text = os::file::read_if_exists(&self.options.data_dir.join(PEERS_FILE)).ok().flatten().unwrap_or_default();
        String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
    }

    fn are_known(&self) -> bool {
        self.listener.is_some() && !self.addresses().is_empty()
    }

    /// This member's identity, from disk or new, and the initial membership. The identity has its own file, so that it
    /// is known before the log is read and can be checked against the log.
    fn identity(&self, own: &Description, disk: &Arc<dyn Disk>) -> Result<(Identity, Membership), StartError> {
        let told = |told: u64, otherwise: u64| if told == 0 { otherwise } else { told };
        let alone = |id: u64| Membership { members: [(MemberId(id), own.clone())].into() };
        let known = read_identity(&self.options.data_dir)?.map(|Identity { cluster_id, member_id }| {
            (told(self.options.cluster_id, cluster_id), told(self.options.member_id, member_id))
        });
        if let Some((cluster_id, member_id)) = known.filter(|(cluster_id, _)| *cluster_id != 0) {
            return Ok((Identity { cluster_id, member_id }, alone(member_id)));
        }
        let keep = |cluster_id, member_id| write_identity(&self.options.data_dir, cluster_id, member_id);
        // Positive as a signed number, because that is how some clients read it; and never 0.
        let fresh = || (os::entropy::seed() >> 1).max(1);
        let member_id = known.map_or_else(|| told(self.options.member_id, fresh()), |(_, member_id)| member_id);
        let (Some(listener), false) = (self.listener, self.addresses().is_empty()) else {
            let cluster_id = told(self.options.cluster_id, fresh());
            keep(cluster_id, member_id)?;
            return Ok((Identity { cluster_id, member_id }, alone(member_id)));
        };
        // The others must find the same id after a restart in the middle of this.
        keep(0, member_id)?;
        let own = Joiner {
            id: MemberId(member_id),
            description: own,
            has_lost: self.options.data_dir.join(DAMAGED_DIR).join(IDENTITY_FILE).exists(),
        };
        let found = bootstrap::found(&own, &self.addresses(), listener, self.tls, self.stop);
        let listening = |source| StartError::Listen { address: self.options.peer_listen.unwrap_or(ANY), source };
        let Bootstrapped { cluster_id, members } = found.map_err(listening)?.ok_or(StartError::Stopped)?;
        let identity = Identity { cluster_id, member_id };
        write_first(disk, identity, &members)?;
        keep(cluster_id, member_id)?;
        Ok((identity, members))
    }
}

/// The identity in `dir`, if a member was started there. Its cluster id is 0 until the member has joined.
pub(crate) fn read_identity(dir: &Path) -> Result<Option<Identity>, StartError> {
    let path = dir.join(IDENTITY_FILE);
    let Some(text) = os::file::read_if_exists(&path).map_err(directory_error)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&text);
    let mut ids = text.split_whitespace().map(|id| u64::from_str_radix(id, 16));
    let (Some(Ok(cluster_id)), Some(Ok(member_id))) = (ids.next(), ids.next()) else {
        let source = io::Error::new(io::ErrorKind::InvalidData, "not two hexadecimal numbers");
        return Err(StartError::Directory { action: "read", path, source });
    };
    Ok(Some(Identity { cluster_id, member_id }))
}

pub(crate) fn write_identity(dir: &Path, cluster_id: u64, member_id: u64) -> Result<(), StartError> {
    let text = format!("{cluster_id:x} {member_id:x}\n");
    os::file::replace(&dir.join(IDENTITY_FILE), text.as_bytes(), 0o600, os::file::Durability::Synced)
        .map_err(directory_error)
}

const ANY: std::net::SocketAddr = std::net::SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), 0);

/// No log entry holds the initial membership, so save it in an empty snapshot.
fn write_first(disk: &Arc<dyn Disk>, identity: Identity, members: &Membership) -> Result<(), SnapshotError> {
    let meta = SnapshotMeta { index: 0, term: 0, membership: Arc::new(members.clone()) };
    write_whole(disk, identity.cluster_id, &meta, &Store::new())
}

/// Write a snapshot of a store that nobody changes.
pub(crate) fn write_whole(
    disk: &Arc<dyn Disk>,
    cluster_id: u64,
    meta: &SnapshotMeta,
    store: &Store,
) -> Result<(), SnapshotError> {
    let mut writer = SnapshotWriter::begin(disk, cluster_id, meta)?;
    let mut reader = SnapshotReader::new(store, Settings::default().snapshot_piece_bytes);
    while let Some(piece) = reader.next(store) {
        writer.piece(&piece)?;
    }
    writer.finish()
}

/// Move unreadable data aside, so that the member starts as if it had lost its disk.
fn put_aside(dir: &Path) -> Result<(), StartError> {
    let aside = dir.join(DAMAGED_DIR);
    let failed = |action, path: &Path| {
        let path = path.to_path_buf();
        move |source| StartError::Directory { action, path, source }
    };
    let _ = std::fs::remove_dir_all(&aside);
    os::file::make_dir(&aside, 0o700).map_err(directory_error)?;
    // Move the identity first, so that an interrupted move leaves no data that appears to be this member's.
    let identity = dir.join(IDENTITY_FILE);
    if identity.exists() {
        std::fs::rename(&identity, aside.join(IDENTITY_FILE)).map_err(failed("move", &identity))?;
        os::file::sync_dir(dir).map_err(directory_error)?;
    }
    for entry in std::fs::read_dir(dir).map_err(failed("list", dir))? {
        let path = entry.map_err(failed("list", dir))?.path();
        let name = path.file_name().unwrap_or_default().to_os_string();
        if ![DAMAGED_DIR, PEERS_FILE, "lock"].iter().any(|kept| name == *kept) {
            std::fs::rename(&path, aside.join(&name)).map_err(failed("move", &path))?;
        }
    }
    os::file::sync_dir(dir).map_err(directory_error)
}

/// Save the peer addresses, for recovery when all other data is lost.
pub(super) fn remember_peers(dir: &Path, own: MemberId, members: &Membership) {
    let others = members.members.iter().filter(|(id, _)| **id != own);
    let addresses: Vec<&str> = others
        .filter_map(|(_, member)| member.peer_urls.first())
        .map(|url| url.rsplit_once("://").map_or(url.as_str(), |(_, address)| address))
        .collect();
    let text = addresses.iter().fold(String::new(), |text, address| text + address + "\n");
    if let Err(error) = write_peers(dir, &text, os::file::Durability::Synced) {
        log::warn!(error:% = os::text::chain(&error); "failed to save the addresses of the other members");
    }
}

fn write_peers(dir: &Path, text: &str, durability: os::file::Durability) -> Result<(), StartError> {
    os::file::replace(&dir.join(PEERS_FILE), text.as_bytes(), 0o600, durability).map_err(directory_error)
}

/// Whether no member was ever started or invited in `data_dir`.
#[must_use]
pub fn is_new(data_dir: &Path) -> bool {
    ![IDENTITY_FILE, PEERS_FILE].iter().any(|name| data_dir.join(name).exists())
}

/// Prepare `data_dir` so that its member joins the cluster at `addresses`, each `HOST:PORT`.
///
/// # Errors
/// If the directory cannot be written.
pub fn invite(data_dir: &Path, addresses: &[String]) -> Result<(), StartError> {
    os::file::make_dir(data_dir, 0o700).map_err(directory_error)?;
    let text = addresses.iter().fold(String::new(), |text, address| text + address + "\n");
    write_peers(data_dir, &text, os::file::Durability::Synced)
}
