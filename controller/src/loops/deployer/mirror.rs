//! An in-memory mirror of the cell, and each deployment's observation of it.

mod rows;
mod serving;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::cell::{CLAIMS, ENDED, FORMATIONS, HOSTS, ONEOFFS, PRESENCE, Presence, STATUS, TROUBLE};
use api::controller::{Job, ScaleRequest};
use controller_core::deployment::{Command, Counts, Failure, Observed, Pause, Seen, Side};
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Change, StoreClient, StoreError, WatchEvent};
use types::app::Deployment;
use types::cell::{FormationCondition, FormationSpec, JobTemplate, OneOff, OneOffState};
use types::host::{Claim, EndCause, EndedJob, Host, HostState};
use types::job::{DownReason, JobState, JobStatus, Lifecycle};
use types::limit::AtLimit;
use types::readiness::{FirstAnswer, FirstRequest, WITHIN_START_TIMEOUT};
use types::reservation::{Reservation, Work};
use types::rollout::CommandState;
use types::{AppId, Fault, JobId, ProcessType, ReleaseId};

pub(super) use self::rows::{CellRow, read, remove};
use super::routers::Routers;
use crate::changes::exits;
use crate::records::jobs::convert::{from_claim, from_ended};

/// The rows of one table.
pub(super) type Rows<T> = BTreeMap<String, Row<T>>;

/// The cell at one revision.
#[derive(Debug, Default)]
pub(super) struct Mirror {
    hosts: Rows<Host>,
    /// Hosts that are there.
    presence: Rows<Presence>,
    claims: Rows<Claim>,
    status: Rows<JobStatus>,
    formations: Rows<FormationSpec>,
    trouble: Rows<FormationCondition>,
    /// The ended jobs of the `followed` apps. Those of all apps would be most of the mirror.
    ended: Rows<EndedJob>,
    followed: BTreeSet<String>,
    /// Requests for release commands, not those for anything else.
    commands: Rows<OneOff>,
    revision: Option<u64>,
}

/// The fields of a job whose change causes an event.
#[derive(Debug, PartialEq, Eq)]
struct JobSummary {
    state: String,
    paused: bool,
    limits: Vec<AtLimit>,
}

impl JobSummary {
    fn of(job: &Job) -> JobSummary {
        JobSummary { state: job.state.clone(), paused: job.paused, limits: job.limits.clone() }
    }
}

impl Mirror {
    /// Apply a watch event; returns the jobs that changed.
    pub(super) fn apply(&mut self, event: WatchEvent<CellRow>) -> Vec<Job> {
        let mut told = Vec::new();
        match event {
            WatchEvent::Reset { records, revision } => {
                *self = Mirror { revision: Some(revision), ..Mirror::default() };
                records.into_iter().for_each(|row| self.put(row));
            }
            WatchEvent::Changes { changes, revision } => {
                for change in changes {
                    match change {
                        Change::Put(row) => {
                            if let CellRow::Ended(end) = &row {
                                told.extend(self.untold(&end.value));
                            }
                            let job = row.job().map(|id| (id.to_owned(), self.job(id).map(|job| JobSummary::of(&job))));
                            self.put(row);
                            told.extend(job.and_then(|(id, before)| {
                                self.job(&id).filter(|job| before != Some(JobSummary::of(job)))
                            }));
                        }
                        Change::Deleted { key, .. } => self.remove(&key),
                    }
                }
                self.revision = Some(revision);
            }
        }
        told
    }

    /// Hold the ended jobs of these apps from now on, and of no others.
    pub(super) fn follow(&mut self, store: &StoreClient, apps: &BTreeSet<&String>) -> Result<(), StoreError> {
        let before = self.followed.len();
        self.followed.retain(|app| apps.contains(app));
        if self.followed.len() < before {
            self.ended.retain(|_, row| self.followed.contains(row.value.app.as_str()));
        }
        for app in apps {
            if !self.followed.contains(*app) {
                self.ended.extend(ENDED.list(store, &[app.as_str()])?.0.into_iter().map(|row| (row.id.clone(), row)));
                self.followed.insert(String::clone(app));
            }
        }
        Ok(())
    }

    fn put(&mut self, row: CellRow) {
        fn insert<T>(rows: &mut Rows<T>, row: Row<T>) {
            rows.insert(row.id.clone(), row);
        }
        match row {
            CellRow::Host(row) => insert(&mut self.hosts, *row),
            CellRow::Presence(row) => insert(&mut self.presence, *row),
            CellRow::Claim(row) => insert(&mut self.claims, *row),
            CellRow::Status(row) => insert(&mut self.status, *row),
            CellRow::Formation(row) => insert(&mut self.formations, *row),
            CellRow::Trouble(row) => insert(&mut self.trouble, *row),
            CellRow::Command(row) => insert(&mut self.commands, *row),
            CellRow::Ended(row) if self.followed.contains(row.value.app.as_str()) => insert(&mut self.ended, *row),
            CellRow::Ended(_) => {}
        }
    }

