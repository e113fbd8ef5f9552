//! A job's directory, which holds everything that a restarted daemon needs to adopt the job.
//!
//! ```text
//! DATA_DIR/jobs/<job>/spec.json   the claim       (daemon, synced)
//!                     state.json  the run history (daemon)
//!                     run.json    the run's plan  (daemon)
//!                     limits.json reported limit counters (daemon)
//!                     shim.json, shim.sock, shim.lock, exit.json (shim)
//!                     log/        the log         (shim)
//!                     files/      resolv.conf, hosts, ... of the run
//!                     scratch/    the writable layer of the run
//!                     kept/       that layer, for a while after the job was replaced
//! ```

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use host_types::JobId;
use host_types::host::Claim;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use os::file::{Durability, FileError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::stored::{Counts, StoredClaim, StoredCounts, StoredExit, StoredShim, StoredState, VERSION};
use crate::{disk, process};

/// File names in a job's directory.
pub mod names {
    /// The claim, written by the daemon.
    pub const SPEC: &str = "spec.json";
    /// The job's state, written by the daemon.
    pub const STATE: &str = "state.json";
    /// Locked by the shim for its whole life; contains its pid.
    pub const LOCK: &str = "shim.lock";
    /// The plan of the run, written by the daemon.
    pub const PLAN: &str = "run.json";
    /// The shim and the job's first process.
    pub const SHIM: &str = "shim.json";
    /// The shim's socket.
    pub const SOCKET: &str = "shim.sock";
    /// The run's exit record.
    pub const EXIT: &str = "exit.json";
    /// The shim's own log.
    pub const SHIM_LOG: &str = "shim.log";
    /// The limit counters already reported for the run, written by the daemon.
    pub const LIMITS: &str = "limits.json";
    /// The directory of the job's log.
    pub const LOG: &str = "log";
}

const KEPT: &str = "kept";

/// Failure to use a job's directory.
#[derive(Debug, thiserror::Error)]
pub enum JobDirError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A record cannot be encoded as JSON.
    #[error("encode {}", path.display())]
    Encode {
        /// The path.
        path: PathBuf,
        /// The cause.
        source: serde_json::Error,
    },
    /// A directory entry cannot be accessed or removed.
    #[error("{action} {}", path.display())]
    Entry {
        /// The operation that failed.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
}

/// The state of a job's shim lock.
#[derive(Debug)]
pub enum ShimLock {
    /// No shim is running, and none can start while this file is held.
    Free(File),
    /// A shim holds the lock.
    Held,
}

/// A job's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobDir {
    path: PathBuf,
}

impl JobDir {
    /// The directory of `job` below `jobs`.
    #[must_use]
    pub fn of(jobs: &Path, job: &JobId) -> JobDir {
        JobDir { path: jobs.join(job.as_str()) }
    }

    /// The job directory at `path`.
    #[must_use]
    pub fn at(path: &Path) -> JobDir {
        JobDir { path: path.to_path_buf() }
    }

    /// Create the directory for a claim. It is durable only after [`JobDir::keep`].
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn create(jobs: &Path, claim: &Claim) -> Result<JobDir, JobDirError> {
        let dir = JobDir::of(jobs, &claim.job);
        os::file::make_dir_unsynced(&dir.path, 0o700)?;
        dir.save(names::SPEC, &StoredClaim { version: VERSION, claim: claim.clone() }, Durability::Atomic)?;
        Ok(dir)
    }

    /// Replace the stored claim.
    ///
    /// # Errors
    /// If it cannot be written; the old claim remains.
    pub fn renew(&self, claim: &Claim) -> Result<(), JobDirError> {
        self.save(names::SPEC, &StoredClaim { version: VERSION, claim: claim.clone() }, Durability::Synced)
    }

    /// Sync the claim to disk. Fast if it is already durable.
    ///
    /// # Errors
    /// If the sync fails.
    pub fn keep(&self) -> Result<(), JobDirError> {
        let path = self.path.join(names::SPEC);
        let synced = File::open(&path).and_then(|file| file.sync_all());
        synced.map_err(|source| JobDirError::Entry { action: "sync", path, source })?;
        os::file::sync_dir(&self.path)?;
        Ok(self.path.parent().map_or(Ok(()), os::file::sync_dir)?)
    }

