//! Replication of blobs across hosts, so that losing one host loses no blob.
//!
//! Every host runs a blob store. Rendezvous hashing of the digest and the host names selects a blob's replicas, so
//! placement is not recorded anywhere. An upload is acknowledged once a second host has it. A read that misses locally
//! is forwarded to the other hosts. When hosts join or leave, blobs are copied to their new replicas.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use host_api::blobs::{Blob, BlobClient, Listing, SERVICE};
use host_api::paths::services_at;
use host_types::{ApiError, Code, Digest, HostId};
use os::signal::Shutdown;
use rpc::client::{CallError, Response};

use crate::limits::{COPIES, COPY_WAIT, PAGE_MAX, RETRY_PAUSE};
use crate::store::Store;

/// Interval between checks for hosts that joined or left.
const HOST_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between full replication scans while the set of hosts is unchanged.
const COUNT_EVERY: Duration = Duration::from_secs(3_600);

/// The blob stores of other hosts.
#[derive(Clone, Debug)]
pub struct Copies {
    /// The directory of the platform's sockets.
    pub run_dir: PathBuf,
    /// This host.
    pub host: HostId,
    /// Whether an upload has fewer copies than it should.
    is_short: Arc<AtomicBool>,
}

impl Copies {
    /// The replication client for the blob store on `host`.
    #[must_use]
    pub fn new(run_dir: &Path, host: HostId) -> Copies {
        Copies { run_dir: run_dir.to_path_buf(), host, is_short: Arc::default() }
    }

    /// The other hosts' stores, with the blob's replicas first, and the number of those replicas.
    fn others(&self, digest: &Digest) -> (Vec<(HostId, BlobClient)>, usize) {
        let others = services_at(&self.run_dir, SERVICE);
        let mut ranked: Vec<(u64, HostId, BlobClient)> =
            others.into_iter().map(|(host, socket)| (rank(digest, &host), host, here(&socket))).collect();
        ranked.sort_by_key(|(rank, ..)| std::cmp::Reverse(*rank));
        let own = rank(digest, &self.host);
        let before_us = ranked.iter().take(COPIES).filter(|(rank, ..)| *rank > own).count();
        let replicas = if before_us < COPIES { COPIES - 1 } else { COPIES };
        let replicas = replicas.min(ranked.len());
        (ranked.into_iter().map(|(_, host, client)| (host, client)).collect(), replicas)
    }

    /// Copy a local blob to its replicas. One copy is enough to acknowledge an upload, because the blob then survives
    /// the loss of a host. [`Copies::maintain`] retries failed copies within seconds.
    pub(crate) fn spread(&self, store: &Store, digest: &Digest) -> Result<(), ApiError> {
        let deadline = os::clock::now().after(COPY_WAIT);
        let mut pause = RETRY_PAUSE;
        loop {
            match self.spread_once(store, digest) {
                Err(_) if os::clock::now().after(pause) < deadline => os::clock::pause(pause),
                outcome => return outcome,
            }
            pause *= 2;
        }
    }

    fn spread_once(&self, store: &Store, digest: &Digest) -> Result<(), ApiError> {
        let (others, replicas) = self.others(digest);
        let mut last = None;
        let mut done = 0;
        for (host, client) in &others {
            if done >= replicas {
                return Ok(());
            }
            match copy(store, client, digest) {
                Ok(()) => done += 1,
                Err(error) => {
                    log::warn!(host:% = host, error:% = os::text::chain(&error); "blob not copied");
                    self.is_short.store(true, Ordering::SeqCst);
                    last = Some(error);
                }
            }
        }
        match last {
            Some(error) if done == 0 => {
                let text =
                    format!("the content is on one host only, because copying it to another host failed: {error}");
                Err(ApiError::retryable(Code::Unavailable, text))
            }
            _ => Ok(()),
        }
    }

    /// Download a blob from another host.
    pub(crate) fn open(&self, digest: &Digest) -> Option<(Response, Blob)> {
        self.others(digest).0.iter().find_map(|(_, client)| {
            let blob = client.stat(digest).ok()??;
            Some((client.get(digest).ok()?, blob))
        })
    }

    /// Store a good copy of a blob from another host. Returns whether one had it.
    pub(crate) fn fetch(&self, store: &Store, digest: &Digest) -> bool {
        for (host, client) in self.others(digest).0 {
            if client.get(digest).is_ok_and(|mut content| store.put(digest, None, &mut content).is_ok()) {
                log::info!(blob:% = digest, from:% = host; "a damaged blob was repaired");
                return true;
            }
        }
        false
    }

    /// The metadata of a blob on another host.
    pub(crate) fn stat(&self, digest: &Digest) -> Option<Blob> {
        self.others(digest).0.iter().find_map(|(_, client)| client.stat(digest).ok()?)
    }

    /// Remove a blob from all other hosts. Returns `None` if no host had it, otherwise whether any host removed it.
    pub(crate) fn remove(&self, digest: &Digest, older_than_ms: Option<u64>) -> Option<bool> {
        let others = self.others(digest).0;
        let removed = others.iter().filter_map(|(_, client)| {
            let has_it = client.stat(digest).ok()?.is_some();
            // A host without it may have set a damaged copy aside.
            let is_removed = client.delete(digest, older_than_ms).ok()?;
            has_it.then_some(is_removed)
        });
        removed.reduce(|one, other| one | other)
    }

