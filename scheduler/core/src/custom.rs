//! Custom schedulers: the process types that name them, the state that they see, and the checks of their choices.
//!
//! A choice is checked twice: by [`admit`] on the scheduler's host, which can explain a refusal, and by the plan that commits it.
//! Only the second check is binding. The built-in scheduler keeps every other decision, so a choice cannot exceed a count or a
//! host's capacity.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use host_types::cell::ProcessCondition;
use host_types::job::Lifecycle;
use host_types::scheduling::{Assignment, Choice, Placement, SchedulerState, SeenHost, SeenJob, SeenProcess};
use host_types::{ApiError, AppId, Code, Fault, JobId, ProcessType};
use stdx::{Instant, Rng};

use crate::cell::{Availability, ClaimEntry, GroupKey, HostEntry, HostIx, Phase, need};
use crate::desired::{Formation, Spread, Want};
use crate::draft::Draft;
use crate::plan::{Action, Step, Why};
use crate::{View, crash, placement};

type Key = (AppId, ProcessType);

/// The assignments of process types to custom schedulers, and the choices that await an answer.
#[derive(Debug, Default)]
pub struct Schedulers {
    assignments: BTreeMap<Key, Assignment>,
    by_scheduler: BTreeMap<AppId, BTreeSet<Key>>,
    /// Each with the revision that it was written at.
    choices: BTreeMap<Key, (u64, Choice)>,
}

impl Schedulers {
    pub(crate) fn assign(&mut self, assignment: Assignment) {
        let key = (assignment.app.clone(), assignment.process_type.clone());
        self.hand_back(&key.0, &key.1);
        self.by_scheduler.entry(assignment.scheduler.clone()).or_default().insert(key.clone());
        self.assignments.insert(key, assignment);
    }

    pub(crate) fn hand_back(&mut self, app: &AppId, process_type: &ProcessType) {
        let key = (app.clone(), process_type.clone());
        let Some(assignment) = self.assignments.remove(&key) else { return };
        let own = self.by_scheduler.entry(assignment.scheduler.clone()).or_default();
        own.remove(&key);
        if own.is_empty() {
            self.by_scheduler.remove(&assignment.scheduler);
        }
    }

    pub(crate) fn put_choice(&mut self, revision: u64, choice: Choice) {
        self.choices.insert((choice.app.clone(), choice.process_type.clone()), (revision, choice));
    }

    pub(crate) fn drop_choice(&mut self, app: &AppId, process_type: &ProcessType) {
        self.choices.remove(&(app.clone(), process_type.clone()));
    }

    /// Whether a process type names this app as its scheduler.
    #[must_use]
    pub fn is_scheduler(&self, app: &AppId) -> bool {
        self.by_scheduler.contains_key(app)
    }

    /// The choices that await an answer, each with its revision.
    pub fn choices(&self) -> impl Iterator<Item = &(u64, Choice)> {
        self.choices.values()
    }

    pub(crate) fn assigned_to(&self, scheduler: &AppId) -> impl Iterator<Item = &Assignment> + use<'_> {
        self.by_scheduler.get(scheduler).into_iter().flatten().map(|key| &self.assignments[key])
    }

    pub(crate) fn of(&self, group: &GroupKey) -> Option<&Assignment> {
        if self.assignments.is_empty() {
            return None;
        }
        self.assignments.get(&(group.app.clone(), group.process_type.clone()))
    }

    /// The choice for a group, with its revision, if the group's present scheduler made it.
    pub(crate) fn choice(&self, group: &GroupKey) -> Option<&(u64, Choice)> {
        let scheduler = &self.of(group)?.scheduler;
        let found = self.choices.get(&(group.app.clone(), group.process_type.clone()));
        found.filter(|(_, choice)| choice.scheduler == *scheduler && group.release.as_ref() == Some(&choice.release))
    }
}

/// One release of an assigned process type.
struct Process<'a> {
    id: String,
    key: GroupKey,
    formation: &'a Formation,
    want: &'a Want,
    waiting: u32,
}

