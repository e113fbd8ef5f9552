//! Endpoints that plan and list Compose projects, and start and follow their runs. `operations::compose` takes the steps.

mod check;

use std::time::Duration;

use api::controller::{ComposeDown, ComposeRun, ComposeUp, ComposeWork};
use api::objects::COMPOSE_RUNS;
use controller_core::compose::{self, Cluster, Next};
use rpc_server::serve::{Call, LineWriter};
use stdx::IntoTree as _;
use store_client::table::Row;
use types::access::Role;
use types::compose::{ComposeAction, ComposeEvent, ComposePlan, ComposeProject, ComposeStatus};
use types::route::RouteKind;
use types::{ApiError, Code, Fault};

use super::follow;
use crate::changes::deployments::queue;
use crate::limits::COMMIT_TRIES_MAX;
use crate::operations::compose::{self as operation, observe};
use crate::records::ids::new_id;
use crate::records::lookup::deployment_under_way;
use crate::records::state::Controller;
use crate::records::{inputs, routes};

const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The wait for a job's exit beyond its grace period. It covers the draining of its requests.
const EXIT_MARGIN_MS: u64 = 60_000;

/// `GET /compose/:project`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<ComposeStatus>, ApiError> {
    let mut cluster = observe::cluster(controller, call.param(0), None)?;
    cluster.members.retain(|_, member| call.by().grant.allows(Role::AppRead, &member.app));
    observe::status(controller, call, &cluster)
}

/// `POST /compose/:project/plan`
pub(crate) fn plan(controller: &Controller, call: &Call, project: &ComposeProject) -> Result<ComposePlan, ApiError> {
    describe(controller, call, check::plan(controller, call, project)?)
}

/// `PUT /compose/:project`
pub(crate) fn up(
    controller: &Controller,
    call: &Call,
    project: &ComposeProject,
    out: &mut LineWriter<'_, '_, ComposeEvent>,
) -> Result<(), ApiError> {
    let id = match repeated(controller, call)? {
        Some(id) => Some(id),
        None => begin_up(controller, call, project)?,
    };
    out.begin();
    let mut seen = call.number("seen")?.unwrap_or(0);
    let mut sent_at = os::clock::now();
    let report = |run: &ComposeRun| {
        let new = usize::try_from(run.lines.saturating_sub(seen)).unwrap_or(usize::MAX).min(run.log.len());
        let is_due = new == 0 && os::clock::now().since(sent_at) > KEEP_ALIVE;
        for (service, text) in run.log[run.log.len() - new..].iter().cloned().chain(is_due.then(Default::default)) {
            out.send(&ComposeEvent::Progress { service, text })?;
            sent_at = os::clock::now();
        }
        seen = run.lines;
        Ok(())
    };
    match id.map(|id| await_end(controller, call, &id, report)).transpose()? {
        Some(ComposeWork::Up(up)) if !up.images.is_empty() => out.send(&ComposeEvent::Images(up.images)),
        _ => out.send(&ComposeEvent::Done(list(controller, call)?)),
    }
}

/// The id of the run that an earlier copy of this request has started.
fn repeated(controller: &Controller, call: &Call) -> Result<Option<String>, ApiError> {
    let run = COMPOSE_RUNS.get(&controller.store, &[call.param(0)])?.map(|row| row.value);
    Ok(run
        .filter(|run| Some(run.id.as_str()) == call.query("id") && run.author == inputs::author(call))
        .map(|run| run.id))
}

/// Returns the id of the run to follow, unless there is nothing to do.
fn begin_up(controller: &Controller, call: &Call, project: &ComposeProject) -> Result<Option<String>, ApiError> {
    let plan = check::plan(controller, call, project)?;
    match COMPOSE_RUNS.get(&controller.store, &[call.param(0)])?.filter(|row| row.value.ended_ms.is_none()) {
        None if matches!(plan.next(&[].into()), Next::Done) => return Ok(None),
        Some(Row { value: ComposeRun { id, work: ComposeWork::Up(up), failure: None, .. }, .. })
            if inputs::get(controller, &up.input, 0).as_ref() == Ok(project) =>
        {
            return Ok(Some(id));
        }
        _ => {}
    }
    let input = inputs::new_id();
    inputs::put(controller, &input, 0, project)?;
    begin(controller, call, &ComposeWork::Up(Box::new(ComposeUp { input, ..ComposeUp::default() }))).map(Some)
}

