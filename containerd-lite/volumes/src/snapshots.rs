//! Snapshots: point-in-time copies of volumes, and volumes created from them.
//!
//! ```text
//! DATA_DIR/volumes/.snapshots/<volume>/<snapshot>/about.json   creation time and size
//!                                                 tree/        the contents of the volume
//!                                     .copy-<snapshot>/        an unfinished or interrupted copy
//! ```
//!
//! A volume is copied while its jobs run, then their changes are copied repeatedly, until a pass is short enough to run
//! with the jobs frozen. A snapshot is therefore crash-consistent, and a job is frozen for at most [`FREEZE_MAX`],
//! whatever the size of the volume.

use std::cell::Cell;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError, TryLockError};
use std::time::Duration;

use data_dir::disk::{self, DiskError};
use data_dir::stored::{StoredSnapshot, VERSION};
use data_dir::tree::{self, TreeError};
use host_types::{ApiError, Code, Fault, SnapshotName, VolumeName};
use os::file::{Durability, FileError};

use super::Volumes;
use super::copy::{Copied, CopyError, Rounds, copy};
use crate::limits::{COPY_ROUNDS, COPY_STEP_BYTES, FREEZE_MAX, SETTLE_MAX, SETTLE_POLL};

/// The start of the names of the snapshots that a restore from a snapshot takes first, and the number of them that a volume keeps.
const REVERTED: &str = "before-revert-";
const REVERTED_MAX: usize = 3;

/// Where the snapshots are, among the volumes.
pub(super) const SNAPSHOTS: &str = ".snapshots";

/// Name prefix of an unfinished copy; invalid for volumes and snapshots.
pub(super) const UNFINISHED: &str = ".copy-";

