//! This host's part in ordering certificates: it lends its key ring, its authorities and the operator's hook.

use std::path::PathBuf;

use anyhow::Result;
use api::store::StoreClient;
use containerd_lite::CA_BUNDLES;
use containerd_lite::secrets::{ring, ring_file};
use os::signal::Shutdown;

use crate::config::Config;

/// Beside the configuration. It runs as root, so no API may name it.
const DNS_HOOK: &str = "acme-dns-hook";

struct Keys {
    config: Config,
    store: StoreClient,
}

impl acme::Seals for Keys {
    fn seal(&self, owner: &str, text: &str) -> Option<String> {
        super::ring::seal_for(&self.config, &self.store, owner, text).ok()
    }

    fn open(&self, owner: &str, text: &str) -> Option<String> {
        ring(&ring_file(&self.config.data_dir)).ok()?.open(owner, text).ok()
    }
}

/// Until `shutdown`, whenever it is turned on and no other host does it.
pub(super) fn order(config: &Config, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let options = acme::Options {
        store: store.clone(),
        host: config.host.clone(),
        seals: Box::new(Keys { config: config.clone(), store: store.clone() }),
        bundles: CA_BUNDLES.iter().map(PathBuf::from).collect(),
        dns_hook: std::path::absolute(config.file.with_file_name(DNS_HOOK))?,
    };
    let until = shutdown.clone();
    os::thread::spawn("acme", move || acme::run(&options, &until))?;
    Ok(())
}
