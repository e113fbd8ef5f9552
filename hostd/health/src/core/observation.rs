//! The input of the checks. `None` stands for data that was not read.

use std::collections::{BTreeMap, BTreeSet};

use api::controller::{ConnectionState, Hold};
use api::health::EVALUATION_AGE_MS_MAX;
use api::overview::ClusterStatus;
use api::probes::HostProbes;
use types::app::DeploymentStatus;
use types::cell::{EndedRun, Overlap};
use types::condition::Subject;
use types::datastore::View;
use types::job::DownReason;
use types::stack_update::{CodeAge, StackCheck, StackUpdate, UpdateSettings};
use types::{AppId, AppName, Digest, HostId, ProcessType, ReleaseId};

/// The state of the cluster at one time.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The observer's clock, in Unix milliseconds.
    pub now_ms: u64,
    /// Hosts, the store's members, and the scheduler's reports.
    pub cluster: ClusterStatus,
    /// The contents of the store; `None` without a quorum.
    pub objects: Option<Objects>,
    /// The recent crashes of services, oldest first.
    pub crashes: Option<Vec<Crash>>,
    /// The latest deployment of each app that has one.
    pub deployments: Option<BTreeMap<AppId, LastDeployment>>,
    /// The probes of the job network.
    pub probes: Option<Vec<HostProbes>>,
    /// The number of jobs that are up, for each process type that has any.
    pub jobs_up: Option<BTreeMap<(AppId, ProcessType), u32>>,
    /// The parts that were left empty, because a record could not be decoded.
    pub unread: Vec<Unread>,
}

impl Observation {
    /// An observation that has only a status.
    #[must_use]
    pub fn new(now_ms: u64, cluster: ClusterStatus) -> Observation {
        Observation {
            now_ms,
            cluster,
            objects: None,
            crashes: None,
            deployments: None,
            probes: None,
            jobs_up: None,
            unread: Vec::new(),
        }
    }

    /// Whether a daemon has run for long enough that a missing evaluation is a problem.
    pub(crate) fn has_had_time_to_evaluate(&self) -> bool {
        let mut statuses = self.cluster.hosts.iter().filter_map(|host| host.status.as_ref());
        statuses.any(|status| status.clock_ms.saturating_sub(status.host.started_ms) > EVALUATION_AGE_MS_MAX)
    }

    pub(super) fn has_absent_host(&self) -> bool {
        self.cluster.hosts.iter().any(|host| host.status.is_none())
    }

    /// The first host that does not answer and satisfies the predicate.
    pub(super) fn absent_host(&self, is_it: impl Fn(&HostId) -> bool) -> Option<&HostId> {
        self.cluster.hosts.iter().filter(|host| host.status.is_none()).map(|host| &host.id).find(|id| is_it(id))
    }

    pub(super) fn is_absent(&self, id: &str) -> bool {
        self.cluster.hosts.iter().any(|host| host.id.as_str() == id && host.status.is_none())
    }
}

/// A part of the store that could not be decoded.
#[derive(Clone, Debug)]
pub struct Unread {
    /// The ids of the conditions that depend on it, or their prefixes with a final slash.
    pub checks: &'static [&'static str],
    /// The error, which names the record.
    pub error: String,
}

