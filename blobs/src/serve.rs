//! The blob store's HTTP API.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use host_api::blobs::{self, Removed, Status};
use host_types::{ApiError, Code, Digest, Fault};
use os::signal::Shutdown;
use rpc::Endpoint;
use rpc_server::Service;
use rpc_server::serve::{Call, Exchange, ListenError};

use crate::copies::Copies;
use crate::limits::{
    BLOB_BYTES_MAX, FINISH_WAIT, PAGE_MAX, RESERVE_BYTES, RETRY_PAUSE, SCRUB_EVERY, VERIFIED_FIRST_BYTES_MAX,
};
use crate::scrub::{self, Unrepaired};
use crate::store::{OpenStoreError, Store};

/// Startup options of the role.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory that holds the blobs.
    pub dir: PathBuf,
    /// The socket to listen on.
    pub socket: PathBuf,
    /// The other hosts' stores, which replicate the same blobs.
    pub copies: Option<Copies>,
}

/// The local store and the client for other hosts' stores.
struct Blobs {
    store: Store,
    copies: Option<Copies>,
    unrepaired: Unrepaired,
}

impl Blobs {
    /// The other hosts' stores, unless the request is for the local store only.
    fn others(&self, call: &Call) -> Option<&Copies> {
        self.copies.as_ref().filter(|_| !call.flag(blobs::HERE))
    }
}

/// Size limits for uploads, and the pace of the scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of the disk that uploads leave free, for the rest of the platform.
    pub reserve_bytes: u64,
    /// Maximum blob size in bytes.
    pub blob_bytes_max: u64,
    /// The interval at which every blob is read.
    pub scrub_every: Duration,
}

impl Limits {
    /// The default limits.
    pub const STANDARD: Limits =
        Limits { reserve_bytes: RESERVE_BYTES, blob_bytes_max: BLOB_BYTES_MAX, scrub_every: SCRUB_EVERY };
}

/// A fatal error of the role.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenStoreError),
    /// A thread could not be started.
    #[error("start a thread")]
    Thread(#[source] std::io::Error),
    /// The socket could not be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
}

/// Serve until shutdown.
///
/// # Errors
/// If the directory or the socket cannot be used.
pub fn run(options: Options, shutdown: &Shutdown) -> Result<(), RunError> {
    run_within(options, Limits::STANDARD, shutdown)
}

/// As [`run`], with other limits.
///
/// # Errors
/// As [`run`].
pub fn run_within(options: Options, limits: Limits, shutdown: &Shutdown) -> Result<(), RunError> {
    let Some(store) = open(&options, limits, shutdown)? else { return Ok(()) };
    let state = Arc::new(Blobs { store, copies: options.copies, unrepaired: Unrepaired::default() });
    start_threads(&state, limits.scrub_every, shutdown).map_err(RunError::Thread)?;
    let service = Service::new(state)
        .raw(&blobs::PUT, put)
        .raw(&blobs::GET, get)
        .raw(&blobs::HEAD, head)
        .on(&blobs::STAT, |blobs, call, ()| stat(blobs, call))
        .on(&blobs::DELETE, |blobs, call, ()| {
            let (digest, older_than_ms) = (digest(call)?, call.number("older_than_ms")?);
            let here = blobs.store.remove(&digest, older_than_ms)?;
            let elsewhere = blobs.others(call).and_then(|others| others.remove(&digest, older_than_ms));
            let removed = here.into_iter().chain(elsewhere).reduce(|one, other| one | other);
            removed.map(|removed| Removed { removed }).ok_or_else(|| missing(&digest))
        });
    let service = [blobs::LIST, blobs::ROOT].iter().fold(service, |service, endpoint: &Endpoint<(), _>| {
        service.on(endpoint, |blobs, call, ()| {
            let parse =
                |text: &str| Digest::parse(text).map_err(|error| ApiError::invalid("after", &error.to_string()));
            let after = call.query("after").map(parse).transpose()?;
            let limit = call.number("limit")?.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(PAGE_MAX);
            let own = blobs.store.list(after.as_ref(), limit)?;
            Ok(match blobs.others(call) {
                Some(others) => others.list(own, after.as_ref(), limit),
                None => own,
            })
        })
    });
    let service = service.on(&blobs::STATUS, |blobs, _, ()| {
        let (free_bytes, all_bytes) = blobs.store.disk_space()?;
        Ok(Status { status: "healthy".into(), free_bytes, all_bytes, damaged: blobs.unrepaired.some() })
    });
    let listening = service.replaceable().listen(&options.socket, shutdown)?;
    log::info!(dir:% = options.dir.display(), socket:% = options.socket.display(); "serving blobs");
    listening.finish_within(FINISH_WAIT);
    Ok(())
}

