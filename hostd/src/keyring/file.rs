//! The keyring's file, and sealing for the daemon's own use.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use api::keyring::{Confidential, KeyRecord, RING, RING_ID};
use containerd_lite::secrets::{ring, ring_file};
use os::file::Durability;
use stdx::IntoTree as _;
use store_client::StoreClient;
use trust::{Key, Keyring};

use crate::config::Config;
use crate::core::keyring::CLUSTER_OWNER;

/// The keys in the form in which a joining host receives them.
pub(crate) fn text(config: &Config) -> Result<Confidential> {
    Ok(Confidential(ring(&ring_file(&config.data_dir))?.text()))
}

/// Creates a first key if there is none. It exists before the store does, so that the first secrets are stored sealed.
pub(crate) fn ensure(config: &Config) -> Result<()> {
    let path = ring_file(&config.data_dir);
    let mut own = ring(&path)?;
    if own.keys().is_empty() {
        own.add(&[Key::new(os::clock::wall())]);
        save(&path, &own)?;
    }
    Ok(())
}

/// Seals one of the cluster's own private keys. The text stays plain if this host has no key.
pub(crate) fn seal(config: &Config, store: &StoreClient, text: &str) -> Result<String> {
    seal_for(config, store, CLUSTER_OWNER, text)
}

/// Like [`seal`], for any owner.
pub(crate) fn seal_for(config: &Config, store: &StoreClient, owner: &str, text: &str) -> Result<String> {
    let own = ring(&ring_file(&config.data_dir))?;
    let active = RING.get(store, &[RING_ID])?.map(|row| row.value.seals).filter(|key| !key.is_empty());
    match active.or_else(|| own.keys().last().map(|key| key.id().to_owned())) {
        Some(key) => Ok(own.seal(&key, owner, text)?),
        None => Ok(text.to_owned()),
    }
}

/// Opens one of the cluster's own private keys.
pub(crate) fn open(config: &Config, text: &str) -> Result<String> {
    open_for(config, CLUSTER_OWNER, text)
}

/// Like [`open`], for any owner.
pub(crate) fn open_for(config: &Config, owner: &str, text: &str) -> Result<String> {
    Ok(ring(&ring_file(&config.data_dir))?.open(owner, text)?)
}

/// The ids of this host's keys.
pub(crate) fn ids(config: &Config) -> Result<Vec<String>> {
    Ok(ring(&ring_file(&config.data_dir))?.keys().iter().map(|key| key.id().to_owned()).collect())
}

/// Saves the keys that this host received when it joined. A cluster of an older version sends none.
pub fn begin(config: &Config, text: &Confidential) -> Result<()> {
    if text.0.is_empty() {
        return Ok(());
    }
    save(&ring_file(&config.data_dir), &text.0.parse()?)
}

pub(super) fn save(path: &Path, ring: &Keyring) -> Result<()> {
    static WRITER: Mutex<()> = Mutex::new(());
    let _writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
    os::file::make_dir(path.parent().unwrap_or(path), 0o700)?;
    // A copy that a power failure left behind would preserve keys that a rotation removes.
    os::file::remove_unfinished(path)?;
    Ok(os::file::replace(path, ring.text().as_bytes(), 0o600, Durability::Synced)?)
}

pub(super) fn key_ids(ring: &Keyring) -> BTreeSet<String> {
    ring.keys().iter().map(|key| key.id().to_owned()).into_set()
}

/// A key without its secret.
pub(super) fn key_record(key: &Key) -> KeyRecord {
    KeyRecord { id: key.id().to_owned(), created_ms: key.created_ms() }
}