    /// Merge the other hosts' listings into a page of the local one.
    pub(crate) fn list(&self, own: Listing, after: Option<&Digest>, limit: usize) -> Listing {
        let mut blobs: std::collections::BTreeMap<Digest, Blob> = std::collections::BTreeMap::new();
        let pages =
            services_at(&self.run_dir, SERVICE).into_iter().filter_map(|(_, socket)| here(&socket).list(after).ok());
        // Entries past the end of the shortest page may be incomplete.
        let mut end: Option<Digest> = None;
        for page in std::iter::once(own).chain(pages) {
            if let Some(next) = page.next {
                end = Some(end.map_or(next.clone(), |end| end.min(next)));
            }
            for blob in page.blobs {
                let known = blobs.entry(blob.digest.clone()).or_insert_with(|| blob.clone());
                known.stored_ms = known.stored_ms.max(blob.stored_ms);
            }
        }
        let mut blobs: Vec<Blob> = blobs.into_values().collect();
        blobs.retain(|blob| end.as_ref().is_none_or(|end| blob.digest <= *end));
        if blobs.len() > limit {
            blobs.truncate(limit);
            end = blobs.last().map(|blob| blob.digest.clone());
        }
        Listing { blobs, next: end }
    }

    /// Keep every blob on its replicas until `shutdown`.
    pub(crate) fn maintain(&self, store: &Store, shutdown: &Shutdown) {
        let mut counted: Option<(Vec<HostId>, stdx::Instant)> = None;
        while !shutdown.wait_for(os::clock::until_turn(HOST_CHECK_INTERVAL)) {
            let hosts: Vec<HostId> = services_at(&self.run_dir, SERVICE).into_iter().map(|(host, _)| host).collect();
            let now = os::clock::now();
            if self.is_short.swap(false, Ordering::SeqCst) {
                counted = None;
            }
            if counted.as_ref().is_some_and(|(known, at)| *known == hosts && now.since(*at) < COUNT_EVERY) {
                continue;
            }
            if self.count(store, shutdown) {
                counted = Some((hosts, now));
            }
        }
    }

    /// Create missing copies. Returns whether all blobs are fully replicated.
    fn count(&self, store: &Store, shutdown: &Shutdown) -> bool {
        let (mut after, mut is_whole, mut made) = (None, true, 0_u64);
        // A full host would refuse every missing blob, in each scan until it has space again.
        let mut full = std::collections::BTreeSet::new();
        while !shutdown.asked() {
            let page = match store.list(after.as_ref(), PAGE_MAX) {
                Ok(page) => page,
                Err(error) => {
                    log::warn!(error:% = os::text::chain(&error); "replication scan failed to list blobs");
                    return false;
                }
            };
            for blob in &page.blobs {
                let (others, replicas) = self.others(&blob.digest);
                for (host, client) in others.iter().take(replicas) {
                    if full.contains(host) {
                        continue;
                    }
                    let copied = match client.stat(&blob.digest) {
                        Ok(None) => copy(store, client, &blob.digest).map(|()| made += 1),
                        found => found.map(drop),
                    };
                    is_whole &= copied.is_ok();
                    if matches!(copied, Err(CallError::Refused(error)) if error.code == Code::DiskFull) {
                        full.insert(host.clone());
                    }
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        if made > 0 {
            log::info!(made; "copied blobs to other hosts");
        }
        is_whole
    }
}

/// A client whose requests the store does not forward to other hosts.
fn here(socket: &std::path::Path) -> BlobClient {
    BlobClient::socket(socket).here()
}

fn copy(store: &Store, client: &BlobClient, digest: &Digest) -> Result<(), CallError> {
    if client.touch(digest)? {
        return Ok(());
    }
    // If the blob was removed in the meantime, it needs no copy.
    let Some((mut file, _)) = store.open_blob(digest).map_err(ApiError::from)? else { return Ok(()) };
    let copied = client.put(digest, &mut file).map(drop);
    if copied.as_ref().is_err_and(|error| error.code() == Some(Code::Validation)) {
        store.verify(digest, None).map_err(ApiError::from)?;
    }
    copied
}

/// The rendezvous hash of a blob and a host. The highest ranks are the blob's replicas.
fn rank(digest: &Digest, host: &HostId) -> u64 {
    stdx::hash(digest.as_str().bytes().chain(host.as_str().bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_are_shared_out_evenly_and_stay_when_a_host_goes() {
        let hosts: Vec<HostId> = (1..=5).map(|n| HostId::parse(&format!("host{n}")).unwrap()).collect();
        let replicas = |digest: &Digest, hosts: &[HostId]| {
            let mut ranked = hosts.to_vec();
            ranked.sort_by_key(|host| std::cmp::Reverse(rank(digest, host)));
            ranked.truncate(COPIES);
            ranked
        };
        let mut kept = std::collections::BTreeMap::<HostId, u32>::new();
        for n in 0..2_000 {
            let digest = Digest::parse(&format!("{n:064x}")).unwrap();
            let all = replicas(&digest, &hosts);
            let fewer = replicas(&digest, &hosts[1..]);
            assert!(all.iter().filter(|host| **host != hosts[0]).all(|host| fewer.contains(host)));
            all.into_iter().for_each(|host| *kept.entry(host).or_default() += 1);
        }
        let fair = 2_000 * u32::try_from(COPIES).unwrap() / 5;
        assert!(kept.values().all(|count| count.abs_diff(fair) < fair / 5), "{kept:?}");
    }
}