fn start_threads(blobs: &Arc<Blobs>, scrub_every: Duration, shutdown: &Shutdown) -> std::io::Result<()> {
    let shared = || (Arc::clone(blobs), shutdown.clone());
    if let Some(copies) = blobs.copies.clone() {
        let (blobs, until) = shared();
        os::thread::spawn("copies", move || copies.maintain(&blobs.store, &until))?;
    }
    let (blobs, until) = shared();
    os::thread::spawn("scrub", move || scrub::scrub(&blobs.store, scrub_every, &until))?;
    let (blobs, until) = shared();
    os::thread::spawn("repair", move || blobs.unrepaired.repair(&blobs.store, blobs.copies.as_ref(), &until)).map(drop)
}

/// Open the directory, once a predecessor that cannot share it has exited. Returns `None` on shutdown.
fn open(options: &Options, limits: Limits, shutdown: &Shutdown) -> Result<Option<Store>, OpenStoreError> {
    let mut is_logged = false;
    loop {
        match Store::open(&options.dir, limits.reserve_bytes, limits.blob_bytes_max) {
            Err(error) if error.source.kind() == std::io::ErrorKind::ResourceBusy => {
                if !std::mem::replace(&mut is_logged, true) {
                    log::info!(cause:% = error.source; "waiting for the blob directory");
                }
            }
            opened => return opened.map(Some),
        }
        if shutdown.wait_for(RETRY_PAUSE) {
            return Ok(None);
        }
    }
}

fn digest(call: &Call) -> Result<Digest, ApiError> {
    Digest::parse(call.param(0)).map_err(|error| ApiError::new(Code::Validation, error.to_string()))
}

fn missing(digest: &Digest) -> ApiError {
    ApiError::not_found("blob", digest.as_str())
}

fn stat(blobs: &Blobs, call: &Call) -> Result<blobs::Blob, ApiError> {
    let digest = digest(call)?;
    let here = blobs.store.open_blob(&digest)?.map(|(_, blob)| blob);
    here.or_else(|| blobs.others(call)?.stat(&digest)).ok_or_else(|| missing(&digest))
}

fn put(blobs: &Blobs, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let digest = digest(call)?;
    // A non-numeric length was already rejected when the head was parsed.
    let announced = call.header("content-length").and_then(|text| text.parse().ok());
    let blob = blobs.store.put(&digest, announced, &mut exchange.body())?;
    if let Some(others) = blobs.others(call) {
        others.spread(&blobs.store, &digest)?;
        if blobs.store.damaged().contains(&digest) {
            return Err(ApiError::retryable(Code::Unavailable, "this host's disk has damaged the content"));
        }
    }
    exchange.json(200, &blob)
}

fn get(blobs: &Blobs, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let digest = digest(call)?;
    let mut is_large = false;
    let opened = blobs.store.open_blob(&digest).and_then(|found| {
        is_large = found.is_some_and(|(_, blob)| blob.size > VERIFIED_FIRST_BYTES_MAX);
        if !is_large {
            blobs.store.verify(&digest, None)?;
        }
        blobs.store.open_blob(&digest)
    });
    let (here, failure) = match opened {
        Ok(found) => (found.map(|(file, blob)| (Box::new(file) as Box<dyn Read>, blob)), None),
        Err(error) => (None, Some(error)),
    };
    let elsewhere = || blobs.others(call)?.open(&digest).map(|(reply, blob)| (Box::new(reply) as Box<dyn Read>, blob));
    let Some((mut content, blob)) = here.or_else(elsewhere) else {
        if !blobs.store.damaged().contains(&digest) {
            return Err(failure.map_or_else(|| missing(&digest), ApiError::from));
        }
        let error = Fault::CopyDamaged
            .error(format!("blob {} is damaged, and no host that answers has a good copy", digest.short()));
        return Err(ApiError { retryable: false, ..error.hint("`slipway status` names the data that it belongs to") });
    };
    if let Err(error) = exchange.copy("application/octet-stream", blob.size, &mut content) {
        // The reply has begun: the client sees the connection end early.
        log::debug!(blob:% = blob.digest, error:% = error; "blob download interrupted");
    }
    if is_large && let Err(error) = blobs.store.verify(&digest, None) {
        log::warn!(error:% = os::text::chain(&error); "a blob was not verified");
    }
    Ok(())
}

fn head(blobs: &Blobs, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    exchange.head_only("application/octet-stream", stat(blobs, call)?.size);
    Ok(())
}
