//! Purges the trash when this host's disk is nearly full, before any running app is stopped.
//!
//! [`crate::core::disk_pressure`] chooses the entry. The host marks its record as evicted, which rules out an undelete and
//! which a full store still accepts, and removes the local volumes itself. The controller then purges the rest.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use data_dir::disk;
use data_dir::inodes::Disk;
use host_api::cell::VOLUMES;
use host_types::cell::VolumeHome;
use host_types::{ApiError, VolumeName};
use stdx::IntoTree as _;
use store_client::{Repeat, StoreClient, Txn};

use crate::agent::Agent;
use crate::core::disk_pressure::{TrashUsage, trash_to_evict};
use crate::limits::{INODE_MONITOR_PERIOD, MONITOR_PERIOD};
use crate::retain;
use crate::trash::{Trash, TrashEntry};

/// Timeout of a store request. Without the store, the app that fills the disk must be stopped soon.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that the controller gets to delete an entry's blobs, before the next entry is evicted.
const BLOB_TIMEOUT: Duration = Duration::from_secs(6);

/// The result of an attempt to free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    /// Another attempt may follow at once.
    Progress,
    /// The next entry must wait until the disk is fuller. It still goes before any app.
    Deferred,
    /// No entry can be purged.
    Exhausted,
}

/// Start the thread. It reads the store only while free space is short.
pub(crate) fn start(agent: &Agent) -> io::Result<()> {
    let agent = agent.clone();
    let body = move || {
        let tools = &agent.shared.tools;
        let mut period = MONITOR_PERIOD;
        while !agent.shared.options.shutdown.wait_for(os::clock::until_turn(period)) {
            let is_exhausted = loop {
                if !is_short(&agent) {
                    break false;
                }
                match reclaim(&agent) {
                    Ok(Attempt::Progress) => {}
                    Ok(Attempt::Deferred) => break false,
                    Ok(Attempt::Exhausted) => break true,
                    Err(error) => {
                        log::debug!(error:% = error; "cannot purge the trash");
                        break true;
                    }
                }
            };
            tools.reclaimer.set_exhausted(is_exhausted);
            // An eviction waits for this thread, and inodes can run out within one period.
            let is_urgent = !is_exhausted && disk::inodes(&tools.jobs).is_ok_and(|inodes| inodes.is_low());
            period = if is_urgent && !is_short(&agent) { INODE_MONITOR_PERIOD } else { MONITOR_PERIOD };
        }
    };
    os::thread::spawn("reclaim", body).map(drop)
}

fn is_short(agent: &Agent) -> bool {
    disk::sample(&agent.shared.tools.jobs).is_ok_and(Disk::needs_trash)
}

/// Remove the volumes that are already purged, and evict one entry if that is not enough.
fn reclaim(agent: &Agent) -> Result<Attempt, ApiError> {
    let options = &agent.shared.options;
    let tools = &agent.shared.tools;
    let store = options.store.clone().retry_timeout(STORE_TIMEOUT);
    if crate::stray::remove_kept(&store, &tools.jobs, true) {
        return Ok(Attempt::Progress);
    }
    let jobs = agent.jobs()?;
    let used: BTreeSet<VolumeName> =
        jobs.iter().flat_map(|job| &job.claim.spec.volumes).map(|mount| mount.volume.clone()).into_set();
    retain::unwanted_volumes(&store, &options.host, &tools.volumes, &used)?;
    if !is_short(agent) {
        return Ok(Attempt::Progress);
    }
    let Some(trash) = options.trash else { return Ok(Attempt::Exhausted) };
    let entries = trash.entries(&store)?;
    // Volumes on a disk of their own free nothing here.
    let is_local = |name: &&VolumeName| disk::is_same(&tools.volumes.path(name), &tools.jobs);
    // A blob has one inode, so only a shortage of bytes is a reason to purge it.
    let lacks_bytes = disk::space(&tools.jobs).is_ok_and(crate::core::disk_pressure::DiskSpace::needs_trash);
    let stores_blobs =
        lacks_bytes && jobs.iter().any(|job| job.claim.spec.app_name.as_str() == host_api::blobs::SERVICE);
    let usage = |entry: &TrashEntry| TrashUsage {
        deleted_ms: entry.deleted_ms,
        volumes: entry.volumes.len(),
        local_volumes: entry.volumes.iter().filter(is_local).count(),
        has_local_blobs: stores_blobs && entry.has_blobs,
    };
    let Some(entry) = trash_to_evict(entries.iter().map(|entry| (entry, usage(entry)))) else {
        return Ok(Attempt::Exhausted);
    };
    if disk::sample(&tools.jobs).is_ok_and(|disk| is_deferred(usage(entry), disk)) {
        return Ok(Attempt::Deferred);
    }
    tools.reclaimer.set_exhausted(false);
    if evict(agent, &store, trash, entry)? && usage(entry).local_volumes == 0 {
        let _ = os::clock::wait_for(BLOB_TIMEOUT, || (!is_short(agent)).then_some(()));
    }
    // Its jobs may still be stopping. The next entry must not go while this one is about to free its space.
    let is_released = !entry.volumes.iter().any(|name| used.contains(name)) || await_release(agent, entry);
    Ok(if is_released { Attempt::Progress } else { Attempt::Exhausted })
}

