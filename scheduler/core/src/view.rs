//! The scheduler's view of the store, updated change by change, and the apps that each change affects.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use host_types::cell::{FormationCondition, FormationSpec, OneOff, Task, TaskProgress, VolumeHome};
use host_types::host::{Claim, EndedJob, Host, HostTimeouts};
use host_types::job::JobStatus;
use host_types::scheduling::{Assignment, Choice};
use host_types::{AppId, HostId, JobId, ProcessType, ReleaseId, TaskName, VolumeName};
use stdx::{Instant, Rng};

use crate::cell::{Cell, Presence};
use crate::desired::Desired;
use crate::plan::{Plan, Scope, Wake, plan};

/// Something that changed in the store.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant is a key of the store and its value, named as everywhere")]
pub enum Change {
    Host(Box<Host>),
    HostGone(HostId),
    Presence { host: HostId, presence: Presence },
    HostTimeouts { app: Option<AppId>, timeouts: Option<HostTimeouts> },
    Ledger { host: HostId, revision: u64 },
    Claim { revision: u64, claim: Box<Claim> },
    ClaimGone(JobId),
    Status { host: HostId, status: Box<JobStatus> },
    StatusGone(JobId),
    Ended(Box<EndedJob>),
    EndedGone { app: AppId, job: JobId },
    Volume { volume: VolumeName, revision: u64, home: VolumeHome },
    VolumeGone(VolumeName),
    Formation { revision: u64, spec: Box<FormationSpec> },
    FormationGone { app: AppId, release: ReleaseId },
    OneOff { revision: u64, one_off: Box<OneOff> },
    OneOffGone(JobId),
    Task { revision: u64, task: Box<Task> },
    TaskGone { app: AppId, name: TaskName },
    Progress { revision: u64, progress: Box<TaskProgress> },
    ProgressGone { app: AppId, name: TaskName },
    Trouble(Box<FormationCondition>),
    TroubleGone { app: AppId, release: ReleaseId },
    Assignment(Box<Assignment>),
    AssignmentGone { app: AppId, process_type: ProcessType },
    Choice { revision: u64, choice: Box<Choice> },
    ChoiceGone { app: AppId, process_type: ProcessType },
}

/// The desired and observed state at one revision of the store.
#[derive(Debug)]
pub struct View {
    /// The desired state: formations, one-off requests and tasks.
    pub desired: Desired,
    /// The observed state.
    pub cell: Cell,
    scope: Scope,
    wake: Option<Wake>,
}

impl Default for View {
    fn default() -> View {
        View::new()
    }
}

impl View {
    /// An empty view, whose first plan covers all apps.
    #[must_use]
    pub fn new() -> View {
        View { desired: Desired::default(), cell: Cell::default(), scope: Scope::All, wake: None }
    }

    /// Plan the apps that changed since the last call or are due. The plan is empty if there are none.
    pub fn plan(&mut self, now: Instant, rng: &mut Rng) -> Plan {
        if let Some(wake) = self.wake.take_if(|wake| wake.at <= now) {
            self.scope.add(wake.scope);
        }
        if !self.is_touched() {
            return Plan::default();
        }
        let scope = core::mem::replace(&mut self.scope, Scope::Apps(BTreeSet::new()));
        let plan = plan(&self.desired, &self.cell, &scope, now, rng);
        if let Some(more) = &plan.wake {
            let wake = self.wake.get_or_insert_with(|| more.clone());
            wake.at = wake.at.min(more.at);
            wake.scope.add(more.scope.clone());
        }
        plan
    }

    /// Whether anything has changed since the last plan.
    #[must_use]
    pub fn is_touched(&self) -> bool {
        !self.scope.is_empty() || self.cell.strays().next().is_some()
    }