/// Write the record of a run in place of the project's previous one. Returns its id.
fn begin(controller: &Controller, call: &Call, work: &ComposeWork) -> Result<String, ApiError> {
    let id = new_id(call.query("id").unwrap_or_default())?;
    let mut run = ComposeRun {
        id: id.clone(),
        author: inputs::author(call),
        work: work.clone(),
        log: Vec::new(),
        lines: 0,
        wait: None,
        failure: None,
        ended_ms: None,
    };
    for _ in 0..COMMIT_TRIES_MAX {
        let earlier = COMPOSE_RUNS.get(&controller.store, &[call.param(0)])?;
        let open = earlier.as_ref().map(|row| &row.value).filter(|run| run.ended_ms.is_none());
        if let (Some(ComposeWork::Up(old)), ComposeWork::Up(new)) = (open.map(|run| &run.work), &mut run.work) {
            // The services that the previous run was replacing come back if this one fails.
            new.replaced.clone_from(&old.replaced);
        }
        if open.is_some_and(|open| open.id == id) || operation::put(controller, call.param(0), earlier.as_ref(), &run)?
        {
            return Ok(id);
        }
    }
    Err(ApiError::retryable(Code::Conflict, "other runs of the project kept starting").hint("try again"))
}

/// Pass each state of a run to `report`, until it has ended.
fn await_end(
    controller: &Controller,
    call: &Call,
    id: &str,
    mut report: impl FnMut(&ComposeRun) -> Result<(), ApiError>,
) -> Result<ComposeWork, ApiError> {
    follow::until(controller, || {
        let run = COMPOSE_RUNS.get(&controller.store, &[call.param(0)])?.map(|row| row.value);
        let Some(run) = run.filter(|run| run.id == id) else {
            let text = format!("another `compose` command has taken over project {}", call.param(0));
            return Err(ApiError::new(Code::Conflict, text).hint("`slipway compose ps` shows the result"));
        };
        report(&run)?;
        let outcome = run.failure.map_or(Ok(run.work), |error| Err(ApiError { retryable: false, ..error }));
        run.ended_ms.map(|_| outcome).transpose()
    })
}

/// `DELETE /compose/:project`
pub(crate) fn down(controller: &Controller, call: &Call) -> Result<ComposePlan, ApiError> {
    let id = match repeated(controller, call)? {
        Some(id) => id,
        None => {
            let down = plan_down(controller, call)?;
            if call.flag("dry_run") {
                return Ok(down.plan);
            }
            begin(controller, call, &ComposeWork::Down(down))?
        }
    };
    match await_end(controller, call, &id, |_| Ok(()))? {
        ComposeWork::Down(down) => Ok(down.plan),
        ComposeWork::Up(_) => Err(ApiError::invalid("id", "belongs to a deployment of the project")),
    }
}

fn plan_down(controller: &Controller, call: &Call) -> Result<ComposeDown, ApiError> {
    let cluster = observe::cluster(controller, call.param(0), None)?;
    if cluster.members.values().all(|member| !call.by().grant.allows(Role::AppRead, &member.app)) {
        let error = Fault::AppNotFound.error(format!("no app belongs to the Compose project {:.100}", call.param(0)));
        return Err(error.hint("name the project with --project-name; `slipway apps` lists the apps"));
    }
    check::role(call, &cluster, Role::AppAdmin)?;
    let plan = compose::down(&cluster, call.flag("volumes"));
    for service in plan.services.iter().filter(|service| {
        service.steps.iter().any(|(_, step)| *step != compose::Step::Remove) || service.steps.is_empty()
    }) {
        let app = &cluster.members[&service.change.service].app;
        if let Some(deployment) = queue::of(controller, app)?.first() {
            let hint = format!("wait for it, or end it: slipway deployments abort --app {}", app.name);
            return Err(deployment_under_way(app, deployment).hint(hint));
        }
    }
    let with_app = |service: &str| (service.to_owned(), cluster.members[service].app.id.clone());
    Ok(ComposeDown {
        removes: call.flag("volumes"),
        groups: compose::stop_order(&cluster)
            .into_iter()
            .map(|group| group.into_iter().map(with_app).collect())
            .collect(),
        exit_ms: longest_grace_ms(&cluster) + EXIT_MARGIN_MS,
        plan: describe(controller, call, plan)?,
    })
}

fn longest_grace_ms(cluster: &Cluster) -> u64 {
    cluster.members.values().filter_map(|member| member.process()?.1.stopping.grace_ms).max().unwrap_or(0)
}

/// The plan for users, with the custom domains of each app that it removes.
fn describe(controller: &Controller, call: &Call, plan: compose::Plan) -> Result<ComposePlan, ApiError> {
    let mut services = Vec::from_iter(plan.services.into_iter().map(|service| service.change));
    for change in services.iter_mut().filter(|change| change.action == ComposeAction::Remove) {
        let app = controller.app(change.app.as_str())?.value;
        let routes = routes::of_app(&controller.store, &app)?.into_iter().filter(|route| route.kind == RouteKind::Http);
        let mut domains = routes.map(|route| route.domain).into_set();
        domains.remove(&format!("{}.{}", app.name, controller.domain()?));
        if !domains.is_empty() {
            change.notes.push(format!("stops serving {}", Vec::from_iter(domains).join(", ")));
        }
    }
    Ok(ComposePlan { project: call.param(0).to_owned(), services })
}
