//! A member's environment: its options, directories and credentials.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::keyring::Confidential;
use os::file::Durability;
use rpc::Client;
use types::datastore::MemberId;

use crate::archive::ArchiveLocation;
use crate::error::{Error, Result, Tried as _};
use crate::limits::RESERVE_BYTES;

/// The startup options of a member's job.
#[derive(Clone, Debug)]
pub struct Options {
    /// The member's slot number.
    pub seat: u8,
    /// The socket of the host's member API.
    pub member_api: PathBuf,
    /// Its volume.
    pub volume: PathBuf,
    /// An in-memory directory for sockets, settings and keys, which stays writable when the disk is full.
    pub memory: PathBuf,
    /// The job's memory limit in bytes.
    pub memory_bytes: u64,
    /// The secret from which all passwords are derived.
    pub secret: Confidential,
    /// Its archive.
    pub archive: ArchiveLocation,
    /// The archive of the datastore that this one was forked from.
    pub parent: ArchiveLocation,
}

/// The member's environment, as an appliance sees it. Clones share the flag that marks an order as superseded.
#[derive(Clone, Debug)]
pub struct Site {
    /// The startup options of a member's job.
    pub options: Arc<Options>,
    /// The member's identity. Tools do not know it.
    pub(crate) member: MemberId,
    pub(crate) superseded: Arc<AtomicBool>,
    was_full: Arc<AtomicBool>,
    /// See [`Site::wait_for`].
    awaited: Arc<Mutex<Option<&'static str>>>,
}

impl Site {
    pub(crate) fn new(options: &Arc<Options>) -> Site {
        Site {
            options: Arc::clone(options),
            member: MemberId::default(),
            superseded: Arc::default(),
            was_full: Arc::default(),
            awaited: Arc::default(),
        }
    }

    pub(crate) fn of_member(self, member: MemberId) -> Site {
        Site { member, ..self }
    }

    /// The directory of the live database.
    #[must_use]
    pub fn database(&self) -> PathBuf {
        self.options.volume.join("current/database")
    }

    /// The member's key and certificate, in PEM.
    #[must_use]
    pub fn certificate(&self) -> PathBuf {
        self.options.memory.join("member.pem")
    }

    /// The files that hold the last error of log shipping and of the base backup.
    pub(crate) fn failure_files(&self) -> [PathBuf; 2] {
        ["log.trouble", "backup.trouble"].map(|name| self.options.memory.join(name))
    }

    /// Take the named lock, which is exclusive within the job.
    pub(crate) fn lock(&self, what: &str) -> Result<File> {
        let file = File::create(self.options.memory.join(format!("{what}.lock")));
        file.and_then(|file| file.lock().map(|()| file)).tried("take a lock")
    }

    /// The same, or `None` if the lock is taken.
    pub(crate) fn try_lock(&self, what: &str) -> Result<Option<File>> {
        let file = File::create(self.options.memory.join(format!("{what}.lock"))).tried("take a lock")?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error).tried("take a lock"),
        }
    }

    /// The password of a user.
    #[must_use]
    pub fn password(&self, user: &str) -> String {
        api::datastore::password(&self.options.secret.0, user)
    }

    /// The users and passwords that apps may use.
    #[must_use]
    pub fn logins(&self, view: &types::datastore::View) -> Vec<(String, String)> {
        view.wanted.logins.iter().map(|number| api::datastore::login(&self.options.secret.0, *number)).collect()
    }

    /// Fail if a newer order has superseded the current one.
    ///
    /// # Errors
    /// [`Error::Superseded`].
    pub fn go_on(&self) -> Result<()> {
        if self.superseded.load(Ordering::SeqCst) { Err(Error::Superseded) } else { Ok(()) }
    }

    /// Poll `is_ready` until it returns true, without a timeout. The interval starts short and stays within a tenth of
    /// the elapsed time.
    ///
    /// # Errors
    /// Those of `is_ready`, and of [`Site::go_on`].
    pub fn wait(&self, mut is_ready: impl FnMut() -> Result<bool>) -> Result<()> {
        let start = os::clock::now();
        while !is_ready()? {
            self.go_on()?;
            os::clock::pause(
                (os::clock::now().since(start) / 10).clamp(Duration::from_millis(2), Duration::from_millis(200)),
            );
        }
        Ok(())
    }

    /// As [`Site::wait`], for work that can take long. The member's report names it meanwhile.
    pub(crate) fn wait_for(&self, work: &'static str, is_ready: impl FnMut() -> Result<bool>) -> Result<()> {
        let set = |work| *self.awaited.lock().unwrap_or_else(PoisonError::into_inner) = work;
        set(Some(work));
        let outcome = self.wait(is_ready);
        set(None);
        outcome
    }

    /// The work that [`Site::wait_for`] waits for now.
    pub(crate) fn awaited(&self) -> Option<&'static str> {
        *self.awaited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Free and total bytes of the volume's disk.
    #[must_use]
    pub fn disk_space(&self) -> (u64, u64) {
        let disk = nix::sys::statvfs::statvfs(&self.options.volume);
        disk.map_or((0, 0), |disk| {
            (disk.blocks_available() * disk.fragment_size(), disk.blocks() * disk.fragment_size())
        })
    }

    /// Whether that disk is nearly full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let more = if self.was_full.load(Ordering::SeqCst) { RESERVE_BYTES / 2 } else { 0 };
        let is_full = self.disk_space().0 < RESERVE_BYTES + more;
        self.was_full.store(is_full, Ordering::SeqCst);
        is_full
    }

    pub(crate) fn need_space(&self, bytes: u64) -> Result<()> {
        if self.disk_space().0 < bytes + RESERVE_BYTES { Err(Error::NoSpace(bytes + RESERVE_BYTES)) } else { Ok(()) }
    }

    pub(crate) fn member_api(&self) -> Client {
        Client::socket(&self.options.member_api)
    }
}

/// Write a settings file, and return whether its content changed.
pub(crate) fn write(path: &Path, text: &str) -> Result<bool> {
    let is_new = os::file::read_if_exists(path)?.is_none_or(|old| old != text.as_bytes());
    if is_new {
        os::file::replace(path, text.as_bytes(), 0o600, Durability::Atomic)?;
    }
    Ok(is_new)
}
