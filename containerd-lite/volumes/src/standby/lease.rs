//! The permission to run jobs on a volume that has a standby.
//!
//! The daemon renews a lease in the store, and writes the time until which that holds to a file for each volume. A job's shim
//! reads the file, and kills the job at that time, so the job has stopped before the store lets the lease expire even if the daemon
//! is dead. The clock counts the time for which the machine was suspended.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use host_api::standbys::LEASE_TTL;
use host_types::{ApiError, Code, VolumeName};
use os::file::Durability;

use crate::Volumes;
use crate::moves::{failed, make_dir};

/// Interval at which a shim looks for a new lease.
pub const POLL: Duration = Duration::from_millis(500);

/// The time by which jobs are killed before the lease can expire, for clocks that differ in speed and for the kill itself.
const MARGIN: Duration = Duration::from_secs(1);

/// The content of the file once the volume needs no lease any more.
const RELEASED: &str = "none";

/// The time since the machine started.
#[must_use]
pub fn now() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The lease files of this host. They are in memory, so that no disk can delay a renewal.
#[derive(Clone, Debug)]
pub struct Leases(PathBuf);

impl Leases {
    /// The files in `run_dir`. Those of an earlier daemon are removed, because they may be from before a reboot.
    pub fn open(run_dir: &Path) -> Result<Leases, os::file::FileError> {
        let dir = host_api::paths::volume_leases_dir(run_dir);
        os::file::make_dir_unsynced(&dir, 0o700)?;
        fs::read_dir(&dir)
            .into_iter()
            .flatten()
            .flatten()
            .try_for_each(|entry| os::file::remove_if_exists(&entry.path()))?;
        Ok(Leases(dir))
    }

    /// The file of a volume.
    #[must_use]
    pub fn path(&self, volume: &VolumeName) -> PathBuf {
        self.0.join(volume.as_str())
    }

    fn write(&self, volume: &VolumeName, text: &str) -> Result<(), ApiError> {
        let path = self.path(volume);
        os::file::replace(&path, text.as_bytes(), 0o600, Durability::Atomic)
            .map_err(|error| failed("write", &path)(error.source))
    }

    /// Record a renewal that was requested at `requested_at`, by [`now`].
    pub fn renew(&self, volume: &VolumeName, requested_at: Duration) -> Result<(), ApiError> {
        self.write(volume, &(requested_at + LEASE_TTL).saturating_sub(MARGIN).as_millis().to_string())
    }

    /// Whether jobs may run on the volume now.
    #[must_use]
    pub fn is_held(&self, volume: &VolumeName) -> bool {
        Watch::new(vec![self.path(volume)]).left(now()).is_some_and(|left| !left.is_zero())
    }
}

/// A shim's view of the leases of its job's volumes.
#[derive(Debug, Default)]
pub struct Watch(Vec<(PathBuf, Option<Duration>)>);

impl Watch {
    /// Watch these files, which need not exist.
    #[must_use]
    pub fn new(paths: Vec<PathBuf>) -> Watch {
        Watch(paths.into_iter().map(|path| (path, None)).collect())
    }

    /// Read the files, and return the time until the first lease ends, if any is needed. A missing file changes nothing.
    pub fn left(&mut self, now: Duration) -> Option<Duration> {
        for (path, end) in &mut self.0 {
            match fs::read_to_string(path).unwrap_or_default().as_str() {
                RELEASED => *end = None,
                text => *end = text.parse().ok().map(Duration::from_millis).or(*end),
            }
        }
        self.0.iter().filter_map(|(_, end)| *end).min().map(|end| end.saturating_sub(now))
    }
}

impl Volumes {
    fn source_mark(&self, volume: &VolumeName) -> PathBuf {
        self.standby_dir("sources").join(volume.as_str())
    }

    /// The volumes whose jobs need a lease.
    pub fn leased(&self) -> Vec<VolumeName> {
        self.standby_entries("sources").iter().filter_map(|name| VolumeName::parse(name).ok()).collect()
    }

    /// From now on, also after a reboot, no job starts on the volume without a lease.
    pub fn require_lease(&self, volume: &VolumeName) -> Result<(), ApiError> {
        let mark = self.source_mark(volume);
        if mark.exists() {
            return Ok(());
        }
        make_dir(&self.standby_dir("sources"))?;
        os::file::replace(&mark, b"", 0o600, Durability::Synced).map_err(|error| failed("write", &mark)(error.source))
    }

    /// Undo that, for running jobs too.
    pub fn release_lease(&self, leases: &Leases, volume: &VolumeName) -> Result<(), ApiError> {
        leases.write(volume, RELEASED)?;
        for path in [self.damage_record(volume), self.source_mark(volume)] {
            os::file::remove_if_exists(&path).map_err(|error| failed("remove", &path)(error.source))?;
        }
        Ok(())
    }

    /// Fail if a job needs a lease to start on the volume, and this host does not get it within a moment.
    pub fn check_lease(&self, leases: &Leases, volume: &VolumeName) -> Result<(), ApiError> {
        let may_start = || (!self.source_mark(volume).exists() || leases.is_held(volume)).then_some(());
        os::clock::wait_for(4 * POLL, may_start).ok_or_else(|| {
            ApiError::retryable(
                Code::Unavailable,
                "its volume has a standby, and the store has not confirmed that this host still has it",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_ends_before_the_stores_and_outlasts_its_file() {
        let dir = testkit::TempDir::new("leases");
        let volume = VolumeName::parse("data").unwrap();
        let leases = Leases::open(dir.path()).unwrap();
        let mut watch = Watch::new(vec![leases.path(&volume)]);
        let at = Duration::from_secs;
        assert_eq!(watch.left(at(100)), None);
        leases.renew(&volume, at(100)).unwrap();
        assert!(watch.left(at(100)).unwrap() < LEASE_TTL);
        let leases = Leases::open(dir.path()).unwrap();
        assert!(!leases.is_held(&volume));
        assert_eq!(watch.left(at(100) + LEASE_TTL), Some(Duration::ZERO), "a new daemon does not free the job");
        leases.write(&volume, RELEASED).unwrap();
        assert_eq!(watch.left(at(200)), None);
    }
}
