//! The constraints that volumes put on their jobs.

use alloc::format;
use alloc::string::String;

use host_types::Fault;
use host_types::cell::{engine_without_log, lost_mount_message, split_volumes_message};
use host_types::job::{JobSpec, VolumeMount};

use crate::cell::{Availability, ClaimEntry, HostIx};
use crate::draft::Draft;

/// The reason why a volume keeps a job from being placed on any host, if one does.
pub(crate) fn blockage(draft: &Draft<'_>, spec: &JobSpec) -> Option<String> {
    let mounts = || spec.volumes.iter().filter(|mount| !mount.each_host);
    if let Some(reason) = mounts().find_map(|mount| blockage_of(draft, spec, mount)) {
        return Some(reason);
    }
    let mut homes =
        mounts().filter_map(|mount| Some((mount.volume.within(&spec.app), draft.volume_home(&mount.volume)?)));
    let first = homes.next()?;
    let other = homes.find(|(_, host)| *host != first.1)?;
    Some(Fault::VolumeElsewhere.stamp(&split_volumes_message(first, other)))
}

fn blockage_of(draft: &Draft<'_>, spec: &JobSpec, mount: &VolumeMount) -> Option<String> {
    let home = draft.cell.volume(&mount.volume)?;
    if home.held.is_some() {
        return home.held.clone();
    }
    let host = &home.host;
    let entry = draft.cell.host_ix(host).map(|ix| draft.cell.host(ix)).filter(|entry| entry.record.is_some());
    let (fault, fate) = match entry.map(|entry| entry.availability(draft.now)) {
        None => (Fault::VolumeMissing, format!("was on {host}, which was removed from the cluster")),
        Some(_) if home.missing => (Fault::VolumeMissing, format!("has lost its directory on {host}")),
        Some(Availability::Doubtful { .. } | Availability::Lost) => (
            Fault::VolumeElsewhere,
            format!("is on {host}, which is unreachable, and its jobs start when {host} returns"),
        ),
        Some(Availability::Open | Availability::Draining) => return None,
    };
    let name = mount.volume.within(&spec.app);
    if fault == Fault::VolumeElsewhere && engine_without_log(spec).is_some() {
        let next = format!(
            "if it is lost for good, `slipway host remove {host} --force` gives its data up for that of another member, or else the latest backup"
        );
        return Some(fault.stamp(&format!("volume {name} {fate}; {next}")));
    }
    Some(fault.stamp(&lost_mount_message(spec, name, &fate)))
}

/// The reason why one of a claim's volumes is held, if one is.
pub(crate) fn hold_on(draft: &Draft<'_>, claim: &ClaimEntry) -> Option<String> {
    claim.volumes().iter().find_map(|volume| draft.cell.volume(volume)?.held.clone())
}

/// Whether a volume ties the job to `host`. Such a job runs on a draining host until the volume has moved.
pub(crate) fn pins(draft: &Draft<'_>, spec: &JobSpec, host: HostIx) -> bool {
    let host = &draft.cell.host(host).id;
    spec.volumes.iter().any(|mount| !mount.each_host && draft.volume_home(&mount.volume) == Some(host))
}
