//! The rules for volumes that several services mount: they share a host, and a writer exits before its successor starts.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{App, ProcessSpec, ProcessVolume};
use types::{ApiError, Code, Fault, VolumeName};

use super::state::{Cluster, Member, ONE_SHOT};
use super::target::Target;

/// The targets of the services that run their images.
pub(super) type Targets<'a> = BTreeMap<&'a str, Target>;

/// The full names of the named volumes that a process type mounts.
#[must_use]
pub fn mounted(app: &App, spec: &ProcessSpec) -> BTreeSet<VolumeName> {
    spec.volumes.iter().filter_map(|volume| full_name(Some(app), spec, volume)).into_set()
}

/// A service without an app has no volumes of its own yet.
fn full_name(app: Option<&App>, spec: &ProcessSpec, volume: &ProcessVolume) -> Option<VolumeName> {
    let name = volume.name.as_ref().filter(|_| !volume.each_host)?;
    match spec.container.as_ref().and_then(|container| container.volume_owners.get(name)) {
        Some(owner) => VolumeName::of_app(owner, name).ok(),
        None => VolumeName::of_app(&app?.id, app?.volume_for(name)).ok(),
    }
}

/// A volume, and the directory of it that a service mounts, with a final `/`. That is empty for the whole volume.
type Part = (VolumeName, String);

fn overlaps((volume, path): &Part, (other, other_path): &Part) -> bool {
    volume == other && (path.starts_with(other_path) || other_path.starts_with(path))
}

fn written(member: Option<&Member>, spec: &ProcessSpec) -> BTreeSet<Part> {
    let is_written = |volume: &&ProcessVolume| {
        spec.container.as_ref().is_none_or(|container| !container.read_only.contains(&volume.path))
    };
    let app = member.map(|member| &member.app);
    let part = |volume: &ProcessVolume| {
        let subpath = spec.container.as_ref().and_then(|container| container.subpaths.get(&volume.path));
        Some((full_name(app, spec, volume)?, subpath.map(|path| format!("{path}/")).unwrap_or_default()))
    };
    spec.volumes.iter().filter(is_written).filter_map(part).into_set()
}

fn written_now(member: &Member) -> BTreeSet<Part> {
    member.process().map(|(_, spec)| written(Some(member), spec)).unwrap_or_default()
}

/// The volumes that the current release of a service writes to.
pub(super) fn written_volumes(member: &Member) -> BTreeSet<VolumeName> {
    written_now(member).into_iter().map(|(volume, _)| volume).into_set()
}

/// A volume that `service` writes to and gives up, with the service that is about to start writing to it.
pub(super) fn successor<'a>(cluster: &Cluster, targets: &Targets<'a>, service: &str) -> Option<(VolumeName, &'a str)> {
    let member = cluster.members.get(service)?;
    let kept = targets.get(service).map(|target| written(Some(member), &target.spec)).unwrap_or_default();
    let given_up = &written_now(member) - &kept;
    let mut running = targets.iter().filter(|(_, target)| target.jobs > 0 || target.process_type.as_str() == ONE_SHOT);
    running.find_map(|(other, target)| {
        let member = cluster.members.get(*other);
        let shared = member.filter(|member| member.is_on() || member.has_completed()).map(written_now);
        let taken = &written(member, &target.spec) - &shared.unwrap_or_default();
        Some((taken.into_iter().find(|part| given_up.iter().any(|old| overlaps(part, old)))?.0, *other))
    })
}

/// The name of a volume within its app, and the name of that app.
pub(super) fn describe<'a>(cluster: &'a Cluster, volume: &'a VolumeName) -> (&'a str, &'a str) {
    let owner = cluster.members.values().map(|member| &member.app).find(|app| volume.is_of(&app.id));
    owner.map_or((volume.as_str(), ""), |app| (volume.within(&app.id), app.name.as_str()))
}

/// The error for an orphan that would write beside its successor.
pub(super) fn two_writers(orphan: &str, volume: &str, successor: &str) -> ApiError {
    let text = format!(
        "service {successor} would write to the volume {volume} while service {orphan}, which is not in the files, still does"
    );
    Fault::VolumeInUse.error(text).hint(format!("add --remove-orphans, which stops {orphan} first and keeps the data"))
}

/// The volumes that a chain of services ties to those of `service`, which must all be on one host. It is empty if the placement of the
/// first job settles that.
///
/// # Errors
/// If they are on several hosts.
pub(super) fn group(cluster: &Cluster, targets: &Targets<'_>, service: &str) -> Result<BTreeSet<VolumeName>, ApiError> {
    let of = |service: &str| {
        let spec = &targets[service].spec;
        let app = cluster.members.get(service).map(|member| &member.app);
        spec.volumes.iter().filter_map(|volume| full_name(app, spec, volume)).into_set()
    };
    let mut group = of(service);
    let mut common = group.clone();
    let mut others = Vec::from_iter(targets.keys().copied().map(of));
    while let Some(index) = others.iter().position(|other| !other.is_disjoint(&group)) {
        let other = others.swap_remove(index);
        common = &common & &other;
        group.extend(other);
    }
    let mut homes = group.iter().filter_map(|volume| cluster.homes.get_key_value(volume));
    let Some((first, host)) = homes.next() else { return Ok(if common.is_empty() { group } else { BTreeSet::new() }) };
    let Some((second, elsewhere)) = homes.find(|(_, other)| *other != host) else { return Ok(group) };
    let (first, _) = describe(cluster, first);
    let (second, app) = describe(cluster, second);
    let text = format!(
        "service {service} needs the volumes {first} and {second} on one host, but they are on {host} and {elsewhere}"
    );
    Err(ApiError::new(Code::Conflict, text)
        .hint(format!("move one of them first: slipway volume move {second} --host {host} --app {app}")))
}
