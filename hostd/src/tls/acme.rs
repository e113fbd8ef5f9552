//! Runs the ACME client on this host, with the keyring, the host's CA bundles and the operator's DNS hook.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::acme::AcmeSettings;
use containerd_lite::secrets::{ring, ring_file};
use os::file::Durability;
use os::signal::Shutdown;
use rpc::Client;
use store_client::StoreClient;

use crate::config::Config;

/// The hook's file name, in the directory of the configuration. The hook runs as root, so no API may set its path.
const DNS_HOOK: &str = "acme-dns-hook";

/// Time for the first controller to come up.
const CONTROLLER_WAIT: Duration = Duration::from_secs(10);

struct Keys {
    config: Config,
    store: StoreClient,
}

impl acme::Seals for Keys {
    fn seal(&self, owner: &str, text: &str) -> Option<String> {
        crate::keyring::seal_for(&self.config, &self.store, owner, text).ok()
    }

    fn open(&self, owner: &str, text: &str) -> Option<String> {
        ring(&ring_file(&self.config.data_dir)).ok()?.open(owner, text).ok()
    }
}

/// Orders certificates until `shutdown`, while ACME is enabled and no other host is doing so.
pub(crate) fn order(config: &Config, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let options = acme::Options {
        store: store.clone(),
        host: config.host.clone(),
        run_dir: config.run_dir.clone(),
        seals: Box::new(Keys { config: config.clone(), store: store.clone() }),
        dns_hook: std::path::absolute(config.file.with_file_name(DNS_HOOK))?,
    };
    let until = shutdown.clone();
    os::thread::spawn("acme", move || acme::run(&options, &until))?;
    Ok(())
}

/// The settings that `slipway init --acme` leaves for the first controller.
fn initial_file(config: &Config) -> PathBuf {
    config.data_dir.join("acme-initial.json")
}

/// Saves the settings with which the next daemon enables automatic certificates.
pub fn set_initial(config: &Config, settings: &AcmeSettings) -> Result<()> {
    Ok(os::file::replace(&initial_file(config), &serde_json::to_vec(settings)?, 0o600, Durability::Synced)?)
}

/// Sends the saved settings to the controller. This happens once, so that a later `slipway acme off` is not undone.
pub fn apply_initial(config: &Config) -> Result<()> {
    let file = initial_file(config);
    let Some(text) = os::file::read_if_exists(&file)? else { return Ok(()) };
    let settings = serde_json::from_slice(&text).with_context(|| format!("read {}", file.display()))?;
    let controller = Client::service(&config.run_dir, api::controller::SERVICE).patience(CONTROLLER_WAIT);
    let _ = controller.header(api::controller::BY, format!("root@{}", config.host)).call(
        &api::controller::ACME_SET,
        &[],
        &settings,
    )?;
    os::file::remove_if_exists(&file)?;
    Ok(os::file::sync_dir(&config.data_dir)?)
}
