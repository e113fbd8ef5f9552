//! Reserves a volume that starts with the files of a job.

use api::cell::VOLUMES;
use api::controller::NewAppVolume;
use api::host::{STRAY_DATA, Volume, VolumeProgress};
use store_client::{Repeat, Txn};
use types::app::App;
use types::cell::{JobPath, VolumeHome};
use types::process::normal_path;
use types::{ApiError, Code, VolumeName};

use crate::records::cluster::hosts;
use crate::records::jobs;
use crate::records::state::Controller;

/// Record the volume on the job's host, which copies the files when a job first mounts it.
pub(super) fn reserve(
    controller: &Controller,
    app: &App,
    volume: &VolumeName,
    new: &NewAppVolume,
) -> Result<VolumeProgress, ApiError> {
    let invalid = |why| ApiError::invalid("from_job", why);
    if !new.from.is_empty() || !new.host.is_empty() || new.replace {
        return Err(invalid("cannot be combined with a snapshot, a host or a replacement"));
    }
    let parts = new.from_job.split_once(':').filter(|(_, path)| path.starts_with('/') && normal_path(path) != "/");
    let (job, path) = parts.ok_or_else(|| invalid("must be JOB:/PATH, with a path below the root"))?;
    let job = jobs::find(controller, app, job)?;
    let host = job.host_id.clone().ok_or_else(|| invalid("names a job that has never run"))?;
    // A host of an earlier version keeps no files, and would create an empty volume.
    let probe = hosts::client(controller, &host).call(&STRAY_DATA, &[job.id.as_str()], &());
    if job.state == "up" && probe.is_err_and(|error| error.is_not_found()) {
        let error = ApiError::new(Code::Conflict, format!("host {host} is too old to copy a job's files"));
        return Err(error.hint("finish the upgrade of the cluster first"));
    }
    let home = VolumeHome {
        blank: true,
        copy_of: Some(JobPath { job: job.id, path: path.to_owned() }),
        ..VolumeHome::on(host.clone())
    };
    let (id, name) = ([volume.as_str()], volume.within(&app.id));
    let before = VOLUMES.get(&controller.store, &id)?;
    // A blank volume has no data, but may have snapshots on its host.
    let is_free = before.as_ref().is_none_or(|row| {
        row.value.blank && !row.value.unwanted && (row.value.host == host || row.value.copy_of.is_some())
    });
    let txn = Txn::new().if_unchanged(&VOLUMES.key(&id), before.map_or(0, |row| row.revision));
    if !is_free || !controller.store.txn(VOLUMES.put_in(txn, &id, &home), Repeat::Harmless)?.succeeded {
        let error =
            ApiError::new(Code::ObjectExists, format!("volume {name} exists, and only a new one gets a job's files"));
        return Err(error.hint("leave out --copy to mount it with the files that it has, or choose another name"));
    }
    Ok(VolumeProgress::Volume(Volume {
        previous: None,
        name: volume.clone(),
        app: None,
        jobs: Vec::new(),
        bytes: None,
        host: Some(host),
    }))
}
