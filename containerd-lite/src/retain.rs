//! Retention of the directories of ended jobs and of the volumes of deleted apps.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use data_dir::disk;
use data_dir::jobdir::{self, JobDir};
use host_api::cell::{CLAIMS, VOLUMES};
use host_types::{AppId, HostId, JobId, VolumeName};
use stdx::IntoTree as _;
use store_client::{StoreClient, StoreError};
use volumes::Volumes;

use crate::core::spare::Ran;
use crate::limits::{ENDED_AGE, ENDED_MAX, ENDED_PER_APP};

/// The release jobs that have a directory, which show the layers that apps use or recently used.
pub(crate) fn ran(jobs: &Path) -> Vec<Ran> {
    let claims =
        jobdir::all(jobs).unwrap_or_default().into_iter().filter_map(|id| JobDir::of(jobs, &id).claim().ok()?);
    let of_releases = claims.filter(|claim| claim.spec.release.is_some());
    of_releases
        .map(|claim| Ran { app: claim.spec.app, placed_ms: claim.created_ms, layers: claim.spec.layers })
        .collect()
}

/// Remove the directories of unclaimed jobs beyond the per-app, total and age limits. Their logs move to the archive.
/// A job whose files are still kept does not count.
pub(crate) fn ended_jobs(jobs: &Path, live: &BTreeSet<JobId>, now_ms: u64) {
    let Ok(ids) = jobdir::all(jobs) else { return };
    let mut ended: Vec<(u64, AppId, JobId)> = ids
        .into_iter()
        .filter(|id| !live.contains(id))
        .filter_map(|id| {
            let dir = JobDir::of(jobs, &id);
            let state = dir.state().ok()??;
            let claim = dir.claim().ok()??;
            (state.forgotten && !dir.kept().exists()).then_some((state.ended_ms, claim.spec.app, id))
        })
        .collect();
    // The newest first.
    ended.sort_by(|a, b| b.cmp(a));
    let mut kept: BTreeMap<AppId, usize> = BTreeMap::new();
    let oldest = now_ms.saturating_sub(u64::try_from(ENDED_AGE.as_millis()).unwrap_or(u64::MAX));
    for (place, (ended_ms, app, id)) in ended.into_iter().enumerate() {
        let of_app = kept.entry(app).or_default();
        *of_app += 1;
        let is_old = ended_ms != 0 && ended_ms < oldest;
        if *of_app <= ENDED_PER_APP && place < ENDED_MAX && !is_old {
            continue;
        }
        let dir = JobDir::of(jobs, &id);
        if let Err(error) = logs::Logs::of_job_dir(dir.path()).archive(&id) {
            log::warn!(job:% = id, error:% = error; "cannot keep the log of an ended job");
        }
        if let Err(error) = disk::remove_tree(dir.path()) {
            log::warn!(job:% = id, error:% = error; "directory of an ended job not removed");
        }
    }
}

/// Remove this host's volumes that are marked for deletion, deferring those `used` by jobs. The record is deleted last,
/// so that an interrupted removal is repeated.
pub(crate) fn unwanted_volumes(
    store: &StoreClient,
    host: &HostId,
    volumes: &Volumes,
    used: &BTreeSet<VolumeName>,
) -> Result<(), StoreError> {
    let rows = VOLUMES.select(store, |row| (row.value.unwanted && row.value.host == *host).then_some(row))?;
    if rows.is_empty() {
        return Ok(());
    }
    // Read after the volume list: no new claim can use a marked volume, and this read finds older claims that the host
    // has not received yet.
    let (claims, _) = CLAIMS.list(store, &[host.as_str()])?;
    let claimed: BTreeSet<&VolumeName> =
        claims.iter().flat_map(|row| row.value.spec.volumes.iter().map(|mount| &mount.volume)).into_set();
    for name in rows.iter().filter_map(|row| VolumeName::parse(&row.id).ok()) {
        if used.contains(&name) || claimed.contains(&name) {
            continue;
        }
        if let Err(error) = volumes.remove_snapshots(&name) {
            log::warn!(error:% = os::text::chain(&error); "cannot remove the snapshots of a deleted app");
            continue;
        }
        match volumes.remove(&name, &|| Ok(())) {
            Ok(_) => drop(VOLUMES.delete(store, &[name.as_str()])?),
            Err(error) => log::warn!(error:% = os::text::chain(&error); "cannot remove the volume of a deleted app"),
        }
    }
    Ok(())
}
