//! The files that let a host reach the others when it starts without a quorum: its private keys, and its last view of the store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use data_encoding::BASE64;
use net::PrivateKey;
use os::file::Durability;
use stdx::IntoTree as _;

use crate::config::Config;
use crate::core::encryption::{Keys, View};

fn view_file(config: &Config) -> PathBuf {
    config.data_dir.join("encryption.json")
}

/// Private keys in base64, by generation. They are written nowhere else.
fn key_file(config: &Config) -> PathBuf {
    config.data_dir.join("wireguard-keys.json")
}

fn read_keys(config: &Config) -> Result<Keys> {
    let Some(text) = os::file::read_if_exists(&key_file(config))? else { return Ok(Keys::new()) };
    let key = |text: String| Some(PrivateKey::new(BASE64.decode(text.as_bytes()).ok()?.try_into().ok()?));
    // The parser's error could quote a key.
    let texts: BTreeMap<u32, String> = serde_json::from_slice(&text).ok().context("it is not valid")?;
    texts.into_iter().map(|(generation, text)| Ok((generation, key(text).context("a key is not valid")?))).collect()
}

/// Reads both files. Lost keys are replaced, and a lost view is read from the store again.
pub(super) fn load(config: &Config) -> (View, Keys) {
    let damaged = |file: PathBuf, error: anyhow::Error| {
        log::warn!(file:% = file.display(), error:% = format!("{error:#}"); "damaged file ignored; it is written again");
    };
    let keys = read_keys(config).map_err(|error| damaged(key_file(config), error)).unwrap_or_default();
    let read = || -> Result<Option<View>> {
        Ok(os::file::read_if_exists(&view_file(config))?.map(|text| serde_json::from_slice(&text)).transpose()?)
    };
    let view = read().map_err(|error| damaged(view_file(config), error)).ok().flatten();
    (view.unwrap_or_else(|| View::without_file(&keys)), keys)
}

/// Writes the files that differ. A cluster that has never been encrypted has neither.
pub(super) fn save(config: &Config, view: &View, keys: &Keys) -> Result<()> {
    if view.state.step > 0 {
        replace(&view_file(config), &serde_json::to_vec(view)?)?;
    }
    if keys.is_empty() {
        return Ok(os::file::remove_if_exists(&key_file(config))?);
    }
    let texts = keys.iter().map(|(generation, key)| (generation, BASE64.encode(&key.bytes()))).into_map();
    replace(&key_file(config), &serde_json::to_vec(&texts)?)
}

fn replace(file: &Path, text: &[u8]) -> Result<()> {
    if os::file::read_if_exists(file)?.as_deref() != Some(text) {
        os::file::replace(file, text, 0o600, Durability::Synced)?;
    }
    Ok(())
}