/// Failure to create a snapshot, or a volume from one.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// There is no such volume or snapshot.
    #[error("{kind} {name:?} not found")]
    Missing {
        /// The kind of object: volume or snapshot.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// The volume or snapshot already exists.
    #[error("{kind} {name:?} exists")]
    Exists {
        /// The kind of object: volume or snapshot.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// Another copy is running; a second would only compete for the same disk.
    #[error("another volume is being copied")]
    Busy,
    /// The volume's jobs write faster than it can be copied.
    #[error("volume {0} changes faster than it can be copied")]
    Restless(VolumeName),
    /// The client disconnected.
    #[error("the client disconnected, so the copy was cancelled")]
    Abandoned,
    /// The volume's jobs cannot be frozen, or are using the volume that is to be replaced.
    #[error("{}", .0.message)]
    Refused(ApiError),
    /// The disk has too little free space.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The copy failed.
    #[error(transparent)]
    Copy(#[from] CopyError),
    /// A tree cannot be measured.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// A metadata file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A system call failed.
    #[error("{action} {}", path.display())]
    Kernel {
        /// The operation that failed.
        action: &'static str,
        /// The path that it failed on.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
}

impl From<SnapshotError> for ApiError {
    fn from(error: SnapshotError) -> ApiError {
        let text = os::text::chain(&error);
        match error {
            SnapshotError::Missing { .. } => Fault::VolumeNotFound.error(text),
            SnapshotError::Exists { .. } => {
                ApiError::new(Code::ObjectExists, text).hint("choose another name, or delete it")
            }
            SnapshotError::Busy => ApiError::retryable(Code::RateLimited, text).hint("wait for it, then try again"),
            SnapshotError::Restless(_) => {
                ApiError::retryable(Code::Conflict, text).hint("pause or stop its jobs, then try again")
            }
            SnapshotError::Refused(error) => error,
            SnapshotError::Disk(error) => error.into(),
            _ => ApiError::new(Code::Internal, text),
        }
    }
}

pub(super) fn kernel(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
    let path = path.to_path_buf();
    move |source| SnapshotError::Kernel { action, path, source }
}

/// The snapshot that a volume is created from.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The snapshot's volume.
    pub volume: &'a VolumeName,
    /// The snapshot's name.
    pub snapshot: &'a SnapshotName,
}

/// A guard that keeps all users of a volume frozen until it is dropped.
pub trait Frozen {
    /// Whether all of them have stayed frozen.
    fn holds(&self) -> bool;
}

/// A progress callback that returns whether to continue.
pub type Listener<'a> = dyn FnMut(Copied) -> bool + 'a;

impl Volumes {
    pub(super) fn snapshots_of(&self, volume: &VolumeName) -> PathBuf {
        self.dir.join(SNAPSHOTS).join(volume.as_str())
    }

    pub(super) fn one_copy(&self) -> Result<MutexGuard<'_, ()>, SnapshotError> {
        match self.copying.try_lock() {
            Ok(turn) => Ok(turn),
            Err(TryLockError::Poisoned(turn)) => Ok(turn.into_inner()),
            Err(TryLockError::WouldBlock) => Err(SnapshotError::Busy),
        }
    }

    /// Take a snapshot of a volume. `hold` freezes the volume's users until its guard is dropped, and no new job can
    /// use the volume meanwhile. The default name is the next number.
    ///
    /// # Errors
    /// See [`SnapshotError`]; no partial snapshot remains.
    pub fn snapshot<H: Frozen>(
        &self,
        volume: &VolumeName,
        name: Option<SnapshotName>,
        hold: &dyn Fn() -> Result<H, ApiError>,
        listener: &mut Listener<'_>,
    ) -> Result<(SnapshotName, StoredSnapshot), SnapshotError> {
        let _turn = self.one_copy()?;
        let source = self.dir.join(volume.as_str());
        if !source.is_dir() {
            return Err(SnapshotError::Missing { kind: "volume", name: volume.to_string() });
        }
        let place = self.snapshots_of(volume);
        os::file::make_dir(&place, 0o700)?;
        let name = name.unwrap_or_else(|| next_name(&place));
        let (new, kept) = (place.join(format!("{UNFINISHED}{name}")), place.join(name.as_str()));
        if kept.exists() {
            return Err(SnapshotError::Exists { kind: "snapshot", name: format!("{volume}@{name}") });
        }
        finish(&new, || {
            let tree = new.join("tree");
            let still = self.copy_a_moment(volume, &source, &tree, hold, listener)?;
            let about = StoredSnapshot {
                version: VERSION,
                created_ms: os::clock::wall().unix_millis(),
                bytes: tree::size(&tree)?,
                still_ms: u64::try_from(still.as_millis()).unwrap_or(u64::MAX),
            };
            let text = serde_json::to_vec(&about).map_err(|error| kernel("encode", &new)(error.into()))?;
            os::file::replace(&new.join("about.json"), &text, 0o600, Durability::Atomic)?;
            disk::sync_filesystem(&new).map_err(kernel("sync", &new))?;
            go_on(Copied { bytes: about.bytes, entries: 0 }, listener)?;
            fs::rename(&new, &kept).map_err(kernel("name", &kept))?;
            os::file::sync_dir(&place)?;
            Ok((name, about))
        })
    }

    /// Make a point-in-time copy of a tree. Returns the time for which its users were frozen.
    pub(super) fn copy_a_moment<H: Frozen>(
        &self,
        volume: &VolumeName,
        source: &Path,
        tree: &Path,
        hold: &dyn Fn() -> Result<H, ApiError>,
        listener: &mut Listener<'_>,
    ) -> Result<Duration, SnapshotError> {
        let mut rounds = Rounds::default();
        for _ in 0..COPY_ROUNDS {
            let begun = os::clock::now();
            let stamp = stamp(tree)?;
            // A write through a memory mapping updates the file's times only if it is the first after a sync.
            disk::sync_filesystem(source).map_err(kernel("sync", source))?;
            copy_watched(source, tree, &mut rounds, listener)?;
            rounds.since = Some(stamp);
            if os::clock::now().since(begun) > FREEZE_MAX {
                // Much may have changed meanwhile: do another pass before freezing.
                continue;
            }
            let (_nobody_new, held) = self.hold_users(hold)?;
            let begun = os::clock::now();
            let until = begun.after(FREEZE_MAX);
            let last = copy(tree::open(source)?, &tree::open(tree)?, &mut rounds, &mut |_| os::clock::now() < until);
            let still = os::clock::now().since(begun);
            let all_held = held.holds();
            drop(held);
            match last {
                Ok(_) if all_held => return Ok(still),
                Ok(_) | Err(CopyError::GivenUp) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(SnapshotError::Restless(volume.clone()))
    }

    /// Freeze a volume's users and keep new ones out. A user that is starting or stopping cannot be frozen, so it is waited for.
    fn hold_users<H>(&self, hold: &dyn Fn() -> Result<H, ApiError>) -> Result<(MutexGuard<'_, ()>, H), SnapshotError> {
        let until = os::clock::now().after(SETTLE_MAX);
        loop {
            let nobody_new = self.still.lock().unwrap_or_else(PoisonError::into_inner);
            match hold() {
                Ok(held) => return Ok((nobody_new, held)),
                Err(error) if error.code == Code::Conflict && os::clock::now() < until => drop(nobody_new),
                Err(error) => return Err(SnapshotError::Refused(error)),
            }
            os::clock::pause(SETTLE_POLL);
        }
    }

    /// Create a volume, empty or from a snapshot. An existing volume is replaced only if `may_replace` allows it; no
    /// job can start using the volume in between. Returns the snapshot that has its previous contents, if it had any.
    ///
    /// # Errors
    /// See [`SnapshotError`]; an existing volume stays intact.
    pub fn create(
        &self,
        volume: &VolumeName,
        origin: Option<Origin<'_>>,
        may_replace: &dyn Fn() -> Result<(), ApiError>,
        listener: &mut Listener<'_>,
    ) -> Result<Option<SnapshotName>, SnapshotError> {
        let path = self.dir.join(volume.as_str());
        let Some(origin) = origin else {
            if path.exists() {
                return Err(SnapshotError::Exists { kind: "volume", name: volume.to_string() });
            }
            // It becomes its first job's.
            return self.ensure(volume, 0, 0).map(|_| None).map_err(|error| kernel("make", &path)(error.source));
        };
        let turn = self.one_copy()?;
        let tree = self.snapshots_of(origin.volume).join(origin.snapshot.as_str()).join("tree");
        if !tree.is_dir() {
            let name = format!("{}@{}", origin.volume, origin.snapshot);
            return Err(SnapshotError::Missing { kind: "snapshot", name });
        }
        if path.exists() {
            may_replace().map_err(SnapshotError::Refused)?;
        }
        let new = self.dir.join(format!("{UNFINISHED}{volume}"));
        let previous = finish(&new, || {
            let copied = copy_watched(&tree, &new, &mut Rounds::default(), listener)?;
            disk::sync_filesystem(&new).map_err(kernel("sync", &new))?;
            go_on(copied, listener)?;
            self.exchange(volume, &new, REVERTED, &|| if path.exists() { may_replace() } else { Ok(()) })
        })?;
        drop(turn);
        if let Err(error) = self.trim_reverted(volume) {
            log::warn!(volume:% = volume, error:% = error; "cannot remove the oldest contents that restores have replaced");
        }
        Ok(previous)
    }

    /// A script may revert a volume every night, so only the latest of the contents that this replaces are kept.
    fn trim_reverted(&self, volume: &VolumeName) -> Result<(), SnapshotError> {
        let mut kept = self.snapshots()?;
        kept.retain(|(of, name, _)| of == volume && name.as_str().starts_with(REVERTED));
        kept.sort_by_key(|(_, name, about)| std::cmp::Reverse((about.created_ms, name.clone())));
        kept.iter().skip(REVERTED_MAX).try_for_each(|(_, name, _)| self.remove_snapshot(volume, name).map(drop))
    }

    /// All snapshots, by volume and name.
    ///
    /// # Errors
    /// When they cannot be listed.
    pub fn snapshots(&self) -> Result<Vec<(VolumeName, SnapshotName, StoredSnapshot)>, SnapshotError> {
        let mut found = Vec::new();
        for volume in entries(&self.dir.join(SNAPSHOTS))? {
            let Ok(volume) = VolumeName::parse(&volume) else { continue };
            for name in entries(&self.snapshots_of(&volume))? {
                let Ok(name) = SnapshotName::parse(&name) else { continue };
                let about = self.snapshots_of(&volume).join(name.as_str()).join("about.json");
                let text = os::file::read_if_exists(&about)?.unwrap_or_default();
                if let Ok(about) = serde_json::from_slice::<StoredSnapshot>(&text) {
                    found.push((volume.clone(), name, about));
                }
            }
        }
        found.sort_by(|a, b| (&a.0, a.2.created_ms, &a.1).cmp(&(&b.0, b.2.created_ms, &b.1)));
        Ok(found)
    }

    /// Remove a snapshot. Returns whether it existed.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn remove_snapshot(&self, volume: &VolumeName, name: &SnapshotName) -> Result<bool, SnapshotError> {
        self.discard(&self.snapshots_of(volume).join(name.as_str()))
    }

    /// Remove all snapshots of a volume, when its app is deleted.
    ///
    /// # Errors
    /// When one cannot be removed.
    pub fn remove_snapshots(&self, volume: &VolumeName) -> Result<(), SnapshotError> {
        self.discard(&self.snapshots_of(volume)).map(drop)
    }

    /// Remove a tree that a copy may be made of, but not meanwhile. Whether there was one.
    fn discard(&self, path: &Path) -> Result<bool, SnapshotError> {
        let turn = self.one_copy()?;
        let gone = self.dir.join(format!(".gone-{}", os::entropy::uuid()));
        match fs::rename(path, &gone) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(kernel("remove", path)(error)),
        }
        os::file::sync_entry(path)?;
        drop(turn);
        disk::remove_tree(&gone).map(|()| true).map_err(kernel("remove", &gone))
    }

    /// Remove the remains of interrupted copies and removals, recognized by names that are invalid for volumes and snapshots.
    pub(super) fn remove_unfinished(&self) {
        let snapshots = self.dir.join(SNAPSHOTS);
        let volumes = entries(&snapshots).unwrap_or_default();
        let places = volumes.into_iter().map(|volume| snapshots.join(volume)).chain([self.dir.clone()]);
        for place in places {
            for name in entries(&place).unwrap_or_default() {
                if !name.starts_with('.')
                    || [super::moves::INCOMING, super::standby::STANDBY, SNAPSHOTS].contains(&name.as_str())
                {
                    continue;
                }
                if let Err(error) = disk::remove_tree(&place.join(&name)) {
                    log::warn!(name, error:% = error; "cannot remove an unfinished copy");
                }
            }
        }
    }
}

/// Do the work on the new directory `new`, and remove it if that fails.
pub(super) fn finish<T>(new: &Path, work: impl FnOnce() -> Result<T, SnapshotError>) -> Result<T, SnapshotError> {
    disk::remove_tree(new).map_err(kernel("remove", new))?;
    let done = work();
    if done.is_err() {
        // Return the first error; the next start removes any remains.
        let _ = disk::remove_tree(new);
    }
    done
}

/// Check for cancellation once more before the irreversible step.
fn go_on(copied: Copied, listener: &mut Listener<'_>) -> Result<(), SnapshotError> {
    if listener(copied) { Ok(()) } else { Err(SnapshotError::Abandoned) }
}

/// Copy while checking free space and cancellation.
fn copy_watched(
    from: &Path,
    to: &Path,
    rounds: &mut Rounds,
    listener: &mut Listener<'_>,
) -> Result<Copied, SnapshotError> {
    disk::check_tenant_reserve(to.parent().unwrap_or(to))?;
    os::file::make_dir(to, 0o700)?;
    let full: Cell<Option<DiskError>> = Cell::new(None);
    let mut looked = 0;
    let done = copy(tree::open(from)?, &tree::open(to)?, rounds, &mut |copied| {
        if copied.bytes >= looked + COPY_STEP_BYTES {
            looked = copied.bytes;
            if let Err(error) = disk::check_tenant_reserve(to) {
                full.set(Some(error));
                return false;
            }
        }
        listener(copied)
    });
    match (done, full.take()) {
        (Err(CopyError::GivenUp), Some(error)) => Err(error.into()),
        (Err(CopyError::GivenUp), None) => Err(SnapshotError::Abandoned),
        (done, _) => Ok(done?),
    }
}

/// The file system's current time in seconds, minus one: no later change has an older timestamp.
fn stamp(tree: &Path) -> Result<i64, SnapshotError> {
    let path = tree.with_extension("stamp");
    if let Some(parent) = path.parent() {
        os::file::make_dir(parent, 0o700)?;
    }
    os::file::remove_if_exists(&path)?;
    let made = fs::File::create(&path).and_then(|file| file.metadata()).map_err(kernel("make", &path))?;
    os::file::remove_if_exists(&path)?;
    Ok(made.ctime() - 1)
}

pub(super) fn entries(dir: &Path) -> Result<Vec<String>, SnapshotError> {
    match fs::read_dir(dir) {
        Ok(entries) => Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(kernel("list", dir)(error)),
    }
}

/// One more than the highest number there is.
fn next_name(place: &Path) -> SnapshotName {
    let numbers = entries(place).unwrap_or_default();
    let last: u64 = numbers.iter().filter_map(|name| name.parse().ok()).max().unwrap_or(0);
    SnapshotName::parse(&last.saturating_add(1).to_string()).expect("digits obey the rule")
}

#[cfg(test)]
mod tests;
