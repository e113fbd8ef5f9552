//! Gives other hosts a copy of the blobs and stack layers of a host that is leaving.
//!
//! Blob stores replicate in the background and stack layers are copied on demand. Neither is enough when hosts are
//! replaced in quick succession.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use api::blobs::{self, BlobClient};
use api::host::{STACK_FILES, STACK_LAYER};
use api::objects::ARTIFACTS;
use api::paths;
use rpc::client::Body;
use rpc::{CallError, Client};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::{ApiError, Digest, Fault, HostId};

use crate::config::Config;

/// The copies of a blob that must exist without the leaving host, so that the blob survives one more loss.
const COPIES_WANTED: usize = 2;

/// Timeout for the blob store of another host to respond; it may have just joined.
const STORE_WAIT: Duration = Duration::from_secs(30);

/// Timeout for a host to fetch a stack layer.
const LAYER_WAIT: Duration = Duration::from_secs(600);

/// The blob store of a host with the digests of its blobs, if it responds.
fn blob_store(config: &Config, host: &HostId) -> Option<(BlobClient, BTreeSet<Digest>)> {
    let run_dir = &config.run_dir;
    let sockets = if *host == config.host {
        let entries = std::fs::read_dir(paths::service_dir(run_dir, blobs::SERVICE)).ok()?;
        let elsewhere = paths::service_anywhere(run_dir, blobs::SERVICE);
        entries.flatten().map(|entry| entry.path()).filter(|path| *path != elsewhere).collect()
    } else {
        vec![paths::service_socket_at(run_dir, blobs::SERVICE, host)]
    };
    sockets.iter().find_map(|socket| list(socket).ok())
}

fn list(socket: &Path) -> Result<(BlobClient, BTreeSet<Digest>), CallError> {
    let client = BlobClient::socket(socket).here();
    let mut digests = BTreeSet::new();
    let mut after = None;
    loop {
        let page = client.list(after.as_ref())?;
        digests.extend(page.blobs.into_iter().map(|blob| blob.digest));
        after = page.next;
        if after.is_none() {
            return Ok((client, digests));
        }
    }
}

/// Copy the blobs of `host` that too few of `others` have. A draining host has no blob store, and has done this before.
pub(super) fn spread_blobs(config: &Config, host: &HostId, others: &[HostId]) -> Result<()> {
    let Some((source, digests)) = blob_store(config, host).filter(|(_, digests)| !digests.is_empty()) else {
        return Ok(());
    };
    let responding = || {
        let stores: Vec<_> = others.iter().filter_map(|other| blob_store(config, other)).collect();
        Some(stores).filter(|stores| !stores.is_empty())
    };
    let stores = os::clock::wait_for(STORE_WAIT, responding).unwrap_or_default();
    for digest in &digests {
        let mut copies = stores.iter().filter(|(_, has)| has.contains(digest)).count();
        let mut reason = "no other blob store responds".to_owned();
        for (store, _) in stores.iter().filter(|(_, has)| !has.contains(digest)) {
            if copies >= COPIES_WANTED {
                break;
            }
            match source.get(digest).and_then(|mut content| store.put(digest, &mut content)) {
                // A blob that was deleted meanwhile needs no copy.
                Err(error) if !error.is_not_found() => reason = os::text::chain(&error),
                _ => copies += 1,
            }
        }
        if copies == 0 {
            let error =
                Fault::Unavailable.error(format!("{host} has the only copy of blob {}: {reason}", digest.short()));
            return Err(error.hint("`slipway status` shows the other hosts and their disks").into());
        }
    }
    Ok(())
}

/// Have one of `others` fetch each stack layer that a release needs and that only `host` has.
pub fn spread_stack(
    config: &Config,
    store: &StoreClient,
    host: &HostId,
    others: &[HostId],
    report: impl Fn(&str),
) -> Result<()> {
    let client = |host: &HostId| Client::socket(&paths::host_socket_of(&config.run_dir, host));
    // The response is dropped unread.
    let has = |host: &HostId, digest: &Digest| {
        client(host).request(&STACK_FILES.method, &STACK_FILES.fill(&[digest.as_str()]), &[], Body::None).is_ok()
    };
    let artifacts = ARTIFACTS.select(store, |row| row.value.image.is_none().then_some(row.value.layers))?;
    let layers: BTreeSet<Digest> = artifacts.into_iter().flatten().into_set();
    for digest in layers.iter().filter(|digest| has(host, digest) && !others.iter().any(|other| has(other, digest))) {
        report(&format!("copying the stack layer {}, which only {host} has", digest.short()));
        let mut result = Err(Fault::NoOtherHost.error("no other host takes jobs"));
        for other in others {
            result = result.or_else(|_| {
                let fetched = client(other).timeout(Some(LAYER_WAIT)).call(&STACK_LAYER, &[digest.as_str()], &());
                fetched.map(drop).map_err(ApiError::from)
            });
        }
        result.map_err(|error| {
            let text = format!("{host} has the only copy of the stack layer {}: {}", digest.short(), error.message);
            Fault::LayerFailed.error(text).hint("`slipway status` shows the other hosts and their disks")
        })?;
    }
    Ok(())
}
