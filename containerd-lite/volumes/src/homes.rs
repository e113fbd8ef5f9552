//! The store's records of this host's volumes, which distinguish a new volume from one that has lost its directory.

use std::path::PathBuf;

use host_api::cell::{CLAIMS, VOLUMES};
use host_types::cell::{VolumeHome, engine_without_log, lost_mount_message, lost_volume_message};
use host_types::host::Claim;
use host_types::job::{JobSpec, PlatformAccess, VolumeMount};
use host_types::{ApiError, Code, Fault, HostId, VolumeName};
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn};

use super::Volumes;

/// Attempts at changing a record that others change concurrently.
const TRIES_MAX: u32 = 8;

/// Replace a record unless it has changed since it was read. Returns whether it was replaced.
pub fn replace(store: &StoreClient, row: &Row<VolumeHome>, home: &VolumeHome) -> Result<bool, ApiError> {
    let txn = Txn::new().if_unchanged(&VOLUMES.key(&[&row.id]), row.revision);
    Ok(store.txn(VOLUMES.put_in(txn, &[&row.id], home), Repeat::Harmless)?.succeeded)
}

/// Change the record of a volume if it names `host`. Returns the previous record if it does.
pub fn update(
    store: &StoreClient,
    host: &HostId,
    volume: &VolumeName,
    change: impl Fn(&mut VolumeHome),
) -> Result<Option<VolumeHome>, ApiError> {
    for _ in 0..TRIES_MAX {
        let Some(row) = VOLUMES.get(store, &[volume.as_str()])?.filter(|row| row.value.host == *host) else {
            return Ok(None);
        };
        let mut home = row.value.clone();
        change(&mut home);
        if replace(store, &row, &home)? {
            return Ok(Some(row.value));
        }
    }
    Err(ApiError::retryable(Code::Conflict, format!("the record of volume {volume} keeps changing")))
}

/// Record that a volume has a directory.
pub fn set_present(home: &mut VolumeHome) {
    home.blank = false;
    home.missing = false;
    home.copy_of = None;
}

/// The error for a volume that has lost its directory. `name` is its name within its app.
pub fn missing(name: &str, host: &HostId) -> ApiError {
    Fault::VolumeMissing.error(lost_volume_message(name, &format!("has lost its directory on {host}")))
}

impl Volumes {
    /// The directory to mount in a run of a job. It is created only if the volume has never had one, or if its content
    /// can be rebuilt: a cache, a per-host volume, or the slot of a member that has a log.
    pub fn for_job(
        &self,
        store: &StoreClient,
        (claim, run): (&Claim, u32),
        mount: &VolumeMount,
    ) -> Result<PathBuf, ApiError> {
        let spec = &claim.spec;
        let volume = &mount.volume;
        let ensure = || {
            let path = self.ensure(volume, spec.uid, spec.gid);
            path.map_err(|error| ApiError::new(Code::StartFailed, os::text::chain(&error)))
        };
        let is_rebuilt = spec.platform == PlatformAccess::MemberApi && engine_without_log(spec).is_none();
        // These cases need no store, so that jobs restart while it has no quorum.
        if self.path(volume).is_dir() || mount.each_host || is_rebuilt {
            return ensure();
        }
        let row = VOLUMES.get(store, &[volume.as_str()])?;
        let Some(row) = row.filter(|row| !row.value.is_disposable(&row.id)) else { return ensure() };
        let name = volume.within(&spec.app);
        if row.value.host != claim.host {
            return Err(Fault::VolumeElsewhere.error(format!("volume {name} is on {}", row.value.host)));
        }
        if let Some(reason) = &row.value.held {
            return Err(ApiError::retryable(Code::Conflict, reason.as_str()));
        }
        if row.value.blank || (run == 1 && was_placed_with(store, &row, claim)?) || is_new_member(store, spec)? {
            let path = ensure()?;
            update(store, &claim.host, volume, set_present)?;
            return Ok(path);
        }
        // Another job may have created it after the first check.
        if self.path(volume).is_dir() {
            return ensure();
        }
        log::error!(volume:% = volume, path:% = self.path(volume).display(); "the directory of a volume is missing");
        let fate = format!("has lost its directory on {}", claim.host);
        let error = Fault::VolumeMissing.error(lost_mount_message(spec, name, &fate));
        let is_recorded = replace(store, &row, &VolumeHome { missing: true, ..row.value.clone() })?;
        Err(ApiError { retryable: !is_recorded, ..error })
    }
}

/// Whether a job is a datastore's member that has no data yet, or whose data other members have. A controller of an earlier version does not mark its volume as blank.
fn is_new_member(store: &StoreClient, spec: &JobSpec) -> Result<bool, ApiError> {
    if spec.platform != PlatformAccess::MemberApi {
        return Ok(false);
    }
    let state = host_api::datastore::view(store, spec.app.as_str())?.and_then(|view| view.state);
    let slot = host_api::datastore::slot_of(&spec.process_type);
    Ok(state.is_none_or(|state| state.source.is_some() || !state.singleton || Some(state.primary.seat) != slot))
}

/// Whether the record was created together with the claim. A scheduler of an earlier version does not mark a new
/// volume as blank.
fn was_placed_with(store: &StoreClient, row: &Row<VolumeHome>, claim: &Claim) -> Result<bool, ApiError> {
    let stored = CLAIMS.get(store, &[claim.host.as_str(), claim.job.as_str()])?;
    Ok(stored.is_some_and(|stored| stored.created == row.revision))
}