/// The parts of the store that checks need.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The latency of one read, in milliseconds.
    pub read_ms: u64,
    /// The apps that exist. Anything that refers to another app is in the trash.
    pub apps: BTreeMap<AppId, AppState>,
    /// The hosts that hold their lease. They are read only if a host does not respond.
    pub present: BTreeSet<HostId>,
    /// The reason why the controller does not respond.
    pub controller_error: Option<String>,
    /// The work of each of the controller's loops that keeps failing, and its error.
    pub loop_failures: Vec<(String, String)>,
    /// Responding hosts that should have a router, and have none that reports to the store.
    pub without_router: BTreeSet<HostId>,
    /// Whether an upgrade is unfinished, and no command continues it.
    pub has_interrupted_upgrade: bool,
    /// Hosts whose router has not applied the latest change of instances.
    pub router_behind: BTreeSet<HostId>,
    /// Hosts whose router cannot listen on the port of a TCP route, with the lowest such port.
    pub missing_ports: BTreeMap<HostId, u16>,
    /// Whether a scheduler should run, and none leads.
    pub lacks_scheduler: bool,
    /// The datastores.
    pub datastores: Vec<View>,
    /// The running operations that add a resource.
    pub adding: Vec<types::resource_operation::ResourceOperation>,
    /// The moves of databases that have ended within the last day.
    pub ended_moves: Vec<EndedMove>,
    /// The standbys of volumes.
    pub standbys: Vec<api::standbys::Standby>,
    /// The sleeping process types that have a volume on a host that does not answer, with that host.
    pub stranded_sleepers: BTreeMap<(AppId, ProcessType), HostId>,
    /// The tasks that have a schedule.
    pub tasks: Vec<ScheduledTask>,
    /// The domains that have a certificate, or for which an order has failed.
    pub domains: Vec<Domain>,
    /// The responses of the last minute, for each app that is not in maintenance; `None` if no host reported any figures.
    pub traffic: Option<BTreeMap<AppId, Traffic>>,
    /// The sinks that fail.
    pub sinks: Vec<FailingDelivery>,
    /// The alert destinations that fail.
    pub alerts: Vec<FailingDelivery>,
    /// The connected repositories.
    pub repositories: Vec<Repository>,
    /// What is out of date.
    pub updates: Updates,
}

/// A move of a database that has ended.
#[derive(Clone, Debug)]
pub struct EndedMove {
    /// Its operation.
    pub operation: types::resource_operation::ResourceOperation,
    /// Its start, in Unix milliseconds.
    pub began_ms: u64,
    /// Its end, in Unix milliseconds.
    pub ended_ms: u64,
}

/// The rows of stack updates.
#[derive(Clone, Debug, Default)]
pub struct Updates {
    /// The generation that builds use.
    pub generation: u64,
    /// The settings.
    pub settings: UpdateSettings,
    /// The latest check of the mirrors.
    pub check: StackCheck,
    /// The apps with an old image or language.
    pub old_code: Vec<CodeAge>,
    /// The latest update.
    pub latest: Option<StackUpdate>,
}

/// An app's connection to a git repository.
#[derive(Clone, Debug)]
pub struct Repository {
    /// Its app.
    pub app: AppId,
    /// Its progress, without the pull requests.
    pub state: ConnectionState,
    /// The commit of the app's current release.
    pub running: Option<String>,
    /// The reason why its branch is held back.
    pub hold: Option<Hold>,
}

impl Objects {
    /// A subject that belongs to an app. The objects of a datastore belong to the apps that use it.
    pub(super) fn subject(&self, kind: &str, name: String, app: Option<&AppId>) -> Subject {
        let users = app.and_then(|id| self.apps.get(id)).map_or(&[][..], |app| &app.users);
        let user = users.first().or(app);
        let app_name = user.and_then(|id| self.apps.get(id)).map(|app| app.name.clone());
        let preview = user.and_then(|id| self.apps.get(id)?.preview.as_ref());
        let parent = preview.filter(|preview| preview.settings.alerts).map(|preview| &preview.parent);
        let other_apps = users.iter().skip(1).chain(parent).cloned().collect();
        let is_muted = preview.is_some() && parent.is_none();
        Subject { kind: kind.to_owned(), name, app: user.cloned(), app_name, other_apps, is_muted }
    }
}

/// An app.
#[derive(Clone, Debug)]
pub struct AppState {
    /// Its name.
    pub name: AppName,
    /// Its current release.
    pub release: Option<ReleaseId>,
    /// The process types of that release that should have jobs.
    pub running: BTreeMap<ProcessType, Process>,
    /// Whether a deployment is in progress.
    pub is_deploying: bool,
    /// For a datastore, the apps that use it.
    pub users: Vec<AppId>,
    /// Present if it is a preview.
    pub preview: Option<Box<types::preview::Preview>>,
    /// The layers of its current release that the latest check has found out of date.
    pub outdated_layers: Vec<Digest>,
    /// Whether it is one of the platform's own apps.
    pub is_system: bool,
}