    fn remove(&mut self, key: &str) {
        remove(&STATUS, &mut self.status, key);
        remove(&CLAIMS, &mut self.claims, key);
        remove(&FORMATIONS, &mut self.formations, key);
        remove(&ENDED, &mut self.ended, key);
        remove(&TROUBLE, &mut self.trouble, key);
        remove(&HOSTS, &mut self.hosts, key);
        remove(&PRESENCE, &mut self.presence, key);
        remove(&ONEOFFS, &mut self.commands, key);
    }

    fn job(&self, id: &str) -> Option<Job> {
        let claim = self.claims.get(id)?;
        Some(from_claim(&claim.value, self.status.get(id).map(|row| &row.value)))
    }

    /// An ended job, unless its status has told of its end. Its host may have gone away before it could.
    fn untold(&self, end: &EndedJob) -> Option<Job> {
        let host = end.job.host().map(|host| format!("{host}/{}", end.job));
        let told = host.and_then(|id| self.status.get(&id)).is_some_and(|row| row.value.state.is_down());
        (!told).then(|| from_ended(end))
    }

    /// Whether everything up to a revision of the cell has been seen.
    pub(super) fn caught_up(&self, revision: u64) -> bool {
        self.revision.is_some_and(|seen| seen >= revision)
    }

    fn formation(&self, app: &AppId, release: &ReleaseId) -> Option<&Row<FormationSpec>> {
        self.formations.get(&format!("{app}/{release}"))
    }

    /// The keys of a deployment's formations and the revisions at which they were seen.
    pub(super) fn formation_revisions(&self, record: &Deployment) -> Vec<(String, u64)> {
        let releases = record.old_release.iter().chain([&record.new_release]);
        releases
            .map(|release| {
                let revision = self.formation(&record.app, release).map_or(0, |row| row.revision);
                (FORMATIONS.key(&[record.app.as_str(), release.as_str()]), revision)
            })
            .collect()
    }

    /// A deployment's observation, without the time. Its failures are those after the revision `since`.
    pub(super) fn observe(&self, routers: &Routers, record: &Deployment, since: u64) -> Observed {
        let side = |release| self.side(routers, &record.app, release);
        let progress = &record.progress;
        Observed {
            old: record.old_release.as_ref().map(side).unwrap_or_default(),
            new: side(&record.new_release),
            failures: self.failures(record, since),
            late: self.late(record),
            suspects_conflict: false,
            command: self.command(record),
            share: progress.share,
            pause: if progress.paused_by.is_some() { Pause::Paused } else { Pause::None },
            step: Duration::ZERO,
            all: Duration::ZERO,
        }
    }

    /// How many hosts take a job that runs on all of them: those that are there, as the scheduler sees it.
    fn hosts_of(&self, template: &JobTemplate) -> u32 {
        let takes = |host: &Host| {
            let open = match host.state {
                HostState::Up => true,
                HostState::Draining => template.is_ingress(),
                HostState::Down => false,
            };
            open && suits(host, template)
        };
        let has = |row: &&Row<Host>| {
            self.presence.contains_key(&row.id) && takes(&row.value) && !self.avoids(&row.id, template)
        };
        u32::try_from(self.hosts.values().filter(has).count()).unwrap_or(u32::MAX)
    }

    /// Whether the scheduler places no job of a template on a host, because it is unfit and a fit one is eligible.
    fn avoids(&self, host: &str, template: &JobTemplate) -> bool {
        let is_unfit = |id: &str| self.presence.get(id).map(|row| row.value.unfit.is_some());
        let is_alternative = |row: &Row<Host>| {
            is_unfit(&row.id) == Some(false) && row.value.state == HostState::Up && suits(&row.value, template)
        };
        is_unfit(host) == Some(true) && self.hosts.values().any(is_alternative)
    }

    /// The template of a process type of a release, if the scheduler avoids this host for it.
    fn avoided(&self, host: &str, app: &AppId, release: &ReleaseId, kind: &ProcessType) -> Option<&JobTemplate> {
        let template = &self.formation(app, release)?.value.processes.get(kind)?.template;
        self.avoids(host, template).then_some(template)
    }

