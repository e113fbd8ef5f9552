//! This host's layer store: read-only directories named by the SHA-256 of the tar that they were unpacked from.
//!
//! ```text
//! DATA_DIR/layers/<sha256>/          complete: it was renamed here after everything in it was synced
//! DATA_DIR/layers/<sha256>-image/    the same, of an image: its tar may have whiteouts
//! DATA_DIR/layers/<sha256>-image.needs  its entries that depend on lower layers, if any; written before the rename
//! DATA_DIR/layers/tmp-<sha256>-<n>/  being unpacked, or left by a power cut; removed at start
//! ```
//!
//! A layer is fetched and unpacked once, however many jobs request it concurrently, and is stored only if its content
//! matches its digest. Layers that no claim refers to are retained for the next deployment or a rollback while there is
//! space: see [`crate::core::spare`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;

use data_dir::disk::{self, DiskError};
use data_dir::tree;
use data_encoding::HEXLOWER;
use host_types::job::LayerForm;
use host_types::{ApiError, Code, Digest};
use sha2::{Digest as _, Sha256};

use crate::core::disk_pressure::DiskSpace;
use crate::core::spare::{self, Ran, Spare};

pub(crate) mod copy;
mod local;
mod needs;
pub(crate) mod patch;
mod unpack;

pub use image::archive::TarLimits;
pub use unpack::UnpackError;
pub(crate) use unpack::unpack_volume;

/// Directory name suffix of an image layer.
const IMAGE: &str = "-image";

/// A source of layer content.
pub trait Blobs: Send + Sync {
    /// Open the blob with this digest. The caller verifies the content.
    ///
    /// # Errors
    /// If the blob is unavailable; [`ApiError::retryable`] marks transient failures.
    fn open(&self, digest: &Digest) -> Result<Box<dyn Read + Send>, ApiError>;
}

/// Failure to provide a layer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LayerError {
    /// The blob cannot be fetched.
    #[error("fetch layer {}", digest.short())]
    Fetch {
        /// The layer's digest.
        digest: Digest,
        /// The blob store's error.
        source: ApiError,
    },
    /// The content does not match the digest.
    #[error("layer {} does not match its digest: the content has digest {}", digest.short(), got.short())]
    OtherBytes {
        /// The layer's digest.
        digest: Digest,
        /// The digest of the received content.
        got: Digest,
    },
    /// The content is not a valid layer, or has forbidden entries.
    #[error("unpack layer {}", digest.short())]
    Unpack {
        /// The layer's digest.
        digest: Digest,
        /// The cause.
        source: Arc<UnpackError>,
    },
    /// The disk has too little free space.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory of layers cannot be changed.
    #[error("{action} {}", path.display())]
    Store {
        /// The operation that failed.
        action: &'static str,
        /// The path that it failed on.
        path: PathBuf,
        /// The OS error.
        source: Arc<io::Error>,
    },
}

impl LayerError {
    /// Whether the failure is transient.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            LayerError::Fetch { source, .. } => source.retryable,
            // A broken transfer causes a digest mismatch or a truncated tar.
            LayerError::OtherBytes { .. } | LayerError::Store { .. } => true,
            LayerError::Unpack { .. } | LayerError::Disk(_) => false,
        }
    }
}

impl From<LayerError> for ApiError {
    fn from(error: LayerError) -> ApiError {
        let retryable = error.is_retryable();
        match error {
            LayerError::Disk(error) => error.into(),
            LayerError::Fetch { source, .. } if source.code == Code::DiskFull => source,
            error => ApiError { retryable, ..ApiError::new(Code::LayerFailed, os::text::chain(&error)) },
        }
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LayerError {
    let path = path.to_path_buf();
    move |source| LayerError::Store { action, path, source: Arc::new(source) }
}

type Outcome = Arc<(Mutex<Option<Result<(), LayerError>>>, Condvar)>;

/// The layers of this host. Clones share them.
#[derive(Clone)]
pub struct Layers {
    dir: PathBuf,
    blobs: Arc<dyn Blobs>,
    limits: TarLimits,
    flights: Arc<Mutex<BTreeMap<(Digest, LayerForm), Outcome>>>,
    /// Layers requested since the last [`Layers::collection`] began.
    recent: Arc<Mutex<BTreeSet<Digest>>>,
    /// Cached sizes of unused layers. A size never changes, and measuring it visits every file.
    sizes: Arc<Mutex<BTreeMap<PathBuf, u64>>>,
    serial: Arc<AtomicU64>,
}

impl std::fmt::Debug for Layers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Layers({})", self.dir.display())
    }
}

