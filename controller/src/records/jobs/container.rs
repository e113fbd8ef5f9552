//! Applies the container settings of a Compose service to a job.

use types::VolumeName;
use types::app::{Image, ProcessSpec, Release};
use types::job::JobSpec;

/// A job without a process type, as that of `run`, gets the settings of the release's service.
pub(super) fn apply(mut job: JobSpec, release: &Release, image: Option<&Image>, spec: Option<&ProcessSpec>) -> JobSpec {
    let spec = spec.or_else(|| release.processes.values().find(|spec| spec.container.is_some()));
    let Some((spec, container)) = spec.and_then(|spec| Some((spec, spec.container.as_ref()?))) else { return job };
    if let Some(user) = &container.user {
        job.uid = user.uid;
        job.gid = user.gid;
        job.groups.clone_from(&user.groups);
        let is_set = release.env.contains_key("HOME") || spec.env.contains_key("HOME");
        if !is_set && image.is_none_or(|image| image.has_default_home) {
            job.env.insert("HOME".to_owned(), user.home.clone());
        }
    }
    if let Some(directory) = &container.working_dir {
        job.working_dir.clone_from(directory);
    }
    job.files.iter_mut().for_each(|file| file.private = false);
    for mount in &mut job.volumes {
        let name = spec.volumes.iter().find(|volume| volume.path == mount.path).and_then(|volume| volume.name.as_ref());
        let shared = name.and_then(|name| VolumeName::of_app(container.volume_owners.get(name)?, name).ok());
        if let Some(volume) = shared {
            mount.volume = volume;
        }
    }
    job.container = Some(container.clone());
    job
}