    /// How far the release's command is. One of which nothing is known any more was lost with its host.
    fn command(&self, record: &Deployment) -> Command {
        let Some(command) = &record.progress.command else { return Command::Over };
        match command.state {
            CommandState::Wanted => return Command::Wanted,
            CommandState::Done => return Command::Over,
            CommandState::Asked => {}
        }
        if let Some(row) = self.commands.get(&command.job) {
            let blocked = match &row.value.state {
                OneOffState::Blocked { reason } => Some(reason.clone()),
                _ => None,
            };
            return if row.value.stop.is_some() { Command::Stopping } else { Command::Running { blocked } };
        }
        let ended = self.ended_of(&record.app).find(|row| row.value.job.uuid() == command.job);
        match ended.map(|row| &row.value) {
            Some(end) if end.reason == (DownReason::Exited { code: 0 }) => Command::Over,
            Some(end) => Command::Failed { job: end.job.clone(), reason: end.reason.clone() },
            None => Command::Failed { job: OneOff::request_id(&command.job), reason: DownReason::Lost },
        }
    }

    fn ended_of(&self, app: &AppId) -> impl Iterator<Item = &Row<EndedJob>> {
        let prefix = format!("{app}/");
        let of_app = self.ended.range(prefix.clone()..).take_while(move |(id, _)| id.starts_with(&prefix));
        of_app.map(|(_, row)| row)
    }

    /// Why no host takes the jobs of a deployment, if none does.
    pub(super) fn blocked(&self, record: &Deployment) -> Option<&str> {
        let trouble = self.trouble.get(&format!("{}/{}", record.app, record.new_release))?;
        let of_types = trouble.value.processes.values();
        of_types.filter(|trouble| trouble.blocked > 0).map(|trouble| trouble.reason.as_str()).next()
    }