impl Layers {
    /// Open the store in `dir`, creating it if needed and removing partly unpacked layers.
    ///
    /// # Errors
    /// If the directory is unusable.
    pub fn open(dir: &Path, blobs: Arc<dyn Blobs>, limits: TarLimits) -> Result<Layers, LayerError> {
        fs::create_dir_all(dir).map_err(failed("make", dir))?;
        let layers = Layers {
            dir: dir.to_path_buf(),
            blobs,
            limits,
            flights: Arc::default(),
            recent: Arc::default(),
            sizes: Arc::default(),
            serial: Arc::new(AtomicU64::new(u64::from(std::process::id()) << 32)),
        };
        for entry in fs::read_dir(dir).map_err(failed("list", dir))?.flatten() {
            let path = entry.path();
            let is_orphan = path.extension() == Some(needs::EXTENSION.as_ref()) && !path.with_extension("").exists();
            if is_orphan || entry.file_name().to_str().is_some_and(|name| name.starts_with("tmp-")) {
                disk::remove_tree(&path).map_err(failed("remove", &path))?;
            }
        }
        Ok(layers)
    }

    /// The path of a layer, whether or not it exists.
    #[must_use]
    pub fn path(&self, digest: &Digest, form: LayerForm) -> PathBuf {
        match form {
            LayerForm::Plain => self.dir.join(digest.as_str()),
            LayerForm::Image => self.dir.join(format!("{digest}{IMAGE}")),
        }
    }

