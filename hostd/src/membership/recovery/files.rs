//! The files of a recovery in the data directory, and the order in which they change.
//!
//! ```text
//! store.partial/      the new store while it is written; never used
//! store.next/         the complete new store with its list of recoveries; its existence commits the recovery
//! recoveries.json     the recoveries that this host has survived
//! store.old-ID/       the replaced store, named after the cluster id of its successor
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use os::file::Durability;

use crate::config::Config;
use crate::core::membership::recovery::Recovery;
use crate::membership::members;

const PARTIAL: &str = "store.partial";
const NEXT: &str = "store.next";
const RECOVERIES: &str = "recoveries.json";

/// The directory of the store's member.
pub(crate) fn store(config: &Config) -> PathBuf {
    config.data_dir.join("store")
}

/// The directory of the store that the latest recovery has replaced, while it exists.
pub fn old_store(config: &Config) -> Option<PathBuf> {
    recoveries(config).last().map(|recovery| old_path(config, recovery)).filter(|path| path.exists())
}

fn old_path(config: &Config, recovery: &Recovery) -> PathBuf {
    config.data_dir.join(format!("store.old-{:016x}", recovery.to))
}

/// The recoveries that this host has survived, oldest first. A damaged list does not keep the host from starting.
pub(crate) fn recoveries(config: &Config) -> Vec<Recovery> {
    let read = || match os::file::read_if_exists(&config.data_dir.join(RECOVERIES))? {
        Some(text) => anyhow::Ok(serde_json::from_slice(&text)?),
        None => Ok(Vec::new()),
    };
    read().unwrap_or_else(|error| {
        log::warn!(file = RECOVERIES, error:% = format!("{error:#}"); "unreadable file ignored");
        Vec::new()
    })
}

/// Whether a recovery is committed but not finished.
pub(super) fn is_unfinished(config: &Config) -> bool {
    config.data_dir.join(NEXT).exists()
}

/// Replaces the store with the directory that `write` creates. The last of `recoveries` is the one in progress.
pub(super) fn replace_store(
    config: &Config,
    recoveries: &[Recovery],
    write: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let partial = config.data_dir.join(PARTIAL);
    if partial.exists() {
        fs::remove_dir_all(&partial).with_context(|| format!("remove {}", partial.display()))?;
    }
    let written = write(&partial).and_then(|()| {
        let text = serde_json::to_vec(recoveries)?;
        Ok(os::file::replace(&partial.join(RECOVERIES), &text, 0o600, Durability::Synced)?)
    });
    // On a full disk the old store needs the space.
    written.inspect_err(|_| drop(fs::remove_dir_all(&partial))).context("write the new store")?;
    rename(config, &partial, &config.data_dir.join(NEXT))?;
    finish(config)
}

/// Completes a committed recovery, if there is one. Every step can be repeated. Call it with the data directory locked.
pub(super) fn finish(config: &Config) -> Result<()> {
    let next = config.data_dir.join(NEXT);
    if !next.exists() {
        return Ok(());
    }
    if next.join(RECOVERIES).exists() {
        rename(config, &next.join(RECOVERIES), &config.data_dir.join(RECOVERIES))?;
    }
    let recovery = recoveries(config).pop().with_context(|| format!("{} has no {RECOVERIES}", next.display()))?;
    // The daemon admits the hosts of this cache until it has read the store.
    members::retain(config, &recovery.kept)?;
    if store(config).exists() {
        rename(config, &store(config), &old_path(config, &recovery))?;
    }
    rename(config, &next, &store(config))
}

fn rename(config: &Config, from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).with_context(|| format!("rename {} to {}", from.display(), to.display()))?;
    Ok(os::file::sync_dir(&config.data_dir)?)
}

#[cfg(test)]
mod tests {
    use types::HostId;

    use super::*;
    use crate::config::Raw;

    #[test]
    fn recovery_that_was_killed_after_any_step_is_finished_and_keeps_the_old_store() {
        for steps in 0..=4 {
            let dir = testkit::TempDir::new("recovery");
            let path = |name: &str| dir.path().join(name);
            let raw = Raw { host: Some("own".to_owned()), data_dir: Some(dir.path().into()), ..Raw::default() };
            let config = raw.complete().check(&path("host.json")).unwrap();
            let roster = ["own", "lost"].map(|name| (HostId::parse(name).unwrap(), String::new()));
            members::begin(&config, roster.into()).unwrap();
            let by = config.host.clone();
            let all = [Recovery { from: 1, to: 2, kept: [by.clone()].into(), by, at_ms: 0, lost: [].into() }];
            let write = |dir: &Path, text: &str| fs::create_dir(dir).and_then(|()| fs::write(dir.join("data"), text));
            write(&path("store"), "old").unwrap();
            write(&path(PARTIAL), "new").unwrap();
            fs::write(path(PARTIAL).join(RECOVERIES), serde_json::to_vec(&all).unwrap()).unwrap();
            let renames = [
                (path(PARTIAL), path(NEXT)),
                (path(NEXT).join(RECOVERIES), path(RECOVERIES)),
                (path("store"), old_path(&config, &all[0])),
            ];
            renames.iter().take(steps).for_each(|(from, to)| fs::rename(from, to).unwrap());
            for _ in 0..=steps / 4 {
                finish(&config).unwrap();
            }
            let data = |dir: PathBuf| fs::read_to_string(dir.join("data")).unwrap();
            if steps == 0 {
                assert_eq!((data(store(&config)), recoveries(&config)), ("old".to_owned(), Vec::new()));
                replace_store(&config, &all, |dir| Ok(write(dir, "new")?)).unwrap();
            }
            assert_eq!([data(store(&config)), data(old_store(&config).unwrap())], ["new", "old"], "{steps}");
            assert_eq!(members::last_known(&config).unwrap(), all[0].kept, "{steps}");
            assert!(recoveries(&config) == all && !is_unfinished(&config), "{steps}");
        }
    }
}
