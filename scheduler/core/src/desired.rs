//! The desired state: formations, one-off requests and tasks.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;

use host_types::cell::{FormationSpec, OneOff, Task, TaskProgress};
use host_types::host::{HOST_TIMEOUT_S, HostTimeouts, LEASE_S};
use host_types::job::JobSpec;
use host_types::{AppId, AppName, JobId, ProcessType, ReleaseId, TaskName};
use stdx::Instant;

use crate::custom::Schedulers;

/// The desired state: formations, one-off requests and tasks.
#[derive(Debug, Default)]
pub struct Desired {
    /// The custom schedulers of process types, and their choices.
    pub schedulers: Schedulers,
    apps: BTreeMap<AppId, BTreeMap<ReleaseId, Formation>>,
    requests: BTreeMap<JobId, Request>,
    tasks: BTreeMap<AppId, BTreeMap<TaskName, KnownTask>>,
    /// By app; the cluster's are under `None`.
    host_timeouts: BTreeMap<Option<AppId>, HostTimeouts>,
    timetable: Option<Timetable>,
    /// The wall time in milliseconds at the zero of the monotonic clock.
    wall_ms_at_start: u64,
}

/// Returns a schedule's first due time after a given time. Both are milliseconds since 1970.
pub type Timetable = fn(&str, u64) -> Option<u64>;

/// A task and its progress, each with the revision it was written at.
#[derive(Debug, Default)]
pub struct KnownTask {
    /// The task; none once it is deleted.
    pub task: Option<(u64, Task)>,
    /// The progress; none before the first run.
    pub progress: Option<(u64, TaskProgress)>,
}

/// A formation as it was last written.
#[derive(Debug)]
pub struct Formation {
    /// The revision it was written at.
    pub revision: u64,
    /// The app's name.
    pub app_name: AppName,
    /// The desired state of each process type.
    pub processes: BTreeMap<ProcessType, Want>,
}

/// The desired state of one process type.
#[derive(Clone, Debug)]
pub struct Want {
    /// The number of jobs; per host for an omni process type.
    pub count: u32,
    /// Whether `count` is a total or per host.
    pub spread: Spread,
    /// The template of each job.
    pub template: Template,
    /// The job to stop last when there are too many.
    pub spared: Option<JobId>,
}

/// The scope of a job count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// The count is the total over all hosts.
    Total,
    /// The count applies to each eligible host.
    EachHost,
}

/// A job's specification and placement constraints.
#[derive(Clone, Debug)]
pub struct Template {
    /// The job specification, shared by all plans that use it.
    pub spec: Arc<JobSpec>,
    /// Tags that a host must have.
    pub tags: Arc<BTreeMap<String, String>>,
    /// Whether it stays on hosts that are emptied: see [`host_types::cell::JobTemplate::is_ingress`].
    pub is_door: bool,
}

/// A one-off request as it was last written.
#[derive(Debug)]
pub struct Request {
    /// The revision it was written at.
    pub revision: u64,
    /// When this scheduler first saw it.
    pub seen: Instant,
    /// The request as stored.
    pub one_off: OneOff,
    /// A job's specification and placement constraints.
    pub template: Template,
}

impl Desired {
    /// A formation was written at `revision`.
    pub fn put_formation(&mut self, revision: u64, spec: FormationSpec) {
        let processes = spec.processes.into_iter().map(|(process_type, want)| {
            let spread = if want.template.omni { Spread::EachHost } else { Spread::Total };
            let is_door = want.template.is_ingress();
            let template = Template { spec: Arc::new(want.template.spec), tags: Arc::new(want.template.tags), is_door };
            (process_type, Want { count: want.count, spread, template, spared: want.spared })
        });
        let formation = Formation { revision, app_name: spec.app_name, processes: processes.collect() };
        self.apps.entry(spec.app).or_default().insert(spec.release, formation);
    }

    /// A formation was deleted.
    pub fn drop_formation(&mut self, app: &AppId, release: &ReleaseId) {
        if let Some(formations) = self.apps.get_mut(app) {
            formations.remove(release);
            if formations.is_empty() {
                self.apps.remove(app);
            }
        }
    }

    /// A request was written at `revision`.
    pub fn put_request(&mut self, now: Instant, revision: u64, one_off: OneOff) {
        let seen = self.requests.get(&one_off.id).map_or(now, |request| request.seen);
        let template =
            Template { spec: Arc::new(one_off.spec.clone()), tags: Arc::new(one_off.tags.clone()), is_door: false };
        self.requests.insert(one_off.id.clone(), Request { revision, seen, one_off, template });
    }

