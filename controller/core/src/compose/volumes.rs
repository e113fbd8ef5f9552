//! The volumes of a service, and the app that owns each.
//!
//! A volume belongs to the app that has it. A new one belongs to the first service that mounts it, in the order of their names.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{Image, ProcessSpec, ProcessVolume};
use types::compose::{ComposeFilesOrder, ComposeService, ComposeVolume};
use types::container::Container;
use types::process::normal_path;
use types::{ApiError, Code, VolumeName};

use super::items::Item;
use super::state::{Cluster, Member};
use super::target::Inputs;
use super::volume_names::{ANONYMOUS, DIRECTORY, Location, derived, is_directory};

impl<'a> Inputs<'a> {
    /// The service whose app has the volume, or gets it.
    fn owner(self, volume: &str) -> &'a str {
        let holders = self.cluster.members.iter().filter(|(_, member)| member.volumes.contains(volume));
        let holder = holders.map(|(holder, _)| holder.as_str()).min_by_key(|holder| *holder != self.service);
        let is_same = |mount: &ComposeVolume| self.volumes.place(mount).is_some_and(|place| place.volume == volume);
        let first = self.project.services.iter().find(|(_, other)| other.volumes.iter().any(is_same));
        holder.or(first.map(|(first, _)| first.as_str())).unwrap_or(self.service)
    }

    /// Refuse the volume of another service, which only a container can mount.
    pub(super) fn refuse_sharing(self) -> Result<(), ApiError> {
        let mut places = self.own().volumes.iter().filter_map(|mount| self.volumes.place(mount));
        let Some(place) = places.find(|place| self.owner(&place.volume) != self.service) else { return Ok(()) };
        let owner = self.owner(&place.volume);
        let text =
            format!("of a service with a builder must be its own, and {} belongs to service {owner}", place.root);
        Err(ApiError::invalid("volumes", &text).hint(match self.cluster.members.get(owner) {
            Some(member) if self.is_dropped(owner) && self.member().is_none() => self.keep_app(self.service, member),
            _ => "make it a process type of that service, or remove `builder` from its x-slipway".into(),
        }))
    }

    /// Whether a volume has no directory yet.
    pub(super) fn is_new(self, volume: &str) -> bool {
        let is_blank = |member: &Member| {
            VolumeName::of_app(&member.app.id, member.app.volume_for(volume))
                .is_ok_and(|name| self.cluster.blank.contains(&name))
        };
        !self.volumes.exists(volume) || self.cluster.members.get(self.owner(volume)).is_some_and(is_blank)
    }

    /// The uploads that the service's volumes wait for, without their hosts. They appear once the volumes' apps exist.
    pub(super) fn uploads(self) -> impl Iterator<Item = ComposeFilesOrder> {
        self.own().volumes.iter().filter(|mount| mount.has_files).filter_map(move |mount| {
            let place = self.volumes.place(mount).filter(|place| Some(place.root) == mount.source.as_deref())?;
            let app = &self.cluster.members.get(self.owner(&place.volume)).filter(|_| self.is_new(&place.volume))?.app;
            let volume = app.volume_for(&place.volume).into();
            Some(ComposeFilesOrder { source: place.root.into(), app: app.name.clone(), volume, host: None })
        })
    }

    /// Let a task that names the key of one of the service's volumes get that volume, which may have another name.
    pub(super) fn name_task_volumes(self, items: &mut [Item]) {
        for item in items {
            let Item::Task(_, task) = item else { continue };
            task.volumes.iter_mut().for_each(|volume| self.name_volume(&mut volume.name));
        }
    }

    /// Replace the key of one of the service's mounts with the name of its volume, unless the app has a volume of that name.
    pub(super) fn name_volume(self, name: &mut String) {
        let mount = self.own().volumes.iter().find(|mount| mount.source.as_ref() == Some(name));
        if let Some(place) = mount.and_then(|mount| self.volumes.place(mount))
            && self.owner(&place.volume) == self.service
            && self.member().is_none_or(|member| !member.volumes.contains(name))
        {
            *name = place.volume;
        }
    }

    /// The standbys of the volumes that the service owns.
    pub(super) fn standbys(self) -> impl Iterator<Item = Item> {
        self.project.services.values().flat_map(|service| &service.volumes).filter_map(move |mount| {
            let volume = self
                .volumes
                .place(mount)
                .map(|place| place.volume)
                .filter(|volume| self.owner(volume) == self.service)?;
            let volume = self.member().map_or(volume.as_str(), |member| member.app.volume_for(&volume));
            Some(Item::Standby(volume.into(), mount.standby?.max_loss_s))
        })
    }

    /// Notes on the volumes with data that the current release mounts and none of `specs` does. Without the image, its volumes are unknown.
    pub(super) fn unmounted(self, specs: &[&ProcessSpec], has_image: bool) -> Vec<String> {
        let current = self.current().into_iter().flat_map(|release| release.processes.values());
        let current = current.flat_map(|spec| &spec.volumes);
        let note = |volume: &ProcessVolume| {
            let name = volume.name.as_ref().filter(|name| !self.is_new(name))?;
            let may_stay = !has_image && name.starts_with(&format!("{ANONYMOUS}-"));
            let stays =
                may_stay || specs.iter().flat_map(|spec| &spec.volumes).any(|new| new.name.as_ref() == Some(name));
            let app = &self.cluster.members.get(self.owner(name)).filter(|_| !stays)?.app.name;
            Some(format!(
                "warning: stops mounting the volume {name} at {}; its data stays in the app {app}",
                volume.path
            ))
        };
        Vec::from_iter(current.filter_map(note).into_set())
    }

    /// Refuse a mount with which the service would not find the files that its user expects.
    fn check(self, mount: &ComposeVolume, location: &Location<'_>) -> Result<(), ApiError> {
        let (source, root) = (mount.source.as_deref().unwrap_or_default(), location.root);
        let mut current = self.member().and_then(Member::process).into_iter().flat_map(|(_, spec)| &spec.volumes);
        let old = current.find(|volume| volume.path == mount.path).and_then(|volume| volume.name.as_ref());
        let mut all = self.project.services.values().flat_map(|other| &other.volumes);
        let is_new = self.is_new(&location.volume);
        let is_outside = is_directory(source) && !source.starts_with("./");
        let (text, hint) = match old.filter(|old| **old != location.volume && !self.is_new(old)) {
            Some(old) if self.volumes.displaced(mount).as_ref() == Some(old) => (
                format!("the volume {source} has the name of another, but this service has data of its own in {old}"),
                format!("give {source} a name of its own to keep that data, or mount the other key instead"),
            ),
            // The path may come from a variable such as HOME, which differs between machines.
            Some(old) if is_outside && is_new && old.starts_with(&format!("{DIRECTORY}-")) => (
                format!("{} is the volume {old}, but {source} would be a new one", mount.path),
                "use the path of the first deployment; to start again, deploy once without this mount".into(),
            ),
            _ if mount.has_files
                && is_new
                && !all.any(|other| other.has_files && other.source.as_deref() == Some(root)) =>
            {
                (
                    format!("the files of {source} cannot be copied on their own, because it is inside {root}"),
                    format!("list {root} under x-slipway.copy instead"),
                )
            }
            _ => return Ok(()),
        };
        Err(ApiError::new(Code::Conflict, text).hint(hint))
    }

    fn describe(self, mount: &ComposeVolume, place: &Location<'_>) -> Vec<String> {
        let (source, path, name) = (mount.source.as_deref().unwrap_or_default(), &mount.path, &place.volume);
        let is_new = self.is_new(name);
        let mut notes = Vec::new();
        match &place.subpath {
            Some(subpath) if is_directory(source) => {
                notes.push(format!("{source} is inside {}, so {path} is {subpath} in its volume {name}", place.root));
            }
            _ if mount.has_files && is_new => {
                notes.push(format!("{path} is the new volume {name}, which starts with the local files of {source}"));
            }
            _ if mount.has_files => {
                notes.push(format!("{path} is the volume {name}; the local files are not copied again"))
            }
            _ if source.starts_with("./") => {
                notes.push(format!("{source} is missing or empty, so {path} is the persistent volume {name}"));
            }
            _ if is_directory(source) && is_new => notes.push(format!(
                "{source} is outside the project, so {path} is the new, empty volume {name}; \
                 to start with its files, add `x-slipway: {{copy: [{source}]}}` to the file"
            )),
            _ if is_directory(source) => {
                notes.push(format!("{source} is outside the project, so {path} is the volume {name}"))
            }
            _ if is_new && self.current().is_some() => notes.push(format!("{path} is the new, empty volume {name}")),
            _ => {}
        }
        if mount.has_files && !is_new && source != place.root {
            notes.push(format!("the local files of {source} are not copied, because that volume exists"));
        }
        let outer = self.volumes.split_from(place.root);
        notes.extend(outer.map(|outer| {
            format!(
                "warning: {} has a volume of its own, so services that mount {outer} do not see its files",
                place.root
            )
        }));
        notes
    }
}

