//! Samples the host's health and publishes it in the presence record. [`crate::core::host_health`] makes the decisions.
//!
//! A job that fails to start never counts against the host, because its image or settings may be the cause. It only triggers
//! a self-test. The presence record is overwritten in place, which a store member with a full disk still accepts.

pub(crate) mod sampler;

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use data_dir::disk;
use host_api::blobs::BlobClient;
use host_api::cell::{PRESENCE, Presence};
use host_types::HostId;
use host_types::network::Probe;
use net::Network;
use store_client::{LeaseId, StoreClient, StoreError};

use crate::core::host_health::{HostHealth, SelfTest};
use crate::options::Options;

/// Timeout of a write of the presence record. The next sample repeats it.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// The health of this host. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Health(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    host: HostId,
    data_dir: PathBuf,
    run_dir: PathBuf,
    net: Option<Network>,
    store: StoreClient,
    state: Mutex<HostHealth>,
    /// The record in the store, and its lease. Held during a write, so that the latest state is written last.
    published: Mutex<Option<(Presence, LeaseId)>>,
}

impl Health {
    pub(crate) fn new(options: &Options) -> Health {
        let health = Health(Arc::new(Shared {
            host: options.host.clone(),
            data_dir: options.data_dir.clone(),
            run_dir: options.run_dir.clone(),
            net: options.net.clone(),
            store: options.store.clone().retry_timeout(STORE_TIMEOUT),
            state: Mutex::default(),
            published: Mutex::default(),
        }));
        health.sample_disk();
        health
    }

    fn state(&self) -> MutexGuard<'_, HostHealth> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Write the presence record under a new lease.
    pub(crate) fn announce(&self, run: u64, lease: LeaseId) -> Result<(), StoreError> {
        let mut published = self.0.published.lock().unwrap_or_else(PoisonError::into_inner);
        let presence = Presence {
            host: self.0.host.clone(),
            run,
            unfit: self.state().unfit(),
            has_previews: true,
            has_failover: true,
            has_users: true,
            has_comparisons: true,
        };
        PRESENCE.put(&self.0.store, &[self.0.host.as_str()], &presence, Some(lease))?;
        *published = Some((presence, lease));
        Ok(())
    }

    /// Rewrite the presence record if the host's fitness has changed.
    fn publish(&self) {
        let mut published = self.0.published.lock().unwrap_or_else(PoisonError::into_inner);
        let unfit = self.state().unfit();
        let Some((presence, lease)) = published.as_mut().filter(|(presence, _)| presence.unfit != unfit) else {
            return;
        };
        let next = Presence { unfit, ..presence.clone() };
        if let Err(error) = PRESENCE.put(&self.0.store, &[self.0.host.as_str()], &next, Some(*lease)) {
            log::debug!(error:% = os::text::chain(&error); "cannot publish the host's health; retrying");
            return;
        }
        match &next.unfit {
            Some(reason) => log::warn!(reason:% = reason; "this host is unfit for new jobs"),
            None => log::info!("this host is fit for new jobs again"),
        }
        *presence = next;
    }

    fn sample_disk(&self) {
        if let Ok(disk) = disk::sample(&self.0.data_dir) {
            self.state().observe_disk(os::clock::now(), disk);
        }
    }

    /// The warnings for the host's status. `purge` describes an early purge of the trash.
    pub(crate) fn warnings(&self, purge: Option<String>) -> Vec<String> {
        self.sample_disk();
        self.state().warnings(&self.0.data_dir.to_string_lossy(), purge)
    }

    pub(crate) fn set_isolated(&self, is_isolated: bool) {
        self.state().set_isolated(is_isolated);
    }

    pub(crate) fn probed(&self, probes: &[Probe]) {
        self.state().probed(probes);
    }

    /// Find out whether the host is the cause of a failed start. The result is published before the failure is reported, so that
    /// the job's replacement goes elsewhere.
    pub(crate) fn check(&self, test: SelfTest) {
        let result = self.run(test);
        self.state().tested(test, result);
        self.sample_disk();
        self.publish();
    }

    fn run(&self, test: SelfTest) -> Result<(), String> {
        match test {
            SelfTest::Storage => ["jobs", "layers"].into_iter().try_for_each(|name| {
                let dir = self.0.data_dir.join(name);
                write_in(&dir).map_err(|error| format!("{}: {error}", dir.display()))
            }),
            SelfTest::Network => {
                let attached = self.0.net.as_ref().map(Network::probe_listener).transpose();
                attached.map(drop).map_err(|error| os::text::chain(&error))
            }
            SelfTest::Blobs => {
                BlobClient::service(&self.0.run_dir).status().map(drop).map_err(|error| os::text::chain(&error))
            }
        }
    }
}

/// Write to a file without a name, so that nothing can be left behind.
fn write_in(dir: &Path) -> io::Result<()> {
    match File::options().write(true).custom_flags(libc::O_TMPFILE).mode(0o600).open(dir) {
        Ok(mut file) => file.write_all(b"test"),
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
        Err(error) => Err(error),
    }
}
