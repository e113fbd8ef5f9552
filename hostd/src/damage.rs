//! Names the data that this host's blob store has found damaged, and could not repair from another host.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use api::blobs::{self, BlobClient};
use api::datastore::ARCHIVE;
use api::objects::{APPS, ARTIFACTS, REPOSITORIES};
use containerd_lite::Agent;
use os::signal::Shutdown;
use stdx::IntoTree as _;
use store_client::{StoreClient, StoreError};
use types::{Digest, Fault};

use crate::config::Config;

/// The name of the host's warning.
const CONDITION: &str = "blobs";

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between searches for the owners of the same blobs. Each reads whole tables.
const SEARCH_AGAIN: Duration = Duration::from_mins(1);

/// The kinds of data that the warning lists.
const NAMED_MAX: usize = 5;

/// Keep the warning up to date until `shutdown`.
pub(crate) fn follow(config: &Config, agent: &Agent, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let (run_dir, agent, store, shutdown) = (config.run_dir.clone(), agent.clone(), store.clone(), shutdown.clone());
    os::thread::spawn("damage", move || {
        let mut known = BTreeSet::new();
        let mut search_at = os::clock::now();
        while !shutdown.wait_for(os::clock::until_turn(CHECK_INTERVAL)) {
            let sockets = api::paths::sockets_here(&run_dir, blobs::SERVICE);
            let Some(status) = sockets.iter().find_map(|socket| BlobClient::socket(socket).status().ok()) else {
                continue;
            };
            let damaged = status.damaged.into_iter().into_set();
            if damaged == known && os::clock::now() < search_at {
                continue;
            }
            match owners(&store, &damaged) {
                Ok(owners) => {
                    agent.set_condition(CONDITION, warning(&owners));
                    known = damaged;
                    search_at = os::clock::now().after(SEARCH_AGAIN);
                }
                Err(error) => log::debug!(error:% = os::text::chain(&error); "damaged blobs not looked up; retrying"),
            }
        }
    })?;
    Ok(())
}

/// The data that needs these blobs. A blob that nothing refers to is no loss.
fn owners(store: &StoreClient, damaged: &BTreeSet<Digest>) -> Result<BTreeSet<String>, StoreError> {
    if damaged.is_empty() {
        return Ok(BTreeSet::new());
    }
    let name =
        |id: &str| Ok::<_, StoreError>(APPS.get(store, &[id])?.map_or(id.to_owned(), |row| row.value.name.to_string()));
    let mut owners = BTreeSet::new();
    for row in ARTIFACTS.scan(store) {
        let artifact = row?.value;
        if !artifact.layers.iter().any(|layer| damaged.contains(layer)) {
            continue;
        }
        let apps = artifact.apps.iter().map(|app| name(app.as_str())).collect::<Result<Vec<_>, _>>()?.join(", ");
        let users = if apps.is_empty() { String::new() } else { format!(" of {apps}") };
        owners.insert(format!("the build or image {:.8}{users} (deploy it again)", artifact.id.as_str()));
    }
    for row in REPOSITORIES.scan(store) {
        let row = row?;
        if row.value.packs.iter().any(|pack| damaged.contains(&pack.digest)) {
            owners.insert(format!("the git repository of {} (restore it from a backup)", name(&row.id)?));
        }
    }
    for row in ARCHIVE.scan(store) {
        let row = row?;
        if damaged.contains(&row.value) {
            let datastore = name(row.id.split('/').next().unwrap_or_default())?;
            owners.insert(format!("a part of the backups of datastore {datastore} (create a new backup)"));
        }
    }
    Ok(owners)
}

fn warning(owners: &BTreeSet<String>) -> Option<String> {
    let mut named = Vec::from_iter(owners.iter().take(NAMED_MAX).cloned());
    if named.is_empty() {
        return None;
    }
    if owners.len() > NAMED_MAX {
        named.push(format!("{} more", owners.len() - NAMED_MAX));
    }
    Some(Fault::CopyDamaged.stamp(&format!("no host that answers has an intact copy of {}", named.join(", "))))
}