/// Whether an entry must stay. One that would lose volumes elsewhere to free only blobs here stays until the disk
/// is so full that apps can be stopped.
fn is_deferred(usage: TrashUsage, disk: Disk) -> bool {
    usage.local_volumes == 0 && usage.volumes > 0 && !disk.is_nearly_full()
}

/// Mark an entry as evicted, and its volumes for deletion. Returns false if the entry has changed since it was read.
fn evict(agent: &Agent, store: &StoreClient, trash: &dyn Trash, entry: &TrashEntry) -> Result<bool, ApiError> {
    if !trash.evict(store, entry, &agent.shared.options.host)? {
        return Ok(false);
    }
    log::warn!(entry:% = entry.name, id:% = entry.id; "the disk is nearly full; purging an entry of the trash early");
    agent.shared.tools.reclaimer.record(entry.name.clone());
    for volume in &entry.volumes {
        let id = [volume.as_str()];
        if let Some(home) = VOLUMES.get(store, &id)?.filter(|home| !home.value.unwanted) {
            let txn = Txn::new().if_unchanged(&VOLUMES.key(&id), home.revision);
            store.txn(VOLUMES.put_in(txn, &id, &VolumeHome { unwanted: true, ..home.value }), Repeat::Harmless)?;
        }
    }
    Ok(true)
}

/// Wait briefly until no job uses the volumes of an entry. Returns whether none does.
fn await_release(agent: &Agent, entry: &TrashEntry) -> bool {
    let is_released = || {
        let jobs = agent.jobs().ok()?;
        let mut mounts = jobs.iter().flat_map(|job| &job.claim.spec.volumes);
        (!mounts.any(|mount| entry.volumes.contains(&mount.volume))).then_some(())
    };
    os::clock::wait_for(BLOB_TIMEOUT * 2, is_released).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::disk_pressure::DiskSpace;

    #[test]
    fn volumes_elsewhere_are_deferred_until_apps_can_be_stopped() {
        let usage =
            |volumes, local_volumes| TrashUsage { deleted_ms: 0, volumes, local_volumes, has_local_blobs: true };
        let spaces = (0..10_000).map(|megabytes| DiskSpace { free: megabytes << 20, all: 100 << 30 });
        let mut deferrals = 0;
        for space in spaces.map(|space| Disk { space, ..Disk::default() }).filter(|disk| disk.needs_trash()) {
            assert!(!is_deferred(usage(0, 0), space) && !is_deferred(usage(2, 1), space));
            assert_ne!(is_deferred(usage(1, 0), space), space.is_nearly_full());
            deferrals += u32::from(is_deferred(usage(1, 0), space));
        }
        assert!(deferrals > 0);
    }
}