/// A process type that should have jobs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Process {
    /// The desired number of jobs.
    pub count: u32,
    /// Whether that number applies to each eligible host.
    pub is_omni: bool,
    /// Whether a route leads to its service.
    pub is_routed: bool,
}

/// A job that ended without a request to stop.
#[derive(Clone, Debug)]
pub struct Crash {
    /// Its app.
    pub app: AppId,
    /// Its release.
    pub release: ReleaseId,
    /// Its process type.
    pub process_type: ProcessType,
    /// The reason why it ended.
    pub reason: DownReason,
    /// The time for which it ran, in milliseconds.
    pub ran_ms: u64,
    /// The time at which it ended, in Unix milliseconds.
    pub ended_ms: u64,
}

/// A deployment that has started.
#[derive(Clone, Debug)]
pub struct LastDeployment {
    /// The store's revision at which it was created.
    pub revision: u64,
    /// Its new release.
    pub release: ReleaseId,
    /// Whether its watch has begun again after a rollback.
    pub is_watched_again: bool,
    /// Whether the previous release does not fit the migrated data.
    pub has_rollback_warning: bool,
    /// Its status.
    pub status: DeploymentStatus,
    /// Its error, or the reason for its current wait.
    pub detail: String,
    /// Why it undoes another one, if it is an automatic rollback.
    pub undone: Option<String>,
    /// The evidence that its release serves requests worse than the previous one, if it does and still runs.
    pub worse: Option<String>,
    /// The timeout of its current step, in milliseconds; `None` while it is paused, or in a step with a timer of its own.
    pub timeout_ms: Option<u64>,
    /// The time of its last change, in Unix milliseconds.
    pub changed_ms: u64,
}

/// A task with a schedule.
#[derive(Clone, Debug)]
pub struct ScheduledTask {
    /// Its app.
    pub app: AppId,
    /// Its name.
    pub name: String,
    /// The first scheduled time that the scheduler has not processed, in Unix milliseconds.
    pub due_ms: Option<u64>,
    /// The latest scheduled time that it has processed, in Unix milliseconds; 0 if there is none.
    pub processed_ms: u64,
    /// The policy for a run that is due while another is active.
    pub overlap: Overlap,
    /// The start of its oldest active run, in Unix milliseconds.
    pub active_ms: Option<u64>,
    /// The creation of the oldest shard that waits for a host, in Unix milliseconds, and the reason.
    pub blocked: Option<(u64, String)>,
    /// Its finished runs, newest last.
    pub ended: Vec<EndedRun>,
}

/// A routed domain.
#[derive(Clone, Debug)]
pub struct Domain {
    /// The name.
    pub name: String,
    /// The app of its route.
    pub app: Option<AppId>,
    /// The validity period of its certificate, in Unix milliseconds.
    pub validity_ms: Option<(u64, u64)>,
    /// Whether the cluster renews the certificate.
    pub is_automatic: bool,
    /// The error of the last order, if it failed.
    pub order_error: Option<String>,
}

/// Numbers of responses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// All responses.
    pub requests: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    /// Requests whose client left before the response.
    pub abandoned: u64,
}

/// A sink or an alert destination that does not receive what it should.
#[derive(Clone, Debug)]
pub struct FailingDelivery {
    /// Its id.
    pub id: String,
    /// Its app, unless it is the cluster's.
    pub app: Option<AppId>,
    /// The error, without anything that a reader of the app may not see.
    pub error: String,
}

impl FailingDelivery {
    /// The error of an alert destination is for its admins: that of a mail server names recipients.
    pub(crate) fn of_alerts(failing: api::alerts::Failing) -> FailingDelivery {
        let error = format!("alerts are not delivered to {}", failing.address);
        FailingDelivery { id: failing.id, app: failing.app, error }
    }
}
