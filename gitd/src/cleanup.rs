//! Removes the leftovers of an earlier receiver, and evicts unused packs from the cache.

use std::cmp::Reverse;
use std::fs;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;
use std::time::Duration;

use builder::error::failed;
use builder::spool;
use os::clock::WallTime;
use os::signal::Shutdown;
use types::{ApiError, JobId};

use crate::limits::{CACHED_AGE_MAX, CACHED_BYTES_MAX};
use crate::options::Options;

const EVERY: Duration = Duration::from_secs(60);

/// Creates this job's empty directories, and starts to evict packs. Runs before the first session.
pub(crate) fn start(options: &Options, shutdown: &Shutdown) -> Result<(), ApiError> {
    // The content of an earlier run was not synced.
    for (directory, mode) in [(options.spool(), 0o711), (options.packs(), 0o700)] {
        let _ = fs::remove_dir_all(&directory);
        fs::DirBuilder::new().recursive(true).mode(mode).create(&directory).map_err(failed("empty the cache"))?;
    }
    let (packs, shutdown) = (options.packs(), shutdown.clone());
    let tidy = move || {
        while !shutdown.wait_for(EVERY) {
            evict(&packs, CACHED_BYTES_MAX.min(spool::free_bytes(&packs).unwrap_or(0)), os::clock::wall());
        }
    };
    os::thread::spawn("tidy", tidy).map(drop).map_err(failed("start a thread"))
}

/// Removes the files of all other receivers, except those of the `running` ones.
pub(crate) fn remove_all_but(options: &Options, running: &[&JobId]) {
    for own in [options.spool(), options.packs()] {
        let entries = own.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
        for path in entries.map(|entry| entry.path()) {
            if path != own && !running.iter().any(|job| path.ends_with(job.as_str())) {
                // The next receiver tries again.
                let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
            }
        }
    }
}

/// Keeps the most recently used packs. A session hard-links the packs that it uses, which updates their ctime and outlasts eviction.
fn evict(packs: &Path, mut free: u64, now: WallTime) {
    let entries = fs::read_dir(packs).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries.filter_map(|entry| Some((entry.metadata().ok()?, entry.path()))).collect();
    files.sort_by_key(|(meta, _)| Reverse(meta.ctime()));
    for (meta, path) in files {
        let is_fresh = now.since(WallTime::from_unix_millis(meta.ctime().unsigned_abs() * 1_000)) < CACHED_AGE_MAX;
        match free.checked_sub(meta.len()).filter(|_| is_fresh) {
            Some(left) => free = left,
            // A failed removal is retried in the next pass.
            None => drop(fs::remove_file(path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packs_go_when_they_are_too_many_or_too_old() {
        let (dir, now) = (testkit::TempDir::new("packs"), os::clock::wall());
        ["a", "b", "c"].iter().for_each(|name| fs::write(dir.path().join(name), [0; 10]).unwrap());
        for (free, now, left) in
            [(30, now, 3), (25, now, 2), (30, WallTime::from_unix_millis(now.unix_millis() * 2), 0)]
        {
            evict(dir.path(), free, now);
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), left);
        }
    }
}
