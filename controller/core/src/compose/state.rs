//! The apps of a project as the planner sees them, and the metadata in which it records the settings that it has applied.
//!
//! A recorded setting is applied again only when the file changes it, so that a user's own change to the app lasts until then.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use types::app::{App, Image, Map, ProcessSpec, Release};
use types::provider::Resource;
use types::{AppId, ArtifactId, HostId, ProcessType, VolumeName};

/// The key of an app with the job count of the file.
pub(super) const META_REPLICAS: &str = "compose.replicas";
/// The key of an app with the services that it depends on, separated by spaces.
pub(super) const META_DEPENDS_ON: &str = "compose.depends_on";
/// The key of an app that stands for a managed resource, with its engine.
pub(super) const META_MANAGED: &str = "compose.managed";
/// The key of an app with the release that was current when it was stopped.
pub(super) const META_STOPPED: &str = "compose.stopped";

/// The key of an app with the named volumes that it has mounted: `DOCKER_NAME=VOLUME` and `:KEY=VOLUME`, separated by spaces.
pub(super) const META_VOLUMES: &str = "compose.volumes";

/// The process types of a service that serves HTTP, of one that runs once, and of any other.
pub(super) const WEB: &str = "web";
pub(super) const ONE_SHOT: &str = "release";
pub(super) const MAIN: &str = "main";

/// Whether a process type is that of a service that keeps running, as opposed to a build or a one-off job.
#[must_use]
pub fn is_long_running(kind: &ProcessType) -> bool {
    [WEB, MAIN].contains(&kind.as_str())
}

/// The state of a project.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Its apps, by service.
    pub members: BTreeMap<String, Member>,
    /// The artifacts of the request and of the current releases.
    pub images: BTreeMap<ArtifactId, Image>,
    /// The services whose deployment failed in this run because each of their jobs exited with status 0.
    pub exited: BTreeSet<String>,
    /// The hosts of the apps' volumes.
    pub homes: BTreeMap<VolumeName, HostId>,
    /// The volumes that are recorded, and have no directory yet.
    pub blank: BTreeSet<VolumeName>,
}

/// The app of a service.
#[derive(Clone, Debug)]
pub struct Member {
    /// The app.
    pub app: App,
    /// Its current release, with the values of its variables.
    pub release: Option<Release>,
    /// The desired job counts of that release.
    pub counts: BTreeMap<ProcessType, u32>,
    /// Whether a deployment or a resource operation is in progress.
    pub is_busy: bool,
    /// Whether its last deployment left its job running, and that is still not up.
    pub is_late: bool,
    /// Whether a job of the service is on a host and has not exited.
    pub has_jobs: bool,
    /// The apps that it is linked to.
    pub links: BTreeSet<AppId>,
    /// The names of its volumes, without the build cache.
    pub volumes: BTreeSet<String>,
    /// Its resources, with the values of their variables.
    pub resources: Vec<Resource>,
}

impl Member {
    /// The process type that runs the service.
    #[must_use]
    pub fn process(&self) -> Option<(&ProcessType, &ProcessSpec)> {
        let processes = &self.release.as_ref()?.processes;
        [WEB, MAIN, ONE_SHOT].into_iter().find_map(|name| processes.iter().find(|(kind, _)| kind.as_str() == name))
    }

    /// The desired number of the service's jobs.
    #[must_use]
    pub fn jobs(&self) -> u32 {
        self.process().and_then(|(kind, _)| self.counts.get(kind)).copied().unwrap_or(0)
    }

    /// Its process type, if that is scaled to zero when idle and starts again on a request.
    pub(super) fn waking(&self) -> Option<&ProcessType> {
        self.process().map(|(kind, _)| kind).filter(|kind| self.app.wake.contains_key(*kind))
    }

    /// Whether the service has jobs, or gets them on a request.
    pub(super) fn is_on(&self) -> bool {
        self.jobs() > 0 || self.waking().is_some()
    }

    /// Whether the service runs once, and has done so since it was last stopped.
    #[must_use]
    pub fn has_completed(&self) -> bool {
        let is_stopped = self.app.meta.get(META_STOPPED).map(String::as_str)
            == self.app.release.as_ref().map(types::ReleaseId::as_str);
        let has_exited = self.exit_status() == Some(0) && self.jobs() == 0;
        (has_exited || self.process().is_some_and(|(kind, _)| kind.as_str() == ONE_SHOT)) && !is_stopped
    }

    /// The status of the last job of the current release that exited and was not replaced.
    #[must_use]
    pub fn exit_status(&self) -> Option<i32> {
        let (release, status) = self.app.meta.get(types::compose::META_EXITED)?.split_once(' ')?;
        status.parse().ok().filter(|_| self.app.release.as_ref().is_some_and(|current| current.as_str() == release))
    }

    /// The engine and the resource that replace the service.
    #[must_use]
    pub fn database(&self) -> Option<(&str, &Resource)> {
        let own = self.resources.iter().find(|resource| resource.apps.first() == Some(&self.app.id));
        Some((self.app.meta.get(META_MANAGED)?, own?))
    }

    /// Whether deleting the app would delete data.
    pub(super) fn holds_data(&self) -> bool {
        !self.volumes.is_empty() || self.resources.iter().any(|resource| resource.apps.first() == Some(&self.app.id))
    }
}

/// A change to an app that starts and stops no job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Metadata to set. An empty value removes the key.
    pub meta: Map,
    /// Links to add.
    pub link: BTreeSet<AppId>,
    /// Links to remove.
    pub unlink: BTreeSet<AppId>,
}

impl Settings {
    /// Add a key, unless the app has that value.
    pub(super) fn set(&mut self, app: &App, key: &str, value: String) {
        if app.meta.get(key).map_or("", String::as_str) != value {
            self.meta.insert(key.into(), value);
        }
    }

    /// Whether it only records a job count, dependencies, a stop or the names of volumes.
    #[must_use]
    pub fn is_bookkeeping(&self) -> bool {
        self.link.is_empty()
            && self.unlink.is_empty()
            && self
                .meta
                .keys()
                .all(|key| [META_REPLICAS, META_DEPENDS_ON, META_STOPPED, META_VOLUMES].contains(&key.as_str()))
    }

    /// Change an app and its links.
    pub fn apply(&self, app: &mut App, links: &mut BTreeSet<AppId>) {
        app.meta.extend(self.meta.clone());
        app.meta.retain(|key, value| !value.is_empty() || !self.meta.contains_key(key));
        links.extend(self.link.iter().cloned());
        links.retain(|other| !self.unlink.contains(other));
    }
}