    /// Fetch the layer if needed and return its path. Concurrent callers wait for the same fetch.
    ///
    /// # Errors
    /// See [`LayerError`]; no partial layer remains.
    pub fn ensure(&self, digest: &Digest, form: LayerForm) -> Result<PathBuf, LayerError> {
        let path = self.path(digest, form);
        let key = (digest.clone(), form);
        self.recent().insert(digest.clone());
        let (flight, is_first) = {
            let mut flights = self.flights.lock().unwrap_or_else(PoisonError::into_inner);
            if path.is_dir() {
                disk::touch(&path);
                return Ok(path);
            }
            match flights.get(&key) {
                Some(flight) => (Arc::clone(flight), false),
                None => {
                    let flight = Outcome::default();
                    flights.insert(key.clone(), Arc::clone(&flight));
                    (flight, true)
                }
            }
        };
        if is_first {
            let outcome = self.fetch(digest, form);
            self.flights.lock().unwrap_or_else(PoisonError::into_inner).remove(&key);
            *flight.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(outcome.clone());
            flight.1.notify_all();
            return outcome.map(|()| path);
        }
        let mut outcome = flight.0.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match outcome.as_ref() {
                Some(outcome) => return outcome.clone().map(|()| path),
                None => outcome = flight.1.wait(outcome).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    fn fetch(&self, digest: &Digest, form: LayerForm) -> Result<(), LayerError> {
        disk::check_space(&self.dir)?;
        let content = self.blobs.open(digest).map_err(|source| LayerError::Fetch { digest: digest.clone(), source })?;
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let tmp = self.dir.join(format!("tmp-{}-{serial}", digest.as_str()));
        let unpacked = self.unpack(digest, form, content, &tmp);
        if unpacked.is_err()
            && let Err(error) = disk::remove_tree(&tmp)
        {
            log::warn!(path:% = tmp.display(), error:% = error; "cannot remove a partly unpacked layer");
        }
        unpacked
    }

    fn unpack(
        &self,
        digest: &Digest,
        form: LayerForm,
        content: Box<dyn Read + Send>,
        tmp: &Path,
    ) -> Result<(), LayerError> {
        fs::create_dir(tmp).map_err(failed("make", tmp))?;
        let mut content = Hashed { content, hash: Sha256::new() };
        let unpacked = unpack::unpack(&mut content, tmp, form, self.limits, &|| disk::check_space(&self.dir));
        let fault = |source| LayerError::Unpack { digest: digest.clone(), source: Arc::new(source) };
        // The digest also covers bytes after the last entry. If it does not match, the tar reader's errors are irrelevant.
        let rest = io::copy(&mut content, &mut io::sink());
        let hash = content.hash.finalize();
        let got = Digest::parse(&HEXLOWER.encode(&hash)).expect("a SHA-256 in hexadecimal is a digest");
        let needs = match (unpacked, rest) {
            (Err(UnpackError::Disk(full)), _) => return Err(full.into()),
            (Err(error), _) if got == *digest => return Err(fault(error)),
            (_, Err(source)) => return Err(fault(image::archive::ArchiveError::Read { source }.into())),
            (_, Ok(_)) if got != *digest => return Err(LayerError::OtherBytes { digest: digest.clone(), got }),
            (Err(error), _) => return Err(fault(error)),
            (Ok(needs), Ok(_)) => needs,
        };
        disk::sync_filesystem(tmp).map_err(failed("sync", tmp))?;
        let path = self.path(digest, form);
        needs.save(&path).map_err(failed("describe", &path))?;
        fs::rename(tmp, &path).map_err(failed("name", &path))?;
        os::file::sync_dir(&self.dir).map_err(|error| failed("sync", &self.dir)(error.source))
    }

    fn recent(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begin a garbage collection. Call this before listing the claims' layers; layers requested from here on are protected.
    #[must_use]
    pub fn collection(&self) -> Collection {
        self.recent().clear();
        Collection { layers: self.clone() }
    }
}

/// A garbage collection of unused layers.
#[derive(Debug)]
pub struct Collection {
    layers: Layers,
}

impl Collection {
    /// Remove layers that are not `named` by a claim, as far as free space requires. `ran` maps layers to apps. Returns
    /// the removed layers.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn remove_unnamed(
        &self,
        named: &BTreeSet<Digest>,
        ran: &[Ran],
        space: DiskSpace,
    ) -> Result<Vec<Digest>, LayerError> {
        let mut removed = Vec::new();
        for spare in spare::surplus(self.spares(named)?, ran, space) {
            for form in [LayerForm::Plain, LayerForm::Image] {
                if self.remove(&spare.digest, form)? {
                    removed.push(spare.digest.clone());
                }
            }
        }
        Ok(removed)
    }

    fn spares(&self, named: &BTreeSet<Digest>) -> Result<Vec<Spare>, LayerError> {
        let layers = &self.layers;
        let mut sizes = layers.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        let known = std::mem::take(&mut *sizes);
        let mut spares: BTreeMap<Digest, Spare> = BTreeMap::new();
        for entry in fs::read_dir(&layers.dir).map_err(failed("list", &layers.dir))?.flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            let digest = name.to_str().map(|name| name.strip_suffix(IMAGE).unwrap_or(name));
            let Some(digest) = digest.and_then(|name| Digest::parse(name).ok()) else { continue };
            if named.contains(&digest) {
                // The job may have started months ago, and a rollback needs this layer once the job is replaced.
                disk::touch(&path);
                continue;
            }
            let used = entry.metadata().and_then(|meta| meta.modified()).ok();
            let used = used.and_then(|used| used.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
            let used_ms = u64::try_from(used.as_millis()).unwrap_or(u64::MAX);
            let bytes = known.get(&path).copied().unwrap_or_else(|| tree::size(&path).unwrap_or(0));
            sizes.insert(path, bytes);
            let spare = spares.entry(digest.clone()).or_insert(Spare { digest, used_ms, bytes: 0 });
            (spare.used_ms, spare.bytes) = (spare.used_ms.max(used_ms), spare.bytes + bytes);
        }
        Ok(spares.into_values().collect())
    }

    /// Remove a layer unless it was requested during this collection. Returns whether it was removed.
    fn remove(&self, digest: &Digest, form: LayerForm) -> Result<bool, LayerError> {
        let (layers, path) = (&self.layers, self.layers.path(digest, form));
        // Renamed first, so that a layer is never there in part.
        let serial = layers.serial.fetch_add(1, Ordering::Relaxed);
        let tmp = layers.dir.join(format!("tmp-{}-{serial}", digest.as_str()));
        let recent = layers.recent();
        if recent.contains(digest) || !path.exists() {
            return Ok(false);
        }
        fs::rename(&path, &tmp).map_err(failed("remove", &tmp))?;
        drop(recent);
        // Otherwise a power failure could undo the rename and not the removal of the files.
        os::file::sync_dir(&layers.dir).map_err(|error| failed("sync", &layers.dir)(error.source))?;
        let recent = layers.recent();
        // A job may have requested the layer again by now.
        if !recent.contains(digest) {
            disk::remove_tree(&path.with_extension(needs::EXTENSION)).map_err(failed("remove", &path))?;
        }
        drop(recent);
        disk::remove_tree(&tmp).map_err(failed("remove", &tmp))?;
        Ok(true)
    }
}

/// A reader that hashes its input.
struct Hashed {
    content: Box<dyn Read + Send>,
    hash: Sha256,
}

impl Read for Hashed {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(out)?;
        self.hash.update(&out[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
