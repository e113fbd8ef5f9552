//! The environment of operations on one host.

use std::path::PathBuf;
use std::time::Duration;

use api::backup_tables::{self, OWNER, RESULTS, Settings};
use api::controller::{BackupDestination, BackupResults};
use api::keyring::Confidential;
use api::objects::LATEST;
use containerd_lite::Agent;
use containerd_lite::stack::StackOptions;
use rpc::Client;
use store_client::{Repeat, StoreClient, Txn};
use types::{ApiError, Code, Fault, HostId};

use crate::format::Identity;
use crate::restic::Repository;

pub(crate) type Result<T> = std::result::Result<T, ApiError>;

/// Time for a controller to come back, as after a restart of its host.
const CONTROLLER_WAIT: Duration = Duration::from_secs(30);

/// The services that backups need from the host daemon.
pub trait Host: Send + Sync + 'static {
    /// Encrypt a value for `owner`.
    ///
    /// # Errors
    /// If the keyring or the store is unavailable. The same applies to the other methods.
    fn seal(&self, owner: &str, text: &str) -> Result<String>;

    /// Decrypt such a value.
    fn open(&self, owner: &str, text: &str) -> Result<String>;

    /// The cluster's identity, with its keys decrypted.
    fn identity(&self) -> Result<Identity>;

    /// Turn on automatic certificates with the settings and accounts of an identity, unless the cluster has its own.
    fn adopt_acme(&self, identity: &Identity) -> Result<()>;
}

/// The configuration of [`run`](crate::run).
pub struct Options {
    /// This host's id.
    pub id: HostId,
    /// The host's data directory. Its subdirectory `backup` holds restic's cache and temporary files.
    pub data_dir: PathBuf,
    /// The directory of the platform's sockets.
    pub run_dir: PathBuf,
    /// The store.
    pub store: StoreClient,
    /// The host's agent, for its volumes.
    pub agent: Agent,
    /// The daemon.
    pub host: Box<dyn Host>,
}

/// A failure that may pass, such as an unreachable bucket.
pub(crate) fn transient(message: impl Into<String>) -> ApiError {
    ApiError { retryable: true, ..Fault::BackupFailed.error(message) }
}

/// Converts a lower layer's error, with the action that failed.
pub(crate) fn failed<E: std::error::Error>(action: &str) -> impl FnOnce(E) -> ApiError {
    move |error| transient(format!("{action}: {}", os::text::chain(&error)))
}

pub(crate) fn now_ms() -> u64 {
    os::clock::wall().unix_millis()
}

pub(crate) fn time(at_ms: u64) -> os::clock::WallTime {
    os::clock::WallTime::from_unix_millis(at_ms)
}

impl Options {
    /// The tag that orders the snapshots of a history, whatever the clocks of its hosts do.
    pub(crate) fn order_tag(&self) -> Result<String> {
        Ok(format!("revision={}", self.store.revision(api::backup_tables::SETTINGS.prefix())?))
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.data_dir.join("backup")
    }

    pub(crate) fn controller(&self) -> Client {
        Client::service(&self.run_dir, api::controller::SERVICE).patience(CONTROLLER_WAIT).timeout(None)
    }

    pub(crate) fn settings(&self) -> Result<Settings> {
        backup_tables::settings(&self.store)?
            .ok_or_else(|| ApiError::new(Code::PreconditionFailed, "scheduled backups are off"))
    }

    pub(crate) fn opened(&self, sealed: &BackupDestination) -> Result<BackupDestination> {
        let open = |text: &Confidential| self.host.open(OWNER, &text.0).map(Confidential);
        Ok(BackupDestination { url: open(&sealed.url)?, key: open(&sealed.key)?, ca: sealed.ca.clone() })
    }

    pub(crate) fn sealed(&self, plain: &BackupDestination) -> Result<BackupDestination> {
        let seal = |text: &Confidential| self.host.seal(OWNER, &text.0).map(Confidential);
        Ok(BackupDestination { url: seal(&plain.url)?, key: seal(&plain.key)?, ca: plain.ca.clone() })
    }

    pub(crate) fn repository(&self, sealed: &BackupDestination) -> Result<Repository> {
        self.open_repository(self.opened(sealed)?)
    }

    pub(crate) fn open_repository(&self, destination: BackupDestination) -> Result<Repository> {
        let generation = api::objects::stack_generation(&self.store)?;
        Repository::open(destination, &self.dir(), &StackOptions { generation, ..crate::layers::of_cluster(self) })
    }

    /// Commit a transaction that is guarded by the destination being that of `settings`. Results of another are worthless.
    pub(crate) fn commit_for(&self, settings: &Settings, txn: Txn) -> Result<bool> {
        let current =
            backup_tables::SETTINGS.get(&self.store, &[LATEST])?.filter(|row| row.value.shown == settings.shown);
        let row = current.ok_or_else(|| ApiError::new(Code::Conflict, "the destination of backups has changed"))?;
        let txn = txn.if_unchanged(&backup_tables::SETTINGS.key(&[LATEST]), row.revision);
        Ok(self.store.txn(txn, Repeat::Harmless)?.succeeded)
    }

    pub(crate) fn change_results(&self, settings: &Settings, change: impl Fn(&mut BackupResults)) -> Result<()> {
        loop {
            let row = RESULTS.get(&self.store, &[LATEST])?;
            let (revision, mut results) = row.map(|row| (row.revision, row.value)).unwrap_or_default();
            change(&mut results);
            let txn = Txn::new().if_unchanged(&RESULTS.key(&[LATEST]), revision);
            if self.commit_for(settings, RESULTS.put_in(txn, &[LATEST], &results))? {
                return Ok(());
            }
        }
    }
}

/// This cluster's history and its ancestors, for [`Catalog::find`](crate::core::catalog::Catalog::find).
pub(crate) fn past(settings: &Settings) -> Vec<(String, u64)> {
    [(settings.history.clone(), u64::MAX)].into_iter().chain(settings.ancestors.iter().cloned()).collect()
}
