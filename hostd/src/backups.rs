//! Runs scheduled backups on this host, with its keyring and the cluster's identity.

use backup::Identity;
use containerd_lite::Agent;
use os::signal::Shutdown;
use store_client::StoreClient;
use types::{ApiError, Fault};

use crate::config::Config;
use crate::{identity, keyring};

struct Daemon {
    config: Config,
    store: StoreClient,
}

fn unavailable(error: anyhow::Error) -> ApiError {
    ApiError { retryable: true, ..Fault::Unavailable.error(format!("{error:#}")) }
}

impl backup::Host for Daemon {
    fn seal(&self, owner: &str, text: &str) -> Result<String, ApiError> {
        keyring::seal_for(&self.config, &self.store, owner, text).map_err(unavailable)
    }

    fn open(&self, owner: &str, text: &str) -> Result<String, ApiError> {
        keyring::open_for(&self.config, owner, text).map_err(unavailable)
    }

    fn identity(&self) -> Result<Identity, ApiError> {
        identity::current(&self.config, &self.store).map_err(unavailable)
    }

    fn adopt_acme(&self, identity: &Identity) -> Result<(), ApiError> {
        identity::adopt_acme(&self.config, &self.store, identity).map_err(unavailable)
    }
}

pub(crate) fn start(config: &Config, agent: &Agent, store: &StoreClient, shutdown: &Shutdown) -> std::io::Result<()> {
    let options = backup::Options {
        id: config.host.clone(),
        data_dir: config.data_dir.clone(),
        run_dir: config.run_dir.clone(),
        store: store.clone(),
        agent: agent.clone(),
        host: Box::new(Daemon { config: config.clone(), store: store.clone() }),
    };
    backup::run(options, shutdown)
}