fn processes<'a>(view: &'a View, scheduler: &AppId) -> Vec<Process<'a>> {
    let mut found = Vec::new();
    for Assignment { app, process_type, .. } in view.desired.schedulers.assigned_to(scheduler) {
        for (release, formation) in view.desired.formations(app) {
            let Some(want) = formation.processes.get(process_type) else { continue };
            let key = GroupKey { app: app.clone(), release: Some(release.clone()), process_type: process_type.clone() };
            if want.spread == Spread::EachHost || (want.count == 0 && services(view, &key).next().is_none()) {
                continue;
            }
            let condition = view.cell.trouble(app, release).and_then(|trouble| trouble.processes.get(process_type));
            let waiting = condition.map_or(0, ProcessCondition::waiting_for_scheduler);
            found.push(Process { id: format!("{app}/{release}/{process_type}"), key, formation, want, waiting });
        }
    }
    found
}

/// The jobs of a group's formation that have not ended.
fn services<'a>(view: &'a View, key: &GroupKey) -> impl Iterator<Item = &'a ClaimEntry> + use<'a> {
    view.cell.members(key).filter(|claim| claim.lifecycle != Lifecycle::Batch && claim.phase != Phase::Down)
}

fn check_scheduler(view: &View, scheduler: &AppId) -> Result<(), ApiError> {
    if view.desired.schedulers.is_scheduler(scheduler) {
        return Ok(());
    }
    let error = ApiError::new(Code::Forbidden, "no process type names this app as its scheduler");
    Err(error.hint("`slipway process set TYPE --scheduler APP` does"))
}

/// The state that a custom scheduler sees, from a view at `revision`.
///
/// # Errors
/// If the app is not a scheduler.
pub fn state(view: &View, revision: u64, scheduler: &AppId, now: Instant) -> Result<SchedulerState, ApiError> {
    check_scheduler(view, scheduler)?;
    let mut rng = Rng::new(0);
    let draft = Draft::new(&view.desired, &view.cell, now, &mut rng);
    let mut hosts = Vec::from_iter(view.cell.hosts().iter().filter_map(|host| seen_host(host, now)));
    hosts.sort_by(|one, other| one.id.cmp(&other.id));
    let mut seen = Vec::new();
    for Process { id, key, formation, want, waiting } in processes(view, scheduler) {
        let mut eligible = placement::eligible(&draft, &want.template, waiting > 0);
        eligible.retain(|ix| waiting > 0 || crash::shuns_until(&draft, &key, *ix).is_none());
        let mut hosts = Vec::from_iter(eligible.into_iter().map(|ix| view.cell.host(ix).id.clone()));
        hosts.sort();
        let mut jobs = Vec::from_iter(services(view, &key).map(|claim| seen_job(view, claim)));
        jobs.sort_by(|one, other| one.id.cmp(&other.id));
        seen.push(SeenProcess {
            id,
            app: key.app,
            app_name: formation.app_name.clone(),
            process_type: key.process_type,
            release: key.release.expect("a formation has a release"),
            count: want.count,
            waiting,
            needs: need(&want.template.spec.resources),
            hosts,
            jobs,
        });
    }
    Ok(SchedulerState { revision, hosts, processes: seen })
}

fn seen_host(host: &HostEntry, now: Instant) -> Option<SeenHost> {
    let record = host.record.as_ref()?;
    let state = match host.availability(now) {
        Availability::Open if host.is_unfit() => "unfit",
        Availability::Open => "up",
        Availability::Draining => "draining",
        Availability::Doubtful { .. } | Availability::Lost => "down",
    };
    Some(SeenHost {
        id: host.id.clone(),
        state: state.to_string(),
        zone: record.zone.clone(),
        tags: record.tags.clone(),
        capacity: record.capacity,
        held: host.held,
    })
}

fn seen_job(view: &View, claim: &ClaimEntry) -> SeenJob {
    let host = view.cell.host(claim.host);
    let state = match claim.phase {
        _ if !host.is_present() => "lost",
        _ if claim.stop.is_some() => "stopping",
        Phase::Unseen | Phase::Starting => "starting",
        Phase::Up => "up",
        Phase::Stopping | Phase::Down => "stopping",
    };
    SeenJob { id: claim.job.clone(), host: host.id.clone(), state: state.to_string() }
}