    /// The directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of the job's log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.path.join(names::LOG)
    }

    /// The directory of files mounted into the job's root.
    #[must_use]
    pub fn files(&self) -> PathBuf {
        self.path.join("files")
    }

    /// The writable layer of a replaced job, while it is kept.
    #[must_use]
    pub fn kept(&self) -> PathBuf {
        self.path.join(KEPT)
    }

    /// The files that describe the job's network. The job of an image may write to them.
    #[must_use]
    pub fn network_files(&self) -> [PathBuf; 3] {
        ["resolv.conf", "hosts", "hostname"].map(|name| self.files().join(name))
    }

    /// The disk usage of [`JobDir::network_files`] in bytes, beyond one block each.
    #[must_use]
    pub fn network_files_growth(&self) -> u64 {
        let growth = |meta: fs::Metadata| (meta.blocks() * 512).saturating_sub(meta.blksize());
        self.network_files().iter().filter_map(|path| fs::metadata(path).ok()).map(growth).sum()
    }

    /// The directory of the job's changes to its root file system.
    #[must_use]
    pub fn scratch(&self) -> PathBuf {
        self.path.join("scratch")
    }

    /// An undecodable file counts as absent: a power failure can leave an unsynced file empty, and essential files are synced.
    fn load<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, JobDirError> {
        let path = self.path.join(name);
        let Some(text) = os::file::read_if_exists(&path)? else { return Ok(None) };
        let decoded = serde_json::from_slice(&text);
        if let Err(error) = &decoded {
            log::warn!(path:% = path.display(), bytes = text.len(), error:% = error; "ignoring an unreadable record");
        }
        Ok(decoded.ok())
    }

    /// Replace a file in the directory.
    ///
    /// # Errors
    /// If it cannot be written; the old content remains.
    pub fn save<T: Serialize>(&self, name: &str, item: &T, durability: Durability) -> Result<(), JobDirError> {
        let path = self.path.join(name);
        let text = serde_json::to_vec(item).map_err(|source| JobDirError::Encode { path: path.clone(), source })?;
        Ok(os::file::replace(&path, &text, 0o600, durability)?)
    }

    /// The claim.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn claim(&self) -> Result<Option<Claim>, JobDirError> {
        Ok(self.load::<StoredClaim>(names::SPEC)?.map(|stored| stored.claim))
    }

    /// The state saved by the last daemon.
    ///
    /// # Errors
    /// As [`JobDir::claim`].
    pub fn state(&self) -> Result<Option<StoredState>, JobDirError> {
        self.load(names::STATE)
    }

    /// The run's exit record, if its shim has written one.
    ///
    /// # Errors
    /// As [`JobDir::claim`].
    pub fn exit(&self, run: u32) -> Result<Option<StoredExit>, JobDirError> {
        Ok(self.load::<StoredExit>(names::EXIT)?.filter(|exit| exit.run == run))
    }

    /// Remove the exit record if it is of a run after `run`. That record is synced and the state of a service is not, so after a
    /// power failure a run number can be used a second time.
    ///
    /// # Errors
    /// If it cannot be read or removed.
    pub fn remove_exit_after(&self, run: u32) -> Result<(), JobDirError> {
        match self.load::<StoredExit>(names::EXIT)? {
            Some(exit) if exit.run > run => self.remove(names::EXIT),
            _ => Ok(()),
        }
    }

    /// The limit counters already reported for a run; zero if they cannot be read.
    #[must_use]
    pub fn reported_counts(&self, run: u32) -> Counts {
        let stored = self.load::<StoredCounts>(names::LIMITS).ok().flatten();
        stored.filter(|stored| stored.run == run).map(|stored| stored.counts).unwrap_or_default()
    }

    /// The run's shim, if it is alive.
    ///
    /// # Errors
    /// As [`JobDir::claim`].
    pub fn living_shim(&self, run: u32) -> Result<Option<StoredShim>, JobDirError> {
        let shim = self.load::<StoredShim>(names::SHIM)?;
        Ok(shim.filter(|stored| stored.run == run && process::is_alive(stored.shim)))
    }

    /// The last shim's record, whether or not that shim is alive.
    ///
    /// # Errors
    /// As [`JobDir::claim`].
    pub fn last_shim(&self) -> Result<Option<StoredShim>, JobDirError> {
        self.load(names::SHIM)
    }

    /// Try to take the shim lock. A shim holds it for its whole life, so this also detects one that has not written its
    /// record yet.
    ///
    /// # Errors
    /// If the lock file cannot be opened.
    pub fn lock_shim(&self) -> Result<ShimLock, JobDirError> {
        let path = self.path.join(names::LOCK);
        let entry = |source| JobDirError::Entry { action: "lock", path: path.clone(), source };
        let opened = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let file = opened.map_err(entry)?;
        match file.try_lock() {
            Ok(()) => {
                // The pid in the file is stale and may have been reused.
                file.set_len(0).map_err(entry)?;
                Ok(ShimLock::Free(file))
            }
            Err(fs::TryLockError::WouldBlock) => Ok(ShimLock::Held),
            Err(fs::TryLockError::Error(source)) => Err(entry(source)),
        }
    }

    /// Kill the shim, if any, even one that has just started. Returns whether it exited within `limit`.
    ///
    /// # Errors
    /// As [`JobDir::lock_shim`].
    pub fn end_shim(&self, limit: Duration) -> Result<bool, JobDirError> {
        let gone = os::clock::wait_for(limit, || match self.lock_shim() {
            Ok(ShimLock::Free(_)) => Some(Ok(())),
            Ok(ShimLock::Held) => {
                // Only the lock holder writes this file. A new shim writes it soon after starting.
                let holder = fs::read_to_string(self.path.join(names::LOCK)).unwrap_or_default();
                if let Ok(pid) = holder.trim().parse() {
                    let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
                }
                None
            }
            Err(error) => Some(Err(error)),
        });
        gone.transpose().map(|gone| gone.is_some())
    }

    /// Remove one of its files.
    ///
    /// # Errors
    /// Any I/O error other than a missing file.
    pub fn remove(&self, name: &str) -> Result<(), JobDirError> {
        Ok(os::file::remove_if_exists(&self.path.join(name))?)
    }

    /// Remove everything except the state, the log and the claim's identifying fields. The environment and files are
    /// removed because they hold secrets. Cheap to repeat.
    ///
    /// # Errors
    /// If something cannot be removed.
    pub fn retire(&self) -> Result<(), JobDirError> {
        if let Some(mut claim) =
            self.claim()?.filter(|claim| !(claim.spec.env.is_empty() && claim.spec.files.is_empty()))
        {
            claim.spec.env.clear();
            claim.spec.files.clear();
            self.save(names::SPEC, &StoredClaim { version: VERSION, claim }, Durability::Synced)?;
        }
        let entry = |path: &Path| {
            let path = path.to_path_buf();
            move |source| JobDirError::Entry { action: "remove", path, source }
        };
        for found in fs::read_dir(&self.path).map_err(entry(&self.path))?.flatten() {
            let name = found.file_name();
            if [names::SPEC, names::STATE, names::LOG, KEPT].iter().any(|kept| name == *kept) {
                continue;
            }
            disk::remove_tree(&found.path()).map_err(entry(&found.path()))?;
        }
        Ok(())
    }
}