/// Give `spec` and `container` the volumes of a service, and those that its image declares.
pub(super) fn add(
    inputs: Inputs<'_>,
    image: Option<&Image>,
    (spec, container): (&mut ProcessSpec, &mut Container),
    notes: &mut Vec<String>,
) -> Result<(), ApiError> {
    let Inputs { cluster, service, .. } = inputs;
    refuse_hiding(cluster, service, inputs.own())?;
    spec.volumes.clear();
    for mount in &inputs.own().volumes {
        let mut name = derived(ANONYMOUS, &mount.path);
        if let Some(place) = inputs.volumes.place(mount) {
            inputs.check(mount, &place)?;
            notes.extend(inputs.describe(mount, &place));
            name = place.volume;
            container.subpaths.extend(place.subpath.map(|subpath| (mount.path.clone(), subpath)));
            let owner = inputs.owner(&name);
            if owner != service {
                notes.push(format!("shares the volume {name} of service {owner}, and runs on its host"));
            }
            if let Some(member) = cluster.members.get(owner).filter(|_| owner != service) {
                name = member.app.volume_for(&name).into();
                container.volume_owners.insert(name.clone(), member.app.id.clone());
            }
        }
        container.read_only.extend(mount.read_only.then(|| mount.path.clone()));
        spec.volumes.push(ProcessVolume { path: mount.path.clone(), name: Some(name), each_host: false });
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
    let text =
        format!("{} is a persistent volume, but its local directory has files, which would hide it", volume.path);
    Err(ApiError::new(Code::Conflict, text).hint(
        "to keep the volume, empty the local directory or list it under x-slipway.copy; to mount the files instead, deploy once without this mount",
    ))
}