    fn claims_of<'a>(
        &'a self,
        app: &'a AppId,
        release: &'a ReleaseId,
    ) -> impl Iterator<Item = (&'a str, &'a Row<Claim>)> {
        self.claims.iter().map(|(id, row)| (id.as_str(), row)).filter(move |(_, row)| {
            let spec = &row.value.spec;
            spec.app == *app && spec.release.as_ref() == Some(release) && spec.lifecycle != Lifecycle::Batch
        })
    }

    fn side(&self, routers: &Routers, app: &AppId, release: &ReleaseId) -> Side {
        let mut side = Side::default();
        if let Some(row) = self.formation(app, release) {
            let wants = row.value.processes.iter().filter(|(_, want)| want.count > 0);
            side.wanted = wants.map(|(one, want)| (one.clone(), want.count)).into_map();
            let everywhere = row.value.processes.iter().filter(|(_, want)| want.template.omni);
            side.hosts = everywhere.map(|(one, want)| (one.clone(), self.hosts_of(&want.template))).into_map();
        }
        for (id, claim) in self.claims_of(app, release) {
            // Nobody is served by a job whose host is away, whatever was last heard of it.
            let is_there = claim.value.job.host().is_some_and(|host| self.presence.contains_key(host.as_str()));
            let kind = &claim.value.spec.process_type;
            let is_skipped = || self.avoided(claim.value.host.as_str(), app, release, kind).is_some();
            if side.hosts.contains_key(kind) && (!is_there || is_skipped()) {
                continue;
            }
            let state = self.status.get(id).map(|row| &row.value.state).filter(|state| is_there || state.is_down());
            let state = if has_completed(&claim.value, state) { Some(&JobState::Up) } else { state };
            let seen = side.jobs.entry(claim.value.spec.process_type.clone()).or_default();
            let before = seen.stopping;
            count(seen, state, claim.value.stop.is_some());
            if seen.stopping > before && routers.reach(&claim.value) {
                seen.routed += 1;
            }
        }
        if let Some(row) = self.trouble.get(&format!("{app}/{release}")) {
            for (process_type, trouble) in &row.value.processes {
                let seen = side.jobs.entry(process_type.clone()).or_default();
                seen.blocked = trouble.blocked;
                seen.lacks_capacity = matches!(
                    types::Fault::stamped(&trouble.reason),
                    Some(types::Fault::NoMemoryLeft | types::Fault::NoCpuLeft | types::Fault::NoCapacity)
                );
            }
        }
        side
    }

    fn failures(&self, record: &Deployment, since: u64) -> Vec<Failure> {
        let mut found: BTreeMap<JobId, (u64, Failure)> = BTreeMap::new();
        for (id, claim) in self.claims_of(&record.app, &record.new_release) {
            let Some(row) = self.status.get(id) else { continue };
            let JobState::Down(reason) = &row.value.state else { continue };
            let state = Some(&row.value.state);
            if claim.value.stop.is_none() && row.revision > since && !has_completed(&claim.value, state) {
                let lived = row.value.ended_ms.saturating_sub(row.value.started_ms);
                let failure =
                    failure(&claim.value.job, &claim.value.spec.process_type, reason, row.value.started_ms, lived);
                let is_final = exits::final_status(&claim.value, &row.value.state).is_some();
                found.insert(claim.value.job.clone(), (row.revision, Failure { is_final, ..failure }));
            }
        }
        for (revision, failure) in self.ended_unasked(record, since) {
            found.entry(failure.job.clone()).or_insert((revision, failure));
        }
        // A job that an unfit host could not start says nothing about its release, and its replacement goes elsewhere.
        let is_hosts_fault = |failure: &Failure| {
            let host = failure.job.host().filter(|_| failure.lived.is_zero());
            let avoided = host
                .and_then(|host| self.avoided(host.as_str(), &record.app, &record.new_release, &failure.process_type));
            avoided.is_some_and(|template| template.spec.volumes.iter().all(|mount| mount.each_host))
        };
        let mut found: Vec<(u64, Failure)> =
            found.into_values().filter(|(_, failure)| !is_hosts_fault(failure)).collect();
        found.sort_by_key(|(revision, _)| *revision);
        found.into_iter().map(|(_, failure)| failure).collect()
    }

    /// The jobs of the new release that the scheduler has recorded as ended unexpectedly after the revision `since`, each with the
    /// revision of that record.
    pub(super) fn ended_unasked(&self, record: &Deployment, since: u64) -> impl Iterator<Item = (u64, Failure)> {
        self.ended_of(&record.app).filter_map(move |row| {
            let end = &row.value;
            let ours =
                end.release.as_ref() == Some(&record.new_release) && record.processes.contains_key(&end.process_type);
            let lived = end.ended_ms.saturating_sub(end.started_ms);
            (ours && end.cause == EndCause::Unasked && row.created > since)
                .then(|| (row.revision, failure(&end.job, &end.process_type, &end.reason, end.started_ms, lived)))
        })
    }

    /// The jobs that have exited and are not replaced, each with its exit status.
    pub(super) fn exited(&self) -> impl Iterator<Item = (&Row<Claim>, i32)> {
        let down = self.status.values().filter(|row| row.value.state.is_down());
        down.filter_map(|row| {
            let claim = self.claims.get(&row.id)?;
            Some((claim, exits::final_status(&claim.value, &row.value.state)?))
        })
    }

    /// The desired counts of a deployment's new release.
    pub(super) fn wanted(&self, record: &Deployment) -> Counts {
        let processes =
            self.formation(&record.app, &record.new_release).into_iter().flat_map(|row| &row.value.processes);
        processes.map(|(kind, want)| (kind.clone(), want.count)).into_map()
    }

    /// The jobs of the new release that have not been told to stop, with their status.
    fn new_jobs<'a>(&'a self, record: &'a Deployment) -> impl Iterator<Item = (&'a Claim, &'a JobStatus)> {
        let claims = self.claims_of(&record.app, &record.new_release).filter(|(_, row)| row.value.stop.is_none());
        claims.filter_map(|(id, claim)| Some((&claim.value, &self.status.get(id)?.value)))
    }

    /// The jobs of the old release that are up on a host that is present, by process type.
    pub(super) fn old_jobs(&self, record: &Deployment) -> BTreeMap<ProcessType, Vec<JobId>> {
        let mut jobs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (id, row) in record.old_release.iter().flat_map(|old| self.claims_of(&record.app, old)) {
            let Claim { job, host, spec, .. } = &row.value;
            if self.presence.contains_key(host.as_str())
                && self.status.get(id).is_some_and(|row| row.value.state == JobState::Up)
            {
                jobs.entry(spec.process_type.clone()).or_default().push(job.clone());
            }
        }
        jobs
    }

    /// The new jobs that their hosts left running at the end of their start timeout.
    fn late(&self, record: &Deployment) -> Vec<Failure> {
        let late = |(claim, status): (&Claim, &JobStatus)| {
            let without_app = || {
                let request = claim.spec.service.as_ref()?.first_request.as_ref()?;
                let answer = status.first_answer.as_ref().filter(|first| first.lacks_app())?.answer;
                Some(Fault::BadResponse.stamp(&format!("gave only {answer} to {request} {WITHIN_START_TIMEOUT}")))
            };
            let reason = DownReason::Failed { reason: status.overdue.clone().or_else(without_app)? };
            (!status.state.is_down()).then(|| failure(&claim.job, &claim.spec.process_type, &reason, 0, 0))
        };
        self.new_jobs(record).filter_map(late).collect()
    }

    /// For each web process type of the new release: its port, its first request, and a job's answer.
    pub(super) fn first_answers<'a>(
        &'a self,
        record: &'a Deployment,
    ) -> BTreeMap<&'a ProcessType, (u16, &'a FirstRequest, &'a FirstAnswer)> {
        let answer = |(claim, status): (&'a Claim, &'a JobStatus)| {
            let service = claim.spec.service.as_ref()?;
            let port = status.chosen_port.unwrap_or(service.port);
            Some((&claim.spec.process_type, (port, service.first_request.as_ref()?, status.first_answer.as_ref()?)))
        };
        self.new_jobs(record).filter_map(answer).into_map()
    }

    /// The ports that hosts chose for the process types of the new release.
    pub(super) fn chosen_ports<'a>(&'a self, record: &'a Deployment) -> BTreeMap<&'a ProcessType, u16> {
        let claims = self.claims_of(&record.app, &record.new_release);
        let port = |id: &str| self.status.get(id).filter(|row| row.value.state == JobState::Up)?.value.chosen_port;
        claims.filter_map(|(id, claim)| Some((&claim.value.spec.process_type, port(id)?))).into_map()
    }

    /// A job of the new release that says most about it: one that is not up.
    pub(super) fn any_job(&self, record: &Deployment) -> Option<JobId> {
        let failed = self.failures(record, 0).pop().map(|failure| failure.job);
        let up = |id: &str| self.status.get(id).is_some_and(|row| row.value.state == JobState::Up);
        let starting = || self.claims_of(&record.app, &record.new_release).find(|(id, _)| !up(id));
        starting().map(|(_, row)| row.value.job.clone()).or(failed)
    }

    /// Whether the jobs of a changed formation are there, and no requests reach others any more. Those may take long to end: an open
    /// websocket is theirs until it is closed.
    pub(super) fn reached(&self, routers: &Routers, row: &Row<ScaleRequest>) -> bool {
        let request = &row.value;
        if self.formation(&request.app, &request.release).is_none() || !self.caught_up(row.revision) {
            return false;
        }
        let is_to_move = |claim: &Claim| {
            let mut tags = request.new_tags.get(&claim.spec.process_type).into_iter().flatten();
            let lacks_one = |host: &Row<Host>| tags.any(|(name, value)| host.value.tags.get(name) != Some(value));
            let host = self.hosts.get(claim.host.as_str()).filter(|host| self.presence.contains_key(&host.id));
            claim.stop.is_none() && host.is_some_and(lacks_one)
        };
        if self.claims_of(&request.app, &request.release).any(|(_, row)| is_to_move(&row.value)) {
            return false;
        }
        let side = self.side(routers, &request.app, &request.release);
        side.wanted.keys().chain(side.jobs.keys()).all(|one| {
            let (seen, wanted) = (side.seen(one), side.expected(one));
            seen.up == wanted && seen.staying() + seen.routed == wanted
        })
    }
}

