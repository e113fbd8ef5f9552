//! The volumes of a service: their names, and the app that owns each.
//!
//! A volume belongs to the app that has it. A new one belongs to the first service that mounts it, in the order of their names.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::app::{Image, ProcessSpec, ProcessVolume};
use types::compose::{ComposeProject, ComposeService};
use types::container::Container;
use types::process::{normal_path, volume_name};
use types::{ApiError, Code, ProcessType, VolumeName};

use super::state::Cluster;
use crate::limits::VOLUME_NAME_BYTES_MAX;

/// The prefixes of volumes for a local directory, for a path of one service, and for a name that is not valid here.
const DIRECTORY: &str = "dir";
const ANONYMOUS: &str = "anon";
const RENAMED: &str = "vol";

fn derived(prefix: &str, path: &str) -> String {
    volume_name(&ProcessType::parse(prefix).expect("a word is a process type"), path)
}

fn shared_name(source: &str) -> String {
    let is_derived = [DIRECTORY, ANONYMOUS, RENAMED]
        .iter()
        .any(|prefix| source.split('-').next() == Some(prefix) && source.contains('-'));
    let is_valid =
        source.len() <= VOLUME_NAME_BYTES_MAX && VolumeName::parse(source).is_ok() && source != "build-cache";
    match source.strip_prefix("./") {
        Some(path) => derived(DIRECTORY, path),
        None if is_valid && !is_derived => source.into(),
        None => derived(RENAMED, source),
    }
}

fn mounts(service: &ComposeService, source: &str) -> bool {
    service.volumes.iter().any(|volume| volume.source.as_deref() == Some(source))
}

/// Give `spec` and `container` the volumes of a service, and those that its image declares.
pub(super) fn add(
    (project, cluster): (&ComposeProject, &Cluster),
    service: &str,
    image: Option<&Image>,
    (spec, container): (&mut ProcessSpec, &mut Container),
    notes: &mut Vec<String>,
) -> Result<(), ApiError> {
    let own = &project.services[service];
    refuse_hiding(cluster, service, own)?;
    spec.volumes.clear();
    for volume in &own.volumes {
        let mut name = volume.source.as_deref().map_or_else(|| derived(ANONYMOUS, &volume.path), shared_name);
        if let Some(source) = &volume.source {
            let holders = cluster.members.iter().filter(|(_, member)| member.volumes.contains(&name));
            let holder = holders.map(|(holder, _)| holder.as_str()).min_by_key(|holder| *holder != service);
            let first =
                project.services.iter().find(|(_, other)| mounts(other, source)).map(|(first, _)| first.as_str());
            let owner = holder.or(first).unwrap_or(service);
            if source.starts_with("./") {
                notes.push(format!("{source} is missing or empty, so {} is the persistent volume {name}", volume.path));
            }
            if owner != service {
                notes.push(format!("shares the volume {name} of service {owner}, and runs on its host"));
            }
            if let Some(member) = cluster.members.get(owner).filter(|_| owner != service) {
                name = member.app.volume_for(&name).into();
                container.volume_owners.insert(name.clone(), member.app.id.clone());
            }
        }
        container.read_only.extend(volume.read_only.then(|| volume.path.clone()));
        spec.volumes.push(ProcessVolume { path: volume.path.clone(), name: Some(name), each_host: false });
    }
    let others =
        Vec::from_iter(container.mounts.iter().chain(container.tmpfs.keys()).map(|path| normal_path(path) + "/"));
    let is_covered = |path: &String| others.iter().any(|other| format!("{path}/").starts_with(other));
    for path in image.map(|image| spec.ephemeral_volumes(image)).into_iter().flatten().filter(|path| !is_covered(path))
    {
        let name = derived(ANONYMOUS, &path);
        notes.push(format!("the image declares {path} as a volume, so it is the persistent volume {name}"));
        spec.volumes.push(ProcessVolume { path, name: Some(name), each_host: false });
    }
    Ok(())
}

/// A directory that was empty at first may have been filled locally since. Mounting it would hide the service's data.
fn refuse_hiding(cluster: &Cluster, service: &str, own: &ComposeService) -> Result<(), ApiError> {
    let current = cluster.members.get(service).and_then(|member| member.process());
    let is_hidden = |volume: &&ProcessVolume| {
        volume.name.as_ref().is_some_and(|name| name.starts_with(&format!("{DIRECTORY}-")))
            && own.files.as_ref().is_some_and(|files| files.paths.contains(&volume.path))
    };
    let Some(volume) = current.and_then(|(_, spec)| spec.volumes.iter().find(is_hidden)) else { return Ok(()) };
    let text = format!(
        "{} of service {service} is a persistent volume, but its local directory has files, which would hide it",
        volume.path
    );
    Err(ApiError::new(Code::Conflict, text).hint(
        "empty the local directory to keep the volume; to mount the files instead, deploy once without this mount",
    ))
}
