//! The apps of a project as the planner sees them, and the metadata in which it records the settings that it has applied.
//!
//! A recorded setting is applied again only when the file changes it, so that a user's own change to the app lasts until then.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use types::app::{App, Image, Map, ProcessSpec, Release};
use types::compose::{DatastoreSettings, HOME, META_ENVIRONMENT};
use types::preview::Preview;
use types::provider::Resource;
use types::{AppId, AppName, ArtifactId, HostId, ProcessType, ReleaseId, ResourceId, VolumeName};

use super::commands::Command;
use super::items::Item;

/// The key of an app with the job count of the file.
pub(super) const META_REPLICAS: &str = "compose.replicas";
/// The key of an app with the services that it depends on, separated by spaces.
pub(super) const META_DEPENDS_ON: &str = "compose.depends_on";
/// The key of an app with the other services whose URLs or variables it has, separated by spaces.
pub(super) const META_REFERENCES: &str = "compose.references";
/// The key of an app that stands for a managed resource, with its engine.
pub const META_MANAGED: &str = "compose.managed";
/// The key of an app with the release that was current when it was stopped.
pub(super) const META_STOPPED: &str = "compose.stopped";

/// The key of an app with the named volumes that it has mounted: `DOCKER_NAME=VOLUME` and `:KEY=VOLUME`, separated by spaces.
pub(super) const META_VOLUMES: &str = "compose.volumes";

/// The key of an app with the name by which it is a member, if that is not `PROJECT-SERVICE`.
pub const META_APP: &str = "compose.app";
/// The key of an app with the last release that matched the file.
pub(super) const META_APPLIED: &str = "compose.applied";
/// The key of an app with the settings that the file owns. See `owned`.
pub(super) const META_OWNED: &str = "compose.owned";
/// The key of an app whose managed resource has yet to get the service's data.
pub(super) const META_COPY: &str = "compose.copy";

/// The process types of a service that serves HTTP, of one that runs once, and of any other.
pub(super) const WEB: &str = "web";
pub(super) const ONE_SHOT: &str = "release";
pub(super) const MAIN: &str = "main";

/// Whether a release's job of this process type keeps running, as opposed to a one-off job.
#[must_use]
pub fn is_long_running(kind: &ProcessType) -> bool {
    ![ONE_SHOT, "run", "scrub", "copy"].contains(&kind.as_str()) && !kind.as_str().starts_with("task-")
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
    /// The releases whose code the request names.
    pub codes: BTreeMap<ReleaseId, Release>,
    /// The public URL that each service of the request has or will have.
    pub urls: Map,
    /// The settings of the apps' managed resources.
    pub datastores: BTreeMap<ResourceId, DatastoreSettings>,
    /// Whether an app that is not the project's own has the project's name.
    pub is_name_taken: bool,
    /// The project's own app, if it is in the trash while services remain.
    pub deleted_home: Option<AppName>,
    /// The apps with data in the trash of the request's services that have no other.
    pub deleted: BTreeMap<String, AppName>,
    /// The services among those whose deleted apps are in the latest revision, so that no file has dropped them.
    pub missed: BTreeSet<String>,
    /// The resources that a service has used in a revision.
    pub used: BTreeSet<ResourceId>,
    /// The apps of the latest revision.
    pub recorded: BTreeSet<AppId>,
    /// Whether the request ends all holds. One for a commit that a rollback has replaced always does.
    pub is_resumed: bool,
}

impl Cluster {
    /// The project's own app.
    #[must_use]
    pub fn home(&self) -> Option<&Member> {
        self.members.get(HOME)
    }

    /// Whether a file with `x-slipway` was applied.
    #[must_use]
    pub fn has_settings(&self) -> bool {
        self.home().is_some() || self.members.values().any(|member| member.app.meta.contains_key(META_OWNED))
    }

    /// The state of the preview that the project is.
    #[must_use]
    pub fn preview(&self) -> Option<&Preview> {
        self.home()?.app.preview.as_deref()
    }

    /// The apps of the services.
    pub fn services(&self) -> impl Iterator<Item = (&String, &Member)> {
        self.members.iter().filter(|(service, _)| *service != HOME)
    }
}

/// The services that the service of an app depends on.
pub fn dependencies(app: &App) -> impl Iterator<Item = &str> {
    app.meta.get(META_DEPENDS_ON).into_iter().flat_map(|text| text.split(' '))
}

/// Whether an app stands for a managed resource, and so comes first among the apps of that.
#[must_use]
pub fn is_managed(app: &App) -> bool {
    app.meta.contains_key(META_MANAGED)
}

/// The state of the job that copies a service's data to its managed resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataCopy {
    /// It has not ended.
    Running,
    /// It has succeeded.
    Done,
    /// It has failed for this reason.
    Failed(String),
}

