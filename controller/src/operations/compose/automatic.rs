//! Rolls back a whole project, when the release of one of its services has failed after its deployment.
//!
//! Nobody confirms this run. So it changes only code, variables and job counts, and a project that needs more keeps its other services.

use api::controller::{ComposeRun, ComposeUp, ComposeWork};
use api::objects::COMPOSE_RUNS;
use controller_core::compose::{self, Item, ServicePlan, Step};
use types::ApiError;
use types::access::{Grant, Principal};
use types::app::{App, Deployment};
use types::compose::{ComposeAction, ComposeProject, HOME, META_PROJECT};
use types::project::Reuse;
use types::verdict::AUTOMATIC;

use super::{observe, stored};
use crate::records::change::{Caller, Change};
use crate::records::state::Controller;
use crate::records::{inputs, projects};

/// The effect of a rollback on the other services of a project.
pub(crate) enum Others {
    /// The app is no service, or no other one was deployed with it.
    Unaffected,
    /// This run takes all of them back.
    RolledBack(Run),
    /// They stay, and this warning says so.
    Kept(String),
}

/// A run whose input is stored.
pub(crate) struct Run {
    project: String,
    /// The revision of the project's previous run.
    after: u64,
    record: Box<ComposeRun>,
}

impl Run {
    /// Add its start to a change.
    pub(crate) fn begin(&self, controller: &Controller, change: Change) -> Result<Change, ApiError> {
        let latest = COMPOSE_RUNS.get(&controller.store, &[&self.project])?;
        if latest.map_or(0, |row| row.revision) != self.after {
            return Err(ApiError::new(types::Code::Conflict, "another run of the project has begun"));
        }
        let change = change.with(|txn| txn.if_unchanged(&COMPOSE_RUNS.key(&[&self.project]), self.after));
        Ok(change.with(|txn| COMPOSE_RUNS.put_in(txn, &[&self.project], &self.record)))
    }
}

fn is_routine(service: &ServicePlan) -> bool {
    let is_harmless = |step: &Step| match step {
        Step::Store(_) | Step::Require(_) | Step::Configure(_) | Step::Deploy(_) | Step::Resume | Step::Scale(_) => {
            true
        }
        Step::Unset(Item::Link(_)) => true,
        Step::Set(item) | Step::Unset(item) => matches!(
            item,
            Item::Strategy(_)
                | Item::DeployTimeout(_)
                | Item::Rollout(_)
                | Item::Task(..)
                | Item::Autoscale(..)
                | Item::Idle(..)
                | Item::HostTimeout(..)
        ),
        _ => false,
    };
    service.change.abandons.is_empty()
        && service.change.deletes.is_empty()
        && service.steps.iter().all(|(_, step)| is_harmless(step))
}

/// Decide about the services that were deployed together with a failed release.
pub(crate) fn prepare(controller: &Controller, app: &App, failed: &Deployment) -> Result<Others, ApiError> {
    let store = &controller.store;
    let name = app.meta.get(META_PROJECT).filter(|name| compose::is_member(name, app).is_some());
    let (Some(name), None) = (name, &app.preview) else { return Ok(Others::Unaffected) };
    let earlier = COMPOSE_RUNS.get(store, &[name])?;
    match earlier.as_ref().map(|row| &row.value).filter(|run| run.ended_ms.is_none()) {
        // It replaces this release too.
        Some(run) if run.author.name == AUTOMATIC => {
            return Err(ApiError::new(types::Code::Conflict, "the project is being rolled back"));
        }
        Some(_) => {
            return Ok(Others::Kept(format!(
                "warning: project {name} was being deployed, so its other services were not rolled back; \
                 `slipway project ps --project-name {name}` shows what runs"
            )));
        }
        None => {}
    }
    let members = observe::cluster(controller, name, None)?;
    let Some(latest) = projects::latest(store, name, &members)? else { return Ok(Others::Unaffected) };
    let Some(previous) = projects::revision(store, name, latest.number - 1)? else { return Ok(Others::Unaffected) };
    let mut changed = latest.changed(Some(&previous));
    changed.remove(HOME);
    let own = latest.services.iter().find(|(_, service)| service.release.as_ref() == Some(&failed.new_release));
    let Some((own, _)) = own.filter(|(service, _)| changed.remove(service.as_str())) else {
        return Ok(Others::Unaffected);
    };
    if changed.is_empty() {
        return Ok(Others::Unaffected);
    }
    let kept = Others::Kept(format!(
        "warning: these services of r{} were not rolled back: {}; `slipway project rollback r{} --project-name {name}` does that",
        latest.number,
        Vec::from_iter(changed).join(", "),
        previous.number
    ));
    let request = match routine_request(controller, (name, &members), own, previous.number) {
        Ok(Some(request)) => request,
        Err(error) if error.retryable => return Err(error),
        Ok(None) | Err(_) => return Ok(kept),
    };
    let input = inputs::new_id();
    inputs::put(controller, &input, 0, &request)?;
    let caller =
        Caller { principal: Principal::new(AUTOMATIC, Grant::everything()), request: format!("PUT /compose/{name}") };
    let record = ComposeRun {
        id: os::entropy::uuid(),
        earlier: Vec::new(),
        written_ms: os::clock::wall().unix_millis(),
        author: inputs::author(&caller),
        work: ComposeWork::Up(Box::new(ComposeUp { input, ..ComposeUp::default() })),
        log: Vec::new(),
        lines: 0,
        wait: None,
        failure: None,
        ended_ms: None,
    };
    let after = earlier.map_or(0, |row| row.revision);
    Ok(Others::RolledBack(Run { project: name.clone(), after, record: Box::new(record) }))
}

/// The request for a revision, if it replaces the release of the `failed` service and needs no confirmation.
fn routine_request(
    controller: &Controller,
    (name, members): (&str, &compose::Cluster),
    failed: &str,
    revision: u64,
) -> Result<Option<ComposeProject>, ApiError> {
    let request = stored::request(controller, (name, members), (Reuse::Rollback(revision), false))?;
    // A service that was added since keeps running.
    let request = ComposeProject { remove_orphans: false, ..request };
    let plan = compose::plan(name, &request, &observe::cluster(controller, name, Some(&request))?)?;
    let replaces =
        |service: &ServicePlan| service.change.service == failed && service.change.action == ComposeAction::Deploy;
    let is_usable = plan.services.iter().any(replaces) && plan.services.iter().all(is_routine);
    Ok(is_usable.then_some(request))
}