/// Whether a job has done its work, so that its deployment need not wait for it.
fn has_completed(claim: &Claim, state: Option<&JobState>) -> bool {
    claim.spec.container.as_ref().is_some_and(|container| container.may_complete)
        && state.and_then(|state| exits::final_status(claim, state)) == Some(0)
}

fn count(seen: &mut Seen, state: Option<&JobState>, asked_to_stop: bool) {
    match state {
        Some(JobState::Down(_)) => {}
        Some(JobState::Stopping) => seen.stopping += 1,
        _ if asked_to_stop => seen.stopping += 1,
        Some(JobState::Up) => seen.up += 1,
        Some(JobState::Pending | JobState::Blocked | JobState::Starting) | None => seen.starting += 1,
    }
}

fn failure(job: &JobId, process_type: &ProcessType, reason: &DownReason, started: u64, lived: u64) -> Failure {
    // One that was never started has not lived since 1970.
    let lived = if started == 0 { Duration::ZERO } else { Duration::from_millis(lived) };
    Failure { job: job.clone(), process_type: process_type.clone(), reason: reason.clone(), lived, is_final: false }
}

/// Whether a host's tags allow the jobs of an app there.
fn suits(host: &Host, template: &JobTemplate) -> bool {
    let work = Work::of(&template.spec);
    let is_admitted = work == Work::Platform || Reservation::of(&host.tags).is_none_or(|own| own.is_for(work));
    is_admitted && template.tags.iter().all(|(name, value)| host.tags.get(name) == Some(value))
}