    /// A request was deleted.
    pub fn drop_request(&mut self, id: &JobId) -> Option<Request> {
        self.requests.remove(id)
    }

    /// The formations of an app.
    pub fn formations(&self, app: &AppId) -> impl Iterator<Item = (&ReleaseId, &Formation)> {
        self.apps.get(app).into_iter().flatten()
    }

    /// One formation.
    #[must_use]
    pub fn formation(&self, app: &AppId, release: &ReleaseId) -> Option<&Formation> {
        self.apps.get(app)?.get(release)
    }

    /// Every request.
    pub fn requests(&self) -> impl Iterator<Item = &Request> {
        self.requests.values()
    }

    /// Every app with a formation, a request, a task or a choice.
    #[must_use]
    pub fn apps(&self) -> BTreeSet<AppId> {
        let requesting = self.requests.values().map(|request| &request.template.spec.app);
        let chosen = self.schedulers.choices().map(|(_, choice)| &choice.app);
        self.apps.keys().chain(requesting).chain(self.tasks.keys()).chain(chosen).cloned().collect()
    }

    /// The host timeouts of an app, or of the cluster, were written or deleted.
    pub fn set_host_timeouts(&mut self, app: Option<AppId>, timeouts: Option<HostTimeouts>) {
        match timeouts {
            Some(timeouts) => drop(self.host_timeouts.insert(app, timeouts)),
            None => drop(self.host_timeouts.remove(&app)),
        }
    }

    /// The time from the expiry of a host's lease until a job of this process type is lost.
    #[must_use]
    pub fn grace(&self, app: &AppId, process_type: &ProcessType) -> Duration {
        let of = |app| self.host_timeouts.get(&app)?.of(process_type);
        let timeout_s = of(Some(app.clone())).or_else(|| of(None)).unwrap_or(HOST_TIMEOUT_S);
        Duration::from_secs(u64::from(timeout_s.max(HOST_TIMEOUT_S) - LEASE_S))
    }

    /// Set the function that computes due times.
    pub fn set_timetable(&mut self, timetable: Timetable) {
        self.timetable = Some(timetable);
    }

    /// Set the current wall time.
    pub fn set_wall(&mut self, now: Instant, wall_ms: u64) {
        self.wall_ms_at_start = wall_ms.saturating_sub(now.millis());
    }

    /// Milliseconds since 1970.
    #[must_use]
    pub fn wall_ms(&self, now: Instant) -> u64 {
        self.wall_ms_at_start + now.millis()
    }

    pub(crate) fn next_due(&self, schedule: &str, after_ms: u64) -> Option<u64> {
        if schedule.is_empty() { None } else { self.timetable.and_then(|next| next(schedule, after_ms)) }
    }

    /// A task was written at `revision`.
    pub fn put_task(&mut self, revision: u64, task: Task) {
        let known = self.known(&task.app, &task.name);
        known.task = Some((revision, task));
    }

    /// A task was deleted.
    pub fn drop_task(&mut self, app: &AppId, name: &TaskName) {
        self.known(app, name).task = None;
        self.forget(app, name);
    }

    /// A task's progress was written at `revision`.
    pub fn put_progress(&mut self, revision: u64, progress: TaskProgress) {
        let known = self.known(&progress.app, &progress.task);
        known.progress = Some((revision, progress));
    }

    /// A task's progress was deleted.
    pub fn drop_progress(&mut self, app: &AppId, name: &TaskName) {
        self.known(app, name).progress = None;
        self.forget(app, name);
    }

    /// The tasks of an app.
    pub fn tasks(&self, app: &AppId) -> impl Iterator<Item = &KnownTask> {
        self.tasks.get(app).into_iter().flatten().map(|(_, known)| known)
    }

    fn known(&mut self, app: &AppId, name: &TaskName) -> &mut KnownTask {
        self.tasks.entry(app.clone()).or_default().entry(name.clone()).or_default()
    }

    /// Drop an entry that has neither task nor progress.
    fn forget(&mut self, app: &AppId, name: &TaskName) {
        let Some(tasks) = self.tasks.get_mut(app) else { return };
        tasks.retain(|one, known| one != name || known.task.is_some() || known.progress.is_some());
        if tasks.is_empty() {
            self.tasks.remove(app);
        }
    }
}