    /// The next deadline that no change of the store will trigger.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.wake.as_ref().map(|wake| wake.at)
    }

    /// Mark `scope` for planning, after a plan for it was refused or could not be finished.
    pub fn touch(&mut self, scope: Scope) {
        self.scope.add(scope);
    }

    /// Apply one change.
    pub fn apply(&mut self, now: Instant, change: Change) {
        let cell = &mut self.cell;
        match change {
            Change::Host(host) => {
                cell.put_host(now, *host);
                self.scope = Scope::All;
            }
            Change::HostGone(host) => {
                cell.drop_host(&host);
                self.scope = Scope::All;
            }
            Change::Presence { host, presence } => {
                cell.set_presence(now, &host, presence);
                self.scope = Scope::All;
            }
            Change::HostTimeouts { app, timeouts } => self.set_host_timeouts(app, timeouts),
            Change::Ledger { host, revision } => cell.set_ledger(now, &host, revision),
            Change::Claim { revision, claim } => {
                self.scope.add_app(&claim.spec.app);
                cell.put_claim(now, revision, *claim);
            }
            Change::ClaimGone(job) => {
                self.touch_job(&job);
                self.cell.drop_claim(&job);
            }
            Change::Status { host, status } => {
                cell.put_status(now, &host, &status);
                self.touch_job(&status.job);
            }
            Change::StatusGone(job) => {
                cell.drop_status(&job);
                self.touch_job(&job);
            }
            Change::Ended(record) => {
                cell.put_ended(now, &record);
                self.scope.add_app(&record.app);
            }
            Change::EndedGone { app, job } => cell.drop_ended(&app, &job),
            Change::Volume { volume, revision, home } => self.put_volume(volume, revision, home),
            Change::VolumeGone(volume) => {
                cell.drop_volume(&volume);
                self.scope = Scope::All;
            }
            Change::Trouble(trouble) => cell.put_trouble(*trouble),
            Change::TroubleGone { app, release } => cell.drop_trouble(&app, &release),
            Change::Formation { revision, spec } => {
                self.scope.add_app(&spec.app);
                self.desired.put_formation(revision, *spec);
            }
            Change::FormationGone { app, release } => {
                self.desired.drop_formation(&app, &release);
                self.scope.add_app(&app);
            }
            Change::OneOff { revision, one_off } => {
                self.scope.add_app(&one_off.spec.app);
                self.desired.put_request(now, revision, *one_off);
            }
            Change::Task { .. } | Change::TaskGone { .. } | Change::Progress { .. } | Change::ProgressGone { .. } => {
                self.apply_task(change);
            }
            Change::Assignment(_)
            | Change::AssignmentGone { .. }
            | Change::Choice { .. }
            | Change::ChoiceGone { .. } => {
                self.apply_custom(change);
            }
            Change::OneOffGone(id) => {
                if let Some(request) = self.desired.drop_request(&id) {
                    self.scope.add_app(&request.template.spec.app);
                }
            }
        }
    }

    fn set_host_timeouts(&mut self, app: Option<AppId>, timeouts: Option<HostTimeouts>) {
        self.desired.set_host_timeouts(app, timeouts);
        self.scope = Scope::All;
    }

    fn put_volume(&mut self, volume: VolumeName, revision: u64, home: VolumeHome) {
        let is_same = |old: &VolumeHome| old.host == home.host && old.held == home.held && old.missing == home.missing;
        // The record does not name its app.
        if !self.cell.volume(&volume).map_or(home.held.is_none(), is_same) {
            self.scope = Scope::All;
        }
        self.cell.put_volume(volume, revision, home);
    }

    fn apply_task(&mut self, change: Change) {
        let desired = &mut self.desired;
        match change {
            Change::Task { revision, task } => {
                self.scope.add_app(&task.app);
                desired.put_task(revision, *task);
            }
            Change::TaskGone { app, name } => {
                self.scope.add_app(&app);
                desired.drop_task(&app, &name);
            }
            Change::Progress { revision, progress } => {
                self.scope.add_app(&progress.app);
                desired.put_progress(revision, *progress);
            }
            Change::ProgressGone { app, name } => desired.drop_progress(&app, &name),
            _ => {}
        }
    }

    fn apply_custom(&mut self, change: Change) {
        let schedulers = &mut self.desired.schedulers;
        match change {
            Change::Assignment(assignment) => {
                self.scope.add_app(&assignment.app);
                self.scope.add_app(&assignment.scheduler);
                schedulers.assign(*assignment);
            }
            Change::AssignmentGone { app, process_type } => {
                self.scope.add_app(&app);
                schedulers.hand_back(&app, &process_type);
            }
            Change::Choice { revision, choice } => {
                self.scope.add_app(&choice.app);
                schedulers.put_choice(revision, *choice);
            }
            Change::ChoiceGone { app, process_type } => schedulers.drop_choice(&app, &process_type),
            _ => {}
        }
    }

    fn touch_job(&mut self, job: &JobId) {
        // A job without a claim is a stray; strays are looked at in every plan.
        if let Some(claim) = self.cell.claim(job) {
            self.scope.add_app(&self.cell.group(claim.group).key.app);
        }
    }
}
