//! Endpoints that plan, deploy, list and remove Compose projects. `controller_core::compose` decides the steps.
//!
//! A deployment runs to its end without the client. Each step is one transaction and the plan is made from the store, so if this controller
//! dies first, the deployments that it started end by themselves and the next request takes the remaining steps.

mod accounts;
mod check;
mod execute;
mod homes;
mod observe;
mod run;

use controller_core::compose;
use rpc_server::serve::{Call, LineWriter};
use stdx::IntoTree as _;
use types::access::Role;
use types::compose::{ComposeAction, ComposeEvent, ComposePlan, ComposeProject, ComposeStatus};
use types::route::RouteKind;
use types::{ApiError, Fault};

use self::execute::Executor;
use crate::changes::deployments::queue;
use crate::records::lookup::deployment_under_way;
use crate::records::routes;
use crate::records::state::Controller;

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
    check::plan(controller, call, project)?;
    out.begin();
    // A client that has gone does not stop the run.
    let last = run::run(controller, call, project, &mut |event| drop(out.send(event)))?;
    out.send(&last)
}

/// `DELETE /compose/:project`
pub(crate) fn down(controller: &Controller, call: &Call) -> Result<ComposePlan, ApiError> {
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
    let described = describe(controller, call, plan.clone())?;
    let executor = Executor { controller, call };
    for service in plan.services.iter().filter(|_| !call.flag("dry_run")) {
        for (_, step) in &service.steps {
            executor.execute(&cluster, &service.change, step)?;
        }
    }
    Ok(described)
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