/// The jobs that have a directory below `jobs`.
///
/// # Errors
/// When it cannot be listed.
pub fn all(jobs: &Path) -> Result<Vec<JobId>, JobDirError> {
    let entries =
        fs::read_dir(jobs).map_err(|source| JobDirError::Entry { action: "list", path: jobs.to_path_buf(), source })?;
    let mut ids: Vec<JobId> =
        entries.flatten().filter_map(|entry| JobId::parse(entry.file_name().to_str()?).ok()).collect();
    ids.sort();
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use host_types::job::DownReason;

    use super::*;
    use crate::stored::Record;

    fn made(jobs: &Path) -> JobDir {
        let job = JobId::parse(&os::entropy::uuid()).unwrap();
        let mut spec = crate::test_spec();
        spec.env.insert("PASSWORD".to_owned(), "sesame".to_owned());
        let host = host_types::HostId::parse("host1").unwrap();
        JobDir::create(jobs, &Claim { job, host, spec, stop: None, created_ms: 0, history: Default::default() })
            .unwrap()
    }

    #[test]
    fn what_a_power_cut_emptied_counts_as_absent() {
        let jobs = testkit::TempDir::new("jobdir");
        let dir = made(jobs.path());
        let state = StoredState {
            version: VERSION,
            record: Record { run: 3, ..Record::default() },
            started_ms: 0,
            ended_ms: 0,
            address: None,
            forgotten: false,
        };
        dir.save(names::STATE, &state, Durability::Atomic).unwrap();
        let exit = StoredExit { version: VERSION, run: 3, reason: DownReason::Lost, ended_ms: 0 };
        dir.save(names::EXIT, &exit, Durability::Atomic).unwrap();
        assert_eq!((dir.state().unwrap(), dir.exit(3).unwrap()), (Some(state), Some(exit)));
        for name in [names::STATE, names::EXIT, names::SHIM, names::SPEC] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        assert_eq!((dir.state().unwrap(), dir.exit(3).unwrap()), (None, None));
        assert!(dir.living_shim(3).unwrap().is_none() && dir.claim().unwrap().is_none());
    }

    #[test]
    fn exit_of_a_run_that_the_state_has_lost_is_removed() {
        let jobs = testkit::TempDir::new("jobdir");
        let dir = made(jobs.path());
        let exit = StoredExit { version: VERSION, run: 3, reason: DownReason::Lost, ended_ms: 0 };
        dir.save(names::EXIT, &exit, Durability::Atomic).unwrap();
        dir.remove_exit_after(3).unwrap();
        assert_eq!(dir.exit(3).unwrap(), Some(exit));
        dir.remove_exit_after(2).unwrap();
        assert_eq!(dir.exit(3).unwrap(), None);
    }

    #[test]
    fn a_retired_job_keeps_no_secret() {
        let jobs = testkit::TempDir::new("jobdir");
        let dir = made(jobs.path());
        dir.retire().unwrap();
        let text = fs::read_to_string(dir.path().join(names::SPEC)).unwrap();
        assert!(!text.contains("sesame") && dir.claim().unwrap().is_some(), "{text}");
    }
}
