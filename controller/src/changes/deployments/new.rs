//! Deploys an existing release on request.

use api::controller::NewDeployment;
use api::objects::DEPLOYMENTS;
use types::app::Deployment;
use types::{ApiError, DeploymentId};

use crate::changes;
use crate::changes::deployments::DeployRequest;
use crate::records::apps::services;
use crate::records::change::Caller;
use crate::records::change::Change;
use crate::records::ids::{id_taken, new_id};
use crate::records::state::Controller;
use types::Fault;
use types::app::{App, Release};

pub(crate) fn create(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    new: &NewDeployment,
) -> Result<Deployment, ApiError> {
    if new.id.is_empty() {
        return Err(ApiError::invalid("id", "is required: the release to deploy"));
    }
    crate::changes::previews::sleep::need_awake(controller, &controller.app(app)?.value)?;
    let id = DeploymentId::parse(&new_id(&new.deployment)?).expect("a UUID is an id");
    let (deployment, _) = controller.writer.commit(caller, || {
        let app = controller.app(app)?.value;
        if let Some(known) = DEPLOYMENTS.get(&controller.store, &[id.as_str()])?.map(|row| row.value) {
            // A retry after a lost response.
            let is_same = known.app == app.id;
            return if is_same { Ok((Change::new(), known)) } else { Err(id_taken("deployment", id.as_str())) };
        }
        let release = controller.release_of(&app, &new.id)?.value;
        refuse_project(controller, &app, &release)?;
        changes::shared_volumes::check_start(controller, &caller.principal, &app, &release)?;
        let (change, release) = match changes::releases::new::renewed(controller, caller, &app, &release, &new.how)? {
            Some(copy) => (copy.change, copy.release),
            None => {
                // A release of a time before names were claimed.
                let names = services::of_release(&app, &release);
                (services::claim(&controller.store, Change::new(), &app, names)?, release)
            }
        };
        changes::deployments::begin(
            controller,
            change,
            app,
            &release,
            id.clone(),
            DeployRequest { how: &new.how, by: &caller.principal.name, made_from: None, awaits: None, undoes: None },
        )
    })?;
    log::info!(app:% = deployment.app, deployment:% = deployment.id, release:% = deployment.new_release;
        "deployment accepted");
    changes::garbage::hurry(controller, &deployment.app);
    Ok(deployment)
}

/// An earlier release of a project's own app changes no service, and may lack generated secrets.
pub(crate) fn refuse_project(controller: &Controller, app: &App, release: &Release) -> Result<(), ApiError> {
    let Some((project, current)) = types::compose::home_of(app).zip(app.release.as_ref()) else { return Ok(()) };
    if release.version >= controller.release(current.as_str())?.value.version {
        return Ok(());
    }
    let text = format!(
        "v{} of app {} has only variables of the project {project}, and none of its services",
        release.version, app.name
    );
    Err(Fault::Conflict
        .error(text)
        .hint(format!("`slipway project rollback --project-name {project}` takes all services back")))
}
