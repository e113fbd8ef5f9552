//! Standby volumes on disk, on both of their hosts.
//!
//! ```text
//! DATA_DIR/volumes/.standby/copies/<standby>/       on the target: see `transfer::journal`
//!                           sources/<volume>        on the source: its jobs need a `lease`
//!                           damaged/<volume>        on the source: its files that only the copy has intact
//!                           returned/<volume>/      on a former source: snapshots for the volume's new host
//! ```

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use data_dir::disk;
use host_types::{ApiError, AppId, Code, Fault, HostId, VolumeName};
use os::clock::WallTime;

use super::Volumes;
use super::moves::{Incoming, failed, sync_dir};
use super::snapshots::entries;
use super::transfer::{Journal, Wire};

mod comparison;
pub mod lease;
mod pace;
mod returned;
mod source;

pub use super::transfer::Sent;
pub use comparison::Findings;
pub use pace::Lag;
pub use source::{Round, Source};

/// The directory of standbys, among the volumes.
pub(super) const STANDBY: &str = ".standby";

/// Let the calling thread copy ahead of the host's other work. Overload often precedes the loss of a host.
pub fn raise_priority() {
    if let Err(error) = crate::sys::raise_priority() {
        log::debug!(error:% = error; "a standby is copied at the usual priority");
    }
}

impl Volumes {
    fn standby_dir(&self, kind: &str) -> PathBuf {
        self.dir.join(STANDBY).join(kind)
    }

    fn damage_record(&self, volume: &VolumeName) -> PathBuf {
        self.standby_dir("damaged").join(volume.as_str())
    }

    /// The names in one of the directories of standbys.
    fn standby_entries(&self, kind: &str) -> Vec<String> {
        entries(&self.standby_dir(kind)).unwrap_or_default()
    }

    /// The standbys that have a copy here, each with the epoch and the time of its state if that is complete.
    pub fn standby_copies(&self) -> Vec<(String, Option<(u64, WallTime)>)> {
        let with_state = |id: String| (id.clone(), Journal::at(self.standby_dir("copies").join(id)).state());
        self.standby_entries("copies").into_iter().map(with_state).collect()
    }

    /// Lock the copy of a standby, ending the transfer that has it.
    pub fn standby_copy(&self, id: &str) -> Result<StandbyCopy<'_>, ApiError> {
        let key = AppId::parse(id).map_err(|error| ApiError::invalid("standby", error.rule))?;
        let dir = self.standby_dir("copies").join(id);
        Ok(StandbyCopy { volumes: self, lock: self.take_incoming(&key)?, journal: Journal::at(dir.clone()), dir })
    }
}

/// The locked copy of a standby on its target.
#[derive(Debug)]
pub struct StandbyCopy<'a> {
    volumes: &'a Volumes,
    lock: Incoming<'a>,
    journal: Journal,
    dir: PathBuf,
}

impl StandbyCopy<'_> {
    /// Use the directory that a move has left on this host as the start of a volume's copy.
    pub fn reuse(&self, volume: &VolumeName) -> Result<(), ApiError> {
        let stale = self.volumes.path(volume);
        if !stale.exists() {
            return Ok(());
        }
        self.journal.create().and_then(|()| self.journal.invalidate())?;
        let copy = self.journal.copy_dir().join(volume.as_str());
        disk::remove_tree(&copy).and_then(|()| fs::rename(&stale, &copy)).map_err(failed("reuse", &stale))?;
        sync_dir(&self.volumes.dir)
    }

    /// Receive copies of `epoch` until the source closes the connection.
    pub fn receive(&self, (stream, early): (UnixStream, Vec<u8>), epoch: u64, host: &HostId) -> Result<(), ApiError> {
        self.lock.attach(&stream);
        self.journal.create()?;
        let wire = Wire::new(stream, early)?.timeout(crate::limits::STANDBY_SILENCE_MAX)?;
        // The caller's thread may go on to serve other requests, and must not keep the priority.
        std::thread::scope(|scope| {
            let receive = || {
                raise_priority();
                self.journal.receive(wire, epoch, host)
            };
            let thread = os::thread::scoped(scope, "standby-copy", receive).map_err(failed("receive", &self.dir))?;
            Ok(thread.join().expect("a panic aborts")?)
        })
    }

    /// Make the last committed state of `epoch` this host's volumes. An interrupted call can be repeated.
    pub fn install(&self, epoch: u64, volumes: &[VolumeName]) -> Result<(), ApiError> {
        if !self.journal.seal(epoch)? {
            return Err(Fault::StandbyBehind.error("the standby has no complete copy"));
        }
        for volume in volumes {
            let copy = self.journal.copy_dir().join(volume.as_str());
            if copy.exists() {
                fs::rename(&copy, self.volumes.path(volume)).map_err(failed("install", &copy))?;
            }
        }
        sync_dir(&self.volumes.dir)
    }

    /// Remove it.
    pub fn remove(&self) -> Result<(), ApiError> {
        self.journal.invalidate()?;
        disk::remove_tree(&self.dir).map_err(failed("remove", &self.dir))
    }

    /// Fail if a directory with content is where a promotion would put the volume.
    pub fn check_place(&self, volume: &VolumeName, host: &HostId) -> Result<(), ApiError> {
        let path = self.volumes.path(volume);
        if fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some()) {
            let text = format!(
                "{host} has a directory {} that is not the current volume; remove or rename it there",
                path.display()
            );
            return Err(ApiError::new(Code::ObjectExists, text));
        }
        Ok(())
    }
}
