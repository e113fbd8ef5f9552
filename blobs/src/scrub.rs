//! Finds damaged blobs that nobody reads, and replaces damaged blobs with the copies of other hosts.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use host_types::Digest;
use os::signal::Shutdown;

use crate::copies::Copies;
use crate::limits::{DAMAGED_LISTED_MAX, PAGE_MAX, SCRUB_BYTES_PER_S};
use crate::store::{Store, StoreBlobError, Verdict};

/// Interval between looks for newly damaged blobs.
const REPAIR_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between attempts to repair a blob that no host had.
const REPAIR_AGAIN: Duration = Duration::from_secs(30);

/// Read every blob at a bounded rate, once in each `period`, until `shutdown`.
pub(crate) fn scrub(store: &Store, period: Duration, shutdown: &Shutdown) {
    // A host that restarts often still gets to every blob.
    let mut after = Digest::parse(&format!("{:016x}{:048}", os::entropy::seed(), 0)).ok();
    let mut rest = period / 144;
    while !shutdown.wait_for(rest) {
        let began = os::clock::now();
        let is_partial = after.is_some();
        if let Err(error) = read_all(store, after.take(), shutdown) {
            log::warn!(error:% = os::text::chain(&error); "the scrub of blobs has stopped");
        }
        rest = if is_partial { Duration::ZERO } else { period.saturating_sub(os::clock::now().since(began)) };
    }
}

fn read_all(store: &Store, mut after: Option<Digest>, shutdown: &Shutdown) -> Result<(), StoreBlobError> {
    let mut pace =
        |bytes: usize| !shutdown.wait_for(Duration::from_micros(bytes as u64 * 1_000_000 / SCRUB_BYTES_PER_S));
    loop {
        let page = store.list(after.as_ref(), PAGE_MAX)?;
        for blob in &page.blobs {
            match store.verify(&blob.digest, Some(&mut pace)) {
                Ok(Verdict::Interrupted) => return Ok(()),
                Ok(_) => {}
                Err(error) => log::warn!(error:% = os::text::chain(&error); "a blob was not verified"),
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// The damaged blobs that the last attempt could not repair.
#[derive(Debug, Default)]
pub(crate) struct Unrepaired(Mutex<Vec<Digest>>);

impl Unrepaired {
    pub(crate) fn some(&self) -> Vec<Digest> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().take(DAMAGED_LISTED_MAX).cloned().collect()
    }

    /// Repair damaged blobs until `shutdown`.
    pub(crate) fn repair(&self, store: &Store, copies: Option<&Copies>, shutdown: &Shutdown) {
        let mut again_at = os::clock::now();
        let mut left = Vec::new();
        while !shutdown.wait_for(os::clock::until_turn(REPAIR_CHECK_INTERVAL)) {
            let damaged = store.damaged();
            if damaged == left && os::clock::now() < again_at {
                continue;
            }
            let tried = std::mem::replace(&mut left, damaged);
            left.retain(|digest| tried.contains(digest) || !store.take_back(digest));
            left.retain(|digest| !copies.is_some_and(|copies| copies.fetch(store, digest)));
            again_at = os::clock::now().after(REPAIR_AGAIN);
            self.0.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&left);
        }
    }
}