/// The app of a service.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is observed on its own")]
pub struct Member {
    /// The app.
    pub app: App,
    /// Its current release, with the values of its variables.
    pub release: Option<Release>,
    /// The desired job counts of that release.
    pub counts: BTreeMap<ProcessType, u32>,
    /// Whether a deployment or a resource operation is in progress.
    pub is_busy: bool,
    /// The state of the release command of its deployment, if that pauses for the run that observes it.
    pub command: Command,
    /// The number of the older release that it was rolled back to since the file was applied.
    pub rolled_back_to: Option<u64>,
    /// Whether its app is in the trash, from which a rollback brings it back.
    pub is_deleted: bool,
    /// The service that it was, if the file gives its app to another.
    pub renamed_from: Option<String>,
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
    /// Its routes, tasks and other settings outside its release.
    pub items: Vec<Item>,
    /// The last release that matched the file, if it is not the current one.
    pub applied: Option<Release>,
    /// The copy of its data, once that has begun.
    pub copy: Option<DataCopy>,
    /// Whether it is not in the project yet, and has its own URL. `None` for a member.
    pub stranger: Option<bool>,
}

impl Member {
    /// An app that has nothing yet.
    #[must_use]
    pub fn new(app: App) -> Member {
        Member {
            app,
            release: None,
            counts: BTreeMap::new(),
            is_busy: false,
            command: Command::None,
            rolled_back_to: None,
            is_deleted: false,
            renamed_from: None,
            is_late: false,
            has_jobs: false,
            links: BTreeSet::new(),
            volumes: BTreeSet::new(),
            resources: Vec::new(),
            items: Vec::new(),
            applied: None,
            copy: None,
            stranger: None,
        }
    }

    /// The id of the last release that matched the file.
    #[must_use]
    pub fn applied_id(&self) -> Option<&String> {
        self.app.meta.get(META_APPLIED)
    }

    /// Whether its managed resource has yet to get its data.
    #[must_use]
    pub fn awaits_copy(&self) -> bool {
        self.app.meta.contains_key(META_COPY)
    }

    /// Whether it is an ordinary app, whose release has no settings of a container.
    #[must_use]
    pub fn is_native(&self) -> bool {
        self.release.as_ref().is_some_and(|release| release.processes.values().all(|spec| spec.container.is_none()))
    }

    /// The process type that runs the service.
    #[must_use]
    pub fn process(&self) -> Option<(&ProcessType, &ProcessSpec)> {
        let processes = &self.release.as_ref()?.processes;
        let named = |name| processes.iter().find(|(kind, _)| kind.as_str() == name);
        let other = || processes.iter().find(|(kind, _)| kind.as_str() != ONE_SHOT || !self.is_native());
        named(WEB).or_else(|| named(MAIN)).or_else(other)
    }

    /// The desired number of the service's jobs.
    #[must_use]
    pub fn jobs(&self) -> u32 {
        let kinds = self.release.iter().flat_map(|release| release.processes.keys());
        kinds.filter_map(|kind| self.counts.get(kind)).sum()
    }

    /// Its process type, if that is scaled to zero when idle and starts again on a request.
    pub(super) fn waking(&self) -> Option<&ProcessType> {
        self.process().map(|(kind, _)| kind).filter(|kind| self.app.wake.contains_key(*kind))
    }

    /// Whether the service has jobs, or gets them on a request.
    pub(super) fn is_on(&self) -> bool {
        self.jobs() > 0 || self.waking().is_some()
    }

    /// Whether the service was rolled back, and has not been stopped since.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.rolled_back_to.is_some() && (self.is_on() || self.has_completed())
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

    /// Its release, if that has code.
    #[must_use]
    pub fn code(&self) -> Option<&Release> {
        self.release.as_ref().filter(|release| !release.artifacts.is_empty())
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

    /// Whether it only records what the file has said.
    #[must_use]
    pub fn is_bookkeeping(&self) -> bool {
        let records = [
            META_REPLICAS,
            META_DEPENDS_ON,
            META_REFERENCES,
            META_STOPPED,
            META_VOLUMES,
            META_APPLIED,
            META_OWNED,
            META_ENVIRONMENT,
        ];
        self.link.is_empty() && self.unlink.is_empty() && self.meta.keys().all(|key| records.contains(&key.as_str()))
    }

    /// Change an app and its links.
    pub fn apply(&self, app: &mut App, links: &mut BTreeSet<AppId>) {
        app.meta.extend(self.meta.clone());
        app.meta.retain(|key, value| !value.is_empty() || !self.meta.contains_key(key));
        links.extend(self.link.iter().cloned());
        links.retain(|other| !self.unlink.contains(other));
    }
}