/// Turn a custom scheduler's request into a choice whose job has `uuid`.
///
/// # Errors
/// If the request does not fit the view. Another app's process or job is not found, like one that does not exist.
pub fn admit(
    view: &View,
    scheduler: &AppId,
    request: &Placement,
    uuid: &str,
    now: Instant,
) -> Result<Choice, ApiError> {
    check_scheduler(view, scheduler)?;
    let found = processes(view, scheduler).into_iter().find(|process| process.id == request.process);
    let Process { key, want, waiting, .. } = found.ok_or_else(|| ApiError::not_found("process", &request.process))?;
    let mut choice = Choice {
        app: key.app.clone(),
        release: key.release.clone().expect("a formation has a release"),
        process_type: key.process_type.clone(),
        scheduler: scheduler.clone(),
        job: JobId::on(&request.host, uuid),
        replaces: request.replaces.clone(),
        revision: request.revision,
    };
    let mut rng = Rng::new(0);
    let draft = Draft::new(&view.desired, &view.cell, now, &mut rng);
    match &request.replaces {
        Some(job) => {
            let staying = Vec::from_iter(services(view, &key).filter(|claim| claim.stop.is_none()));
            if !services(view, &key).any(|claim| claim.job == *job) {
                return Err(ApiError::not_found("job", job.as_str()));
            }
            check_move(&draft, &choice, want, &staying)?;
        }
        None if waiting == 0 => return Err(conflict("no job of this process waits for a host")),
        None => {}
    }
    let host = check_host(&draft, &key, want, &choice)?;
    if placement::victims(&draft, &want.template, host).is_some() {
        // The jobs that stop for this one change the host's.
        choice.revision = None;
    }
    Ok(choice)
}

/// The chosen host, if it can take the job and nothing has changed that the choice relied on.
pub(crate) fn check_host(draft: &Draft<'_>, key: &GroupKey, want: &Want, choice: &Choice) -> Result<HostIx, ApiError> {
    let cell = draft.cell;
    let id = choice.job.host();
    let ix = id.as_ref().and_then(|id| cell.host_ix(id)).filter(|ix| cell.host(*ix).record.is_some());
    let ix = ix.ok_or_else(|| ApiError::not_found("host", id.as_ref().map_or("", |id| id.as_str())))?;
    let is_move = choice.replaces.is_some();
    if let Some(reason) = placement::objection(draft, &want.template, ix, !is_move) {
        return Err(conflict(reason));
    }
    if is_move && let Some(until) = crash::shuns_until(draft, key, ix) {
        let (host, left_s) = (&cell.host(ix).id, until.since(draft.now).as_secs());
        return Err(conflict(format!("a job of this process has crashed on {host}; none moves there for {left_s} s")));
    }
    if let Some(revision) = choice.revision
        && (cell.host(ix).ledger_revision > revision || cell.members(key).any(|claim| claim.revision > revision))
    {
        let text = format!("the jobs of this host or process have changed since revision {revision}");
        return Err(conflict(text));
    }
    Ok(ix)
}

/// Check that a job can move now. `staying` are the group's jobs that have no stop order.
pub(crate) fn check_move(
    draft: &Draft<'_>,
    choice: &Choice,
    want: &Want,
    staying: &[&ClaimEntry],
) -> Result<(), ApiError> {
    let serves = |claim: &&ClaimEntry| claim.phase == Phase::Up && draft.cell.host(claim.host).is_present();
    let Some(claim) = staying.iter().find(|claim| choice.replaces.as_ref() == Some(&claim.job)) else {
        return Err(conflict("the job is stopping already"));
    };
    if staying.len() != want.count as usize || !staying.iter().all(serves) {
        return Err(conflict("a job moves only while all jobs of its process are up, and one at a time"));
    }
    if claim.job.host() == choice.job.host() {
        return Err(conflict("the job is on that host already"));
    }
    Ok(())
}

fn conflict(text: impl Into<String>) -> ApiError {
    Fault::Conflict.error(text.into()).hint("read the state again")
}

/// The step that deletes a choice.
pub(crate) fn answer((revision, choice): &(u64, Choice), why: Why) -> Step {
    let (app, process_type) = (choice.app.clone(), choice.process_type.clone());
    Step { action: Action::Answer { app, process_type, revision: *revision }, why }
}

/// Delete the choices of these apps that the plan does not carry out.
pub(crate) fn refuse_rest(draft: &mut Draft<'_>, apps: &BTreeSet<AppId>) {
    let desired = draft.desired;
    for stored @ (_, choice) in desired.schedulers.choices() {
        if apps.contains(&choice.app) && !draft.answered.contains(&choice.job) && !draft.full(&choice.app) {
            draft.propose(alloc::vec![answer(stored, Why::Outdated)]);
        }
    }
}
